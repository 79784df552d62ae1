//! The exporter through which a sync writes to a claim. It exists only while the sync is assigned.
//!
//! Invariants: nothing is written to a claim that an application uses; an assignment from the hub alone never opens a
//! claim for writing, since a user of the hub may have no permissions in this cluster. An annotation on the claim, or a
//! DataMigrate in the cluster, must name the dataset.

use std::collections::{BTreeMap, BTreeSet};

use fluvial_base::manifest::hash::short_hash;
use fluvial_model::protocol::desired::MigrateWork;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::api::{Api, ListParams};
use kube::{Client, ResourceExt as _};
use serde_json::json;

use super::deployment::{self, Exporter, Rights, exporter_name};
use crate::agent::Sidecar;
use crate::claim_sharing::{self, RECEIVER};
use crate::context::delete;
use crate::dataset::{MANAGED_BY, MANAGER};
use crate::error::Error;
use crate::pods::namespaces::{KEEP_OWNERS, Security, security};

/// The annotation of a claim that names the dataset which may be synced into it, by its name on the hub.
const RECEIVES: &str = "fluvial.io/receives";

/// Whether a sync can write to its claim.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum State {
    /// The Deployment is applied, and nothing is known to be wrong with its pod.
    Applied,
    /// The pod cannot run yet, for this reason.
    Waiting(String),
    /// The cluster has not allowed the sync.
    Refused(String),
}

/// The id of a sync's exporter, which is used in its labels and in the path that it announces.
fn id(operation: &str) -> String {
    format!("sync-{}", short_hash(operation, 16))
}

/// The name under which a sync's exporter offers the target directory to the agents: the exporter's id, followed by the
/// directory.
///
/// It differs from a source's `CLAIM/DIR`, so that neither readers nor other syncs use this pod.
pub fn export(work: &MigrateWork) -> String {
    format!("{}{}", id(&work.operation), work.target.uri.path())
}

/// Returns a message for the user if this cluster does not let a sync write to the claim, and `None` if it does.
///
/// `is_asked_here` says that a DataMigrate in this cluster requested the sync, which counts as consent.
fn refusal(
    work: &MigrateWork,
    claim: &PersistentVolumeClaim,
    security: Security,
    is_asked_here: bool,
) -> Option<String> {
    let namespace = &work.dataset.namespace;
    let dataset = &work.dataset.name;
    let name = claim.name_any();
    if claim.labels().get(MANAGED_BY).is_some_and(|manager| manager == MANAGER) {
        Some(format!("the claim \"{name}\" is that of a Dataset: sync to an ordinary claim"))
    } else if !is_asked_here && claim.annotations().get(RECEIVES) != Some(dataset) {
        Some(format!(
            "the claim \"{name}\" does not accept dataset {dataset}: run `kubectl annotate pvc {name} -n {namespace} \
             --overwrite {RECEIVES}={dataset}` there"
        ))
    } else if work.keeps_owners() && !security.may_keep_owners {
        Some(format!(
            "namespace {namespace} may not keep owners: an administrator allows it with `kubectl annotate namespace \
             {namespace} {KEEP_OWNERS}=true` there"
        ))
    } else if work.keeps_owners() && security.is_restricted {
        Some(format!(
            "only root can set owners, so namespace {namespace} needs the Pod Security level baseline, not restricted"
        ))
    } else {
        None
    }
}

/// Starts, moves or stops the exporter pod through which a sync writes to its claim. Whenever the sync must wait for
/// the claim or may not use it, the exporter is deleted.
///
/// `is_asked_here` says that a DataMigrate of this cluster requested the sync, and `is_connected` that the exporter has
/// connected to the agent.
pub async fn reconcile(
    client: &Client,
    pod: &Sidecar,
    work: &MigrateWork,
    is_asked_here: bool,
    is_connected: bool,
) -> Result<State, Error> {
    let namespace = &work.dataset.namespace;
    let claim = match claim_sharing::claim(client, namespace, work.target.uri.authority()).await? {
        Ok(claim) => claim,
        Err(why) => return remove(client, work).await.map(|()| State::Waiting(why)),
    };
    let security = security(client, namespace).await?;
    if let Some(why) = refusal(work, &claim, security, is_asked_here) {
        return remove(client, work).await.map(|()| State::Refused(why));
    }
    // Only root can set owners. A new volume also belongs to root, so the pod runs as root wherever the namespace
    // admits that. It does not if it is restricted, or if the platform assigns the users of its pods.
    let admits_root = !security.is_restricted && security.default_user.is_some();
    let is_root = work.keeps_owners() || admits_root;
    let id = id(&work.operation);
    let users = claim_sharing::users(client, namespace).await?;
    // Do not sync into a claim that an application uses. If the sync replaced a file that the application has open, the
    // application's later writes to it would be lost.
    let application = claim_sharing::applications_of(work.target.uri.authority(), &users).next();
    if let Some(application) = application
        && !work.is_dry_run()
    {
        let why = format!(
            "pod {application} uses the claim \"{}\", and a sync would replace its files: stop the pod, or cancel the sync",
            claim.name_any()
        );
        return remove(client, work).await.map(|()| State::Waiting(why));
    }
    // A pod that is not root changes the group of the claim's files, so it must not share the claim.
    let needs_claim_alone = !is_root;
    let node = match claim_sharing::node_for(&id, std::slice::from_ref(&claim), &users, needs_claim_alone) {
        Ok(node) => node,
        Err(why) => return remove(client, work).await.map(|()| State::Waiting(why)),
    };
    let user = if is_root { Some(0) } else { security.default_user };
    let exporter = Exporter {
        namespace,
        id: &id,
        owner: json!({ "apiVersion": "v1", "kind": "PersistentVolumeClaim", "name": claim.name_any(), "uid": claim.uid() }),
        claims: BTreeMap::from([(id.as_str(), work.target.uri.authority())]),
        exports: vec![export(work)],
        user,
        group: user,
        rights: if work.keeps_owners() { Rights::SetOwners } else { Rights::Write },
        node,
    };
    // Apply the Deployment. Unless the exporter has connected already, look for the reason why it has not.
    let cause = match deployment::apply(client, namespace, &id, &exporter.deployment(pod)).await {
        Err(error) => return error.refusal().map(State::Refused).ok_or(error),
        Ok(_) if is_connected => None,
        Ok(Some(refusal)) => Some(refusal),
        Ok(None) => match deployment::pod(client, namespace, &id).await? {
            Some(pod) => deployment::why_unusable(client, &pod, true).await?,
            None => None,
        },
    };
    Ok(cause.map_or(State::Applied, State::Waiting))
}

/// Deletes the exporter of a sync, if there is one.
pub async fn remove(client: &Client, work: &MigrateWork) -> Result<(), Error> {
    remove_named(client, &work.dataset.namespace, &id(&work.operation)).await
}

async fn remove_named(client: &Client, namespace: &str, id: &str) -> Result<(), Error> {
    let deployments = Api::<Deployment>::namespaced(client.clone(), namespace);
    delete(&deployments, &exporter_name(id), "delete the Deployment that writes to a claim").await
}

/// Deletes the exporters of all syncs except those whose uids `running` returns. A sync that ends while the agent is
/// being replaced leaves its exporter behind.
pub async fn sweep(client: &Client, running: impl FnOnce() -> Vec<String>) -> Result<(), Error> {
    let pods = Api::<Pod>::all(client.clone()).list(&ListParams::default().labels(RECEIVER).match_any()).await;
    let pods = pods.map_err(Error::api("list the pods that write to claims"))?.items;
    let running_ids: BTreeSet<String> = running().iter().map(|operation| id(operation)).collect();
    for pod in pods {
        if let Some(id) = pod.labels().get(RECEIVER).filter(|id| !running_ids.contains(*id)) {
            remove_named(client, &pod.namespace().unwrap_or_default(), id).await?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLAIN: Security = Security { is_restricted: false, default_user: None, may_keep_owners: false };

    /// A sync of the dataset `set` into the claim `disk`.
    fn work(keeps_owners: bool) -> MigrateWork {
        let pass = json!({ "mirror": { "settings": { "options": { "keepOwners": keeps_owners } } } });
        let work = json!({
            "dataset": { "namespace": "team", "name": "set", "uid": "u" }, "operation": "o",
            "sources": [], "target": { "uri": "pvc://disk" }, "streams": 0, "pass": pass,
            "pass_number": 1, "assigned": "2027-01-01T00:00:00Z",
        });
        serde_json::from_value(work).unwrap()
    }

    fn claim(receives: Option<&str>) -> PersistentVolumeClaim {
        let annotations = receives.map_or_else(|| json!({}), |dataset| json!({ "fluvial.io/receives": dataset }));
        serde_json::from_value(json!({ "metadata": { "name": "disk", "annotations": annotations } })).unwrap()
    }

    // Promise: kubernetes/claim-consent
    #[test]
    fn a_claim_is_written_only_if_its_annotation_or_its_own_cluster_names_the_dataset() {
        for (receives, is_asked_here, is_written) in
            [(None, false, false), (Some("other"), false, false), (Some("set"), false, true), (None, true, true)]
        {
            let why = refusal(&work(false), &claim(receives), PLAIN, is_asked_here);
            assert_eq!(why.is_none(), is_written, "{receives:?} {is_asked_here}: {why:?}");
        }
    }

    // Promise: kubernetes/claim-consent
    #[test]
    fn owners_are_kept_only_in_a_namespace_that_allows_it() {
        let why = |security| refusal(&work(true), &claim(Some("set")), security, true);
        assert!(why(PLAIN).unwrap().contains("fluvial.io/keep-owners=true"));
        assert_eq!(why(Security { may_keep_owners: true, ..PLAIN }), None);
    }
}
