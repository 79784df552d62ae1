//! ③ Starts a pass: routes it, has the agent estimate it where that matters, prices it, and checks the limits.

use super::context::{Next, State, failure};
use super::{buckets, cheapest, external, follow, outage, readers, rules};
use crate::budget::{self, OVER_BUDGET};
use crate::dataset_controller::rescan;
use crate::desired::{DatasetKey, MigrateWork, Pass, Relocation, Task};
use crate::display::human_bytes;
use crate::grants::NOT_GRANTED;
use crate::guard::FolderCheck;
use crate::kinds::copyrule::FOR_RULE;
use crate::kinds::datamigrate::MigratePlan;
use crate::kinds::{Dataset, MigrateMode, MigrateVerify, OperationPhase, Progress, Storage};
use crate::pricing::Prices;
use crate::report::MigrateReport;
use crate::route::{self, NoRoute, Route, Source};
use crate::transfer::{Changes, Payload, Traffic};
use crate::uri::Uri;
use crate::{bandwidth, chosen_version, features, folders, hold_up, residency};

/// What a plan says if it counts every file, though the target has some.
pub(super) const UPPER_BOUND: &str = "at most: the files that the target has already are not transferred";

/// A pass that is yet to be routed.
pub(super) struct Request<'a> {
    pub(super) dataset: &'a Dataset,
    pub(super) target: &'a Storage,
    pub(super) uri: Uri,
    pub(super) task: Task,
    pub(super) verify: MigrateVerify,
}

/// Whether a cluster's agent knows passes. One that does not can still make a new copy.
pub(super) fn knows_passes(state: &State<'_>, cluster: &str) -> bool {
    state.inputs.clusters.get(cluster).is_some_and(|cluster| features::supports(cluster, features::SYNC))
}

/// Starts a pass that copies from the best of `sources`, or its estimate.
pub(super) fn copy(state: &mut State<'_>, request: &Request<'_>, sources: &[Source]) -> Next {
    let (inputs, spec) = (state.inputs, &state.inputs.operation.spec);
    if !spec.storage_class.is_empty() && !request.uri.is_object_store() {
        let message =
            format!("{} is not in an object store, so it has no storage class {}", request.uri, spec.storage_class);
        return state.fail("Invalid", &message);
    }
    let prices = cheapest::prices(state, request.dataset, request.verify);
    let readable = outage::readable(state, sources);
    let best = |sources: &[Source]| cheapest::route(state, &prices, sources, request.target);
    let routed = best(&readable).or_else(|_| best(sources));
    let has_fallback = routed.as_ref().is_ok_and(|route| {
        let others: Vec<Source> =
            readable.iter().filter(|it| it.endpoints != route.source.endpoints).cloned().collect();
        route.source.root.is_some() && route.relay.is_none() && best(&others).is_ok()
    });
    let route = match routed {
        Ok(route) => route,
        Err(NoRoute { reasons, may_change: true }) => {
            hold_up::wait_for_agent(&mut state.status.operation, &reasons, inputs.now);
            return Next::Idle;
        }
        Err(ref none)
            if state.status.operation.started_time.is_some()
                && let Some(why) = none.reasons.iter().find(|why| why.contains(NOT_GRANTED)) =>
        {
            residency::record_refusal(&mut state.status.operation, why, inputs.now);
            return state.wait(why.clone());
        }
        Err(none) => {
            // The Storage may have been created before its cluster.
            let reason =
                if inputs.clusters.contains_key(&request.target.spec.cluster) { "NoRoute" } else { "ClusterNotFound" };
            return follow::fail_unless_begun(state, reason, &none.reasons.join("; "));
        }
    };
    if let Some(why) = chosen_version::too_old(&route.executor, inputs.clusters).filter(|_| state.chosen.is_some()) {
        return state.wait(why);
    }
    let is_direct = route.relay.is_none() && route.source.maybe_shared;
    if is_direct
        && folders::needs_scan(request.dataset, &route.executor, inputs.clusters)
        && let Some(why) =
            rescan::scan_first(&mut state.status.operation, &mut state.known, inputs.clusters, inputs.now)
    {
        return state.wait(why);
    }
    if let Some(message) = lacks_room(state, request) {
        return follow::end_pass(state, OperationPhase::Failed, "NoSpace", &message);
    }
    let rate = prices.rate(&route, request.target);
    if let Some(why) = cheapest::reason_to_wait(state, &prices, rate, request.target) {
        return state.wait(why);
    }
    let mut plan = plan(request, &route);
    // An estimate holds for one source, and for one agent's journal.
    state.status.passes.estimated &=
        state.status.plan.as_ref().is_none_or(|old| (&old.from_uri, &old.executor) == (&plan.from_uri, &plan.executor));
    let estimate = state.status.changes.filter(|_| state.status.passes.estimated);
    let traffic = measure(state, &prices, request, &route, estimate, &mut plan);
    let files = estimate.map_or(plan.files, |it| it.added + it.changed + it.renamed + it.compared + it.unchanged);
    prices.fill(&mut plan, &route, request.target, &traffic, files);
    let restores = spec.restore_archived.is_some();
    prices.add_archived(&mut plan, &route, &traffic, restores);
    prices.add_retrieval(&mut plan, &route, &traffic);
    if let Some(estimated) = state.status.plan.as_ref().filter(|_| estimate.is_some()) {
        plan.stays_behind.clone_from(&estimated.stays_behind);
    }
    // A price of 0 counts too: only an estimate shows what must come back to be compared.
    let is_priced = plan.legs.iter().any(|leg| leg.link.is_some()) || plan.requests.iter().any(|it| it.cost.is_some());
    if is_priced && estimate.is_none() && external::source(inputs.operation).is_some() {
        let why = state.status.passes.source_problem.as_deref().unwrap_or("its agent has not listed it");
        plan.unpriced.push(format!("the size of {} is not known: {why}", plan.from_uri));
        plan.cost = None;
    }
    let too_dear = budget::over_limit(&plan, spec.max_cost).map(|why| (OVER_BUDGET, why));
    let spare = spec.max_cost.zip(plan.cost).filter(|_| rate.per_gb > 0.0).map(|(max, cost)| max - cost);
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the conversion saturates")]
    let max_bytes = spare.map(|spare| plan.bytes.saturating_add((spare * 1e9 / rate.per_gb) as u64));
    state.status.operation.progress =
        Progress { bytes_total: plan.bytes, files_total: plan.files, ..Progress::default() };
    state.status.plan = Some(plan);

    let mut work = work(state, request, &route);
    if let Some(pass) = &mut work.pass {
        pass.max_bytes = max_bytes.filter(|_| state.status.passes.estimated);
        pass.has_fallback = has_fallback;
        // Only a listing shows the storage classes, some of which have a fee.
        let may_have_fees = spec.max_cost.is_some() && work.sources.iter().any(|source| source.uri.is_object_store());
        pass.dry_run = !state.status.passes.estimated && (spec.dry_run || is_priced || restores || may_have_fees);
        if pass.dry_run {
            pass.relocation.take_if(|_| !spec.dry_run);
            state.wait(format!("waiting until {} has compared source and target", route.executor));
            return Next::Assign(route.executor, Box::new(work));
        }
    }
    let mirror = if let Task::Mirror { rules, .. } = &request.task { estimate.map(|it| (rules, it)) } else { None };
    let refusal = mirror.and_then(|(it, changes)| rules::refusal(it, &changes)).or(too_dear);
    let of_tables =
        || estimate.and_then(|it| readers::refusal(state, &it, &[])).or_else(|| rules::table_refusal(state));
    let refusal = if spec.dry_run { refusal.or_else(of_tables) } else { refusal };
    match refusal {
        _ if spec.dry_run => {
            let mut message = "planned only: nothing was copied".to_owned();
            message.extend(
                state
                    .status
                    .passes
                    .source_problem
                    .as_ref()
                    .map(|why| format!("; the files could not be listed: {why}")),
            );
            let failed = state.status.operation.report.as_ref().map_or(0, |report| report.failed);
            message
                .extend(mirror.filter(|_| refusal.is_none()).map(|(_, changes)| rules::plan_remarks(&changes, failed)));
            message.extend(refusal.map(|(_, why)| format!("; the real run would stop: {why}")));
            state.finish(OperationPhase::Complete, "DryRun", &message)
        }
        Some((reason, message)) => follow::end_pass(state, OperationPhase::Failed, reason, &message),
        None => assign(state, &route, work),
    }
}

/// Assigns the pass of `status.plan`, unless a Link on its way is outside its windows.
pub(super) fn assign(state: &mut State<'_>, route: &Route, work: MigrateWork) -> Next {
    let (inputs, operation) = (state.inputs, &mut state.status.operation);
    let closed = |plan: &MigratePlan| bandwidth::closed(inputs.links, inputs.clusters, &plan.hops(), inputs.now);
    if let Some(why) = state.status.plan.as_ref().and_then(closed) {
        operation.set_queued(why);
        return Next::Idle;
    }
    // An exhausted budget must not keep a copy from being checked and repaired.
    state.charge = state.status.plan.as_ref().filter(|_| *work.task() != Task::Check).map(budget::cost_of);
    operation.phase = OperationPhase::Executing;
    "Planning".clone_into(&mut operation.reason);
    operation.message = format!("{} by {}", route.name, route.executor);
    operation.started_time.get_or_insert(inputs.now);
    "Unfinished".clone_into(&mut operation.duration);
    Next::Assign(route.executor.clone(), Box::new(work))
}

/// Takes the result of an estimate. Without one, a new copy is planned as a whole.
pub(super) fn estimated(state: &mut State<'_>, report: &MigrateReport) -> Next {
    if report.result.is_none() {
        let (reason, message) = failure(report);
        if !state.inputs.operation.spec.mode.makes_new_copy() {
            return follow::end_pass(state, OperationPhase::Failed, reason, message);
        }
        state.status.passes.source_problem = Some(message.to_owned());
    }
    state.status.passes.estimated = true;
    if let Some((plan, result)) = state.status.plan.as_mut().zip(report.result.as_ref()) {
        plan.stays_behind =
            result.buckets.iter().flat_map(|(uri, settings)| buckets::stays_behind(uri, settings)).collect();
    }
    state.status.passes.traffic = report.result.as_ref().and_then(|result| result.traffic.clone());
    state.status.changes = report.result.as_ref().map(|result| result.changes);
    state.status.operation.report = report.result.as_ref().and_then(|result| result.files.clone().non_empty());
    Next::Continue
}

/// What a pass has done, in a few words.
pub(super) fn describe(changes: &Changes) -> String {
    let Changes { added, changed, renamed, removed, compared, unchanged, bytes, .. } = *changes;
    let counts = [
        (added, "added"),
        (changed, "changed"),
        (renamed, "renamed"),
        (removed, "removed"),
        (compared, "found equal"),
        (unchanged, "unchanged"),
    ];
    let counts = counts.into_iter().filter(|(count, _)| *count > 0).map(|(count, what)| format!("{count} {what}, "));
    let inside = match changes.server_side {
        0 => String::new(),
        inside => format!("{} copied inside the store, ", human_bytes(inside)),
    };
    let transferred = human_bytes(bytes.saturating_sub(changes.server_side));
    format!("{}{inside}{transferred} transferred", counts.collect::<String>())
}

fn lacks_room(state: &State<'_>, Request { target, uri, .. }: &Request<'_>) -> Option<String> {
    let own = state.known.homes.iter().find(|home| home.is_in(target) && home.uri == uri.to_string());
    let used =
        target.status.as_ref().map_or(0, |status| status.used_bytes).saturating_sub(own.map_or(0, |home| home.bytes));
    let (available, needed) = (target.spec.capacity_bytes?.saturating_sub(used), state.totals().0);
    (available < needed).then(|| {
        format!("Storage {} has room for {available} bytes, but the dataset has {needed}", target.metadata.name)
    })
}

/// What a rule's pass may set aside before its Storage exceeds its capacity.
fn spare_bytes(state: &State<'_>, Request { target, uri, .. }: &Request<'_>) -> Option<u64> {
    state.inputs.operation.spec.max_replace?;
    let own = state.known.homes.iter().find(|home| home.is_in(target) && home.uri == uri.to_string())?;
    let others = target.status.as_ref()?.used_bytes.saturating_sub(own.bytes);
    Some(target.spec.capacity_bytes?.saturating_sub(others).saturating_sub(state.totals().0))
}

/// For a rule's pass: the version that its copies are to have, with which a change of the sources is compared.
fn accepted_root(state: &State<'_>) -> Option<String> {
    state.inputs.operation.metadata.annotations.get(FOR_RULE)?;
    let accepted = state.known.version_numbered(state.known.protection.as_ref()?.version)?;
    (!accepted.lacks_manifest).then(|| accepted.root.clone())
}

/// Without `relocateTables`, only the first pass of a cutover reads metadata files: the later ones must fit its deadline.
fn relocation_step(state: &State<'_>) -> Option<Relocation> {
    let spec = &state.inputs.operation.spec;
    if spec.relocate_tables {
        return Some(Relocation::Check { checked: state.status.root.clone() });
    }
    let is_first_pass =
        spec.mode == MigrateMode::Cutover && !spec.source_lost && state.status.passes.deadline.is_none();
    is_first_pass.then_some(Relocation::Warn)
}

pub(super) fn work(state: &State<'_>, request: &Request<'_>, route: &Route) -> MigrateWork {
    let (operation, metadata) = (state.inputs.operation, &request.dataset.metadata);
    let pass = Pass {
        number: state.status.passes.ended + 1,
        task: request.task.clone(),
        dry_run: false,
        max_bytes: None,
        assigned: state.inputs.now,
        keep: None,
        follows: follow::changes(state).filter(|_| route.source.root.is_none()),
        // The later passes of a cutover only look for writers, and must fit its deadline.
        reads_source: operation.spec.read_source && state.status.passes.deadline.is_none(),
        server_side: operation.spec.server_side && matches!(request.task, Task::Mirror { .. }),
        has_fallback: false,
        replace_limit: route.source.root.clone().or_else(|| state.known.root.clone()).zip(operation.spec.max_replace),
        replace_base: accepted_root(state).filter(|_| route.source.root.is_none()),
        spare_bytes: spare_bytes(state, request),
        imports_kept: false,
        comparison: None,
        restore: operation.spec.restore_archived.filter(|_| request.task != Task::Check),
        describes_buckets: operation.spec.dry_run && route.source.root.is_none(),
        relocation: relocation_step(state).filter(|_| request.task != Task::Check),
    };
    MigrateWork {
        dataset: DatasetKey {
            namespace: metadata.namespace.clone(),
            name: metadata.name.clone(),
            uid: metadata.uid.clone(),
        },
        operation: operation.metadata.uid.clone(),
        root: route.source.root.clone(),
        relay: route.relay.clone(),
        sources: route.source.endpoints.clone(),
        allowance: None,
        shares_target: operation.target().is_none() && request.uri.is_object_store() && request.task == Task::Create,
        target: buckets::with_options(&operation.spec, route::storage_endpoint(request.target, request.uri.clone())),
        streams: operation.spec.parallelism.unwrap_or(0),
        verify: request.verify,
        cancel: false,
        guard: None,
        folders: FolderCheck::default(),
        pass: (request.task != Task::Create || pass.restore.is_some() || knows_passes(state, &route.executor))
            .then(|| Box::new(pass)),
    }
}

/// Enters the size of a pass into its plan, and returns its traffic: as the agent has estimated it, or else from totals.
fn measure(
    state: &State<'_>,
    prices: &Prices<'_>,
    request: &Request<'_>,
    route: &Route,
    estimate: Option<Changes>,
    plan: &mut MigratePlan,
) -> Traffic {
    (plan.bytes, plan.files) = match estimate {
        Some(changes) => (changes.bytes + changes.compared_bytes, changes.added + changes.changed),
        None if external::source(state.inputs.operation).is_some() => (0, 0),
        None => state.totals(),
    };
    if estimate.is_none() && state.known.homes.iter().any(|home| home.is_in(request.target)) {
        plan.reasons.push(UPPER_BOUND.to_owned());
    }
    let spec = &state.inputs.operation.spec;
    let traffic = estimate.and(state.status.passes.traffic.clone()).unwrap_or_else(|| {
        let may_copy = if spec.mode.makes_new_copy() {
            state.known.digested
        } else {
            spec.server_side && request.verify == MigrateVerify::Checksum && proves_copies(&request.uri)
        };
        expected_traffic(prices, request, route, Payload::of_totals(plan.bytes, plan.files), may_copy, plan)
    });
    if traffic.copied.bytes > 0 {
        plan.reasons.insert(0, format!("server-side copy, directed by {}", plan.executor));
        "server-side".clone_into(&mut plan.route);
    }
    if matches!(request.task, Task::Mirror { .. }) && plan.bytes > 0 {
        plan.server_side = server_side_note(spec.server_side, request, route, &traffic).unwrap_or_default();
    }
    traffic
}

fn proves_copies(uri: &Uri) -> bool {
    uri.backend().and_then(|backend| backend.store).is_some_and(|store| store.proves_copies)
}

/// How many bytes a sync leaves to the store, or that it could.
fn server_side_note(is_asked: bool, request: &Request<'_>, route: &Route, traffic: &Traffic) -> Option<String> {
    let (inside, through) = (human_bytes(traffic.copied.bytes), human_bytes(traffic.written.bytes));
    let has_checksums = proves_copies(&request.uri);
    let target = route::storage_endpoint(request.target, request.uri.clone());
    let is_one_store = route.relay.is_none() && route::server_side(&route.source, &target).is_some();
    let why = match request.verify {
        _ if !is_asked => {
            return (is_one_store && has_checksums && traffic.written.bytes > 0).then(|| {
                format!("source and target are in one store: with --server-side, it copies up to {through} by itself")
            });
        }
        _ if traffic.copied.bytes > 0 => "",
        MigrateVerify::ReadBack => ", since every byte is to be read back",
        _ if is_one_store && !has_checksums => ", since this store has no checksums of whole objects",
        _ => ", unless source and target are in one store and have the same keys",
    };
    Some(format!("{inside} copied inside the store, and {through} through the agent{why}"))
}

/// The traffic of a pass that no agent has estimated. `may_copy` says that its store may do the work.
pub(super) fn expected_traffic(
    prices: &Prices<'_>,
    request: &Request<'_>,
    route: &Route,
    payload: Payload,
    may_copy: bool,
    plan: &mut MigratePlan,
) -> Traffic {
    let inside = route::server_side(&route.source, &route::storage_endpoint(request.target, request.uri.clone()));
    // A new copy must read the files whose digests are not known, which is so of all but a plain copy's.
    let is_plain_copy = route.source.root.is_some() && route.source.endpoints.iter().all(|it| it.version.is_none());
    let may_copy = may_copy && (is_plain_copy || matches!(request.task, Task::Mirror { .. }));
    match inside.filter(|_| may_copy) {
        Some(true) => return Traffic { copied: Payload { requests: plan.files, ..payload }, ..Traffic::default() },
        Some(false) => {
            plan.reasons.push("if both ends use the same keys, the store performs the copy itself".to_owned())
        }
        None => {}
    }
    prices.through_agent(route, payload, payload)
}

pub(super) fn plan(request: &Request<'_>, route: &Route) -> MigratePlan {
    let from: Vec<_> = route.source.endpoints.iter().map(|e| e.uri.to_string()).collect();
    MigratePlan {
        route: route.name.to_owned(),
        executor: route.executor.clone(),
        through: route.relay.as_ref().map(|relay| relay.cluster.clone()).unwrap_or_default(),
        from_uri: from.join(", "),
        from_cluster: route.source.cluster.clone().unwrap_or_default(),
        to_uri: request.uri.to_string(),
        to_cluster: request.target.spec.cluster.clone(),
        reasons: route.reasons.clone(),
        ..MigratePlan::default()
    }
}
