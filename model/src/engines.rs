//! ③⑤ External cache engines: which one a runtime asks for, what it runs on each node, and its status.
//!
//! An engine is one module with a [`Definition`], listed in [`ENGINES`]. The hub assigns it to a cluster as
//! [`EngineWork`], the cluster's agent chooses a [`Topology`], and each node renders its own [`Plan`] and runs it.
//!
//! Invariant: an engine runs only where an administrator enabled it. A runtime never chooses a program, an image or a
//! path, and only the fields that its engine lists have an effect.

mod alluxio;
mod definition;
mod juicefs;
pub mod log;
mod plan;
mod runtime_status;
mod script;
mod settings;
mod status;
mod support;
mod template;
#[cfg(test)]
mod tests;
mod topology;
mod vineyard;
mod work;

use serde_json::Value;

pub use self::definition::{Access, Definition, Sources, Usage};
pub use self::plan::{Component, MASTER_READY, Node, PORTS, Plan, Probe};
pub use self::runtime_status::runtime_status;
pub use self::settings::Settings;
pub use self::status::{ComponentReport, EngineReport, NodeReport};
pub use self::support::{Mismatch, fallback, mismatch};
pub use self::template::contract_env;
pub use self::topology::{Command, Role, Template, Topology};
pub use self::vineyard::SOCKET;
pub use self::work::{EngineMount, EngineWork};
use crate::kinds::dataset::EngineStatus;
use crate::kinds::{
    AlluxioRuntime, BoundRuntime, CacheRuntime, DatasetStatus, EFCRuntime, GooseFSRuntime, JindoRuntime,
    JuiceFSRuntime, NodeCacheRuntime, ThinRuntime, VineyardRuntime,
};
use crate::meta::ConditionStatus;
use crate::resource::{KindInfo, Resource as _};

/// The name of the built-in engine.
pub const NATIVE: &str = "nodecache";
/// The type of the Dataset condition that says which engine serves it.
pub const CONDITION: &str = "Engine";
/// The reason of that condition when the requested engine is not used.
pub const FALLBACK: &str = "NativeCache";
/// A new value of this Dataset annotation empties the caches of its external engines.
pub const FREE_REQUESTED: &str = "fluvial.io/free-requested";

/// Every external engine.
pub const ENGINES: [&Definition; 5] =
    [&alluxio::ENGINE, &juicefs::ENGINE, &vineyard::ENGINE, &template::THIN, &template::CACHE];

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

const EFC: &str = "cache/efc";
/// Kinds whose servers are not publicly available, with their CacheRuntimeClass in `deploy/engines/proprietary`.
const PROPRIETARY: [(&str, &str); 3] =
    [("JindoRuntime", "cache/jindo"), ("EFCRuntime", EFC), ("GooseFSRuntime", "cache/goosefs")];

/// The fields that the native cache of a Kubernetes member honours, whatever the runtime's kind.
pub const NATIVE_FIELDS: &[&str] =
    &["replicas", "worker.replicas", "worker.enabled", "*.quota", "*.quotaList", "*.quotas[]"];

/// The definition behind an engine name such as `juicefs` or `thin/s3fs`.
#[must_use]
pub fn definition(engine: &str) -> Option<&'static Definition> {
    ENGINES.into_iter().find(|definition| engine.split('/').next() == Some(definition.name))
}

/// A runtime object, reduced to what engines read.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Runtime {
    pub kind: String,
    pub name: String,
    /// The external engine that it asks for, if any.
    pub engine: Option<String>,
    /// The only cluster that it applies to, from the label `fluvial.io/cluster`.
    pub cluster: Option<String>,
    pub settings: Settings,
}

impl Runtime {
    /// Reads a runtime of this kind.
    #[must_use]
    pub fn new(kind: &str, name: &str, spec: &Value) -> Self {
        let settings = Settings::flatten(spec);
        let engine = match ENGINES.iter().find(|definition| definition.kind == kind) {
            Some(Definition { name, template_field: None, .. }) => Some((*name).to_owned()),
            Some(Definition { name, template_field: Some(field), .. }) => {
                settings.get(field).filter(|template| !template.is_empty()).map(|template| format!("{name}/{template}"))
            }
            None => PROPRIETARY.iter().find(|(known, _)| *known == kind).map(|(_, engine)| (*engine).to_owned()),
        };
        Self { kind: kind.to_owned(), name: name.to_owned(), engine, cluster: None, settings }
    }

    /// The runtime that a cluster registered with its Dataset, if an external engine serves it there.
    #[must_use]
    pub fn registered(bound: &BoundRuntime, cluster: &str) -> Option<Self> {
        Some(Self {
            kind: bound.kind.clone()?,
            name: bound.name.clone()?,
            engine: Some(bound.engine.clone()?),
            cluster: Some(cluster.to_owned()),
            settings: Settings(bound.settings.clone().unwrap_or_default()),
        })
    }

    /// The status of this runtime on the hub, whose Dataset has the given status; null if it has no engine to report on.
    #[must_use]
    pub fn status(&self, dataset: &DatasetStatus) -> Value {
        let condition = dataset.conditions.iter().find(|condition| condition.kind == CONDITION);
        let Some((condition, name)) = condition.zip(self.engine.as_ref()) else { return Value::Null };
        let own: Vec<_> = dataset.engines.iter().filter(|engine| engine.name == *name).collect();
        let mut status = if own.is_empty() { serde_json::Map::new() } else { runtime_status(&self.kind, &own) };
        status.insert("conditions".to_owned(), serde_json::json!([condition]));
        status.into()
    }

    /// Why the native cache serves in place of an engine that is not enabled.
    #[must_use]
    pub fn not_enabled(&self) -> String {
        let (kind, engine) = (&self.kind, self.engine.as_deref().unwrap_or(NATIVE));
        let template = engine.split_once('/').map(|(_, template)| template);
        let place = self.cluster.as_ref().map_or_else(|| "any cluster".to_owned(), |name| format!("cluster {name}"));
        match template {
            Some(class) if PROPRIETARY.iter().any(|(known, _)| known == kind) => format!(
                "the servers of {kind} are not publicly available, and no CacheRuntimeClass \"{class}\" is enabled in {place} \
                 (see deploy/engines/proprietary)"
            ),
            _ => format!(
                "engine {engine} is not enabled in {place}: an administrator enables it with the agent's --engine, or the \
                 chart's value `engines`"
            ),
        }
    }
}

/// The state of an assigned engine, for the Dataset's status.
#[must_use]
pub fn status(cluster: &str, work: &EngineWork, report: Option<&EngineReport>) -> EngineStatus {
    let starting = EngineReport::default();
    let report = report.filter(|report| report.engine == work.engine).unwrap_or(&starting);
    let usages = || report.nodes.iter().filter_map(|node| node.usage.as_ref());
    let waiting = report.waiting_for(work);
    EngineStatus {
        cluster: cluster.to_owned(),
        name: work.engine.clone(),
        version: usages().map(|usage| usage.version.clone()).max().unwrap_or_default(),
        ready: waiting.is_none(),
        message: waiting.unwrap_or_default(),
        source: definition(&work.engine).is_some_and(|engine| matches!(engine.sources, Sources::Own(_))),
        desired_workers: work.replicas(),
        ready_workers: report.ready_workers(),
        ready_masters: report.ready(Role::Master),
        ready_clients: report.ready(Role::Client),
        objects: usages().filter_map(|usage| usage.objects).max(),
        settings: work.settings.0.clone(),
        ignored_fields: Vec::new(),
    }
}

/// The content of the condition [`CONDITION`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Summary {
    pub status: ConditionStatus,
    pub reason: &'static str,
    pub message: String,
}

/// Says who serves a dataset. `fallbacks` has a [`fallback`] for each engine that is not used.
#[must_use]
pub fn summary(engines: &[EngineStatus], fallbacks: &[String]) -> Summary {
    let describe = |engine: &EngineStatus| {
        let EngineStatus { name, version, cluster, message, .. } = engine;
        let name = format!("{name} {version}");
        let state = match definition(&engine.name).map(|definition| definition.access) {
            _ if !engine.ready => format!("is not ready: {message}"),
            Some(Access::Cached) => "is the source of the native cache".to_owned(),
            _ => "serves the dataset".to_owned(),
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
#[must_use]
pub fn ignored(fields: &[String]) -> String {
    if fields.is_empty() { String::new() } else { format!(" (fields without effect: {})", fields.join(", ")) }
}
