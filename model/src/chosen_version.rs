//! ③ The version that a migration, sync or backup copies in place of what the sources have now.

use std::collections::BTreeMap;

use jiff::Timestamp;

use crate::kinds::dataset::history::Version;
use crate::kinds::{Cluster, Dataset, Storage};
use crate::route::Source;
use crate::{features, reads};

/// A version, and everywhere that it can be read.
pub(crate) struct Chosen {
    pub version: Version,
    pub sources: Vec<Source>,
}

/// The version that `reference` names, or without one the version that the dataset is rolled back to. `resolved` is the
/// number that the reference had earlier, since a tag may move.
///
/// # Errors
/// The reason and message with which the operation fails.
pub(crate) fn choose(
    dataset: &Dataset,
    storages: &BTreeMap<String, Storage>,
    reference: &str,
    resolved: Option<u64>,
    now: Timestamp,
) -> Result<Option<Chosen>, (&'static str, String)> {
    let Some(status) = &dataset.status else { return Ok(None) };
    let reference = match (reference, &status.rollback) {
        ("", None) => return Ok(None),
        ("", Some(rollback)) => rollback.version.to_string(),
        _ => resolved.map_or_else(|| reference.to_owned(), |number| number.to_string()),
    };
    let unknown = |why| (reads::NO_SUCH_VERSION, format!("dataset \"{}\" {why}", dataset.metadata.name));
    let version = status.resolve_at(&reference, now).map_err(unknown)?.clone();
    let mut sources = version.root.parse().map(|root| reads::sources(dataset, storages, root)).unwrap_or_default();
    if sources.is_empty() {
        return Err((reads::VERSION_GONE, reads::no_copy_left(dataset, &version.root)));
    }
    // The dataset's own sources must match the manifest too.
    sources.iter_mut().for_each(|source| source.root = Some(version.root.clone()));
    Ok(Some(Chosen { version, sources }))
}

/// Why an agent cannot copy a chosen version. An older one would take any file of the right size for one without a digest.
pub(crate) fn too_old(executor: &str, clusters: &BTreeMap<String, Cluster>) -> Option<String> {
    features::cluster_too_old(clusters.get(executor)?, &[features::KEPT_VERSIONS.to_owned()])
}
