//! ③⑧ DataProcess: the dataset is mounted in the best-ranked cluster, whose agent runs a job or a script over it.

use std::collections::BTreeSet;

use fluvial_hub_core::clock::begin;
use fluvial_hub_core::objects::{ObjectError, Stored};
use fluvial_model::dataset_controller::{cache_status, writes};
use fluvial_model::desired::Work;
use fluvial_model::job::{self, Inputs};
use fluvial_model::kinds::cachelocation::CacheLocationSpec;
use fluvial_model::kinds::{
    CacheLocation, ClusterChoice, DataProcess, Dataset, DatasetMount, DatasetMountSpec, Operation as _, OperationKind,
};
use fluvial_model::meta::OwnerReference;
use fluvial_model::ranking;
use fluvial_model::resource::Resource as _;
use fluvial_raft::Consistency;

use super::dependencies;
use super::handler::{Handler, Plan, dataset_of};
use crate::apply::Change;
use crate::context::PlannerContext;
use crate::informer::{DatasetName, Dependent, InformerCache, assignments};

impl Handler for DataProcess {
    fn dependent(&self) -> Option<Dependent> {
        let inputs = self.status.as_ref()?.inputs.iter();
        Some(Dependent::Inputs(
            inputs.map(|input| DatasetName::new(&self.metadata.namespace, &input.dataset)).collect(),
        ))
    }

    async fn plan(&self, context: &PlannerContext, informer: &InformerCache) -> Result<Plan<Self>, ObjectError> {
        let assigned = assignments!(informer, &self.metadata.uid, Process).next();
        // Once an agent has the work, nothing depends on the dataset any more.
        let dataset =
            if assigned.is_none() && !self.phase().is_final() { dataset_of(context, self).await? } else { None };
        let dataset = dataset.as_ref().map(|stored| &stored.object);
        let caches = dataset.map(|dataset| caches(context, informer, dataset)).unwrap_or_default();
        let ranked = dataset.map(|dataset| {
            let choice = ClusterChoice::default();
            let (clusters, storages, links) = (&informer.clusters, &informer.storages, &informer.links);
            ranking::rank(&ranking::Inputs { dataset, choice: &choice, clusters, storages, links, caches: &caches })
        });
        let prefix = mount_name(self, 0);
        let from = informer.mounts.range((self.metadata.namespace.clone(), prefix.clone())..);
        let mounts: Vec<_> = from.take_while(|((_, name), _)| name.starts_with(&prefix)).map(|(_, at)| at).collect();
        let next = job::step(&Inputs {
            operation: self,
            dataset,
            clusters: &informer.clusters,
            ranked: &ranked.unwrap_or_default(),
            caches: &caches.iter().map(|cache| cache.spec.cluster.clone()).collect(),
            mounts: &mounts.iter().map(|at| &at.value).collect::<Vec<_>>(),
            assigned: assigned.as_ref().map(|assigned| (assigned.cluster, assigned.work)),
            report: assigned.as_ref().and_then(|assigned| assigned.report),
            dependency_state: dependencies::dependency_state(informer, OperationKind::DataProcess, self).as_ref(),
            now: context.clock.now(),
        });
        let mut plan =
            Plan::new(Self { status: Some(next.status), ..self.clone() }).assign(next.assignment, Work::Process);
        for (number, spec) in next.mounts.iter().enumerate() {
            if !mounts.iter().any(|at| at.value.spec == *spec) {
                plan.change.put(context, &mount_of(context, self, number, spec.clone()), None)?;
            }
        }
        for at in mounts.iter().filter(|at| !next.mounts.contains(&at.value.spec)) {
            plan.change.delete(at.value.key(), at.revision);
        }
        if assigned.is_some() && plan.operation.phase().is_final() && !self.phase().is_final() {
            record_writes(context, self, &mut plan.change).await?;
        }
        Ok(plan)
    }
}

/// Requests a scan of the datasets that a finished process could write to.
async fn record_writes(
    context: &PlannerContext,
    process: &DataProcess,
    change: &mut Change,
) -> Result<(), ObjectError> {
    let claimed = process.spec.claims().into_iter().filter(|claim| !claim.read_only).map(|claim| claim.dataset);
    let names: BTreeSet<String> = claimed.chain([process.spec.dataset.name.clone()]).collect();
    for name in names {
        let stored = context.objects.get::<Dataset>(&process.metadata.namespace, &name, Consistency::Stale).await?;
        if let Some(Stored { object: mut dataset, revision }) = stored
            && writes::record_process_end(&mut dataset)
        {
            change.put(context, &dataset, Some(revision))?;
        }
    }
    Ok(())
}

/// Where the dataset is cached, and how much of it.
fn caches(context: &PlannerContext, informer: &InformerCache, dataset: &Dataset) -> Vec<CacheLocation> {
    let (namespace, name) = (&dataset.metadata.namespace, &dataset.metadata.name);
    let locations = informer.dataset_work.caches(&dataset.metadata).map(|cache| {
        let spec = CacheLocationSpec { dataset: name.clone(), cluster: cache.cluster.to_owned() };
        let status = cache.report.map(|report| cache_status(report, context.clock.now()));
        CacheLocation { status, ..CacheLocation::new(namespace, &format!("{name}.{}", cache.cluster), spec) }
    });
    locations.collect()
}

/// The unique name of a process's mount.
fn mount_name(operation: &DataProcess, number: usize) -> String {
    let name = format!("process-{}", operation.metadata.uid);
    if number == 0 { name } else { format!("{name}-{number}") }
}

fn mount_of(context: &PlannerContext, operation: &DataProcess, number: usize, spec: DatasetMountSpec) -> DatasetMount {
    let mut mount = DatasetMount::new(&operation.metadata.namespace, &mount_name(operation, number), spec);
    begin(&mut mount.metadata, context.clock.now());
    mount.metadata.inherit_creator(&operation.metadata);
    mount.metadata.owner_references = vec![OwnerReference { controller: Some(true), ..operation.as_owner() }];
    mount
}
