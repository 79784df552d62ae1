//! The first stage of a pass: lists the source and the target at the same time, each of them once.
//!
//! [`ends`] makes the listings, or updates those that the [`last_pass`] has kept. They are then corrected for
//! tables that are being written ([`live_tables`]), and for bucket keys that are not valid paths ([`version_keys`]).

pub(crate) mod ends;
pub(crate) mod last_pass;
mod live_tables;
pub(crate) mod version_keys;

use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use fluvial_stores::backend::local::blocking;
use fluvial_stores::error::TransferError;

use self::last_pass::LastPass;
use super::job::Mode;
use super::selection::Selection;
use super::state::arrivals::Feed;
use super::state::run::Run;
use super::state::tables::Tables;
use super::state::verbatim;
use crate::flow::Step;
use crate::records::listing::kept::Manifests;
use crate::records::listing::{Listed, Listing};

/// What a pass has found at both ends.
pub(super) struct Listings {
    pub(super) source: Listing,
    pub(super) target: Listing,
    pub(super) tables: Tables,
    /// The manifests of the previous pass, if this pass continues with that pass's listings.
    pub(super) last_pass: Option<Manifests>,
    /// Whether only the paths that are known to have changed were listed.
    pub(super) is_partial: bool,
    /// Whether the target has descriptions among its files, which may be those of an earlier copy.
    pub(super) has_descriptions: bool,
    pub(super) duration: Duration,
}

/// Lists the source and the target, and passes entries to `feed` as they are found. `is_target_absent` says that the
/// target is known not to exist.
pub(super) async fn list(run: &Run, is_target_absent: bool, feed: Feed) -> Result<Listings, TransferError> {
    let Run { job, ctx, sources, target, .. } = run;
    let began = Instant::now();
    verbatim::allow(run);
    version_keys::allow(run)?;
    if let Some(Selection { source, target, whole_source }) = ctx.selection.clone() {
        let tables = Tables::present_in(&whole_source)?;
        let duration = Duration::ZERO;
        return Ok(Listings {
            source,
            target,
            tables,
            last_pass: None,
            is_partial: true,
            has_descriptions: false,
            duration,
        });
    }
    let last = take_last_pass(run).await?;

    // List only the changed paths if they are known, and otherwise everything.
    let changes = Box::pin(ends::list_changes(job, ctx, sources, target, last.as_ref())).await?;
    let is_partial = changes.is_some();
    let (source_listing, mut target_listing) = match changes {
        Some(listings) => listings,
        None => Box::pin(list_in_full(run, is_target_absent, last.as_ref(), feed)).await?,
    };
    // If the version turns out to have raw keys, list the target again to include its raw keys too.
    if Box::pin(version_keys::select(run, &source_listing)).await? {
        target_listing = ends::list_target(target, run.file("third"), None).await?;
    }
    let (tables, target_listing) =
        Box::pin(live_tables::settle(job, ctx, (sources, &source_listing), (target, target_listing), is_partial))
            .await?;
    let has_descriptions = ends::hide_kept_files(job, &ctx.journal, &source_listing, &target_listing)?;

    let last_pass = last.map(|last| last.manifests);
    Ok(Listings {
        source: source_listing,
        target: target_listing,
        tables,
        last_pass,
        is_partial,
        has_descriptions,
        duration: began.elapsed(),
    })
}

/// Takes the listings that the mirror's previous pass has kept, on a blocking thread. Returns `None` if none are
/// usable.
async fn take_last_pass(run: &Run) -> Result<Option<LastPass>, TransferError> {
    let job = run.job.clone();
    let ctx = run.ctx.clone();
    let sources = run.sources.clone();
    blocking(move || last_pass::take(&job, &ctx, &sources)).await
}

/// Lists the whole source and the whole target concurrently, and returns the listings in that order. Listings that the
/// `last` pass has kept are brought up to date.
async fn list_in_full(
    run: &Run,
    is_target_absent: bool,
    last: Option<&LastPass>,
    feed: Feed,
) -> Result<(Listing, Listing), TransferError> {
    let Run { job, ctx, sources, target, flow, .. } = run;
    let Feed { source: source_feed, target: target_feed } = feed;
    let list_source = async move {
        let on_page = move |listing: &Listing, rows: Vec<Listed>| {
            source_feed.offer(listing, rows);
            ControlFlow::Continue(())
        };
        ends::list_source(job, ctx, sources, "source", last.map(|last| last.source.clone()), &on_page).await
    };
    let list_target = async move {
        let listing = if is_target_absent {
            Listing::create(&run.file("target"))?
        } else {
            ends::list_target(target, run.file("before"), last.map(|last| last.target.clone())).await?
        };
        // The send fails if the pass writes nothing before its plan, because nobody then waits for this listing.
        let _ = target_feed.send(listing.clone());
        Ok(listing)
    };
    let (source, target, ()) = tokio::try_join!(
        flow.observe(Step::Source, Box::pin(list_source)),
        flow.observe(Step::Target, Box::pin(list_target)),
        async {
            ask_for_top_modes(run).await;
            Ok(())
        },
    )?;
    Ok((source, target))
}

/// Fetches the modes of the top directories, which a first pass needs before it writes. Doing so during the listings
/// saves two round trips. Errors are ignored, because the pass asks again when it needs the modes.
async fn ask_for_top_modes(Run { job, sources, target, flow, top_modes, .. }: &Run) {
    if job.dry_run || matches!(job.mode, Mode::Check | Mode::Mirror { previous: Some(_), .. }) {
        return;
    }
    let is_remote_mirror = job.mode.is_in_place() && !target.capabilities().is_local;
    let of_target = async { if is_remote_mirror { top_modes.of_target(&**target).await } else { Ok(None) } };
    let _ =
        tokio::join!(flow.observe(Step::Source, top_modes.of_source(sources)), flow.observe(Step::Target, of_target));
}
