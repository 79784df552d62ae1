//! ③⑧ DataProcess: the dataset is mounted in the best-ranked cluster, whose agent runs a job or a script over it.

use std::collections::{BTreeMap, BTreeSet};

use fluvial_hub_core::clock::begin;
use fluvial_hub_core::objects::{ObjectError, Stored};
use fluvial_model::datasets::dataset_controller::cache_status;
use fluvial_model::kinds::cachelocation::CacheLocationSpec;
use fluvial_model::kinds::{
    CacheLocation, ClusterChoice, DataProcess, Dataset, DatasetMount, DatasetMountSpec, Operation as _, OperationKind,
};
use fluvial_model::meta::OwnerReference;
use fluvial_model::operations::process::{self, Inputs};
use fluvial_model::protocol::desired::Work;
use fluvial_model::protocol::report::{ProcessPhase, Report};
use fluvial_model::resource::Resource as _;
use fluvial_model::routing::ranking;
use fluvial_raft::Consistency;

use super::dependencies;
use super::handler::{Handler, Plan};
use crate::context::PlannerContext;
use crate::informer::{DatasetName, Dependent, InformerCache, assignments};
use crate::openlineage;

impl Handler for DataProcess {
    fn dependent(&self) -> Option<Dependent> {
        let inputs = self.status.as_ref()?.inputs.iter();
        Some(Dependent::Inputs(
            inputs.map(|input| DatasetName::new(&self.metadata.namespace, &input.dataset)).collect(),
        ))
    }

    async fn plan(&self, context: &PlannerContext, informer: &InformerCache) -> Result<Plan<Self>, ObjectError> {
        let assigned = assignments!(informer, &self.metadata.uid, Process).next();
        let report = assigned.as_ref().and_then(|assigned| assigned.report);
        // While an agent runs the process, no decision depends on the datasets, so they are not read.
        let is_running = assigned.is_some()
            && report.is_none_or(|it| matches!(it.phase, ProcessPhase::Waiting | ProcessPhase::Running));
        let stored =
            if is_running || self.phase().is_final() { BTreeMap::new() } else { datasets(context, self).await? };
        let datasets: BTreeMap<_, _> = stored.iter().map(|(name, it)| (name.clone(), it.object.clone())).collect();
        let dataset = if assigned.is_none() { datasets.get(&self.spec.dataset.name) } else { None };
        let cached = datasets.iter().flat_map(|(name, dataset)| {
            informer.dataset_work.caches(&dataset.metadata).map(|cache| (name.clone(), cache.cluster.to_owned()))
        });
        let caches = dataset.map(|dataset| caches(context, informer, dataset)).unwrap_or_default();
        let ranked = dataset.map(|dataset| {
            let choice = ClusterChoice::default();
            let (clusters, storages, links) = (&informer.clusters, &informer.storages, &informer.links);
            let named = self.spec.dataset.version.as_ref().zip(dataset.status.as_ref());
            let version = named.and_then(|(reference, status)| status.resolve_at(reference, context.clock.now()).ok());
            let grants = &informer.registry.grants;
            ranking::rank(&ranking::Inputs {
                dataset,
                version,
                grants,
                choice: &choice,
                clusters,
                storages,
                links,
                caches: &caches,
            })
        });
        let prefix = mount_name(self, 0);
        let from = informer.mounts.range((self.metadata.namespace.clone(), prefix.clone())..);
        let mounts: Vec<_> = from.take_while(|((_, name), _)| name.starts_with(&prefix)).map(|(_, at)| at).collect();
        let tokens =
            if is_running { BTreeMap::new() } else { write_tokens(informer, mounts.iter().map(|at| &at.value)) };
        let mut next = process::step(&Inputs {
            operation: self,
            datasets: &datasets,
            clusters: &informer.clusters,
            grants: &informer.registry.grants,
            storages: &informer.storages,
            ranked: &ranked.unwrap_or_default(),
            caches: &cached.collect(),
            write_tokens: &tokens,
            mounts: &mounts.iter().map(|at| &at.value).collect::<Vec<_>>(),
            assigned: assigned.as_ref().map(|assigned| (assigned.cluster, assigned.work)),
            report,
            dependency_state: dependencies::dependency_state(informer, OperationKind::DataProcess, self).as_ref(),
            now: context.clock.now(),
        });
        if assigned.is_none()
            && let Some((cluster, work)) = &mut next.assignment
        {
            let storages = informer.storages.values().map(|it| (&it.spec.cluster, &it.spec.uri));
            let repositories = informer.repositories.values().map(|at| (&at.value.spec.cluster, &at.value.spec.uri));
            informer.boundary(&self.metadata).confine_job(cluster, storages.chain(repositories), work);
        }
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
        for dataset in &next.datasets {
            if let Some(before) = stored.get(&dataset.metadata.name).filter(|before| before.object != *dataset) {
                plan.change.put(context, dataset, Some(before.revision))?;
            }
        }
        openlineage::enqueue(context, &mut plan.change, self, &plan.operation);
        Ok(plan)
    }
}

/// Reads the datasets that a process names.
async fn datasets(
    context: &PlannerContext,
    process: &DataProcess,
) -> Result<BTreeMap<String, Stored<Dataset>>, ObjectError> {
    let claimed = process.spec.claims().into_iter().map(|claim| claim.dataset);
    let names: BTreeSet<String> = claimed.chain([process.spec.dataset.name.clone()]).collect();
    let mut found = BTreeMap::new();
    for name in names {
        let stored = context.objects.get::<Dataset>(&process.metadata.namespace, &name, Consistency::Stale).await?;
        found.extend(stored.map(|stored| (name, stored)));
    }
    Ok(found)
}

/// For each dataset, a token that changes with every write through these mounts.
fn write_tokens<'a>(
    informer: &InformerCache,
    mounts: impl Iterator<Item = &'a DatasetMount>,
) -> BTreeMap<String, String> {
    let mut tokens = BTreeMap::<String, String>::new();
    for mount in mounts {
        let dataset = DatasetName::new(&mount.metadata.namespace, &mount.spec.dataset);
        let own = informer.dataset_work.of(dataset.as_str()).filter(|(_, id, _)| id.ends_with(&mount.metadata.uid));
        for stored in own.filter_map(|(.., work)| work.report.as_deref()) {
            if let Report::Mount(report) = &stored.report {
                tokens.entry(mount.spec.dataset.clone()).or_default().push_str(&report.written);
            }
        }
    }
    tokens
}

/// Where the dataset is cached, and how much of it each cache holds.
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
