//! ⑧ Finds the files that versions share. A version inherits the jobs that wrote its unchanged files, and a tagged
//! version stays readable while the sources have all of its files.
//!
//! These decisions compare manifests, which the planner does not have. A controller of the hub makes them a moment
//! after a version appears.

use std::collections::BTreeSet;

use bytes::Bytes;
use fluvial_base::manifest::Differences;
use fluvial_base::manifest::build::empty_tree;
use fluvial_base::manifest::hash::{BlockHash, Root};
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::read::ReadError;
use fluvial_base::manifest::{Aspect, Change, Entry};
use fluvial_kinds::kinds::data::dataset::DatasetStatus;
use fluvial_kinds::kinds::data::dataset::history::{Comparison, Inheritance, Version};

/// The most earlier versions from which a version inherits jobs. Those versions stay in the history, so without a limit
/// a dataset to which a job adds files every hour would keep all of its versions.
const MAX_INHERITED: usize = 32;

/// Whether any version awaits a comparison of manifests by [`compare`], either for its lineage or against the sources.
pub fn is_due(status: &DatasetStatus) -> bool {
    status.versions.iter().any(|version| awaits_inheritance(status, version) || awaits_sources(status, version))
}

/// Whether it has yet to be decided which jobs of earlier versions this version inherits.
fn awaits_inheritance(status: &DatasetStatus, version: &Version) -> bool {
    version.inherits.is_none() && makers_before(status, version).next().is_some()
}

/// Whether a tagged version has yet to be compared with the version that the sources have now. Once the sources have
/// lost one of its files, it is not compared again.
fn awaits_sources(status: &DatasetStatus, version: &Version) -> bool {
    let needs_comparison = |scanned: &Version| {
        version.compared_with.is_none_or(|comparison| comparison.has_all_files && comparison.version != scanned.number)
    };
    !version.tags.is_empty()
        && status
            .version_at_sources()
            .is_some_and(|current| current.number != version.number && needs_comparison(current))
}

/// The versions before this one that jobs have written, the newest first.
fn makers_before<'a>(status: &'a DatasetStatus, version: &Version) -> impl Iterator<Item = &'a Version> + use<'a> {
    let number = version.number;
    status.versions.iter().rev().filter(move |earlier| earlier.number < number && !earlier.made_by.is_empty())
}

/// The earlier versions whose jobs `version` may inherit, newest first, and whether the list was truncated at an
/// earlier comparison. A job that the last compared version did not inherit is left out, even if its files have come
/// back since.
fn candidates<'a>(status: &'a DatasetStatus, version: &Version) -> (Vec<&'a Version>, bool) {
    let last_compared =
        status.versions.iter().rfind(|earlier| earlier.number < version.number && earlier.inherits.is_some());
    let may_be_inherited = |made: &&Version| {
        last_compared.is_none_or(|last| made.number >= last.number || last.inherited().contains(&made.number))
    };
    let is_truncated = last_compared.and_then(|last| last.inherits.as_ref()).is_some_and(|inherits| inherits.truncated);
    // One more than the limit is returned, so that the caller can tell when the limit is exceeded.
    (makers_before(status, version).filter(may_be_inherited).take(MAX_INHERITED + 1).collect(), is_truncated)
}

/// The version from which the jobs that wrote `made` started, or the nearest earlier one. `None` if there is no such
/// version; all files of `made` then count as written by these jobs.
fn start_of<'a>(status: &'a DatasetStatus, made: &Version) -> Option<&'a Version> {
    let start = made.made_by.iter().filter_map(|job| job.start_version).min().unwrap_or(u64::MAX);
    status
        .versions
        .iter()
        .rfind(|earlier| earlier.number <= start && earlier.number < made.number && !earlier.lacks_manifest)
}

/// The numbers of the versions that must stay in the history for the lineage of `version`.
pub(super) fn ancestors(status: &DatasetStatus, version: &Version) -> BTreeSet<u64> {
    let inherited_versions = match &version.inherits {
        Some(inheritance) => {
            inheritance.versions.iter().filter_map(|number| status.version_numbered(*number)).collect()
        }
        None => candidates(status, version).0,
    };
    let own_output = Some(version).filter(|version| !version.made_by.is_empty());
    let outputs_and_starts =
        inherited_versions.into_iter().chain(own_output).flat_map(|output| [Some(output), start_of(status, output)]);
    outputs_and_starts.flatten().map(|version| version.number).collect()
}

/// Makes the comparisons that are due: which jobs each version inherits, and whether the sources still have all files
/// of each tagged version. A comparison that lacks a manifest block stays due.
pub fn compare(status: &mut DatasetStatus, get: &impl Fn(&BlockHash) -> Option<Bytes>) {
    let (empty, empty_block) = empty_tree();
    let get = |hash: &BlockHash| if *hash == empty.block() { Some(empty_block.clone()) } else { get(hash) };
    for at in 0..status.versions.len() {
        if awaits_inheritance(status, &status.versions[at]) {
            status.versions[at].inherits = inheritance(status, &status.versions[at], &get).ok();
        }
        let version = &status.versions[at];
        if let Some(scanned) = status.version_at_sources().filter(|_| awaits_sources(status, version))
            && let Ok(has_all_files) = has_all_files(version, scanned, &get)
        {
            status.versions[at].compared_with = Some(Comparison { version: scanned.number, has_all_files });
        }
    }
}

/// Copies the results of [`compare`] from `compared`, an earlier state of the dataset, into `status`. Stops at the
/// first version whose files or jobs have changed since.
///
/// Returns whether `status` has changed.
pub fn apply(status: &mut DatasetStatus, compared: &DatasetStatus) -> bool {
    let mut has_changed = false;
    for version in &mut status.versions {
        let Some(known) = compared.version_numbered(version.number) else { continue };
        if known.listing != version.listing || known.made_by != version.made_by {
            break;
        }
        has_changed |= version.inherits != known.inherits || version.compared_with != known.compared_with;
        version.inherits.clone_from(&known.inherits);
        version.compared_with = known.compared_with;
    }
    has_changed
}

/// The root of a version's manifest. `None` if the hubs lack that manifest, or the root is malformed.
fn root(version: &Version) -> Option<Root> {
    version.root.parse().ok().filter(|_| !version.lacks_manifest)
}

/// Computes a version's lineage: the earlier versions in which a job wrote a file that `version` still has.
fn inheritance(
    status: &DatasetStatus,
    version: &Version,
    get: &impl Fn(&BlockHash) -> Option<Bytes>,
) -> Result<Inheritance, ReadError> {
    let (candidates, was_truncated) = candidates(status, version);
    let mut versions = Vec::new();
    for made in candidates {
        let Some((written, later)) = root(made).zip(root(version)) else { continue };
        let start = start_of(status, made).and_then(root).unwrap_or_else(|| empty_tree().0);
        if keeps_written_file(start, written, later, get)? {
            versions.push(made.number);
        }
    }
    let truncated = versions.len() > MAX_INHERITED || (was_truncated && !versions.is_empty());
    versions.truncate(MAX_INHERITED);
    versions.reverse();
    Ok(Inheritance { versions, truncated })
}

/// Whether `later` still has one of the files that were added or changed between `start` and `written`.
fn keeps_written_file(
    start: Root,
    written: Root,
    later: Root,
    read_block: &impl Fn(&BlockHash) -> Option<Bytes>,
) -> Result<bool, ReadError> {
    // The files that the job wrote are those of `written` that `start` lacks. Both lists of differences are in path
    // order, so one walk over them finds a written file that `later` has not lost.
    let mut written_files = Differences::new(written, start);
    let mut lost_files = Differences::new(written, later);
    let mut lost_path = next_lost(&mut lost_files, read_block)?;
    while let Some(path) = next_lost(&mut written_files, read_block)? {
        while lost_path.as_ref().is_some_and(|lost_path| *lost_path < path) {
            lost_path = next_lost(&mut lost_files, read_block)?;
        }
        if lost_path.as_ref() != Some(&path) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether `other` has every file of `version` unchanged, apart from its mode. False if that cannot be known.
fn has_all_files(
    version: &Version,
    other: &Version,
    read_block: &impl Fn(&BlockHash) -> Option<Bytes>,
) -> Result<bool, ReadError> {
    let Some((version_root, other_root)) =
        root(version).zip(root(other)).filter(|_| version.rewrites == other.rewrites)
    else {
        return Ok(false);
    };
    let mut differences = Differences::new(version_root, other_root);
    // A reader at the sources recognises a file by its time, so here a new time alone counts as a change.
    while let Some(difference) = differences.next(read_block)? {
        match difference.ignoring_unknown_digests().map(|difference| difference.change) {
            Some(Change::Removed(Entry::File(_))) => return Ok(false),
            Some(Change::Changed { before: Entry::File(_), what, .. }) if what != [Aspect::Mode] => return Ok(false),
            _ => {}
        }
    }
    Ok(true)
}

/// Advances through the differences between two trees to the next file that the second tree has removed or changed in
/// content. Returns its path, or `None` at the end.
fn next_lost(
    differences: &mut Differences,
    get: &impl Fn(&BlockHash) -> Option<Bytes>,
) -> Result<Option<RelativePath>, ReadError> {
    while let Some(difference) = differences.next(get)? {
        let is_lost = match &difference.change {
            Change::Changed { before: Entry::File(old), after: Entry::File(new), .. } => {
                match old.digest.zip(new.digest) {
                    Some((old, new)) => old != new,
                    None => old.size != new.size || old.mtime_ns != new.mtime_ns,
                }
            }
            Change::Removed(old) | Change::Changed { before: old, .. } => !old.is_directory(),
            Change::Added(_) => false,
        };
        if is_lost {
            return Ok(Some(difference.path));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;
    use std::convert::Infallible;

    use fluvial_base::manifest::File;
    use fluvial_base::manifest::build::TreeBuilder;
    use fluvial_kinds::kinds::data::dataset::annotations::KEEP_VERSIONS;
    use fluvial_kinds::kinds::data::dataset::history::{Producer, listing_hash};
    use fluvial_kinds::meta::ObjectMeta;
    use jiff::Timestamp;

    use super::*;
    use crate::copies::versions::retention;

    /// Each version is a list of files as `NAME=TIME`, after `job` if a job has made it.
    fn compared(versions: &[impl AsRef<str>], tagged: u64) -> DatasetStatus {
        let mut blocks = HashMap::new();
        let mut status = DatasetStatus::default();
        for (text, number) in versions.iter().map(AsRef::as_ref).zip(1..) {
            let mut tree = TreeBuilder::new(|hash, block| {
                blocks.insert(hash, Bytes::from(block));
                Ok::<_, Infallible>(())
            });
            for (name, time) in text.split(' ').filter_map(|word| word.split_once('=')) {
                let file = File { size: 1, mtime_ns: time.parse().unwrap(), mode: 0o644, digest: None };
                tree.push(&RelativePath::parse(name).unwrap(), Entry::File(file)).unwrap();
            }
            let root = tree.finish().unwrap().root.to_string();
            let made_by = text.starts_with("job").then(Producer::default).into_iter().collect();
            let tags = (number == tagged).then(|| "tag".to_owned()).into_iter().collect();
            status.version = number;
            status.scanned_root = Some(root.clone());
            status.versions.push(Version {
                number,
                listing: listing_hash(&root),
                root,
                made_by,
                tags,
                ..Version::default()
            });
        }
        compare(&mut status, &|hash| blocks.get(hash).cloned());
        assert!(!is_due(&status));
        status
    }

    // A version inherits the makers of the files that it has unchanged at the same path, from up to 32 versions. These
    // records stay while a tag, a copy or the current version needs them.
    #[test]
    fn a_version_inherits_the_makers_of_its_unchanged_files() {
        let status = compared(
            &[
                "a=1",
                "job a=1 w=1",
                "a=1 r=1 w=1",
                "job a=1 r=1 w=1 x=1",
                "job a=1 r=1 w=2 x=1",
                "a=1 r=1 w=2",
                "a=1 r=1",
            ],
            0,
        );
        let inherited = Vec::from_iter(status.versions.iter().map(Version::inherited));
        assert_eq!(inherited, [&[][..], &[], &[2], &[2], &[4], &[5], &[]]);
    }

    #[test]
    fn a_tag_keeps_the_record_of_its_makers_and_their_number_is_bounded() {
        let mut status = compared(&["a=1", "a=2", "job a=2 w=1", "a=2 r=1 w=1", "a=2 r=2 w=1", "b=1", "b=2"], 5);
        let metadata = ObjectMeta { annotations: [(KEEP_VERSIONS.into(), "1".into())].into(), ..ObjectMeta::default() };
        retention::apply(&metadata, &mut status, Timestamp::UNIX_EPOCH);
        assert_eq!(Vec::from_iter(status.versions.iter().map(|version| version.number)), [2, 3, 5, 7]);

        let appended = |count| (0..count).fold("job".to_owned(), |text, file| format!("{text} {file:02}=1"));
        let last = compared(&Vec::from_iter((1..=40).map(appended)), 0).versions.pop().unwrap();
        assert_eq!(last.inherits, Some(Inheritance { versions: (8..40).collect(), truncated: true }));
    }

    #[test]
    fn the_sources_have_a_tagged_version_while_files_are_only_added() {
        for (later, expected) in [("a=1 b=1 c=1", true), ("a=1 b=2", false), ("b=1 c=1", false)] {
            let status = compared(&["a=1 b=1", later], 1);
            assert_eq!(status.has_all_files_at_sources(&status.versions[0]), expected, "{later}");
        }
    }
}
