//! ③⑧ A pass during an outage: what holds it up, when it reads another copy, and when it is given up.

use jiff::SignedDuration;

use super::context::{State, failure};
use crate::desired::{Endpoint, MigrateWork};
use crate::kinds::copyrule::FOR_RULE;
use crate::kinds::{ClusterState, MigrateMode, Operation as _};
use crate::manifest::short_hash;
use crate::report::{MigrateReport, Problem};
use crate::route::{self, Source};
use crate::{availability, features, hold_up};

/// How long a pass that has not begun waits for its sources. One that has begun outlasts any outage.
const SOURCE_PATIENCE: SignedDuration = SignedDuration::from_mins(1);

/// Tells sources apart: one URI may name places on different servers and machines.
pub(super) fn name(endpoints: &[Endpoint], cluster: &str) -> String {
    let first = endpoints.first().map(|first| format!("{} {}", first.uri, short_hash(first.server(), 4)));
    format!("{} ({cluster})", first.unwrap_or_default())
}

/// The sources that are neither known to be absent, nor have failed this operation.
pub(super) fn readable(state: &State<'_>, sources: &[Source]) -> Vec<Source> {
    let has_failed = |source: &Source| {
        state.status.passes.unreadable.contains(&name(&source.endpoints, source.cluster.as_deref().unwrap_or_default()))
    };
    let mut found: Vec<Source> =
        sources.iter().filter(|source| !source.is_absent && !has_failed(source)).cloned().collect();
    if !state.status.passes.unreadable.is_empty() && state.inputs.operation.spec.mode.makes_new_copy() {
        // The copy that has been begun is of this version, wherever the rest is read.
        found.iter_mut().for_each(|source| source.root = source.root.take().or_else(|| state.known.root.clone()));
    }
    found
}

/// Whether a pass has given up its source, so that the next reads another.
pub(super) fn fails_over(state: &mut State<'_>, work: &MigrateWork, report: &MigrateReport) -> bool {
    let from = state.status.plan.as_ref().map(|plan| name(&work.sources, &plan.from_cluster));
    let from = from
        .filter(|from| failure(report).0 == Problem::COPY_UNREADABLE && !state.status.passes.unreadable.contains(from));
    state.status.passes.unreadable.extend(from.clone());
    from.is_some()
}

/// Records what holds up a pass. A follower's earlier failure counts until a pass succeeds.
pub(super) fn note_problem(state: &mut State<'_>, cluster: &str, work: &MigrateWork, reported: Option<&Problem>) {
    let inputs = state.inputs;
    let (status, relay) = (&mut state.status, work.relay.as_ref().map(|relay| relay.cluster.as_str()));
    let mut agents = relay.into_iter().chain([cluster]).filter_map(|name| inputs.clusters.get(name));
    let away = agents.clone().find(|agent| agent.state() == ClusterState::Unreachable);
    let earlier = status.operation.problem.clone().filter(|_| status.follow.as_ref().is_some_and(|it| it.failures > 0));
    if let Some(agent) = away.or(agents.next_back()) {
        hold_up::record(&mut status.operation, agent, reported, inputs.now);
    }
    status.operation.problem = status.operation.problem.take().or(earlier);
    if let Some(agent) = away {
        status.operation.message = hold_up::silent_agent(&agent.metadata.name);
    }
    if let Some(problem) = reported.filter(|_| work.root.is_none()) {
        doubt_source(state, &problem.reason);
    }
}

/// Has a scan find out whether the sources are gone, when a sync or a cutover cannot list them.
pub(super) fn doubt_source(state: &mut State<'_>, reason: &str) {
    let since = state.status.operation.problem.as_ref().map_or(state.inputs.now, |problem| problem.since);
    let is_doubtful =
        [Problem::SOURCE_UNREADABLE, Problem::UNREACHABLE].contains(&reason) && state.known.scanned_time < Some(since);
    let spec = &state.inputs.operation.spec;
    let may_give_up = matches!(spec.mode, MigrateMode::Sync | MigrateMode::Cutover)
        && state.status.operation.progress.bytes_done == 0;
    if is_doubtful && (spec.follow.is_some() || may_give_up) {
        availability::request_scan(&mut state.known);
    }
}

/// Whether a single sync or a cutover stops its pass, because the sources have been gone since that began. Records why.
pub(super) fn gives_up_sources(state: &mut State<'_>, work: &MigrateWork) -> bool {
    let (spec, now) = (&state.inputs.operation.spec, state.inputs.now);
    let is_overdue = state.status.operation.problem.as_ref().zip(work.pass.as_ref()).is_some_and(|(problem, pass)| {
        problem.since.duration_since(pass.assigned) < SOURCE_PATIENCE
            && state.status.operation.progress.bytes_done == 0
            && (spec.allow_stale || now.duration_since(problem.since) >= SOURCE_PATIENCE)
    });
    if !is_overdue || spec.follow.is_some() || !work.updates_mirror() || work.root.is_some() {
        return false;
    }
    let why = state.known.source_problem().map(str::to_owned);
    state.status.passes.source_problem = why.or(state.status.passes.source_problem.take());
    state.status.passes.source_problem.is_some()
}

/// Whether a pass over a mirror reads sources that have been declared lost, or have been replaced.
pub(super) fn is_obsolete(state: &State<'_>, work: &MigrateWork) -> bool {
    let inputs = state.inputs;
    let is_declared_lost =
        inputs.peers.iter().any(|(peer, _)| peer.spec.source_lost && !peer.spec.dry_run && !peer.is_cancelled());
    let is_cut_over = || {
        inputs.dataset.is_some_and(|it| {
            it.cutover().is_some() && route::refreshed_sources(&work.sources, it, inputs.storages).is_none()
        })
    };
    let is_held_up = state.status.operation.problem.is_some();
    work.updates_mirror() && work.root.is_none() && is_held_up && (is_declared_lost || is_cut_over())
}

/// Whether a pass is taken from an agent that is away. If that returns, the claim of the copy has moved on, and its gate refuses.
pub(super) fn is_abandoned(state: &State<'_>, cluster: &str, work: &MigrateWork) -> bool {
    let inputs = state.inputs;
    let is_fenced = inputs.clusters.get(cluster).is_some_and(|cluster| {
        cluster.state() == ClusterState::Unreachable && features::supports(cluster, features::CLAIMS)
    });
    let is_rule_stopping = state.is_stopping() && inputs.operation.metadata.annotations.contains_key(FOR_RULE);
    is_fenced && work.updates_mirror() && (is_rule_stopping || is_obsolete(state, work))
}
