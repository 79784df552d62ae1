//! Keeps a mirror's listings of source and target from one pass to the next, so that the next pass works only on the
//! paths that have changed.
//!
//! Invariant: at every path that neither listing marks as changed, the listings, the journal and the manifests agree,
//! so a pass has nothing to do or report there. A pass that may write first takes the kept listings away, so that after
//! a failure or a kill the next pass compares everything.

use std::path::PathBuf;

use fluvial_base::copies::file_report::FileReason;
use fluvial_base::manifest::hash::Root;
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::error::TransferError;
use fluvial_stores::open::OpenMount;

use crate::copy::job::{CopyContext, CopyJob, Mode};
use crate::copy::state::listings::listing_file;
use crate::copy::state::pass::Pass;
use crate::records::blocks::BlockStore;
use crate::records::listing::kept::Manifests;
use crate::records::listing::{Listing, PAGE, lists_raw_keys};

/// An extra label on kept listings, which says that no file failed in the pass that kept them.
const COMPLETE: &str = "complete";

/// The listings and manifests that a mirror's previous pass has kept.
pub(crate) struct LastPass {
    pub(crate) source: Listing,
    pub(crate) target: Listing,
    pub(crate) manifests: Manifests,
    /// Whether no file failed in that pass. If one did, the source must be listed in full, for example to find out
    /// again which files cannot be read.
    pub(crate) is_complete: bool,
}

/// The files in which a job's listings of the source and the target are kept between passes.
fn files(job: &CopyJob, blocks: &BlockStore) -> Result<[PathBuf; 2], TransferError> {
    let file = |end| blocks.scan_listing(&format!("{} {end}", job.id));
    Ok([file("source")?, file("target")?])
}

/// Returns the label under which listings are kept. It holds the version and the settings that affect what their rows
/// mean, so listings are not reused after either changes.
fn name(root: Root, sources: &[OpenMount]) -> String {
    let view = |mount: &OpenMount| (mount.backend.source_detail(), mount.backend.capabilities().has_listed_metadata);
    let keys = if lists_raw_keys(sources) { " with raw keys" } else { "" };
    format!("{root} {:?}{keys}", Vec::from_iter(sources.iter().map(view)))
}

/// Whether the job is a mirror of the sources' current contents, whose listings stay valid for its next pass.
fn can_reuse_listings(job: &CopyJob, sources: &[OpenMount]) -> bool {
    // With `keep_owners`, setting the owners changes the target's tags after it was listed, so the listing is stale.
    job.mode.rules().is_some() && !job.options.keep_owners && job.source_root.is_none() && !sources.is_empty()
}

/// Takes the listings that the mirror's last pass kept, or returns `None` if this pass cannot use them. Except in a dry
/// run, the kept files are deleted either way.
pub(crate) fn take(job: &CopyJob, ctx: &CopyContext, sources: &[OpenMount]) -> Result<Option<LastPass>, TransferError> {
    let Mode::Mirror { previous: previous_root, .. } = job.mode else { return Ok(None) };
    let journal = &ctx.journal;
    let kept_files = files(job, &ctx.blocks)?;
    let is_usable = can_reuse_listings(job, sources)
        && !job.rereads()
        && !job.has_new_headers(journal)?
        && journal.has_progress(&job.id)?
        && !journal.has_written_since(&job.id, previous_root)?;
    let last_pass = previous_root.and_then(|root| {
        if !is_usable {
            return None;
        }
        let source = Listing::open_kept(&kept_files[0])?;
        let target = Listing::open_kept(&kept_files[1])?;
        let name = name(root, sources);
        Some(LastPass {
            manifests: source.kept_as(&name).filter(|manifests| target.kept_as(&name) == Some(*manifests))?,
            is_complete: source.kept_as(COMPLETE).is_some(),
            source: source.take(&listing_file(journal, &job.id, "source")).ok()?,
            target: target.take(&listing_file(journal, &job.id, "target")).ok()?,
        })
    });
    if !job.dry_run {
        for file in &kept_files {
            let _ = std::fs::remove_file(file);
        }
    }
    Ok(last_pass)
}

/// Whether this pass's listings should be kept: the next pass can reuse them, and they are large or the job asks for
/// it.
pub(crate) fn is_wanted(Pass { job, sources, listing, has_selection, .. }: &Pass) -> Result<bool, TransferError> {
    Ok(!has_selection
        && can_reuse_listings(job, sources)
        && (job.keeps_listings || listing.has_more_than(PAGE as u64)?))
}

/// Keeps the listings of a pass that has recorded `manifests`. The next pass checks the `unsettled` paths again.
pub(crate) fn keep(
    pass: &Pass,
    last_pass: Option<Manifests>,
    at_target: &Listing,
    manifests: Manifests,
    unsettled: &[RelativePath],
    is_complete: bool,
) -> Result<(), TransferError> {
    let Pass { listing, blocks, .. } = pass;
    if !is_wanted(pass)? {
        return Ok(());
    }
    listing.forget_changes()?;
    at_target.forget_changes()?;
    at_target.mark_changed(unsettled)?;
    // If all sources are buckets, the journal records which attributes each object has lost. Drop those rows from the
    // report, so that the next pass need not look at their files. The losses of a folder's entries are known only from
    // its listing, so those rows must stay.
    if pass.sources.iter().all(|mount| mount.backend.keeps_attributes()) {
        listing.clear_reported(FileReason::MetadataDropped)?;
    }
    at_target.mark_changed(&listing.reported_paths()?)?;
    // The next pass patches these manifests, so protect their blocks from garbage collection.
    blocks.hold(manifests.root, last_pass.map(|last| last.root));
    blocks.hold(manifests.listed, last_pass.map(|last| last.listed));
    store(pass, at_target, manifests, is_complete)
}

/// Keeps the listings for the next pass after a pass that has only planned. The changes that it has found stay marked
/// in them.
pub(crate) fn put_back(pass: &Pass, last_pass: Option<Manifests>, is_complete: bool) -> Result<(), TransferError> {
    // Only a follower (a sync that keeps running) may label its listings as complete. Listings from another operation
    // may be long out of date when the follower's next pass uses them.
    let is_complete = is_complete && pass.job.keeps_listings;
    let are_tracked = pass.listing.tracks_changes() && pass.at_target.tracks_changes();
    match last_pass {
        Some(last) if are_tracked => store(pass, &pass.at_target, last, is_complete),
        _ => Ok(()),
    }
}

/// Saves the listings of the source and the target for the next pass, labelled with the version that they describe.
fn store(pass: &Pass, at_target: &Listing, manifests: Manifests, is_complete: bool) -> Result<(), TransferError> {
    let [source, target] = files(&pass.job, &pass.blocks)?;
    let mut names = vec![name(manifests.root, &pass.sources)];
    names.extend(is_complete.then(|| COMPLETE.to_owned()));
    // The report's other rows apply to this pass alone.
    pass.listing.retain_reported([FileReason::Unsupported, FileReason::MetadataDropped])?;
    pass.listing.keep(&source, &names, manifests)?;
    at_target.keep(&target, &names, manifests)
}
