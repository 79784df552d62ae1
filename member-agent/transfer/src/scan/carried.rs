//! Carries the digests of unchanged files over to the version that a scan has found.
//!
//! The result is a second manifest, so the version's own root does not depend on what was known before.
//!
//! Invariant: an equal size and time are not enough. A file keeps its digest only if its tag shows that it has not been
//! written since.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use fluvial_base::manifest::hash::Root;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::read::{lookup, walk};
use fluvial_base::manifest::{Entry, File, Totals, diff};
use fluvial_stores::error::TransferError;

use super::copied::Copied;
use super::sample::assumed_tag;
use crate::records::blocks::BlockStore;
use crate::records::listing::kept::Manifests;
use crate::records::listing::scope::MAX_CHANGES;
use crate::records::listing::{Listed, Listing, Rows};

/// A manifest in which some or all files have digests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Digests {
    pub root: Root,
    /// At most this many files have no digest.
    pub missing: u64,
}

/// Adds the `known` digests to the files of a scan's `listing`.
pub(super) struct Carrier<'a> {
    pub(super) known: Digests,
    pub(super) listing: &'a Listing,
    pub(super) blocks: &'a BlockStore,
}

impl Carrier<'_> {
    /// Carries the digests over after a full listing. `previous` is the listing of the scan before.
    pub(super) fn after_full_scan(
        &self,
        previous: Option<&Listing>,
        copied: Option<&Copied>,
    ) -> Result<Digests, TransferError> {
        let mut previous = previous.map(Rows::of);
        self.build(|row, known_entry| {
            let previous_row = previous.as_mut().and_then(|rows| rows.seek(&row.path).ok()?);
            if previous_row.is_some_and(|previous| previous.tag == row.tag || previous.tag == assumed_tag(&row.tag)) {
                return Ok(true);
            }
            // The tag is new since the last scan. If a sync has recorded the file, that record decides. Otherwise the
            // digest is kept only if the tag confirms the file's modification time.
            let is_as_copied = copied.map(|copied| copied.confirms(row, known_entry.digest())).transpose()?.flatten();
            Ok(is_as_copied.unwrap_or_else(|| matches!(&row.entry, Entry::File(file) if row.tag.confirms_time(file))))
        })
    }

    /// Builds the manifest with the known digests after a scan that has listed only the changed paths.
    ///
    /// Equal metadata is enough here, because such a scan has itself read every file that has a new tag but the same
    /// size, time and mode.
    pub(super) fn after_partial_scan(&self, found: Manifests, totals: Totals) -> Result<Digests, TransferError> {
        self.patch(found, totals)?.map_or_else(|| self.build(|_, _| Ok(true)), Ok)
    }

    /// Builds the manifest from the whole listing. A file gets its known digest if its metadata is the same and
    /// `is_unchanged` agrees.
    fn build(
        &self,
        mut is_unchanged: impl FnMut(&Listed, &Entry) -> Result<bool, TransferError>,
    ) -> Result<Digests, TransferError> {
        // If a block cannot be read, the remaining files get no digests, and are counted as such.
        let mut known_entries = walk(self.known.root, self.blocks.getter()).map_while(Result::ok).peekable();
        let mut missing_digests = 0;
        let built = self.listing.build(self.blocks, |row| {
            while known_entries.next_if(|(path, _)| *path < row.path).is_some() {}
            let entry = match known_entries.next_if(|(path, _)| *path == row.path) {
                Some((_, known_entry)) if can_complete(&known_entry, &row) && is_unchanged(&row, &known_entry)? => {
                    known_entry
                }
                _ => row.entry,
            };
            missing_digests += u64::from(lacks_digest(&entry));
            Ok(entry)
        })?;
        Ok(Digests { root: built.root, missing: missing_digests })
    }

    /// Updates the manifest of known digests at the changed paths only. Returns `None` if it must be built from the
    /// whole listing instead, for example because too many paths have changed.
    fn patch(&self, manifests: Manifests, totals: Totals) -> Result<Option<Digests>, TransferError> {
        let Some(changed) = self.listing.changed(MAX_CHANGES)? else { return Ok(None) };
        let mut paths: BTreeSet<RelativePath> = changed.into_iter().collect();
        let get = self.blocks.getter();
        // Add the files that earlier scans have read, because the hub may not have received those scans' reports.
        let diff_result = diff(manifests.listed, manifests.root, &get, &mut |difference| {
            paths.insert(difference.path);
            if paths.len() > MAX_CHANGES { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        if diff_result != Ok(ControlFlow::Continue(())) {
            return Ok(None);
        }
        // Make an edit for each path, and keep the count of files without digests up to date.
        let mut missing_digests = self.known.missing;
        let mut edits = Vec::new();
        for path in paths {
            let Ok(known_entry) = lookup(self.known.root, &path, &get) else { return Ok(None) };
            let known_entry = known_entry.map(|item| item.entry());
            missing_digests = missing_digests.saturating_sub(u64::from(known_entry.as_ref().is_some_and(lacks_digest)));
            let row = self.listing.get(&path)?;
            let entry =
                row.map(|row| known_entry.filter(|known_entry| can_complete(known_entry, &row)).unwrap_or(row.entry));
            missing_digests = missing_digests.saturating_add(u64::from(entry.as_ref().is_some_and(lacks_digest)));
            edits.push((path, entry));
        }
        let built = self.blocks.patch(self.known.root, &edits).filter(|built| built.totals == totals);
        Ok(built.map(|built| Digests { root: built.root, missing: missing_digests }))
    }
}

/// Whether `before` can supply the digest of a listed file: it has one, and is otherwise equal to the row's entry. A
/// row without a tag is refused, because the scan could not read that file.
fn can_complete(before: &Entry, row: &Listed) -> bool {
    before.digest().is_some() && before.without_digest() == row.entry && !row.tag.0.is_empty()
}

fn lacks_digest(entry: &Entry) -> bool {
    matches!(entry, Entry::File(File { digest: None, .. }))
}
