//! The last step of a pass: compares the target's listing with the journal and the source's listing, and builds the manifest
//! of what the target has.

use fluvial_base::file_report::Reason;
use fluvial_base::manifest::{Built, RelativePath, Root, TreeBuilder};

use super::shared::Shared;
use crate::TransferError;
use crate::error::NAMED_PATHS;
use crate::listing::{Listing, Rows, built};

/// Returns the manifest, and its root without digests. A file that is not as it was written fails a new copy, and is
/// reported for a mirror. The manifest of an incomplete pass also has the files that are yet to be removed.
pub(super) fn manifest(
    shared: &Shared,
    at_target: &Listing,
    is_complete: bool,
) -> Result<(Built, Root), TransferError> {
    let Shared { job, journal, listing, blocks, .. } = shared;
    let (mut missing, mut extra, mut different) = (Vec::new(), Vec::new(), Vec::new());
    let note = |paths: &mut Vec<RelativePath>, path: RelativePath, reason: Reason| {
        if listing.reported(&path)?.is_some_and(|known| known.is_failure() || known == Reason::Vanished) {
            return Ok(());
        }
        if !job.mode.is_in_place() {
            paths.extend((paths.len() < NAMED_PATHS).then_some(path));
        } else if reason != Reason::Foreign {
            shared.report(&path, reason, "somebody else changed it at the target during the pass")?;
        }
        Ok::<_, TransferError>(())
    };

    let mut tree = TreeBuilder::new(|_, bytes: Vec<u8>| blocks.put(&bytes).map(drop));
    let mut listed_tree = TreeBuilder::new(|_, _| Ok(()));
    let (mut found, mut wanted) = (Rows::of(at_target), Rows::of(listing));
    while let Some(there) = found.next()? {
        let is_wanted = wanted.seek(&there.path)?.is_some();
        let done = journal.done_file(&job.id, &there.path)?.filter(|done| {
            if done.entry.is_directory() { there.entry.is_directory() } else { done.target_tag == there.tag }
        });
        match done {
            Some(done) if is_wanted || !is_complete => {
                listed_tree.push(&there.path, done.entry.without_digest()).map_err(built)?;
                tree.push(&there.path, done.entry).map_err(built)?;
            }
            _ if is_wanted => note(&mut different, there.path, Reason::Different)?,
            _ => note(&mut extra, there.path, Reason::Foreign)?,
        }
    }

    let (mut found, mut wanted) = (Rows::of(at_target), Rows::of(listing));
    while let Some(row) = wanted.next()? {
        // A store has no directory whose files were all left out.
        if found.seek(&row.path)?.is_none() && !listing.has_children(&row.path)? {
            note(&mut missing, row.path, Reason::Missing)?;
        }
    }
    if !(missing.is_empty() && extra.is_empty() && different.is_empty()) {
        return Err(TransferError::TargetMismatch {
            backend: shared.target.name().to_owned(),
            missing,
            extra,
            different,
        });
    }
    Ok((tree.finish().map_err(built)?, listed_tree.finish().map_err(built)?.root))
}
