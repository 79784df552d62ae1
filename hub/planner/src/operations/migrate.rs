//! ③⑧ DataMigrate: one agent copies a dataset, through a relay if necessary; the copy enters the catalog when
//! it is verified.

use fluvial_hub_core::objects::{ObjectError, Stored};
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::operations::datamigrate::{DataMigrate, MIGRATE_FINALIZER, MigrateMode, TARGET_OF};
use fluvial_kinds::kinds::parts::operation::Operation as _;
use fluvial_kinds::kinds::parts::operation_ref::{OperationKind, OperationPhase};
use fluvial_model::datasets::dataset_controller::{hold, record_migration_end};
use fluvial_model::operations::migration::{self, Inputs, ReportedWatch, external, follow, order};
use fluvial_model::protocol::desired::Work;
use fluvial_model::protocol::report::Report;
use fluvial_model::routing::bandwidth;
use jiff::Timestamp;

use super::handler::{Handler, Plan, dataset_of};
use super::{allowance, dependencies, fan_out};
use crate::apply::Change;
use crate::context::PlannerContext;
use crate::informer::{DatasetName, Dependent, InformerCache, Slots, assignments};
use crate::registry;

impl Handler for DataMigrate {
    const FINALIZER: Option<&'static str> = Some(MIGRATE_FINALIZER);

    /// Gathers a migration's inputs, has the model decide its next step, and applies the namespace's quota and grants
    /// to the resulting work.
    async fn plan(&self, context: &PlannerContext, informer: &InformerCache) -> Result<Plan<Self>, ObjectError> {
        let dataset = dataset_of(context, self).await?;
        let assignment = assignments!(informer, &self.metadata.uid, Migrate).next();
        let (namespace, name) = self.dataset().unwrap_or_default();
        let dataset_name = DatasetName::new(namespace, name);
        // Only a cutover changes the source from which mounts and volumes read.
        let (mounts, volumes) = if self.spec.mode == MigrateMode::Cutover {
            (
                informer.mounts_of(&dataset_name).map(|entry| &entry.value).collect(),
                volume_clusters(informer, &dataset_name),
            )
        } else {
            (Vec::new(), Vec::new())
        };
        let due = due_migrations(informer, &dataset_name);
        let peers: Vec<_> =
            due.iter().copied().filter(|peer| peer.migration.metadata.uid != self.metadata.uid).collect();
        let dependency_state = dependencies::dependency_state(informer, OperationKind::DataMigrate, self);
        let watches = if self.follows() { watches(informer, &dataset_name) } else { Vec::new() };
        let inputs = Inputs {
            operation: self,
            dataset: dataset.as_ref().map(|stored| &stored.object),
            storages: &informer.storages,
            clusters: &informer.clusters,
            mounts: &mounts,
            volumes: &volumes,
            links: &informer.links,
            earlier: order::earlier(self, &due),
            peers: &peers,
            assigned: assignment.as_ref().map(|assignment| (assignment.cluster, assignment.work)),
            report: assignment.as_ref().and_then(|assignment| assignment.report),
            served: assignments!(informer, &self.metadata.uid, Serve).find_map(|relay| relay.report),
            watches: &watches,
            dependency_state: dependency_state.as_ref(),
            registry: &informer.registry,
            now: context.clock.now(),
        };
        let (mut next, change) = if self.fans_out() {
            fan_out::step(context, &inputs).await?
        } else {
            (step(context, informer, &inputs).await?, Change::default())
        };
        // Limit the copy to the bytes that the storage quota allows. A verification is exempt, because a full quota
        // must not keep a copy from being repaired.
        let quota_storage = if self.spec.mode == MigrateMode::Verify { None } else { self.target() };
        if let Some(((_, work), quota_storage)) = next.assignment.as_mut().zip(quota_storage) {
            let dataset_status = inputs.dataset.and_then(|dataset| dataset.status.as_ref());
            allowance::update(informer, work, quota_storage, dataset_status, &mut next.status.operation);
        }
        // Restrict the work to the folders that the namespace is granted.
        if let Some((cluster, work)) = &mut next.assignment {
            informer.boundary(&self.metadata).confine_pass(self, inputs.dataset, cluster, work);
            // A relay reads the sources on the copy's behalf, so it gets the same limits on folders.
            next.serving.iter_mut().for_each(|(_, relay)| relay.sources.clone_from(&work.sources));
        }
        let plan = Plan::new(Self { status: Some(next.status), ..self.clone() })
            .assign(next.assignment, Work::Migrate)
            .assign(next.serving, Work::Serve);
        let mut plan = Plan { change, cost: next.charge, remove_finalizer: next.remove_finalizer, ..plan };
        // The dataset's status is written in the same transaction as the operation's, so that the two always agree.
        let Some(Stored { object: mut dataset, revision }) = dataset else { return Ok(plan) };
        let previous_status = dataset.status.clone();
        if let Some(status) = next.dataset.or_else(|| external::arrived(&plan.operation, self.phase(), &dataset)) {
            dataset.status = Some(status);
        }
        let has_ended = plan.operation.phase().is_final() && !self.phase().is_final();
        if has_ended && let Some(status) = &mut dataset.status {
            record_migration_end(status, &self.metadata.name, dataset.metadata.generation);
        }
        if dataset.status != previous_status {
            plan.change.put(context, &dataset, Some(revision))?;
            let had_cutover = previous_status.as_ref().and_then(|status| status.cutover.as_deref());
            let cutover = dataset.cutover().filter(|cutover| had_cutover.is_none_or(|had| had.time != cutover.time));
            if let Some(storage) = cutover.and_then(|cutover| informer.storages.get(&cutover.storage)) {
                end_schedules(context, informer, &dataset, storage, &mut plan.change)?;
            }
        }
        Ok(plan)
    }

    /// A migration takes a concurrency slot in its executing cluster and on each Link of its route. One with several
    /// targets takes none, because its child migrations take their own.
    fn slots(&self) -> Slots {
        match self.status.as_ref().and_then(|status| status.plan.as_ref()) {
            Some(plan) if !self.fans_out() => Slots { clusters: vec![plan.executor.clone()], route: plan.hops() },
            _ => Slots::default(),
        }
    }

    fn dependent(&self) -> Option<Dependent> {
        self.dataset().map(|(namespace, name)| Dependent::Dataset(DatasetName::new(namespace, name)))
    }

    /// Whether the migration fails when its dataset is deleted. Only one that is already making a new copy goes on.
    ///
    /// Work on an existing copy must stop, because it replaces and removes files that a later dataset may use as its
    /// source.
    fn ends_with_dataset(&self, has_work: bool) -> bool {
        !has_work || !self.spec.mode.makes_new_copy()
    }

    fn update_while_paused(&mut self, now: Timestamp) {
        if self.follows()
            && let Some(mut status) = self.status.clone()
        {
            follow::update_while_paused(self, &mut status, now);
            self.status = Some(status);
        }
    }

    /// Returns why the migration must pause, if it must: its parent migration with several targets is paused, or it has
    /// started and a Link on its route is closed.
    fn pause_reason(&self, informer: &InformerCache, now: Timestamp) -> Option<String> {
        if self.metadata.labels.contains_key(TARGET_OF) {
            let owners =
                self.metadata.owner_references.iter().filter_map(|owner| informer.operations.key_of(&owner.uid));
            let mut parents = owners.filter_map(|(_, name)| informer.operations.get::<Self>(name));
            if let Some(parent) = parents.find(|parent| parent.value.is_pause_requested()) {
                return Some(format!("it resumes with {}", parent.value.metadata.name));
            }
        }
        if !matches!(self.phase(), OperationPhase::Executing | OperationPhase::Paused) {
            return None;
        }
        bandwidth::closed(&informer.links, &informer.clusters, &self.slots().route, now)
    }
}

/// Decides the migration's next step. If the step begins a pass, loads the sources and copies near the target and
/// decides again, so that the model can check them for overlaps.
async fn step(
    context: &PlannerContext,
    informer: &InformerCache,
    inputs: &Inputs<'_>,
) -> Result<migration::Plan, ObjectError> {
    let next = migration::step(inputs);
    let running_pass = inputs.assigned.map(|(_, work)| work.pass_number);
    let new_pass = next
        .assignment
        .as_ref()
        .filter(|(_, work)| work.preconditions.is_some() && Some(work.pass_number) != running_pass);
    let Some(place) = new_pass.and_then(|(cluster, work)| work.target.place(cluster)) else { return Ok(next) };
    let registry = registry::around(context, informer, vec![place]).await?;
    Ok(migration::step(&Inputs { registry: &registry, ..*inputs }))
}

/// Cancels the schedules that sync to the copy in `storage`, which has just become the dataset's source.
fn end_schedules(
    context: &PlannerContext,
    informer: &InformerCache,
    dataset: &Dataset,
    storage: &Storage,
    change: &mut Change,
) -> Result<(), ObjectError> {
    // Between its runs a schedule has a final phase, so the index by dataset lacks it.
    for (_, cached) in informer.operations.iter() {
        if let Some(schedule) = cached.typed::<DataMigrate>()
            && !schedule.value.is_cancelled()
            && migration::is_ended_by_cutover(schedule.value, dataset, storage)
        {
            change.cancel(context, schedule.value, schedule.revision)?;
        }
    }
    Ok(())
}

/// Collects the agents' reports on the assignments that watch or poll the dataset's sources for changes.
fn watches<'a>(informer: &'a InformerCache, dataset: &'a DatasetName) -> Vec<ReportedWatch<'a>> {
    let reports = informer.dataset_work.of(dataset.as_str()).filter_map(|(cluster, id, piece)| {
        let stored = piece.assigned.as_ref().and(piece.report.as_deref())?;
        if let Report::Watch(report) = &stored.report { Some(ReportedWatch { cluster, id, report }) } else { None }
    });
    reports.collect()
}

/// The clusters whose pods may have the dataset as a volume.
fn volume_clusters<'a>(informer: &'a InformerCache, dataset: &'a DatasetName) -> Vec<&'a str> {
    let caches = informer.dataset_work.of(dataset.as_str()).filter(|(cluster, id, piece)| {
        let report = piece.report.as_deref().map(|stored| &stored.report);
        id.starts_with("cache/")
            && informer.clusters.get(*cluster).is_some_and(|cluster| hold::has_volumes(cluster, report))
    });
    caches.map(|(cluster, ..)| cluster).collect()
}

/// The unfinished migrations of a dataset whose dependencies are met, each with whether it has a pass under way.
fn due_migrations<'a>(informer: &'a InformerCache, dataset: &DatasetName) -> Vec<order::Peer<'a>> {
    let is_running =
        |uid: &str| informer.work_of(uid).next().is_some() || informer.operations.starting.contains_key(uid);
    let all = informer.migrations_of(dataset).into_iter();
    let due = all.filter(|other| dependencies::is_due(informer, OperationKind::DataMigrate, *other));
    due.map(|other| order::Peer { migration: other, is_running: is_running(&other.metadata.uid) }).collect()
}
