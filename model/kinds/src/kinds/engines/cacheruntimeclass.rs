//! ① CacheRuntimeClass: how a cache engine is run, for the CacheRuntimes that name it.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use crate::decoding::field::{FieldErrors, Path};
use crate::decoding::names::NameRule;
use crate::kinds::engines::json_spec::json_spec;
use crate::meta::ObjectMeta;
use crate::resource::{AGE, KindInfo, Resource, Scope, common_methods};

/// A cache engine that CacheRuntimes run. It has neither `spec` nor `status`.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(extend("required" = ["fileSystemType"]))]
pub struct CacheRuntimeClass {
    pub api_version: String,
    pub kind: String,
    pub metadata: ObjectMeta,
    /// The file system type of the client's mounts, as shown in the mount table.
    pub file_system_type: String,
    pub topology: Option<Topology>,
    pub extra_resources: Option<ExtraResources>,
    /// How the engine runs data operations. Operations that are not listed are unsupported.
    pub data_operation_specs: Option<Vec<EngineOperation>>,
}

json_spec!(Topology, ExtraResources, EngineOperation);

impl Resource for CacheRuntimeClass {
    const INFO: KindInfo = KindInfo {
        kind: "CacheRuntimeClass",
        plural: "cacheruntimeclasses",
        singular: "cacheruntimeclass",
        scope: Scope::Cluster,
        status: false,
        name_rule: NameRule::Dns1123Subdomain,
        columns: &[AGE],
        ..KindInfo::FLUID
    };

    common_methods!();

    fn validate(&self, _old: Option<&Self>, errors: &mut FieldErrors) {
        if self.file_system_type.is_empty() {
            errors.required(&Path::root("fileSystemType"), "the type of the client's mounts, such as fuse");
        }
    }
}
