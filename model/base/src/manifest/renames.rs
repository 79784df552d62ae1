//! Finds the files that have only moved between two trees.

use std::collections::{HashMap, HashSet};
use std::ops::ControlFlow;

use bytes::Bytes;

use super::diff::diff;
use super::entry::{Entry, File};
use super::hash::{BlockHash, Digest, Root};
use super::path::RelativePath;
use crate::manifest::{Change, Difference};

/// The maximum number of added and removed files that are held in memory. Further files are not checked for renames.
const MAX_CANDIDATES: usize = 200_000;

/// Pairs of a removed and an added file with the same digest. Empty files are never paired, because they all have the
/// same digest.
#[derive(Debug, Default)]
pub struct Renames {
    by_new_path: HashMap<RelativePath, RelativePath>,
    old_paths: HashSet<RelativePath>,
}

impl Renames {
    /// Finds the files that have moved between the trees `from` and `to`. Removed and added files with the same digest
    /// are paired in path order. The search ends at the first candidate for which `has_room` returns false.
    pub fn between(
        from: Root,
        to: Root,
        get: &impl Fn(&BlockHash) -> Option<Bytes>,
        mut has_room: impl FnMut(&RelativePath) -> bool,
    ) -> Self {
        // For each digest: the removed paths, and the added paths.
        let mut candidates = HashMap::<Digest, [Vec<RelativePath>; 2]>::new();
        let mut count = 0;
        // Ignore a read error here: the caller runs the same diff, and reports the error then.
        let _ = diff(from, to, get, &mut |Difference { path, change }| {
            let is_added = matches!(change, Change::Added(_));
            if let Change::Removed(Entry::File(file)) | Change::Added(Entry::File(file)) = change
                && let File { digest: Some(digest), size: 1.., .. } = file
            {
                if !has_room(&path) {
                    return ControlFlow::Break(());
                }
                candidates.entry(digest).or_default()[usize::from(is_added)].push(path);
                count += 1;
            }
            if count < MAX_CANDIDATES { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        let by_new_path: HashMap<_, _> =
            candidates.into_values().flat_map(|[removed, added]| added.into_iter().zip(removed)).collect();
        Self { old_paths: by_new_path.values().cloned().collect(), by_new_path }
    }

    /// The previous path of an added file, if the file was only renamed.
    pub fn old_path(&self, added: &RelativePath) -> Option<&RelativePath> {
        self.by_new_path.get(added)
    }

    /// Whether a removed file was only renamed.
    pub fn is_old_path(&self, removed: &RelativePath) -> bool {
        self.old_paths.contains(removed)
    }
}
