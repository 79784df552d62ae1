//! ③ Cutovers while the dataset is mounted: which writers have not paused yet, and which mounts would break if the
//! sources changed.
//!
//! A *hold* is a cutover's request that all mounts and volumes pause their writes.
//!
//! Invariant: a mount never ends a hold by itself. The assignment that ends the hold also says where to write from then
//! on.

use std::collections::BTreeMap;
use std::path::Path;

use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::datasetmount::{DatasetMount, DatasetMountPhase};
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::kinds::operations::datamigrate::DataMigrate;
use fluvial_kinds::kinds::parts::operation::Operation as _;
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;
use fluvial_kinds::sources::loans::Access;

use super::caching::writes::{self, Refusal, WriteAccess};
use super::context::{Inputs, Plan, WorkById, report};
use crate::engines::{self, EngineMount};
use crate::protocol::desired::{JOB_MOUNTS, Work};
use crate::protocol::report::Report;
use crate::routing::route::{self};
use crate::tenancy::lending;

/// The most writers that the status names.
const NAMED: usize = 5;
const CANNOT_BE_HELD: &str =
    "which cannot be held (stop the writers, and make the dataset ReadOnlyMany for the cutover)";

/// Whether an unfinished operation may keep the dataset's writers paused.
pub fn is_active(operation: &DataMigrate) -> bool {
    operation.phase() != OperationPhase::Paused
        && !operation.spec.common.cancel
        && operation.metadata.deletion_timestamp.is_none()
}

/// Whether a cutover must first pause the dataset's writers, because it may have some. A mount can still be writing
/// after the dataset was made read-only.
pub(crate) fn is_needed(dataset: &Dataset, mounts: &[&DatasetMount]) -> bool {
    writes::access(&dataset.spec.access_modes) != WriteAccess::None || mounts.iter().copied().any(is_writing)
}

/// Whether a mount reports that it is mounted read-write.
fn is_writing(mount: &DatasetMount) -> bool {
    mount.status.as_ref().is_some_and(|status| status.mode == "read-write")
}

/// Whether pod volumes may be using a cluster's cache. `report` is that cache's report.
pub fn has_volumes(cluster: &Cluster, report: Option<&Report>) -> bool {
    cluster.status.as_ref().is_some_and(|status| status.platform == "kubernetes")
        || matches!(report, Some(Report::Cache(cache)) if !cache.written.is_empty())
}

/// Records in `status.write_hold`, a cutover's request to pause all writes, which writers have not paused yet. Once
/// none is left, sets the time of confirmation.
pub(super) fn confirm(inputs: &Inputs<'_>, next: &mut Plan) {
    let Some(hold) = &mut next.status.write_hold else { return };
    let mut unpaused_writers = Vec::new();
    for (cluster_name, WorkById(work)) in &next.assignments {
        let cluster = inputs.clusters.get(cluster_name);
        let work_report = report(inputs, cluster_name, work);
        let reason_for_wait = || {
            cluster
                .and_then(Cluster::upgrade_advice)
                .unwrap_or_else(|| "a file is open for writing, or there is no answer".to_owned())
        };
        match work {
            Work::Engine(engine) if engine.writable => {
                unpaused_writers.push(format!("{} in cluster {cluster_name}, {CANNOT_BE_HELD}", engine.engine))
            }
            Work::Cache(cache) if cluster.is_some_and(|cluster| has_volumes(cluster, work_report)) => {
                let writers =
                    if let Some(Report::Cache(report)) = work_report { report.writers.as_deref() } else { None };
                let has_writer = cache.hold.is_some() || writers.is_some();
                hold.has_writers |= has_writer;
                if has_writer && writers.and_then(|writers| writers.held.as_ref()) != Some(&hold.id) {
                    let node =
                        writers.and_then(|writers| writers.waiting_for.as_ref()).map(|node| format!(" on node {node}"));
                    unpaused_writers.push(format!(
                        "the pod volumes{} in cluster {cluster_name} ({})",
                        node.unwrap_or_default(),
                        reason_for_wait()
                    ));
                }
            }
            Work::Mount(mount) => {
                let mount_report = if let Some(Report::Mount(report)) = work_report { Some(report) } else { None };
                let has_writer = mount.hold.is_some() || mount_report.is_some_and(|report| report.writable);
                hold.has_writers |= has_writer;
                if has_writer && mount_report.and_then(|report| report.held.as_ref()) != Some(&hold.id) {
                    unpaused_writers.push(format!(
                        "the mount at {} in cluster {cluster_name} ({})",
                        mount.directory,
                        reason_for_wait()
                    ));
                }
            }
            _ => {}
        }
    }
    unpaused_writers.truncate(NAMED);
    hold.confirmed_time = unpaused_writers.is_empty().then(|| hold.confirmed_time.unwrap_or(inputs.now));
    hold.waiting_for = unpaused_writers;
}

/// Why a running mount would stop working if the dataset changed from `old_dataset` to `new_dataset`. `None` if it
/// would keep working, or is not running.
pub(crate) fn breakage(
    mount: &DatasetMount,
    old_dataset: &Dataset,
    new_dataset: &Dataset,
    clusters: &BTreeMap<String, Cluster>,
    storages: &BTreeMap<String, Storage>,
) -> Option<String> {
    let phase = mount.status.as_ref()?.phase;
    if !matches!(phase, DatasetMountPhase::Mounted | DatasetMountPhase::Mounting) {
        return None;
    }
    let status = new_dataset.status.as_ref()?;
    let cluster = &mount.spec.cluster;
    let endpoints = route::mount_endpoints(new_dataset);
    // A mount that writes directly to the sources must be able to write to the new ones. Any other only needs to read.
    let writes_to_sources = status.engine_in(cluster).is_none()
        && !mount.spec.read_only
        && writes::access(&new_dataset.spec.access_modes) != WriteAccess::None;
    if writes_to_sources {
        if let Err(Refusal::Fails(why)) = writes::reachable_sources(new_dataset, status, clusters, mount) {
            return Some(why);
        }
        if is_read_only(new_dataset) && !is_read_only(old_dataset) {
            return Some("one of the sources sets readOnly, so the whole copy would be read-only".to_owned());
        }
        // Files in a folder have owners, so a job's mount cannot move from or to a folder.
        let has_owners =
            route::mount_endpoints(old_dataset).iter().chain(&endpoints).any(|endpoint| endpoint.uri.is_folder());
        return (has_owners && Path::new(&mount.spec.directory).starts_with(JOB_MOUNTS))
            .then(|| "its job would no longer own the files that it has written; let the job end first".to_owned());
    }
    unreadable(cluster, new_dataset, clusters, storages)
}

/// Why the pod volumes of a cluster would stop working if the dataset changed from `before` to `after`. `None` if they
/// would keep working.
pub(crate) fn volume_breakage(
    cluster: &str,
    before: &Dataset,
    after: &Dataset,
    clusters: &BTreeMap<String, Cluster>,
    storages: &BTreeMap<String, Storage>,
) -> Option<String> {
    let is_writable = |dataset: &Dataset| {
        let has_targets = |status| !writes::volume_write_targets(dataset, status, None).endpoints.is_empty();
        !is_read_only(dataset) && dataset.status.as_ref().is_some_and(has_targets)
    };
    if is_writable(before) && !is_writable(after) {
        return Some("they would become read-only, since pods write only to s3:// sources without readOnly".to_owned());
    }
    unreadable(cluster, after, clusters, storages)
}

fn is_read_only(dataset: &Dataset) -> bool {
    dataset.sources().iter().all(|source| source.read_only)
}

/// Why a cluster, or the engine that serves there, could not read the dataset's sources.
fn unreadable(
    cluster: &str,
    dataset: &Dataset,
    clusters: &BTreeMap<String, Cluster>,
    storages: &BTreeMap<String, Storage>,
) -> Option<String> {
    let engine = dataset.status.as_ref()?.engine_in(cluster).and_then(|engine| engines::definition(&engine.name));
    let endpoints = route::mount_endpoints(dataset);
    // Only the dataset's own sources count, because a copy is outdated by the next change.
    let sources = route::own_sources(dataset, storages);
    if route::nearest(&sources, cluster).is_none() {
        return Some(format!(
            "the cluster does not reach {}; stop using the dataset there first",
            endpoints.first()?.uri
        ));
    }
    let read_only = true;
    let mounts: Vec<_> = endpoints.iter().map(|endpoint| EngineMount::native(endpoint, read_only)).collect();
    clusters
        .get(cluster)?
        .upgrade_advice()
        .or_else(|| lending::refusal(clusters, cluster, &endpoints, Access::Read))
        .or_else(|| engine?.check(&mounts).err())
}
