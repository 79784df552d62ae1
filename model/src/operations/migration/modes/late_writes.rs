//! ③ `verify` with `oldSource` and `repair`: one pass copies what was written to the old sources since the cutover.
//! Unless it finds conflicts, the usual comparison follows and gives the verdict.
//!
//! The pass also moves the record of what was cut over forward, so that each late write is copied only once.

use fluvial_base::copies::file_report::FileReason;
use fluvial_base::helpers::text::count;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::data::dataset::{Cutover, Dataset, OldSources};
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::operations::datamigrate::action::MigrateAction;
use fluvial_kinds::kinds::operations::datamigrate::{Ends, MigrateVerify};
use fluvial_kinds::kinds::parts::operation::Progress;
use fluvial_kinds::uri::Uri;

use super::old_sources;
use crate::copies::cutover::is_mirror;
use crate::copies::kept;
use crate::operations::hold_up;
use crate::operations::migration::context::{Next, State, failure};
use crate::operations::migration::start::{self, Request};
use crate::operations::migration::{preconditions, undo};
use crate::protocol::desired::{LateWrites, MigrateWork, Pass, Undo};
use crate::protocol::report::MigrateReport;
use crate::routing::route;
use crate::tenancy::folders;

/// Whether the operation's next pass is the one that copies.
pub(crate) const fn is_due(state: &State<'_>) -> bool {
    matches!(state.action, MigrateAction::VerifyOldSource(options) if options.repair)
        && state.status.passes.ended == 0
        && !state.inputs.operation.spec.common.dry_run
}

/// Marks a pass that syncs to an old source, in a Storage of `cluster`, and records that it writes there. A repair would
/// take its files for late writes, and bring back those that the new source deletes afterwards.
pub(super) fn note_sync_back(state: &mut State<'_>, dataset: &Dataset, work: &mut MigrateWork, cluster: &str) {
    let Some(cutover) = dataset.cutover() else { return };
    let recorded = old_sources::recorded(&state.dataset_status, cutover);
    let Some((source, place)) = old_sources::source(state, dataset, &recorded).zip(work.target.place(cluster)) else {
        return;
    };
    let other_machine =
        source.cluster.as_deref().filter(|old| !folders::share_machine(old, cluster, state.inputs.clusters));
    let mut old_places = source.endpoints.iter().filter_map(|old| old.place(other_machine.unwrap_or(cluster)));
    if !old_places.any(|old| old.server == place.server && place.contains_path(&old)) {
        return;
    }
    if let Some(location) = &mut work.location {
        // A follower would list the source twice in each pass, and leaves the naming to the undo.
        location.goes_back = !state.inputs.operation.follows();
    }
    if !work.is_dry_run()
        && let Some(stored) = &mut state.dataset_status.cutover
    {
        stored.old_sources = Some(OldSources { is_synced_back: true, ..recorded });
    }
}

/// Tells the pass where to set aside the files that it replaces, and which versions of the copy in `storage` need them.
/// The other files become a version of their own.
fn setting_aside(state: &mut State<'_>, cutover: &Cutover, storage: &Storage) -> Result<Undo, Next> {
    let status = &state.dataset_status;
    let index = status.homes.iter().position(|copy| is_mirror(cutover, copy));
    let Some((index, area)) = index.and_then(|index| Some((index, kept::area(&status.homes[index], storage)?))) else {
        return Err(state.fail(Reason::NoCopy, "nothing was copied: the new source has no place for old files"));
    };
    let copy = &status.homes[index];
    if copy.keeping.maintenance.is_some() {
        return Err(state.wait("waiting until the old files of the new source are cleaned up".to_owned()));
    }
    let mut roots = copy.kept.clone();
    kept::add(&mut roots, &copy.root);
    roots.retain(|root| kept::is_wanted(status, copy, root));
    let copy = &mut state.dataset_status.homes[index];
    roots.iter().for_each(|root| kept::add(&mut copy.keeping.written_for, root));
    let recorded_run = copy.keeping.displacing_runs.unwrap_or(0);
    Ok(Undo { area, roots, recorded_run, kept_bytes: copy.kept_bytes, room: None, may_lose_foreign: false })
}

/// Assigns the pass to an agent that can read the old sources and write the new one.
pub(crate) fn begin(state: &mut State<'_>, dataset: &Dataset) -> Next {
    let inputs = state.inputs;
    // Without a cutover, its record or its sources there is nothing to copy, and the comparison says which is missing.
    let Some(cutover) = dataset.cutover() else { return old_sources::begin(state, dataset, None) };
    let recorded = old_sources::recorded(&state.dataset_status, cutover);
    let source = old_sources::source(state, dataset, &recorded).filter(|_| !recorded.root.is_empty());
    let Some(source) = source else { return old_sources::begin(state, dataset, None) };
    let new_source = &cutover.source.mount_point;
    if recorded.is_synced_back {
        return state.fail(Reason::Refused, &format!("nothing was copied: {}", old_sources::synced_back(new_source)));
    }
    let Some((target, uri)) = inputs.storages.get(&cutover.storage).zip(Uri::parse(new_source).ok()) else {
        return state.fail(Reason::StorageNotFound, &format!("the Storage of {new_source} has been deleted"));
    };
    if let Some(why) = inputs.scope().write_refusal(dataset) {
        return state.fail(Reason::NotWritable, &why);
    }
    if let Some(copy) = state.dataset_status.homes.iter().find(|copy| is_mirror(cutover, copy)).cloned()
        && let Err(next) = preconditions::check_claim(state, &copy)
    {
        return next;
    }
    let route = match route::choose(&[source], target, inputs.clusters, inputs.scope()) {
        Ok(route) => route,
        Err(no_route) if no_route.may_change => {
            hold_up::wait_for_agent(&mut state.status.operation, &no_route, inputs.now);
            return Next::Idle;
        }
        Err(no_route) => return state.fail(Reason::NoRoute, &no_route.reasons.join("; ")),
    };
    let undo = match setting_aside(state, cutover, target) {
        Ok(undo) => Box::new(undo),
        Err(next) => return next,
    };
    let request = Request { dataset, target, uri, verify: MigrateVerify::Checksum };
    let pass =
        LateWrites { root: recorded.root, cutover_time: cutover.time, reads_source: start::reads_source(state), undo };
    let work = MigrateWork { probes: Ends::default(), ..start::work(state, &request, &route, Pass::LateWrites(pass)) };
    state.status.plan = Some(start::plan(&request, &route));
    start::assign(state, &route, work)
}

/// Records what the pass has copied. Fails the operation if a late write is still missing from the new source.
pub(crate) fn ended(state: &mut State<'_>, work: &MigrateWork, report: &MigrateReport) -> Next {
    // Even a pass that has failed may have written files.
    state.dataset_status.scan.request();
    state.status.operation.progress = Progress::default();
    undo::record_displaced(state, work, report);
    let Some((result, version)) = report.result.as_deref().zip(report.version.as_ref()) else {
        let (reason, why) = failure(report);
        return state.fail(reason, &format!("the late writes could not be copied: {why}"));
    };
    if let Some(cutover) = state.inputs.dataset.and_then(Dataset::cutover) {
        let old_sources = OldSources {
            root: version.root.clone(),
            files: version.totals.files,
            removed: result.changes.removed,
            is_repaired: true,
            ..old_sources::recorded(&state.dataset_status, cutover)
        };
        if let Some(stored) = &mut state.dataset_status.cutover {
            stored.old_sources = Some(old_sources);
        }
    }
    state.status.changes = Some(result.changes);
    state.status.operation.report = result.files.clone().non_empty();
    let copied = count(result.changes.added + result.changes.changed, "late write", "late writes");
    let conflicts = result.files.count(FileReason::Different);
    if conflicts > 0 {
        let message = format!(
            "{} on both sides since the cutover, and neither side was touched there; copied and verified {copied}; to \
             settle a conflict, make the file equal on both sides or delete it from the old source, and repeat this \
             command",
            count(conflicts, "file was changed", "files were changed")
        );
        return state.fail(Reason::SourceChanged, &message);
    }
    if result.files.failed > 0 {
        return state.fail(Reason::Incomplete, &format!("copied and verified {copied}{}", result.files.remark()));
    }
    state.status.passes.remark = format!("copied and verified {copied}: ");
    Next::Continue
}
