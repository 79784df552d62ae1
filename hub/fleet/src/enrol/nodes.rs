//! NodeService: lets cluster nodes renew their certificate and find their cluster's agent.
//!
//! Invariant: a node's cluster is taken from its certificate; nodes of a removed cluster are denied.

use fluvial_certs::identity::Identity;
use fluvial_certs::listen::Peer;
use fluvial_hub_core::objects::Objects;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_proto::v1;
use fluvial_proto::v1::node_service_server::NodeService;
use fluvial_raft::store::Consistency;
use tonic::{Request, Response, Status};

use crate::enrol::issuer::Issuer;

/// The implementation of the gRPC `NodeService`.
#[derive(Clone)]
pub struct NodeCalls {
    objects: Objects,
    issuer: Issuer,
}

impl NodeCalls {
    pub fn new(issuer: Issuer) -> Self {
        Self { objects: issuer.objects.clone(), issuer }
    }

    /// Reads the Cluster that the calling node's certificate names. Denies a caller that is not a node, or whose
    /// cluster was removed.
    async fn cluster<T>(&self, request: &Request<T>) -> Result<Cluster, Status> {
        let peer = request.extensions().get::<Peer>().and_then(|peer| peer.verified.as_ref());
        let Some(Identity::Node { cluster, .. }) = peer.map(|verified| &verified.identity) else {
            return Err(Status::permission_denied("only a node of a cluster may call this method"));
        };
        let stored_cluster = self.objects.get::<Cluster>("", cluster, Consistency::Linearizable).await;
        let stored_cluster = stored_cluster.map_err(|error| {
            tracing::warn!(error = &error as &dyn std::error::Error, "failed to handle a call from a node");
            Status::unavailable("the store did not answer: try again")
        })?;
        let removed_error = || Status::permission_denied(format!("cluster \"{cluster}\" was removed: join again"));
        Ok(stored_cluster.ok_or_else(removed_error)?.object)
    }
}

#[tonic::async_trait]
impl NodeService for NodeCalls {
    /// Issues a new certificate to the calling node, unless its cluster was removed.
    async fn renew_node(
        &self,
        request: Request<v1::RenewNodeRequest>,
    ) -> Result<Response<v1::RenewNodeResponse>, Status> {
        let csr = self.issuer.read(&request.get_ref().csr)?;
        self.cluster(&request).await?;
        let certificate = self.issuer.renew(&csr, &request).await?;
        Ok(Response::new(v1::RenewNodeResponse { certificate, ca: self.issuer.roots() }))
    }

    /// Returns the address of the agent of the calling node's cluster. It is empty if the cluster's status has none.
    async fn find_member(
        &self,
        request: Request<v1::FindMemberRequest>,
    ) -> Result<Response<v1::FindMemberResponse>, Status> {
        let cluster = self.cluster(&request).await?;
        let address = cluster.status.map(|status| status.address).unwrap_or_default();
        Ok(Response::new(v1::FindMemberResponse { address }))
    }
}
