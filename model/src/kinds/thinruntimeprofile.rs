//! ① ThinRuntimeProfile: how a FUSE client is run, for the ThinRuntimes that name it.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use super::embedded::{LocalObjectReference, Volume};
use super::runtime::{AGE, RUNTIME};
use super::thinruntime::{ThinFuse, ThinWorker};
use crate::field::{FieldErrors, Path};
use crate::names::NameRule;
use crate::resource::{KindInfo, Resource, Scope, common_methods, object};

object!(
    /// A FUSE client that ThinRuntimes run.
    ThinRuntimeProfile,
    ThinRuntimeProfileSpec,
    ThinRuntimeProfileStatus
);

/// The client and its pods.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ThinRuntimeProfileSpec {
    /// The file system type of the client's mounts, such as `fuse.s3fs`.
    pub file_system_type: String,
    pub image_pull_secrets: Option<Vec<LocalObjectReference>>,
    pub worker: Option<ThinWorker>,
    pub fuse: Option<ThinFuse>,
    pub volumes: Option<Vec<Volume>>,
    #[schemars(extend("x-fluvial-default" = "MountNodePublishSecretIfExists"))]
    pub node_publish_secret_policy: Option<NodePublishSecretPolicy>,
}

/// How the node-publish Secret of a PVC (`pvc://`) is handled.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum NodePublishSecretPolicy {
    NotMountNodePublishSecret,
    MountNodePublishSecretIfExists,
    CopyNodePublishSecretAndMountIfNotExists,
}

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
        ..RUNTIME
    };

    common_methods!();

    fn validate(&self, _old: Option<&Self>, errors: &mut FieldErrors) {
        if self.spec.file_system_type.is_empty() {
            errors.required(&Path::root("spec").key("fileSystemType"), "the type of the client's mounts, such as fuse");
        }
    }
}
