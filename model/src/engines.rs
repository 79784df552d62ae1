//! ③⑤ External cache engines: which one a runtime asks for, what it runs on each node, and its status.
//!
//! An engine is one module with a [`Definition`](definition::Definition), listed in [`ENGINES`]. The hub assigns it to
//! a cluster as [`EngineWork`], the cluster's agent chooses a [`Topology`], and each node renders its own [`Plan`] and
//! runs it.
//!
//! Invariant: an engine runs only where an administrator enabled it. A runtime never chooses a program, an image or a
//! path, and only the fields that its engine lists have an effect.

// Add an engine:
//
// Most engines need only a YAML file. If yours needs validation or its own probes, write a pure `Definition` like
// `model/src/engines/vineyard.rs`, and list it in `ENGINES` in `model/src/engines/runtime.rs`. A new kind of runtime
// also goes into `RUNTIMES` in this file.
//
// Add the program to the group `engines` of `tests/bed/install`, and a test to `tests/tests/reading/engines.rs`. A test
// in `hub/api/src/tests/runtimes.rs` prints the new table of sources for the manual.

mod alluxio;
pub mod definition;
mod juicefs;
pub mod log;
mod plan;
mod runtime;
mod runtime_status;
mod script;
mod settings;
mod status;
mod support;
mod template;
pub mod tenant;
#[cfg(test)]
mod tests;
mod topology;
mod vineyard;
mod work;

use fluvial_kinds::kinds::data::dataset::{EngineStatus, FALLBACK};
use fluvial_kinds::kinds::engines::cacheruntime::CacheRuntime;
use fluvial_kinds::kinds::engines::fluid_runtimes::{
    AlluxioRuntime, EFCRuntime, GooseFSRuntime, JindoRuntime, JuiceFSRuntime, ThinRuntime, VineyardRuntime,
};
use fluvial_kinds::kinds::engines::nodecacheruntime::NodeCacheRuntime;
use fluvial_kinds::meta::ConditionStatus;
use fluvial_kinds::resource::{KindInfo, Resource as _};

use self::definition::{Access, Sources};
pub use self::plan::{Component, MASTER_READY, Node, PORT_RANGE, PORTS, Plan, Probe};
use self::runtime::PROPRIETARY;
pub use self::runtime::{CONDITION, ENGINES, NATIVE, Runtime, definition, holds_objects};
pub use self::runtime_status::runtime_status;
pub use self::settings::Settings;
pub use self::status::{ComponentReport, EngineReport, Exits, NodeReport};
pub use self::support::{Mismatch, fallback, mismatch};
pub use self::template::{contract_env, mounts_at_root};
pub use self::topology::{Command, Role, Template, Topology};
pub use self::vineyard::SOCKET;
pub use self::work::{EngineMount, EngineWork};

/// The runtime kinds, in order of precedence.
pub const RUNTIMES: [&KindInfo; 9] = [
    &NodeCacheRuntime::INFO,
    &AlluxioRuntime::INFO,
    &JuiceFSRuntime::INFO,
    &JindoRuntime::INFO,
    &ThinRuntime::INFO,
    &GooseFSRuntime::INFO,
    &EFCRuntime::INFO,
    &CacheRuntime::INFO,
    &VineyardRuntime::INFO,
];

/// The fields that the native cache of a Kubernetes member honours, whatever the runtime's kind.
pub const NATIVE_FIELDS: &[&str] =
    &["replicas", "runAs.*", "worker.replicas", "worker.enabled", "*.quota", "*.quotaList", "*.quotas[]"];

/// The state of an assigned engine, for the Dataset's status.
pub fn status(cluster: &str, work: &EngineWork, report: Option<&EngineReport>) -> EngineStatus {
    let empty_report = EngineReport::default();
    let report = report.filter(|report| report.engine == work.engine).unwrap_or(&empty_report);
    let usages = || report.nodes.iter().filter_map(|node| node.usage.as_ref());
    let wait_reason = report.waiting_for(work);
    EngineStatus {
        cluster: cluster.to_owned(),
        name: work.engine.clone(),
        version: usages().map(|usage| usage.version.clone()).max().unwrap_or_default(),
        ready: wait_reason.is_none(),
        message: wait_reason.unwrap_or_default(),
        source: definition(&work.engine).is_some_and(|engine| matches!(engine.sources, Sources::Own(_))),
        desired_workers: work.replicas(),
        ready_workers: report.ready_workers(),
        ready_masters: report.ready(Role::Master),
        ready_clients: report.ready(Role::Client),
        restarts: Some(report.restarts()).filter(|count| *count > 0),
        last_exit: report.last_exit(),
        objects: usages().filter_map(|usage| usage.objects).max(),
        settings: work.settings.0.clone(),
        ignored_fields: Vec::new(),
    }
}

/// The reason of the event that is emitted when a component of an engine has exited; see [`new_exit`].
pub const RESTARTED: &str = "EngineRestarted";

/// The description of the latest component exit that is in `after` but not in `before`.
pub fn new_exit<'a>(before: &[EngineStatus], after: &'a [EngineStatus]) -> Option<&'a str> {
    let is_new = |engine: &&EngineStatus| {
        let earlier = before.iter().find(|earlier| earlier.cluster == engine.cluster);
        // The description begins with the time of the exit, so a later exit sorts higher.
        engine.last_exit.as_str() > earlier.map_or("", |earlier| earlier.last_exit.as_str())
    };
    after.iter().filter(is_new).map(|engine| engine.last_exit.as_str()).max()
}

/// The status, reason and message of a Dataset's `Engine` condition, which says which engines serve it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Summary {
    pub status: ConditionStatus,
    pub reason: &'static str,
    pub message: String,
}

/// Describes which engines serve a dataset. `fallbacks` has a [`fallback`] for each engine that is not used.
pub fn summary(engines: &[EngineStatus], fallbacks: &[String]) -> Summary {
    let describe = |engine: &EngineStatus| {
        let EngineStatus { name, version, cluster, message, .. } = engine;
        let name = format!("{name} {version}");
        let access = definition(&engine.name).map(|definition| definition.access);
        let state = if !engine.ready {
            format!("is not ready: {message}")
        } else if access == Some(Access::Cached) {
            "is the source of the native cache".to_owned()
        } else {
            "serves the dataset".to_owned()
        };
        let is_proprietary = PROPRIETARY.iter().any(|(_, known)| *known == engine.name);
        let caveat = if is_proprietary { " (Fluvial was never tested against its real servers)" } else { "" };
        format!("{} in {cluster} {state}{caveat}{}", name.trim_end(), ignored(&engine.ignored_fields))
    };
    let message = engines.iter().map(describe).chain(fallbacks.iter().cloned()).collect::<Vec<_>>().join("; ");
    let (status, reason) = match (engines.iter().all(|engine| engine.ready), fallbacks.is_empty()) {
        (false, _) => (ConditionStatus::False, "NotReady"),
        (true, false) => (ConditionStatus::False, FALLBACK),
        (true, true) => (ConditionStatus::True, "Serving"),
    };
    Summary { status, reason, message }
}

/// A clause that names a runtime's fields without effect; empty if there are none.
pub fn ignored(fields: &[String]) -> String {
    if fields.is_empty() { String::new() } else { format!(" (fields without effect: {})", fields.join(", ")) }
}
