//! ③ A DataMigrate with several targets. It moves no data itself, but creates one ordinary DataMigrate, called a part,
//! for each target.
//!
//! A round has two stages. First, if there is a cost limit, dry runs estimate the targets that read the dataset
//! directly, and the plans of the other targets are derived from these estimates. Then the parts run, each as soon as
//! the copy that it reads is complete. A follower repeats the round.
//!
//! Invariants: the limits of the parts never add up to more than `maxCost`; a target that fails stops no other; a move
//! removes nothing until every target is complete.

mod summary;
mod tree;

use fluvial_base::copies::copy_options::CopyOptions;
use fluvial_base::manifest::hash::short_hash;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::data::dataset::{Dataset, DatasetCopy};
use fluvial_kinds::kinds::identity::quota::Quota;
use fluvial_kinds::kinds::operations::datamigrate::{
    DataEnd, DataMigrate, DataMigrateSpec, DataMigrateStatus, MIGRATE_FINALIZER, MigrateMode, MigrateVerify,
    RECENTLY_REMOVED, TARGET_OF, TargetStatus,
};
use fluvial_kinds::kinds::parts::common_spec::CommonSpec;
use fluvial_kinds::kinds::parts::operation::Operation as _;
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;
use fluvial_kinds::meta::OwnerReference;
use fluvial_kinds::resource::Resource as _;

use self::tree::{has_failed, is_unstarted};
use super::context::{Inputs, Next, Plan, State};
use super::modes::new_copy;
use super::routes::cheapest;
use super::{follow, location, location_sync, protection, rules};
use crate::operations::{chosen_version, dependency};
use crate::routing::pricing::Prices;
use crate::routing::route;
use crate::tenancy::budget;

/// The child operations (parts) to create, cancel and delete for a migration with several targets. These changes are
/// applied in the same transaction that stores its status.
#[derive(Debug, Default)]
pub struct PartChanges {
    pub create: Vec<DataMigrate>,
    pub cancel: Vec<String>,
    /// Finished parts that are no longer needed: estimates, and the parts of an earlier round.
    pub delete: Vec<String>,
}

/// Reconciles a DataMigrate with several targets once. `parts` are its child DataMigrates, one for each started target.
/// Returns its plan, and the changes to those children.
pub fn step(inputs: &Inputs<'_>, parts: &[&DataMigrate], quotas: &[Quota]) -> (Plan, PartChanges) {
    let mut state = State::new(inputs);
    follow::observe(&mut state);
    let targets = std::mem::take(&mut state.status.targets);
    let mut round = Round { state, targets, parts, quotas, changes: PartChanges::default() };
    let next = if inputs.operation.phase().is_final() { Next::Idle } else { round.advance() };
    let Round { mut state, targets, mut changes, .. } = round;
    let is_unused = |name: &String| targets.iter().all(|target| target.operation.as_ref() != Some(name));
    changes.delete = parts.iter().map(|part| part.metadata.name.clone()).filter(is_unused).collect();
    state.status.targets = targets;
    follow::conclude(&mut state);
    (state.into_plan(next), changes)
}

/// Marks a target as failed because admission has refused its child DataMigrate, which is named `part`.
pub fn refuse(status: &mut DataMigrateStatus, part: &str, why: &str) {
    for target in status.targets.iter_mut().filter(|target| target.operation.as_deref() == Some(part)) {
        target.operation = None;
        end(target, OperationPhase::Failed, Reason::Refused, why);
    }
}

/// The working state of one reconcile of a migration with several targets. A round copies to each target once, through
/// one child DataMigrate (a part) per target.
struct Round<'a> {
    state: State<'a>,
    targets: Vec<TargetStatus>,
    parts: &'a [&'a DataMigrate],
    quotas: &'a [Quota],
    changes: PartChanges,
}

/// Gives a target its final phase, reason and message.
fn end(target: &mut TargetStatus, phase: OperationPhase, reason: Reason, message: &str) {
    target.phase = phase;
    target.reason = reason;
    target.message = message.to_owned();
}

/// The DataMigrate that was started for a target, if it still exists.
fn part_of<'a>(parts: &[&'a DataMigrate], target: &TargetStatus) -> Option<&'a DataMigrate> {
    parts.iter().copied().find(|part| Some(&part.metadata.name) == target.operation.as_ref())
}

/// The copy options that a child DataMigrate inherits from the whole operation. The fields are listed without `..`, so
/// that a new option does not compile until it is handled here.
fn options_of_part(whole: CopyOptions) -> CopyOptions {
    // Validation refuses `keepLocks` with several targets.
    let CopyOptions { server_side, keep_owners, restore_archived, keep_locks: _ } = whole;
    CopyOptions { server_side, keep_owners, restore_archived, keep_locks: false }
}

impl Round<'_> {
    /// One step of a round: reads the parts' statuses, begins a round if none is running, decides which copy each
    /// target reads, and then estimates or copies.
    fn advance(&mut self) -> Next {
        self.observe();
        if self.state.is_stopping() {
            return self.stop();
        }
        let Some(dataset) = self.state.dataset() else { return self.stop() };
        let Inputs { operation, storages, now, .. } = self.state.inputs;
        let version_choice =
            chosen_version::choose(&dataset, storages, &operation.spec.version, self.state.status.version, now);
        if self.state.status.passes.round_time.is_none()
            && let Err(next) = self.begin(version_choice.as_ref().err())
        {
            return next;
        }
        self.state.chosen = version_choice.unwrap_or_default();
        self.state.status.version =
            self.state.chosen.as_ref().map(|choice| choice.version.number).or(self.state.status.version);
        let prices = cheapest::prices(&self.state, &dataset, operation.spec.verify);
        tree::arrange(&self.state, &prices, &dataset, &mut self.targets);
        if !self.state.status.passes.estimated
            && let Err(next) = self.estimate(&prices, &dataset)
        {
            return next;
        }
        self.copy(&dataset)
    }

    /// Copies the status of each child DataMigrate (part) into the status of its unfinished target.
    fn observe(&mut self) {
        let Inputs { operation, now, .. } = self.state.inputs;
        for target in self.targets.iter_mut().filter(|target| target.operation.is_some() && !target.phase.is_final()) {
            let Some(part) = part_of(self.parts, target) else {
                end(target, OperationPhase::Cancelled, Reason::Deleted, "its operation was deleted");
                continue;
            };
            let Some(status) = part.status.clone() else { continue };
            let part_status = status.operation;
            target.message = part_status.full_message();
            target.phase = part_status.phase;
            target.reason = part_status.reason;
            target.progress = part_status.progress;
            target.data_left_out = part_status.data_left_out;
            target.changes = status.changes;
            target.root = status.root;
            target.plan = status.plan.or(target.plan.take());
            if operation.follows() && target.phase.is_final() {
                let follow = self.state.status.follow.get_or_insert_default();
                rules::record(follow, &target.storage, &target.reason, target.changes, now);
                if target.reason == Reason::CutOver {
                    target.phase = OperationPhase::Complete;
                }
            }
        }
    }

    /// Cancels the child DataMigrates, because the user has stopped the operation or its dataset is gone. Ends the
    /// operation once they have all ended.
    fn stop(&mut self) -> Next {
        for target in self.targets.iter_mut().filter(|target| !target.phase.is_final()) {
            match &target.operation {
                Some(name) => self.changes.cancel.push(name.clone()),
                None => end(target, OperationPhase::Cancelled, Reason::Cancelled, "it had not begun"),
            }
        }
        if !self.changes.cancel.is_empty() {
            self.state.status.operation.reason = Reason::Cancelling;
            Next::Idle
        } else if !self.state.is_stopping() {
            self.state.fail(Reason::DatasetNotFound, "the dataset does not exist")
        } else if self.targets.is_empty() {
            self.state.cancel("cancelled before it began")
        } else {
            self.state.cancel(&summary::message(&self.targets))
        }
    }

    /// Begins a round of copies to all targets, if one is due. `version_error` is the error from choosing the version,
    /// if any. `Err` carries the next action if the operation must wait or has failed.
    fn begin(&mut self, version_error: Option<&(Reason, String)>) -> Result<(), Next> {
        let state = &mut self.state;
        let Inputs { operation, storages, dependency_state, now, .. } = state.inputs;
        let spec = &operation.spec;
        let may_start = spec.common.dry_run || dependency::check(&mut state.status.operation, dependency_state, now);
        if !may_start || !follow::may_begin_pass(state) {
            return Err(Next::Idle);
        }
        if self.targets.is_empty()
            && let Some(missing_storage) = operation.targets().find(|name| !storages.contains_key(*name))
        {
            return Err(state.fail(Reason::StorageNotFound, &format!("there is no Storage {missing_storage}")));
        }
        if state.dataset_status.root.is_none() {
            return Err(location_sync::await_listing(state));
        }
        if spec.follow.is_some() && state.dataset_status.rollback.is_some() {
            return Err(state.wait("waiting until the dataset's rollback is released".to_owned()));
        }
        if let Some((reason, message)) = version_error {
            return Err(state.fail(reason.clone(), message));
        }
        let has_cost_limit =
            spec.max_cost.is_some() || self.quotas.iter().any(|quota| quota.spec.monthly_cost.is_some());
        state.status.passes.round_time = Some(now);
        state.status.passes.estimated = !has_cost_limit && !spec.common.dry_run;
        self.targets = operation
            .targets()
            .map(|name| TargetStatus { storage: name.to_owned(), ..TargetStatus::default() })
            .collect();
        Ok(())
    }

    /// Estimates the cost of each target with dry runs. Returns `Ok` once every target has a plan and the total is
    /// within the limits. Otherwise `Err` carries the next action.
    fn estimate(&mut self, prices: &Prices<'_>, dataset: &Dataset) -> Result<(), Next> {
        // Start a dry run for each target that reads the dataset directly, and wait for them all.
        for index in 0..self.targets.len() {
            if is_unstarted(&self.targets[index]) && self.targets[index].after.is_none() {
                self.start(index, dataset, None);
            }
        }
        let running_summary = summary::message(
            self.targets.iter().filter(|target| target.operation.is_some() && !target.phase.is_final()),
        );
        let is_stranded = |target| is_unstarted(target) && self.upstream(target).is_some_and(has_failed);
        if !running_summary.is_empty() || self.targets.iter().any(is_stranded) {
            return Err(self.state.wait(format!("waiting for estimates: {running_summary}")));
        }

        self.plan_onward_targets(prices, dataset);

        // Compare the total with `maxCost` and the Quotas. A dry run ends with this result.
        let Inputs { operation, now, .. } = self.state.inputs;
        let plan = summary::plan(&self.state, &self.targets);
        let over_quota =
            || self.quotas.iter().find_map(|quota| budget::charge(quota, &budget::cost_of(&plan), now).err());
        let refusal = budget::over_limit(&plan, operation.spec.max_cost).or_else(over_quota);
        self.state.status.plan = Some(plan);
        if operation.spec.common.dry_run {
            let mut message = "planned only: nothing was copied".to_owned();
            if let Some(why) = refusal {
                message += &self.state.record_dry_run_refusal(Reason::OverBudget, why);
            }
            let failures = summary::message(self.targets.iter().filter(|target| has_failed(target)));
            return Err(if failures.is_empty() {
                self.state.finish(OperationPhase::Complete, Reason::DryRun, &message)
            } else {
                self.state.fail(Reason::Incomplete, &failures)
            });
        }

        // Reset the targets for the real copies, keeping their plans.
        for target in self.targets.iter_mut().filter(|target| !has_failed(target)) {
            let TargetStatus { storage, after, plan, .. } = std::mem::take(target);
            *target = TargetStatus { storage, after, plan, ..TargetStatus::default() };
        }
        self.state.status.passes.estimated = true;
        refusal.map_or(Ok(()), |why| Err(self.finish(OperationPhase::Failed, Reason::OverBudget, &why)))
    }

    /// Plans each target that reads another target's copy, from the estimate at the head of its chain of copies.
    fn plan_onward_targets(&mut self, prices: &Prices<'_>, dataset: &Dataset) {
        for index in 0..self.targets.len() {
            let chain = std::iter::successors(Some(&self.targets[index]), |target| self.upstream(target));
            let chain_head = chain.take(self.targets.len()).last();
            let estimate = chain_head.and_then(|chain_head| {
                Some((chain_head.storage.as_str(), part_of(self.parts, chain_head)?.status.as_ref()?))
            });
            if let Some((plan, changes)) = estimate
                .and_then(|estimate| tree::plan_onward(&self.state, prices, dataset, &self.targets[index], estimate))
            {
                self.targets[index].plan = Some(plan);
                self.targets[index].changes = changes;
            }
        }
    }

    /// The target whose copy this target reads. `None` if it reads the dataset directly.
    fn upstream(&self, target: &TargetStatus) -> Option<&TargetStatus> {
        self.targets.iter().find(|other| Some(&other.storage) == target.after.as_ref())
    }

    /// Starts the child DataMigrate of each target whose source is ready, and ends the round once all of them have
    /// ended.
    fn copy(&mut self, dataset: &Dataset) -> Next {
        for index in 0..self.targets.len() {
            let upstream = self.upstream(&self.targets[index]);
            if is_unstarted(&self.targets[index])
                && upstream.is_none_or(|upstream| upstream.phase == OperationPhase::Complete)
            {
                // Pass on the upstream copy's version, so that the part does not read the source again if it has
                // changed since.
                let version = upstream
                    .and_then(|upstream| self.state.dataset_status.version_of(upstream.root.as_ref()?))
                    .map(|version| version.number);
                self.start(index, dataset, version);
            }
        }

        // Sum up the targets in the operation's status, and wait until all have ended.
        let mut message = summary::message(&self.targets);
        self.state.status.plan = Some(summary::plan(&self.state, &self.targets));
        let inputs = self.state.inputs;
        let status = &mut self.state.status.operation;
        status.progress = summary::progress(&self.targets);
        if self.targets.iter().any(|target| !target.phase.is_final()) {
            status.begin("", message, status.started_time.unwrap_or(inputs.now));
            status.reason = Reason::Copying;
            return Next::Idle;
        }
        let failed_count = self.targets.iter().filter(|target| has_failed(target)).count();
        if failed_count > 0 {
            let message = format!("{failed_count} of {} targets failed: {message}", self.targets.len());
            return self.finish(OperationPhase::Failed, Reason::Incomplete, &message);
        }

        // All targets are complete. A move now removes the other copies, once no other migration may be reading them.
        let mode = inputs.operation.spec.mode;
        if mode == MigrateMode::Move {
            let mut running_peers = inputs.peers.iter().filter(|peer| peer.is_running).map(|peer| peer.migration);
            if let Some(peer) = running_peers.find(|peer| peer.spec.mode != MigrateMode::Sync) {
                return self
                    .state
                    .wait(format!("waits for {}, which may read the copies to remove", peer.metadata.name));
            }
            message += &self.retire_others(dataset);
        }
        let root = self.targets.first().and_then(|target| target.root.clone());
        let is_common_root = self.targets.iter().all(|target| target.root == root);
        self.state.status.root = if is_common_root { root } else { None };
        let reason = if mode.makes_new_copy() {
            Reason::Verified
        } else if self.targets.iter().any(|target| target.reason == Reason::SyncedFromCopy) {
            Reason::SyncedFromCopy
        } else {
            Reason::Synced
        };
        self.finish(OperationPhase::Complete, reason, &message)
    }

    /// Ends the round. That ends the operation too, unless it is a follower.
    fn finish(&mut self, phase: OperationPhase, reason: Reason, message: &str) -> Next {
        self.state.status.passes.ended += 1;
        self.state.status.targets.clone_from(&self.targets);
        follow::end_pass(&mut self.state, phase, reason, message)
    }

    /// For a move: schedules the removal of the copies in other Storages, provided that this round has verified a copy
    /// at one of the targets. Returns a remark for the result message.
    fn retire_others(&mut self, dataset: &Dataset) -> String {
        let is_verified = |copy: &&DatasetCopy| Some(copy.verified_time) >= self.state.status.passes.round_time;
        let homes = self.targets.iter().filter_map(|target| tree::existing(&self.state, &target.storage));
        let Some(new) =
            homes.filter(is_verified).max_by_key(|copy| self.state.dataset_status.is_current(copy)).cloned()
        else {
            return "; the other copies stay, because no target was read or written".to_owned();
        };
        let is_superseded = !self.state.dataset_status.is_current(&new);
        new_copy::retire_others(&mut self.state, dataset, &new, is_superseded)
    }

    /// Returns the part of `cost_limit` that the target at `index` may spend: its planned cost, plus a
    /// proportional part of the spare budget.
    fn cost_share(&self, index: usize, cost_limit: f64) -> f64 {
        let planned_cost =
            |target: &TargetStatus| summary::counted_plan(target).and_then(|plan| plan.cost).unwrap_or_default();
        let committed_cost = |target: &TargetStatus| {
            if target.phase.is_final() { planned_cost(target) } else { target.max_cost.unwrap_or_default() }
        };
        let remaining_budget = (cost_limit - self.targets.iter().map(committed_cost).sum::<f64>()).max(0.0);
        let unstarted_cost: f64 = self.targets.iter().filter(|target| is_unstarted(target)).map(planned_cost).sum();
        let target_cost = planned_cost(&self.targets[index]);
        // After a failure the plans are out of date: a target that was going to read a copy for free may now have to
        // pay.
        let is_replanned = self.targets[index].after.is_none()
            && self.targets.iter().any(|target| has_failed(target) && target.max_cost.is_some());
        let share = if is_replanned || unstarted_cost <= 0.0 {
            remaining_budget - (unstarted_cost - target_cost)
        } else {
            remaining_budget * (target_cost / unstarted_cost)
        };
        share.max(target_cost).min(remaining_budget)
    }

    /// Whether a cutover has made a target the dataset's source.
    fn is_source(&self, index: usize, dataset: &Dataset) -> bool {
        let Inputs { operation, storages, .. } = self.state.inputs;
        let name = &self.targets[index].storage;
        let Some((cutover, storage)) =
            dataset.cutover().filter(|cutover| cutover.storage == *name).zip(storages.get(name))
        else {
            return false;
        };
        let mut single = operation.clone();
        single.spec.to = DataEnd { storage: operation.spec.to.storages.get(index).cloned(), ..DataEnd::default() };
        location::target_uri(&single, dataset, storage).is_ok_and(|uri| cutover.source.mount_point == uri.to_string())
    }

    /// Creates the child DataMigrate for the target at `index`, which is a dry run while the round is estimating.
    /// `version` is the version of the copy that the child is to read.
    fn start(&mut self, index: usize, dataset: &Dataset, version: Option<u64>) {
        let spec = &self.state.inputs.operation.spec;
        // This comes first, because a target that has become the source is complete whether it has a route or not.
        if spec.follow.is_some() && self.is_source(index, dataset) {
            let message = "it is the dataset's source now";
            return end(&mut self.targets[index], OperationPhase::Complete, Reason::CutOver, message);
        }
        // Fail a target that has no route now. Otherwise the other targets would wait for its estimate, or for the next
        // round.
        let others_would_wait = !self.state.status.passes.estimated || spec.follow.is_some();
        if others_would_wait && let Some(why) = self.missing_route(index, dataset) {
            return end(&mut self.targets[index], OperationPhase::Failed, Reason::NoRoute, &why);
        }
        let version = if spec.version.is_empty() { version } else { version.or(self.state.status.version) };
        let part = self.new_part(index, version);
        // Mark the target as started only after `new_part`. That calls `cost_share`, which divides the cost limit among
        // the unstarted targets and must still count this one.
        self.targets[index].operation = Some(part.metadata.name.clone());
        self.targets[index].max_cost = part.spec.max_cost;
        self.changes.create.push(part);
    }

    /// Returns why a target has no route at present, if its child DataMigrate would wait for one. Returns `None` if
    /// there is a route, or if the child would fail by itself.
    fn missing_route(&self, index: usize, dataset: &Dataset) -> Option<String> {
        let Inputs { storages, clusters, .. } = self.state.inputs;
        let storage = storages.get(&self.targets[index].storage)?;
        let sources = route::sources(dataset, storages);
        let no_route = route::choose(&sources, storage, clusters, self.state.inputs.scope()).err()?;
        no_route.may_change.then(|| no_route.reasons.join("; "))
    }

    /// Builds the child DataMigrate (part) for the target at `index`, with the metadata that ties it to this operation.
    fn new_part(&self, index: usize, version: Option<u64>) -> DataMigrate {
        let operation = self.state.inputs.operation;
        let meta = &operation.metadata;
        let spec = self.spec_of_part(index, version);
        // Hash the round number and the dry-run flag, so that the parts of different rounds, and a part and its
        // estimate, get different names.
        let unique = short_hash(&format!("{} {} {}", meta.uid, self.state.status.passes.ended, spec.common.dry_run), 8);
        let mut part = DataMigrate::new(&meta.namespace, &format!("{:.48}-{}-{unique}", meta.name, index + 1), spec);
        part.metadata.inherit_creator(meta);
        location_sync::mark_part(meta, &mut part.metadata);
        if operation.spec.version.is_empty() && version.is_some() {
            part.metadata.annotations.insert(protection::UPSTREAM_VERSION.to_owned(), "true".to_owned());
        }
        part.metadata.labels.insert(TARGET_OF.to_owned(), meta.name.clone());
        if operation.spec.follow.is_some() {
            let removed = rules::recently_removed(&self.state, &self.targets[index].storage);
            part.metadata.annotations.insert(RECENTLY_REMOVED.to_owned(), removed.to_string());
        }
        part.metadata.finalizers.push(MIGRATE_FINALIZER.to_owned());
        part.metadata.owner_references.push(OwnerReference { controller: Some(true), ..operation.as_owner() });
        part
    }

    /// Whether a move must read this target's copy back. If every target has the version already, no part writes
    /// anything, and the other copies would be removed without proof that any target is intact. In that case the first
    /// target is read back to provide the proof.
    fn is_only_proof(&self, index: usize) -> bool {
        let operation = self.state.inputs.operation;
        let root =
            self.state.chosen.as_ref().map(|chosen| &chosen.version.root).or(self.state.dataset_status.root.as_ref());
        let has_version = |name| tree::existing(&self.state, name).is_some_and(|copy| Some(&copy.root) == root);
        operation.spec.mode == MigrateMode::Move && index == 0 && operation.targets().all(has_version)
    }

    /// Builds the spec of the child DataMigrate for the target at `index`. It is a dry run until the round has its
    /// estimates.
    fn spec_of_part(&self, index: usize, version: Option<u64>) -> DataMigrateSpec {
        let Inputs { operation, storages, .. } = self.state.inputs;
        let spec = &operation.spec;
        let status = &self.state.status;
        let dry_run = !status.passes.estimated;
        // There is no `..` here, so a new field does not compile until it is explicitly passed on to the parts or left
        // out.
        DataMigrateSpec {
            from: spec.from.clone(),
            to: DataEnd { storage: spec.to.storages.get(index).cloned(), ..DataEnd::default() },
            mode: if spec.mode.makes_new_copy() { MigrateMode::Copy } else { spec.mode },
            version: version.map(|number| number.to_string()).unwrap_or_default(),
            verify: if self.is_only_proof(index) { MigrateVerify::ReadBack } else { spec.verify },
            max_cost: if dry_run { None } else { spec.max_cost.map(|max| self.cost_share(index, max)) },
            max_delete: spec.max_delete,
            allow_empty: spec.allow_empty,
            allow_stale: spec.allow_stale,
            keep: spec.keep.clone(),
            keep_foreign: spec.keep_foreign,
            delete_foreign: spec.delete_foreign,
            copy: options_of_part(spec.copy),
            through: route::through_for(&spec.through, storages.get(&self.targets[index].storage)).to_owned(),
            no_delete: spec.no_delete,
            bytes_per_second: spec.bytes_per_second.map(|rate| rate.div_ceil(self.targets.len() as u64)),
            delete_before: spec.delete_before,
            take_over: spec.take_over && status.follow.as_ref().is_none_or(|follow| follow.passes == 0),
            parallelism: spec.parallelism,
            max_replace: spec.max_replace,
            storage_class: spec.storage_class.clone(),
            headers: spec.headers.clone(),
            // These fields control the whole operation, not its parts.
            follow: None,
            run_after: None,
            // These fields belong to modes that have only one target.
            repair: false,
            undo: false,
            abandon_changes: false,
            source_lost: false,
            allow_left_out: false,
            relocate_tables: false,
            old_source: false,
            read_source: false,
            deadline_seconds: None,
            // Fluid's fields, which nothing reads.
            image: String::new(),
            image_tag: String::new(),
            image_pull_policy: String::new(),
            runtime_type: String::new(),
            scheduler_name: String::new(),
            block: None,
            options: None,
            parallel_options: None,
            pod_metadata: None,
            affinity: None,
            tolerations: None,
            node_selector: None,
            resources: None,
            common: CommonSpec {
                priority: spec.common.priority,
                dry_run,
                ttl_seconds_after_finished: None,
                trigger: None,
                pause: false,
                cancel: false,
                policy: String::new(),
                schedule: String::new(),
            },
        }
    }
}
