//! ③ Writable mounts: which mounts are writable, where they write, and rescanning after writes.
//!
//! A writable mount writes to the dataset's sources: `spec.mounts`, or the mirror after a cutover. Every other copy
//! holds one verified version, and mounts never write to it.

use std::collections::BTreeMap;

use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::data::dataset::{Dataset, DatasetStatus};
use fluvial_kinds::kinds::data::datasetmount::DatasetMount;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::uri::{Uri, redacted};

use super::mountable::{live, takes_precedence};
use crate::datasets::dataset_controller::context::Inputs;
use crate::datasets::dataset_controller::rescan;
use crate::datasets::unlisted;
use crate::engines::EngineWork;
use crate::engines::definition::Access;
use crate::protocol::desired::Endpoint;
use crate::protocol::report::Report;
use crate::routing::route;
use crate::tenancy::folders;

/// The limit on the size of the paths that a mount hides. They must fit into one message to the mount process.
const MAX_HIDDEN_BYTES: usize = 16 << 10;

/// What to do about a dataset that a cluster can read but not write.
pub(crate) const ADVICE: &str = "to write from this cluster, create a dataset on the hub, with a bucket that the cluster \
                                 reaches (`fluvial dataset create`), or a Dataset in the cluster itself";

/// How many mounts of a dataset may write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteAccess {
    /// The dataset is read-only.
    None,
    /// One mount at a time.
    Once,
    /// Any number of mounts.
    Many,
}

/// The most permissive write access among a dataset's access modes.
pub fn access(modes: &[String]) -> WriteAccess {
    let has = |desired: &str| modes.iter().any(|mode| mode == desired);
    if has("ReadWriteMany") {
        WriteAccess::Many
    } else if has("ReadWriteOnce") || has("ReadWriteOncePod") {
        WriteAccess::Once
    } else {
        WriteAccess::None
    }
}

/// Whether a mount is to be writable.
pub(crate) fn wants_to_write(inputs: &Inputs<'_>, mount: &DatasetMount) -> bool {
    !mount.spec.read_only
        && mount.spec.version.is_empty()
        && access(&inputs.dataset.spec.access_modes) != WriteAccess::None
}

/// Whether all of a dataset's sources are buckets that a mount can write to.
pub(crate) fn has_only_buckets(dataset: &Dataset) -> bool {
    let is_bucket = |uri: Uri| uri.takes_mount_writes() && !uri.is_local();
    !dataset.sources().is_empty()
        && dataset.sources().iter().all(|source| Uri::parse(&source.mount_point).is_ok_and(is_bucket))
}

/// Why a mount is read-only, if it is. `engine` is the external engine that serves the dataset in the mount's cluster.
pub(crate) fn read_only_reason(
    inputs: &Inputs<'_>,
    mount: &DatasetMount,
    engine: Option<(&EngineWork, Access)>,
) -> Option<String> {
    let spec = &inputs.dataset.spec;
    if engine.is_some_and(|(_, access)| access == Access::Socket) {
        // This mount only contains the engine's socket. Clients write through the socket, so it is never read-only.
        None
    } else if !mount.spec.version.is_empty() {
        Some("the mount is pinned to a version".to_owned())
    } else if mount.spec.read_only {
        Some("the mount sets readOnly".to_owned())
    } else if access(&spec.access_modes) == WriteAccess::None {
        let modes = if spec.access_modes.is_empty() { "ReadOnlyMany".to_owned() } else { spec.access_modes.join(", ") };
        Some(format!("the dataset's access mode is {modes}; writing needs ReadWriteMany or ReadWriteOnce"))
    } else if !inputs.dataset.sources().is_empty() && inputs.dataset.sources().iter().all(|source| source.read_only) {
        Some("all of the dataset's sources set readOnly".to_owned())
    } else {
        let (engine, _) = engine.filter(|(engine, _)| !engine.writable)?;
        Some(format!("{} reads the dataset's copy in a Storage, and copies are never written", engine.engine))
    }
}

/// Why a mount cannot be served as requested, temporarily or permanently.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Refusal {
    Waits(String),
    Fails(String),
    /// The requested version does not exist, or no place has its files. A mount is not retried after this refusal.
    NoVersion(Reason, String),
}

/// The endpoints that a mount writes to, and its read-only paths.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct WriteTargets {
    pub endpoints: Vec<Endpoint>,
    pub read_only_paths: Vec<String>,
}

/// The endpoints that a mount writes to.
///
/// # Errors
/// Why the mount cannot be writable, and how to fix that.
pub(crate) fn write_targets(
    inputs: &Inputs<'_>,
    status: &DatasetStatus,
    mount: &DatasetMount,
) -> Result<WriteTargets, Refusal> {
    let targets = reachable_sources(inputs.dataset, status, inputs.clusters, mount)?;
    check_single_writer(inputs, mount).map(|()| targets)
}

/// Returns the dataset's sources as write targets, or a refusal if this mount cannot write to all of them from its
/// cluster and node.
pub(crate) fn reachable_sources(
    dataset: &Dataset,
    status: &DatasetStatus,
    clusters: &BTreeMap<String, Cluster>,
    mount: &DatasetMount,
) -> Result<WriteTargets, Refusal> {
    let fails = |message: String| Err(Refusal::Fails(message));
    let WriteTargets { endpoints, read_only_paths } =
        sources(dataset, status).map_err(|why| Refusal::Fails(format!("{why}; mount the dataset with --read-only")))?;
    if let Some(why) = refusal_in(&mount.spec.cluster, &endpoints, &[]) {
        return fails(format!("{why}; or mount the dataset with --read-only"));
    }
    if let Some(local_source) = endpoints.iter().find(|endpoint| endpoint.uri.is_local()) {
        if !mount.spec.node.is_empty() {
            return fails(format!(
                "node \"{}\" does not write to {}, which is local to the cluster's agent: mount the dataset without \
                 --node, or with --read-only",
                mount.spec.node, local_source.uri
            ));
        }
        let Some(source_cluster) = &status.source_cluster else {
            return Err(Refusal::Waits(unlisted::waiting_message(status)));
        };
        if !folders::share_machine(&mount.spec.cluster, source_cluster, clusters) {
            return fails(format!(
                "cluster \"{}\" does not reach {}, which is on cluster \"{source_cluster}\": mount the dataset there, \
                 or with --read-only",
                mount.spec.cluster, local_source.uri
            ));
        }
    }
    Ok(WriteTargets { endpoints, read_only_paths })
}

/// Why a cluster cannot write to one of `targets`, with advice: the target's Secret stays in another cluster, or the
/// target is among the `unreached` endpoints. `None` if neither applies.
pub(crate) fn refusal_in(cluster: &str, targets: &[Endpoint], unreached: &[Endpoint]) -> Option<String> {
    targets.iter().find_map(|target| {
        let uri = &target.uri;
        match target.secrets.values().find(|secret| !secret.cluster.is_empty() && secret.cluster != cluster) {
            Some(secret) => Some(format!("the Secret for {uri} stays in cluster {}; {ADVICE}", secret.cluster)),
            None => unreached
                .iter()
                .any(|place| place.uri == *uri && place.server() == target.server())
                .then(|| format!("cluster {cluster} does not reach {uri}; {ADVICE}")),
        }
    })
}

/// The write targets of a mount that forwards to an external engine's mount. Fails if the mount would be a second
/// writer of a ReadWriteOnce dataset.
pub(crate) fn through_engine(
    inputs: &Inputs<'_>,
    engine: &EngineWork,
    mount: &DatasetMount,
) -> Result<WriteTargets, Refusal> {
    let endpoints = vec![Endpoint::engine()];
    if mount.spec.read_only || !engine.writable {
        // The empty path is the root, so the whole mount is read-only.
        return Ok(WriteTargets { endpoints, read_only_paths: vec![String::new()] });
    }
    check_single_writer(inputs, mount).map(|()| WriteTargets { endpoints, read_only_paths: Vec::new() })
}

/// Refuses a writable mount of a ReadWriteOnce dataset if another writable mount takes precedence.
fn check_single_writer(inputs: &Inputs<'_>, mount: &DatasetMount) -> Result<(), Refusal> {
    if access(&inputs.dataset.spec.access_modes) == WriteAccess::Once
        && let Some(first) = conflicting_mount(inputs, mount)
    {
        return Err(Refusal::Fails(format!(
            "mount \"{}\" on cluster \"{}\" already writes to the dataset, and its access mode is ReadWriteOnce: \
             unmount that one, or mount this one with --read-only",
            first.metadata.name, first.spec.cluster
        )));
    }
    Ok(())
}

/// Returns the sources of a dataset as write targets. The error says why a mount cannot write to one of them.
pub(crate) fn sources(dataset: &Dataset, status: &DatasetStatus) -> Result<WriteTargets, String> {
    let endpoints = route::mount_endpoints(dataset);
    let unwritable_source = dataset
        .sources()
        .iter()
        .find(|mount| !Uri::parse(&mount.mount_point).is_ok_and(|uri| uri.takes_mount_writes()));
    if let Some(unwritable_source) = unwritable_source {
        return Err(format!(
            "{} cannot be written: writing needs sources of scheme file:// or s3://",
            redacted(&unwritable_source.mount_point)
        ));
    }
    if endpoints.is_empty() {
        return Err("the dataset has no source to write to: copies in Storages are never written".to_owned());
    }
    if let Some(mirror) = dataset.cutover().map(|cutover| &cutover.source) {
        if serde_json::json!(mirror.exclude).to_string().len() > MAX_HIDDEN_BYTES {
            return Err(format!("{} has too many other files to hide from writers", mirror.mount_point));
        }
        // Writers see the mirror as it is, except for the paths that do not belong to the dataset.
        return Ok(WriteTargets {
            endpoints: endpoints.into_iter().map(|endpoint| Endpoint { filter: mirror.filter(), ..endpoint }).collect(),
            read_only_paths: mirror.read_only.then(String::new).into_iter().collect(),
        });
    }
    // Filtered or nested sources are refused, because a writable mount shows its sources as they are and would show
    // files that are not in the dataset.
    if endpoints.iter().any(|endpoint| !endpoint.filter.is_empty()) || Endpoint::are_nested(endpoints.iter()) {
        return Err("a source with include, exclude or followLinks, or at / with others beside it, cannot be written"
            .to_owned());
    }
    for endpoint in &endpoints {
        let contains_source = |uri: &str| Uri::parse(uri).is_ok_and(|copy| copy.contains(&endpoint.uri));
        if let Some(copy) = status.homes.iter().find(|copy| contains_source(&copy.uri)) {
            return Err(format!(
                "{} is inside a copy in Storage \"{}\", and copies are never written",
                endpoint.uri, copy.storage
            ));
        }
    }
    let read_only_sources = dataset.sources().iter().filter(|mount| mount.read_only);
    Ok(WriteTargets {
        endpoints,
        read_only_paths: read_only_sources.map(|mount| mount.tree_path().to_owned()).collect(),
    })
}

/// The endpoints that pod volumes write to; empty if they are read-only. Local directories are excluded because pods
/// run on any machine, and `ReadWriteOnce` because nothing enforces a single writer.
pub(crate) fn volume_write_targets(
    dataset: &Dataset,
    status: &DatasetStatus,
    engine: Option<&EngineWork>,
) -> WriteTargets {
    let is_everywhere = |targets: &WriteTargets| targets.endpoints.iter().all(|endpoint| !endpoint.uri.is_local());
    let many = access(&dataset.spec.access_modes) == WriteAccess::Many;
    if let Some(engine) = engine {
        return WriteTargets {
            endpoints: (many && engine.writable).then(Endpoint::engine).into_iter().collect(),
            ..WriteTargets::default()
        };
    }
    if !many {
        return WriteTargets::default();
    }
    sources(dataset, status).ok().filter(is_everywhere).unwrap_or_default()
}

/// Another writable mount of the dataset that takes precedence, if any.
fn conflicting_mount<'a>(inputs: &Inputs<'a>, mount: &DatasetMount) -> Option<&'a DatasetMount> {
    live(inputs).filter(|other| wants_to_write(inputs, other)).find(|other| takes_precedence(other, mount))
}

/// Records writes since the last reconcile as a source change. The removal of a mount that has written also counts,
/// because its last writes may be unreported.
pub(crate) fn record_change(inputs: &Inputs<'_>, status: &mut DatasetStatus) {
    let written = written(inputs);
    if status.writes_noticed != written {
        rescan::record_change(status);
        status.writes_noticed = written;
    }
}

/// Records a source change when a process that could write to the dataset has ended. The next operation then waits for
/// a scan, even if the process's writes have not been reported yet. Returns whether the status changed.
pub fn record_process_end(dataset: &mut Dataset) -> bool {
    let is_writable = access(&dataset.spec.access_modes) != WriteAccess::None;
    // A restored dataset that was never scanned is left alone. So is a dataset with a pending change, because a series
    // of read-only processes could otherwise delay operations for ever. Actual writes are reported by their mounts
    // anyway.
    let is_settled = |status: &&mut DatasetStatus| status.scanned_root.is_some() && !status.scan.has_pending_change();
    is_writable && dataset.status.as_mut().filter(is_settled).is_some_and(rescan::record_change)
}

/// Joins the `written` markers that all writable mounts and volumes have reported into one string. The string changes
/// whenever one of them reports a write.
fn written(inputs: &Inputs<'_>) -> String {
    let mut reported: Vec<String> = Vec::new();
    for ((cluster, id), stored) in inputs.reports {
        let (name, written) = match &stored.report {
            Report::Mount(mount) => (id.rsplit('/').next().unwrap_or_default(), &mount.written),
            Report::Cache(cache) => (cluster.as_str(), &cache.written),
            _ => continue,
        };
        if !written.is_empty() {
            reported.push(format!("{name}={written}"));
        }
    }
    reported.join(",")
}

#[cfg(test)]
mod tests {
    use fluvial_kinds::kinds::data::dataset::DatasetSpec;

    use super::*;

    #[test]
    fn a_finished_process_requests_one_scan_of_a_writable_dataset_that_was_scanned_before() {
        let dataset = |mode: &str, scanned_root: Option<&str>| {
            let spec: DatasetSpec = serde_json::from_value(serde_json::json!({ "accessModes": [mode] })).unwrap();
            let status = DatasetStatus { scanned_root: scanned_root.map(str::to_owned), ..DatasetStatus::default() };
            Dataset { status: Some(status), ..Dataset::new("default", "d", spec) }
        };
        assert!(!record_process_end(&mut dataset("ReadOnlyMany", Some("root"))));
        assert!(!record_process_end(&mut dataset("ReadWriteMany", None)), "a restored version must stay");
        let mut writable = dataset("ReadWriteMany", Some("root"));
        assert!(record_process_end(&mut writable));
        writable.status.as_mut().unwrap().scan.begin();
        assert!(!record_process_end(&mut writable));
        writable.status.as_mut().unwrap().scan.finish(String::new());
        assert!(!writable.status.as_ref().unwrap().scan.has_pending_change());
    }
}
