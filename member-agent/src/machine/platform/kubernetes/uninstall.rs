//! ① The chart's objects, and how an agent removes them when its cluster leaves the fleet.
//!
//! The agent first deletes the objects that it can work without. The objects that it needs until the end become
//! dependents of its ClusterRole, which it deletes last. Invariant: only objects that the chart names are deleted. The
//! namespace never is, because it may hold other people's objects.

use fluvial_operator::namespace_roles::{BROAD_ROLE, CLUSTER_ROLE};
use fluvial_operator::webhook::CONFIGURATION;
use kube::api::{Api, ApiResource, DeleteParams, DynamicObject, Patch, PatchParams};
use kube::core::GroupVersionKind;
use kube::{Client, Resource as _};
use serde_json::{Value, json};

use crate::machine::csi::DRIVER;

/// Name of the cluster agent's service account, Deployment, Service, Secret, ConfigMap and Role.
pub const MEMBER: &str = "fluvial-member";
/// Name of the node agents' service account and DaemonSet.
pub const NODE: &str = "fluvial-node";
const RBAC: &str = "rbac.authorization.k8s.io";

/// An object of the chart.
#[derive(Clone, Copy)]
struct Object {
    group: &'static str,
    kind: &'static str,
    name: &'static str,
    is_namespaced: bool,
}

const fn of_cluster(group: &'static str, kind: &'static str, name: &'static str) -> Object {
    Object { group, kind, name, is_namespaced: false }
}

const fn of_namespace(group: &'static str, kind: &'static str, name: &'static str) -> Object {
    Object { group, kind, name, is_namespaced: true }
}

const ROLE: Object = of_cluster(RBAC, "ClusterRole", CLUSTER_ROLE);
const ROLE_BINDING: Object = of_cluster(RBAC, "ClusterRoleBinding", CLUSTER_ROLE);

/// The cluster-scoped objects that the agent can work without. Some exist only with certain values of the chart.
const OF_CLUSTER: [Object; 8] = [
    of_cluster(RBAC, "ClusterRole", BROAD_ROLE),
    of_cluster(RBAC, "ClusterRoleBinding", BROAD_ROLE),
    of_cluster(RBAC, "ClusterRole", "fluvial-kueue"),
    of_cluster(RBAC, "ClusterRoleBinding", "fluvial-kueue"),
    of_cluster(RBAC, "ClusterRole", "fluvial-view"),
    of_cluster(RBAC, "ClusterRole", "fluvial-edit"),
    of_cluster("storage.k8s.io", "CSIDriver", DRIVER),
    of_cluster("admissionregistration.k8s.io", "MutatingWebhookConfiguration", CONFIGURATION),
];
const OF_NAMESPACE: [Object; 8] = [
    of_namespace("apps", "DaemonSet", NODE),
    of_namespace("", "ServiceAccount", NODE),
    of_namespace("", "Service", MEMBER),
    of_namespace("", "ConfigMap", MEMBER),
    of_namespace("", "ResourceQuota", "fluvial-critical-pods"),
    of_namespace("networking.k8s.io", "NetworkPolicy", MEMBER),
    of_namespace("", "Secret", "fluvial-proxy"),
    of_namespace("", "Secret", MEMBER),
];
const PUBLIC_SERVICE: Object = of_namespace("", "Service", "fluvial-member-public");
const NEEDED_TO_THE_END: [Object; 5] = [
    of_namespace("apps", "Deployment", MEMBER),
    of_namespace("", "ServiceAccount", MEMBER),
    of_namespace(RBAC, "Role", MEMBER),
    of_namespace(RBAC, "RoleBinding", MEMBER),
    ROLE_BINDING,
];

impl Object {
    fn resource(self) -> ApiResource {
        ApiResource::from_gvk(&GroupVersionKind::gvk(self.group, "v1", self.kind))
    }

    fn api(self, client: &Client) -> Api<DynamicObject> {
        let client = client.clone();
        let resource = self.resource();
        if self.is_namespaced {
            Api::default_namespaced_with(client, &resource)
        } else {
            Api::all_with(client, &resource)
        }
    }

    async fn set_owner(self, client: &Client, owner: &Value) -> kube::Result<()> {
        let patch = Patch::Merge(json!({ "metadata": { "ownerReferences": [owner] } }));
        unless_absent(self.api(client).patch(self.name, &PatchParams::default(), &patch).await)
    }

    async fn delete(self, client: &Client) -> kube::Result<()> {
        unless_absent(self.api(client).delete(self.name, &DeleteParams::background()).await)
    }
}

pub(super) fn unless_absent<T>(result: kube::Result<T>) -> kube::Result<()> {
    match result {
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(()),
        result => result.map(drop),
    }
}

/// Whether the API server has forbidden a request. The role from an earlier chart may lack the permission.
pub(super) fn is_forbidden(error: &kube::Error) -> bool {
    matches!(error, kube::Error::Api(status) if status.code == 403)
}

/// Makes the chart's cluster-scoped objects dependents of the agent's namespace, so that they are deleted with it.
///
/// `namespace` is the owner reference. Objects that the agent may not patch are skipped.
pub(super) async fn tie_to_namespace(client: &Client, namespace: &Value) -> kube::Result<()> {
    for object in OF_CLUSTER.into_iter().chain([ROLE, ROLE_BINDING]) {
        match object.set_owner(client, namespace).await {
            Err(error) if is_forbidden(&error) => {}
            owned => owned?,
        }
    }
    Ok(())
}

/// Removes the chart's objects, and with them this agent.
pub(super) async fn remove(client: &Client) -> kube::Result<()> {
    // The objects that the agent needs until the end become dependents of its ClusterRole, which is deleted last.
    let role = ROLE.api(client).get(ROLE.name).await?;
    let owner = json!(role.owner_ref(&ROLE.resource()));
    for object in NEEDED_TO_THE_END {
        object.set_owner(client, &owner).await?;
    }
    // An earlier chart has neither this Service nor the permission to delete it.
    PUBLIC_SERVICE.delete(client).await.or_else(|error| if is_forbidden(&error) { Ok(()) } else { Err(error) })?;
    for object in OF_CLUSTER.into_iter().chain(OF_NAMESPACE).chain([ROLE]) {
        object.delete(client).await?;
    }
    Ok(())
}
