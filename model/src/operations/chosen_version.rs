//! ③ Chooses a specific version for a migration, sync or backup to copy, instead of the sources' current contents.

use std::collections::BTreeMap;

use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::data::dataset::history::Version;
use fluvial_kinds::kinds::data::dataset::{Dataset, DatasetStatus};
use fluvial_kinds::kinds::data::storage::Storage;
use jiff::Timestamp;

use crate::routing::reads;
use crate::routing::route::Source;

/// A version to copy, and all sources, copies or caches from which it can be read.
pub(crate) struct Chosen {
    pub version: Version,
    pub sources: Vec<Source>,
}

/// Chooses the version that an operation copies. Returns `None` if it simply copies the sources' current contents.
///
/// A non-empty `reference` names the version. `resolved_number` is the number that it named in an earlier step, and
/// takes precedence because a tag may move. An empty `reference` means the version that the dataset is rolled back to,
/// or the current version if only caches have it.
///
/// # Errors
/// The reason and message with which the operation fails.
pub(crate) fn choose(
    dataset: &Dataset,
    storages: &BTreeMap<String, Storage>,
    reference: &str,
    resolved_number: Option<u64>,
    now: Timestamp,
) -> Result<Option<Chosen>, (Reason, String)> {
    let Some(status) = &dataset.status else { return Ok(None) };
    let reference = match (reference, &status.rollback) {
        ("", None) if is_only_cached(status) => status.version.to_string(),
        ("", None) => return Ok(None),
        ("", Some(rollback)) => rollback.version.to_string(),
        _ => resolved_number.map_or_else(|| reference.to_owned(), |number| number.to_string()),
    };
    let no_such_version = |why| (Reason::NoSuchVersion, format!("dataset \"{}\" {why}", dataset.metadata.name));
    let version = status.resolve_at(&reference, now).map_err(no_such_version)?.clone();
    let mut sources =
        version.root.parse().map(|root| reads::sources_or_caches(dataset, storages, root)).unwrap_or_default();
    if sources.is_empty() {
        return Err((Reason::VersionGone, reads::no_copy_left(dataset, &version.root)));
    }
    // Set the root on the dataset's own sources too, so that their files must also match the version's manifest.
    sources.iter_mut().for_each(|source| source.root = Some(version.root.clone()));
    Ok(Some(Chosen { version, sources }))
}

/// Whether only caches have the current version, and no source or copy does.
fn is_only_cached(status: &DatasetStatus) -> bool {
    status.version_numbered(status.version).is_some_and(|version| version.only_cached)
}
