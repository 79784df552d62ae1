//! ③⑧ DataBackup: one agent writes a snapshot of a dataset into a repository.

use fluvial_hub_core::namespaces::incarnation;
use fluvial_hub_core::objects::ObjectError;
use fluvial_kinds::kinds::data::placement::Placement;
use fluvial_kinds::kinds::operations::databackup::DataBackup;
use fluvial_kinds::kinds::parts::operation_ref::OperationKind;
use fluvial_model::operations::backup;
use fluvial_model::protocol::desired::Work;

use super::dependencies;
use super::handler::{Handler, Plan, dataset_of};
use crate::context::PlannerContext;
use crate::informer::{Dependent, InformerCache, assignments};

impl Handler for DataBackup {
    /// Gathers a backup's inputs, and has the model decide its next status and assignment.
    async fn plan(&self, context: &PlannerContext, informer: &InformerCache) -> Result<Plan<Self>, ObjectError> {
        let dataset = dataset_of(context, self).await?;
        let assigned = assignments!(informer, &self.metadata.uid, Backup).next();
        let names_dataset = |placement: &&Placement| {
            placement.metadata.namespace == self.metadata.namespace
                && placement.spec.datasets.names.contains(&self.spec.dataset)
        };
        let placements: Vec<_> =
            informer.placements.values().map(|cached| &cached.value).filter(names_dataset).collect();
        let mut step = backup::step(&backup::Inputs {
            operation: self,
            dataset: dataset.as_ref().map(|stored| &stored.object),
            repository: informer.repositories.get(&self.spec.repository).map(|cached| &cached.value),
            storages: &informer.storages,
            clusters: &informer.clusters,
            grants: &informer.registry.grants,
            placements: &placements,
            assigned: assigned.as_ref().map(|assigned| (assigned.cluster, assigned.work)),
            report: assigned.as_ref().and_then(|assigned| assigned.report),
            dependency_state: dependencies::dependency_state(informer, OperationKind::DataBackup, self).as_ref(),
            now: context.clock.now(),
        });

        // New work records the namespace's uid and creation time, since a later namespace may have the same name.
        if assigned.is_none()
            && let Some((_, work)) = &mut step.assignment
        {
            work.incarnation = incarnation(&context.objects, &self.metadata.namespace).await?.map(Box::new);
        }
        // Restrict the sources to what the namespace is granted.
        if let Some(((cluster, work), stored)) = step.assignment.as_mut().zip(dataset.as_ref()) {
            informer.boundary(&self.metadata).confine_sources(&stored.object, cluster, &mut work.sources);
        }
        let mut plan =
            Plan::new(Self { status: Some(step.status), ..self.clone() }).assign(step.assignment, Work::Backup);
        // Write the dataset's new status, if the step has one, in the same transaction.
        if let Some((status, mut stored)) = step.dataset.zip(dataset) {
            stored.object.status = Some(status);
            plan.change.put(context, &stored.object, Some(stored.revision))?;
        }
        Ok(plan)
    }

    fn dependent(&self) -> Option<Dependent> {
        Some(Dependent::Repository(self.spec.repository.clone()))
    }
}
