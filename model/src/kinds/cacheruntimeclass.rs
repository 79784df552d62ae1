//! ① CacheRuntimeClass: how a cache engine is run, for the CacheRuntimes that name it.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use super::embedded::PodTemplateSpec;
use super::operation::OperationKind;
use super::runtime::{AGE, RUNTIME};
use crate::field::{FieldErrors, Path};
use crate::meta::ObjectMeta;
use crate::names::NameRule;
use crate::resource::{KindInfo, Resource, Scope, common_methods};

/// A cache engine that CacheRuntimes run. It has neither `spec` nor `status`.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("required" = ["fileSystemType"]))]
pub struct CacheRuntimeClass {
    #[serde(default)]
    pub api_version: String,
    #[serde(default)]
    pub kind: String,
    #[serde(default)]
    pub metadata: ObjectMeta,
    /// The file system type of the client's mounts, as shown in the mount table.
    #[serde(default)]
    pub file_system_type: String,
    pub topology: Option<Topology>,
    pub extra_resources: Option<ExtraResources>,
    /// How the engine runs data operations. Operations that are not listed are unsupported.
    pub data_operation_specs: Option<Vec<EngineOperation>>,
}

/// The engine's components.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Topology {
    pub master: Option<ComponentDefinition>,
    pub worker: Option<ComponentDefinition>,
    pub client: Option<ComponentDefinition>,
}

/// How a component is run.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ComponentDefinition {
    pub options: Option<BTreeMap<String, String>>,
    pub template: Option<PodTemplateSpec>,
    pub service: Option<ComponentService>,
    pub dependencies: Option<ComponentDependencies>,
    pub execution_entries: Option<ExecutionEntries>,
}

/// The Service through which other components reach this one.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ComponentService {
    /// A headless Service: each pod has its own DNS name.
    pub headless: Option<Headless>,
}

/// A headless Service; it has no settings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Headless {}

/// Resources that the component's pods get in addition to their configuration.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ComponentDependencies {
    pub secret_mount: Option<SecretMount>,
    pub extra_resources: Option<ExtraResourceMounts>,
}

/// Whether the dataset's Secrets are mounted as files.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct SecretMount {
    pub enabled: Option<bool>,
}

/// The class's ConfigMaps to mount as files.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ExtraResourceMounts {
    pub config_maps: Option<Vec<ConfigMapMount>>,
}

/// A ConfigMap of the class and its mount path.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ConfigMapMount {
    pub name: Option<String>,
    pub mount_path: Option<String>,
}

/// Commands that are run in the component's pods.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ExecutionEntries {
    /// Mounts the dataset's sources, and prints which are mounted.
    #[serde(rename = "mountUFS")]
    pub mount_ufs: Option<ExecutionEntry>,
    /// Prints how much is cached.
    pub report_summary: Option<ExecutionEntry>,
}

/// A command, and how many seconds it may take.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ExecutionEntry {
    pub command: Vec<String>,
    pub timeout: Option<i32>,
}

/// Resources created for each CacheRuntime.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ExtraResources {
    pub config_maps: Option<Vec<ExtraConfigMap>>,
}

/// A ConfigMap.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ExtraConfigMap {
    pub name: Option<String>,
    pub data: Option<BTreeMap<String, String>>,
}

/// How the engine does one kind of operation.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct EngineOperation {
    pub name: OperationKind,
    pub image: Option<String>,
    pub command: Option<Vec<String>>,
    pub args: Option<Vec<String>>,
}

impl Resource for CacheRuntimeClass {
    const INFO: KindInfo = KindInfo {
        kind: "CacheRuntimeClass",
        plural: "cacheruntimeclasses",
        singular: "cacheruntimeclass",
        scope: Scope::Cluster,
        status: false,
        name_rule: NameRule::Dns1123Subdomain,
        columns: &[AGE],
        ..RUNTIME
    };

    common_methods!();

    fn validate(&self, _old: Option<&Self>, errors: &mut FieldErrors) {
        if self.file_system_type.is_empty() {
            errors.required(&Path::root("fileSystemType"), "the type of the client's mounts, such as fuse");
        }
    }
}
