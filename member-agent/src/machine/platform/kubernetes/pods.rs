//! Tells a node which paths of a volume one of its pods mounts.

use fluvial_kinds::decoding::names::NameRule;
use fluvial_macros::dyn_async;
use fluvial_operator::pods::mounts;
use fluvial_proto::v1::{MountedPaths, MountedPathsRequest};
use k8s_openapi::api::core::v1::{PersistentVolume, Pod};
use kube::api::{Api, ListParams};
use serde_json::json;
use tonic::Status;

use super::{Kubernetes, api_problem};
use crate::machine::csi::Pods;

fn unavailable(error: &kube::Error) -> Status {
    Status::unavailable(api_problem(error).message)
}

#[dyn_async]
impl Pods for Kubernetes {
    async fn mounted_paths(&self, node: &str, request: MountedPathsRequest) -> Result<MountedPaths, Status> {
        let MountedPathsRequest { pod: uid, volume: name } = request;
        // The name comes from a node, and becomes part of a URL.
        if let Some(problem) = NameRule::Dns1123Subdomain.problem(&name) {
            return Err(Status::invalid_argument(format!("volume \"{name}\": {problem}")));
        }
        let not_found = || Status::not_found(format!("node {node} has no pod {uid} with the volume {name}"));
        let volumes = Api::<PersistentVolume>::all(self.client.clone());
        let volume = volumes.get_opt(&name).await.map_err(|error| unavailable(&error))?;
        let bound_to = volume.and_then(|volume| volume.spec?.claim_ref);
        let (namespace, claim) = bound_to.and_then(|claim| claim.namespace.zip(claim.name)).ok_or_else(not_found)?;

        let on_node = ListParams::default().fields(&format!("spec.nodeName={node}"));
        let pods = Api::<Pod>::namespaced(self.client.clone(), &namespace);
        let pods = pods.list(&on_node).await.map_err(|error| unavailable(&error))?;
        let pod = pods.items.iter().find(|pod| pod.metadata.uid.as_ref() == Some(&uid)).ok_or_else(not_found)?;
        let of_claim = mounts::of_claims(&json!(pod.spec)).into_iter().filter(|mount| mount.claim == claim);
        Ok(MountedPaths { paths: of_claim.map(|mount| mount.path).collect() })
    }
}
