//! The last step of a pass: compares the target's listing with the journal and the source's listing, and builds the manifest
//! of what the target has.

use fluvial_base::file_report::Reason;
use fluvial_base::manifest::{Built, RelativePath, Root, TreeBuilder};

use super::shared::Shared;
use crate::TransferError;
use crate::error::NAMED_PATHS;
use crate::listing::{Listed, Listing, Rows, built};

/// Returns the manifest, and the root that a scan of the same files finds. A file that is not as it was written fails a new copy, and is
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
    let mut not_found = |row: Listed| {
        // A store has no directory whose files were all left out.
        if listing.has_children(&row.path)? { Ok(()) } else { note(&mut missing, row.path, Reason::Missing) }
    };
    let (mut found, mut wanted, mut recorded) = (Rows::of(at_target), Rows::of(listing), journal.done_files(&job.id));
    while let Some(there) = found.next()? {
        let row = wanted.seek_past(&there.path, &mut not_found)?;
        let done = recorded.seek(&there.path)?.filter(|done| {
            if done.entry.is_directory() { there.entry.is_directory() } else { done.target_tag == there.tag }
        });
        match done {
            Some(done) if row.is_some() || !is_complete => {
                let as_listed = row.filter(|row| shared.has_listed_metadata(row)).map(|row| row.entry);
                listed_tree
                    .push(&there.path, as_listed.unwrap_or_else(|| done.entry.without_digest()))
                    .map_err(built)?;
                tree.push(&there.path, done.entry).map_err(built)?;
            }
            _ if row.is_some() => note(&mut different, there.path, Reason::Different)?,
            _ => note(&mut extra, there.path, Reason::Foreign)?,
        }
    }
    while let Some(row) = wanted.next()? {
        not_found(row)?;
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
