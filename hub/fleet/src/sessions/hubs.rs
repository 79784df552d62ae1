//! HubService: RPCs from other hubs.

use std::sync::Arc;
use std::time::Duration;

use fluvial_base::helpers::text::printable;
use fluvial_base::store::Txn;
use fluvial_certs::identity::Identity;
use fluvial_certs::listen::Peer;
use fluvial_hub_core::audit::Origin;
use fluvial_hub_core::liveness::Liveness;
use fluvial_kinds::answers::keys::SharedKey;
use fluvial_proto::v1;
use fluvial_proto::v1::hub_service_server::HubService;
use fluvial_raft::store::Consistency;
use futures::future::BoxFuture;
use secrecy::ExposeSecret as _;
use tonic::{Request, Response, Status};

use super::AskError;
use super::agent_identity::TAKEOVER;
use super::context::SessionContext;
use super::grpc_status::store_status;
use crate::blocks::block_hash;
use crate::hub_registry::admitted_hubs;
use crate::keys::audit_action;
use crate::own_state::OwnState;
use crate::peers::Peers;

/// Interval for forwarding heartbeats to the leader: a fifth of the time until a cluster is Suspect.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(2);
/// The maximum age of an agent's heartbeat that is still forwarded to the leader.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(120);

/// The implementation of the gRPC `HubService`.
#[derive(Clone)]
pub struct HubCalls {
    context: SessionContext,
    own: OwnState,
}

impl HubCalls {
    pub fn new(context: SessionContext, own: OwnState) -> Self {
        Self { context, own }
    }

    /// Whether this hub has, or had a moment ago, a session of `cluster`.
    fn has_session(&self, cluster: &str) -> bool {
        self.context.registry.instance(cluster).is_some()
            || self.context.liveness.time_since_heartbeat(cluster).is_some_and(|silence| silence < TAKEOVER)
    }
}

impl From<AskError> for Status {
    fn from(error: AskError) -> Self {
        match error {
            AskError::NotHere { .. } => Self::not_found(error.to_string()),
            AskError::Gone { .. } => Self::aborted(error.to_string()),
            AskError::Timeout { .. } => Self::deadline_exceeded(error.to_string()),
        }
    }
}

#[tonic::async_trait]
impl HubService for HubCalls {
    /// Serves manifest blocks from the local disk only, because asking peers would loop back to the caller.
    async fn get_block(&self, request: Request<v1::BlockRequest>) -> Result<Response<v1::Block>, Status> {
        let v1::BlockRequest { hash: name, more } = request.into_inner();
        let hash = block_hash(&name)?;
        let block = self.context.blocks.get_local(hash).await?;
        let data = block.ok_or_else(|| Status::not_found(format!("block {hash} not found")))?;
        let more = self.context.blocks.more(&data, &more).await?;
        Ok(Response::new(v1::Block { hash: name, data, more, ..v1::Block::default() }))
    }

    /// Passes another hub's request to an agent that is connected here. An empty request only asks whether this hub has
    /// the agent's session.
    async fn ask_agent(&self, request: Request<v1::AskAgentRequest>) -> Result<Response<v1::AskReply>, Status> {
        let v1::AskAgentRequest { cluster, ask } = request.into_inner();
        let ask = ask.unwrap_or_default();
        if ask.question.is_none() {
            return if self.has_session(&cluster) {
                Ok(Response::new(v1::AskReply::default()))
            } else {
                Err(AskError::NotHere { cluster }.into())
            };
        }
        Ok(Response::new(self.context.registry.ask(&cluster, ask).await?))
    }

    /// Records the agent heartbeats that another hub forwards to this hub as the leader.
    async fn beats(&self, request: Request<v1::BeatsRequest>) -> Result<Response<v1::BeatsResponse>, Status> {
        for beat in request.into_inner().beats {
            self.context.liveness.record_heartbeat(&beat.cluster, Duration::from_millis(beat.age_ms));
        }
        Ok(Response::new(v1::BeatsResponse {}))
    }

    /// Issues a new certificate to the calling hub, provided that it is a member of the fleet.
    async fn renew(&self, request: Request<v1::RenewRequest>) -> Result<Response<v1::RenewResponse>, Status> {
        let peer = request.extensions().get::<Peer>().and_then(|peer| peer.verified.clone());
        let Some(Identity::Hub { id }) = peer.map(|verified| verified.identity.clone()) else {
            return Err(Status::permission_denied("only a hub may call this method"));
        };
        let Some(hub) = self.context.peers.hubs().into_iter().find(|hub| hub.id == id) else {
            return Err(Status::permission_denied(format!("hub {id} is not a member")));
        };
        let issuer = &self.context.issuer;
        let csr = issuer.read(&request.get_ref().csr)?;
        let certificate =
            issuer.issue(&csr, &Identity::Hub { id }, Some(&hub.address), &Origin::of(request.extensions())).await?;
        Ok(Response::new(v1::RenewResponse { certificate, ca: issuer.roots() }))
    }

    async fn describe(&self, _: Request<v1::DescribeRequest>) -> Result<Response<v1::HubState>, Status> {
        Ok(Response::new(self.own.describe().await))
    }

    /// Sends a shared private key to a hub that is a member of the fleet, after recording that in the audit log.
    async fn get_shared_key(
        &self,
        request: Request<v1::SharedKeyRequest>,
    ) -> Result<Response<v1::SharedKeyResponse>, Status> {
        let v1::SharedKeyRequest { key, id } = request.get_ref();
        let key = SharedKey::named(key).ok_or_else(|| {
            Status::invalid_argument(format!("\"{}\" is not a key shared between hubs", printable(key)))
        })?;
        let peer = request.extensions().get::<Peer>().and_then(|peer| peer.verified.clone());
        let Some(Identity::Hub { id: caller }) = peer.map(|verified| verified.identity.clone()) else {
            return Err(Status::permission_denied("only a hub may call this method"));
        };
        let objects = &self.context.objects;
        let hubs = admitted_hubs(objects, Consistency::Linearizable).await.map_err(|error| store_status(&error))?;
        if !hubs.iter().any(|hub| hub.id == caller && !hub.leaving) {
            return Err(Status::permission_denied(format!("hub {caller} is not a member of this fleet")));
        }
        let secret = self.context.issuer.keys.secret(key, id).map_err(|error| {
            tracing::error!(error = &error as &dyn std::error::Error, "a key cannot be read");
            Status::internal("the key cannot be read")
        })?;
        let secret = secret.ok_or_else(|| Status::not_found("key not found"))?;
        let mut entry =
            Origin::of(request.extensions()).entry(&audit_action("read", key), 200, self.context.issuer.clock.now());
        entry.add(id);
        let audit_write = objects.store.txn(Txn { audit: vec![entry], ..Txn::default() }).await;
        audit_write.map_err(|error| store_status(&error))?;
        Ok(Response::new(v1::SharedKeyResponse { secret: secret.expose_secret().to_owned() }))
    }
}

/// Forwards cluster heartbeats to the leader, forever.
pub fn forward_heartbeats(liveness: Arc<Liveness>, peers: Arc<Peers>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut tick = tokio::time::interval(HEARTBEAT_INTERVAL);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            tick.tick().await;
            let age_ms = |age: Duration| u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
            let heartbeat_ages = liveness.within(HEARTBEAT_TIMEOUT);
            let beats: Vec<_> =
                heartbeat_ages.into_iter().map(|(cluster, age)| v1::Beat { cluster, age_ms: age_ms(age) }).collect();
            if beats.is_empty() {
                continue;
            }
            if let Err(status) = peers.send_beats_to_leader(beats).await {
                tracing::debug!(%status, "failed to forward agent heartbeats to the leader");
            }
        }
    })
}
