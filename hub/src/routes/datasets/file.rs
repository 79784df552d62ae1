//! Proxies a file, or a range of it, from an agent that caches the version or else from an agent that reaches the
//! source.
//!
//! The hub stores nothing and forwards one chunk at a time. If an agent or a source fails, the hub turns to the next.
//! The last chunk of a whole file is sent only if the contents match the version's digest.
//!
//! A preview comes from the same agents in the same order. The agent decodes the file, and the hub only forwards its
//! answer, as a single chunk.

// HTTP clients use these requests, below `/apis/data.fluid.io/v1alpha1/namespaces/NS/datasets/NAME`:
//
// - `GET tree?path=&root=&limit=&after=`: one page of a directory, or with `stat=true` the entry itself
// - `GET`, `HEAD file?path=&root=&cluster=`: the file, from `cluster` or else first from clusters with a cache;
//   `Fluvial-Root` names the version
// - `POST access?machine=&cluster=&ttlSeconds=`: S3 endpoints with keys, the best first; if `machine` is your
//   `/proc/sys/kernel/random/boot_id`, also local sockets and loopback URLs
//
// `file` accepts a single `Range` and HTTP's five `If-…` headers. A file has the same ETag here, at the S3
// endpoint and at the local socket.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::body::{Body, Bytes};
use axum::extract::{Extension, Path, Query, State};
use axum::http::{HeaderMap, Method, StatusCode};
use axum::response::{AppendHeaders, IntoResponse as _, Response};
use fluvial_base::manifest::block::Item;
use fluvial_base::manifest::hash::{Digest, Root};
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::{File, links};
use fluvial_base::reporting::reason::Reason;
use fluvial_hub_core::access::Caller;
use fluvial_hub_core::status::ApiError;
use fluvial_kinds::kinds::data::dataset::{Dataset, DatasetStatus};
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_model::routing::reads::http::{Answer, etag};
use fluvial_model::routing::reads::{self, Candidate, Client, DatasetVersion};
use fluvial_model::routing::route::Source;
use fluvial_proto::v1;
use fluvial_proto::v1::ask::Question;
use fluvial_raft::store::Consistency;
use fluvial_runtime::failover::{Health, first_success};
use futures::{StreamExt as _, TryFutureExt as _, TryStreamExt as _};
use serde::Deserialize;
use serde_json::json;
use thiserror::Error;
use tokio::sync::OnceCell;

use super::tree;
use crate::reads::{Permit, candidates, fallbacks, lend, resolve, secrets, sources};
use crate::routes::agents::{AgentRequestError, ask};
use crate::routes::lookup::{dataset, path};
use crate::routes::state::RoutesState;
use crate::routes::upload::refused;

/// The number of bytes that one request to an agent asks for, and the most that a preview may have.
const CHUNK: u32 = 1024 * 1024;

#[derive(Deserialize)]
pub(crate) struct FileQuery {
    path: String,
    #[serde(alias = "version", alias = "versionId", alias = "ref", alias = "tag")]
    root: Option<String>,
    /// The cluster to ask first.
    #[serde(default)]
    cluster: String,
    /// Asks for the file's first rows or lines as JSON, instead of its bytes.
    #[serde(default)]
    preview: bool,
}

/// Why reading a file failed.
#[derive(Debug, Error)]
enum FileError {
    #[error(transparent)]
    Agent(#[from] AgentRequestError),
    #[error(transparent)]
    Hub(#[from] Box<ApiError>),
    #[error("the source is shorter than recorded in the version: it ends after {read} of {size} bytes")]
    Short { read: u64, size: u64 },
    #[error("the agent sent more bytes than it was asked for")]
    Long,
    #[error(
        "its bytes in {0} do not match this version: the source was changed (run `fluvial dataset rescan`), or a copy \
         is damaged (run `fluvial verify --repair`)"
    )]
    Changed(String),
    #[error("another agent has found that it has changed at the source: run `fluvial dataset rescan`")]
    ChangedForOthers,
}

impl FileError {
    /// Whether the agent has read bytes that do not match their hash.
    fn is_damage(&self) -> bool {
        matches!(self, Self::Agent(AgentRequestError::Problem { problem, .. }) if problem.reason == Reason::Corrupt)
    }

    /// Whether the agent was not asked because it uses another protocol.
    fn needs_upgrade(&self) -> bool {
        let Self::Agent(AgentRequestError::Problem { problem, .. }) = self else { return false };
        problem.reason == Reason::NeedsUpgrade
    }

    /// Whether the file at the source differs from the one in the version, so that trying again is useless.
    fn is_change(&self) -> bool {
        match self {
            Self::Agent(AgentRequestError::Problem { problem, .. }) => {
                matches!(problem.reason, Reason::SourceChanged | Reason::Corrupt)
            }
            Self::Short { .. } | Self::Changed(_) | Self::ChangedForOthers => true,
            Self::Agent(_) | Self::Hub(_) | Self::Long => false,
        }
    }
}

/// One way to get the file: the agent of a cluster, and the source that it is asked to read.
struct Supplier {
    cluster: String,
    source: Source,
    version: DatasetVersion,
    /// Whether the agent may fall back to the dataset's other sources without asking the hub.
    has_fallbacks: bool,
    /// Whether the cluster has a cache of the version.
    is_cached: bool,
    /// Set once the agent has found that the file has changed at the source.
    has_found_change: AtomicBool,
    /// The template of the requests to the agent. Built on first use, because there may be thousands of suppliers.
    request: OnceCell<v1::ReadFile>,
    health: Health,
}

/// The state of a download of one byte range.
struct Reading {
    permit: Permit,
    state: RoutesState,
    path: String,
    sources: Vec<Source>,
    /// The suppliers, in order of preference.
    suppliers: Vec<Supplier>,
    size: u64,
    /// Whether the version has a digest for the file.
    has_digest: bool,
    left: Range<u64>,
    is_preview: bool,
    /// Whether at least one chunk has been read.
    continued: bool,
    /// Set if the range is a whole file whose digest is known.
    digest: Option<Digest>,
    hasher: blake3::Hasher,
    /// The indexes of the suppliers that have delivered chunks.
    used: BTreeSet<usize>,
}

/// `GET` and `HEAD file`: serves a file of a version, and honours range and conditional headers. The response's headers
/// come from the manifest, so an agent is asked only if there is a body.
pub(crate) async fn read(
    State(state): State<RoutesState>,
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
    if query.preview {
        // A file of one chunk is read whole, and so is checked by its digest as a download is.
        let start = 0..file.size.min(CHUNK.into());
        let preview = Box::pin(body(&state, &dataset, root, &path, file, start, (&caller, &query))).await?;
        return Ok(([("content-type", "application/json")], preview).into_response());
    }
    let tag = etag(&file, reads::rewrites(&dataset, root));
    let answer = Answer::decide(&file, &tag, |name| headers.get(name)?.to_str().ok());
    let status = match answer {
        Answer::Whole => StatusCode::OK,
        Answer::Part(_) => StatusCode::PARTIAL_CONTENT,
        Answer::NotModified => StatusCode::NOT_MODIFIED,
        Answer::PreconditionFailed => StatusCode::PRECONDITION_FAILED,
        Answer::Unsatisfiable => StatusCode::RANGE_NOT_SATISFIABLE,
    };
    // Only a `GET` of at least one byte needs an agent.
    let body = match answer.body(&file).filter(|range| method == Method::GET && !range.is_empty()) {
        Some(range) => body(&state, &dataset, root, &path, file, range, (&caller, &query)).await?,
        None => Body::empty(),
    };
    Ok((status, AppendHeaders(answer.headers(&file, &tag)), [("fluvial-root", root.to_string())], body).into_response())
}

/// Follows the symbolic links in a path, and returns the resolved path and its entry.
async fn follow(state: &RoutesState, root: Root, path: RelativePath) -> Result<(RelativePath, Item), ApiError> {
    // Resolving takes a lookup for each component, so try the path as it is first. These outcomes can mean that it ends
    // in a link or passes through one.
    match tree::look_up(state, root, &path).await {
        Ok(Item::Symlink { .. }) | Err(ApiError::NoSuchFile { .. } | ApiError::BadRequest(_)) => {}
        found => return Ok((path, found?)),
    }
    let get = state.block_getter();
    let link = path.clone();
    let path = tree::reading(state, move || links::resolve(root, &link, &get)).await?.unwrap_or(path);
    let item = tree::look_up(state, root, &path).await?;
    Ok((path, item))
}

/// Turns the candidate agents into suppliers, in the order in which a download tries them. `digest` is set if the
/// download can verify the file, and `source_count` is the number of usable sources.
fn ordered_suppliers(
    candidates: Vec<Candidate>,
    dataset: &Dataset,
    root: Root,
    caller: &Caller,
    digest: Option<Digest>,
    source_count: usize,
) -> Vec<Supplier> {
    let mut suppliers: Vec<Supplier> = Vec::new();
    let mut seen_clusters = BTreeSet::new();
    for Candidate { cluster, source, is_lent, cached: is_cached, .. } in candidates {
        // Clusters that lack the cloud identity for the source come last. Keep one of them only if there is no other
        // supplier, so that the client learns why the read is refused.
        if !is_lent && !suppliers.is_empty() {
            break;
        }
        let mut version = DatasetVersion::new(dataset, root, &source).read_by(dataset, caller.user_info());
        // Check the digest instead of the mtime, unless the path may name a different file on that cluster's machine.
        version.check_mtime &= digest.is_none() || !source.reached_by(&cluster);
        version.is_download = digest.is_some();
        // Only the first supplier of each cluster may fall back to the other sources.
        let has_fallbacks = source_count > 1 && seen_clusters.insert(cluster.clone());
        let (request, health, has_found_change) = Default::default();
        suppliers.push(Supplier {
            cluster,
            source,
            version,
            has_fallbacks,
            is_cached,
            has_found_change,
            request,
            health,
        });
    }
    // Try each cluster once before any cluster is tried again: an agent that is down fails for all of its sources.
    suppliers.sort_by_key(|supplier| !supplier.has_fallbacks);
    suppliers
}

/// Returns a body that streams `range` of a file, or its preview, from the agents that can read it. The query's cluster
/// is tried first. Fails immediately if no agent delivers the first chunk.
async fn body(
    state: &RoutesState,
    dataset: &Dataset,
    root: Root,
    path: &RelativePath,
    file: File,
    range: Range<u64>,
    (caller, query): (&Caller, &FileQuery),
) -> Result<Body, ApiError> {
    // The digest covers the whole file. A range is checked by the agent that reads it.
    let digest = if range == (0..file.size) { file.digest } else { None };
    let client = Client { cluster: &query.cluster, ..Client::default() };
    let sources = sources(&state.objects, dataset, root).await?;
    if sources.is_empty() {
        return Err(ApiError::VersionGone { message: reads::no_copy_left(dataset, &root.to_string()) });
    }
    // A source counts as damaged if it has recently delivered this file with a wrong digest.
    let undamaged_sources =
        file.digest.map_or_else(|| sources.clone(), |digest| state.wrong_files.others(digest, &sources));
    let error = FileError::Changed(names(sources.iter().filter(|source| !undamaged_sources.contains(source))));
    let wrong_digest_error = ApiError::SourceChanged { message: format!("file \"{}\": {error}", path.as_str()) };
    if undamaged_sources.is_empty() {
        return Err(wrong_digest_error);
    }

    // The preview of a compressed file can be longer than the file.
    let answer_bytes = if query.preview { CHUNK.into() } else { range.end.saturating_sub(range.start) };
    state.allowance.keep(answer_bytes.min(CHUNK.into()) as usize)?;

    // Find the agents that may read the sources.
    let permit = Permit::of(&state.objects, dataset).await?;
    let mut candidates = candidates(&state.objects, dataset, &permit, root, client).await?;
    // Avoid the damaged sources only if some agent can read one of the others.
    let avoids_damaged = undamaged_sources.len() < sources.len()
        && candidates.iter().any(|candidate| undamaged_sources.contains(&candidate.source));
    if avoids_damaged {
        candidates.retain(|candidate| undamaged_sources.contains(&candidate.source));
    }
    let sources = if avoids_damaged { undamaged_sources } else { sources };
    let suppliers = ordered_suppliers(candidates, dataset, root, caller, digest, sources.len());
    let mut reading = Box::new(Reading {
        permit,
        state: state.clone(),
        path: path.as_str().to_owned(),
        sources,
        suppliers,
        size: file.size,
        has_digest: file.digest.is_some(),
        left: range,
        is_preview: query.preview,
        continued: false,
        digest,
        hasher: blake3::Hasher::new(),
        used: BTreeSet::new(),
    });
    // Read the first chunk before responding, so that a failure gets a proper error status.
    let first_chunk = match reading.chunk().await {
        // The undamaged sources no longer have the file, so report the wrong digest of the damaged ones. Forget that
        // damage, so that the next download tries those sources again.
        Err(ApiError::SourceChanged { .. }) if avoids_damaged => {
            file.digest.into_iter().for_each(|digest| state.wrong_files.forget(digest));
            return Err(wrong_digest_error);
        }
        Err(ApiError::SourceChanged { .. }) if is_replaced(dataset, root, &reading.sources) => {
            let gone = reads::no_copy_left(dataset, &root.to_string());
            return Err(ApiError::VersionGone {
                message: format!("file \"{}\" has changed, and {gone}", path.as_str()),
            });
        }
        result => result?,
    };
    if query.preview {
        return Ok(Body::from(first_chunk));
    }

    // Stream the remaining chunks. A failure can now only abort the response.
    let remaining_chunks = futures::stream::try_unfold(reading, |mut reading| async move {
        if reading.left.is_empty() {
            return Ok(None);
        }
        reading.chunk().await.map(|chunk| Some((chunk, reading)))
    });
    let remaining_chunks =
        remaining_chunks.inspect_err(|error| tracing::warn!(%error, "a file download was interrupted"));
    Ok(Body::from_stream(futures::stream::iter([Ok(first_chunk)]).chain(remaining_chunks)))
}

/// Whether the version can be read only from the dataset's own sources, and those have moved on to a later version.
fn is_replaced(dataset: &Dataset, root: Root, sources: &[Source]) -> bool {
    let is_earlier = |status: &DatasetStatus| status.version_of(&root.to_string()) != status.version_at_sources();
    // A source without a root is one of the dataset's live sources, and not a copy of a fixed version.
    sources.iter().all(|source| source.root.is_none()) && dataset.status.as_ref().is_some_and(is_earlier)
}

/// The distinct descriptions of the sources, joined with "and", for an error message.
fn names<'a>(sources: impl Iterator<Item = &'a Source>) -> String {
    Vec::from_iter(sources.map(|source| source.what.as_str()).collect::<BTreeSet<_>>()).join(" and ")
}

impl Reading {
    /// Reads the next chunk, which is never empty, from the first supplier that delivers it. After the last chunk of a
    /// whole file, checks the file's digest.
    async fn chunk(&mut self) -> Result<Bytes, ApiError> {
        let this = &*self;
        let supplier_healths: Vec<&Health> = this.suppliers.iter().map(|supplier| &supplier.health).collect();
        let try_supplier = |index: usize| {
            let supplier = &this.suppliers[index];
            let remember_fault = move |error: &FileError| {
                // Only a cluster that reaches the source can tell that it changed: on another machine, the same path
                // may name another file.
                if error.is_change() && supplier.source.reached_by(&supplier.cluster) {
                    supplier.has_found_change.store(true, Ordering::Relaxed);
                }
                // A response that has begun can only be aborted, so the next download must name the damage.
                if let Some(digest) = this.digest.filter(|_| this.continued && error.is_damage()) {
                    this.state.wrong_files.add(digest, &supplier.source);
                }
            };
            this.chunk_from(supplier).inspect_err(remember_fault).map_ok(move |data| (index, data))
        };
        let (index, data) =
            first_success(&supplier_healths, try_supplier, |_, _| {}).await.map_err(|errors| this.failure(errors))?;
        if self.is_preview {
            return Ok(data);
        }
        self.used.insert(index);
        self.continued = true;
        self.left.start += data.len() as u64;
        if let Some(digest) = self.digest {
            self.hasher.update(&data);
            if self.left.is_empty() && digest != Digest::from_bytes(*self.hasher.finalize().as_bytes()) {
                // Any of the sources that were used may be the damaged one, so remember them all.
                let used_sources = self.used.iter().map(|index| &self.suppliers[*index].source);
                used_sources.clone().for_each(|source| self.state.wrong_files.add(digest, source));
                return Err(ApiError::SourceChanged {
                    message: self.describe(&FileError::Changed(names(used_sources))),
                });
            }
        }
        Ok(data)
    }

    /// Whether `supplier` could only read a file without a digest at a source where another agent has found it changed.
    /// It would not notice an overwrite with the same size and time, because it has not seen the earlier `ETag`.
    fn would_read_changed_source(&self, supplier: &Supplier) -> bool {
        let has_found_change =
            |other: &Supplier| other.source == supplier.source && other.has_found_change.load(Ordering::Relaxed);
        !self.has_digest && !supplier.is_cached && self.suppliers.iter().any(has_found_change)
    }

    /// Asks one supplier for the next chunk, and checks the length of its answer.
    async fn chunk_from(&self, supplier: &Supplier) -> Result<Bytes, FileError> {
        if self.would_read_changed_source(supplier) {
            return Err(FileError::ChangedForOthers);
        }
        let request = supplier.request.get_or_try_init(|| self.request(supplier)).await.map_err(Box::new)?;
        if self.is_preview {
            let preview = ask(&self.state, &supplier.cluster, Question::PreviewFile(request.clone())).await?;
            return if preview.len() > CHUNK as usize { Err(FileError::Long) } else { Ok(preview) };
        }
        let offset = self.left.start;
        let continued = self.continued;
        let length = u32::try_from(self.left.end - offset).unwrap_or(CHUNK).min(CHUNK);
        let question = Question::ReadFile(v1::ReadFile { offset, length, continued, ..request.clone() });
        let data = ask(&self.state, &supplier.cluster, question).await?;
        if data.is_empty() {
            return Err(FileError::Short { read: offset, size: self.size });
        }
        if data.len() > length as usize {
            return Err(FileError::Long);
        }
        // If the file fits into one chunk, check its digest here, so that another source is tried after a mismatch.
        if data.len() as u64 == self.size && self.digest.is_some_and(|digest| digest != Digest::of(&data)) {
            return Err(FileError::Changed(supplier.source.what.clone()));
        }
        Ok(data)
    }

    /// Builds the template of the read requests to a supplier, with the endpoints, secrets and fallbacks that its agent
    /// needs.
    async fn request(&self, supplier: &Supplier) -> Result<v1::ReadFile, ApiError> {
        let objects = &self.state.objects;
        let source = &supplier.source;
        let endpoints = self.permit.confine(&supplier.cluster, &source.endpoints)?;
        let endpoints = lend(objects, &supplier.cluster, &endpoints).await?;
        let mut secrets = secrets(objects, &source.endpoints).await?;
        let mut fallback_sources = Vec::new();
        if supplier.has_fallbacks
            && let Some(cluster) = objects.get::<Cluster>("", &supplier.cluster, Consistency::Stale).await?
        {
            fallback_sources =
                fallbacks(objects, &self.permit, source, &self.sources, &cluster.object, &mut secrets).await;
        }
        Ok(v1::ReadFile {
            secrets,
            sources: json!(endpoints).to_string().into(),
            fallbacks: json!(fallback_sources).to_string().into(),
            version: json!(supplier.version).to_string().into(),
            path: self.path.clone(),
            ..v1::ReadFile::default()
        })
    }

    /// Chooses the error to return when all suppliers have failed. `errors` has one error for each supplier.
    ///
    /// The result is `SourceChanged` if the file has changed in every source, and otherwise `Unavailable`, which
    /// invites a retry. Its message names the damaged copies, or else comes from the first supplier that had an agent.
    /// If every agent needs an upgrade, a retry is useless, and the read is refused as a write is.
    fn failure(&self, errors: Vec<FileError>) -> ApiError {
        if let Some(error) = errors.first().filter(|_| errors.iter().all(FileError::needs_upgrade)) {
            return refused(StatusCode::CONFLICT, Reason::NeedsUpgrade.as_str(), self.describe(error));
        }
        let mut unchanged_sources: Vec<&Source> = self.sources.iter().collect();
        let damaged = self.suppliers.iter().zip(&errors).filter(|(_, error)| error.is_damage());
        let damaged = names(damaged.map(|(supplier, _)| &supplier.source).filter(|source| source.root.is_some()));
        let mut first_error = (!damaged.is_empty()).then_some(FileError::Changed(damaged));
        for (index, (supplier, error)) in self.suppliers.iter().zip(errors).enumerate() {
            match error {
                // If the hub could not even build the request for the best supplier, return that error unchanged.
                FileError::Hub(refusal) if index == 0 => return *refusal,
                FileError::Agent(AgentRequestError::NoAgent) => {}
                error => {
                    if supplier.has_found_change.load(Ordering::Relaxed) {
                        unchanged_sources.retain(|source| **source != supplier.source);
                    }
                    first_error.get_or_insert(error);
                }
            }
        }
        let message = self.describe(&first_error.unwrap_or(FileError::Agent(AgentRequestError::NoAgent)));
        if unchanged_sources.is_empty() {
            ApiError::SourceChanged { message }
        } else {
            ApiError::Unavailable { message, retry_after_seconds: 5 }
        }
    }

    fn describe(&self, error: &FileError) -> String {
        format!("file \"{}\": {error}", self.path)
    }
}
