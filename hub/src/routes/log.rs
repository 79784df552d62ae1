//! Proxies a DataProcess's log from the agent that runs it, optionally following it.

use std::convert::Infallible;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::{Path, Query, State};
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse as _, Response};
use fluvial_hub_core::status::ApiError;
use fluvial_kinds::kinds::operations::dataprocess::DataProcess;
use fluvial_kinds::kinds::parts::operation::Operation as _;
use fluvial_proto::v1::ReadLog;
use fluvial_proto::v1::ask::Question;
use fluvial_raft::store::Consistency;
use serde::Deserialize;

use super::agents::{AgentRequestError, ask};
use super::state::RoutesState;

/// The bytes to ask for in one request, which is the agents' maximum. Large chunks matter for pods, because each
/// request rereads the pod's log from its start.
const CHUNK: u32 = 1024 * 1024;
/// Poll interval when following.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Deserialize)]
pub(crate) struct LogQuery {
    /// Keep streaming until the process ends.
    #[serde(default)]
    follow: bool,
}

/// The state of a download of one log.
struct Reading {
    state: RoutesState,
    process: (String, String),
    cluster: String,
    operation: String,
    offset: u64,
    follow: bool,
}

/// `GET log`: streams a DataProcess's log from the agent that runs it. With `follow`, the stream lasts until the
/// process ends.
pub(crate) async fn read(
    State(state): State<RoutesState>,
    Path(process_name): Path<(String, String)>,
    Query(LogQuery { follow }): Query<LogQuery>,
) -> Result<Response, ApiError> {
    let (namespace, name) = &process_name;
    let job = state.objects.require::<DataProcess>(namespace, name, Consistency::Linearizable).await?.object;
    if job.repetition().is_some() {
        let message = format!("DataProcess \"{name}\" is recurring: name one of its runs");
        return Err(ApiError::BadRequest(message));
    }
    let cluster = job.operation_status().map(|status| status.executor.clone()).unwrap_or_default();
    if cluster.is_empty() {
        return Err(ApiError::try_again(format!("DataProcess \"{name}\" has not begun")));
    }
    let mut reading = Reading { state, process: process_name, cluster, operation: job.metadata.uid, offset: 0, follow };
    // Read the first chunk before responding, so that a failure gets a proper error status.
    let first_chunk = reading.next().await.map_err(|error| ApiError::Unavailable {
        message: format!("the log of \"{}\": {error}", reading.process.1),
        retry_after_seconds: 5,
    })?;
    let headers = [(CONTENT_TYPE, "text/plain; charset=utf-8")];
    let Some(first_chunk) = first_chunk else { return Ok((headers, Body::empty()).into_response()) };
    reading.state.allowance.keep(first_chunk.len())?;
    // A later failure cannot change the status, so it ends the stream with a line of text.
    let remaining_chunks = futures::stream::unfold(Some(reading), |reading| async move {
        let mut reading = reading?;
        match reading.next().await {
            Ok(chunk) => Some((Ok::<_, Infallible>(chunk?), Some(reading))),
            Err(error) => Some((Ok(format!("\nfluvial: the log was interrupted here: {error}\n").into()), None)),
        }
    });
    let chunks = futures::StreamExt::chain(futures::stream::iter([Ok(first_chunk)]), remaining_chunks);
    Ok((headers, Body::from_stream(chunks)).into_response())
}

impl Reading {
    /// The next chunk; `None` at the end.
    async fn next(&mut self) -> Result<Option<Bytes>, AgentRequestError> {
        loop {
            // Check whether the process has ended before reading, so that its last output is not missed.
            let goes_on = self.follow && !self.has_ended().await;
            let question = ReadLog { operation: self.operation.clone(), offset: self.offset, length: CHUNK };
            let answer = ask(&self.state, &self.cluster, Question::ReadLog(question)).await?;
            // The reply is the text's offset (8 bytes), and then the text. The offset can be later than requested,
            // because a long log loses its oldest part.
            let (begins, text) = answer
                .split_first_chunk::<8>()
                .map_or((self.offset, &[][..]), |(begins, text)| (u64::from_be_bytes(*begins).max(self.offset), text));
            if !text.is_empty() {
                self.offset = begins + text.len() as u64;
                return Ok(Some(Bytes::copy_from_slice(text)));
            }
            if !goes_on {
                return Ok(None);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Whether the operation has ended, is gone, or cannot be read.
    async fn has_ended(&self) -> bool {
        let (namespace, name) = &self.process;
        let found = self.state.objects.find::<DataProcess>(namespace, name, Consistency::Stale).await.ok().flatten();
        found.is_none_or(|found| found.metadata.uid != self.operation || found.phase().is_final())
    }
}
