//! ③⑧ DataRestore: one agent copies a snapshot out of a repository; the dataset is created or updated when it is done.

use fluvial_base::storage::place::Place;
use fluvial_hub_core::clock::fresh_uid;
use fluvial_hub_core::namespaces::incarnation;
use fluvial_hub_core::objects::ObjectError;
use fluvial_hub_core::quota;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::operations::datarestore::{DataRestore, RESTORE_FINALIZER};
use fluvial_kinds::resource::Resource as _;
use fluvial_model::operations::backup::{repository, restore};
use fluvial_model::protocol::desired::Work;

use super::allowance;
use super::handler::{Handler, Plan, dataset_of};
use crate::context::PlannerContext;
use crate::informer::{InformerCache, assignments};
use crate::registry;

impl Handler for DataRestore {
    const FINALIZER: Option<&'static str> = Some(RESTORE_FINALIZER);

    /// Gathers a restore's inputs, has the model decide its next step, and applies the namespace's quotas and grants.
    /// Writes the restored dataset if the step produces one.
    async fn plan(&self, context: &PlannerContext, informer: &InformerCache) -> Result<Plan<Self>, ObjectError> {
        let dataset = dataset_of(context, self).await?;
        let assignment = assignments!(informer, &self.metadata.uid, Restore).next();
        let inputs = restore::Inputs {
            operation: self,
            dataset: dataset.as_ref().map(|stored| &stored.object),
            repository: informer.repositories.get(&self.spec.repository).map(|entry| &entry.value),
            storages: &informer.storages,
            clusters: &informer.clusters,
            assigned: assignment.as_ref().map(|assignment| (assignment.cluster, assignment.work)),
            report: assignment.as_ref().and_then(|assignment| assignment.report),
            registry: &informer.registry,
            now: context.clock.now(),
        };
        let mut next = restore::step(&inputs);
        let target_cluster = match &self.spec.directory {
            Some(directory) if self.spec.storage.is_empty() => Some(&directory.cluster),
            _ => informer.storages.get(&self.spec.storage).map(|storage| &storage.spec.cluster),
        };
        // Once the step has chosen the target's URI, load the sources and copies near it and decide again, so that the
        // model can check for overlaps.
        let is_target_new = self.status.as_ref().is_none_or(|status| status.uri.is_empty());
        if is_target_new
            && let Some(place) = target_cluster.and_then(|target_cluster| Place::new(&next.status.uri, target_cluster))
        {
            let registry = registry::around(context, informer, vec![place]).await?;
            next = restore::step(&restore::Inputs { registry: &registry, ..inputs });
        }
        let mut quota_compares = Vec::new();
        let mut quota_ops = Vec::new();
        let begins_storage_restore = self.spec.directory.is_none() && assignment.is_none() && next.assignment.is_some();
        // Check the quota on the number of datasets. A new dataset is counted only when it is created. The same check
        // runs when the restore begins, merely to avoid a futile copy.
        if dataset.is_none() && (begins_storage_restore || next.dataset.is_some()) {
            match quota::admit(&context.objects, &Dataset::INFO, &self.metadata.namespace, &self.spec.dataset).await? {
                Err(message) => next = restore::over_quota(&inputs, message),
                Ok(_) if begins_storage_restore => {}
                Ok(quota_update) => (quota_compares, quota_ops) = quota_update,
            }
        }
        // Only a restore into a Storage counts against the namespace's quota of stored bytes.
        if self.spec.directory.is_none()
            && let Some((_, work)) = &mut next.assignment
        {
            allowance::update(informer, &mut work.copy, &self.spec.storage, None, &mut next.status.operation);
        }
        // Record the uid and creation time of each allowed namespace, so that the agent can tell its snapshots from
        // those of another namespace with the same name. Drop the namespaces that do not exist.
        if assignment.is_none()
            && let Some((_, work)) = &mut next.assignment
            && let Some(names) = &mut work.namespaces
        {
            for name in &*names {
                let current = incarnation(&context.objects, name).await?;
                work.incarnations.extend(current.map(|current| (name.clone(), current)));
            }
            names.retain(|name| work.incarnations.contains_key(name));
        }
        // A directory is a path that the user has named, so the agent must stay within the granted folders.
        if self.spec.directory.is_some()
            && let Some((target_cluster, work)) = &mut next.assignment
            && !work.copy.cancel
        {
            informer.boundary(&self.metadata).confine(target_cluster, &mut work.copy.target);
        }
        // Only the step that ends the work marks the repository, so that an old failure does not outlast a repair.
        let damaged =
            informer.repositories.get(&self.spec.repository).filter(|_| assignment.is_some()).and_then(|entry| {
                Some((
                    repository::damaged_for_restore(&entry.value, &next.status.operation, inputs.now)?,
                    entry.revision,
                ))
            });
        let mut plan =
            Plan::new(Self { status: Some(next.status), ..self.clone() }).assign(next.assignment, Work::Restore);
        plan.change.txn.compares = quota_compares;
        plan.change.txn.ops = quota_ops;
        plan.remove_finalizer = next.remove_finalizer;
        if let Some((damaged, revision)) = damaged {
            plan.change.put(context, &damaged, Some(revision))?;
        }
        if let Some(mut restored_dataset) = next.dataset {
            if dataset.is_none() {
                restored_dataset.metadata.uid = fresh_uid();
            }
            plan.change.put(context, &restored_dataset, dataset.map(|stored| stored.revision))?;
        }
        Ok(plan)
    }
}
