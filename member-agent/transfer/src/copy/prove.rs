//! The fifth stage of a pass: lists the target again, compares it with the journal and the source's listing
//! ([`verify`]), and puts every entry of both ends into one class ([`account`]).

pub(crate) mod account;
mod verify;

use std::sync::Arc;

use fluvial_base::copies::account::Account;
use fluvial_base::manifest::Entry;
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::error::TransferError;

use self::verify::Verified;
use super::job::Mode;
use super::list::ends::{MAX_LOOKUPS, hide_kept_files, list_target, refreshed};
use super::progress::Phase;
use super::state::listings::listing_file;
use super::state::pass::Pass;
use super::state::verbatim;
use crate::records::listing::Listing;
use crate::records::listing::kept::Manifests;

/// What the target has after the steps of a pass.
pub(super) struct Proof {
    pub(super) at_target: Listing,
    pub(super) verified: Verified,
    /// The counts of entries by class. So far they cover only the target's entries.
    pub(super) account: Account,
}

/// Verifies the target, and builds its manifest.
///
/// `has_steps` says that the pass changed the target, which is then listed again. `is_complete` says that nothing
/// failed or was stopped; the manifest then has only what the source has.
pub(super) async fn prove(
    pass: &Arc<Pass>,
    last_pass: Option<Manifests>,
    has_steps: bool,
    is_complete: bool,
) -> Result<Proof, TransferError> {
    pass.meter.phase(Phase::Verifying);
    let at_target = if has_steps { Box::pin(list_after_steps(pass)).await? } else { pass.at_target.clone() };
    pass.blocking(move |pass| {
        hide_kept_files(&pass.job, &pass.journal, &pass.listing, &at_target)?;
        let verified = verify::manifest(pass, last_pass, &at_target, is_complete)?;
        // Forget the recorded intents to write paths that turn out not to exist at the target.
        pass.journal.retain_intents(&pass.job.id, |path| !matches!(at_target.get(path), Ok(None)))?;
        let account = account::begin(pass, &at_target, &verified.unsettled)?;
        Ok(Proof { at_target, verified, account })
    })
    .await
}

/// Returns an up-to-date listing of the target after the pass has changed it. A mirror looks up only the changed paths
/// where that is enough; otherwise the whole target is listed.
async fn list_after_steps(pass: &Arc<Pass>) -> Result<Listing, TransferError> {
    let file = listing_file(&pass.journal, &pass.job.id, "after");
    // `None` means that a step involves a directory marker, which a lookup cannot show.
    let paths = pass.blocking(|pass| {
        let paths = pass.steps.paths(MAX_LOOKUPS + 1)?;
        if !pass.target.capabilities().has_directories() {
            for path in &paths {
                if involves_marker(pass, path)? {
                    return Ok(None);
                }
            }
        }
        Ok(Some(paths))
    });
    match paths.await? {
        Some(paths) if matches!(pass.job.mode, Mode::Mirror { .. }) && !pass.job.rereads() => {
            refreshed(&pass.target, pass.at_target.clone(), paths, file).await
        }
        _ => list_target(&pass.target, file, Some(pass.at_target.clone())).await,
    }
}

/// Whether a step has written or removed the marker object of a directory, which only a listing shows.
fn involves_marker(pass: &Pass, path: &RelativePath) -> Result<bool, TransferError> {
    if verbatim::handles_marker(pass, path)? {
        return Ok(false);
    }
    let has_marker = pass.at_target.get(path)?.is_some_and(|row| row.entry.is_directory() && !row.tag.0.is_empty());
    let wanted = pass.steps.writes.get(path)?.filter(|row| row.entry.is_directory());
    let Some(wanted) = wanted else { return Ok(has_marker) };
    // Writing a directory creates a marker if the directory has a mode of its own or is empty.
    Ok(has_marker || wanted.entry != Entry::DIRECTORY || !pass.listing.has_children(path)?)
}
