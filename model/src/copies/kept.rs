//! ③ The earlier versions that a copy keeps. When a pass replaces or removes a file of such a version, it sets the file
//! aside in a directory called the copy's *area*.
//!
//! Invariants: a root is in `DatasetCopy.kept` only if the copy once had the whole version or an agent has searched for
//! its files, and every pass since was told to keep it; the area has files only for the roots in `written_for`; a pass
//! and maintenance never run on one copy at the same time.

use fluvial_base::copies::claim::DIRECTORY;
use fluvial_base::manifest::hash::short_hash;
use fluvial_kinds::kinds::data::dataset::history::Version;
use fluvial_kinds::kinds::data::dataset::{CopyState, DatasetCopy, DatasetStatus};
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::parts::source::Mount;
use fluvial_kinds::uri::{Uri, contains};

use crate::copies::{copy_state, last_copy};
use crate::protocol::desired::Endpoint;
use crate::protocol::report::Inventory;

/// The directory in which a copy's replaced files are set aside. It lies inside a mirror that [fills](fills_storage)
/// its Storage, and beside any other copy.
pub fn area(copy: &DatasetCopy, storage: &Storage) -> Option<Uri> {
    Uri::parse(&storage.spec.uri).ok()?.join(&format!("{DIRECTORY}/{}", area_name(copy))).ok()
}

/// Whether a mirror at `uri` takes up its whole Storage.
pub(crate) fn fills_storage(uri: &str, storage: &Storage) -> bool {
    contains(uri, &storage.spec.uri)
}

/// The exclude pattern for Fluvial's own directory, which holds the ownership claims and kept versions of copies.
pub(crate) fn own_files() -> String {
    format!("{DIRECTORY}/")
}

/// Whether the files that a mirror at `uri` sets aside would become files of the dataset's `source`.
pub(crate) fn would_show_in(source: &Mount, uri: &str, storage: &Storage) -> bool {
    fills_storage(uri, storage) && contains(&source.mount_point, uri) && !source.exclude.contains(&own_files())
}

/// The name of the directory in which a copy's replaced files are set aside. It is a hash of the copy's URI and
/// operation.
///
/// A copy that was adopted, or has inherited the directory from an earlier copy, records the name instead.
pub(crate) fn area_name(copy: &DatasetCopy) -> String {
    if copy.keeping.area.is_empty() {
        short_hash(&format!("{} {}", copy.uri, copy.operation), 16)
    } else {
        copy.keeping.area.clone()
    }
}

/// Whether this copy must not lose the version with the manifest root `root`, because it is tagged, in use or a restore
/// point.
pub(crate) fn is_requested(status: &DatasetStatus, copy: &DatasetCopy, root: &str) -> bool {
    status.versions.iter().any(|version| version.root == root && last_copy::duty(status, copy, version).is_some())
}

/// Whether a copy keeps the version with this root only so that a sync can be undone.
pub(crate) fn is_only_for_undoing(status: &DatasetStatus, copy: &DatasetCopy, root: &str) -> bool {
    let mut versions = status.versions.iter().filter(|version| version.root == root && !version.is_protected());
    versions.any(|version| last_copy::duty(status, copy, version) == Some(last_copy::Duty::RestorePoint))
}

/// Whether a copy keeps versions for more than undoing syncs, such as tagged ones. No other work may then write to it.
pub(crate) fn has_lasting_versions(status: Option<&DatasetStatus>, copy: &DatasetCopy) -> bool {
    copy.kept.iter().any(|root| !status.is_some_and(|status| is_only_for_undoing(status, copy, root)))
}

/// Whether `root` is that of the current version, or of the version that becomes current when a rollback ends.
pub(crate) fn is_latest(status: &DatasetStatus, root: &str) -> bool {
    status.root.as_deref() == Some(root)
        || (status.rollback.is_some() && status.version_at_sources().is_some_and(|version| version.root == root))
}

/// Whether any copy holds the current version, as its own files or as a kept version.
pub(crate) fn has_current_copy(status: &DatasetStatus) -> bool {
    status.root.as_ref().is_some_and(|root| status.homes.iter().any(|copy| copy.holds(root)))
}

/// Whether a copy must go on keeping a version. A copy that was synced to an older version also keeps the latest one.
pub(crate) fn is_wanted(status: &DatasetStatus, copy: &DatasetCopy, root: &str) -> bool {
    is_requested(status, copy, root) || (is_latest(status, root) && !copy.is_ready_with(root))
}

/// The manifest roots of a copy's versions that are still needed: those that the copy must keep, and the latest one.
/// They would be lost with the copy unless another copy has them.
fn at_stake(status: &DatasetStatus, copy: &DatasetCopy) -> Vec<String> {
    let mut roots = copy.kept.clone();
    add(&mut roots, &copy.root);
    roots.retain(|root| is_requested(status, copy, root) || is_latest(status, root));
    roots
}

/// Appends `root` unless it is already listed.
pub(crate) fn add(roots: &mut Vec<String>, root: &str) {
    if !roots.iter().any(|known| known == root) {
        roots.push(root.to_owned());
    }
}

/// Drops all versions except `roots` from the versions that a copy keeps.
pub(crate) fn retain(copy: &mut DatasetCopy, roots: &[String]) {
    copy.kept.retain(|root| roots.contains(root));
    copy.keeping.damaged.retain(|root, _| roots.contains(root));
    copy.keeping.found_damaged.retain(|root| roots.contains(root));
}

/// Records that a verification or a read has not found the file `path` of the kept version `root` intact.
pub(crate) fn note_damage(copy: &mut DatasetCopy, root: &str, path: &str) {
    if copy.keeping.damaged.insert(root.to_owned(), path.to_owned()).is_none() {
        add(&mut copy.keeping.found_damaged, root);
    }
}

/// Records that a copy has all files of the kept version `root`.
pub(crate) fn clear_damage(copy: &mut DatasetCopy, root: &str) {
    copy.keeping.damaged.remove(root);
    copy.keeping.found_damaged.retain(|other| other != root);
}

/// Records which kept versions an agent has found in a copy. A version that lacks a file is marked as damaged, but
/// stays for the sake of its other files. Earlier damage is not cleared, because a listing does not read the files.
pub(crate) fn record(copy: &mut DatasetCopy, inventory: &Inventory) {
    copy.kept_bytes = inventory.bytes;
    for (root, missing) in &inventory.versions {
        add(&mut copy.kept, root);
        copy.keeping.damaged.extend(missing.clone().map(|path| (root.clone(), path)));
    }
}

/// Records that a pass could not find the file `path` of version `root` in the copy that it read from. That copy is the
/// one located at one of `sources`.
pub(crate) fn note_lost_file_at(status: &mut DatasetStatus, sources: &[Endpoint], root: &str, path: &str) {
    for copy in &mut status.homes {
        if !sources.iter().any(|source| source.place(&copy.cluster) == copy.place()) {
            continue;
        }
        // If the version is the copy's own and no pass is changing it, the whole copy is Damaged. Otherwise only that
        // version is marked.
        if copy.root == root && copy.state == CopyState::Ready && copy.keeping.pass.is_none() {
            copy_state::distrusted(copy);
        } else {
            note_damage(copy, root, path);
        }
    }
}

/// Replaces the copy `old` by `new`. Returns the roots of the versions that `new` still lacks. `old` is marked for
/// removal immediately only if there are none.
pub(crate) fn retire(status: &mut DatasetStatus, old: &DatasetCopy, new: &DatasetCopy) -> Vec<String> {
    let waiting = to_hand_over(status, old, new);
    for copy in &mut status.homes {
        if copy.id() == old.id() && waiting.is_empty() {
            copy_state::retired(copy);
        } else if copy.id() == old.id() || copy.keeping.replaced_by == Some(old.id()) {
            // `old` now waits for `new` to take over its versions, and so does any copy that waited for `old`.
            copy.keeping.replaced_by = Some(new.id());
        }
    }
    waiting
}

/// The roots of the needed versions that `old` has and `new` lacks.
pub(crate) fn to_hand_over(status: &DatasetStatus, old: &DatasetCopy, new: &DatasetCopy) -> Vec<String> {
    at_stake(status, old).into_iter().filter(|root| !new.holds_whole(root)).collect()
}

/// Names versions in a message, such as `version 1 (v1), version 4`.
pub(crate) fn describe(status: &DatasetStatus, roots: &[String]) -> String {
    const NAMED: usize = 5;
    let name = |root: &String| status.version_of(root).map_or_else(|| format!("version {root:.12}"), label);
    let mut names: Vec<String> = roots.iter().take(NAMED).map(name).collect();
    if roots.len() > NAMED {
        names.push(format!("and {} more", roots.len() - NAMED));
    }
    names.join(", ")
}

/// Names a version in a message by its number and first tag, such as `version 1 (v1)`.
pub(crate) fn label(version: &Version) -> String {
    let tag = version.tags.first().map(|tag| format!(" ({tag})"));
    format!("version {}{}", version.number, tag.unwrap_or_default())
}
