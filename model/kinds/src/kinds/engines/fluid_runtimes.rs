//! ① Fluid's engine-specific runtime kinds. A runtime configures caching for the dataset of the same name.
//!
//! Their specs are JSON, checked against the schemas of [`mod@crate::kinds::engines::json_spec`].

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::decoding::field::{FieldErrors, Path};
use crate::decoding::names::NameRule;
use crate::kinds::engines::json_spec::json_spec;
use crate::kinds::engines::runtime::{
    GATEWAY_COLUMNS, MASTER_COLUMNS, RuntimeStatus, SCALE, SCALE_WITHOUT_SELECTOR, WORKER_COLUMNS,
};
use crate::resource::{AGE, KindInfo, Resource, Scale, Scope, common_methods, object};

/// Declares a runtime kind that has the `/scale` subresource, and no rules beyond its schema.
macro_rules! scalable_runtime {
    ($(#[$doc:meta])* $name:ident, $spec:ident, $singular:literal, $short_name:literal, $columns:expr, $scale:expr) => {
        json_spec!($spec);
        object!($(#[$doc])* $name, $spec, RuntimeStatus);

        impl Resource for $name {
            const INFO: KindInfo = KindInfo {
                kind: stringify!($name),
                plural: concat!($singular, "s"),
                singular: $singular,
                short_names: &[$short_name],
                columns: $columns,
                ..KindInfo::FLUID
            };
            const SCALE: Option<Scale> = Some($scale);

            common_methods!();
        }
    };
}

scalable_runtime! {
    /// A dataset served by Alluxio.
    AlluxioRuntime, AlluxioRuntimeSpec, "alluxioruntime", "alluxio", GATEWAY_COLUMNS, SCALE
}

scalable_runtime! {
    /// A dataset served by EFC.
    EFCRuntime, EFCRuntimeSpec, "efcruntime", "efc", MASTER_COLUMNS, SCALE_WITHOUT_SELECTOR
}

scalable_runtime! {
    /// A dataset served by GooseFS.
    GooseFSRuntime, GooseFSRuntimeSpec, "goosefsruntime", "goose", GATEWAY_COLUMNS, SCALE
}

scalable_runtime! {
    /// A dataset served by JindoCache.
    JindoRuntime, JindoRuntimeSpec, "jindoruntime", "jindo", MASTER_COLUMNS, SCALE_WITHOUT_SELECTOR
}

scalable_runtime! {
    /// A dataset served by JuiceFS.
    JuiceFSRuntime, JuiceFSRuntimeSpec, "juicefsruntime", "juicefs", WORKER_COLUMNS, SCALE
}

scalable_runtime! {
    /// A dataset of objects in memory, served by Vineyard.
    VineyardRuntime, VineyardRuntimeSpec, "vineyardruntime", "v6d", GATEWAY_COLUMNS, SCALE
}

json_spec!(ThinRuntimeSpec);
object!(
    /// A dataset served by any FUSE client.
    ThinRuntime,
    ThinRuntimeSpec,
    RuntimeStatus
);

impl Resource for ThinRuntime {
    const INFO: KindInfo = KindInfo {
        kind: "ThinRuntime",
        plural: "thinruntimes",
        singular: "thinruntime",
        categories: &[],
        columns: &[AGE],
        ..KindInfo::FLUID
    };

    common_methods!();
}

json_spec!(ThinRuntimeProfileSpec);
object!(
    /// A FUSE client that ThinRuntimes run.
    ThinRuntimeProfile,
    ThinRuntimeProfileSpec,
    ThinRuntimeProfileStatus
);

/// A profile has no status fields.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ThinRuntimeProfileStatus {}

impl Resource for ThinRuntimeProfile {
    const INFO: KindInfo = KindInfo {
        kind: "ThinRuntimeProfile",
        plural: "thinruntimeprofiles",
        singular: "thinruntimeprofile",
        categories: &[],
        scope: Scope::Cluster,
        name_rule: NameRule::Dns1123Subdomain,
        columns: &[AGE],
        ..KindInfo::FLUID
    };

    common_methods!();

    fn validate(&self, _old: Option<&Self>, errors: &mut FieldErrors) {
        if self.spec.0["fileSystemType"] == "" {
            errors.required(&Path::root("spec").key("fileSystemType"), "the type of the client's mounts, such as fuse");
        }
    }
}
