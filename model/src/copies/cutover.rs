//! ③ Maintains a cutover that is in force: what the dataset may read of the Storage, and how the cutover ends.
//! [`crate::operations::migration`] performs the cutover itself.
//!
//! Invariants: a cutover ends when its mirror is transferred to another dataset; the dataset never shows Fluvial's own
//! directories.

use std::collections::BTreeMap;

use fluvial_base::copies::claim::DIRECTORY;
use fluvial_base::copies::own_names::CATALOG_DIRECTORY;
use fluvial_base::storage::source_filter::literal_path;
use fluvial_kinds::kinds::data::dataset::{Cutover, DatasetCopy, DatasetStatus};
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::parts::source::Mount;
use jiff::SignedDuration;

use crate::copies::{copy_state, kept};
use crate::endpoint::RESERVED_PATTERNS;

/// The directories at the top of a Storage that are Fluvial's own.
pub const RESERVED: [&str; 2] = [DIRECTORY, CATALOG_DIRECTORY];
/// Creation timestamps are rounded down to this precision.
const CREATION_TIME_PRECISION: SignedDuration = SignedDuration::from_secs(1);
/// How long a source must be seen unchanged before the switch, so that a writer that is still running has time to make
/// a visible change.
pub(crate) const QUIET_SECONDS: u64 = 3;

/// Whether this copy is the mirror that the cutover has made the dataset's source.
pub(crate) fn is_mirror(cutover: &Cutover, copy: &DatasetCopy) -> bool {
    copy.storage == cutover.storage && copy.uri == cutover.source.mount_point
}

/// The names of Fluvial's own directories inside a mirror at `uri`. Only a mirror that takes up its whole Storage
/// contains them.
pub(crate) fn reserved_in(storage: &Storage, uri: &str) -> &'static [&'static str] {
    if kept::fills_storage(uri, storage) { &RESERVED } else { &[] }
}

/// Ends the cutover, so that the dataset reads the sources of its spec again. The paths that the cutover excluded from
/// the dataset are saved in the mirror's record.
pub(crate) fn end(status: &mut DatasetStatus) {
    let Some(ended) = status.cutover.take() else { return };
    for copy in status.homes.iter_mut().filter(|copy| is_mirror(&ended, copy)) {
        copy.keeping.excluded_as_source = Some(ended.excluded_paths().collect());
    }
    status.source_cluster = ended.previous_cluster;
}

/// Records that the dataset abandons the mirror that `cutover` made its source, because that mirror is lost or damaged.
/// `homes` are the dataset's copies.
pub(crate) fn give_up_source(homes: &mut [DatasetCopy], cutover: &Cutover) {
    let has_files = |copy: &DatasetCopy| !copy.outage.as_ref().is_some_and(|outage| outage.is_missing());
    for copy in homes.iter_mut().filter(|copy| is_mirror(cutover, copy)) {
        copy_state::may_have_changed(copy);
        copy.keeping.excluded_as_source = Some(cutover.excluded_paths().collect());
        copy.keeping.is_former_source = has_files(copy);
        copy.rule.clear();
    }
}

/// Updates a cutover with the current options and Secrets of its Storage. Ends the cutover if its mirror was
/// transferred to another dataset.
pub(crate) fn reconcile(status: &mut DatasetStatus, storages: &BTreeMap<String, Storage>) {
    let Some(cutover) = &mut status.cutover else { return };
    let Some(storage) = storages.get(&cutover.storage) else { return };
    let is_recorded = status.homes.iter().any(|copy| is_mirror(cutover, copy));
    // A Storage that was created before the cutover is the original one, not a new one with the same name.
    let is_same_storage = |creation_time| cutover.time.duration_since(creation_time) > CREATION_TIME_PRECISION;
    if !is_recorded && storage.metadata.creation_timestamp.is_some_and(is_same_storage) {
        // The Storage still exists but the mirror's record is gone, which only a transfer to another dataset causes.
        end(status);
        status.scan.request();
        return;
    }
    if status.homes.iter().any(|copy| is_mirror(cutover, copy) && copy.is_in(storage)) {
        cutover.source.options.clone_from(&storage.spec.options);
        cutover.source.encrypt_options.clone_from(&storage.spec.encrypt_options);
    }
    if exclude_reserved(&mut cutover.source, storage) {
        status.scan.request();
    }
}

/// Excludes Fluvial's own directories from a mirror that is a source. Returns whether `source` was changed.
pub(crate) fn exclude_reserved(source: &mut Mount, storage: &Storage) -> bool {
    let reserved = reserved_in(storage, &source.mount_point).iter().zip(RESERVED_PATTERNS);
    let missing = reserved.filter(|(name, _)| !source.exclude.iter().any(|pattern| literal_path(pattern) == **name));
    let missing: Vec<String> = missing.map(|(_, pattern)| pattern.to_owned()).collect();
    let has_changed = !missing.is_empty();
    source.exclude.extend(missing);
    has_changed
}
