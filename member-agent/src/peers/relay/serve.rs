//! The serving side of a relay.

use std::collections::{BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::manifest::Entry;
use fluvial_base::manifest::path::RelativePath;
use fluvial_certs::identity::Identity;
use fluvial_certs::listen::Peer;
use fluvial_model::protocol::desired::SHARED_CONNECTIONS;
use fluvial_proto::services::ResponseStream;
use fluvial_proto::v1;
use fluvial_proto::v1::relay_service_server::RelayService;
use fluvial_stores::backend::readonly::ReadOnly;
use fluvial_stores::backend::relay::ChunkRequest;
use fluvial_stores::backend::{Detail, Found, LISTING_QUEUE, Reader, Tag};
use fluvial_transfer::hashing::chunks::Chunker;
use futures::TryStreamExt as _;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tonic::{Request, Response, Status};

use super::export_request::ExportRequest;
use super::source::{Buffers, Source, changed};
use super::wire::{attributes_to_wire, owner_to_wire, path_from_wire, status, tag_from_wire, to_wire};
use super::writes::Receiving;
use crate::machine::engines::{EngineBackend, Engines};
use crate::state::locate::is_below;
use crate::state::memory::{CHUNK, MemoryLimit};

/// The prefix that names an engine's mount among a node's exports. The dataset's uid follows it.
pub(super) const ENGINE_EXPORT: &str = "engine:";
/// Entries per listing page, at about 200 bytes each.
const PAGE: usize = 1000;

/// What is served for one migration.
struct Serving {
    peer: String,
    sources: Vec<Arc<dyn Reader>>,
    over: CancellationToken,
    buffers: Buffers,
}

/// The PVCs that a pod exports.
#[derive(Debug, Clone)]
pub struct Claims {
    /// The directory under which each PVC is mounted by name.
    pub folder: PathBuf,
    /// The exported directories, each written as `CLAIM` or `CLAIM/DIR`, where `CLAIM` is the name of a PVC.
    pub given: BTreeSet<String>,
    /// Whether the pod receives a sync. It then has one directory, which its cluster's agent may write.
    pub is_writable: bool,
}

impl Claims {
    /// Returns the mount point of the PVC that an export of the form `CLAIM/DIR` names.
    fn mount_point(&self, export: &str) -> PathBuf {
        self.folder.join(export.split('/').next().unwrap_or_default())
    }

    /// Returns the local path of the export `CLAIM/DIR`. Refuses an export that is not listed or leads outside its PVC.
    fn directory(&self, export: &str) -> Result<PathBuf, Status> {
        if !self.given.contains(export) {
            return Err(Status::permission_denied(format!("this pod does not give access to {export}")));
        }
        let folder = self.folder.join(export);
        if !is_below(&folder, &self.mount_point(export)) {
            return Err(Status::permission_denied(format!("{export} leads outside its claim")));
        }
        Ok(folder)
    }
}

/// The directories that any authorized caller may read, even without an assignment. A request names the directory in
/// its `operation` field.
#[derive(Debug, Clone, Default)]
pub enum StaticExports {
    #[default]
    Nothing,
    /// Host directories by absolute path, optionally restricted to one root, and the mounts of engines.
    Folders(Option<PathBuf>, Engines),
    Claims(Claims),
}

impl StaticExports {
    /// Opens the exported directory that a request names, or refuses it. `None` if this agent has no static exports.
    fn open(&self, request: &ExportRequest, receiving: &Receiving) -> Option<Result<Arc<dyn Reader>, Status>> {
        let export = &request.path;
        match self {
            Self::Nothing => None,
            Self::Folders(_, engines) if let Some(uid) = export.strip_prefix(ENGINE_EXPORT) => {
                Some(Ok(Arc::new(ReadOnly(EngineBackend { engines: engines.clone(), uid: uid.to_owned() }))))
            }
            Self::Folders(Some(allowed), _) if !is_below(Path::new(export), allowed) => {
                Some(Err(Status::permission_denied(format!("{export} is not below {}", allowed.display()))))
            }
            Self::Folders(allowed, _) => Some(request.open(Path::new(export), allowed.clone())),
            Self::Claims(claims) => Some(claims.directory(export).and_then(|folder| {
                if claims.is_writable {
                    return receiving.backend(&folder).map(|target| target as Arc<dyn Reader>);
                }
                request.open(&folder, Some(claims.mount_point(export)))
            })),
        }
    }
}

/// The relay service. Clones share state.
#[derive(Clone)]
pub struct Relays {
    given: StaticExports,
    receiving: Arc<Receiving>,
    serving: Arc<Mutex<HashMap<String, Arc<Serving>>>>,
    buffers: Buffers,
    /// The buffers for data that this agent forwards from another cluster to its own nodes. With a single pool, two
    /// agents that read from each other would wait for each other's buffers.
    forwarding: Buffers,
}

impl Default for Relays {
    fn default() -> Self {
        Self::new(MemoryLimit::default().relayed(), StaticExports::Nothing)
    }
}

/// A guard that keeps a migration's sources served until it is dropped.
pub struct Served {
    relays: Relays,
    operation: String,
    serving: Arc<Serving>,
}

impl Drop for Served {
    fn drop(&mut self) {
        self.serving.over.cancel();
        let mut all = self.relays.serving.locked();
        if all.get(&self.operation).is_some_and(|known| Arc::ptr_eq(known, &self.serving)) {
            all.remove(&self.operation);
        }
    }
}

impl Relays {
    /// Creates the service, which buffers at most `chunks` MiB across all peers, and as much for its own nodes.
    pub fn new(chunks: usize, given: StaticExports) -> Self {
        Self {
            given,
            receiving: Arc::default(),
            serving: Arc::default(),
            buffers: Buffers::new(chunks),
            forwarding: Buffers::new(chunks),
        }
    }

    /// Serves the sources of a migration to the agent of the cluster `peer`, until the returned guard is dropped.
    pub fn serve(&self, operation: &str, peer: &str, sources: Vec<Arc<dyn Reader>>) -> Served {
        self.register(operation, peer, sources, &self.buffers)
    }

    /// Passes sources that another cluster serves on to the nodes of this agent's `cluster`.
    pub(crate) fn forward(&self, operation: &str, cluster: &str, sources: Vec<Arc<dyn Reader>>) -> Served {
        self.register(operation, cluster, sources, &self.forwarding)
    }

    /// Starts serving an operation's sources to `peer`, with at most half of `buffers`. Calls under an earlier
    /// registration of the operation are cancelled.
    fn register(&self, operation: &str, peer: &str, sources: Vec<Arc<dyn Reader>>, buffers: &Buffers) -> Served {
        let serving = Arc::new(Serving {
            peer: peer.to_owned(),
            sources,
            over: CancellationToken::new(),
            buffers: buffers.half(),
        });
        let replaced = self.serving.locked().insert(operation.to_owned(), serving.clone());
        if let Some(replaced) = replaced {
            replaced.over.cancel();
        }
        Served { relays: self.clone(), operation: operation.to_owned(), serving }
    }

    /// Returns the source that a request names, if the caller may read it: a static export, or else the source at index
    /// `source` of a served operation.
    fn source<T>(&self, request: &Request<T>, operation: &str, source: u32) -> Result<Source, Status> {
        if let Some(backend) = self.given.open(&ExportRequest::decode(operation)?, &self.receiving) {
            return Ok(Source { backend: backend?, over: CancellationToken::new(), buffers: self.buffers.clone() });
        }
        let peer = request.extensions().get::<Peer>().and_then(|peer| peer.verified.as_ref());
        let caller = peer.map(|verified| &verified.identity);
        let served_operation = self.serving.locked().get(operation).cloned();
        // Unauthorized callers get the same error, so they cannot tell whether the operation exists.
        let not_served = || Status::unavailable(format!("operation {operation} is not served to this caller (yet)"));
        let served_operation = served_operation.ok_or_else(not_served)?;
        // A node passes only if its own cluster is the peer. The listener has already refused other clusters' nodes.
        let is_peer = matches!(
            caller,
            Some(Identity::Cluster { name } | Identity::Node { cluster: name, .. }) if *name == served_operation.peer
        );
        if !is_peer {
            return Err(not_served());
        }
        let backend = usize::try_from(source).ok().and_then(|index| served_operation.sources.get(index)).cloned();
        let backend = backend.ok_or_else(|| Status::invalid_argument(format!("there is no source {source}")))?;
        Ok(Source { backend, over: served_operation.over.clone(), buffers: served_operation.buffers.clone() })
    }
}

/// The state of an in-flight read.
struct Reading {
    source: Source,
    path: RelativePath,
    tag: Option<Tag>,
    found: Option<v1::RelayEntry>,
    attributes: Option<v1::RelayAttributes>,
    at: u64,
    left: u64,
}

impl Reading {
    /// Reads the next chunk of the response; `None` at the end. The first chunk also carries the file's metadata, if
    /// that was requested.
    async fn next(mut self) -> Result<Option<(v1::RelayChunk, Self)>, Status> {
        let file_entry = self.found.take();
        let attributes = self.attributes.take();
        if self.left == 0 {
            return Ok(file_entry
                .map(|file_entry| (v1::RelayChunk { data: Bytes::new(), found: Some(file_entry), attributes }, self)));
        }
        let wanted_bytes = self.left.min(CHUNK);
        let data = self.source.read(&self.path, self.tag.as_ref(), self.at, wanted_bytes).await?;
        let read_bytes = data.len() as u64;
        self.at += read_bytes;
        // A short read means that the file has ended.
        self.left = if read_bytes < wanted_bytes { 0 } else { self.left - read_bytes };
        if data.is_empty() && file_entry.is_none() {
            return Ok(None);
        }
        Ok(Some((v1::RelayChunk { data, found: file_entry, attributes }, self)))
    }

    /// Reads and hashes the next chunk. Returns an empty progress message and the state for the next call, or after the
    /// last chunk the digest and `None`.
    async fn hash_next(
        mut self,
        mut hasher: Box<blake3::Hasher>,
    ) -> Result<(v1::RelayDigest, Option<(Self, Box<blake3::Hasher>)>), Status> {
        let wanted = self.left.min(CHUNK);
        let data = self.source.read(&self.path, self.tag.as_ref(), self.at, wanted).await?;
        if data.len() as u64 != wanted {
            return Err(changed(&self.path));
        }
        hasher.update(&data);
        self.at += wanted;
        self.left -= wanted;
        if self.left > 0 {
            return Ok((v1::RelayDigest::default(), Some((self, hasher))));
        }
        Ok((v1::RelayDigest { blake3: hasher.finalize().as_bytes().iter().copied().collect() }, None))
    }
}

#[tonic::async_trait]
impl RelayService for Relays {
    type ListStream = ResponseStream<v1::RelayEntries>;
    type ReadStream = ResponseStream<v1::RelayChunk>;
    type DigestStream = ResponseStream<v1::RelayDigest>;
    type ReadBatchStream = ResponseStream<v1::RelayFrame>;
    type CutStream = ResponseStream<v1::RelayCuts>;

    /// Streams the listing of a source in pages. The listing runs in a task that ends when the response is dropped.
    async fn list(&self, request: Request<v1::RelayListRequest>) -> Result<Response<Self::ListStream>, Status> {
        let message = request.get_ref();
        let source = self.source(&request, &message.operation, message.source)?;
        let detail = if message.tags_only { Detail::Tags } else { Detail::Full };
        // Discard the skipped files that an interrupted listing has left behind, since they may be out of date.
        source.backend.take_skipped();
        let (sender, receiver) = mpsc::channel(LISTING_QUEUE);
        let backend = source.backend.clone();
        let listing = AbortOnDropHandle::new(fluvial_runtime::spawn(async move { backend.list(detail, sender).await }));
        let pages = futures::stream::try_unfold(Some((source, receiver, listing)), move |state| async move {
            // The state is `None` after the last page.
            let Some((source, mut receiver, listing)) = state else { return Ok(None) };
            let mut page = Vec::with_capacity(PAGE);
            let received_count = source.during(async { Ok(receiver.recv_many(&mut page, PAGE).await) }).await?;
            let pages = futures::stream::iter(source.pages(page).into_iter().map(Ok::<_, Status>));
            if received_count > 0 {
                return Ok(Some((pages, Some((source, receiver, listing)))));
            }
            // The channel is closed, so the listing has ended. Send the last pages, or its error.
            match listing.await {
                Ok(Ok(())) => Ok(Some((pages, None))),
                Ok(Err(error)) => Err(status(&error)),
                Err(_) => Err(Status::unavailable("the agent is shutting down")),
            }
        });
        Ok(Response::new(Box::pin(pages.try_flatten())))
    }

    /// Describes one entry of a source. For the root, or if the caller asks for a directory, the directory's recorded
    /// mode is looked up first.
    async fn stat(&self, request: Request<v1::RelayStatRequest>) -> Result<Response<v1::RelayEntry>, Status> {
        let message = request.get_ref();
        let source = self.source(&request, &message.operation, message.source)?;
        let path = path_from_wire(&message.path)?;
        let mode = if path.is_root() || message.directory {
            source.during(source.backend.directory_mode(&path)).await?
        } else {
            None
        };
        let found = match mode {
            Some(mode) => Found { path, entry: Entry::Directory { mode }, tag: Tag(String::new()) },
            None if message.directory => return Err(Status::not_found("the source records no mode for it")),
            None => source.during(source.backend.describe(&path)).await?,
        };
        Ok(Response::new(to_wire(found)))
    }

    /// Streams a range of a file in chunks, on request with its metadata. A small file that the caller has listed is
    /// read with a single call to the backend.
    async fn read(&self, request: Request<v1::RelayReadRequest>) -> Result<Response<Self::ReadStream>, Status> {
        let message = request.get_ref();
        let source = self.source(&request, &message.operation, message.source)?;
        let path = path_from_wire(&message.path)?;
        let mut tag = tag_from_wire(&message.tag);
        // A listed file that fits in one chunk: read its data and metadata together.
        if let Some(tag) = tag.clone()
            && message.listed
            && message.length <= CHUNK
        {
            let (entry, attributes, data) =
                source.reading(source.backend.read_listed(&path, &tag, message.length)).await?;
            let file_entry = Some(to_wire(Found { path, entry, tag }));
            let attributes = Some(attributes_to_wire(attributes));
            return Ok(Response::new(Box::pin(futures::stream::iter([Ok(v1::RelayChunk {
                data,
                found: file_entry,
                attributes,
            })]))));
        }
        // Otherwise fetch the metadata first if it is requested, and then stream the range.
        let mut file_entry = None;
        let mut attributes = None;
        if message.stat_first {
            let description = source.during(source.backend.describe(&path)).await?;
            if message.listed {
                if tag.as_ref() != Some(&description.tag) {
                    return Err(changed(&path));
                }
                attributes = Some(attributes_to_wire(source.during(source.backend.attributes(&path)).await?));
            }
            tag = Some(description.tag.clone());
            file_entry = Some(to_wire(description));
        }
        let reading =
            Reading { source, path, tag, found: file_entry, attributes, at: message.offset, left: message.length };
        Ok(Response::new(Box::pin(futures::stream::try_unfold(reading, Reading::next))))
    }

    /// Reads several small ranges of one source, and streams their data as frames.
    async fn read_batch(
        &self,
        request: Request<v1::RelayBatchRequest>,
    ) -> Result<Response<Self::ReadBatchStream>, Status> {
        let message = request.get_ref();
        if message.ranges.is_empty() && message.operation.starts_with(SHARED_CONNECTIONS) {
            // The caller is testing a connection, which belongs to no single operation.
            return Ok(Response::new(Box::pin(futures::stream::empty())));
        }
        let source = self.source(&request, &message.operation, message.source)?;
        source.read_batch(request.into_inner()).await.map(Response::new)
    }

    /// Splits a range of a file into chunks and streams their hashes, so that the caller need not read the data.
    async fn cut(&self, request: Request<v1::RelayCutRequest>) -> Result<Response<Self::CutStream>, Status> {
        let message = request.get_ref();
        let source = self.source(&request, &message.operation, message.source)?;
        let range = message.range.as_ref().ok_or_else(|| Status::invalid_argument("the request names no range"))?;
        let chunker = Chunker::new(ChunkRequest {
            path: path_from_wire(&range.path)?,
            tag: tag_from_wire(&range.tag),
            range: range.offset..range.offset.saturating_add(range.length),
            average_size: message.average_size,
            part_size: message.part_size,
        });
        Ok(Response::new(source.cut(chunker.map_err(|error| status(&error))?)))
    }

    /// Returns the owner and metadata of each requested path. Fails if the source records no owners.
    async fn get_owners(&self, request: Request<v1::RelayOwnersRequest>) -> Result<Response<v1::RelayOwners>, Status> {
        let message = request.get_ref();
        let source = self.source(&request, &message.operation, message.source)?;
        let paths: Vec<_> = message.paths.iter().map(|path| path_from_wire(path)).collect::<Result<_, _>>()?;
        let tree = source.backend.as_owners().ok_or_else(|| Status::failed_precondition("its files have no owners"))?;
        let owners = source.during(tree.owners(&paths)).await?.into_iter().map(owner_to_wire).collect();
        Ok(Response::new(v1::RelayOwners { owners }))
    }

    /// Performs a write call on this pod's PVC. Only the cluster's agent may write, and only to a pod that receives a
    /// sync.
    async fn write(&self, request: Request<v1::RelayWriteRequest>) -> Result<Response<v1::RelayWritten>, Status> {
        // The listener has checked that the caller belongs to this pod's cluster.
        let peer = request.extensions().get::<Peer>().and_then(|peer| peer.verified.as_ref());
        let is_agent = peer.is_some_and(|verified| matches!(verified.identity, Identity::Cluster { .. }));
        let folder = match &self.given {
            StaticExports::Claims(claims) if claims.is_writable && is_agent => {
                claims.directory(&request.get_ref().operation)?
            }
            _ => {
                return Err(Status::permission_denied(
                    "only a cluster's agent writes, and only to a pod that receives a sync",
                ));
            }
        };
        self.receiving.write(&folder, request.into_inner()).await.map(Response::new)
    }

    async fn get_attributes(
        &self,
        request: Request<v1::RelayStatRequest>,
    ) -> Result<Response<v1::RelayAttributes>, Status> {
        let message = request.get_ref();
        let source = self.source(&request, &message.operation, message.source)?;
        let attributes = source.during(source.backend.attributes(&path_from_wire(&message.path)?)).await?;
        Ok(Response::new(attributes_to_wire(attributes)))
    }

    /// Computes a file's digest. An empty message is sent after each chunk, so that the caller does not time out on a
    /// large file.
    async fn digest(&self, request: Request<v1::RelayDigestRequest>) -> Result<Response<Self::DigestStream>, Status> {
        let message = request.get_ref();
        let source = self.source(&request, &message.operation, message.source)?;
        let path = path_from_wire(&message.path)?;
        let tag = Some(Tag(message.tag.clone()));
        let reading = Reading { source, path, tag, found: None, attributes: None, at: 0, left: message.size };
        let progress = futures::stream::try_unfold(Some((reading, Box::default())), |state| async move {
            let Some((reading, hasher)) = state else { return Ok(None) };
            reading.hash_next(hasher).await.map(Some)
        });
        Ok(Response::new(Box::pin(progress)))
    }
}
