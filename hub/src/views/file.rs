//! Proxies a file, or a range of it, from an agent: one that caches the version, or else one that reaches its source.
//!
//! The hub stores nothing and forwards one chunk at a time. The last chunk of a whole file is sent only if the contents
//! match the version's digest.

use std::ops::Range;

use axum::body::{Body, Bytes};
use axum::extract::{Extension, Path, Query, State};
use axum::http::{HeaderMap, Method, StatusCode};
use axum::response::{AppendHeaders, IntoResponse as _, Response};
use fluvial_hub_core::access::Caller;
use fluvial_model::kinds::Dataset;
use fluvial_model::manifest::{Digest, File, Item, RelativePath, Root, links};
use fluvial_model::reads::http::{Answer, etag};
use fluvial_model::reads::{self, Candidate, Client, DatasetVersion};
use fluvial_model::report::Problem;
use fluvial_proto::v1;
use fluvial_proto::v1::ask::Question;
use futures::{StreamExt as _, TryStreamExt as _};
use serde::Deserialize;
use serde_json::json;
use thiserror::Error;

use super::agents::{AgentRequestError, ask};
use super::lookup::{dataset, path};
use super::state::ViewsState;
use super::tree;
use crate::reads::{candidates, lend, resolve, secrets, sources};
use crate::status::ApiError;

/// Bytes asked for at a time.
const CHUNK: u32 = 1024 * 1024;

#[derive(Deserialize)]
pub(super) struct FileQuery {
    path: String,
    #[serde(alias = "version", alias = "versionId", alias = "ref", alias = "tag")]
    root: Option<String>,
    /// The cluster to ask first.
    #[serde(default)]
    cluster: String,
}

/// Why reading a file failed.
#[derive(Debug, Error)]
enum FileError {
    #[error(transparent)]
    Agent(#[from] AgentRequestError),
    #[error("the source is shorter than recorded in the version: it ends after {read} of {size} bytes")]
    Short { read: u64, size: u64 },
    #[error("the agent sent more bytes than it was asked for")]
    Long,
    #[error("the source was changed: its bytes do not match this version")]
    Changed,
}

impl FileError {
    /// Whether the source no longer has the file, so that trying again is useless.
    fn is_change(&self) -> bool {
        match self {
            Self::Agent(AgentRequestError::Problem { problem, .. }) => problem.reason == Problem::SOURCE_CHANGED,
            Self::Short { .. } | Self::Changed => true,
            Self::Agent(_) | Self::Long => false,
        }
    }
}

/// A range that is being read from one agent.
struct Reading {
    state: ViewsState,
    cluster: String,
    request: v1::ReadFile,
    size: u64,
    left: Range<u64>,
    /// Set if the range is a whole file whose digest is known.
    digest: Option<Digest>,
    hasher: blake3::Hasher,
}

/// `GET` and `HEAD file`. Only a body needs an agent.
pub(super) async fn read(
    State(state): State<ViewsState>,
    Path((namespace, name)): Path<(String, String)>,
    Query(query): Query<FileQuery>,
    Extension(caller): Extension<Caller>,
    method: Method,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let dataset = dataset(&state.objects, &namespace, &name).await?;
    let root = resolve(&state.objects, &dataset, query.root.as_deref()).await?;
    let (path, item) = follow(&state, root, path(Some(&query.path))?).await?;
    let Item::File(file) = item else {
        return Err(ApiError::BadRequest(format!("\"{}\" is not a file", path.as_str())));
    };
    let tag = etag(&file, reads::rewrites(&dataset, root));
    let answer = Answer::decide(&file, &tag, |name| headers.get(name)?.to_str().ok());
    let status = match answer {
        Answer::Whole => StatusCode::OK,
        Answer::Part(_) => StatusCode::PARTIAL_CONTENT,
        Answer::NotModified => StatusCode::NOT_MODIFIED,
        Answer::PreconditionFailed => StatusCode::PRECONDITION_FAILED,
        Answer::Unsatisfiable => StatusCode::RANGE_NOT_SATISFIABLE,
    };
    let body = match answer.body(&file).filter(|range| method == Method::GET && !range.is_empty()) {
        Some(range) => body(&state, &dataset, root, &path, file, range, (&caller, &query.cluster)).await?,
        None => Body::empty(),
    };
    Ok((status, AppendHeaders(answer.headers(&file, &tag)), [("fluvial-root", root.to_string())], body).into_response())
}

/// The entry that a path leads to, and its path without links. Resolving takes a lookup for each component, so a regular file is
/// looked for first.
async fn follow(state: &ViewsState, root: Root, path: RelativePath) -> Result<(RelativePath, Item), ApiError> {
    match tree::look_up(state, root, &path).await {
        Ok(Item::Symlink { .. }) | Err(ApiError::NoSuchPath { .. } | ApiError::BadRequest(_)) => {}
        found => return Ok((path, found?)),
    }
    let (get, link) = (state.blocks.getter(), path.clone());
    let path = tree::reading(state, move || links::resolve(root, &link, &get)).await?.unwrap_or(path);
    let item = tree::look_up(state, root, &path).await?;
    Ok((path, item))
}

/// Streams a range from the first agent that can read it.
async fn body(
    state: &ViewsState,
    dataset: &Dataset,
    root: Root,
    path: &RelativePath,
    file: File,
    range: Range<u64>,
    (caller, preferred): (&Caller, &str),
) -> Result<Body, ApiError> {
    let digest = file.digest.filter(|_| range == (0..file.size));
    let client = Client { cluster: preferred, ..Client::default() };
    let mut unchanged = sources(&state.objects, dataset, root).await?;
    if unchanged.is_empty() {
        return Err(ApiError::VersionGone { message: reads::no_copy_left(dataset, &root.to_string()) });
    }
    let (mut failure, mut has_tried) = (None, false);
    for Candidate { cluster, source, .. } in candidates(&state.objects, dataset, root, client).await? {
        let mut version = DatasetVersion::new(dataset, root, &source).read_by(dataset, caller.user_info());
        // Prefer the digest to the mtime, unless the path may name a different file on that machine.
        version.check_mtime &= digest.is_none() || !source.reached_by(&cluster);
        let endpoints = match lend(&state.objects, &cluster, &source.endpoints).await {
            // Clusters without the identity come last.
            Err(ApiError::Forbidden { .. }) if has_tried => break,
            lent => lent?,
        };
        has_tried = true;
        let request = v1::ReadFile {
            secrets: secrets(&state.objects, &source.endpoints).await?,
            sources: json!(endpoints).to_string().into(),
            version: json!(version).to_string().into(),
            path: path.as_str().to_owned(),
            ..v1::ReadFile::default()
        };
        let (left, hasher) = (range.clone(), blake3::Hasher::new());
        let mut reading =
            Box::new(Reading { state: state.clone(), cluster, request, size: file.size, left, digest, hasher });
        // Read the first chunk before responding, while falling back to another source is still possible.
        match reading.chunk().await {
            Ok(first) => {
                let rest = futures::stream::try_unfold(reading, |mut reading| async move {
                    if reading.left.is_empty() {
                        return Ok(None);
                    }
                    reading.chunk().await.map(|chunk| Some((chunk, reading)))
                });
                let rest = rest.inspect_err(|error| tracing::warn!(%error, "a file download was interrupted"));
                return Ok(Body::from_stream(futures::stream::iter([Ok(first)]).chain(rest)));
            }
            Err(FileError::Agent(AgentRequestError::NoAgent)) => {}
            Err(error) => {
                // On another machine the path may name another file.
                if error.is_change() && source.reached_by(&reading.cluster) {
                    unchanged.retain(|other| *other != source);
                }
                failure = failure.or(Some(error));
            }
        }
    }
    let error = failure.unwrap_or(FileError::Agent(AgentRequestError::NoAgent));
    let message = format!("file \"{}\": {error}", path.as_str());
    Err(if unchanged.is_empty() {
        ApiError::SourceChanged { message }
    } else {
        ApiError::Unavailable { message, retry_after_seconds: 5 }
    })
}

impl Reading {
    /// The next bytes; at least one.
    async fn chunk(&mut self) -> Result<Bytes, FileError> {
        let offset = self.left.start;
        let length = u32::try_from(self.left.end - offset).unwrap_or(CHUNK).min(CHUNK);
        let question = Question::ReadFile(v1::ReadFile { offset, length, ..self.request.clone() });
        let data = ask(&self.state, &self.cluster, question).await?;
        if data.is_empty() {
            return Err(FileError::Short { read: offset, size: self.size });
        }
        if data.len() > length as usize {
            return Err(FileError::Long);
        }
        self.request.continued = true;
        self.left.start += data.len() as u64;
        if let Some(digest) = self.digest {
            self.hasher.update(&data);
            if self.left.is_empty() && digest != Digest::from_bytes(*self.hasher.finalize().as_bytes()) {
                return Err(FileError::Changed);
            }
        }
        Ok(data)
    }
}
