//! Refuses a pass that would replace too many of a mirror's files, or more bytes than the Storage has room to keep.
//!
//! The check compares manifests. It cannot use the plan of the pass, which also counts every file that was last copied
//! from another place.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher as _, RandomState};
use std::ops::ControlFlow;

use fluvial_base::manifest::hash::Root;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::read::{ReadError, lookup};
use fluvial_base::manifest::{Aspect, Change, Difference, Entry, diff};
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::display::human_bytes;
use fluvial_model::protocol::desired::{MigrateWork, Mirror};
use fluvial_transfer::records::blocks::BlockStore;
use fluvial_transfer::records::table_formats::table_of_commit;

use crate::reconciler::report::{WorkError, blocking};
use crate::reconciler::work::tasks::CopyTasks;

/// What a newer version replaces or removes of an older one.
#[derive(Debug, Default, PartialEq, Eq)]
struct Loss {
    /// The number of files that are replaced or removed. Renamed files do not count, nor do those that a table's
    /// compaction or vacuum removes.
    files: u64,
    /// The size of all files that are replaced or removed at their paths, including renamed files.
    bytes: u64,
}

/// The files that a newer version adds, indexed for detecting renames. A renamed file keeps its size, and either its
/// name or its modification time.
#[derive(Default)]
struct Additions {
    hasher: RandomState,
    counts: HashMap<u64, u32>,
}

impl Additions {
    /// The two hashes by which a renamed file is recognised: of its size and name, and of its size and time.
    fn keys(&self, path: &RelativePath, entry: &Entry) -> Vec<u64> {
        let Entry::File(file) = entry else { return Vec::new() };
        vec![self.hasher.hash_one((file.size, path.name())), self.hasher.hash_one((file.size, file.mtime_ns))]
    }

    /// Records an added file as a possible destination of a rename.
    fn add(&mut self, path: &RelativePath, entry: &Entry) {
        self.keys(path, entry).into_iter().for_each(|key| *self.counts.entry(key).or_default() += 1);
    }

    /// Returns whether this removed file may have been renamed to an added file. A match is used up, so that it does
    /// not excuse another removed file.
    fn take_rename(&mut self, path: &RelativePath, entry: &Entry) -> bool {
        for key in self.keys(path, entry) {
            if let Some(count @ 1..) = self.counts.get_mut(&key) {
                *count -= 1;
                return true;
            }
        }
        false
    }
}

/// Collects the tables whose changes look like the normal work of their writers, such as compaction.
///
/// Files removed from them do not count towards the limit: the pass itself decides which removals are routine, and
/// defers the others.
#[derive(Default)]
struct ActiveTables {
    with_new_commits: HashSet<RelativePath>,
    /// The tables that have lost commits, each with the directory that holds its commits.
    with_removed_commits: HashMap<RelativePath, RelativePath>,
    with_new_files: HashSet<RelativePath>,
}

impl ActiveTables {
    /// Records whether a difference adds a commit, removes a commit, or adds another file.
    fn note(&mut self, Difference { path, change }: &Difference) {
        match (change, table_of_commit(path)) {
            (Change::Added(_), Some(table)) => drop(self.with_new_commits.insert(table)),
            (Change::Added(_), None) => {
                self.with_new_files.extend(std::iter::successors(path.parent(), RelativePath::parent))
            }
            (Change::Removed(_), Some(table)) => {
                self.with_removed_commits.extend(path.parent().map(|parent| (table, parent)))
            }
            _ => {}
        }
    }

    /// Returns the tables that have new commits, and those that have only cleaned up old commits.
    ///
    /// A table counts as cleaned up only if it has no new files and its log directory still `exists`. New files without
    /// a commit could come from ransomware that encrypts the table, and a missing log means that the table was deleted.
    fn finish(mut self, exists: impl Fn(&RelativePath) -> bool) -> HashSet<RelativePath> {
        self.with_removed_commits.retain(|table, log| !self.with_new_files.contains(table) && exists(log));
        self.with_new_commits.into_iter().chain(self.with_removed_commits.into_keys()).collect()
    }
}

/// Counts what `after` replaces or removes of `before`. Only if more than `max` files seem to be lost are the versions
/// compared again, to excuse renames and the compaction and vacuum of tables.
fn loss(before: Root, after: Root, max: u64, blocks: &BlockStore) -> Result<Loss, ReadError> {
    // First count without excuses, which usually stays within the limit.
    let mut additions = Additions::default();
    let apparent_loss = count_loss(before, after, &mut additions, &HashSet::new(), blocks)?;
    if apparent_loss.files <= max {
        return Ok(apparent_loss);
    }
    // Otherwise collect the added files and the active tables, and count again with them.
    let mut active_tables = ActiveTables::default();
    let mut gather = |difference: Difference| {
        active_tables.note(&difference);
        if let Change::Added(entry) = &difference.change {
            additions.add(&difference.path, entry);
        }
        ControlFlow::Continue(())
    };
    let _ = diff(before, after, &blocks.getter(), &mut gather)?;
    let tables = active_tables.finish(|log| matches!(lookup(after, log, &blocks.getter()), Ok(Some(_))));
    count_loss(before, after, &mut additions, &tables, blocks)
}

/// Counts what `after` replaces or removes of `before`, in one comparison. A removed file is not counted in `files` if
/// it was renamed to one of `additions`, or lies in one of `tables`.
fn count_loss(
    before: Root,
    after: Root,
    additions: &mut Additions,
    tables: &HashSet<RelativePath>,
    blocks: &BlockStore,
) -> Result<Loss, ReadError> {
    let is_in_table = |path: &RelativePath| {
        std::iter::successors(path.parent(), RelativePath::parent).any(|parent| tables.contains(&parent))
    };
    let mut loss = Loss::default();
    let mut visit = |difference: Difference| {
        let Some(Difference { path, change }) = difference.ignoring_unknown_digests() else {
            return ControlFlow::Continue(());
        };
        let (entry, is_excused) = match change {
            Change::Removed(entry) => (entry.clone(), additions.take_rename(&path, &entry) || is_in_table(&path)),
            Change::Changed { before, what, .. } if what != [Aspect::Mode] => (before, false),
            _ => return ControlFlow::Continue(()),
        };
        loss.files += u64::from(!entry.is_directory() && !is_excused);
        loss.bytes += entry.totals().bytes;
        ControlFlow::Continue(())
    };
    let compared = diff(before, after, &blocks.getter(), &mut visit);
    compared.map(|_| loss)
}

impl CopyTasks {
    /// Fails if a pass to a mirror would replace or remove more files than its limit, or more bytes than the Storage
    /// has room to keep. It compares only manifests.
    pub(crate) async fn check_replacements(&self, work: &MigrateWork) -> Result<(), WorkError> {
        let Some(Mirror { replace_limit: Some(limit), previous_root, spare_bytes, .. }) = work.mirror() else {
            return Ok(());
        };
        let max_files = limit.max_files;
        let base_root = limit.base_root.as_ref().or(previous_root.as_ref());
        let roots =
            (self.core.pulled(base_root.map(String::as_str)).await?, self.core.pulled(Some(&limit.source_root)).await?);
        let (Some(before), Some(after)) = roots else { return Ok(()) };
        let blocks = self.core.blocks.clone();
        let loss_result = blocking(move || loss(before, after, max_files, &blocks)).await?;
        let Loss { files, bytes } = loss_result.map_err(|error| WorkError::new(Reason::Internal, &error, false))?;
        let (reason, fact) = if files > max_files {
            (
                Reason::TooManyReplacements,
                format!(
                    "{files} files have changed at the source or left it, which is more than the {max_files} allowed"
                ),
            )
        } else if let Some(spare_bytes) = *spare_bytes
            && bytes > spare_bytes
            && work.keep().is_some()
        {
            // The limit on bytes applies only if the replaced files are to be kept as earlier versions.
            (
                Reason::NoSpace,
                format!(
                    "the files that it replaces take {}, and the Storage has room to keep {}",
                    human_bytes(bytes),
                    human_bytes(spare_bytes)
                ),
            )
        } else {
            return Ok(());
        };
        let message = format!("{fact}; nothing was changed");
        Err(WorkError::permanent(reason, message))
    }
}

#[cfg(test)]
mod tests {
    use fluvial_base::manifest::File;
    use fluvial_base::manifest::build::TreeBuilder;

    use super::*;

    // Promise: protection/damage
    #[test]
    fn renamed_files_are_no_loss_but_encrypted_ones_are() {
        let directory = tempfile::tempdir().unwrap();
        let blocks = BlockStore::open(directory.path()).unwrap();
        let tree = |files: [(&str, i64); 2]| {
            let mut tree = TreeBuilder::new(|_, bytes: Vec<u8>| blocks.put(&bytes).map(drop));
            for (path, mtime_ns) in files {
                let file = File { size: 5, mtime_ns, mode: 0o644, digest: None };
                tree.push(&RelativePath::parse(path).unwrap(), Entry::File(file)).unwrap();
            }
            tree.finish().unwrap().root
        };
        let before = tree([("old/a", 1), ("old/b", 2)]);
        for (what, after, files) in [
            ("a directory is renamed in a bucket", [("new/a", 8), ("new/b", 9)], 0),
            ("files are renamed in a folder", [("old/x", 1), ("old/y", 2)], 0),
            ("files are encrypted", [("old/a.locked", 8), ("old/b.locked", 9)], 2),
            ("files are overwritten", [("old/a", 8), ("old/b", 9)], 2),
            ("one is renamed, and one lost", [("x/a", 1), ("y/a", 1)], 1),
        ] {
            assert_eq!(loss(before, tree(after), 0, &blocks).unwrap(), Loss { files, bytes: 10 }, "{what}");
        }
    }
}
