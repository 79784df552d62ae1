//! ③ Starts a pass: chooses its route, asks the agent for an estimate if one is needed, prices the pass, and checks the
//! limits.

use fluvial_base::copies::transfer::{Changes, MirrorRules, Payload, Traffic};
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::display::human_bytes;
use fluvial_kinds::kinds::data::copyrule::FOR_RULE;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::operations::datamigrate::action::MigrateAction;
use fluvial_kinds::kinds::operations::datamigrate::{
    DataMigrate, MigrateMode, MigratePlan, MigrateVerify, NAMES_CHANGES, Room,
};
use fluvial_kinds::kinds::parts::operation::Progress;
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;
use fluvial_kinds::registration::CLUSTER_LABEL;
use fluvial_kinds::uri::Uri;

use super::context::{Next, State, failure};
use super::routes::{cheapest, outage, private_stores, through};
use super::{buckets, external, follow, location_sync, readers, rules};
use crate::copies::cutover::QUIET_SECONDS;
use crate::datasets::dataset_controller::rescan;
use crate::operations::hold_up;
use crate::protocol::desired::{CopySettings, MigrateWork, Mirror, NewCopy, Pass, ReplaceLimit, TableCheck, Transfer};
use crate::protocol::preconditions::FolderCheck;
use crate::protocol::report::MigrateReport;
use crate::routing::bandwidth;
use crate::routing::pricing::{Prices, Rate};
use crate::routing::route::{self, NoRoute, Route, Source};
use crate::tenancy::{budget, folders, residency};

/// The note in a plan that counts every file, although the target already has some of them.
pub(super) const UPPER_BOUND: &str = "at most: the files that the target has already are not transferred";

/// A pass (one agent's run over a dataset's files) whose target is known, but whose route is not chosen yet.
pub(super) struct Request<'a> {
    pub(super) dataset: &'a Dataset,
    pub(super) target: &'a Storage,
    pub(super) uri: Uri,
    pub(super) verify: MigrateVerify,
}

/// What a transfer writes to.
pub(super) enum Task {
    /// A new copy, or with `continues` one that another operation left incomplete.
    NewCopy { continues: bool },
    /// A mirror, whose last pass ended with `previous_root`.
    Mirror { previous_root: Option<String>, rules: MirrorRules },
}

impl Task {
    const fn is_mirror(&self) -> bool {
        matches!(self, Self::Mirror { .. })
    }
}

/// Starts a pass that copies from the best of `sources`. If the pass needs an estimate first, starts the estimate
/// instead.
pub(super) fn copy(state: &mut State<'_>, request: &Request<'_>, task: &Task, sources: &[Source]) -> Next {
    let spec = &state.inputs.operation.spec;
    if !spec.storage_class.is_empty() && !request.uri.is_object_store() {
        let message =
            format!("{} is not in an object store, so it has no storage class {}", request.uri, spec.storage_class);
        return state.fail(Reason::Invalid, &message);
    }
    if !spec.headers.is_empty() && !request.uri.is_object_store() {
        let message = format!("{} is not in an object store, so it keeps no headers: leave out --header", request.uri);
        return state.fail(Reason::Invalid, &message);
    }

    // Route the pass, preferring the sources that are known to be readable. It has a fallback if it reads a copy and
    // another source could take over.
    let prices = cheapest::prices(state, request.dataset, request.verify);
    let readable_sources = outage::readable(state, sources);
    let best_route = |sources: &[Source]| cheapest::route(state, &prices, sources, request.target);
    let routing = best_route(&readable_sources).or_else(|_| best_route(sources));
    let has_fallback = routing.as_ref().is_ok_and(|route| {
        let other_sources: Vec<Source> =
            readable_sources.iter().filter(|source| source.endpoints != route.source.endpoints).cloned().collect();
        route.source.root.is_some() && route.relay.is_none() && best_route(&other_sources).is_ok()
    });
    let route = match routing {
        Ok(route) => route,
        Err(no_route) => return wait_or_fail(state, request, no_route),
    };

    // Check that the pass can start, and price it.
    let rate = prices.rate(&route, request.target);
    if let Err(next) = check_can_start(state, &prices, request, &route, rate) {
        return next;
    }
    let PricedPass { estimate, is_priced, over_budget, max_bytes } = price(state, &prices, request, task, &route, rate);

    // Some storage classes have a retrieval fee, and only the listing of an estimate shows the objects' classes.
    let may_have_fees =
        spec.max_cost.is_some() && route.source.endpoints.iter().any(|source| source.uri.is_object_store());
    let restores_archived = spec.copy.restore_archived.is_some();
    let may_not_fit = state.size_is_unknown() && request.target.spec.capacity_bytes.is_some();
    let is_estimated = state.status.passes.estimated;
    let needs_estimate =
        !is_estimated && (spec.common.dry_run || is_priced || restores_archived || may_have_fees || may_not_fit);

    // Build the assignment. If an estimate is needed first, the same pass is sent as a dry run.
    let mut transfer = transfer(state, request, task, &route, max_bytes.filter(|_| is_estimated), has_fallback);
    let pass = if needs_estimate {
        if let Transfer::Mirror(mirror) = &mut transfer {
            mirror.table_check.take_if(|_| !spec.common.dry_run);
        }
        Pass::Estimate { of: transfer, samples: through::needs_sample(state, &prices, &route, request.target) }
    } else {
        transfer.into()
    };
    let mut work = work(state, request, &route, pass);
    // Do not probe the source if another copy can be read instead. If the source does not answer, switching to that
    // copy is better than looking for another route to the source.
    work.probes.source &= !has_fallback;
    work.shares_target = state.inputs.operation.target().is_none()
        && request.uri.is_object_store()
        && matches!(task, Task::NewCopy { continues: false });
    if needs_estimate {
        state.wait(format!("waiting until {} has compared source and target", route.executor));
        return Next::Assign(route.executor, Box::new(work));
    }

    // Assign the real pass, unless it would break a rule on removals or exceed the budget.
    let broken_rule = match (task, &estimate) {
        (Task::Mirror { rules: mirror_rules, .. }, Some(changes)) => rules::refusal(mirror_rules, changes),
        _ => None,
    };
    let refusal = broken_rule.or(over_budget.map(|why| (Reason::OverBudget, why)));
    if spec.common.dry_run {
        return finish_dry_run(state, task, estimate, refusal);
    }
    match refusal {
        Some((reason, message)) => follow::end_pass(state, OperationPhase::Failed, reason, &message),
        None => assign(state, &route, work),
    }
}

/// Handles a pass that has no route. The operation waits if a route may appear later, and fails otherwise.
fn wait_or_fail(state: &mut State<'_>, request: &Request<'_>, no_route: NoRoute) -> Next {
    let inputs = state.inputs;
    match no_route {
        NoRoute { may_change: true, .. } => {
            hold_up::wait_for_agent(&mut state.status.operation, &no_route, inputs.now);
            Next::Idle
        }
        NoRoute { missing_grant: Some(why), .. } if state.status.operation.started_time.is_some() => {
            residency::record_refusal(&mut state.status.operation, &why, inputs.now);
            state.wait(why)
        }
        NoRoute { reasons, .. } => {
            // Report a missing cluster under its own reason: the Storage may just have been created before its cluster.
            let reason = if inputs.clusters.contains_key(&request.target.spec.cluster) {
                Reason::NoRoute
            } else {
                Reason::ClusterNotFound
            };
            follow::fail_unless_begun(state, reason, &reasons.join("; "))
        }
    }
}

/// Checks that a routed pass can start now. Otherwise `Err` carries the next action.
///
/// The pass fails if its route cannot keep locks or the dataset does not fit into the Storage. It waits if a scan is
/// needed, or a cheaper copy will soon exist.
fn check_can_start(
    state: &mut State<'_>,
    prices: &Prices<'_>,
    request: &Request<'_>,
    route: &Route,
    rate: Rate,
) -> Result<(), Next> {
    let inputs = state.inputs;
    if let Some(why) = buckets::lock_refusal(&inputs.operation.spec, route, &request.uri) {
        return Err(state.fail(Reason::Unsupported, &why));
    }
    let is_direct = route.relay.is_none() && route.source.maybe_shared;
    if is_direct
        && folders::needs_scan(request.dataset, &route.executor, inputs.clusters)
        && let Some(why) =
            rescan::scan_first(&mut state.status.operation, &mut state.dataset_status, inputs.clusters, inputs.now)
    {
        return Err(state.wait(why));
    }
    if let Some(message) = lacks_room(state, request) {
        return Err(follow::end_pass(state, OperationPhase::Failed, Reason::NoSpace, &message));
    }
    if let Some(why) = cheapest::reason_to_wait(state, prices, rate, request.target) {
        return Err(state.wait(why));
    }
    Ok(())
}

/// The results of pricing a pass that decide whether and how the pass runs.
struct PricedPass {
    /// The changes that an agent has estimated for this route, if any.
    estimate: Option<Changes>,
    /// Whether a Link or a Storage has a price for any part of the route.
    is_priced: bool,
    /// Why the plan does not stay within `maxCost`.
    over_budget: Option<String>,
    /// How many bytes the pass may read before it exceeds `maxCost`.
    max_bytes: Option<u64>,
}

/// Computes the size and the cost of a pass, and stores them in `status.plan`.
fn price(
    state: &mut State<'_>,
    prices: &Prices<'_>,
    request: &Request<'_>,
    task: &Task,
    route: &Route,
    rate: Rate,
) -> PricedPass {
    let inputs = state.inputs;
    let spec = &state.inputs.operation.spec;
    let mut plan = plan(request, route);
    if !spec.through.is_empty() && plan.through != spec.through {
        plan.reasons.push(format!("not through {}, since a copy is read in place of the source", spec.through));
    }
    // An estimate is valid only for the same source and the same agent, because it depends on the agent's journal.
    state.status.passes.estimated &= state
        .status
        .plan
        .as_ref()
        .is_none_or(|old_plan| (&old_plan.from_uri, &old_plan.executor) == (&plan.from_uri, &plan.executor));
    let estimate = if state.status.passes.estimated { state.status.changes } else { None };
    let traffic = measure(state, prices, request, task, route, estimate, &mut plan);

    // Add the prices and the notes for the user to the plan.
    let files = estimate.map_or(plan.files, |estimate| estimate.at_source());
    plan.room = Room::for_files(files).filter(|_| estimate.is_some() || !state.size_is_unknown());
    prices.fill(&mut plan, route, request.target, &traffic, files);
    if let Some(path) = inputs.path(route.relay.as_ref(), &route.executor) {
        path.add_to(&mut plan);
    }
    prices.add_archived(&mut plan, route, &traffic, spec.copy.restore_archived.is_some());
    prices.add_retrieval(&mut plan, route, &traffic);
    if spec.mode == MigrateMode::Cutover && spec.common.dry_run && estimate.is_some() {
        // One pass copies the last changes, and a second one proves that there are no more.
        plan.stop_seconds = Some(2 * state.status.passes.comparing_seconds.unwrap_or(0) + QUIET_SECONDS);
    }
    plan.suggestion = through::suggestion(state, prices, route, request.target, &traffic).unwrap_or_default();
    if estimate.is_some()
        && let Some(estimated_plan) = &state.status.plan
    {
        plan.stays_behind.clone_from(&estimated_plan.stays_behind);
    }
    // A price of 0 counts as priced too, because only an estimate shows how much must be read back from the target for
    // comparison.
    let is_priced =
        plan.legs.iter().any(|leg| leg.link.is_some()) || plan.requests.iter().any(|requests| requests.cost.is_some());
    if is_priced && estimate.is_none() && external::source(inputs.operation).is_some() {
        let why = state.status.passes.source_problem.as_deref().unwrap_or("its agent has not listed it");
        plan.unpriced.push(format!("the size of {} is not known: {why}", plan.from_uri));
        plan.cost = None;
    }

    // Convert the unspent part of `maxCost` into the bytes that the pass may read beyond its plan.
    let over_budget = budget::over_limit(&plan, spec.max_cost);
    let spare_cost = match (spec.max_cost, plan.cost) {
        (Some(max), Some(cost)) if rate.per_gb > 0.0 => Some(max - cost),
        _ => None,
    };
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the conversion saturates")]
    let max_bytes = spare_cost.map(|spare| plan.bytes.saturating_add((spare * 1e9 / rate.per_gb) as u64));
    state.status.operation.progress = if state.size_is_unknown() {
        Progress::default()
    } else {
        Progress { bytes_total: plan.bytes, files_total: plan.files, ..Progress::default() }
    };
    state.status.plan = Some(plan);
    PricedPass { estimate, is_priced, over_budget, max_bytes }
}

/// Completes a user's dry run. Its message says whether the real run would be refused, and otherwise what it would do.
fn finish_dry_run(
    state: &mut State<'_>,
    task: &Task,
    estimate: Option<Changes>,
    refusal: Option<(Reason, String)>,
) -> Next {
    let refusal = refusal
        .or_else(|| estimate.and_then(|changes| readers::refusal(state, &changes, &[])))
        .or_else(|| rules::table_refusal(state))
        .or_else(|| rules::left_out_refusal(state))
        .or_else(|| readers::old_source_refusal(state));
    let mut message = "planned only: nothing was copied".to_owned();
    if let Some(why) = &state.status.passes.source_problem {
        message += &format!("; the files could not be listed: {why}");
    }
    if let Some((reason, why)) = refusal {
        message += &state.record_dry_run_refusal(reason, why);
    } else if let (Task::Mirror { .. }, Some(changes)) = (task, &estimate) {
        let failed_files = state.status.operation.report.as_ref().map_or(0, |report| report.failed);
        message.extend(rules::plan_remarks(changes, failed_files).iter().map(|remark| format!("; {remark}")));
    }
    state.finish(OperationPhase::Complete, Reason::DryRun, &message)
}

/// Assigns the pass that `status.plan` describes. If a Link on its route is outside its time windows, queues the
/// operation instead.
pub(super) fn assign(state: &mut State<'_>, route: &Route, work: MigrateWork) -> Next {
    let inputs = state.inputs;
    let operation = &mut state.status.operation;
    let closed = |plan: &MigratePlan| bandwidth::closed(inputs.links, inputs.clusters, &plan.hops(), inputs.now);
    if let Some(why) = state.status.plan.as_ref().and_then(closed) {
        operation.set_queued(why);
        return Next::Idle;
    }
    // An exhausted budget must not keep a copy from being checked and repaired.
    state.charge = if work.is_maintenance() { None } else { state.status.plan.as_ref().map(budget::cost_of) };
    operation.phase = OperationPhase::Executing;
    operation.reason = Reason::Planning;
    operation.message = format!("starting in cluster {}", route.executor);
    operation.started_time.get_or_insert(inputs.now);
    "Unfinished".clone_into(&mut operation.duration);
    Next::Assign(route.executor.clone(), Box::new(work))
}

/// Records the result of an estimate. If the estimate failed, a new copy is planned at its full size, and a sync's pass
/// fails.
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
        plan.stays_behind = buckets::stays_behind(&state.inputs.operation.spec, result);
    }
    if state.inputs.operation.spec.common.dry_run
        && let Some(room) = report.result.as_ref().and_then(|result| result.needed_room.as_ref())
    {
        let warning = format!("the copy will not fit: {room}");
        if !state.status.warnings.contains(&warning) {
            state.status.warnings.push(warning);
        }
    }
    state.status.passes.traffic = report.result.as_ref().and_then(|result| result.traffic.clone());
    state.status.changes = report.result.as_ref().map(|result| result.changes);
    state.status.operation.report = report.result.as_ref().and_then(|result| result.files.clone().non_empty());
    Next::Continue
}

/// A message if the dataset does not fit into the target Storage's capacity. The space of the copy that the pass
/// updates counts as free.
fn lacks_room(state: &State<'_>, Request { target, uri, .. }: &Request<'_>) -> Option<String> {
    let existing_copy = state.copy_at(target, uri);
    let used_bytes = target.allocated_bytes().saturating_sub(existing_copy.map_or(0, |copy| copy.bytes));
    let available_bytes = target.spec.capacity_bytes?.saturating_sub(used_bytes);
    let estimate = state.status.changes.filter(|_| state.status.passes.estimated && state.size_is_unknown());
    let needed_bytes = state.total_bytes().max(estimate.map_or(0, |changes| changes.bytes));
    (available_bytes < needed_bytes).then(|| {
        format!(
            "Storage {} has room for {available_bytes} bytes, but the dataset has {needed_bytes}",
            target.metadata.name
        )
    })
}

/// Returns how many bytes of replaced files a sync may set aside before its Storage exceeds its capacity. `None` for a
/// new copy, or a Storage without a capacity.
fn spare_bytes(state: &State<'_>, Request { target, uri, .. }: &Request<'_>) -> Option<u64> {
    let existing_copy = state.copy_at(target, uri)?;
    let others = target.allocated_bytes().saturating_sub(existing_copy.bytes);
    Some(target.spec.capacity_bytes?.saturating_sub(others).saturating_sub(state.total_bytes()))
}

/// Returns the root hash of the version that the dataset's CopyRule has accepted, against which changes at the sources
/// are measured. `None` unless a rule has started this operation.
fn accepted_root(state: &State<'_>) -> Option<String> {
    state.inputs.operation.metadata.annotations.get(FOR_RULE)?;
    let accepted = state.dataset_status.version_numbered(state.dataset_status.protection.as_ref()?.version)?;
    (!accepted.lacks_manifest).then(|| accepted.root.clone())
}

/// Decides whether a pass checks that tables can be relocated, only warns about them, or ignores them.
///
/// Without `relocateTables`, only the first pass of a cutover reads their metadata files, because the later passes must
/// finish before the deadline.
fn table_check(state: &State<'_>) -> Option<TableCheck> {
    if state.action.cutover().relocate_tables {
        return Some(TableCheck::Relocatable { checked: state.status.root.clone() });
    }
    let is_first_pass = matches!(state.action, MigrateAction::Cutover(_)) && state.status.passes.deadline.is_none();
    is_first_pass.then_some(TableCheck::Warn)
}

/// Whether the next pass must read every file. Only the first pass of a cutover does: the later passes just detect
/// writers, and must finish before the deadline.
pub(super) fn reads_source(state: &State<'_>) -> bool {
    state.action.reads_every_file() && state.status.passes.deadline.is_none()
}

/// Whether a pass reads a given version from the dataset's own sources; see [`CopySettings::takes_all_keys`].
pub(super) fn takes_all_keys(state: &State<'_>, route: &Route) -> bool {
    route.source.root.is_some() && !state.is_copy(&route.source) && !state.copies_other_version()
}

/// Describes the transfer that does `task` on a route.
fn transfer(
    state: &State<'_>,
    request: &Request<'_>,
    task: &Task,
    route: &Route,
    max_bytes: Option<u64>,
    has_fallback: bool,
) -> Transfer {
    let DataMigrate { metadata, spec, .. } = state.inputs.operation;
    let reads_own_sources = route.source.root.is_none();
    let table_check = table_check(state);
    // The passes of a cutover that look for problems with tables also look for locks that it would leave behind.
    let looks_for_locks = table_check.is_some() && !spec.copy.keep_locks;
    let settings = CopySettings {
        options: if task.is_mirror() { spec.copy } else { spec.copy.for_new_copy() },
        max_bytes,
        takes_all_keys: takes_all_keys(state, route),
        has_fallback,
        describes_buckets: (spec.common.dry_run || looks_for_locks) && reads_own_sources,
    };
    let (previous_root, rules) = match task {
        Task::NewCopy { continues } => return Transfer::Copy(NewCopy { settings, continues: *continues }),
        Task::Mirror { previous_root, rules } => (previous_root.clone(), *rules),
    };
    let source_root = route.source.root.clone().or_else(|| state.dataset_status.root.clone());
    let base_root = if reads_own_sources { accepted_root(state) } else { None };
    Transfer::Mirror(Box::new(Mirror {
        settings,
        previous_root,
        rules,
        keep: None,
        undo: None,
        follows: if reads_own_sources { follow::changes(state) } else { None },
        replace_limit: source_root.zip(state.action.sync().max_replace).map(|(source_root, max_files)| ReplaceLimit {
            max_files,
            source_root,
            base_root,
        }),
        spare_bytes: spare_bytes(state, request),
        table_check,
        without_lost: state.status.passes.lost.as_ref().map(|report| report.rows_root.clone()),
        reads_source: reads_source(state),
        // If a cutover gives up, its last pass shows which files keep changing.
        names_changes: metadata.annotations.contains_key(NAMES_CHANGES) || state.status.passes.deadline.is_some(),
        // An operation that was created in a Kubernetes cluster waits for permission to write the claim, because the
        // manifest that gives it may be applied later. One created on the hub fails instead, so that its user notices.
        awaits_consent: request.uri.is_claim() && metadata.labels.contains_key(CLUSTER_LABEL),
        // No sync can add the headers after a cutover.
        keeps_headers: spec.mode == MigrateMode::Cutover,
    }))
}

/// Builds the assignment for the operation's next pass on a route. Its preconditions are attached later.
pub(super) fn work(state: &State<'_>, request: &Request<'_>, route: &Route, pass: Pass) -> MigrateWork {
    let operation = state.inputs.operation;
    MigrateWork {
        dataset: request.dataset.work_key(),
        operation: operation.metadata.uid.clone(),
        root: route.source.root.clone(),
        relay: route.relay.clone(),
        sources: buckets::sources_with_options(&operation.spec, &route.source.endpoints),
        allowance: None,
        shares_target: false,
        target: buckets::with_options(&operation.spec, route::storage_endpoint(request.target, request.uri.clone())),
        streams: operation.spec.parallelism.unwrap_or(0),
        verify: request.verify,
        cancel: false,
        preconditions: None,
        folders: FolderCheck::default(),
        pass,
        pass_number: state.status.passes.ended + 1,
        assigned: state.inputs.now,
        probes: private_stores::to_probe(state, route, request.target),
        bytes_per_second: operation.spec.bytes_per_second,
        location: location_sync::pass(operation, request.dataset).map(Box::new),
    }
}

/// Sets the size of a pass in its plan, and returns its traffic. The traffic is the agent's estimate if there is one,
/// and otherwise computed from the totals.
fn measure(
    state: &State<'_>,
    prices: &Prices<'_>,
    request: &Request<'_>,
    task: &Task,
    route: &Route,
    estimate: Option<Changes>,
    plan: &mut MigratePlan,
) -> Traffic {
    (plan.bytes, plan.files) = match estimate {
        Some(changes) => (changes.bytes + changes.compared_bytes, changes.added + changes.changed),
        None if external::source(state.inputs.operation).is_some() => (0, 0),
        None => (state.total_bytes(), state.total_files()),
    };
    if estimate.is_none() && state.dataset_status.homes.iter().any(|copy| copy.is_in(request.target)) {
        plan.reasons.push(UPPER_BOUND.to_owned());
    }
    if estimate.is_none() && state.size_is_unknown() {
        plan.reasons.push("at least: the source is still being listed".to_owned());
    }
    let spec = &state.inputs.operation.spec;
    let traffic = estimate.and(state.status.passes.traffic.clone()).unwrap_or_else(|| {
        let allows_server_side = if spec.mode.makes_new_copy() {
            state.dataset_status.digested
        } else {
            spec.copy.server_side && request.verify == MigrateVerify::Checksum && proves_copies(&request.uri)
        };
        let payload = Payload::of_totals(plan.bytes, plan.files);
        let allows_server_side = allows_server_side && (task.is_mirror() || has_all_digests(route));
        expected_traffic(prices, request, route, payload, allows_server_side, plan)
    });
    if traffic.copied.bytes > 0 {
        plan.reasons.insert(0, format!("server-side copy, directed by {}", plan.executor));
        "server-side".clone_into(&mut plan.route);
    }
    if task.is_mirror() && plan.bytes > 0 {
        plan.server_side = server_side_note(spec.copy.server_side, request, route, &traffic).unwrap_or_default();
    }
    traffic
}

/// Whether a store has checksums of whole objects, with which a server-side copy can be verified.
fn proves_copies(uri: &Uri) -> bool {
    uri.backend().and_then(|backend| backend.store).is_some_and(|store| store.proves_copies)
}

/// A note for a sync's plan: how many bytes the store copies by itself, or how many it could copy with `--server-side`.
fn server_side_note(
    wants_server_side: bool,
    request: &Request<'_>,
    route: &Route,
    traffic: &Traffic,
) -> Option<String> {
    let store_bytes = human_bytes(traffic.copied.bytes);
    let agent_bytes = human_bytes(traffic.written.bytes);
    let has_checksums = proves_copies(&request.uri);
    let target = route::storage_endpoint(request.target, request.uri.clone());
    let is_one_store = route.relay.is_none() && route::server_side(&route.source, &target).is_some();
    if !wants_server_side {
        let could_copy_inside = is_one_store && has_checksums && traffic.written.bytes > 0;
        return could_copy_inside.then(|| {
            format!("source and target are in one store: with --server-side, it copies up to {agent_bytes} by itself")
        });
    }
    let why = if traffic.copied.bytes > 0 {
        ""
    } else if request.verify == MigrateVerify::ReadBack {
        ", since every byte is to be read back"
    } else if is_one_store && !has_checksums {
        ", since this store has no checksums of whole objects"
    } else {
        ", unless source and target are in one store and have the same keys"
    };
    Some(format!("{store_bytes} copied inside the store, and {agent_bytes} through the agent{why}"))
}

/// Whether a route reads a copy's own files, without set-aside ones. Only then are all digests known, so that a new
/// copy need not read the files.
pub(super) fn has_all_digests(route: &Route) -> bool {
    route.source.root.is_some() && route.source.endpoints.iter().all(|endpoint| endpoint.version.is_none())
}

/// Predicts the traffic of a pass that no agent has estimated: `payload` is either copied inside the store, or sent
/// through the agent. May add a reason to `plan`.
pub(super) fn expected_traffic(
    prices: &Prices<'_>,
    request: &Request<'_>,
    route: &Route,
    payload: Payload,
    allows_server_side: bool,
    plan: &mut MigratePlan,
) -> Traffic {
    let store_can_copy =
        route::server_side(&route.source, &route::storage_endpoint(request.target, request.uri.clone()));

    // `Some(true)`: the store can copy by itself. `Some(false)`: it can only if both ends turn out to have the same
    // keys.
    match store_can_copy {
        Some(true) if allows_server_side => {
            return Traffic { copied: Payload { requests: plan.files, ..payload }, ..Traffic::default() };
        }
        Some(false) if allows_server_side => {
            plan.reasons.push("if both ends use the same keys, the store performs the copy itself".to_owned())
        }
        _ => {}
    }
    prices.through_agent(route, payload, payload)
}

/// The plan of a pass with its route and its two ends, but without sizes or prices yet.
pub(super) fn plan(request: &Request<'_>, route: &Route) -> MigratePlan {
    let from: Vec<_> = route.source.endpoints.iter().map(|endpoint| endpoint.uri.to_string()).collect();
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
