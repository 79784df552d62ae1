//! ③ The controller of DataMigrates: migrations, syncs, verifications and cutovers.
//!
//! An operation is a series of passes, each done by one agent. The operation's mode chooses the next pass
//! ([`modes::new_copy`], [`modes::mirror`], [`modes::check`], [`modes::cutover`]). [`start`] routes and prices the
//! pass, [`running`] tracks it, and the mode handles its result.
//!
//! Invariants: a copy is Ready only after an agent has reported all its files copied and verified; copies are retired
//! only for a copy that was verified in the same operation; the dataset's status and the operation's change in one
//! transaction; a final phase never changes; an operation cannot be deleted while output remains that no copy accounts
//! for.

use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::data::copyrule::KEEP_ONLY;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::operations::datamigrate::action::MigrateAction;
use fluvial_kinds::kinds::operations::datamigrate::{DataMigrate, MigrateMode};
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;

pub(crate) use self::context::failure;
pub use self::context::{Inputs, Plan, ReportedWatch};
use self::context::{Next, State};
pub(crate) use self::running::{not_cleaned_up, phase_reason};
use crate::datasets::dataset_controller::rescan;
use crate::operations::{chosen_version, dependency};
use crate::protocol::desired::{MigrateWork, Pass};
use crate::protocol::report::MigrateReport;

mod accounts;
mod buckets;
mod context;
mod described;
pub mod external;
pub mod fan_out;
pub mod follow;
mod location;
mod location_sync;
mod modes;
pub mod order;
mod preconditions;
mod protection;
mod readers;
mod routes;
mod rules;
mod running;
mod selection;
mod space;
mod start;
mod succession;
mod synced_claims;
mod undo;
mod wording;

/// Reconciles a DataMigrate once: tracks its assigned pass or begins the next one, and returns the new statuses and
/// assignments.
pub fn step(inputs: &Inputs<'_>) -> Plan {
    let mut state = State::new(inputs);
    follow::observe(&mut state);

    // Handle the present pass, or a cancellation. `Next::Continue` means that a new pass may begin.
    let mut next = if state.status.operation.phase.is_final() {
        // An agent may still hold the work; unassigning makes it drop its state.
        Next::Idle
    } else if let Some((cluster, work)) = inputs.assigned {
        advance(&mut state, cluster, work)
    } else if state.status.passes.result.is_some() && matches!(state.action, MigrateAction::Sync(_)) {
        described::wait(&mut state)
    } else if state.status.passes.result.is_some() {
        modes::cutover::await_scan(&mut state)
    } else if state.is_stopping() {
        let has_ended_pass = state.status.passes.ended > 0;
        state.cancel(if has_ended_pass { "stopped between two passes" } else { "cancelled before it began" })
    } else {
        Next::Continue
    };

    // Begin the next pass, and attach the checks that its agent must make before it writes.
    if next == Next::Continue {
        next = begin(&mut state);
        if let Next::Assign(executor, work) = &mut next
            && let Err(refusal) = preconditions::attach(&mut state, executor, work)
        {
            next = refusal;
        }
    }

    // Record a sync that writes into a PersistentVolumeClaim.
    if let Next::Assign(cluster, work) = &next
        && work.updates_mirror()
        && work.target.uri.is_claim()
    {
        synced_claims::begin(&mut state, cluster, work);
    }
    follow::conclude(&mut state);
    modes::cutover::release_writers(&mut state);
    state.into_plan(next)
}

/// Waits for the operation `earlier`, and says what holds that up. A cutover between locations does not wait for space,
/// because it would switch at some later time, when its user has started the writers again.
fn wait_behind(state: &mut State<'_>, earlier: &str) -> Next {
    let Inputs { operation, peers, .. } = state.inputs;
    let peer = peers
        .iter()
        .map(|peer| peer.migration)
        .find(|peer| peer.metadata.name == earlier && peer.metadata.namespace == operation.metadata.namespace);
    let waits = format!("waits for {earlier}, which migrates the same dataset");
    let Some(problem) = peer.and_then(|peer| peer.status.as_ref()?.operation.problem.as_deref()) else {
        return state.wait(waits);
    };
    let is_cutover = matches!(state.action, MigrateAction::Cutover(_)) && location_sync::applies(operation);
    if is_cutover && problem.reason == Reason::NoSpace {
        let message =
            format!("{}, because the sync {earlier} lacks space: {}", wording::unswitched(operation), problem.message);
        return state.fail(Reason::NoSpace, &message);
    }
    state.wait(format!("{waits} and is stalled: {}", problem.message))
}

/// Whether `operation` is a schedule that syncs `dataset` to the copy in `storage` that a cutover has made its source.
/// The cutover ends such a schedule, because all its runs would fail.
pub fn is_ended_by_cutover(operation: &DataMigrate, dataset: &Dataset, storage: &Storage) -> bool {
    let Some(cutover) = dataset.cutover() else { return false };
    operation.spec.mode == MigrateMode::Sync
        && operation.spec.common.repetition().is_some()
        && operation.dataset() == Some((dataset.metadata.namespace.as_str(), dataset.metadata.name.as_str()))
        && operation.target() == Some(cutover.storage.as_str())
        && location::target_uri(operation, dataset, storage)
            .is_ok_and(|uri| uri.to_string() == cutover.source.mount_point)
}

/// Chooses the next pass of an operation that has no pass assigned.
fn begin(state: &mut State<'_>) -> Next {
    let Inputs { operation, dependency_state, earlier, now, .. } = state.inputs;
    if !operation.spec.common.dry_run && !dependency::check(&mut state.status.operation, dependency_state, now) {
        return Next::Idle;
    }
    // Between passes, a follower keeps showing the result of its last pass.
    if state.action.sync().follow.is_some() && state.inputs.dataset.is_some() && !follow::may_begin_pass(state) {
        return Next::Idle;
    }
    if operation.follows() {
        routes::private_stores::forget_if_old(state);
    }
    if let Some(earlier_migration) = earlier {
        return wait_behind(state, earlier_migration);
    }
    let Some(dataset) = state.dataset() else {
        return state.fail(Reason::DatasetNotFound, "the dataset does not exist");
    };
    if let Some(missing_storage) = operation.target().filter(|name| !state.inputs.storages.contains_key(*name)) {
        return state.fail(Reason::StorageNotFound, &format!("there is no Storage {missing_storage}"));
    }
    // The first five arms make their own checks before they begin.
    match state.action {
        MigrateAction::VerifyOldSource(_) if modes::late_writes::is_due(state) => {
            modes::late_writes::begin(state, &dataset)
        }
        MigrateAction::VerifyOldSource(_) => modes::old_sources::begin(state, &dataset, None),
        MigrateAction::Verify(options) => modes::check::verify(state, &dataset, options.repair),
        MigrateAction::UndoCutover(_) => modes::cutover::undo(state, &dataset),
        MigrateAction::ReplaceLostSource(_) => modes::source_lost::begin(state, &dataset),
        MigrateAction::Copy | MigrateAction::Move | MigrateAction::Sync(_) => {
            refuse_or_wait(state, &dataset).unwrap_or_else(|| begin_copy(state, &dataset))
        }
        MigrateAction::Cutover(_) => {
            refuse_or_wait(state, &dataset).unwrap_or_else(|| modes::cutover::begin(state, &dataset))
        }
    }
}

/// Refuses a copy, move, sync or cutover whose target cannot be written, or makes it wait until the dataset can be
/// read. Returns `None` if the pass may begin.
fn refuse_or_wait(state: &mut State<'_>, dataset: &Dataset) -> Option<Next> {
    let operation = state.inputs.operation;
    if let Some(storage) = state.storage().filter(|storage| storage.spec.draining) {
        let message = format!("Storage {} is being drained, and takes no copies", storage.metadata.name);
        return Some(follow::end_pass(state, OperationPhase::Failed, Reason::Draining, &message));
    }
    if operation.spec.to.dataset.is_some()
        && let Some(why) = state.inputs.scope().write_refusal(dataset)
    {
        return Some(state.fail(Reason::NotWritable, &why));
    }
    if let Err(why) = external::place(operation, dataset) {
        return Some(state.fail(Reason::NotWritable, &why));
    }
    let needs_sources = state.action.sync().follow.is_some() || operation.spec.mode == MigrateMode::Cutover;
    if needs_sources && let Some(rollback) = &state.dataset_status.rollback {
        let message = format!("waiting until the dataset's rollback to version {} is released", rollback.version);
        return Some(state.wait(message));
    }

    // Two kinds of pass list the sources themselves, and so do not wait for a scan.
    let reads_sources = operation.spec.version.is_empty() && state.dataset_status.rollback.is_none();
    let is_real_sync = matches!(state.action, MigrateAction::Sync(_)) && !operation.spec.common.dry_run;
    if is_real_sync && reads_sources && rescan::reading_metadata_since(dataset).is_some() {
        // The first scan is waiting for this sync to read the objects' metadata, so the pass creates the first version.
        return None;
    }
    let is_copy_or_sync = matches!(state.action, MigrateAction::Copy | MigrateAction::Sync(_));
    if is_copy_or_sync && reads_sources && modes::volume::lists_for_itself(state, dataset) {
        return None;
    }

    let is_spec_unscanned = state.dataset_status.observed_generation != dataset.metadata.generation;
    if (reads_sources && is_spec_unscanned) || state.dataset_status.root.is_none() {
        state.awaits_listing = reads_sources;
        return Some(location_sync::await_listing(state));
    }
    None
}

/// Begins a pass that copies the chosen version or, if none is chosen, the sources' current contents.
fn begin_copy(state: &mut State<'_>, dataset: &Dataset) -> Next {
    let Inputs { operation, storages, now, .. } = state.inputs;
    if external::source(operation).is_none() {
        state.chosen =
            match chosen_version::choose(dataset, storages, &operation.spec.version, state.status.version, now) {
                Ok(chosen) => chosen,
                Err((reason, message)) => return state.fail(reason, &message),
            };
        state.status.version = state.chosen.as_ref().map(|chosen| chosen.version.number);
    }
    if operation.target_claim().is_some() {
        modes::volume::begin(state, dataset)
    } else if operation.spec.mode.makes_new_copy() {
        modes::new_copy::begin(state, dataset)
    } else if operation.metadata.annotations.contains_key(KEEP_ONLY) && !operation.spec.common.dry_run {
        modes::import::begin(state, dataset)
    } else {
        modes::mirror::begin(state, dataset)
    }
}

/// Tracks the pass that is assigned to `cluster`. Once the pass has ended, records its result and lets the operation's
/// mode decide what happens next.
fn advance(state: &mut State<'_>, cluster: &str, work: &MigrateWork) -> Next {
    let mut work = running::refreshed(&state.inputs, cluster, work);
    if let Some((plan, path)) = state.status.plan.as_mut().zip(state.inputs.path(work.relay.as_ref(), cluster)) {
        plan.connection = path.describe();
    }
    protection::extend(state, &mut work);

    // While there is no final report to handle, `Err` carries the next action.
    let report = match running::result(state, cluster, &work) {
        Ok(report) => report,
        Err(next) => return next,
    };

    if let Some(predecessor) = report.result.as_ref().and_then(|result| result.predecessor.as_ref()) {
        return succession::resume(state, cluster, work, predecessor);
    }

    // The pass has ended. Record what all kinds of pass have in common.
    let report = modes::mirror::with_advice(state, &work, report);
    state.status.passes.ended = work.pass_number;
    state.status.passes.estimated = false;
    preconditions::ended(state, cluster, &work, &report);
    if let Some(result) = &report.result {
        readers::record(state, &work, result);
        state.status.passes.comparing_seconds = result.times.map(|times| times.comparing_seconds);
    }
    // The first arm that applies decides. Passes with a special purpose, failures that another route or source may
    // overcome, and dry runs come first, so that the last arms see only the results of real copies.
    match work.pass {
        Pass::Relocate { .. } => {
            modes::relocation::ended(state, &report).err().unwrap_or_else(|| modes::cutover::await_scan(state))
        }
        Pass::LateWrites(_) => modes::late_writes::ended(state, &work, &report),
        _ if routes::private_stores::record(state, cluster, &work, &report) => fail_over(state, &work, &report),
        _ if state.action.reads_old_sources() => match modes::old_sources::ended(state, &report) {
            Next::Continue if matches!(state.action, MigrateAction::UndoCutover(_)) => {
                modes::abandoned::ended(state, &work, &report)
            }
            next => next,
        },
        Pass::Import(_) => modes::import::ended(state, &work, &report),
        Pass::Check { .. } => modes::check::record_result(state, &work, &report),
        _ if routes::outage::fails_over(state, &work, &report) => fail_over(state, &work, &report),
        _ if work.mirror().is_some() && modes::mirror::falls_back(state, &work, &report) => Next::Continue,
        Pass::Estimate { .. } | Pass::Compare(_) => match selection::refusal(state, &work, &report) {
            Some((reason, why)) => follow::end_pass(state, OperationPhase::Failed, reason, &why),
            None => {
                accounts::note_left_behind(state, &work, &report);
                start::estimated(state, &report)
            }
        },
        Pass::Copy(_) | Pass::Restore => modes::new_copy::ended(state, cluster, &work, &report),
        Pass::Mirror(_) if work.target.uri.is_claim() => modes::volume::ended(state, cluster, &work, &report),
        Pass::Mirror(_) if modes::lost_files::has_any(&report) => modes::lost_files::ended(state, &work, &report),
        Pass::Mirror(_) => end_mirror_pass(state, &work, &report),
    }
}

/// Records an ordinary pass to a mirror. A cutover then goes on to its next step, and a sync ends its pass.
fn end_mirror_pass(state: &mut State<'_>, work: &MigrateWork, report: &MigrateReport) -> Next {
    match modes::mirror::ended(state, work, report) {
        Ok(_) if work.without_lost().is_some() => modes::lost_files::continue_with_rest(state, work),
        Ok(_) if state.action.replaces_lost_source() => Next::Continue,
        Ok(_) if matches!(state.action, MigrateAction::Cutover(_)) => modes::cutover::passed(state, work, report),
        Ok(message) => {
            protection::note_unkept_version(state, work);
            if state.inputs.operation.spec.copy.keep_owners
                && let Some(remark) = modes::volume::source_use(state, work, report)
            {
                // With `keepOwners` the copy is a volume on its way to another PersistentVolumeClaim, so the user
                // must know whether pods were still using the source.
                state.note(remark);
            }
            let reason = if modes::mirror::is_stale(state, work) { Reason::SyncedFromCopy } else { Reason::Synced };
            described::end_pass(state, reason, &message)
        }
        Err((reason, message)) => {
            routes::outage::doubt_source(state, &reason);
            follow::end_pass(state, OperationPhase::Failed, reason, &message)
        }
    }
}

/// Prepares a new pass after this one's route has failed. Records the files that the agent has kept, so that the new
/// pass can continue from them.
fn fail_over(state: &mut State<'_>, work: &MigrateWork, report: &MigrateReport) -> Next {
    if work.mirror().is_some() {
        running::interrupt_mirror(state, work, report.kept);
    } else if report.kept {
        modes::new_copy::keep_incomplete(state, work, report);
    }
    Next::Continue
}

#[cfg(test)]
mod tests;
