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

json_spec!(AlluxioRuntimeSpec);
object!(
    /// A dataset served by Alluxio.
    AlluxioRuntime,
    AlluxioRuntimeSpec,
    RuntimeStatus
);

impl Resource for AlluxioRuntime {
    const INFO: KindInfo = KindInfo {
        kind: "AlluxioRuntime",
        plural: "alluxioruntimes",
        singular: "alluxioruntime",
        short_names: &["alluxio"],
        columns: GATEWAY_COLUMNS,
        ..KindInfo::FLUID
    };
    const SCALE: Option<Scale> = Some(SCALE);

    common_methods!();
}

json_spec!(EFCRuntimeSpec);
object!(
    /// A dataset served by EFC.
    EFCRuntime,
    EFCRuntimeSpec,
    RuntimeStatus
);

impl Resource for EFCRuntime {
    const INFO: KindInfo = KindInfo {
        kind: "EFCRuntime",
        plural: "efcruntimes",
        singular: "efcruntime",
        short_names: &["efc"],
        columns: MASTER_COLUMNS,
        ..KindInfo::FLUID
    };
    const SCALE: Option<Scale> = Some(SCALE_WITHOUT_SELECTOR);

    common_methods!();
}

json_spec!(GooseFSRuntimeSpec);
object!(
    /// A dataset served by GooseFS.
    GooseFSRuntime,
    GooseFSRuntimeSpec,
    RuntimeStatus
);

impl Resource for GooseFSRuntime {
    const INFO: KindInfo = KindInfo {
        kind: "GooseFSRuntime",
        plural: "goosefsruntimes",
        singular: "goosefsruntime",
        short_names: &["goose"],
        columns: GATEWAY_COLUMNS,
        ..KindInfo::FLUID
    };
    const SCALE: Option<Scale> = Some(SCALE);

    common_methods!();
}

json_spec!(JindoRuntimeSpec);
object!(
    /// A dataset served by JindoCache.
    JindoRuntime,
    JindoRuntimeSpec,
    RuntimeStatus
);

impl Resource for JindoRuntime {
    const INFO: KindInfo = KindInfo {
        kind: "JindoRuntime",
        plural: "jindoruntimes",
        singular: "jindoruntime",
        short_names: &["jindo"],
        columns: MASTER_COLUMNS,
        ..KindInfo::FLUID
    };
    const SCALE: Option<Scale> = Some(SCALE_WITHOUT_SELECTOR);

    common_methods!();
}

json_spec!(JuiceFSRuntimeSpec);
object!(
    /// A dataset served by JuiceFS.
    JuiceFSRuntime,
    JuiceFSRuntimeSpec,
    RuntimeStatus
);

impl Resource for JuiceFSRuntime {
    const INFO: KindInfo = KindInfo {
        kind: "JuiceFSRuntime",
        plural: "juicefsruntimes",
        singular: "juicefsruntime",
        short_names: &["juicefs"],
        columns: WORKER_COLUMNS,
        ..KindInfo::FLUID
    };
    const SCALE: Option<Scale> = Some(SCALE);

    common_methods!();
}

json_spec!(VineyardRuntimeSpec);
object!(
    /// A dataset of objects in memory, served by Vineyard.
    VineyardRuntime,
    VineyardRuntimeSpec,
    RuntimeStatus
);

impl Resource for VineyardRuntime {
    const INFO: KindInfo = KindInfo {
        kind: "VineyardRuntime",
        plural: "vineyardruntimes",
        singular: "vineyardruntime",
        short_names: &["v6d"],
        columns: GATEWAY_COLUMNS,
        ..KindInfo::FLUID
    };
    const SCALE: Option<Scale> = Some(SCALE);

    common_methods!();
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
