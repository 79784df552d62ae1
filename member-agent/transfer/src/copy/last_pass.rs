//! Keeps a mirror's two listings from one pass to the next, which then works only on the paths that change in them.
//!
//! Invariant: at every path that neither listing has marked as changed, the listings, the journal and the manifests agree, so a
//! pass has nothing to do or to report there. A pass that may write takes the listings away first: after a failure or a kill,
//! the next one compares everything.

use std::path::PathBuf;

use fluvial_base::file_report::Reason;
use fluvial_base::manifest::{RelativePath, Root};

use super::job::{CopyContext, CopyJob, Mode};
use super::listings::listing_file;
use super::shared::Shared;
use crate::listing::kept::Manifests;
use crate::listing::{Listing, OpenMount, PAGE};
use crate::{BlockStore, TransferError};

/// A second name of listings without failed files.
const COMPLETE: &str = "complete";

pub(super) struct LastPass {
    pub(super) source: Listing,
    pub(super) target: Listing,
    pub(super) manifests: Manifests,
    /// Otherwise the source must be listed in full, for example to see again which files cannot be read.
    pub(super) is_complete: bool,
}

fn files(job: &CopyJob, blocks: &BlockStore) -> Result<[PathBuf; 2], TransferError> {
    let file = |end| blocks.scan_listing(&format!("{} {end}", job.id));
    Ok([file("source")?, file("target")?])
}

/// The version, and whatever decides how the rows of its listing are understood.
fn name(root: Root, sources: &[OpenMount]) -> String {
    let view = |mount: &OpenMount| (mount.backend.source_detail(), mount.backend.capabilities().has_listed_metadata);
    format!("{root} {:?}", Vec::from_iter(sources.iter().map(view)))
}

fn lists_sources(job: &CopyJob, sources: &[OpenMount]) -> bool {
    job.mode.rules().is_some() && job.source_root.is_none() && !sources.is_empty()
}

/// The listings of the mirror's last pass, if this one can use them.
pub(super) fn take(job: &CopyJob, ctx: &CopyContext, sources: &[OpenMount]) -> Result<Option<LastPass>, TransferError> {
    let Mode::Mirror { previous, .. } = job.mode else { return Ok(None) };
    let (journal, kept) = (&ctx.journal, files(job, &ctx.blocks)?);
    let is_usable = lists_sources(job, sources)
        && !job.rereads()
        && journal.has_progress(&job.id)?
        && !journal.has_written_since(&job.id, previous)?;
    let last = previous.filter(|_| is_usable).and_then(|root| {
        let (source, target, name) =
            (Listing::open_kept(&kept[0])?, Listing::open_kept(&kept[1])?, name(root, sources));
        Some(LastPass {
            manifests: source.kept_as(&name).filter(|manifests| target.kept_as(&name) == Some(*manifests))?,
            is_complete: source.kept_as(COMPLETE).is_some(),
            source: source.take(&listing_file(journal, &job.id, "source")).ok()?,
            target: target.take(&listing_file(journal, &job.id, "target")).ok()?,
        })
    });
    for file in kept.iter().filter(|_| !job.dry_run) {
        let _ = std::fs::remove_file(file);
    }
    Ok(last)
}

/// Whether the listings of this pass are worth keeping.
pub(super) fn is_wanted(Shared { job, sources, listing, .. }: &Shared) -> Result<bool, TransferError> {
    Ok(lists_sources(job, sources) && (job.keeps_listings || listing.has_more_than(PAGE as u64)?))
}

/// Keeps the listings of a pass that has recorded `manifests`. The next one looks at the `unsettled` paths again.
pub(super) fn keep(
    shared: &Shared,
    at_target: &Listing,
    manifests: Manifests,
    unsettled: &[RelativePath],
    is_complete: bool,
) -> Result<(), TransferError> {
    let Shared { listing, blocks, last_pass, .. } = shared;
    if !is_wanted(shared)? {
        return Ok(());
    }
    listing.forget_changes()?;
    at_target.forget_changes()?;
    at_target.mark_changed(unsettled)?;
    at_target.mark_changed(&listing.reported_paths()?)?;
    blocks.hold(manifests.root, last_pass.map(|last| last.root));
    blocks.hold(manifests.listed, last_pass.map(|last| last.listed));
    store(shared, at_target, manifests, is_complete)
}

/// Gives back the listings after a pass that has only planned, with the changes that it has found.
pub(super) fn put_back(shared: &Shared, is_complete: bool) -> Result<(), TransferError> {
    // What another operation has seen may be long past when a follower's next pass would act on it.
    let is_complete = is_complete && shared.job.keeps_listings;
    let are_tracked = shared.listing.tracks_changes() && shared.at_target.tracks_changes();
    shared.last_pass.filter(|_| are_tracked).map_or(Ok(()), |last| store(shared, &shared.at_target, last, is_complete))
}

fn store(shared: &Shared, at_target: &Listing, manifests: Manifests, is_complete: bool) -> Result<(), TransferError> {
    let [source, target] = files(&shared.job, &shared.blocks)?;
    let mut names = vec![name(manifests.root, &shared.sources)];
    names.extend(is_complete.then(|| COMPLETE.to_owned()));
    // The rest of the report is about this pass.
    shared.listing.retain_reported(Reason::Unsupported)?;
    shared.listing.keep(&source, &names, manifests)?;
    at_target.keep(&target, &names, manifests)
}
