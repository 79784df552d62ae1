//! ③⑤ The list of engines, and which of them a runtime object asks for.

use std::collections::BTreeMap;

use fluvial_kinds::kinds::data::dataset::{BoundRuntime, Dataset, DatasetStatus};
use fluvial_kinds::kinds::fleet::cluster::{Cluster, ClusterState};
use fluvial_kinds::resource::Resource as _;
use fluvial_kinds::status::readiness::{self, Health, Readiness, Server};
use serde_json::Value;

use super::definition::{Access, Definition};
use super::runtime_status::runtime_status;
use super::settings::Settings;
use super::{alluxio, juicefs, template, vineyard};

/// The name of the built-in engine.
pub const NATIVE: &str = "nodecache";
/// The type of the Dataset condition that says which engine serves it.
pub const CONDITION: &str = "Engine";

/// Every external engine.
pub const ENGINES: [&Definition; 5] =
    [&alluxio::ENGINE, &juicefs::ENGINE, &vineyard::ENGINE, &template::THIN, &template::CACHE];

pub(super) const EFC: &str = "cache/efc";
/// Kinds whose servers are not publicly available, with their CacheRuntimeClass in `deploy/engines/proprietary`.
pub(super) const PROPRIETARY: [(&str, &str); 3] =
    [("JindoRuntime", "cache/jindo"), ("EFCRuntime", EFC), ("GooseFSRuntime", "cache/goosefs")];

/// The definition behind an engine name such as `juicefs` or `thin/s3fs`.
pub fn definition(engine: &str) -> Option<&'static Definition> {
    ENGINES.into_iter().find(|definition| engine.split('/').next() == Some(definition.name))
}

/// Whether the engine of this name serves objects through a socket, not files.
pub fn holds_objects(engine: &str) -> bool {
    definition(engine).is_some_and(|definition| definition.access == Access::Socket)
}

/// A runtime object, reduced to what engines read.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Runtime {
    pub kind: String,
    pub name: String,
    /// The external engine that the runtime asks for, if any.
    pub engine: Option<String>,
    /// The only cluster to which the runtime applies, from the label `fluvial.io/cluster`.
    pub cluster: Option<String>,
    pub settings: Settings,
    /// Whether an administrator wrote the runtime. Its engine may then run without a grant in a cluster that lends its
    /// identity.
    pub is_trusted: bool,
}

impl Runtime {
    /// Builds a `Runtime` from the spec of a runtime object, and determines the external engine that it asks for.
    ///
    /// For a kind that is defined by a profile or class, the engine's name includes that, as in `thin/s3fs`.
    pub fn new(kind: &str, name: &str, spec: &Value) -> Self {
        let settings = Settings::flatten(spec);
        let engine = match ENGINES.iter().find(|definition| definition.kind == kind) {
            Some(Definition { name, template_field: None, .. }) => Some((*name).to_owned()),
            Some(Definition { name, template_field: Some(field), .. }) => {
                settings.get(field).filter(|template| !template.is_empty()).map(|template| format!("{name}/{template}"))
            }
            None => PROPRIETARY.iter().find(|(known, _)| *known == kind).map(|(_, engine)| (*engine).to_owned()),
        };
        Self { kind: kind.to_owned(), name: name.to_owned(), engine, cluster: None, settings, is_trusted: false }
    }

    /// The runtime that a cluster registered with its Dataset, if an external engine serves it there.
    pub fn registered(bound: &BoundRuntime, cluster: &str) -> Option<Self> {
        Some(Self {
            kind: bound.kind.clone()?,
            name: bound.name.clone()?,
            engine: Some(bound.engine.clone()?),
            cluster: Some(cluster.to_owned()),
            settings: Settings(bound.settings.clone().unwrap_or_default()),
            is_trusted: false,
        })
    }

    /// Derives this runtime's status on the hub from the status of its Dataset. Null if the runtime asks for no
    /// external engine, or the Dataset has no `Engine` condition.
    pub fn status(&self, dataset: &DatasetStatus) -> Value {
        let condition = dataset.conditions.iter().find(|condition| condition.kind == CONDITION);
        let Some((condition, name)) = condition.zip(self.engine.as_ref()) else { return Value::Null };
        let own: Vec<_> = dataset.engines.iter().filter(|engine| engine.name == *name).collect();
        let mut status = if own.is_empty() { serde_json::Map::new() } else { runtime_status(&self.kind, &own) };
        status.insert("conditions".to_owned(), serde_json::json!([condition]));
        status.into()
    }

    /// The readiness of this runtime on the hub. It is ready if its Dataset is ready, and its engine is ready in every
    /// cluster that runs it.
    pub fn readiness(&self, dataset: Option<&Dataset>, clusters: &BTreeMap<String, Cluster>) -> Readiness {
        let dataset_readiness =
            dataset.and_then(|dataset| readiness::of(Dataset::INFO.kind, Server::Hub, &dataset.to_value().ok()?));
        let Some((dataset_readiness, status)) =
            dataset_readiness.zip(dataset.and_then(|dataset| dataset.status.as_ref()))
        else {
            return Readiness::new(Health::Reconciling, "NoDataset", format!("no dataset {}", self.name));
        };
        if dataset_readiness.health != Health::Ready {
            return dataset_readiness;
        }
        let mut engine_statuses = status.engines.iter().filter(|engine| Some(&engine.name) == self.engine.as_ref());
        let is_silent =
            |name: &str| clusters.get(name).is_some_and(|cluster| cluster.state() == ClusterState::Unreachable);
        if let Some(engine) = engine_statuses.clone().find(|engine| is_silent(&engine.cluster)) {
            let message =
                format!("no agent responds in {}, so the state of {} there is unknown", engine.cluster, engine.name);
            return Readiness::new(Health::Reconciling, "ClusterUnreachable", message);
        }
        if let Some(engine) = engine_statuses.find(|engine| !engine.ready) {
            let message = format!("{} in {}: {}", engine.name, engine.cluster, engine.message);
            return Readiness::new(Health::Reconciling, "EngineNotReady", message);
        }
        match status.conditions.iter().find(|condition| condition.kind == CONDITION && self.engine.is_some()) {
            Some(condition) => Readiness::new(Health::Ready, &condition.reason, condition.message.clone()),
            None => Readiness::new(Health::Ready, "Served", "the native cache serves the dataset"),
        }
    }

    /// Why the native cache serves in place of an engine that is not enabled.
    pub fn not_enabled(&self) -> String {
        let kind = &self.kind;
        let engine = self.engine.as_deref().unwrap_or(NATIVE);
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
