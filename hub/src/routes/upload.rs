//! Writes to a dataset's source or to a Storage through an agent. The hub keeps no state between requests, and only a
//! few chunks in memory.

use std::collections::HashMap;
use std::time::Duration;

use axum::body::{Body, BodyDataStream, Bytes};
use axum::http::StatusCode;
use fluvial_base::cache::DatasetKey;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::reporting::problem::Problem;
use fluvial_base::reporting::reason::Reason;
use fluvial_hub_core::status::ApiError;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_model::datasets::writes::{CHUNK_BYTES, CHUNKS_IN_FLIGHT, Call, Listing, NewFile, Request};
use fluvial_model::protocol::desired::Endpoint;
use fluvial_proto::v1::SourceCall;
use fluvial_proto::v1::ask::Question;
use fluvial_raft::store::Consistency;
use futures::stream::FuturesOrdered;
use futures::{StreamExt as _, TryStreamExt as _};
use serde_json::json;

use super::agents::{AgentRequestError, ask};
use super::state::RoutesState;
use crate::reads::{lend, secrets};

/// How long a writer may pause within a request.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// A handle to one path in a source or Storage, which the hub reads or writes through a cluster's agent.
#[derive(Clone)]
pub(crate) struct Remote {
    state: RoutesState,
    cluster: String,
    dataset: Option<DatasetKey>,
    pub endpoint: Endpoint,
    path: RelativePath,
    secrets: HashMap<String, String>,
}

/// The progress of an upload.
pub(crate) struct Upload {
    id: String,
    offset: u64,
    /// The attributes of the new file. They are sent with the call that begins the upload, and are `None` afterwards.
    new: Option<NewFile>,
}

impl Upload {
    /// Starts or continues an upload at `offset`. A file that is sent in one request needs no `id`.
    pub(crate) fn at(id: Option<String>, offset: u64, new: NewFile) -> Self {
        let id = id.unwrap_or_else(|| format!("{:032x}", rand::random::<u128>()));
        Self { id, offset, new: (offset == 0).then_some(new) }
    }

    /// Builds the call that writes `data`, and advances the offset. `commit` marks the last call, which completes the
    /// file.
    pub(crate) fn next(&mut self, data: &[u8], commit: bool) -> Call {
        let offset = self.offset;
        self.offset = offset.saturating_add(data.len() as u64);
        Call::Write { upload: self.id.clone(), offset, begin: self.new.take(), commit }
    }
}

pub(crate) fn refused(code: StatusCode, reason: &str, message: String) -> ApiError {
    ApiError::Refused { code, reason: reason.to_owned(), message }
}

/// Writes a file to a Storage's endpoint through the agent of `cluster`, completely or not at all. An existing file
/// is an error.
pub(crate) async fn put(
    state: &RoutesState,
    cluster: &str,
    endpoint: &Endpoint,
    path: &RelativePath,
    data: Bytes,
) -> Result<(), ApiError> {
    let remote = Remote::new(state, cluster, None, endpoint, path.clone()).await?;
    let mut upload = Upload::at(None, 0, NewFile { size: Some(data.len() as u64), mode: None, exclusive: true });
    let last_chunk = remote.send_all_but_last(&mut upload, &mut Body::from(data).into_data_stream()).await?;
    let commit = true;
    remote.call(upload.next(&last_chunk, commit), last_chunk).await.map(drop)
}

impl Remote {
    /// Prepares calls to the agent of `cluster`, with the endpoint's secrets and cloud identity. Fails if that agent
    /// uses another protocol.
    pub(crate) async fn new(
        state: &RoutesState,
        cluster: &str,
        dataset: Option<DatasetKey>,
        endpoint: &Endpoint,
        path: RelativePath,
    ) -> Result<Box<Self>, ApiError> {
        let found = state.objects.get::<Cluster>("", cluster, Consistency::Stale).await?;
        if let Some(why) = found.and_then(|found| found.object.upgrade_advice()) {
            return Err(refused(StatusCode::CONFLICT, Reason::NeedsUpgrade.as_str(), why));
        }
        let secrets = secrets(&state.objects, std::slice::from_ref(endpoint)).await?;
        let endpoint = lend(&state.objects, cluster, std::slice::from_ref(endpoint)).await?.remove(0);
        let state = state.clone();
        let cluster = cluster.to_owned();
        Ok(Box::new(Self { state, cluster, dataset, endpoint, path, secrets }))
    }

    /// Sends one call to the agent and returns its raw reply. Fails first if the cloud identity is not lent for that
    /// kind of access.
    pub(crate) async fn ask(&self, call: Call, data: Bytes) -> Result<Bytes, ApiError> {
        if let Some(message) = self.endpoint.identity_refusal(call.access()) {
            return Err(ApiError::Forbidden { subject: None, message });
        }
        let is_final = matches!(call, Call::Write { commit: true, .. } | Call::Remove | Call::Rename { .. });
        let dataset = self.dataset.clone();
        let endpoint = self.endpoint.clone();
        let path = self.path.as_str().to_owned();
        let request = json!(Request { dataset, endpoint, path, call }).to_string().into();
        let question = Question::SourceCall(SourceCall { request, secrets: self.secrets.clone(), data });
        Box::pin(ask(&self.state, &self.cluster, question)).await.map_err(|error| self.explain(error, is_final))
    }

    /// Like `ask`, but decodes the reply as a listing.
    pub(crate) async fn call(&self, call: Call, data: Bytes) -> Result<Listing, ApiError> {
        serde_json::from_slice(&self.ask(call, data).await?).map_err(ApiError::internal)
    }

    /// Converts an agent's error to an API error. Clients retry after 429 and 503, so a call that commits a change
    /// (`is_final`) gets 504 instead if it may have taken effect.
    fn explain(&self, error: AgentRequestError, is_final: bool) -> ApiError {
        let path = format!("{}/{}", self.endpoint.path, self.path.as_str());
        let about = |why: &str| format!("{:?} in cluster \"{}\": {why}", path.trim_matches('/'), self.cluster);
        let unavailable = |why: &str| ApiError::try_again(about(why));
        let unanswered = |why: &str| {
            let message = about(&format!("{why}; it is not known whether the change was made"));
            if is_final { ApiError::Timeout { message } } else { unavailable(why) }
        };
        let Problem { reason, message, .. } = match error {
            AgentRequestError::NoAgent => return unavailable("its agent is not connected"),
            AgentRequestError::Ask { status, .. } => return unanswered(status.message()),
            AgentRequestError::Problem { problem, .. } => problem,
        };
        let code = match reason {
            Reason::Busy => return ApiError::TooManyRequests { message: about(&message) },
            Reason::Unreachable | Reason::Timeout => return unanswered(&message),
            Reason::NotFound => StatusCode::NOT_FOUND,
            Reason::Invalid => StatusCode::BAD_REQUEST,
            Reason::AccessDenied => StatusCode::FORBIDDEN,
            Reason::NoSpace => StatusCode::INSUFFICIENT_STORAGE,
            _ => StatusCode::CONFLICT,
        };
        refused(code, reason.as_str(), about(&message))
    }

    /// Streams all but the last chunk of a body to the agent, and returns the last chunk. The caller sends that chunk
    /// with the commit, so a small file takes a single call.
    pub(crate) async fn send_all_but_last(
        &self,
        upload: &mut Upload,
        frames: &mut BodyDataStream,
    ) -> Result<Bytes, ApiError> {
        let mut chunk = Vec::new();
        let mut calls_in_flight = FuturesOrdered::new();
        let mut memory = self.state.allowance.memory.empty("uploads");
        loop {
            // Wait for more of the body, and meanwhile fail as soon as the agent refuses a chunk in flight.
            let frame = tokio::select! {
                Some(answer) = calls_in_flight.next() => match answer {
                    Ok(_) => continue,
                    Err(error) => return Err(error),
                },
                frame = tokio::time::timeout(IDLE_TIMEOUT, frames.next()) => frame,
            };
            let Some(frame) = frame.map_err(|_| ApiError::TooSlow { seconds: IDLE_TIMEOUT.as_secs() })? else { break };
            let mut frame = frame.map_err(|error| ApiError::BadRequest(format!("the body ended early: {error}")))?;
            while !frame.is_empty() {
                // Send a full chunk only once more data follows, so that the last one is always kept back.
                if chunk.len() == CHUNK_BYTES {
                    // Wait for the call that begins the upload, so that no later chunk overtakes it.
                    let max_in_flight = if upload.new.is_some() { 1 } else { CHUNKS_IN_FLIGHT };
                    calls_in_flight.push_back(self.call(upload.next(&chunk, false), std::mem::take(&mut chunk).into()));
                    if calls_in_flight.len() >= max_in_flight {
                        calls_in_flight.try_next().await?;
                    }
                }
                let piece = frame.split_to(frame.len().min(CHUNK_BYTES - chunk.len()));
                memory.resize(calls_in_flight.len() * CHUNK_BYTES + chunk.len() + piece.len())?;
                chunk.extend_from_slice(&piece);
            }
        }
        // Wait until the agent has acknowledged all chunks in flight.
        while calls_in_flight.try_next().await?.is_some() {}
        Ok(chunk.into())
    }

    /// Discards an upload. If this fails, the agent discards the upload itself once it has been idle for a while.
    pub(crate) async fn abort(&self, upload: Upload) {
        if let Err(error) = self.call(Call::Abort { upload: upload.id }, Bytes::new()).await {
            tracing::debug!(%error, "failed to abort an upload");
        }
    }
}
