//! ③⑧ Tracks an assigned pass: its progress, its cancellation, and the loss of its agent.

use fluvial_base::copies::transfer::Bottleneck;
use fluvial_base::reporting::problem::Problem;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::parts::operation::Progress;
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;
use jiff::SignedDuration;

use super::context::{Inputs, Next, State};
use super::routes::outage;
use super::{buckets, external, follow, space, undo};
use crate::copies::copy_state;
use crate::protocol::desired::{MigrateWork, Pass};
use crate::protocol::report::{MigratePhase, MigrateReport};
use crate::routing::route::{self};

/// How long a dry run or a check may keep reporting a problem before it starts. After that it fails: a relay needs only
/// a moment to come up, but a store may be gone for good.
const PATIENCE: SignedDuration = SignedDuration::from_secs(30);

pub(super) const STOPPED_RELOCATION: &str =
    "the dataset was cut over, but its tables may still read the old place: run the cutover again to relocate them";

/// Returns a running pass's assignment, updated with the current addresses and Secrets of its relay, sources and
/// target.
pub(super) fn refreshed(inputs: &Inputs<'_>, executor: &str, work: &MigrateWork) -> MigrateWork {
    let reads_old_sources = inputs.operation.spec.action().reads_old_sources();
    let is_import = external::source(inputs.operation).is_some();
    let dataset = if is_import || reads_old_sources { None } else { inputs.dataset };
    let sources = dataset.and_then(|dataset| route::refreshed_sources(&work.sources, dataset, inputs.storages));
    let storage = inputs.operation.target().and_then(|name| inputs.storages.get(name));
    MigrateWork {
        relay: inputs.path(work.relay.as_ref(), executor).map(|path| path.relay()),
        sources: buckets::sources_with_options(&inputs.operation.spec, sources.as_ref().unwrap_or(&work.sources)),
        target: buckets::with_options(&inputs.operation.spec, route::refreshed_target(&work.target, storage)),
        ..work.clone()
    }
}

/// Tracks an assigned pass, and returns its final report once it has ended without being cancelled.
///
/// Otherwise it updates the operation's progress or ends the operation, and `Err` carries the next action.
pub(super) fn result(state: &mut State<'_>, cluster: &str, work: &MigrateWork) -> Result<MigrateReport, Next> {
    let inputs = state.inputs;
    let is_stopping = state.is_stopping();

    // Keeps the assignment. With `cancel` set, the agent stops the pass and removes a partial new copy.
    // With another bandwidth limit, it resumes the pass at that rate.
    let bytes_per_second = inputs.operation.spec.bytes_per_second;
    let keep_assigned =
        |cancel| Next::Assign(cluster.to_owned(), Box::new(MigrateWork { cancel, bytes_per_second, ..work.clone() }));
    // Dry runs and checks leave no partial copy to remove, so they end without waiting for the agent.
    if is_stopping && (work.is_dry_run() || work.is_maintenance()) {
        return Err(state.cancel(if matches!(work.pass, Pass::Relocate { .. }) {
            STOPPED_RELOCATION
        } else {
            "stopped"
        }));
    }
    // An estimate stays Pending, so that it uses no slot and no budget.
    state.status.operation.phase = if work.is_dry_run() { OperationPhase::Pending } else { OperationPhase::Executing };
    if let Some(message) = removed_cluster(&inputs, cluster, work, is_stopping) {
        // A mirror stays, so record the interruption. An unfinished new copy is removed by its agent when the work is
        // unassigned.
        interrupt_mirror(state, work, !work.is_dry_run());
        let phase = if is_stopping { OperationPhase::Cancelled } else { OperationPhase::Failed };
        state.status.passes.ended = work.pass_number;
        state.status.passes.estimated = false;
        return Err(if is_stopping {
            state.finish(phase, Reason::ClusterRemoved, &message)
        } else {
            follow::end_pass(state, phase, Reason::ClusterRemoved, &message)
        });
    }
    // A report about an earlier pass or another target says nothing about this pass.
    let is_current = |report: &&MigrateReport| report.pass == work.pass_number && !report.is_elsewhere(&work.target);
    let report = inputs.report.filter(is_current);
    let has_ended = report.is_some_and(|report| matches!(report.phase, MigratePhase::Done | MigratePhase::Failed));
    if outage::is_abandoned(state, cluster, work) && (is_stopping || !has_ended) {
        // The pass's progress is unknown, so assume that it has written to the mirror.
        interrupt_mirror(state, work, true);
        state.status.passes.ended = work.pass_number;
        state.status.passes.estimated = false;
        let message = format!("its pass was given up, because cluster {cluster} is Unreachable");
        return Err(if is_stopping {
            state.cancel(&message)
        } else {
            follow::end_pass(state, OperationPhase::Failed, Reason::AgentUnreachable, &message)
        });
    }
    let Some(report) = report else {
        state.status.operation.message = format!("waiting for the agent of {cluster}");
        outage::note_problem(state, cluster, work, None);
        return Err(keep_assigned(is_stopping || (work.cancel && work.updates_mirror())));
    };
    if report.progress != Progress::default() && !work.is_dry_run() {
        state.status.operation.progress = under_limit(&report.progress, bytes_per_second);
    }
    let problem = report.problem.as_ref();
    if let Some((phase, message)) = not_cleaned_up(work, problem, is_stopping) {
        interrupt_mirror(state, work, true);
        return Err(state.finish(phase, Reason::NotCleanedUp, &message));
    }

    // A dry run or check that has been unable to start for too long counts as failed.
    let cannot_begin = (work.is_dry_run() || (work.is_maintenance() && report.progress.files_total == 0))
        && problem.is_some()
        && inputs.now.duration_since(work.assigned) > PATIENCE;
    Err(match report.phase {
        MigratePhase::Done | MigratePhase::Failed if !is_stopping && !work.cancel => return Ok(report.clone()),
        _ if cannot_begin => return Ok(MigrateReport { phase: MigratePhase::Failed, ..report.clone() }),
        // The hub, not the user, has stopped this pass, so the operation goes on with a new one.
        MigratePhase::Discarded if !is_stopping && work.updates_mirror() => {
            interrupt_mirror(state, work, report.kept);
            space::collect(state, cluster, work);
            state.status.passes.ended = work.pass_number;
            state.status.passes.estimated = false;
            Next::Continue
        }
        MigratePhase::Discarded => discarded(state, work, report),
        // Keep the failure reason until the copy is removed.
        _ if work.cancel && !is_stopping => keep_assigned(true),
        phase => {
            state.status.operation.reason = phase_reason(phase, is_stopping);
            let relay_problem = inputs.served.and_then(|served| served.problem.as_ref());
            let problem = if is_stopping { problem } else { relay_problem.or(problem) };
            state.status.operation.message =
                problem.map_or_else(String::new, |problem| format!("{}: {}", problem.reason, problem.message));
            outage::note_problem(state, cluster, work, problem);
            let is_futile = outage::is_obsolete(state, work) || outage::gives_up_sources(state, work);
            keep_assigned(is_stopping || is_futile || space::should_restart(state, work, report))
        }
    })
}

/// Names the bandwidth limit as the bottleneck of a copy that runs near it. A relay applies the limit at its own end, so
/// the copy's agent sees only a slow line.
#[allow(clippy::cast_precision_loss, reason = "an estimate")]
fn under_limit(progress: &Progress, limit: Option<u64>) -> Progress {
    let is_near = limit.is_some_and(|limit| progress.bytes_per_second >= 0.8 * limit as f64);
    let is_limited = is_near && progress.bottleneck == Some(Bottleneck::Line);
    Progress { bottleneck: if is_limited { Some(Bottleneck::Limit) } else { progress.bottleneck }, ..progress.clone() }
}

/// A message that names the pass's agent or relay cluster, if that cluster was removed and so will send no more
/// reports.
fn removed_cluster(inputs: &Inputs<'_>, cluster: &str, work: &MigrateWork, stop: bool) -> Option<String> {
    if !inputs.clusters.contains_key(cluster) {
        return Some(format!("cluster {cluster}, whose agent was running the operation, was removed"));
    }
    let gone = work.relay.as_ref().filter(|relay| !stop && !inputs.clusters.contains_key(&relay.cluster))?;
    Some(format!("cluster {}, through whose agent the sources were read, was removed", gone.cluster))
}

/// Ends the operation after its agent has stopped a cancelled pass. A mirror stays, whereas an incomplete new copy is
/// retired.
fn discarded(state: &mut State<'_>, work: &MigrateWork, report: &MigrateReport) -> Next {
    if work.mirror().is_some() {
        interrupt_mirror(state, work, report.kept);
        return state.cancel("stopped; the copy stays, and the next sync continues it");
    }
    if let Some(continued) = state.home_of(work) {
        copy_state::retired(continued);
    }
    if state.is_stopping() {
        return state.cancel("stopped, and its partial output was removed");
    }
    // The hub itself had the output removed, and recorded why in the status at that time.
    let reason = state.status.operation.reason.clone();
    let message = state.status.operation.message.clone();
    state.fail(reason, &message)
}

/// Records that a pass over a mirror ended early. If this operation created the mirror and never wrote to it, the
/// mirror is removed from the catalog.
pub(super) fn interrupt_mirror(state: &mut State<'_>, work: &MigrateWork, has_written: bool) {
    if work.mirror().is_none() {
        return;
    }
    if has_written {
        undo::interrupted(state, work);
    }
    let operation = &state.inputs.operation.metadata.uid;
    let bytes_done = state.status.operation.progress.bytes_done;
    let Some(copy) = state.home_of(work) else { return };
    if has_written {
        // A copy without a version has only what its passes have written so far.
        if copy.root.is_empty() {
            copy.bytes = copy.bytes.max(bytes_done);
        }
        copy_state::may_have_changed(copy);
    } else if copy.root.is_empty() && copy.operation == *operation {
        let unused = copy.clone();
        state.dataset_status.homes.retain(|copy| *copy != unused);
    }
}

/// The final phase and message of an operation whose agent has given up removing its partial output. `None` otherwise.
pub(crate) fn not_cleaned_up(
    work: &MigrateWork,
    problem: Option<&Problem>,
    stop: bool,
) -> Option<(OperationPhase, String)> {
    let why = &problem.filter(|problem| problem.reason == Reason::NotCleanedUp)?.message;
    let phase = if stop { OperationPhase::Cancelled } else { OperationPhase::Failed };
    Some((phase, format!("stopped, but its output may remain at {}: {why}", work.target.uri)))
}

/// Maps the agent's phase to a status reason.
pub(crate) const fn phase_reason(phase: MigratePhase, stop: bool) -> Reason {
    match phase {
        _ if stop => Reason::Cancelling,
        MigratePhase::Planning => Reason::Planning,
        MigratePhase::Copying => Reason::Copying,
        MigratePhase::Verifying => Reason::Verifying,
        MigratePhase::Done | MigratePhase::Failed | MigratePhase::Discarded => Reason::CuttingOver,
    }
}
