//! ③⑧ Handles a pass during an outage: records what blocks the pass, and decides when it reads another copy or is given
//! up.

use fluvial_base::manifest::hash::short_hash;
use fluvial_base::reporting::problem::Problem;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::data::copyrule::FOR_RULE;
use fluvial_kinds::kinds::fleet::cluster::ClusterState;
use fluvial_kinds::kinds::operations::datamigrate::MigrateMode;
use fluvial_kinds::kinds::parts::operation::Operation as _;
use jiff::SignedDuration;

use crate::operations::hold_up;
use crate::operations::migration::context::{State, failure};
use crate::protocol::desired::{Endpoint, MigrateWork};
use crate::protocol::report::MigrateReport;
use crate::routing::availability;
use crate::routing::route::{self, Source};

/// How long a pass that has copied nothing yet waits for its sources. A pass that has copied data waits out any outage.
const SOURCE_PATIENCE: SignedDuration = SignedDuration::from_mins(1);

/// Builds a key that identifies a source from its first URI, server and cluster. The URI alone is not enough, because
/// the same URI may exist on different servers or machines.
pub(crate) fn name(endpoints: &[Endpoint], cluster: &str) -> String {
    let first = endpoints.first().map(|first| format!("{} {}", first.uri, short_hash(first.server(), 4)));
    format!("{} ({cluster})", first.unwrap_or_default())
}

/// The sources that have no known outage, and that no earlier pass of this operation has failed to read.
pub(crate) fn readable(state: &State<'_>, sources: &[Source]) -> Vec<Source> {
    let has_failed = |source: &Source| {
        state.status.passes.unreadable.contains(&name(&source.endpoints, source.cluster.as_deref().unwrap_or_default()))
    };
    let mut readable: Vec<Source> =
        sources.iter().filter(|source| !source.has_outage && !has_failed(source)).cloned().collect();
    if !state.status.passes.unreadable.is_empty() && state.inputs.operation.spec.mode.makes_new_copy() {
        // A partial copy of the current version exists, so the rest must be of the same version, whichever source
        // supplies it.
        readable
            .iter_mut()
            .for_each(|source| source.root = source.root.take().or_else(|| state.dataset_status.root.clone()));
    }
    readable
}

/// Whether a pass has given up on the copy that it was reading. If so, records that copy, so that the next pass reads
/// another.
pub(crate) fn fails_over(state: &mut State<'_>, work: &MigrateWork, report: &MigrateReport) -> bool {
    let Some(plan) = &state.status.plan else { return false };
    let copy_name = name(&work.sources, &plan.from_cluster);
    if failure(report).0 != Reason::CopyUnreadable || state.status.passes.unreadable.contains(&copy_name) {
        return false;
    }
    state.status.passes.unreadable.push(copy_name);
    true
}

/// Records the problem that blocks a pass. A follower keeps showing its earlier failure until a pass succeeds.
pub(crate) fn note_problem(
    state: &mut State<'_>,
    cluster: &str,
    work: &MigrateWork,
    reported_problem: Option<&Problem>,
) {
    let inputs = state.inputs;
    let status = &mut state.status;
    let relay = work.relay.as_ref().map(|relay| relay.cluster.as_str());
    let mut agents = relay.into_iter().chain([cluster]).filter_map(|name| inputs.clusters.get(name));
    let unreachable_agent = agents.clone().find(|agent| agent.state() == ClusterState::Unreachable);
    let last_pass_failed = status.follow.as_ref().is_some_and(|follow| follow.failures > 0);
    let earlier_problem = if last_pass_failed { status.operation.problem.clone() } else { None };
    if let Some(agent) = unreachable_agent.or(agents.next_back()) {
        hold_up::record(&mut status.operation, agent, reported_problem, inputs.now);
    }
    status.operation.problem = status.operation.problem.take().or(earlier_problem);
    if let Some(agent) = unreachable_agent {
        status.operation.message = hold_up::silent_agent(&agent.metadata.name);
    }
    if work.root.is_none()
        && let Some(problem) = reported_problem
    {
        doubt_source(state, &problem.reason);
    }
}

/// When a sync or a cutover cannot list the sources, requests a scan to find out whether they are gone.
pub(crate) fn doubt_source(state: &mut State<'_>, reason: &Reason) {
    let since = state.status.operation.problem.as_ref().map_or(state.inputs.now, |problem| problem.since);
    let is_doubtful = [Reason::SourceUnreadable, Reason::Unreachable].contains(reason)
        && state.dataset_status.scanned_time < Some(since);
    let spec = &state.inputs.operation.spec;
    let may_give_up = matches!(spec.mode, MigrateMode::Sync | MigrateMode::Cutover)
        && state.status.operation.progress.bytes_done == 0;
    if is_doubtful && (spec.follow.is_some() || may_give_up) {
        availability::request_scan(&mut state.dataset_status);
    }
}

/// Whether a one-time sync or a cutover should stop its pass, because the sources have been unreadable since about its
/// start and nothing was copied. If so, records the reason.
pub(crate) fn gives_up_sources(state: &mut State<'_>, work: &MigrateWork) -> bool {
    let spec = &state.inputs.operation.spec;
    let now = state.inputs.now;
    let is_overdue = state.status.operation.problem.as_ref().is_some_and(|problem| {
        problem.since.duration_since(work.assigned) < SOURCE_PATIENCE
            && state.status.operation.progress.bytes_done == 0
            && (state.action.sync().allow_stale || now.duration_since(problem.since) >= SOURCE_PATIENCE)
    });
    if !is_overdue || spec.follow.is_some() || !work.updates_mirror() || work.root.is_some() {
        return false;
    }
    let why = state.dataset_status.source_problem().map(str::to_owned);
    state.status.passes.source_problem = why.or(state.status.passes.source_problem.take());
    state.status.passes.source_problem.is_some()
}

/// Whether a blocked pass over a mirror reads sources that have since been declared lost, or replaced by a cutover.
pub(crate) fn is_obsolete(state: &State<'_>, work: &MigrateWork) -> bool {
    let inputs = state.inputs;
    let mut peers = inputs.peers.iter().map(|peer| peer.migration);
    let is_declared_lost = peers
        .any(|peer| peer.spec.action().replaces_lost_source() && !peer.spec.common.dry_run && !peer.is_cancelled());
    let is_cut_over = || {
        inputs.dataset.is_some_and(|dataset| {
            dataset.cutover().is_some() && route::refreshed_sources(&work.sources, dataset, inputs.storages).is_none()
        })
    };
    let is_held_up = state.status.operation.problem.is_some();
    work.updates_mirror() && work.root.is_none() && is_held_up && (is_declared_lost || is_cut_over())
}

/// Whether to take a sync pass away from an unreachable agent, because a rule's sync is being stopped or the pass's
/// sources are obsolete.
///
/// This is safe because the copy's ownership claim fences the agent: if it returns after the claim has advanced, it
/// refuses to write.
pub(crate) fn is_abandoned(state: &State<'_>, cluster: &str, work: &MigrateWork) -> bool {
    let inputs = state.inputs;
    let is_fenced = inputs.clusters.get(cluster).is_some_and(|cluster| cluster.state() == ClusterState::Unreachable);
    let is_rule_stopping = state.is_stopping() && inputs.operation.metadata.annotations.contains_key(FOR_RULE);
    is_fenced && work.updates_mirror() && (is_rule_stopping || is_obsolete(state, work))
}
