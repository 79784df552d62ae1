//! ③ A cutover that is in force: what it may read of its Storage, and how it ends. [`crate::migration`] makes it.
//!
//! Invariants: a cutover does not outlive the transfer of its mirror; it never shows Fluvial's own directories.

use std::collections::BTreeMap;

pub use fluvial_base::own_names::CATALOG_DIRECTORY;
use jiff::SignedDuration;

use crate::endpoint::RESERVED_PATTERNS;
use crate::kept;
use crate::kinds::dataset::Cutover;
use crate::kinds::{DatasetStatus, Home, Mount, Storage};
use crate::source_filter::literal_path;
use crate::uri::contains;

/// The directories at the top of a Storage that are Fluvial's own.
pub const RESERVED: [&str; 2] = [kept::DIRECTORY, CATALOG_DIRECTORY];
/// A creation time is rounded down to this.
const CREATION_TIME_PRECISION: SignedDuration = SignedDuration::from_secs(1);

/// Whether a home is the mirror of a cutover.
pub(crate) fn is_mirror(cutover: &Cutover, home: &Home) -> bool {
    home.storage == cutover.storage && home.uri == cutover.source.mount_point
}

/// Fluvial's own directories in a mirror at `uri`.
pub(crate) fn reserved_in(storage: &Storage, uri: &str) -> &'static [&'static str] {
    if contains(uri, &storage.spec.uri) { &RESERVED } else { &[] }
}

/// Makes the dataset read the sources of its spec again. The mirror remembers which of its files were not the dataset's.
pub(crate) fn end(status: &mut DatasetStatus) {
    let Some(ended) = status.cutover.take() else { return };
    for home in status.homes.iter_mut().filter(|home| is_mirror(&ended, home)) {
        home.keeping.excluded_as_source = Some(ended.excluded_paths().collect());
    }
    status.source_cluster = ended.previous_cluster;
}

/// Gives a cutover the options and Secrets that its Storage has now, and ends one whose mirror is another dataset's.
pub(crate) fn reconcile(status: &mut DatasetStatus, storages: &BTreeMap<String, Storage>) {
    let Some(cutover) = &mut status.cutover else { return };
    let Some(storage) = storages.get(&cutover.storage) else { return };
    let is_recorded = status.homes.iter().any(|home| is_mirror(cutover, home));
    let is_same_storage = |created| cutover.time.duration_since(created) > CREATION_TIME_PRECISION;
    if !is_recorded && storage.metadata.creation_timestamp.is_some_and(is_same_storage) {
        // Only a transfer takes the record from a Storage that still exists.
        end(status);
        status.scans_requested += 1;
        return;
    }
    if status.homes.iter().any(|home| is_mirror(cutover, home) && home.is_in(storage)) {
        cutover.source.options.clone_from(&storage.spec.options);
        cutover.source.encrypt_options.clone_from(&storage.spec.encrypt_options);
    }
    status.scans_requested += u64::from(exclude_reserved(&mut cutover.source, storage));
}

/// Leaves Fluvial's own directories out of a mirror that is a source. Returns whether that changed it.
pub(crate) fn exclude_reserved(source: &mut Mount, storage: &Storage) -> bool {
    let reserved = reserved_in(storage, &source.mount_point).iter().zip(RESERVED_PATTERNS);
    let missing = reserved.filter(|(name, _)| !source.exclude.iter().any(|pattern| literal_path(pattern) == **name));
    let missing: Vec<String> = missing.map(|(_, pattern)| pattern.to_owned()).collect();
    let has_changed = !missing.is_empty();
    source.exclude.extend(missing);
    has_changed
}
