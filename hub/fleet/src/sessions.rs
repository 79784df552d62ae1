//! ④⑦ Agent sessions: sending assignments and receiving reports.
//!
//! A session is one agent's stream. The agent identifies itself ([`agent_identity`]), receives missing and changed
//! assignments ([`feed`], with Secrets watched by [`secrets`]) and its rate allocations ([`rates`]), and sends reports
//! ([`reports`]). [`event_loop`] runs a session; [`Registry`] routes requests to this hub's sessions; [`hubs`] accepts
//! such requests from other hubs.
//!
//! Invariants: the certificate determines the cluster; only one agent instance per cluster is active; the send queue
//! holds ids, so a slow agent costs no extra memory and gets the latest state; a report is acknowledged only once
//! stored or obsolete.
//!
//! Deliberately absent: planning (the planner) and liveness decisions (`model::liveness`).

mod agent_identity;
mod context;
mod event_loop;
mod feed;
mod grpc_status;
pub mod hubs;
mod range_hashes;
mod rates;
mod reports;
mod second_agent;
mod secrets;
mod store_epoch;
mod undescribed;

use std::time::Duration;

use bytes::Bytes;
pub use fluvial_base::store::EPOCH_KEY;
use fluvial_blocks::Batch;
use fluvial_certs::identity::Identity;
use fluvial_certs::listen::Peer;
use fluvial_hub_core::audit::{AuditAction, Origin};
use fluvial_hub_core::objects::Objects;
use fluvial_hub_core::registrations::Registrar;
use fluvial_hub_core::status::ApiError;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::registration::DatasetRegistration;
use fluvial_kinds::registration::operation::OperationRegistration;
use fluvial_kinds::usage;
use fluvial_proto::services::ResponseStream;
use fluvial_proto::v1;
use fluvial_proto::v1::agent_service_server::AgentService;
use fluvial_raft::store::Consistency;
use tokio::sync::mpsc;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::{Request, Response, Status, Streaming};

use self::context::Outgoing;
pub use self::context::SessionContext;
use self::grpc_status::object_status;
pub use self::second_agent::second_agent_refused_at;
pub use self::store_epoch::{epoch, epoch_at};
use crate::blocks::{BlockError, Blocks, block_hash, block_hashes, verify};
pub use crate::session_registry::{AskError, Registry};
pub use rates::Rates;
pub use secrets::SecretChanges;

/// The number of messages buffered per agent; further changes are queued as ids. The buffer is small because an
/// assignment can be a megabyte, and an agent that does not read keeps the buffer full.
const OUTBOUND: usize = 4;
/// Timeout for each manifest block while an agent uploads blocks.
const NEXT_BLOCK: Duration = Duration::from_secs(30);

#[allow(clippy::boxed_local, reason = "the value arrives boxed from a channel")]
fn unboxed(outgoing: Outgoing) -> Result<v1::HubMessage, Status> {
    *outgoing
}

/// The service that agents call.
#[derive(Clone)]
pub struct Sessions {
    context: SessionContext,
    tasks: TaskTracker,
    ending: CancellationToken,
}

impl Sessions {
    pub fn new(context: SessionContext) -> Self {
        Self { context, tasks: TaskTracker::new(), ending: CancellationToken::new() }
    }

    /// Returns a store handle whose writes are audited as the calling agent's `verb` on its registrations (`offers`).
    fn recorded<T>(&self, request: &Request<T>, verb: &str) -> Objects {
        let act = AuditAction::of_fleet(verb, "offers", "");
        self.context.objects.recorded(&Origin::of(request.extensions()), act, 200, &self.context.issuer.clock)
    }

    /// Returns the helper that registers the datasets and operations of `cluster` with the hub, writing through
    /// `objects`.
    fn registrar<'a>(&'a self, objects: &'a Objects, cluster: &'a str) -> Registrar<'a> {
        Registrar { objects, clock: &self.context.issuer.clock, cluster }
    }

    /// Fails with `PermissionDenied` if the cluster was removed from the fleet.
    async fn require_member(&self, cluster: &str) -> Result<(), Status> {
        let found = self.context.objects.get::<Cluster>("", cluster, Consistency::Linearizable).await;
        match found.map_err(|error| object_status(&error))? {
            Some(_) => Ok(()),
            None => Err(Status::permission_denied(format!("cluster \"{cluster}\" was removed: join again"))),
        }
    }

    /// Redirects every agent to another hub and waits until the sessions have ended.
    pub async fn shutdown(&self) {
        self.ending.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }
}

/// Returns the cluster name in the caller's certificate. Denies any caller that is not a cluster's agent.
pub(crate) fn caller<T>(request: &Request<T>) -> Result<String, Status> {
    let peer = request.extensions().get::<Peer>().and_then(|peer| peer.verified.as_ref());
    match peer.map(|verified| &verified.identity) {
        Some(Identity::Cluster { name }) => Ok(name.clone()),
        _ => Err(Status::permission_denied("only the agent of a cluster may call this")),
    }
}

/// The refusal of a registration that cannot be decoded.
fn invalid_registration(what: &str, error: &serde_json::Error) -> Status {
    Status::invalid_argument(format!("the registration is not a valid {what}: {error}"))
}

/// Converts an API error into a gRPC status.
fn api_status(error: &ApiError) -> Status {
    let message = error.to_string();
    match error.code().as_u16() {
        400 | 422 | 413 => Status::invalid_argument(message),
        403 => Status::failed_precondition(message),
        409 if matches!(error, ApiError::AlreadyExists(_)) => Status::already_exists(message),
        409 | 507 => Status::aborted(message),
        _ => Status::unavailable(message),
    }
}

impl From<BlockError> for Status {
    fn from(error: BlockError) -> Self {
        match &error {
            BlockError::TooLarge { .. }
            | BlockError::Mismatch { .. }
            | BlockError::Name { .. }
            | BlockError::TooMany { .. } => Self::invalid_argument(error.to_string()),
            BlockError::NoSpace(_) | BlockError::OverLimit { .. } => Self::resource_exhausted(error.to_string()),
            BlockError::Disk(source) if source.kind() == std::io::ErrorKind::StorageFull => {
                const FULL: &str = "the hub's disk has no space left for manifests; see `fluvial doctor`";
                tracing::error!("{FULL}");
                Self::resource_exhausted(FULL)
            }
            BlockError::Disk(_) | BlockError::Stopped => {
                tracing::error!(error = &error as &dyn std::error::Error, "cannot store or read a block");
                Self::internal(error.to_string())
            }
        }
    }
}

/// Stores the blocks that an agent sends, in batches, and returns their number. If the stream fails, the blocks that
/// have already arrived are still stored.
async fn receive_blocks(mut stream: Streaming<v1::Block>, store: Blocks) -> Result<u64, Status> {
    let mut batch = Batch::default();
    let mut namespace = String::new();
    let mut block_count = 0;
    let receive_all = async {
        let timeout_status = |_| Status::deadline_exceeded("the next block did not arrive in time");
        while let Some(block) = tokio::time::timeout(NEXT_BLOCK, stream.message()).await.map_err(timeout_status)?? {
            verify(&block.hash, &block.data)?;
            namespace = block.namespace;
            block_count += 1;
            if let Some(full_batch) = batch.push(block.data) {
                store.put(full_batch, namespace.clone()).await?;
            }
        }
        Ok::<_, Status>(())
    };
    let outcome = receive_all.await;
    if !batch.blocks.is_empty() {
        store.put(batch.blocks, namespace).await?;
    }
    outcome.map(|()| block_count)
}

#[tonic::async_trait]
impl AgentService for Sessions {
    type SessionStream = ResponseStream<v1::HubMessage>;

    /// Starts the calling agent's session in a new task, and returns the stream of the hub's messages.
    async fn session(
        &self,
        request: Request<Streaming<v1::AgentMessage>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        if self.ending.is_cancelled() {
            return Err(Status::unavailable("this hub is shutting down"));
        }
        let cluster = caller(&request)?;
        let verified = request.extensions().get::<Peer>().and_then(|peer| peer.verified.as_ref());
        let authority = verified.and_then(|verified| verified.authority);
        let (outbound, messages) = mpsc::channel(OUTBOUND);
        // Start the response stream immediately, because an agent may wait for it before sending `Hello`.
        let session = event_loop::Session {
            context: self.context.clone(),
            cluster,
            authority,
            outbound,
            ending: self.ending.clone(),
        };
        self.tasks.spawn(session.run(request.into_inner()));
        Ok(Response::new(Box::pin(ReceiverStream::new(messages).map(unboxed))))
    }

    /// Issues a new certificate to the calling agent, unless its cluster was removed.
    async fn renew(&self, request: Request<v1::RenewRequest>) -> Result<Response<v1::RenewResponse>, Status> {
        let name = caller(&request)?;
        let issuer = &self.context.issuer;
        let csr = issuer.read(&request.get_ref().csr)?;
        self.require_member(&name).await?;
        let certificate = issuer.renew(&csr, &request).await?;
        Ok(Response::new(v1::RenewResponse { certificate, ca: issuer.roots() }))
    }

    /// Stores the manifest blocks that an agent uploads, and returns their number.
    async fn put_blocks(
        &self,
        request: Request<Streaming<v1::Block>>,
    ) -> Result<Response<v1::PutBlocksResponse>, Status> {
        caller(&request)?;
        // Receive in a separate task, so that the blocks that have arrived are stored even if the call is cancelled.
        let received = self.tasks.spawn(receive_blocks(request.into_inner(), self.context.blocks.clone()));
        let stored = received.await.map_err(|_| BlockError::Stopped)??;
        Ok(Response::new(v1::PutBlocksResponse { stored }))
    }

    /// Returns a manifest block, fetching it if this hub lacks it, and as many of the further requested blocks as fit.
    async fn get_block(&self, request: Request<v1::BlockRequest>) -> Result<Response<v1::Block>, Status> {
        caller(&request)?;
        let v1::BlockRequest { hash: name, more } = request.into_inner();
        let hash = block_hash(&name)?;
        let block = self.context.blocks.get(hash).await?;
        let data = block.ok_or_else(|| Status::not_found(format!("no hub has block {hash}")))?;
        let more = self.context.blocks.more(&data, &more).await?;
        Ok(Response::new(v1::Block { hash: name, data, more, ..v1::Block::default() }))
    }

    /// Returns those of the named blocks whose subtrees this hub does not have completely.
    async fn missing_blocks(&self, request: Request<v1::BlockNames>) -> Result<Response<v1::BlockNames>, Status> {
        caller(&request)?;
        let missing = self.context.blocks.incomplete(block_hashes(&request.get_ref().hashes)?).await?;
        let hashes = missing.iter().map(|hash| Bytes::copy_from_slice(hash.as_bytes())).collect();
        Ok(Response::new(v1::BlockNames { hashes }))
    }

    async fn find_range_hashes(
        &self,
        request: Request<v1::RangeHashesRequest>,
    ) -> Result<Response<v1::RangeHashes>, Status> {
        let cluster = caller(&request)?;
        let hashes = range_hashes::find(&self.context, &cluster, request.into_inner()).await?;
        Ok(Response::new(v1::RangeHashes { hashes }))
    }

    async fn find_undescribed(&self, request: Request<v1::DatasetNames>) -> Result<Response<v1::DatasetNames>, Status> {
        caller(&request)?;
        let datasets = undescribed::find(&self.context.objects, request.into_inner().datasets).await?;
        Ok(Response::new(v1::DatasetNames { datasets }))
    }

    /// Registers a member cluster's Dataset with the hub, and returns the name that it has there.
    async fn offer(&self, request: Request<v1::Offering>) -> Result<Response<v1::Taken>, Status> {
        let cluster = caller(&request)?;
        let registration = DatasetRegistration::from_json(&request.get_ref().offer)
            .map_err(|error| invalid_registration("dataset", &error))?;
        let objects = self.recorded(&request, "offer");
        let taken = self.registrar(&objects, &cluster).take(&registration).await.map_err(|error| api_status(&error))?;
        Ok(Response::new(v1::Taken { name: taken.name }))
    }

    /// Registers a member cluster's operation with the hub, and returns its current status.
    async fn offer_operation(
        &self,
        request: Request<v1::OperationOffering>,
    ) -> Result<Response<v1::OperationStanding>, Status> {
        let cluster = caller(&request)?;
        let registration: OperationRegistration = serde_json::from_slice(&request.get_ref().offer)
            .map_err(|error| invalid_registration("operation", &error))?;
        let objects = self.recorded(&request, "offer");
        let status = self
            .registrar(&objects, &cluster)
            .register_operation(&registration)
            .await
            .map_err(|error| api_status(&error))?;
        let status = serde_json::to_vec(&status).map_err(|error| Status::internal(error.to_string()))?.into();
        Ok(Response::new(v1::OperationStanding { status }))
    }

    /// Deregisters the cluster's datasets and operations that the request does not list, and returns their number.
    async fn keep_offers(&self, request: Request<v1::Offered>) -> Result<Response<v1::KeptOffers>, Status> {
        let cluster = caller(&request)?;
        let objects = self.recorded(&request, "delete");
        let v1::Offered { names, operations } = request.into_inner();
        let [names, operations] =
            [names, operations].map(|list| list.into_iter().map(|object| (object.namespace, object.name)).collect());
        let deregistered = self.registrar(&objects, &cluster).retain(&names, &operations).await;
        let let_go = deregistered.map_err(|error| api_status(&error))?;
        Ok(Response::new(v1::KeptOffers { let_go }))
    }

    /// Stores a batch of usage records from the calling agent.
    async fn report_usage(&self, request: Request<v1::UsageReport>) -> Result<Response<v1::UsageStored>, Status> {
        let cluster = caller(&request)?;
        let batch = usage::decode(&request.get_ref().batch, self.context.issuer.clock.now());
        let batch = batch.map_err(Status::invalid_argument)?;
        let stored = fluvial_hub_core::usage::record(&self.context.objects, &cluster, &batch).await;
        stored.map(|()| Response::new(v1::UsageStored {})).map_err(|error| api_status(&error))
    }

    async fn find_mounted_paths(
        &self,
        _: Request<v1::MountedPathsRequest>,
    ) -> Result<Response<v1::MountedPaths>, Status> {
        Err(Status::unimplemented("only a cluster's agent knows its pods"))
    }

    /// Issues a certificate at an agent's request: for a node of its cluster, for a pod that reads one dataset, or for
    /// a pod that exports a namespace's PersistentVolumeClaims.
    async fn admit_node(&self, request: Request<v1::AdmitNodeRequest>) -> Result<Response<v1::JoinResponse>, Status> {
        let cluster = caller(&request)?;
        let issuer = &self.context.issuer;
        let origin = Origin::of(request.extensions());
        let v1::AdmitNodeRequest { node, csr, dataset, namespace } = request.into_inner();
        let csr = issuer.read(&csr)?;
        let own_cluster = cluster.clone();
        // A dataset in the request asks for a reading pod, a namespace for an exporting pod, and neither for a node.
        let identity = match (dataset.is_empty(), namespace.is_empty()) {
            (true, true) => Identity::Node { cluster: own_cluster, name: node.clone() },
            (false, true) => Identity::Reader { cluster: own_cluster, dataset },
            (true, false) => Identity::Claims { cluster: own_cluster, namespace },
            (false, false) => {
                return Err(Status::invalid_argument("a pod either reads a dataset or exports claims, not both"));
            }
        };
        identity.check().map_err(|error| Status::invalid_argument(error.to_string()))?;
        self.require_member(&cluster).await?;
        let certificate = issuer.issue(&csr, &identity, None, &origin).await?;
        let hubs = self.context.peers.hubs().into_iter().map(|hub| hub.address).collect();
        let ca = issuer.roots();
        let trust_domain = issuer.keys.trust_domain().to_string();
        let rest = v1::JoinResponse::default();
        Ok(Response::new(v1::JoinResponse { certificate, ca, trust_domain, cluster, hubs, node, ..rest }))
    }
}
