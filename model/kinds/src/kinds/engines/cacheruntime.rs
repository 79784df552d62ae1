//! ① CacheRuntime: any cache engine serves the dataset of the same name, as a CacheRuntimeClass describes it.

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use crate::decoding::field::{FieldErrors, Path};
use crate::kinds::engines::json_spec::json_spec;
use crate::kinds::engines::runtime::RuntimePhase;
use crate::kinds::parts::embedded::NodeAffinity;
use crate::meta::Condition;
use crate::resource::{AGE, KindInfo, PrinterColumn, Resource, common_methods, object};

object!(
    /// A dataset served by any cache engine.
    CacheRuntime,
    CacheRuntimeSpec,
    CacheRuntimeStatus
);

json_spec!(CacheRuntimeSpec);

/// The observed state of the engine.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct CacheRuntimeStatus {
    pub value_file: Option<String>,
    pub setup_duration: Option<String>,
    pub conditions: Option<Vec<Condition>>,
    /// The workers' label selector, as a string.
    pub selector: Option<String>,
    /// The nodes that hold cached data, for pods that read it.
    pub cache_affinity: Option<NodeAffinity>,
    pub master: Option<CacheComponentStatus>,
    pub worker: Option<CacheComponentStatus>,
    pub client: Option<CacheComponentStatus>,
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub mount_time: Option<Timestamp>,
}

/// The status of an engine component.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct CacheComponentStatus {
    pub phase: RuntimePhase,
    pub reason: Option<String>,
    pub message: Option<String>,
    pub ready_replicas: Option<i32>,
    pub current_replicas: Option<i32>,
    pub desired_replicas: Option<i32>,
    pub unavailable_replicas: Option<i32>,
    pub available_replicas: Option<i32>,
}

impl Resource for CacheRuntime {
    const INFO: KindInfo = KindInfo {
        kind: "CacheRuntime",
        plural: "cacheruntimes",
        singular: "cacheruntime",
        columns: &[
            AGE,
            // Fluid's column of this name points at a field that does not exist.
            PrinterColumn { name: "Status", kind: "string", pointer: "/status/worker/phase", priority: 0 },
        ],
        ..KindInfo::FLUID
    };

    common_methods!();

    fn validate(&self, _old: Option<&Self>, errors: &mut FieldErrors) {
        if self.spec.0["runtimeClassName"] == "" {
            errors.required(&Path::root("spec").key("runtimeClassName"), "the name of a CacheRuntimeClass");
        }
    }
}
