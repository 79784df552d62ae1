//! ① Admits the cluster's pods: a pod presents a projected service account token, the API server authenticates it, and
//! a hub issues the certificate.
//!
//! Invariants: a node agent pod can join only as the node it runs on; any other pod can only read the dataset behind a
//! PVC of its namespace, as if it had mounted it, or export PVCs of its namespace. The tokens are valid for nothing
//! else.

use fluvial_base::cache::DatasetKey;
use fluvial_base::reporting::causes::chain;
use fluvial_kinds::kinds::data::dataset::reference::split_reference;
use fluvial_operator::webhook::sidecar::AUDIENCE;
use fluvial_proto::v1;
use fluvial_proto::v1::join_service_server::JoinService;
use k8s_openapi::api::authentication::v1::{TokenReview, TokenReviewSpec, UserInfo};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kube::api::{Api, PostParams};
use kube::{Client, ResourceExt as _};
use tokio::sync::Semaphore;
use tonic::{Request, Response, Status};

use super::installation::NODE;
use crate::machine::csi;
use crate::state::blocks::{self, HubLink};
use crate::state::ledger::Ledger;

/// Maximum concurrent joins. Each costs one API server request and one hub request.
const MAX_CONCURRENT_JOINS: usize = 16;
/// The token review field that holds the pod's node, since Kubernetes 1.30.
const NODE_NAME: &str = "authentication.kubernetes.io/node-name";

/// The join service for pods.
pub struct Gate {
    client: Client,
    link: HubLink,
    ledger: Ledger,
    /// The service account user name of node agent pods.
    account: String,
    permits: Semaphore,
}

impl Gate {
    /// Creates the service. Node agent pods must run in the agent's namespace.
    pub fn new(client: Client, link: HubLink, ledger: Ledger) -> Self {
        let account = format!("system:serviceaccount:{}:{NODE}", client.default_namespace());
        Self { client, link, ledger, account, permits: Semaphore::new(MAX_CONCURRENT_JOINS) }
    }

    /// Authenticates a token with a TokenReview.
    async fn user(&self, token: String) -> Result<UserInfo, Status> {
        let spec = TokenReviewSpec { token, audiences: Some(vec![AUDIENCE.to_owned()]) };
        let review = TokenReview { spec, ..TokenReview::default() };
        let reviews = Api::<TokenReview>::all(self.client.clone());
        let reviewed = reviews.create(&PostParams::default(), &review).await;
        let reviewed = reviewed.map_err(|error| {
            Status::unavailable(format!("the API server could not review the token: {}", chain(&error)))
        })?;
        let status = reviewed.status.unwrap_or_default();
        let is_ours = status.audiences.is_some_and(|audiences| audiences.iter().any(|audience| audience == AUDIENCE));
        match status.user {
            Some(user) if status.authenticated == Some(true) && is_ours => Ok(user),
            _ => Err(Status::unauthenticated("the API server does not recognize the token")),
        }
    }

    /// Asks a hub to issue the certificate for an authenticated pod.
    async fn admit(&self, request: v1::AdmitNodeRequest) -> Result<v1::JoinResponse, Status> {
        let call = async |mut client: blocks::Client| client.admit_node(request).await;
        Ok(self.link.call("admit a pod", call).await?.into_inner())
    }

    /// Resolves a PVC to its dataset, under the name by which the pod is to mount it: `NAME` or `NAME@REF`.
    async fn dataset_of(&self, namespace: &str, claim: &str) -> Result<DatasetKey, Status> {
        let api_error = |error: kube::Error| Status::unavailable(format!("ask the API server: {}", chain(&error)));
        // The error is retryable, because the PVC may be bound soon.
        let not_bound_error =
            || Status::unavailable(format!("claim {namespace}/{claim} is not (yet) the claim of a dataset"));
        let claims = Api::<PersistentVolumeClaim>::namespaced(self.client.clone(), namespace);
        // The name comes from the pod and becomes part of a URL path, so verify the returned object.
        let is_requested_claim = |claim_object: &PersistentVolumeClaim| {
            claim_object.name_any() == claim && claim_object.namespace().as_deref() == Some(namespace)
        };
        let claim_object =
            claims.get_opt(claim).await.map_err(api_error)?.filter(is_requested_claim).ok_or_else(not_bound_error)?;
        // Follow the PVC to its PersistentVolume, whose handle names the dataset. The cluster must cache that dataset.
        let volume =
            claim_object.spec.as_ref().and_then(|spec| spec.volume_name.clone()).ok_or_else(not_bound_error)?;
        let volume = Api::<PersistentVolume>::all(self.client.clone()).get_opt(&volume).await.map_err(api_error)?;
        let handle = volume.and_then(|volume| handle(&volume, &claim_object.uid()?)).ok_or_else(not_bound_error)?;
        let (namespace, name) = csi::dataset(&handle).ok_or_else(not_bound_error)?;
        let dataset = self.ledger.cached_dataset(namespace, split_reference(name).0).ok_or_else(not_bound_error)?;
        Ok(DatasetKey { name: name.to_owned(), ..dataset })
    }
}

/// Returns the handle of a Fluvial volume, if it is bound to the PVC with this uid. A PVC can name any volume, so the
/// binding must be checked.
fn handle(volume: &PersistentVolume, claim_uid: &str) -> Option<String> {
    let spec = volume.spec.as_ref()?;
    let source = spec.csi.as_ref().filter(|source| source.driver == csi::DRIVER)?;
    let owner = spec.claim_ref.as_ref()?.uid.as_deref()?;
    (owner == claim_uid).then(|| source.volume_handle.clone())
}

/// The namespace of a service account user.
fn namespace(user: &UserInfo) -> Option<&str> {
    let (namespace, _) = user.username.as_deref()?.strip_prefix("system:serviceaccount:")?.split_once(':')?;
    Some(namespace)
}

/// Returns the name of the node on which the token's pod runs. Fails unless `user` is the service account `account`.
fn machine(user: &UserInfo, account: &str) -> Result<String, Status> {
    if user.username.as_deref() != Some(account) {
        let who = user.username.clone().unwrap_or_default();
        return Err(Status::permission_denied(format!("{who} is not {account}")));
    }
    let node = user.extra.as_ref().and_then(|extra| extra.get(NODE_NAME)?.first().cloned());
    node.ok_or_else(|| Status::failed_precondition("the token names no node: Kubernetes 1.30 or later is needed"))
}

#[tonic::async_trait]
impl JoinService for Gate {
    /// Authenticates a pod by its token and gets it a certificate from a hub: as an exporter of its namespace's claims,
    /// as a reader of one claim's dataset, or as the agent of its node.
    async fn join(&self, request: Request<v1::JoinRequest>) -> Result<Response<v1::JoinResponse>, Status> {
        let busy_error = |_| Status::unavailable("too many pods are joining at once: try again");
        let _permit = self.permits.try_acquire().map_err(busy_error)?;
        let v1::JoinRequest { token, csr, node, claim, gives_claims, .. } = request.into_inner();
        let user = self.user(token).await?;
        let namespace =
            || namespace(&user).ok_or_else(|| Status::permission_denied("the token does not belong to a pod"));

        // An exporter pod gives the agent access to the PVCs of its own namespace.
        if gives_claims {
            let namespace = namespace()?.to_owned();
            let admission =
                v1::AdmitNodeRequest { csr, namespace: namespace.clone(), ..v1::AdmitNodeRequest::default() };
            return Ok(Response::new(v1::JoinResponse { namespace, ..self.admit(admission).await? }));
        }

        // A sidecar may read only the dataset behind one PVC of its namespace.
        if !claim.is_empty() {
            let namespace = namespace()?;
            let dataset = self.dataset_of(namespace, &claim).await?;
            let dataset_json = serde_json::to_vec(&dataset).map_err(|error| Status::internal(error.to_string()))?;
            let admission = v1::AdmitNodeRequest { csr, dataset: dataset.uid, ..v1::AdmitNodeRequest::default() };
            let response = self.admit(admission).await?;
            return Ok(Response::new(v1::JoinResponse { dataset: dataset_json.into(), ..response }));
        }

        // A node agent may join only as the node on which it runs.
        let machine = machine(&user, &self.account)?;
        if node != machine {
            return Err(Status::permission_denied(format!("the pod runs on node \"{machine}\", not on \"{node}\"")));
        }
        self.admit(v1::AdmitNodeRequest { node, csr, ..v1::AdmitNodeRequest::default() }).await.map(Response::new)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use tonic::Code;

    use super::*;

    // Only pods of the DaemonSet's service account can join as nodes, each as the node on which it runs.
    #[test]
    fn node_service_account_maps_to_the_pods_node() {
        let user = |name: &str, node: Option<&str>| UserInfo {
            username: Some(name.to_owned()),
            extra: node.map(|node| BTreeMap::from([(NODE_NAME.to_owned(), vec![node.to_owned()])])),
            ..UserInfo::default()
        };
        let account = "system:serviceaccount:fluvial-system:fluvial-node";
        assert_eq!(machine(&user(account, Some("one")), account).unwrap(), "one");
        assert_eq!(machine(&user(account, None), account).unwrap_err().code(), Code::FailedPrecondition);
        let other = user("system:serviceaccount:default:fluvial-node", Some("one"));
        assert_eq!(machine(&other, account).unwrap_err().code(), Code::PermissionDenied);
        assert_eq!(namespace(&other), Some("default"));
        assert_eq!(namespace(&user("system:node:one", None)), None);
    }

    // A sidecar's certificate gives access to only one dataset.
    #[test]
    fn claim_grants_access_only_to_its_bound_volume() {
        let volume = |driver: &str, uid: &str| -> PersistentVolume {
            serde_json::from_value(serde_json::json!({
                "spec": { "csi": { "driver": driver, "volumeHandle": "vision/set" }, "claimRef": { "uid": uid } },
            }))
            .unwrap()
        };
        assert_eq!(handle(&volume(csi::DRIVER, "u"), "u").as_deref(), Some("vision/set"));
        assert_eq!(handle(&volume(csi::DRIVER, "other"), "u"), None);
        assert_eq!(handle(&volume("disk.example", "u"), "u"), None);
        assert_eq!(handle(&PersistentVolume::default(), "u"), None);
    }
}
