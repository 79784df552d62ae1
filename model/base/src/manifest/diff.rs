//! Diffs two trees in path order, skipping shared blocks.

use std::cmp::Ordering;
use std::ops::ControlFlow;

use bytes::Bytes;

use super::block::{BlockRef, Item, PageEntry};
use super::entry::{Entry, Totals};
use super::hash::{BlockHash, Root};
use super::path::RelativePath;
use super::read::{Cursor, Pending, ReadError};

/// One path that differs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Difference {
    /// The path, relative to the root of both trees.
    pub path: RelativePath,
    /// How the path differs.
    pub change: Change,
}

impl Difference {
    /// The user-visible difference: a digest on only one side is not a change. `None` if nothing else differs.
    pub fn ignoring_unknown_digests(mut self) -> Option<Self> {
        if let Change::Changed { before: Entry::File(before), after: Entry::File(after), what } = &mut self.change
            && (before.digest.is_none() || after.digest.is_none())
        {
            what.retain(|aspect| *aspect != Aspect::Digest);
            if what.is_empty() {
                return None;
            }
        }
        Some(self)
    }
}

/// How a path differs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// Only the second tree has the path.
    Added(Entry),
    /// Only the first tree has the path.
    Removed(Entry),
    /// Both trees have the path, with different entries. A directory does not count as changed when its contents do.
    Changed {
        /// The entry in the first tree.
        before: Entry,
        /// The entry in the second tree.
        after: Entry,
        /// The properties that differ; never empty.
        what: Vec<Aspect>,
    },
}

/// A property of an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Aspect {
    /// File, directory or link.
    Kind,
    /// The size of a file.
    Size,
    /// The contents' digest, or whether it is known.
    Digest,
    /// The modification time.
    Mtime,
    /// The permission bits.
    Mode,
    /// The target of a link.
    Target,
}

impl Aspect {
    /// The name under which a diff reports this property.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Kind => "type",
            Self::Size => "size",
            Self::Digest => "digest",
            Self::Mtime => "mtime",
            Self::Mode => "mode",
            Self::Target => "target",
        }
    }
}

/// What differs between two entries; empty when they are equal.
pub fn aspects(before: &Entry, after: &Entry) -> Vec<Aspect> {
    match (before, after) {
        (Entry::File(before), Entry::File(after)) => [
            (before.size != after.size, Aspect::Size),
            (before.digest != after.digest, Aspect::Digest),
            (before.mtime_ns != after.mtime_ns, Aspect::Mtime),
            (before.mode != after.mode, Aspect::Mode),
        ]
        .into_iter()
        .filter_map(|(differs, aspect)| differs.then_some(aspect))
        .collect(),
        (Entry::Directory { mode: before }, Entry::Directory { mode: after }) => {
            if before == after {
                Vec::new()
            } else {
                vec![Aspect::Mode]
            }
        }
        (Entry::Symlink { target: before }, Entry::Symlink { target: after }) => {
            if before == after {
                Vec::new()
            } else {
                vec![Aspect::Target]
            }
        }
        _ => vec![Aspect::Kind],
    }
}

/// Calls `visit` with each difference between `before` and `after`, in path order, until `visit` returns `Break`.
pub fn diff<G, V>(before: Root, after: Root, get: &G, visit: &mut V) -> Result<ControlFlow<()>, ReadError>
where
    G: Fn(&BlockHash) -> Option<Bytes>,
    V: FnMut(Difference) -> ControlFlow<()>,
{
    let mut differences = Differences::new(before, after);
    while let Some(difference) = differences.next(get)? {
        if visit(difference).is_break() {
            return Ok(ControlFlow::Break(()));
        }
    }
    Ok(ControlFlow::Continue(()))
}

/// The differences of [`diff`], one at a time.
#[derive(Debug)]
pub struct Differences {
    /// The directories being compared, each with a cursor into both trees. A cursor is empty if its tree lacks the
    /// directory. The stack is bounded by the depth of paths.
    open: Vec<(RelativePath, Cursor, Cursor)>,
}

impl Differences {
    /// Creates the iterator without reading any block yet.
    pub fn new(before: Root, after: Root) -> Self {
        let top = |root: Root| Cursor::new(root.block(), Totals::default());
        Self { open: vec![(RelativePath::root(), top(before), top(after))] }
    }

    /// Returns the next difference in path order, reading blocks with `get`. `None` when there are no more.
    pub fn next<G: Fn(&BlockHash) -> Option<Bytes>>(&mut self, get: &G) -> Result<Option<Difference>, ReadError> {
        while let Some((directory, left, right)) = self.open.last_mut() {
            // Open or skip blocks until one or both cursors have the next entry in name order.
            let (take_left, take_right) = match (left.peek(), right.peek()) {
                (None, None) => {
                    self.open.pop();
                    continue;
                }
                (Some(Pending::Block { .. }), None) => {
                    left.open(get)?;
                    continue;
                }
                (None, Some(Pending::Block { .. })) => {
                    right.open(get)?;
                    continue;
                }
                (Some(Pending::Entry(_)), None) => (true, false),
                (None, Some(Pending::Entry(_))) => (false, true),
                (Some(a), Some(b)) => match Self::step(a, b) {
                    Step::Skip => {
                        left.skip();
                        right.skip();
                        continue;
                    }
                    Step::Open { in_left, in_right } => {
                        if in_left {
                            left.open(get)?;
                        }
                        if in_right {
                            right.open(get)?;
                        }
                        continue;
                    }
                    Step::Take { from_left, from_right } => (from_left, from_right),
                },
            };
            // Compare that entry. A side that lacks it yields `None`.
            let before = if take_left { left.next(get)? } else { None };
            let after = if take_right { right.next(get)? } else { None };
            let Some(entry) = before.as_ref().or(after.as_ref()) else { continue };
            let path = directory.join(&entry.name).map_err(ReadError::Path)?;
            if let Some(change) = self.entries(&path, before, after) {
                return Ok(Some(Difference { path, change }));
            }
        }
        Ok(None)
    }

    /// Decides how to advance two cursors whose next parts are `a` (left) and `b` (right): skip equal blocks, open a
    /// block, or take the entry that sorts first.
    fn step(a: &Pending, b: &Pending) -> Step {
        match (a, b) {
            (
                Pending::Block { first: first_a, hash: hash_a, totals: totals_a, .. },
                Pending::Block { first: first_b, hash: hash_b, totals: totals_b, .. },
            ) => {
                if hash_a == hash_b {
                    return Step::Skip;
                }
                // Open the block that starts earlier. If both start at the same name, open the larger block, because
                // the smaller one may be a part of it.
                let by_name = first_a.cmp(first_b);
                let entries = |totals: &Totals| totals.files.saturating_add(totals.dirs);
                let order = by_name.then(entries(totals_b).cmp(&entries(totals_a)));
                Step::Open { in_left: order != Ordering::Greater, in_right: order != Ordering::Less }
            }
            (Pending::Block { first, .. }, Pending::Entry(entry)) => {
                if first.as_ref().is_some_and(|first| first.as_bytes() > entry.name.as_bytes()) {
                    Step::Take { from_left: false, from_right: true }
                } else {
                    Step::Open { in_left: true, in_right: false }
                }
            }
            (Pending::Entry(entry), Pending::Block { first, .. }) => {
                if first.as_ref().is_some_and(|first| first.as_bytes() > entry.name.as_bytes()) {
                    Step::Take { from_left: true, from_right: false }
                } else {
                    Step::Open { in_left: false, in_right: true }
                }
            }
            (Pending::Entry(a), Pending::Entry(b)) => {
                let order = a.name.as_bytes().cmp(b.name.as_bytes());
                Step::Take { from_left: order != Ordering::Greater, from_right: order != Ordering::Less }
            }
        }
    }

    /// Returns how the entry at `path` has changed between the two trees, if it has. If its subtrees differ, they are
    /// also pushed on the stack, to be compared next.
    fn entries(&mut self, path: &RelativePath, before: Option<PageEntry>, after: Option<PageEntry>) -> Option<Change> {
        let entry_of = |side: &Option<PageEntry>| side.as_ref().map(|entry| entry.item.entry());
        let change = match (entry_of(&before), entry_of(&after)) {
            (Some(before), None) => Some(Change::Removed(before)),
            (None, Some(after)) => Some(Change::Added(after)),
            (Some(before), Some(after)) => {
                let what = aspects(&before, &after);
                (!what.is_empty()).then_some(Change::Changed { before, after, what })
            }
            (None, None) => None,
        };
        let subtree = |side: &Option<PageEntry>| match side {
            Some(PageEntry { item: Item::Directory { block, .. }, .. }) => Some(*block),
            _ => None,
        };
        let left = subtree(&before);
        let right = subtree(&after);
        if left.map(|block| block.hash) != right.map(|block| block.hash) {
            let cursor =
                |side: Option<BlockRef>| side.map_or_else(Cursor::empty, |block| Cursor::new(block.hash, block.totals));
            self.open.push((path.clone(), cursor(left), cursor(right)));
        }
        change
    }
}

enum Step {
    Skip,
    Open { in_left: bool, in_right: bool },
    Take { from_left: bool, from_right: bool },
}
