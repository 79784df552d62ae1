//! ④ JoinToken: the hub's record of a token that was handed out. It holds a hash, never the token.

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use crate::kinds::fleet::join_policy::JoinPolicy;
use crate::resource::{KindInfo, PrinterColumn, Resource, Scope, Writers, common_methods, object};

object!(
    /// A token with which one cluster or one hub may join once, or with which many clusters may join under a policy.
    /// The object's name is the token's public id.
    JoinToken,
    JoinTokenSpec,
    JoinTokenStatus
);

/// Who may join with the token, and until when.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct JoinTokenSpec {
    /// The cluster that may join; empty for a hub's token and a reusable one.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cluster: String,
    /// Whether the token is for a hub instead of a cluster.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub hub: bool,
    /// Makes the token reusable: any cluster that the policy allows may register with it.
    pub policy: Option<JoinPolicy>,
    /// The SHA-256 hash of the token's secret part, in hex. For a reusable token the hash has a prefix.
    pub secret_hash: String,
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub expires_at: Option<Timestamp>,
}

/// Whether and when the token was used.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct JoinTokenStatus {
    /// The SHA-256 hash of the key that used the token, in hex. The same key may use the token again, in case the reply
    /// was lost.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub used_by: String,
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub used_at: Option<Timestamp>,
    /// How many clusters have registered with a reusable token.
    pub clusters: Option<usize>,
}

impl Resource for JoinToken {
    const INFO: KindInfo = KindInfo {
        kind: "JoinToken",
        plural: "jointokens",
        singular: "jointoken",
        scope: Scope::Cluster,
        // Created only by the hub's token endpoint, which alone knows the secret. Users can list and delete them.
        writers: Writers::HubUntilDeleted,
        status: false,
        columns: &[
            PrinterColumn { name: "Cluster", kind: "string", pointer: "/spec/cluster", priority: 0 },
            PrinterColumn { name: "Expires", kind: "string", pointer: "/spec/expiresAt", priority: 0 },
            PrinterColumn { name: "Used", kind: "string", pointer: "/status/usedAt", priority: 0 },
            PrinterColumn { name: "Names", kind: "string", pointer: "/spec/policy/names", priority: 0 },
            PrinterColumn { name: "Registered", kind: "integer", pointer: "/status/clusters", priority: 0 },
        ],
        ..KindInfo::FLUVIAL
    };

    common_methods!();
}
