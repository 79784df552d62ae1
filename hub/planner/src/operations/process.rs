//! ③⑧ DataProcess: the dataset is mounted in the best-ranked cluster, whose agent runs a job or a script over it.

use std::collections::{BTreeMap, BTreeSet};

use fluvial_hub_core::clock::begin;
use fluvial_hub_core::objects::{ObjectError, Stored};
use fluvial_hub_core::shares;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::datasetmount::DatasetMount;
use fluvial_kinds::kinds::data::placement::ClusterChoice;
use fluvial_kinds::kinds::fleet::cachelocation::{CacheLocation, CacheLocationSpec};
use fluvial_kinds::kinds::operations::dataprocess::DataProcess;
use fluvial_kinds::kinds::parts::operation::Operation as _;
use fluvial_kinds::kinds::parts::operation_ref::OperationKind;
use fluvial_kinds::meta::OwnerReference;
use fluvial_kinds::resource::Resource as _;
use fluvial_model::datasets::dataset_controller::cache_status;
use fluvial_model::operations::process::{self, Inputs, JobMount};
use fluvial_model::protocol::desired::Work;
use fluvial_model::protocol::report::{ProcessPhase, Report};
use fluvial_model::routing::ranking;
use fluvial_raft::store::Consistency;

use super::dependencies;
use super::handler::{Handler, Plan};
use crate::context::PlannerContext;
use crate::informer::{DatasetName, Dependent, InformerCache, Revisioned, assignments};
use crate::openlineage;

impl Handler for DataProcess {
    /// The datasets whose versions the job has pinned. They are reconciled whenever the job changes.
    fn dependent(&self) -> Option<Dependent> {
        let inputs = self.status.as_ref()?.inputs.iter();
        let names = inputs.map(|input| {
            let namespace = if input.namespace.is_empty() { &self.metadata.namespace } else { &input.namespace };
            DatasetName::new(namespace, &input.dataset)
        });
        Some(Dependent::Inputs(names.collect()))
    }

    /// Gathers a job's inputs, has the model decide its next step, and adds the writes to its mounts and datasets.
    async fn plan(&self, context: &PlannerContext, informer: &InformerCache) -> Result<Plan<Self>, ObjectError> {
        let assignment = assignments!(informer, &self.metadata.uid, Process).next();
        let report = assignment.as_ref().and_then(|assignment| assignment.report);
        let mounts = mounts_of(informer, self);
        // While an agent runs the process, no decision depends on the datasets, so they are not read. The exception is
        // a missing mount of a shared dataset, which may mean that the dataset is no longer shared.
        let is_running = assignment.is_some()
            && report.is_none_or(|report| matches!(report.phase, ProcessPhase::Waiting | ProcessPhase::Running));
        let can_skip_datasets = self.phase().is_final() || (is_running && !lacks_shared_mount(informer, self));
        let Named { stored: stored_datasets, unshared } =
            if can_skip_datasets { Named::default() } else { datasets(context, self).await? };
        let datasets: BTreeMap<_, _> =
            stored_datasets.iter().map(|(name, stored)| (name.clone(), stored.object.clone())).collect();
        // Rank the clusters by how well they can read the main dataset. This is needed only until the job is assigned.
        let dataset_to_rank = if assignment.is_none() { datasets.get(&self.main_claim().dataset) } else { None };
        let cache_clusters = datasets.iter().flat_map(|(name, dataset)| {
            informer.dataset_work.caches(&dataset.metadata).map(|cache| (name.clone(), cache.cluster.to_owned()))
        });
        let main_caches = dataset_to_rank.map(|dataset| caches(context, informer, dataset)).unwrap_or_default();
        let ranked_clusters = dataset_to_rank.map(|dataset| {
            let choice = ClusterChoice::default();
            let clusters = &informer.clusters;
            let storages = &informer.storages;
            let links = &informer.links;
            let requested = self.spec.dataset.version.as_ref().zip(dataset.status.as_ref());
            let version =
                requested.and_then(|(reference, status)| status.resolve_at(reference, context.clock.now()).ok());
            let grants = &informer.registry.grants;
            ranking::rank(&ranking::Inputs {
                dataset,
                version,
                grants,
                choice: &choice,
                clusters,
                storages,
                links,
                caches: &main_caches,
            })
        });

        // Let the model decide. The write tokens show it whether the job has written through its mounts.
        let own_mounts =
            mounts.iter().map(|entry| &entry.value).filter(|mount| mount.metadata.namespace == self.metadata.namespace);
        let tokens = if is_running { BTreeMap::new() } else { write_tokens(informer, own_mounts) };
        let mut next = process::step(&Inputs {
            operation: self,
            datasets: &datasets,
            unshared: &unshared,
            clusters: &informer.clusters,
            grants: &informer.registry.grants,
            storages: &informer.storages,
            ranked: &ranked_clusters.unwrap_or_default(),
            caches: &cache_clusters.collect(),
            write_tokens: &tokens,
            mounts: &mounts.iter().map(|entry| &entry.value).collect::<Vec<_>>(),
            assigned: assignment.as_ref().map(|assignment| (assignment.cluster, assignment.work)),
            report,
            dependency_state: dependencies::dependency_state(informer, OperationKind::DataProcess, self).as_ref(),
            now: context.clock.now(),
        });
        // The folders that the job may see are fixed when it is first assigned.
        if assignment.is_none()
            && let Some((cluster, work)) = &mut next.assignment
        {
            let storages = informer.storages.values().map(|storage| (&storage.spec.cluster, &storage.spec.uri));
            let repositories =
                informer.repositories.values().map(|entry| (&entry.value.spec.cluster, &entry.value.spec.uri));
            informer.boundary(&self.metadata).confine_job(cluster, storages.chain(repositories), work);
        }
        let mut plan =
            Plan::new(Self { status: Some(next.status), ..self.clone() }).assign(next.assignment, Work::Process);
        // Create the mounts that the step wants, and delete those that it no longer wants.
        let is_same_mount = |mount: &DatasetMount, job_mount: &JobMount| {
            mount.metadata.namespace == job_mount.namespace && mount.spec == job_mount.spec
        };
        for job_mount in
            next.mounts.iter().filter(|job_mount| !mounts.iter().any(|entry| is_same_mount(&entry.value, job_mount)))
        {
            if let Some(mount) = mount_of(context, self, job_mount, &datasets) {
                plan.change.put(context, &mount, None)?;
            }
        }
        for entry in
            mounts.iter().filter(|entry| !next.mounts.iter().any(|job_mount| is_same_mount(&entry.value, job_mount)))
        {
            plan.change.delete(entry.value.key(), entry.revision);
        }
        // A process never changes a dataset that another namespace has shared with it.
        for dataset in next.datasets.iter().filter(|dataset| dataset.metadata.namespace == self.metadata.namespace) {
            if let Some(previous) =
                stored_datasets.get(&dataset.metadata.name).filter(|previous| previous.object != *dataset)
            {
                plan.change.put(context, dataset, Some(previous.revision))?;
            }
        }
        openlineage::enqueue(context, &mut plan.change, self, &plan.operation);
        Ok(plan)
    }
}

/// The datasets that a process names, as in [`Inputs`].
#[derive(Default)]
struct Named {
    stored: BTreeMap<String, Stored<Dataset>>,
    unshared: BTreeSet<String>,
}

/// Reads the datasets that a job names. A dataset of another namespace that the job may not read, or that is missing,
/// is listed in `unshared` instead.
async fn datasets(context: &PlannerContext, process: &DataProcess) -> Result<Named, ObjectError> {
    let claims: BTreeMap<_, _> = process.all_claims().into_iter().map(|claim| (claim.dataset.clone(), claim)).collect();
    let mut named_datasets = Named::default();
    for (claimed_name, claim) in claims {
        let stored = match claim.shared() {
            Some((namespace, name)) => {
                Box::pin(shares::shared_dataset(&context.objects, &process.metadata, namespace, name)).await?
            }
            None => {
                context.objects.get::<Dataset>(&process.metadata.namespace, &claimed_name, Consistency::Stale).await?
            }
        };
        if let Some(stored) = stored {
            named_datasets.stored.insert(claimed_name, stored);
        } else if claim.shared().is_some() {
            named_datasets.unshared.insert(claimed_name);
        }
    }
    Ok(named_datasets)
}

/// The mounts of a process, in its own namespace and in those of its shared datasets.
fn mounts_of<'a>(informer: &'a InformerCache, process: &DataProcess) -> Vec<&'a Revisioned<DatasetMount>> {
    let claims = process.all_claims();
    let sharing_namespaces = claims.iter().filter_map(|claim| claim.shared().map(|(namespace, _)| namespace));
    let namespaces: BTreeSet<&str> = sharing_namespaces.chain([process.metadata.namespace.as_str()]).collect();
    // The name of the first mount is a prefix of the names of all others.
    let prefix = mount_name(process, 0);
    let mut mounts = Vec::new();
    for namespace in namespaces {
        let entries = informer.mounts.range((namespace.to_owned(), prefix.clone())..);
        let process_mounts = entries
            .take_while(|((mount_namespace, name), _)| mount_namespace == namespace && name.starts_with(&prefix));
        mounts.extend(process_mounts.map(|(_, mount)| mount));
    }
    mounts
}

/// Whether one of the process's mounts in other namespaces is missing or being deleted.
fn lacks_shared_mount(informer: &InformerCache, process: &DataProcess) -> bool {
    process.all_claims().iter().enumerate().any(|(number, claim)| {
        claim.shared().is_some_and(|(namespace, _)| {
            let mount = informer.mounts.get(&(namespace.to_owned(), mount_name(process, number)));
            mount.is_none_or(|at| at.value.metadata.deletion_timestamp.is_some())
        })
    })
}

/// Returns for each dataset a string that changes whenever something is written through one of these mounts. It joins
/// the `written` markers in the mounts' reports.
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
    let namespace = &dataset.metadata.namespace;
    let name = &dataset.metadata.name;
    let locations = informer.dataset_work.caches(&dataset.metadata).map(|cache| {
        let spec = CacheLocationSpec { dataset: name.clone(), cluster: cache.cluster.to_owned() };
        let status = cache.report.map(|report| cache_status(report, context.clock.now()));
        CacheLocation { status, ..CacheLocation::new(namespace, &format!("{name}.{}", cache.cluster), spec) }
    });
    locations.collect()
}

/// Returns the name of a job's mount with this index: `process-UID` for the first, and `process-UID-NUMBER` for the
/// others.
fn mount_name(operation: &DataProcess, number: usize) -> String {
    let name = format!("process-{}", operation.metadata.uid);
    if number == 0 { name } else { format!("{name}-{number}") }
}

/// Builds the DatasetMount for one of a job's mounts. For a mount in another namespace, returns `None` unless its
/// dataset is in `datasets`, which holds only datasets that the job's creator may still read.
fn mount_of(
    context: &PlannerContext,
    operation: &DataProcess,
    wanted: &JobMount,
    datasets: &BTreeMap<String, Dataset>,
) -> Option<DatasetMount> {
    let mut mount = DatasetMount::new(&wanted.namespace, &mount_name(operation, wanted.number), wanted.spec.clone());
    begin(&mut mount.metadata, context.clock.now());
    mount.metadata.inherit_creator(&operation.metadata);
    mount.metadata.owner_references = vec![OwnerReference { controller: Some(true), ..operation.as_owner() }];
    if wanted.namespace != operation.metadata.namespace {
        let dataset = datasets.get(&format!("{}/{}", wanted.namespace, wanted.spec.dataset))?;
        // With its dataset as an owner, the mount never shows a later dataset of the same name.
        mount.metadata.owner_references.push(dataset.as_owner());
        shares::mark_for_job(&mut mount.metadata, &operation.metadata);
    }
    Some(mount)
}
