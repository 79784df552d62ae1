//! ⑤ Decides whether, and on which node, an exporter pod may mount PersistentVolumeClaims without blocking other pods
//! that need them. An exporter serves a claim's files to the cluster's agents.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::api::{Api, ListParams};
use kube::{Client, ResourceExt as _};

use crate::error::Error;

/// The label of exporter pods. Its value is the name of their Dataset, or an id derived from their sync.
pub(crate) const CLAIMS_OF: &str = "fluvial.io/claims-of";
/// The label that marks an exporter pod through which a sync writes to a claim. Its value equals that of `CLAIMS_OF`.
pub(crate) const RECEIVER: &str = "fluvial.io/receiver";
/// The annotation of an exporter that is pinned to the node on which its claims are used.
pub(crate) const FOLLOWS_NODE: &str = "fluvial.io/follows-node";

/// A pod that mounts PersistentVolumeClaims and has not ended.
#[derive(Debug, Clone, Default)]
pub struct ClaimUser {
    name: String,
    claims: Vec<String>,
    node: Option<String>,
    is_terminating: bool,
    /// For an exporter: the value of its label [`CLAIMS_OF`].
    exporter: Option<String>,
    /// For an exporter: whether its spec pins it to its node.
    is_pinned: bool,
    /// Whether the pod is an exporter that only reads. Such a pod is stopped or moved when any other pod needs its
    /// claims.
    gives_way: bool,
}

pub type ClaimUsers = Arc<[ClaimUser]>;

/// Lists the pods of a namespace that have claims, from the API server's cache.
pub async fn users(client: &Client, namespace: &str) -> Result<ClaimUsers, Error> {
    let unfinished_pods = ListParams::default().fields("status.phase!=Succeeded,status.phase!=Failed").match_any();
    let pods = Api::<Pod>::namespaced(client.clone(), namespace).list(&unfinished_pods).await;
    let user = |pod: &Pod| {
        let spec = pod.spec.as_ref()?;
        let claims = spec.volumes.iter().flatten().filter_map(|volume| volume.persistent_volume_claim.as_ref());
        Some(ClaimUser {
            name: pod.name_any(),
            claims: claims.map(|claim| claim.claim_name.clone()).collect(),
            node: spec.node_name.clone(),
            is_terminating: pod.metadata.deletion_timestamp.is_some(),
            exporter: pod.labels().get(CLAIMS_OF).cloned(),
            is_pinned: pod.annotations().contains_key(FOLLOWS_NODE),
            gives_way: pod.labels().contains_key(CLAIMS_OF) && !pod.labels().contains_key(RECEIVER),
        })
    };
    let pods = pods.map_err(Error::api("look up the pods that use a claim"))?;
    Ok(pods.iter().filter_map(user).filter(|user| !user.claims.is_empty()).collect())
}

/// Fetches a PersistentVolumeClaim. The outer error is a failed request. The inner error is a message for the user,
/// which says that the claim is missing or being deleted.
pub(crate) async fn claim(
    client: &Client,
    namespace: &str,
    name: &str,
) -> Result<Result<PersistentVolumeClaim, String>, Error> {
    let found = Api::<PersistentVolumeClaim>::namespaced(client.clone(), namespace).get_opt(name).await;
    Ok(match found.map_err(Error::api("look up a claim"))? {
        None => Err(format!("there is no claim \"{name}\" in namespace {namespace}")),
        Some(claim) if claim.metadata.deletion_timestamp.is_some() => {
            Err(format!("somebody has deleted the claim \"{name}\" in namespace {namespace}"))
        }
        Some(claim) => Ok(claim),
    })
}

/// The names of the pods, other than exporters, that use a claim or will once they start.
pub fn applications_of<'a>(claim: &str, users: &'a [ClaimUser]) -> impl Iterator<Item = &'a str> {
    let is_application =
        move |user: &&ClaimUser| user.exporter.is_none() && user.claims.iter().any(|used| used == claim);
    users.iter().filter(is_application).map(|user| user.name.as_str())
}

/// Decides where an exporter pod may run, given the pods (`users`) that use its claims. Returns the node to which it
/// must be pinned, or `None` if it may run anywhere.
///
/// `exporter_id` is the value of its label [`CLAIMS_OF`]. If `needs_claims_alone` is set, the exporter may not share a
/// claim with any other pod.
///
/// # Errors
/// Why the exporter must not run at present.
pub(crate) fn node_for(
    exporter_id: &str,
    claims: &[PersistentVolumeClaim],
    users: &[ClaimUser],
    needs_claims_alone: bool,
) -> Result<Option<String>, String> {
    let is_this_exporter = |user: &&ClaimUser| user.exporter.as_deref() == Some(exporter_id);
    let mut required_node: Option<&String> = None;
    for claim in claims {
        let name = claim.name_any();
        let has_mode = |mode: &str| {
            claim.spec.iter().flat_map(|spec| spec.access_modes.iter().flatten()).any(|offered| offered == mode)
        };
        let is_bound = claim.spec.as_ref().is_some_and(|spec| spec.volume_name.is_some());
        let is_single_node = has_mode("ReadWriteOnce") && !has_mode("ReadWriteMany");
        for user in
            users.iter().filter(|user| !user.gives_way && !is_this_exporter(user) && user.claims.contains(&name))
        {
            let why = if has_mode("ReadWriteOncePod") {
                "which only one pod can mount (ReadWriteOncePod)"
            } else if needs_claims_alone {
                "whose files get another group when it is written in a restricted namespace"
            } else {
                match &user.node {
                    // Let the user's pod be scheduled first, because the first pod may decide in which zone the volume
                    // is created.
                    None if !is_bound => "which is not bound yet",
                    // The first pod that uses a single-node claim decides the node.
                    Some(node) if is_single_node && !user.is_terminating => {
                        let first_node = *required_node.get_or_insert(node);
                        if first_node == node {
                            continue;
                        }
                        "which only one node can mount (ReadWriteOnce), and a pod on another node uses these claims too"
                    }
                    _ => continue,
                }
            };
            return Err(format!("pod {} uses the claim \"{name}\", {why}", user.name));
        }
    }
    // Pinning or unpinning restarts the exporter, so one that is in the right place stays as it is.
    let scheduled_exporter =
        users.iter().filter(is_this_exporter).find(|pod| pod.node.is_some() && !pod.is_terminating);
    Ok(match scheduled_exporter {
        Some(pod) if required_node.is_none() || pod.node.as_ref() == required_node => {
            if pod.is_pinned {
                pod.node.clone()
            } else {
                None
            }
        }
        _ => required_node.cloned(),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_exporter_follows_the_node_of_a_claims_user_or_gives_way() {
        let app = |node: Option<&str>| ClaimUser {
            claims: vec!["disk".into()],
            node: node.map(Into::into),
            ..ClaimUser::default()
        };
        let own = |node, is_pinned| ClaimUser { exporter: Some("set".into()), gives_way: true, is_pinned, ..app(node) };
        let leaving = ClaimUser { is_terminating: true, ..app(Some("one")) };
        for (mode, users, expected) in [
            ("ReadWriteOncePod", vec![own(Some("one"), false)], Ok(None)),
            ("ReadWriteOncePod", vec![own(Some("one"), false), app(None)], Err(())),
            ("ReadWriteOncePod", vec![leaving.clone()], Err(())),
            ("ReadWriteOnce", vec![app(Some("one"))], Ok(Some("one"))),
            ("ReadWriteOnce", vec![app(Some("one")), own(Some("one"), false)], Ok(None)),
            ("ReadWriteOnce", vec![leaving, app(Some("two")), own(Some("one"), true)], Ok(Some("two"))),
            ("ReadWriteOnce", vec![app(Some("one")), app(Some("two"))], Err(())),
            ("ReadWriteOnce", vec![own(Some("one"), true)], Ok(Some("one"))),
            ("ReadWriteOnce", vec![own(None, true)], Ok(None)),
            ("ReadWriteMany", vec![app(Some("one")), app(Some("two"))], Ok(None)),
        ] {
            let claim = json!({ "metadata": { "name": "disk" }, "spec": { "accessModes": [mode], "volumeName": "v" } });
            let found = node_for("set", &[serde_json::from_value(claim).unwrap()], &users, false);
            assert_eq!(found.as_ref().map(Option::as_deref).map_err(drop), expected, "{mode} {users:?}");
        }
    }
}
