//! ⑤ Computes the status of runtime objects. Pure.
//!
//! The native engine has no pods for each dataset: nodes hold the cache and mount it for their own readers. So
//! "workers" are the nodes that are assigned the dataset. Their number is the runtime's replicas or, if that is unset,
//! the number of nodes that cache any of the dataset. There are no masters, and "FUSEs" are the nodes that have mounted
//! the dataset. For an external engine, the counts are those of its pods.

use std::collections::BTreeSet;

use fluvial_kinds::kinds::data::dataset::{BoundRuntime, Dataset, DatasetPhase, DatasetStatus};
use fluvial_kinds::kinds::engines::cacheruntime::{CacheComponentStatus, CacheRuntime, CacheRuntimeStatus};
use fluvial_kinds::kinds::engines::cachetiers::CacheTiers;
use fluvial_kinds::kinds::engines::runtime::{RuntimePhase, RuntimeStatus, TieredStore};
use fluvial_kinds::kinds::parts::embedded::Quantity;
use fluvial_kinds::meta::{Condition, ConditionStatus, set_condition};
use fluvial_kinds::resource::Resource as _;
use fluvial_model::engines;
use fluvial_model::engines::definition::Access;
use fluvial_model::protocol::desired::CacheWork;
use jiff::Timestamp;
use kube::api::DynamicObject;
use serde::Deserialize as _;
use serde_json::Value;

use crate::agent::{DatasetState, FluidStatus};

/// The condition types that Fluid has for the parts of a runtime. Each repeats the Dataset's readiness, except that
/// `WorkersReady` is false if no node can be a worker.
const PARTS: [&str; 3] = ["MasterReady", WORKERS_READY, "FusesReady"];
const WORKERS_READY: &str = "WorkersReady";

/// Why a dataset has no worker.
pub const NO_NODE_MATCHES: &str =
    "no node matches the Dataset's nodeAffinity, tolerations and placement and has a connected agent";

/// The label selector that autoscalers get. It matches the node agents' pods, which hold the caches.
const SELECTOR: &str = "app.kubernetes.io/name=fluvial-node";

/// Extracts the settings of a runtime that apply to its dataset.
pub fn bound(kind: &str, runtime: &DynamicObject) -> BoundRuntime {
    let field = |pointer: &str| runtime.data.pointer(pointer);
    let workers = match kind {
        // A ThinRuntime has no workers unless they are enabled.
        "ThinRuntime" if field("/spec/worker/enabled") != Some(&Value::Bool(true)) => None,
        "CacheRuntime" => field("/spec/worker/replicas"),
        _ => field("/spec/replicas"),
    };
    let quota_bytes = match kind {
        "CacheRuntime" => {
            field("/spec/worker/tieredStore").and_then(|store| CacheTiers::deserialize(store).ok()?.bytes())
        }
        _ => field("/spec/tieredstore").and_then(|store| TieredStore::deserialize(store).ok()?.bytes()),
    };
    BoundRuntime {
        name: runtime.metadata.name.clone(),
        namespace: runtime.metadata.namespace.clone(),
        category: Some("Accelerate".to_owned()),
        kind: Some(kind.to_owned()),
        replicas: workers.and_then(Value::as_i64).and_then(|replicas| i32::try_from(replicas).ok()),
        quota_bytes,
        ..BoundRuntime::default()
    }
}

/// The runtime of a Fluid-served Dataset. Fluid manages its replicas and quota.
pub fn bound_to_fluid(kind: &str) -> BoundRuntime {
    BoundRuntime { kind: Some(kind.to_owned()), served_by_fluid: Some(true), ..BoundRuntime::default() }
}

/// Extracts Fluid's status for a Dataset served by this runtime kind.
pub fn fluid_status(dataset: &Dataset, kind: &str) -> FluidStatus {
    let cached = dataset.status.as_ref().and_then(|status| status.cache_states.get("cached"));
    // Fluid writes the size as text, such as `1.50GiB` or `N/A`.
    let cached = cached.map(|cached| Quantity::Text(cached.trim_end_matches('B').to_owned()));
    FluidStatus {
        name: dataset.metadata.name.clone(),
        engine: kind.trim_end_matches("Runtime").to_ascii_lowercase(),
        cached_bytes: cached.and_then(|cached| cached.bytes()).unwrap_or(0),
    }
}

/// The fields of a runtime object that are needed to compute its status.
#[derive(Debug, Clone, Copy)]
pub struct Runtime<'a> {
    pub kind: &'a str,
    pub generation: i64,
    pub created: Option<Timestamp>,
    /// The runtime's current status.
    pub status: Option<&'a Value>,
}

/// Derives a runtime's status from the status of its `dataset`; `None` if unchanged.
pub fn status(
    runtime: &Runtime<'_>,
    dataset: &DatasetStatus,
    dataset_state: Option<&DatasetState>,
    now: Timestamp,
) -> Result<Option<Value>, serde_json::Error> {
    // A CacheRuntime's status has its own format, so compute the common status and convert it.
    if runtime.kind == CacheRuntime::INFO.kind {
        let old_status: CacheRuntimeStatus = runtime.status.map_or_else(|| Ok(Default::default()), parsed)?;
        let common_status = RuntimeStatus {
            conditions: old_status.conditions.clone(),
            setup_duration: old_status.setup_duration.clone(),
            mount_time: old_status.mount_time,
            ..RuntimeStatus::default()
        };
        let new_status =
            to_cache_runtime_status(&old_status, next_status(runtime, common_status, dataset, dataset_state, now));
        let new_status = with_engine_counts(new_status, runtime.kind, dataset)?;
        return (new_status != old_status).then(|| serde_json::to_value(new_status)).transpose();
    }
    let old_status: RuntimeStatus = runtime.status.map_or_else(|| Ok(Default::default()), parsed)?;
    let new_status = with_engine_counts(
        next_status(runtime, old_status.clone(), dataset, dataset_state, now),
        runtime.kind,
        dataset,
    )?;
    (new_status != old_status).then(|| serde_json::to_value(new_status)).transpose()
}

/// Replaces phases and counts with those of the Dataset's external engine, if it has one.
fn with_engine_counts<T>(status: T, kind: &str, dataset: &DatasetStatus) -> Result<T, serde_json::Error>
where
    T: serde::Serialize + serde::de::DeserializeOwned,
{
    let Some(engine) = dataset.engines.first() else { return Ok(status) };
    let mut status = serde_json::to_value(status)?;
    let mut counts = engines::runtime_status(kind, &[engine]);
    counts.insert("workerNumberAvailable".to_owned(), engine.ready_workers.into());
    // If pods read the engine through the native cache, the workers are the native cache's, so keep their counts.
    if engines::definition(&engine.name).is_some_and(|engine| engine.access == Access::Cached) {
        counts.retain(|field, _| !field.to_ascii_lowercase().contains("worker"));
    }
    json_patch::merge(&mut status, &counts.into());
    parsed(&status)
}

fn parsed<T: serde::de::DeserializeOwned>(value: &Value) -> Result<T, serde_json::Error> {
    T::deserialize(value)
}

/// Derives a runtime's status, in Fluid's terms, from the status of its Dataset.
fn next_status(
    runtime: &Runtime<'_>,
    old_status: RuntimeStatus,
    dataset: &DatasetStatus,
    dataset_state: Option<&DatasetState>,
    now: Timestamp,
) -> RuntimeStatus {
    let is_served = dataset.phase == DatasetPhase::Bound;
    let phase = if is_served { RuntimePhase::Ready } else { RuntimePhase::NotReady };
    let [desired_workers, existing_workers] = workers(dataset_state);
    let no_node_reason = dataset_state.is_some_and(lacks_workers).then(|| NO_NODE_MATCHES.to_owned());
    let mount_count = Some(dataset_state.map_or(0, |state| i32::try_from(state.mounts).unwrap_or(i32::MAX)));
    let has_no_worker = desired_workers >= 1 && existing_workers == 0;
    let worker_phase = if no_node_reason.is_some() || has_no_worker {
        RuntimePhase::NotReady
    } else if is_served && existing_workers < desired_workers {
        RuntimePhase::PartialReady
    } else {
        phase
    };
    let phase = Some(phase);
    let existing_workers = Some(existing_workers);
    let reason = dataset.conditions.first().map(|condition| condition.message.clone());
    let mut conditions = old_status.conditions.unwrap_or_default();
    // Fluid has a condition for each part of a runtime. They all repeat the Dataset's first condition here, except that
    // the workers are not ready if no node matches.
    if let Some(condition) = dataset.conditions.first() {
        let observed_generation = runtime.generation;
        let last_transition_time = now;
        for kind in PARTS.map(str::to_owned) {
            let mut part_condition = Condition { kind, observed_generation, last_transition_time, ..condition.clone() };
            if part_condition.kind == WORKERS_READY
                && let Some(why) = no_node_reason.clone()
            {
                part_condition.status = ConditionStatus::False;
                part_condition.reason = "NoNodeMatches".to_owned();
                part_condition.message = why;
            }
            set_condition(&mut conditions, part_condition);
        }
    }
    // Copy the Dataset's condition that names the serving engine, if it has one.
    match dataset.conditions.iter().find(|condition| condition.kind == engines::CONDITION) {
        Some(engine) => {
            set_condition(&mut conditions, Condition { observed_generation: runtime.generation, ..engine.clone() });
        }
        None => conditions.retain(|condition| condition.kind != engines::CONDITION),
    }
    let setup_time = || Some(format!("{}s", now.as_second().saturating_sub(runtime.created?.as_second())));
    RuntimeStatus {
        value_file: Some(String::new()),
        master_phase: phase,
        master_reason: reason.clone(),
        worker_phase: Some(worker_phase),
        worker_reason: no_node_reason.or_else(|| reason.clone()),
        fuse_phase: phase,
        fuse_reason: reason,
        desired_master_number_scheduled: Some(0),
        current_master_number_scheduled: Some(0),
        master_number_ready: Some(0),
        desired_worker_number_scheduled: Some(desired_workers),
        current_worker_number_scheduled: existing_workers,
        worker_number_ready: existing_workers,
        worker_number_available: existing_workers,
        desired_fuse_number_scheduled: mount_count,
        current_fuse_number_scheduled: mount_count,
        fuse_number_ready: mount_count,
        // These two record when the Dataset was first served, and do not change afterwards.
        setup_duration: old_status.setup_duration.or_else(|| if is_served { setup_time() } else { None }),
        mount_time: old_status.mount_time.or(is_served.then_some(now)),
        conditions: Some(conditions),
        cache_states: Some(dataset.cache_states.clone()),
        selector: Some(SELECTOR.to_owned()),
        ..old_status
    }
}

/// Whether the native cache should keep the dataset on some node, but no node is eligible.
pub(crate) fn lacks_workers(state: &DatasetState) -> bool {
    let wants_workers = |cache: &CacheWork| {
        let asks_for_workers = match cache.replicas {
            Some(replicas) => replicas > 0,
            None => cache.worker_nodes.is_some(),
        };
        cache.external.is_none() && asks_for_workers
    };
    state.workers == 0 && state.cache.as_ref().is_some_and(wants_workers)
}

/// The desired and the present number of worker nodes. Without configured replicas, both are the number of nodes that
/// the cache reports.
fn workers(dataset_state: Option<&DatasetState>) -> [i32; 2] {
    let Some(dataset_state) = dataset_state else { return [0; 2] };
    let number = |count: usize| i32::try_from(count).unwrap_or(i32::MAX);
    if let Some(replicas) = dataset_state.cache.as_ref().and_then(|cache| cache.replicas) {
        return [i32::try_from(replicas).unwrap_or(i32::MAX), number(dataset_state.workers)];
    }
    let nodes = dataset_state.cache_report.iter().flat_map(|report| &report.nodes).map(|usage| usage.node.as_str());
    [number(nodes.collect::<BTreeSet<_>>().len()); 2]
}

/// Converts a runtime status to CacheRuntime's format.
fn to_cache_runtime_status(before: &CacheRuntimeStatus, reported: RuntimeStatus) -> CacheRuntimeStatus {
    let part = |phase: Option<RuntimePhase>, [desired, existing]: [Option<i32>; 2]| {
        Some(CacheComponentStatus {
            phase: phase.unwrap_or_default(),
            message: reported.worker_reason.clone(),
            desired_replicas: desired,
            current_replicas: existing,
            ready_replicas: existing,
            ..CacheComponentStatus::default()
        })
    };
    CacheRuntimeStatus {
        master: part(reported.master_phase, [Some(0); 2]),
        worker: part(reported.worker_phase, [reported.desired_worker_number_scheduled, reported.worker_number_ready]),
        client: part(reported.fuse_phase, [reported.fuse_number_ready; 2]),
        conditions: reported.conditions,
        setup_duration: reported.setup_duration,
        mount_time: reported.mount_time,
        ..before.clone()
    }
}

#[cfg(test)]
mod tests {
    use fluvial_base::cache::{CacheReport, NodeUsage};
    use fluvial_kinds::kinds::engines::fluid_runtimes::AlluxioRuntime;
    use serde_json::json;

    use super::*;
    use crate::dataset::tests::cache;

    fn dataset(phase: DatasetPhase, status: ConditionStatus) -> DatasetStatus {
        let condition = Condition {
            kind: "Ready".into(),
            status,
            observed_generation: 7,
            reason: "r".into(),
            message: "because".into(),
            last_transition_time: Timestamp::UNIX_EPOCH,
        };
        DatasetStatus { phase, conditions: vec![condition], ..DatasetStatus::default() }
    }

    #[test]
    fn runtime_readiness_follows_its_dataset_and_is_idempotent() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let usage = |node: &str| NodeUsage { node: node.into(), ..NodeUsage::default() };
        let held = CacheReport { nodes: vec![usage("a"), usage("b"), usage("a")], ..CacheReport::default() };
        let dataset_state = DatasetState { cache_report: Some(held), ..DatasetState::default() };
        for kind in [AlluxioRuntime::INFO.kind, CacheRuntime::INFO.kind] {
            let first = Runtime { kind, generation: 2, created: Some(at(10)), status: None };
            let waits = dataset(DatasetPhase::NotBound, ConditionStatus::False);
            let waiting = status(&first, &waits, None, at(11)).unwrap().unwrap();
            let then = Runtime { status: Some(&waiting), ..first };
            let bound = dataset(DatasetPhase::Bound, ConditionStatus::True);
            let ready = status(&then, &bound, Some(&dataset_state), at(13)).unwrap().unwrap();
            let reported = [&waiting, &ready].map(|reported| workers_of(kind, reported));
            assert_eq!(reported, [("NotReady", 0, 0), ("Ready", 2, 2)]);
            assert_eq!(ready["setupDuration"], "3s");
            let conditions = ready["conditions"].as_array().unwrap();
            assert!(conditions.iter().all(|c| c["status"] == "True" && c["observedGeneration"] == 2), "{conditions:?}");
            assert_eq!(conditions.len(), PARTS.len());
            let again = Runtime { status: Some(&ready), ..first };
            assert_eq!(status(&again, &bound, Some(&dataset_state), at(60)).unwrap(), None);
        }
    }

    /// Phase, desired and ready workers.
    fn workers_of<'a>(kind: &str, reported: &'a Value) -> (&'a str, i64, i64) {
        let pointers = match kind {
            "CacheRuntime" => ["/worker/phase", "/worker/desiredReplicas", "/worker/readyReplicas"],
            _ => ["/workerPhase", "/desiredWorkerNumberScheduled", "/workerNumberReady"],
        };
        let [phase, desired, ready] = pointers.map(|pointer| reported.pointer(pointer).unwrap());
        (phase.as_str().unwrap(), desired.as_i64().unwrap(), ready.as_i64().unwrap())
    }

    #[test]
    fn worker_phase_compares_present_nodes_with_replicas() {
        let bound = dataset(DatasetPhase::Bound, ConditionStatus::True);
        for kind in [AlluxioRuntime::INFO.kind, CacheRuntime::INFO.kind] {
            let runtime = Runtime { kind, generation: 2, created: None, status: None };
            for (desired, existing, phase) in
                [(3, 3, "Ready"), (3, 2, "PartialReady"), (3, 0, "NotReady"), (0, 0, "Ready")]
            {
                let cache = CacheWork { replicas: Some(desired), ..cache() };
                let dataset_state = DatasetState { cache: Some(cache), workers: existing, ..DatasetState::default() };
                let reported = status(&runtime, &bound, Some(&dataset_state), Timestamp::UNIX_EPOCH).unwrap().unwrap();
                assert_eq!(workers_of(kind, &reported), (phase, i64::from(desired), i64::try_from(existing).unwrap()));
            }
        }
    }

    #[test]
    fn replicas_and_quotas_are_read_from_each_runtime_kind() {
        let tiers = json!({ "levels": [
            { "mediumtype": "MEM", "path": "/dev/shm", "quota": "1Gi", "high": "0.95" },
            { "mediumtype": "SSD", "path": "/a,/b", "quotaList": "1Gi,2Gi" },
        ] });
        let tier = json!({ "levels": [{ "hostPath": { "paths": ["/a"], "quotas": ["3Gi"] } }] });
        for (kind, spec, replicas, quota) in [
            ("AlluxioRuntime", json!({ "replicas": 2, "tieredstore": tiers }), Some(2), Some(4 << 30)),
            ("AlluxioRuntime", json!({ "tieredstore": { "levels": [{ "mediumtype": "MEM" }] } }), None, None),
            ("CacheRuntime", json!({ "worker": { "replicas": 2, "tieredStore": tier } }), Some(2), Some(3 << 30)),
            ("ThinRuntime", json!({ "replicas": 2 }), None, None),
            ("ThinRuntime", json!({ "replicas": 2, "worker": { "enabled": true } }), Some(2), None),
        ] {
            let object = json!({ "metadata": { "name": "set" }, "spec": spec });
            let bound = bound(kind, &serde_json::from_value(object).unwrap());
            assert_eq!((bound.kind.as_deref(), bound.name.as_deref()), (Some(kind), Some("set")));
            assert_eq!((bound.replicas, bound.quota_bytes), (replicas, quota), "{kind}");
        }
    }
}
