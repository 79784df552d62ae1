//! ③⑧ DataRestore: one agent copies a snapshot out of a repository; the dataset is created or updated when it is done.

use fluvial_hub_core::clock::fresh_uid;
use fluvial_hub_core::objects::ObjectError;
use fluvial_model::backup::restore;
use fluvial_model::desired::Work;
use fluvial_model::kinds::DataRestore;
use fluvial_model::kinds::datarestore::RESTORE_FINALIZER;

use super::handler::{Handler, Plan, dataset_of};
use crate::context::PlannerContext;
use crate::informer::{InformerCache, assignments};

impl Handler for DataRestore {
    const FINALIZER: Option<&'static str> = Some(RESTORE_FINALIZER);

    async fn plan(&self, context: &PlannerContext, informer: &InformerCache) -> Result<Plan<Self>, ObjectError> {
        let dataset = dataset_of(context, self).await?;
        let assigned = assignments!(informer, &self.metadata.uid, Restore).next();
        let next = restore::step(&restore::Inputs {
            operation: self,
            dataset: dataset.as_ref().map(|stored| &stored.object),
            repository: informer.repositories.get(&self.spec.repository).map(|at| &at.value),
            storages: &informer.storages,
            clusters: &informer.clusters,
            assigned: assigned.as_ref().map(|assigned| (assigned.cluster, assigned.work)),
            report: assigned.as_ref().and_then(|assigned| assigned.report),
            now: context.clock.now(),
        });
        let mut plan =
            Plan::new(Self { status: Some(next.status), ..self.clone() }).assign(next.assignment, Work::Restore);
        plan.remove_finalizer = next.remove_finalizer;
        if let Some(mut restored) = next.dataset {
            if dataset.is_none() {
                restored.metadata.uid = fresh_uid();
            }
            plan.change.put(context, &restored, dataset.map(|stored| stored.revision))?;
        }
        Ok(plan)
    }
}
