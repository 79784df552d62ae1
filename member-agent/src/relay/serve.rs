//! The serving side of a relay.

use std::collections::{BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use fluvial_certs::Identity;
use fluvial_certs::listen::Peer;
use fluvial_model::causes::chain;
use fluvial_model::manifest::{Entry, RelativePath};
use fluvial_proto::services::ResponseStream;
use fluvial_proto::v1;
use fluvial_proto::v1::relay_service_server::RelayService;
use fluvial_transfer::TransferError;
use fluvial_transfer::backend::local::LocalBackend;
use fluvial_transfer::backend::readonly::ReadOnly;
use fluvial_transfer::backend::{Detail, Found, LISTING_QUEUE, StorageBackend, Tag};
use tokio::sync::{Semaphore, mpsc};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tonic::{Request, Response, Status};

use super::wire::to_wire;
use crate::engines::{EngineBackend, Engines};
use crate::locate::is_below;
use crate::memory::{CHUNK, MemoryLimit};

/// Followed by a dataset's uid, names the mount of its engine among a node's exports.
pub(super) const ENGINE_EXPORT: &str = "engine:";
/// Entries per listing page, at about 200 bytes each.
const PAGE: usize = 1000;

/// What is served for one migration.
struct Serving {
    peer: String,
    sources: Vec<Arc<dyn StorageBackend>>,
    over: CancellationToken,
}

/// The PVCs that a pod exports.
#[derive(Debug, Clone)]
pub struct Claims {
    /// The directory under which each PVC is mounted by name.
    pub folder: PathBuf,
    /// `CLAIM` or `CLAIM/DIR`.
    pub given: BTreeSet<String>,
}

impl Claims {
    fn open(&self, asked: &str) -> Result<LocalBackend, Status> {
        if !self.given.contains(asked) {
            return Err(Status::permission_denied(format!("this pod does not give access to {asked}")));
        }
        let claim = self.folder.join(asked.split('/').next().unwrap_or_default());
        let folder = self.folder.join(asked);
        if !is_below(&folder, &claim) {
            return Err(Status::permission_denied(format!("{asked} leads outside its claim")));
        }
        Ok(LocalBackend::new(folder))
    }
}

/// Directories exported without an assignment to any authorized caller. Requests put the path in the operation field.
#[derive(Debug, Clone, Default)]
pub enum StaticExports {
    #[default]
    Nothing,
    /// Host directories by absolute path, optionally restricted to one root, and the mounts of engines.
    Folders(Option<PathBuf>, Engines),
    Claims(Claims),
}

impl StaticExports {
    fn open(&self, asked: &str) -> Option<Result<Arc<dyn StorageBackend>, Status>> {
        match self {
            Self::Nothing => None,
            Self::Folders(_, engines) if let Some(uid) = asked.strip_prefix(ENGINE_EXPORT) => {
                Some(Ok(Arc::new(ReadOnly(EngineBackend { engines: engines.clone(), uid: uid.to_owned() }))))
            }
            Self::Folders(Some(allowed), _) if !is_below(Path::new(asked), allowed) => {
                Some(Err(Status::permission_denied(format!("{asked} is not below {}", allowed.display()))))
            }
            Self::Folders(..) => Some(Ok(Arc::new(LocalBackend::new(asked.into())))),
            Self::Claims(claims) => Some(claims.open(asked).map(|folder| Arc::new(folder) as _)),
        }
    }
}

/// The relay service. Clones share state.
#[derive(Clone)]
pub struct Relays {
    given: StaticExports,
    serving: Arc<Mutex<HashMap<String, Arc<Serving>>>>,
    reads: Arc<Semaphore>,
}

impl Default for Relays {
    fn default() -> Self {
        Self::new(MemoryLimit::default().relayed(), StaticExports::Nothing)
    }
}

/// Serves until it is dropped.
pub struct Served {
    relays: Relays,
    operation: String,
    serving: Arc<Serving>,
}

impl Drop for Served {
    fn drop(&mut self) {
        self.serving.over.cancel();
        let mut all = self.relays.all();
        if all.get(&self.operation).is_some_and(|known| Arc::ptr_eq(known, &self.serving)) {
            all.remove(&self.operation);
        }
    }
}

impl Relays {
    /// Creates the service, with at most `chunks` concurrent reads across all peers.
    #[must_use]
    pub fn new(chunks: usize, given: StaticExports) -> Self {
        Self { given, serving: Arc::default(), reads: Arc::new(Semaphore::new(chunks)) }
    }

    fn all(&self) -> MutexGuard<'_, HashMap<String, Arc<Serving>>> {
        self.serving.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Serves the sources of a migration to the agent of the cluster `peer`, until the returned guard is dropped.
    #[must_use]
    pub fn serve(&self, operation: &str, peer: &str, sources: Vec<Arc<dyn StorageBackend>>) -> Served {
        let serving = Arc::new(Serving { peer: peer.to_owned(), sources, over: CancellationToken::new() });
        let before = self.all().insert(operation.to_owned(), serving.clone());
        if let Some(before) = before {
            before.over.cancel();
        }
        Served { relays: self.clone(), operation: operation.to_owned(), serving }
    }

    /// The source that a call is about, if the caller may read it.
    fn source<T>(&self, request: &Request<T>, operation: &str, source: u32) -> Result<Source, Status> {
        if let Some(backend) = self.given.open(operation) {
            return Ok(Source { backend: backend?, over: CancellationToken::new(), reads: self.reads.clone() });
        }
        let peer = request.extensions().get::<Peer>().and_then(|peer| peer.verified.as_ref());
        let caller = peer.map(|verified| &verified.identity);
        let serving = self.all().get(operation).cloned();
        // Unauthorized callers get the same error, so they cannot tell whether the operation exists.
        let none = || Status::unavailable(format!("operation {operation} is not served to this caller (yet)"));
        let serving = serving.ok_or_else(none)?;
        if !matches!(caller, Some(Identity::Cluster { name }) if *name == serving.peer) {
            return Err(none());
        }
        let backend = usize::try_from(source).ok().and_then(|at| serving.sources.get(at)).cloned();
        let backend = backend.ok_or_else(|| Status::invalid_argument(format!("there is no source {source}")))?;
        Ok(Source { backend, over: serving.over.clone(), reads: self.reads.clone() })
    }
}

/// One source that the caller may read.
struct Source {
    backend: Arc<dyn StorageBackend>,
    over: CancellationToken,
    reads: Arc<Semaphore>,
}

impl Source {
    /// Runs a backend call, aborting it if serving stops.
    async fn during<T>(&self, call: impl Future<Output = Result<T, TransferError>>) -> Result<T, Status> {
        tokio::select! {
            biased;
            () = self.over.cancelled() => Err(Status::unavailable("the operation is no longer served")),
            done = call => done.map_err(|error| status(&error)),
        }
    }

    async fn read(&self, path: &RelativePath, tag: Option<&Tag>, offset: u64, length: u64) -> Result<Bytes, Status> {
        let Ok(_permit) = self.reads.acquire().await else {
            return Err(Status::unavailable("the agent is shutting down"));
        };
        self.during(self.backend.read(path, tag, offset, length)).await
    }
}

/// Maps a backend error to a gRPC status, which the client maps back.
fn status(error: &TransferError) -> Status {
    let message = chain(error);
    match error {
        TransferError::NotFound { .. } => Status::not_found(message),
        TransferError::Changed { .. } => Status::aborted(message),
        TransferError::Denied { .. } | TransferError::CredentialsRefused { .. } => Status::permission_denied(message),
        error if error.is_transient() => Status::unavailable(message),
        _ => Status::failed_precondition(message),
    }
}

fn path(text: &str) -> Result<RelativePath, Status> {
    if text.is_empty() {
        return Ok(RelativePath::root());
    }
    RelativePath::parse(text).map_err(|error| Status::invalid_argument(error.to_string()))
}

/// The state of an in-flight read.
struct Reading {
    source: Source,
    path: RelativePath,
    tag: Option<Tag>,
    found: Option<v1::RelayEntry>,
    at: u64,
    left: u64,
}

impl Reading {
    async fn next(mut self) -> Result<Option<(v1::RelayChunk, Self)>, Status> {
        let found = self.found.take();
        if self.left == 0 {
            return Ok(found.map(|found| (v1::RelayChunk { data: Bytes::new(), found: Some(found) }, self)));
        }
        let wanted = self.left.min(CHUNK);
        let data = self.source.read(&self.path, self.tag.as_ref(), self.at, wanted).await?;
        let read = data.len() as u64;
        self.at += read;
        // The end of the file.
        self.left = if read < wanted { 0 } else { self.left - read };
        if data.is_empty() && found.is_none() {
            return Ok(None);
        }
        Ok(Some((v1::RelayChunk { data, found }, self)))
    }
}

#[tonic::async_trait]
impl RelayService for Relays {
    type ListStream = ResponseStream<v1::RelayEntries>;
    type ReadStream = ResponseStream<v1::RelayChunk>;

    async fn list(&self, request: Request<v1::RelayListRequest>) -> Result<Response<Self::ListStream>, Status> {
        let asked = request.get_ref();
        let source = self.source(&request, &asked.operation, asked.source)?;
        let detail = if asked.tags_only { Detail::Tags } else { Detail::Full };
        let (sender, receiver) = mpsc::channel(LISTING_QUEUE);
        let backend = source.backend.clone();
        let listing = AbortOnDropHandle::new(fluvial_seams::spawn(async move { backend.list(detail, sender).await }));
        let pages = futures::stream::try_unfold(Some((source, receiver, listing)), |state| async move {
            let Some((source, mut receiver, listing)) = state else { return Ok(None) };
            let mut page = Vec::with_capacity(PAGE);
            let received = source.during(async { Ok(receiver.recv_many(&mut page, PAGE).await) }).await?;
            if received > 0 {
                let entries = page.into_iter().map(to_wire).collect();
                return Ok(Some((v1::RelayEntries { entries }, Some((source, receiver, listing)))));
            }
            match listing.await {
                Ok(Ok(())) => Ok(None),
                Ok(Err(error)) => Err(status(&error)),
                Err(_) => Err(Status::unavailable("the agent is shutting down")),
            }
        });
        Ok(Response::new(Box::pin(pages)))
    }

    async fn stat(&self, request: Request<v1::RelayStatRequest>) -> Result<Response<v1::RelayEntry>, Status> {
        let asked = request.get_ref();
        let source = self.source(&request, &asked.operation, asked.source)?;
        let path = path(&asked.path)?;
        let top_mode = if path.is_root() { source.during(source.backend.directory_mode(&path)).await? } else { None };
        let found = match top_mode {
            Some(mode) => Found { path, entry: Entry::Directory { mode }, tag: Tag(String::new()) },
            None => source.during(source.backend.stat(&path)).await?,
        };
        Ok(Response::new(to_wire(found)))
    }

    async fn read(&self, request: Request<v1::RelayReadRequest>) -> Result<Response<Self::ReadStream>, Status> {
        let asked = request.get_ref();
        let source = self.source(&request, &asked.operation, asked.source)?;
        let path = path(&asked.path)?;
        let mut tag = Some(Tag(asked.tag.clone())).filter(|tag| !tag.0.is_empty());
        let mut found = None;
        if asked.look {
            let seen = source.during(source.backend.stat(&path)).await?;
            tag = Some(seen.tag.clone());
            found = Some(to_wire(seen));
        }
        let (at, left) = (asked.offset, asked.length);
        let reading = Reading { source, path, tag, found, at, left };
        Ok(Response::new(Box::pin(futures::stream::try_unfold(reading, Reading::next))))
    }
}
