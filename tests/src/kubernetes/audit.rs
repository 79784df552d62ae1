//! Which requests the API server writes to its audit log.

use serde_json::{Value, json};

/// The user of [`Cluster::audited`](super::cluster::Cluster::audited).
pub(super) const AUDITED: &str = "audited";

/// An audit policy that logs requests from [`AUDITED`] and from service accounts outside `kube-system`.
pub(super) fn policy() -> Value {
    json!({
        "apiVersion": "audit.k8s.io/v1", "kind": "Policy", "omitStages": ["RequestReceived"],
        "rules": [
            { "level": "Metadata", "users": [AUDITED] },
            { "level": "None", "userGroups": ["system:serviceaccounts:kube-system"] },
            { "level": "Metadata", "userGroups": ["system:serviceaccounts"] },
            { "level": "None" },
        ],
    })
}
