//! The last stage of a pass: makes its report, and records its result in the journal. A new copy becomes visible here.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use fluvial_base::copies::archive::Restores;
use fluvial_base::copies::file_report::FileReason;
use fluvial_base::copies::transfer::{Changes, Limit, SetAside, Traffic};
use fluvial_base::manifest::block::Item;
use fluvial_base::manifest::build::{Built, TreeBuilder};
use fluvial_base::manifest::hash::Root;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::read::lookup;
use fluvial_base::manifest::{Aspect, Change, File, diff};
use fluvial_stores::error::{NAMED_PATHS, TransferError};

use super::attributes::{locks, owners};
use super::job::{CopyReport, Mode};
use super::list::last_pass;
use super::plan::{Plan, foreign_in_tables, sample};
use super::progress::Phase;
use super::prove::{Proof, account};
use super::state::pass::Pass;
use super::undo;
use super::write::directories;
use crate::records::journal::Stage;
use crate::records::listing::built;
use crate::records::listing::kept::Manifests;
use crate::records::listing::version::lacks_digests;
use crate::records::table_formats::ICEBERG;

/// What the steps of a pass have done.
pub(super) struct Applied {
    pub(super) changes: Changes,
    pub(super) restores: Restores,
    pub(super) stopped_by: Option<Limit>,
    pub(super) has_written: bool,
    pub(super) has_removals: bool,
    pub(super) has_failures: bool,
}

/// Builds the report of a pass that carries out no plan: a dry run, or a pass that a limit has stopped. Its listings
/// are kept for the next pass.
pub(super) async fn plan_only(
    pass: &Arc<Pass>,
    last_pass: Option<Manifests>,
    Plan { changes, traffic, stopped_by, .. }: Plan,
) -> Result<CopyReport, TransferError> {
    pass.blocking(account::report_losses).await?;
    let report = pass.blocking(move |pass| report(pass, None, changes, stopped_by)).await?;
    let is_complete = report.is_complete() && pass.job.options.restore_archived.is_none();
    warn_unless_kept(pass.blocking(move |pass| last_pass::put_back(pass, last_pass, is_complete)).await);
    let relayed_percent = Box::pin(sample::relayed_percent(pass)).await?;
    Ok(CopyReport { traffic: Some(Traffic { relayed_percent, ..traffic }), ..report })
}

/// Finishes a check: restores the modes of repaired directories, builds the report, and adds which kept versions are
/// still complete. A check builds no manifest.
pub(super) async fn check(pass: &Arc<Pass>, changes: Changes) -> Result<CopyReport, TransferError> {
    if !pass.job.is_read_only() {
        directories::restrict(pass).await?;
    }
    let mut report = pass.blocking(move |pass| report(pass, None, changes, None)).await?;
    Box::pin(check_kept(pass, pass.job.source_root, &mut report)).await.map(|()| report)
}

/// Ends a verified pass: sets object locks, completes the report, commits, and keeps the listings for the next pass.
/// The report includes the `earlier_changes` of interrupted runs.
pub(super) async fn record(
    pass: &Arc<Pass>,
    last_pass: Option<Manifests>,
    Applied { changes, restores, stopped_by, has_written, .. }: Applied,
    Proof { at_target, verified, account }: Proof,
    earlier_changes: &Changes,
) -> Result<CopyReport, TransferError> {
    let job = &pass.job;
    let manifest = Some((verified.manifest, verified.listed_root));
    let mut report = pass.blocking(move |pass| report(pass, manifest, changes, stopped_by)).await?;
    report.restores = restores;
    if job.options.keep_locks && report.is_complete() {
        report.changes.locked = Box::pin(locks::apply(pass)).await?;
        report.files = pass.blocking(|pass| pass.listing.store_report(&pass.blocks)).await?;
    }

    // Include the work of interrupted runs.
    if stopped_by.is_none() {
        report.changes.add_earlier_runs(earlier_changes);
    }
    // Count the entries by class only now, because an object whose lock cannot be set counts as failed.
    let target_listing = at_target.clone();
    report = pass.blocking(move |pass| account::finish(pass, &target_listing, account, report)).await?;
    if job.names_changes {
        report.files = pass.blocking(|pass| pass.listing.store_report_with_changes(&pass.blocks)).await?;
    }
    // If the target has changed, find out which of its earlier versions are still complete.
    report.set_aside = pass.blocking(undo::set_aside).await?;
    let has_new_root = matches!(job.mode, Mode::Mirror { previous, .. } if previous != Some(report.root));
    if has_written || has_new_root || !report.set_aside.displaced.is_empty() {
        Box::pin(check_kept(pass, Some(report.root), &mut report)).await?;
    }

    pass.meter.phase(Phase::Finishing);
    commit(pass, &report).await?;
    pass.journal.forget_work(&job.id)?;
    let manifests = Manifests { root: report.root, listed: verified.listed_root };
    let is_complete = report.is_complete();
    if let Some(headers) = job.headers().filter(|_| pass.has_new_headers && is_complete) {
        pass.journal.finish_headers(&job.id, headers)?;
    }
    let keep_listings =
        move |pass: &Pass| last_pass::keep(pass, last_pass, &at_target, manifests, &verified.unsettled, is_complete);
    warn_unless_kept(pass.blocking(keep_listings).await);
    Ok(report)
}

/// Logs a failure to keep the listings for the next pass. It only makes that pass slower, so it is not an error.
fn warn_unless_kept(kept: Result<(), TransferError>) {
    if let Err(error) = kept {
        tracing::warn!(
            error = &error as &dyn std::error::Error,
            "the next pass will list and compare both ends in full"
        );
    }
}

/// Adds to the report which of the earlier versions that the target keeps are still complete. `root` is the target's
/// current manifest.
///
/// Also sets `has_rewrites` if the pass wrote a file with the path, size and time of a kept file but other contents.
async fn check_kept(pass: &Pass, root: Option<Root>, report: &mut CopyReport) -> Result<(), TransferError> {
    let (job, Some((keeper, root))) = (&pass.job, pass.keeper.as_ref().zip(root)) else { return Ok(()) };
    // The manifest of a selection lacks the target's other files, which would all be read.
    if pass.has_selection || (keeper.roots.is_empty() && report.set_aside.displaced.is_empty()) {
        return Ok(());
    }
    let area_listing = keeper.list().await?;
    report.inventory = Some(undo::inventory(pass, keeper, &area_listing, root).await?);
    let Mode::Mirror { previous: Some(previous_root), .. } = job.mode else { return Ok(()) };
    let Some(path) = keeper.first_rewritten(&area_listing, root, previous_root).await? else { return Ok(()) };
    report.has_rewrites = true;
    let Some((version, file)) = job.source_root.zip(RelativePath::parse(&path).ok()) else { return Ok(()) };
    // Fail if the copied version has no digest for this file. The hub would record the copy under that version's
    // manifest, and its readers would get the older, kept contents.
    if matches!(lookup(version, &file, &pass.blocks.getter()), Ok(Some(Item::File(File { digest: None, .. })))) {
        let what = format!(
            "{path:?} has no digest in this version, and the copy keeps other contents of the same size and time: sync \
             the copy from the source instead"
        );
        return Err(TransferError::BadJob { what });
    }
    Ok(())
}

/// Builds the report of a pass from its counters and its listing. `manifest` is the target's manifest with the root
/// that a scan would find; without it, the report has an empty manifest.
fn report(
    pass: &Pass,
    manifest: Option<(Built, Root)>,
    changes: Changes,
    stopped_by: Option<Limit>,
) -> Result<CopyReport, TransferError> {
    let Built { root, totals } = match manifest {
        Some((tree, _)) => tree,
        // Store and use the manifest of an empty tree.
        None => TreeBuilder::new(|_, bytes: Vec<u8>| pass.blocks.put(&bytes).map(drop)).finish().map_err(built)?,
    };
    let meter = &pass.meter;
    let foreign_files = pass.listing.reported_as(FileReason::Foreign, NAMED_PATHS as u32)?;
    let foreign_table_files = foreign_files.iter().filter(|file| file.message == foreign_in_tables::STAYS);
    let reason = if pass.job.mode.reports_lost() { FileReason::Lost } else { FileReason::Different };
    let different_files = pass.listing.reported_as(reason, NAMED_PATHS as u32)?;
    let tables = pass.listing.tables()?;
    let iceberg_tables = tables.iter().filter(|(_, format)| format == ICEBERG).take(NAMED_PATHS);
    Ok(CopyReport {
        has_metadata: pass.listing.has_metadata()?,
        foreign_in_tables: foreign_table_files.map(|file| file.path.clone()).collect(),
        iceberg_tables: iceberg_tables
            .map(|(path, _)| if path.is_root() { ".".to_owned() } else { path.to_string() })
            .collect(),
        root,
        lacks_digests: manifest.is_some() && pass.journal.has_undigested_files(&pass.job.id)?,
        totals,
        bytes_copied: meter.copied.load(Ordering::Relaxed),
        bytes_server_side: meter.server_side.load(Ordering::Relaxed),
        bytes_unchanged: meter.unchanged.load(Ordering::Relaxed),
        bytes_reused: meter.reused.load(Ordering::Relaxed),
        parts_reused: meter.parts_reused.load(Ordering::Relaxed),
        server: Some(pass.job.server()),
        outer_links: 0,
        has_rewrites: manifest.is_some() && has_rewrites(pass, root),
        listed_root: manifest.map(|(_, listed)| listed),
        changes,
        account: None,
        traffic: None,
        shortfall: None,
        times: None,
        restores: Restores::default(),
        stopped_by,
        files: pass.listing.store_report(&pass.blocks)?,
        foreign: foreign_files.into_iter().map(|file| file.path).collect(),
        different: different_files.into_iter().map(|file| file.path).collect(),
        inventory: None,
        set_aside: SetAside::default(),
    })
}

/// Whether a file of the mirror has got new contents since the previous version, while its size and time stayed the
/// same. Also true if the two manifests cannot be compared.
fn has_rewrites(pass: &Pass, root: Root) -> bool {
    let Mode::Mirror { previous: Some(previous), .. } = pass.job.mode else { return false };
    // A pass that reads all files, or copies a known version, gives files their digests without replacing them.
    let adds_digests = pass.job.rereads() || pass.job.source_root.is_some();
    // Stop at the first file that differs only in its digest, or in its digest and mode.
    let compared = diff(previous, root, &pass.blocks.getter(), &mut |difference| match difference.change {
        Change::Changed { before, after, what }
            if matches!(what[..], [Aspect::Digest] | [Aspect::Digest, Aspect::Mode])
                && after.digest().is_some()
                && (before.digest().is_some() || !adds_digests) =>
        {
            ControlFlow::Break(())
        }
        _ => ControlFlow::Continue(()),
    });
    compared != Ok(ControlFlow::Continue(()))
}

/// Makes the result of a pass permanent: records a mirror's new version, or makes a complete new copy visible.
///
/// An incomplete new copy stays uncommitted. If the job does not report failures, an incomplete pass is an error.
async fn commit(pass: &Arc<Pass>, report: &CopyReport) -> Result<(), TransferError> {
    let Pass { job, journal, target, .. } = &**pass;
    if !report.is_complete() && !job.reports_failures {
        return Err(TransferError::Incomplete { what: report.files.line() });
    }
    if job.mode.is_in_place() {
        target.remove_leftovers().await?;
        directories::restrict(pass).await?;
        if job.options.keep_owners {
            Box::pin(owners::apply(pass)).await?;
        }
        journal.start(&job.id, &job.target.redacted(), Some(report.root))?;
        journal.forget_replaced(&job.id)?;
        return pass.blocking(|pass| pass.journal.finish(&pass.job.id, Some(&pass.job.id))).await;
    }
    if !report.is_complete() {
        return Ok(());
    }
    // The copy must have the expected root. The exception is a manifest that lacks some digests, whose root cannot
    // match. The digests that it does have were compared when their files were read.
    if let Some(expected) = job.source_root.filter(|root| *root != report.root && Some(*root) != report.listed_root)
        && !lacks_digests(expected, &pass.blocks).await?
    {
        return Err(TransferError::RootMismatch { backend: target.name().to_owned(), expected, found: report.root });
    }
    directories::restrict(pass).await?;
    let json = serde_json::to_string(report).map_err(|error| TransferError::Build { why: error.to_string() })?;
    // Store the report before committing, so that a run that is killed in between can still return it.
    journal.set_stage(&job.id, &Stage::Committing(json.clone()))?;
    target.commit().await?;
    journal.set_stage(&job.id, &Stage::Done(json))?;
    pass.blocking(|pass| pass.journal.finish(&pass.job.id, pass.job.series.as_deref())).await
}
