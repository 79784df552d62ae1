//! The client side of a relay: a source read through another agent.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use fluvial_base::copies::file_report::ReportedFile;
use fluvial_base::manifest::hash::Digest;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::{Entry, File};
use fluvial_base::storage::backends::{self, Capabilities};
use fluvial_macros::dyn_async;
use fluvial_proto::v1;
use fluvial_stores::backend::limited::Rate;
use fluvial_stores::backend::owners::{Owners, Ownership};
use fluvial_stores::backend::readonly::Source;
use fluvial_stores::backend::relay::{ChunkRequest, Chunks, Relay};
use fluvial_stores::backend::skipped::SkipLog;
use fluvial_stores::backend::{Attributes, Detail, Found, Tag};
use fluvial_stores::error::TransferError;
use futures::StreamExt as _;
use tokio::sync::mpsc;
use tonic::{Status, Streaming};

use super::batches::Batches;
use super::connections::Connections;
use super::wire::{
    attributes_from_wire, chunks_from_wire, error_of, from_wire, owner_from_wire, range_to_wire, size_on_wire,
    skipped_from_wire, with_framing,
};
use super::writes::Call;
use crate::state::memory::CHUNK;

/// Timeout for one response: a stat, or a 1 MiB chunk from a slow disk over a slow link.
const ANSWER: Duration = Duration::from_secs(30);
/// Timeout for the next listing page, which can be slow in a large tree.
const NEXT_PAGE: Duration = Duration::from_secs(120);
/// Timeout for a write, which may have to flush a whole file system.
const WRITTEN: Duration = Duration::from_secs(120);
/// How many ranges of one read are requested at a time.
const RANGES_AT_ONCE: usize = 64;

/// One source of a migration or a cache, read through another agent.
pub struct RelayBackend {
    name: String,
    connections: Arc<Connections>,
    operation: String,
    batches: OnceLock<Batches>,
    source: u32,
    /// The source's capabilities, as far as they are known here.
    capabilities: Capabilities,
    skipped: SkipLog,
}

impl RelayBackend {
    /// Creates the backend for the operation's source with the index `source`. `name` is shown in messages.
    pub fn new(connections: Arc<Connections>, name: String, source: u32) -> Self {
        Self {
            name,
            operation: connections.operation.clone(),
            connections,
            batches: OnceLock::new(),
            source,
            capabilities: Capabilities::TREE,
            skipped: SkipLog::default(),
        }
    }

    /// Sets the operation that requests name. It is needed if the connections are shared between several operations.
    #[must_use]
    pub fn with_operation(self, operation: &str) -> Self {
        Self { operation: operation.to_owned(), ..self }
    }

    /// Sets the scheme of the source's URI. It determines whether the source's tags identify contents, and whether its
    /// files have attributes.
    #[must_use]
    pub fn with_scheme(self, scheme: &str) -> Self {
        let of_source = backends::find(scheme).map_or(Capabilities::TREE, |backend| backend.capabilities);
        Self { capabilities: Capabilities { is_local: false, ..of_source }, ..self }
    }

    /// Sets whether the source has the option `metadata=listing`.
    #[must_use]
    pub fn with_listed_metadata(self, has_listed_metadata: bool) -> Self {
        Self { capabilities: Capabilities { has_listed_metadata, ..self.capabilities }, ..self }
    }

    /// Records what listings skip in `skipped`.
    pub(super) fn with_skip_log(self, skipped: SkipLog) -> Self {
        Self { skipped, ..self }
    }

    fn is_object_store(&self) -> bool {
        !self.capabilities.has_directories()
    }

    fn stat_request(&self, path: &RelativePath, directory: bool) -> v1::RelayStatRequest {
        v1::RelayStatRequest {
            operation: self.operation.clone(),
            source: self.source,
            path: path.to_string(),
            directory,
        }
    }

    fn read_request(&self, path: &RelativePath, tag: Option<&Tag>, length: u64) -> v1::RelayReadRequest {
        v1::RelayReadRequest {
            operation: self.operation.clone(),
            source: self.source,
            path: path.to_string(),
            tag: tag.map(|tag| tag.0.clone()).unwrap_or_default(),
            length,
            ..v1::RelayReadRequest::default()
        }
    }

    async fn stat_entry(&self, path: &RelativePath, directory: bool) -> Result<Found, TransferError> {
        const OP: &str = "stat";
        let mut client = self.connections.client();
        let entry = self.call(OP, path, client.stat(self.stat_request(path, directory))).await?;
        from_wire(entry).ok_or_else(|| self.invalid_entry(OP, path))
    }

    fn failed(&self, op: &'static str, path: &RelativePath, status: &Status) -> TransferError {
        error_of(op, self.name.clone(), path.to_string(), status)
    }

    pub(super) fn invalid_entry(&self, op: &'static str, path: &RelativePath) -> TransferError {
        let code = "an entry that is invalid in a dataset".to_owned();
        TransferError::Server { op, backend: self.name.clone(), path: path.to_string(), status: 400, code }
    }

    /// Waits for a call's first response, with a timeout.
    async fn call<T>(
        &self,
        op: &'static str,
        path: &RelativePath,
        call: impl Future<Output = Result<tonic::Response<T>, Status>>,
    ) -> Result<T, TransferError> {
        let answer = self.connections.wait(ANSWER, call).await;
        answer.map(tonic::Response::into_inner).map_err(|status| self.failed(op, path, &status))
    }

    /// Waits for the next message of a streamed response, with a timeout. `None` at the end of the stream.
    async fn next<T>(
        &self,
        op: &'static str,
        path: &RelativePath,
        answers: &mut Streaming<T>,
        within: Duration,
    ) -> Result<Option<T>, TransferError> {
        let next = self.connections.wait(within, answers.message()).await;
        next.map_err(|status| self.failed(op, path, &status))
    }

    /// Sends one write call to the pod that mounts a PVC, and waits for its result.
    pub(super) async fn write(
        &self,
        call: &Call,
        path: &RelativePath,
        file: Option<&File>,
        data: Bytes,
    ) -> Result<v1::RelayWritten, TransferError> {
        let request = v1::RelayWriteRequest {
            operation: self.connections.operation.clone(),
            call: serde_json::json!(call).to_string().into(),
            path: path.to_string(),
            file: file.map(|file| v1::RelayFile { size: file.size, mtime_ns: file.mtime_ns, mode: file.mode }),
            data,
        };
        let mut client = self.connections.client();
        let answer = self.connections.wait(WRITTEN, client.write(request)).await;
        answer.map(tonic::Response::into_inner).map_err(|status| self.failed("write", path, &status))
    }

    /// The queue for batched reads. `None` if the connections carry no batches.
    fn batches(&self) -> Option<&Batches> {
        self.connections.open_all();
        let start = || Batches::start(self.connections.clone(), &self.operation, self.source);
        self.connections.carries_batches.then(|| self.batches.get_or_init(start))
    }

    /// Reads a range of any length in batches.
    async fn read_batched(
        &self,
        batches: &Batches,
        path: &RelativePath,
        tag: Option<&Tag>,
        offset: u64,
        length: u64,
    ) -> Result<Bytes, TransferError> {
        let end = offset.saturating_add(length);
        let ranges =
            (offset..end).step_by(CHUNK as usize).map(|start| range_to_wire(path, tag, start, CHUNK.min(end - start)));
        let mut answers = futures::stream::iter(ranges).map(|range| batches.read(range)).buffered(RANGES_AT_ONCE);
        let mut data = Vec::new();
        while let Some(answer) = answers.next().await {
            let (result, chunk) = answer.map_err(|status| self.failed("read", path, &status))?;
            // A read of one chunk needs no copying.
            if length <= CHUNK {
                return Ok(chunk);
            }
            data.reserve_exact(length as usize - data.len());
            data.extend_from_slice(&chunk);
            // A short chunk means that the file has ended.
            if result.length < CHUNK {
                break;
            }
        }
        Ok(data.into())
    }

    /// Reads a whole file with its entry and attributes in batches, and fails if it no longer has `tag`.
    async fn read_listed_batched(
        &self,
        batches: &Batches,
        path: &RelativePath,
        tag: &Tag,
        size: u64,
    ) -> Result<(Entry, Attributes, Bytes), TransferError> {
        if size > CHUNK {
            let (found, attributes, data) =
                tokio::try_join!(self.stat(path), self.attributes(path), self.read(path, Some(tag), 0, size))?;
            if found.tag != *tag {
                return Err(TransferError::Changed { backend: self.name.clone(), path: found.path.to_string() });
            }
            return Ok((found.entry, attributes, data));
        }
        let answer = batches.read(v1::RelayRange { listed: true, ..range_to_wire(path, Some(tag), 0, size) }).await;
        let (result, data) = answer.map_err(|status| self.failed("read", path, &status))?;
        let found = result.found.and_then(from_wire).ok_or_else(|| self.invalid_entry("read", path))?;
        Ok((found.entry, attributes_from_wire(result.attributes.unwrap_or_default()), data))
    }

    /// Reads up to `length` bytes, and the file's metadata if requested, with a single call instead of a batch.
    async fn read_all(
        &self,
        path: &RelativePath,
        request: v1::RelayReadRequest,
    ) -> Result<(Option<(Found, Attributes)>, Bytes), TransferError> {
        const OP: &str = "read";
        let length = usize::try_from(request.length).unwrap_or(usize::MAX);
        self.connections.charge(with_framing(request.length)).await;
        let mut client = self.connections.client();
        let mut answers = self.call(OP, path, client.read(request)).await?;
        let mut metadata = None;
        let mut data = BytesMut::new();
        while let Some(chunk) = self.next(OP, path, &mut answers, ANSWER).await? {
            if let Some(entry) = chunk.found {
                let entry = from_wire(entry).ok_or_else(|| self.invalid_entry(OP, path))?;
                metadata = Some((entry, attributes_from_wire(chunk.attributes.unwrap_or_default())));
            }
            // If the first chunk has all the data, return it without copying.
            if data.is_empty() && chunk.data.len() == length {
                return Ok((metadata, chunk.data));
            }
            if data.len() + chunk.data.len() > length {
                return Err(self.invalid_entry(OP, path));
            }
            if data.is_empty() {
                data.reserve(length);
            }
            data.extend_from_slice(&chunk.data);
        }
        Ok((metadata, data.freeze()))
    }
}

#[dyn_async]
impl Owners for RelayBackend {
    async fn owners(&self, paths: &[RelativePath]) -> Result<Vec<Option<Ownership>>, TransferError> {
        const OP: &str = "read the owners in";
        let root = RelativePath::root();
        let request = v1::RelayOwnersRequest {
            operation: self.connections.operation.clone(),
            source: self.source,
            paths: paths.iter().map(ToString::to_string).collect(),
        };
        let mut client = self.connections.client();
        let answer = self.call(OP, &root, client.get_owners(request)).await?;
        self.connections.charge(size_on_wire(&answer)).await;
        if answer.owners.len() != paths.len() {
            return Err(self.invalid_entry(OP, &root));
        }
        Ok(answer.owners.into_iter().map(owner_from_wire).collect())
    }
}

#[dyn_async]
impl Relay for RelayBackend {
    fn limit(&self, rate: Rate) {
        self.connections.limit(rate);
    }

    fn wire_bytes(&self) -> u64 {
        self.connections.wire_bytes()
    }

    /// Has the other agent split a range into chunks and hash them, so that the data need not be sent.
    async fn chunks(&self, chunk_request: &ChunkRequest) -> Result<Chunks, TransferError> {
        const OP: &str = "hash";
        let ChunkRequest { path, tag, range, average_size, part_size } = chunk_request;
        let request = v1::RelayCutRequest {
            operation: self.operation.clone(),
            source: self.source,
            range: Some(range_to_wire(path, tag.as_ref(), range.start, range.end - range.start)),
            average_size: *average_size,
            part_size: *part_size,
        };
        let mut client = self.connections.client();
        let mut answers = self.call(OP, path, client.cut(request)).await?;
        let mut all_chunks = Chunks::default();
        while let Some(page) = self.next(OP, path, &mut answers, NEXT_PAGE).await? {
            self.connections.charge(size_on_wire(&page)).await;
            all_chunks.append(chunks_from_wire(page).ok_or_else(|| self.invalid_entry(OP, path))?, chunk_request);
        }
        Ok(all_chunks)
    }
}

#[dyn_async]
impl Source for RelayBackend {
    fn name(&self) -> &str {
        &self.name
    }

    fn as_owners(&self) -> Option<&dyn Owners> {
        Some(self)
    }

    fn as_relay(&self) -> Option<&dyn Relay> {
        Some(self)
    }

    async fn probe(&self) -> Result<(), TransferError> {
        self.stat(&RelativePath::root()).await.map(drop)
    }

    async fn list(&self, detail: Detail, entry_sender: mpsc::Sender<Found>) -> Result<(), TransferError> {
        const OP: &str = "list";
        self.connections.open_all();
        let root = RelativePath::root();
        let tags_only = detail == Detail::Tags;
        let request = v1::RelayListRequest { operation: self.operation.clone(), source: self.source, tags_only };
        let mut client = self.connections.client();
        let mut pages = self.call(OP, &root, client.list(request)).await?;
        while let Some(page) = self.next(OP, &root, &mut pages, NEXT_PAGE).await? {
            self.connections.charge(size_on_wire(&page)).await;
            self.skipped.extend(page.skipped.into_iter().map(skipped_from_wire));
            for entry in page.entries {
                let entry = from_wire(entry).ok_or_else(|| self.invalid_entry(OP, &root))?;
                if entry_sender.send(entry).await.is_err() {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    async fn stat(&self, path: &RelativePath) -> Result<Found, TransferError> {
        self.stat_entry(path, false).await
    }

    async fn directory_mode(&self, path: &RelativePath) -> Result<Option<u32>, TransferError> {
        match self.stat_entry(path, true).await {
            Ok(Found { entry: Entry::Directory { mode }, .. }) => Ok(Some(mode)),
            Err(error) if error.is_transient() => Err(error),
            // Other errors are not passed on: not every source has directories, and a source that cannot be read at all
            // fails in its listing.
            _ => Ok(None),
        }
    }

    async fn fetch(&self, path: &RelativePath, size: u64) -> Result<(Found, Bytes), TransferError> {
        let request = v1::RelayReadRequest { stat_first: true, ..self.read_request(path, None, size) };
        let (found, data) = self.read_all(path, request).await?;
        let (found, _attributes) = found.ok_or_else(|| self.invalid_entry("read", path))?;
        Ok((found, data))
    }

    fn take_skipped(&self) -> Vec<ReportedFile> {
        self.skipped.take()
    }

    fn capabilities(&self) -> Capabilities {
        self.capabilities
    }

    async fn attributes(&self, path: &RelativePath) -> Result<Attributes, TransferError> {
        if !self.is_object_store() {
            return Ok(Attributes::default());
        }
        let mut client = self.connections.client();
        let sent = self.call("stat", path, client.get_attributes(self.stat_request(path, false))).await;
        sent.map(attributes_from_wire)
    }

    /// Has the other agent compute a file's digest. `None` if it sends none.
    async fn remote_digest(&self, path: &RelativePath, tag: &Tag, size: u64) -> Result<Option<Digest>, TransferError> {
        const OP: &str = "hash";
        let request = v1::RelayDigestRequest {
            operation: self.operation.clone(),
            source: self.source,
            path: path.to_string(),
            tag: tag.0.clone(),
            size,
        };
        let mut client = self.connections.client();
        let mut answers = self.call(OP, path, client.digest(request)).await?;
        while let Some(answer) = self.next(OP, path, &mut answers, ANSWER).await? {
            self.connections.charge(size_on_wire(&answer)).await;
            if let Ok(digest) = answer.blake3[..].try_into() {
                return Ok(Some(Digest::from_bytes(digest)));
            }
        }
        Ok(None)
    }

    async fn read_listed(
        &self,
        path: &RelativePath,
        tag: &Tag,
        size: u64,
    ) -> Result<(Entry, Attributes, Bytes), TransferError> {
        if let Some(batches) = self.batches() {
            return self.read_listed_batched(batches, path, tag, size).await;
        }
        let request =
            v1::RelayReadRequest { stat_first: true, listed: true, ..self.read_request(path, Some(tag), size) };
        let (found, data) = self.read_all(path, request).await?;
        let (found, attributes) = found.ok_or_else(|| self.invalid_entry("read", path))?;
        Ok((found.entry, attributes, data))
    }

    async fn read(
        &self,
        path: &RelativePath,
        tag: Option<&Tag>,
        offset: u64,
        length: u64,
    ) -> Result<Bytes, TransferError> {
        if let Some(batches) = self.batches() {
            return self.read_batched(batches, path, tag, offset, length).await;
        }
        let request = v1::RelayReadRequest { offset, ..self.read_request(path, tag, length) };
        self.read_all(path, request).await.map(|(_, data)| data)
    }
}
