//! ② The client side of `PeerService`.
//!
//! Channels come from a [`PeerConnector`]; one per peer is kept and shared by all calls. Log entries flow over one long
//! stream per follower, so that batches are pipelined; heartbeats and votes are separate unary calls.
//!
//! Invariants: every call names the cluster, the caller and the node it is meant for; every wait has a deadline.

use std::collections::HashMap;
use std::future::Future;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use fluvial_base::compatibility;
use fluvial_base::helpers::poison::Locked as _;
use fluvial_macros::dyn_async;
use fluvial_proto::v1;
use fluvial_proto::v1::peer_service_client::PeerServiceClient;
use futures::{Stream, StreamExt as _};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendError, StreamAppendResult,
    TransferLeaderError, TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{BasicNode, OptionalSend};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;

use crate::blocking::blocking;
use crate::types::{
    ShapeError, Snapshot, SnapshotFile, TypeConfig, Vote, entry_out, log_id_in, log_id_out, stored_membership_out,
    vote_in, vote_out,
};

/// The metadata that names the cluster, the calling node, and the node that is called.
pub(crate) const PEER_METADATA_CLUSTER: &str = "fluvial-cluster";
/// The metadata with the calling node's id: the hub checks it against the caller's certificate.
pub const PEER_METADATA_FROM: &str = "fluvial-from";
pub(crate) const PEER_METADATA_TO: &str = "fluvial-to";

/// The size limit for messages between hubs. It is at least twice the largest expected message, which is 1 MiB of log
/// entries plus one 2 MiB entry, or a full batch of proposals.
pub const MAX_MESSAGE: usize = 8 << 20;
/// Snapshot bytes in one message.
const SNAPSHOT_CHUNK: usize = 256 << 10;
/// Snapshot chunks read ahead of the network: 1 MiB.
const SNAPSHOT_QUEUE: usize = 4;
/// The stream to a follower is reopened if a response is outstanding for two of these intervals. A sync on a busy disk
/// takes tens of milliseconds.
const STALLED: Duration = Duration::from_secs(1);

/// How long a peer may be unreachable before that is logged: enough for a restart or a load spike.
const SILENT: Duration = Duration::from_secs(3);

/// The interval between protocol mismatch warnings.
const WARN_INTERVAL: Duration = Duration::from_secs(60);

type BoxFuture<'a, T> = std::pin::Pin<Box<dyn Future<Output = T> + Send + 'a>>;
type BoxStream<'a, T> = std::pin::Pin<Box<dyn Stream<Item = T> + Send + 'a>>;

/// A channel to a peer could not be created.
#[derive(Debug, thiserror::Error)]
#[error("cannot connect to node {id} at {address:?}")]
pub struct ConnectError {
    pub id: u64,
    pub address: String,
    #[source]
    pub source: Box<dyn std::error::Error + Send + Sync>,
}

/// Creates channels to other hubs. It handles certificates and names, which this crate does not.
#[dyn_async]
pub trait PeerConnector: Send + Sync + 'static {
    /// A channel to node `id` at `address`, and to no other node.
    async fn connect(&self, id: u64, address: &str) -> Result<Channel, ConnectError>;
}

/// One channel per peer.
pub struct Peers {
    pub self_id: u64,
    pub cluster: String,
    connector: Arc<dyn PeerConnector>,
    channels: Mutex<HashMap<u64, (String, Channel)>>,
    /// The time of the last protocol mismatch warning.
    last_warning: Mutex<Option<std::time::Instant>>,
    /// When a peer with a lower protocol number last called.
    last_outdated_call: Mutex<Option<std::time::Instant>>,
    /// Peers that do not answer.
    silent: Mutex<HashMap<u64, UnresponsivePeer>>,
}

/// A peer that does not answer.
struct UnresponsivePeer {
    since: std::time::Instant,
    is_logged: bool,
}

impl Peers {
    pub fn new(self_id: u64, cluster: String, connector: Arc<dyn PeerConnector>) -> Self {
        Self {
            self_id,
            cluster,
            connector,
            channels: Mutex::new(HashMap::new()),
            last_warning: Mutex::default(),
            last_outdated_call: Mutex::default(),
            silent: Mutex::default(),
        }
    }

    fn channels(&self) -> std::sync::MutexGuard<'_, HashMap<u64, (String, Channel)>> {
        self.channels.locked()
    }

    /// A client for node `id`. It reuses the node's cached channel unless the address has changed.
    pub async fn client(&self, id: u64, address: &str) -> Result<PeerServiceClient<Channel>, ConnectError> {
        let cached = self
            .channels()
            .get(&id)
            .filter(|(cached_address, _)| cached_address == address)
            .map(|(_, channel)| channel.clone());
        let channel = match cached {
            Some(channel) => channel,
            None => {
                let channel = self.connector.connect(id, address).await?;
                self.channels().insert(id, (address.to_owned(), channel.clone()));
                channel
            }
        };
        Ok(PeerServiceClient::new(channel)
            .max_decoding_message_size(MAX_MESSAGE)
            .max_encoding_message_size(MAX_MESSAGE))
    }

    /// Whether a peer with a lower protocol number has called lately.
    pub fn has_outdated_peer(&self) -> bool {
        self.last_outdated_call.locked().is_some_and(|time| time.elapsed() < WARN_INTERVAL)
    }

    /// Refuses a peer with another protocol version. Logging is rate-limited, since peers call many times a second.
    pub fn check_protocol(&self, from: &str, found: Option<&str>) -> Result<(), tonic::Status> {
        let (own, other) = (format_args!("hub {}", self.self_id), format_args!("hub {from}"));
        let Some(message) = compatibility::mismatch(own, other, compatibility::from_header(found)) else {
            return Ok(());
        };
        if compatibility::from_header(found) < compatibility::PROTOCOL {
            *self.last_outdated_call.locked() = Some(std::time::Instant::now());
        }
        let mut last_warning = self.last_warning.locked();
        if last_warning.is_none_or(|time| time.elapsed() > WARN_INTERVAL) {
            *last_warning = Some(std::time::Instant::now());
            tracing::error!("{message}");
        }
        Err(tonic::Status::failed_precondition(message))
    }

    /// Logs once when a peer stops answering, and once when it answers again. The consensus library would log every
    /// attempt.
    fn log_contact(&self, id: u64, outcome: Result<(), &dyn std::fmt::Display>) {
        let mut silent = self.silent.locked();
        match outcome {
            Ok(()) => {
                if let Some(silence) = silent.remove(&id).filter(|silence| silence.is_logged) {
                    tracing::warn!(node = id, after = ?silence.since.elapsed(), "the peer is reachable again");
                }
            }
            Err(reason) => {
                let silence = silent
                    .entry(id)
                    .or_insert_with(|| UnresponsivePeer { since: std::time::Instant::now(), is_logged: false });
                if !silence.is_logged && silence.since.elapsed() >= SILENT {
                    silence.is_logged = true;
                    tracing::warn!(node = id, %reason, "the peer is unreachable; retrying with back-off");
                }
            }
        }
    }

    /// Forgets the channel to `id` after it failed, so that the connector is asked again.
    pub fn forget(&self, id: u64) {
        self.channels().remove(&id);
    }

    /// A request whose metadata addresses it to node `to`.
    pub fn request<T>(&self, to: u64, message: T) -> tonic::Request<T> {
        let mut request = tonic::Request::new(message);
        let metadata = request.metadata_mut();
        let mut put = |name: &'static str, value: String| {
            if let Ok(value) = value.parse() {
                metadata.insert(name, value);
            }
        };
        put(PEER_METADATA_CLUSTER, self.cluster.clone());
        put(PEER_METADATA_FROM, self.self_id.to_string());
        put(PEER_METADATA_TO, to.to_string());
        put(compatibility::HEADER, compatibility::PROTOCOL.to_string());
        request
    }
}

/// Whether `status` says that the request never left, because no connection could be made.
pub fn never_sent(status: &tonic::Status) -> bool {
    let mut source = std::error::Error::source(status);
    while let Some(error) = source {
        if error.is::<tonic::ConnectError>() {
            return true;
        }
        source = error.source();
    }
    false
}

/// Creates the network client for each peer.
pub struct Network {
    pub peers: Arc<Peers>,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = PeerNetwork;

    async fn new_client(&mut self, target: u64, node: &BasicNode) -> PeerNetwork {
        PeerNetwork { peers: Arc::clone(&self.peers), id: target, address: node.addr.clone(), single_calls: false }
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &BasicNode) -> PeerNetwork {
        PeerNetwork { peers: Arc::clone(&self.peers), id: target, address: node.addr.clone(), single_calls: true }
    }
}

/// The network client for one peer.
pub struct PeerNetwork {
    peers: Arc<Peers>,
    id: u64,
    address: String,
    /// Whether to send unary calls instead of a stream. Heartbeats do, because a stream for one message costs more than
    /// a call.
    single_calls: bool,
}

type Rpc<T> = Result<T, RPCError<TypeConfig>>;

/// Converts the error for a malformed response to Raft's network error.
fn shape(error: ShapeError) -> RPCError<TypeConfig> {
    RPCError::Network(NetworkError::new(&error))
}

impl PeerNetwork {
    async fn client(&self) -> Rpc<PeerServiceClient<Channel>> {
        self.peers.client(self.id, &self.address).await.map_err(|error| RPCError::Unreachable(Unreachable::new(&error)))
    }

    /// Converts a failed call to Raft's error. If the peer is unavailable, its channel is dropped, so that the next
    /// call reconnects.
    fn failed(&self, status: &tonic::Status) -> RPCError<TypeConfig> {
        if status.code() == tonic::Code::Unavailable {
            self.peers.forget(self.id);
        }
        // Report `Unreachable` rather than `Network`, so that Raft backs off before it retries.
        RPCError::Unreachable(Unreachable::new(status))
    }

    /// The error for a peer that did not answer the request `what` in time.
    fn timeout_error(&self, what: &str) -> RPCError<TypeConfig> {
        RPCError::Unreachable(Unreachable::from_string(format!("node {} did not answer {what} in time", self.id)))
    }

    /// Makes one gRPC `call` to the peer, which must connect and answer within `limit`. `what` names the call in the
    /// timeout's message. Changes of the peer's reachability are logged.
    async fn call<T, F>(
        &self,
        what: &str,
        limit: Duration,
        call: impl FnOnce(PeerServiceClient<Channel>) -> F + Send,
    ) -> Rpc<T>
    where
        F: Future<Output = Result<tonic::Response<T>, tonic::Status>> + Send,
    {
        let whole = async {
            let client = self.client().await?;
            call(client).await.map_err(|status| self.failed(&status)).map(tonic::Response::into_inner)
        };
        let outcome = tokio::time::timeout(limit, whole).await.unwrap_or_else(|_| Err(self.timeout_error(what)));
        self.peers.log_contact(self.id, outcome.as_ref().map(drop).map_err(|error| error as &dyn std::fmt::Display));
        outcome
    }

    /// Sends the append requests of `input` over one gRPC stream, and returns the stream of results. The results end
    /// after an error or a refusal, or if the peer stops responding to outstanding requests.
    async fn stream<'s, S>(&'s self, mut input: S) -> Rpc<BoxStream<'s, Rpc<StreamAppendResult<TypeConfig>>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        // openraft applies its back-off when the next request is polled. Poll before connecting, or a refused
        // connection would skip the back-off and be retried thousands of times a second.
        let Some(first_request) = input.next().await else { return Ok(Box::pin(futures::stream::empty())) };

        // Open the stream, and count the requests that await a response.
        let outstanding_requests = Arc::new(AtomicUsize::new(0));
        let request_counter = Arc::clone(&outstanding_requests);
        let requests = futures::stream::iter([first_request]).chain(input).map(move |request| {
            request_counter.fetch_add(1, Ordering::Relaxed);
            append_out(request)
        });
        let opening = self.call("the opening of a log stream", STALLED, |mut client| {
            let request = self.peers.request(self.id, requests);
            async move { client.append_stream(request).await }
        });
        let responses = opening.await?;

        // Yield each response. The state becomes `None` after an error or a refusal, which ends the stream.
        Ok(Box::pin(futures::stream::unfold(Some(responses), move |state| {
            let outstanding_requests = Arc::clone(&outstanding_requests);
            async move {
                let mut responses = state?;
                let mut has_timed_out_once = false;
                loop {
                    match tokio::time::timeout(STALLED, responses.message()).await {
                        Ok(Ok(Some(response))) => {
                            outstanding_requests.fetch_sub(1, Ordering::Relaxed);
                            return match append_in(response) {
                                Ok(result) => {
                                    let next_state = result.is_ok().then_some(responses);
                                    Some((Ok(result), next_state))
                                }
                                Err(error) => Some((Err(shape(error)), None)),
                            };
                        }
                        Ok(Ok(None)) => return None,
                        Ok(Err(status)) => return Some((Err(self.failed(&status)), None)),
                        // Silence is normal while no request is outstanding. Otherwise the second timeout in a row
                        // fails.
                        Err(_) if outstanding_requests.load(Ordering::Relaxed) == 0 => has_timed_out_once = false,
                        Err(_) if !has_timed_out_once => has_timed_out_once = true,
                        Err(_) => {
                            self.peers.forget(self.id);
                            return Some((Err(self.timeout_error("log entries")), None));
                        }
                    }
                }
            }
        })))
    }
}

/// Encodes an append request as its protobuf message.
pub fn append_out(request: AppendEntriesRequest<TypeConfig>) -> v1::PeerAppendRequest {
    v1::PeerAppendRequest {
        vote: Some(vote_out(&request.vote)),
        prev_log_id: request.prev_log_id.as_ref().map(log_id_out),
        entries: request.entries.iter().map(entry_out).collect(),
        leader_commit: request.leader_commit.as_ref().map(log_id_out),
    }
}

/// Decodes a follower's answer to an append. The outer error means a malformed message, and the inner one a refusal.
fn append_in(response: v1::PeerAppendResponse) -> Result<StreamAppendResult<TypeConfig>, ShapeError> {
    use v1::peer_append_response::Result as In;
    Ok(match response.result {
        Some(In::Matched(matched)) => Ok(matched.log_id.map(log_id_in)),
        Some(In::Conflict(id)) => Err(StreamAppendError::Conflict(log_id_in(id))),
        Some(In::HigherVote(vote)) => Err(StreamAppendError::HigherVote(vote_in(Some(vote), "PeerAppendResponse")?)),
        None => return Err(ShapeError::Missing { message: "PeerAppendResponse", field: "result" }),
    })
}

/// Encodes the result of an append as its protobuf message.
pub fn append_result_out(result: StreamAppendResult<TypeConfig>) -> v1::PeerAppendResponse {
    use v1::peer_append_response::Result as Out;
    v1::PeerAppendResponse {
        result: Some(match result {
            Ok(matched) => Out::Matched(v1::PeerMatched { log_id: matched.as_ref().map(log_id_out) }),
            Err(StreamAppendError::Conflict(id)) => Out::Conflict(log_id_out(&id)),
            Err(StreamAppendError::HigherVote(vote)) => Out::HigherVote(vote_out(&vote)),
        }),
    }
}

/// Encodes a vote request as its protobuf message.
fn vote_request_out(request: &VoteRequest<TypeConfig>) -> v1::PeerVoteRequest {
    v1::PeerVoteRequest {
        vote: Some(vote_out(&request.vote)),
        last_log_id: request.last_log_id.as_ref().map(log_id_out),
        leadership_transfer: request.leadership_transfer,
    }
}

/// Decodes a vote response from its protobuf message.
fn vote_response_in(response: v1::PeerVoteResponse) -> Rpc<VoteResponse<TypeConfig>> {
    let vote = vote_in(response.vote, "PeerVoteResponse").map_err(shape)?;
    Ok(VoteResponse::new(vote, response.last_log_id.map(log_id_in), response.granted))
}

impl RaftNetworkV2<TypeConfig> for PeerNetwork {
    type SnapshotData = SnapshotFile;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Rpc<AppendEntriesResponse<TypeConfig>> {
        let last = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id);
        let request = self.peers.request(self.id, append_out(request));
        let response = self
            .call("a heartbeat", option.hard_ttl(), |mut client| async move { client.append(request).await })
            .await?;
        Ok(match append_in(response).map_err(shape)? {
            Ok(matched) if matched == last => AppendEntriesResponse::Success,
            Ok(matched) => AppendEntriesResponse::PartialSuccess(matched),
            Err(StreamAppendError::Conflict(_)) => AppendEntriesResponse::Conflict,
            Err(StreamAppendError::HigherVote(vote)) => AppendEntriesResponse::HigherVote(vote),
        })
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Rpc<BoxStream<'s, Rpc<StreamAppendResult<TypeConfig>>>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        if self.single_calls {
            return stream_append_sequential(self, input, option);
        }
        Box::pin(async move { self.stream(input).await })
    }

    async fn vote(&mut self, request: VoteRequest<TypeConfig>, option: RPCOption) -> Rpc<VoteResponse<TypeConfig>> {
        let request = self.peers.request(self.id, vote_request_out(&request));
        let call = |mut client: PeerServiceClient<Channel>| async move { client.vote(request).await };
        vote_response_in(self.call("a vote", option.soft_ttl(), call).await?)
    }

    async fn pre_vote(&mut self, request: VoteRequest<TypeConfig>, option: RPCOption) -> Rpc<VoteResponse<TypeConfig>> {
        let request = self.peers.request(self.id, vote_request_out(&request));
        let call = |mut client: PeerServiceClient<Channel>| async move { client.pre_vote(request).await };
        vote_response_in(self.call("a pre-vote", option.soft_ttl(), call).await?)
    }

    /// Streams a snapshot to the peer while another task reads its file, and returns the peer's vote.
    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let header = v1::PeerSnapshotHeader {
            vote: Some(vote_out(&vote)),
            last_log_id: snapshot.meta.last_log_id.as_ref().map(log_id_out),
            membership: Some(stored_membership_out(&snapshot.meta.last_membership)),
            bytes: snapshot.snapshot.bytes,
            crc32c: snapshot.snapshot.crc32c,
        };
        let (parts, stream) = mpsc::channel(SNAPSHOT_QUEUE);
        // The reading task ends at the end of the file, on an error, or when the receiver is dropped.
        let reading = fluvial_runtime::spawn(read_parts(header, snapshot.snapshot, parts));
        let request = self.peers.request(self.id, ReceiverStream::new(stream));
        let sending = self
            .call("a snapshot", option.soft_ttl(), |mut client| async move { client.install_snapshot(request).await });
        let response = tokio::select! {
            response = sending => response.map_err(StreamingError::from)?,
            closed = cancel => return Err(closed.into()),
        };
        // Even if the peer has answered, the transfer fails if the file could not be read.
        match reading.await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => return Err(StreamingError::Unreachable(Unreachable::new(&error))),
            Err(error) => return Err(StreamingError::Unreachable(Unreachable::new(&error))),
        }
        let vote =
            vote_in(response.vote, "PeerSnapshotResponse").map_err(|error| StreamingError::from(shape(error)))?;
        Ok(SnapshotResponse::new(vote))
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Rpc<TransferLeaderResponse<TypeConfig>> {
        use v1::peer_transfer_response::Refused;
        let message = v1::PeerTransferRequest {
            from: Some(vote_out(request.from_leader())),
            to: *request.to_node_id(),
            last_log_id: request.last_log_id().map(log_id_out),
        };
        let request = self.peers.request(self.id, message);
        let call = |mut client: PeerServiceClient<Channel>| async move { client.transfer_leader(request).await };
        let response = self.call("a leadership transfer", option.soft_ttl(), call).await?;
        Ok(match response.refused {
            None => Ok(()),
            Some(Refused::VoteChanged(changed)) => Err(TransferLeaderError::VoteChanged {
                expected: vote_in(changed.expected, "PeerVoteChanged").map_err(shape)?,
                actual: vote_in(changed.actual, "PeerVoteChanged").map_err(shape)?,
            }),
            Some(Refused::NotFlushed(flushed)) => Err(TransferLeaderError::LogNotFlushed {
                expected: flushed.expected.map(log_id_in),
                actual: flushed.actual.map(log_id_in),
            }),
        })
    }
}

/// Sends the header and then the contents of a snapshot to `parts`, in chunks. Stops early, without an error, if the
/// receiver is dropped.
async fn read_parts(
    header: v1::PeerSnapshotHeader,
    snapshot: SnapshotFile,
    parts: mpsc::Sender<v1::PeerSnapshotPart>,
) -> std::io::Result<()> {
    use std::io::{Read as _, Seek as _};
    use v1::peer_snapshot_part::Part;
    let part = |part| v1::PeerSnapshotPart { part: Some(part) };
    if parts.send(part(Part::Header(header))).await.is_err() {
        return Ok(());
    }
    let mut file = snapshot.file;
    let mut at_start = true;
    loop {
        // The file moves to the blocking pool for each read, and comes back with the chunk.
        let read_chunk = move || {
            if at_start {
                file.rewind()?;
            }
            let mut chunk = vec![0; SNAPSHOT_CHUNK];
            let bytes_read = file.read(&mut chunk)?;
            chunk.truncate(bytes_read);
            Ok::<_, std::io::Error>((file, chunk))
        };
        let chunk;
        (file, chunk) = blocking(read_chunk).await??;
        at_start = false;
        if chunk.is_empty() || parts.send(part(Part::Chunk(Bytes::from(chunk)))).await.is_err() {
            return Ok(());
        }
    }
}
