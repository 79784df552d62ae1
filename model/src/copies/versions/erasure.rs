//! ① Erases a path from all earlier versions of a dataset.
//!
//! Each version gets a manifest without the path. Nothing else is needed to remove the bytes: the maintenance of each
//! copy deletes the set-aside files that no kept manifest names.
//!
//! Invariants: the sources and the copies' own files are never changed; a root still names at most one version.

use std::collections::BTreeMap;

use fluvial_base::copies::file_report::{FileReason, ReportedFile};
use fluvial_base::manifest::build::Built;
use fluvial_base::manifest::hash::Root;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::storage::place::is_within;
use fluvial_kinds::kinds::data::dataset::history::{ErasedVersion, Erasure, Gap, Version, listing_hash};
use fluvial_kinds::kinds::data::dataset::{CopyState, Dataset, DatasetCopy, DatasetStatus};
use jiff::Timestamp;
use thiserror::Error;

use crate::copies::claims::Hold;
use crate::copies::kept;

/// The most entries that one request erases from a version.
pub const MAX_ENTRIES: usize = 100_000;

/// Why a path is not erased.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum Refusal {
    #[error("the current version has it: delete it at the source, and let the copies follow")]
    AtSource,
    #[error("the copy in {0} still has it among its own files: sync that copy or remove it")]
    InCopy(String),
    #[error("the last sync left {entry:?} in the copy {uri}: delete it there, and sync that copy again")]
    LeftInCopy { uri: String, entry: String },
    #[error("version {0} has it and is in use: end its mounts, placements and jobs, or its rollback")]
    InUse(u64),
    #[error("{0}")]
    NotOwner(String),
    /// The request can be repeated in a moment.
    #[error("the copy in {0} is being written")]
    Busy(String),
}

/// The roots of the manifests that must be searched for the path to erase: those of all versions and all copies.
pub fn roots(status: &DatasetStatus) -> Vec<Root> {
    let versions = status.versions.iter().filter(|version| !version.lacks_manifest).map(|version| &version.root);
    let mut roots: Vec<&String> = versions.chain(status.homes.iter().map(|copy| &copy.root)).collect();
    roots.sort();
    roots.dedup();
    roots.into_iter().filter_map(|root| root.parse().ok()).collect()
}

/// The URI and the last pass's report of each copy that has files outside its manifest, because a filter or `noDelete`
/// has left them there, or others have written them. An erasure must search these reports with [`is_left_in_copy`].
pub fn reports_of_extra_files(dataset: &Dataset) -> Vec<(String, Root)> {
    let copies = dataset.status.iter().flat_map(|status| &status.homes);
    copies
        .filter(|copy| copy.state != CopyState::Removing && !dataset.has_source_in(copy))
        .filter_map(|copy| {
            let account = copy.account.as_ref()?;
            let extra_files = account.counts.excluded + account.counts.foreign + account.counts.retained;
            let report = account.rows_root.parse::<Root>().ok().filter(|_| extra_files > 0)?;
            Some((copy.uri.clone(), report))
        })
        .collect()
}

/// Whether a row of a pass's report says that the copy may still have `path`, or a part of it. The row of a directory
/// stands for everything in it.
pub fn is_left_in_copy(row: &ReportedFile, path: &RelativePath) -> bool {
    matches!(row.reason, FileReason::Excluded | FileReason::Foreign | FileReason::Retained | FileReason::Refused)
        && (is_within(&row.path, path.as_str()) || is_within(path.as_str(), &row.path))
}

/// Erases `path` from the dataset's history, by replacing manifests with those in `rewritten`. That map has a manifest
/// without the path for each of the [`roots`] that has the path.
///
/// All copies are marked for cleanup even if `rewritten` is empty, because a Storage may have been restored from a
/// snapshot since an earlier erasure.
///
/// # Errors
/// See [`Refusal`]; nothing is changed then.
pub fn erase(
    status: &mut DatasetStatus,
    path: &RelativePath,
    rewritten: &BTreeMap<String, Built>,
) -> Result<Erasure, Refusal> {
    check(status, rewritten)?;
    let affected_copies = status.homes.iter().filter(|copy| copy.kept.iter().any(|root| rewritten.contains_key(root)));
    let mut erasure =
        Erasure { storages: affected_copies.map(|copy| copy.storage.clone()).collect(), ..Erasure::default() };
    status.next_version = status.next_version.max(status.versions.last().map_or(0, |last| last.number + 1));
    // If two versions become equal, the later one must stay. So the versions are rewritten from newest to oldest.
    for index in (0..status.versions.len()).rev() {
        let Some(Built { root, totals }) = rewritten.get(&status.versions[index].root) else { continue };
        let old_version = status.versions.remove(index);
        let root = root.to_string();
        let current_number = status.version;
        status.homes.iter_mut().for_each(|copy| replace_root(copy, path, &old_version.root, &root));
        let equal_version = status.versions.iter_mut().find(|other| other.has_root(&root));
        let merged_into = equal_version.as_ref().map(|version| version.number);
        erasure
            .versions
            .insert(0, ErasedVersion { number: old_version.number, tags: old_version.tags.clone(), merged_into });
        if let Some(equal_version) = equal_version {
            merge(equal_version, old_version, current_number);
            continue;
        }
        let files = totals.files;
        let directories = totals.dirs;
        let bytes = totals.bytes;
        let listing = listing_hash(&root);
        // `contents_root` is dropped because the description of the version's tables and README may contain the erased
        // file's name, columns or text.
        let old_version = Version {
            aliases: Vec::new(),
            known_digests: None,
            contents_root: None,
            contents_gaps: None,
            compared_with: None,
            ..old_version
        };
        let version = Version { root, listing, files, directories, bytes, ..old_version };
        status.versions.insert(index, version);
    }
    status.homes.iter_mut().for_each(|copy| copy.keeping.needs_cleanup = true);
    // The manifests in each copy's stored description still name the erased path, so it is written from scratch.
    status
        .homes
        .iter_mut()
        .flat_map(|copy| &mut copy.claim.description)
        .for_each(|description| description.written = None);
    Ok(erasure)
}

/// Refuses an erasure while a source or a copy still has the path, or while a version or a copy that it affects is in
/// use.
fn check(status: &DatasetStatus, rewritten: &BTreeMap<String, Built>) -> Result<(), Refusal> {
    let has_path = |version: &&Version| rewritten.contains_key(&version.root);
    if let Some(version) = status.kept_versions().filter(has_path).find(|version| version.in_use) {
        return Err(Refusal::InUse(version.number));
    } else if let Some(version) = status.current_version().filter(has_path) {
        return Err(if status.rollback.is_some() { Refusal::InUse(version.number) } else { Refusal::AtSource });
    } else if status.version_at_sources().filter(has_path).is_some() {
        return Err(Refusal::AtSource);
    }
    for copy in status.homes.iter().filter(|copy| copy.state != CopyState::Removing) {
        let is_being_described =
            copy.claim.description.as_ref().is_some_and(|description| description.writing.is_some());
        if copy.keeping.pass.is_some() || copy.keeping.maintenance.is_some() || is_being_described {
            return Err(Refusal::Busy(copy.storage.clone()));
        } else if rewritten.contains_key(&copy.root) {
            return Err(Refusal::InCopy(copy.storage.clone()));
        } else if let Some(hold) = Hold::of(copy) {
            return Err(Refusal::NotOwner(hold.into_message()));
        }
    }
    Ok(())
}

/// Updates a copy's record of its kept versions after the erasure of `path` has turned the manifest `old` into `new`.
fn replace_root(copy: &mut DatasetCopy, path: &RelativePath, old: &String, new: &str) {
    copy.keeping.lacking.remove(old);
    // A damaged version records only one of its lost files. If that file is being erased, the damage is cleared; the
    // next pass or verification finds any other lost files.
    if let Some(lost) = copy.keeping.damaged.remove(old)
        && !RelativePath::parse(&lost).is_ok_and(|lost| lost.strip_prefix(path).is_some())
    {
        copy.keeping.damaged.insert(new.to_owned(), lost);
        if copy.keeping.found_damaged.contains(old) {
            kept::add(&mut copy.keeping.found_damaged, new);
        }
    }
    copy.keeping.found_damaged.retain(|root| root != old);
    if copy.kept.contains(old) {
        copy.kept.retain(|root| root != old);
        kept::add(&mut copy.kept, new);
        kept::add(&mut copy.keeping.written_for, new);
    }
}

/// Merges `other`, which has the same files, into `version`: its tags, its restore point and the periods in which it
/// was current. `current` is the number of the dataset's current version.
fn merge(version: &mut Version, other: Version, current: u64) {
    // Rebuild the version's start, gaps and end from the union of the periods in which either of the two was current.
    let mut periods: Vec<_> = version.periods(version.number == current).chain(other.periods(false)).collect();
    periods.sort_by_key(|period| *period.start());
    version.gaps.clear();
    let mut end = periods.first().map_or(version.time, |first| *first.start());
    version.time = end;
    for period in periods {
        if end < *period.start() {
            version.add_gap(Gap { from: end, until: *period.start() });
        }
        end = end.max(*period.end());
    }
    version.replaced_time = (version.number != current).then_some(end);
    version.tags.extend(other.tags);
    // Of two restore points, the one that expires later stays.
    let points = version.restore_point.into_iter().chain(other.restore_point);
    version.restore_point = points.max_by_key(|point| point.expiry().unwrap_or(Timestamp::MAX));
}

#[cfg(test)]
mod tests {
    use fluvial_base::manifest::Totals;
    use fluvial_base::manifest::hash::BlockHash;
    use serde_json::json;

    use super::*;

    fn root(name: &str) -> Root {
        BlockHash::of(name.as_bytes()).into()
    }

    /// Versions 1 and 2 have the path, and version 2 is version 3 without it.
    fn before() -> (DatasetStatus, BTreeMap<String, Built>) {
        let time = |second: i64| Timestamp::from_second(second).unwrap();
        let copy = json!({
            "storage": "st", "cluster": "a", "uri": "s3://st/d", "root": root("3"), "bytes": 1, "files": 1, "state": "Ready",
            "verifiedTime": time(30), "kept": [root("1"), root("2")],
        });
        let versions = json!([
            { "number": 1, "root": root("1"), "time": time(10), "replacedTime": time(20), "restorePoint": {} },
            { "number": 2, "root": root("2"), "time": time(20), "replacedTime": time(30), "tags": ["v2"] },
            { "number": 3, "root": root("3"), "time": time(30) },
        ]);
        let status = serde_json::from_value(json!({ "version": 3, "versions": versions, "homes": [copy] })).unwrap();
        let entry = |(old, new)| (root(old).to_string(), Built { root: root(new), totals: Totals::default() });
        (status, [("1", "1 erased"), ("2", "3")].map(entry).into())
    }

    // Promise: protection/erase
    #[test]
    fn versions_keep_their_numbers_tags_and_times_unless_they_become_equal() {
        let (mut status, rewritten) = before();
        let erasure = erase(&mut status, &RelativePath::parse("secret").unwrap(), &rewritten).unwrap();
        let merged: Vec<_> = erasure.versions.iter().map(|version| (version.number, version.merged_into)).collect();
        assert_eq!(merged, [(1, None), (2, Some(3))]);
        let number = |reference| status.resolve_at(reference, Timestamp::MAX).unwrap().number;
        assert_eq!(["1", "v2", "1970-01-01T00:00:15", "1970-01-01T00:00:25"].map(number), [1, 3, 1, 3]);
        assert!(status.versions.iter().all(|version| status.homes[0].supplies(version)));
        assert!(rewritten.keys().all(|old| !status.has_root(old) && !status.homes[0].kept.contains(old)));
    }

    // Promise: protection/erase
    #[test]
    fn a_row_for_the_path_or_above_or_below_it_shows_that_a_copy_has_it() {
        let path = RelativePath::parse("a/b").unwrap();
        let is_left = |name: &str, reason| is_left_in_copy(&ReportedFile::new(name, reason, ""), &path);
        let found = ["a", "a/b", "a/b/c", "a/bc", "a/c"].map(|name| is_left(name, FileReason::Retained));
        assert_eq!(found, [true, true, true, false, false]);
        assert!(!is_left("a/b", FileReason::Removed));
    }

    // Promise: protection/erase
    #[test]
    fn a_path_that_a_copy_or_a_reader_still_has_is_not_erased() {
        type Change = fn(&mut DatasetStatus);
        let cases: [(Change, Refusal); 4] = [
            (|status| status.version = 2, Refusal::AtSource),
            (|status| status.homes[0].root = root("2").to_string(), Refusal::InCopy("st".into())),
            (|status| status.versions[0].in_use = true, Refusal::InUse(1)),
            (|status| status.homes[0].keeping.pass = Some("sync".into()), Refusal::Busy("st".into())),
        ];
        for (change, refusal) in cases {
            let (mut status, rewritten) = before();
            change(&mut status);
            assert_eq!(erase(&mut status, &RelativePath::parse("secret").unwrap(), &rewritten), Err(refusal));
        }
    }
}
