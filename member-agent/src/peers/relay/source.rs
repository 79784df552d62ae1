//! Reads a served source for a caller, within the agent's memory and for as long as the source is served.

use std::sync::Arc;

use bytes::Bytes;
use fluvial_base::manifest::path::RelativePath;
use fluvial_proto::services::ResponseStream;
use fluvial_proto::v1;
use fluvial_stores::backend::{Detail, Found, Reader, Tag};
use fluvial_stores::error::TransferError;
use fluvial_transfer::hashing::chunks::{Chunker, STEP};
use futures::{StreamExt as _, stream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::frames;
use super::wire::{
    BATCH_RANGES, attributes_to_wire, chunks_to_wire, failure_to_wire, path_from_wire, skipped_to_wire, status,
    tag_from_wire, to_wire,
};
use crate::state::memory::CHUNK;

/// How many ranges of a batch are read at a time. Reading a file takes a thread, whereas reading an object only waits
/// for its store or relay.
const FILES_AT_ONCE: usize = 4;
const OBJECTS_AT_ONCE: usize = 16;
/// Skipped entries per page. Their paths and messages can take several KiB each.
const SKIPPED_PAGE: usize = 100;

/// A memory budget for file contents, in units of [`CHUNK`]. Clones share the budget.
#[derive(Clone)]
pub(super) struct Buffers {
    chunks: usize,
    /// The semaphore of these buffers, followed by that of the larger pool which they are a share of, if any.
    limits: Vec<Arc<Semaphore>>,
}

impl Buffers {
    pub(super) fn new(chunks: usize) -> Self {
        Self { chunks, limits: vec![Arc::new(Semaphore::new(chunks))] }
    }

    /// Returns a budget for one operation, which may use at most half of these buffers. A reader on a slow link then
    /// leaves room for others.
    pub(super) fn half(&self) -> Self {
        let mut half = Self::new(self.chunks.div_ceil(2));
        half.limits.extend_from_slice(&self.limits);
        half
    }

    /// Waits until memory for `bytes` is free, in this share and in the pool that it belongs to. A request for more
    /// than the share takes all of it.
    async fn reserve(&self, bytes: u64) -> Result<Vec<OwnedSemaphorePermit>, Status> {
        let chunks = bytes.div_ceil(CHUNK).min(self.chunks as u64) as u32;
        let mut permits = Vec::new();
        for limit in &self.limits {
            permits.push(limit.clone().acquire_many_owned(chunks).await.map_err(|_| shutting_down())?);
        }
        Ok(permits)
    }
}

/// One source that the caller may read.
pub(super) struct Source {
    pub backend: Arc<dyn Reader>,
    pub over: CancellationToken,
    pub buffers: Buffers,
}

impl Source {
    /// Runs a backend call, aborting it if serving stops.
    pub(super) async fn during<T>(&self, call: impl Future<Output = Result<T, TransferError>>) -> Result<T, Status> {
        tokio::select! {
            biased;
            () = self.over.cancelled() => Err(Status::unavailable("the operation is no longer served")),
            done = call => done.map_err(|error| status(&error)),
        }
    }

    /// Reserves memory for one chunk, and then runs a backend call that reads at most that much.
    pub(super) async fn reading<T>(&self, call: impl Future<Output = Result<T, TransferError>>) -> Result<T, Status> {
        let _memory = self.buffers.reserve(CHUNK).await?;
        self.during(call).await
    }

    pub(super) async fn read(
        &self,
        path: &RelativePath,
        tag: Option<&Tag>,
        offset: u64,
        length: u64,
    ) -> Result<Bytes, Status> {
        self.reading(self.backend.read(path, tag, offset, length)).await
    }

    /// Reads all ranges, and holds their memory until the connection has taken the last frame.
    pub(super) async fn read_batch(
        &self,
        v1::RelayBatchRequest { ranges, .. }: v1::RelayBatchRequest,
    ) -> Result<ResponseStream<v1::RelayFrame>, Status> {
        let count = ranges.len();
        let bytes = ranges.iter().map(|range| range.length).fold(0, u64::saturating_add);
        if count > BATCH_RANGES || bytes > CHUNK {
            return Err(Status::invalid_argument(format!(
                "a batch has {count} ranges of {bytes} bytes; it may have {BATCH_RANGES} of {CHUNK}"
            )));
        }
        // Count at least one byte per range, so that a batch of empty files also reserves a buffer.
        let memory = self.buffers.reserve(bytes.max(count as u64)).await?;
        let reads_files = self.backend.source_detail() == Detail::Full && self.backend.as_relay().is_none();
        let concurrent_reads = if reads_files { FILES_AT_ONCE } else { OBJECTS_AT_ONCE };
        // A range that fails gets an error result and no data; the other ranges are still sent.
        let failed_result =
            |status| (v1::RelayResult { failure: Some(failure_to_wire(&status)), ..Default::default() }, Bytes::new());
        let reads = stream::iter(ranges).map(|range| self.read_range(range)).buffered(concurrent_reads);
        let (results, contents): (Vec<_>, Vec<_>) = reads.map(|read| read.unwrap_or_else(failed_result)).unzip().await;
        // Concatenate the data of the ranges. A single range needs no copy.
        let contents = <[Bytes; 1]>::try_from(contents).map_or_else(|many| many.concat().into(), |[only]| only);
        let mut frames =
            fluvial_runtime::spawn_blocking(move || frames::encode(contents)).await.map_err(|_| shutting_down())?;
        // The first frame carries the results of all ranges.
        frames[0].results = results;
        Ok(Box::pin(stream::iter(frames).map(move |frame| {
            // Naming the reservation moves it into the stream, which releases it when it is dropped.
            let _reservation = &memory;
            Ok(frame)
        })))
    }

    /// Reads one range of a batch, with the file's metadata if the range is marked as listed.
    async fn read_range(&self, range: v1::RelayRange) -> Result<(v1::RelayResult, Bytes), Status> {
        let path = path_from_wire(&range.path)?;
        let mut result = v1::RelayResult::default();
        let data = if range.listed {
            let (entry, attributes, data) =
                self.during(self.backend.read_listed(&path, &Tag(range.tag), range.length)).await?;
            result.found = Some(to_wire(Found { path: RelativePath::root(), entry, tag: Tag(String::new()) }));
            result.attributes = Some(attributes_to_wire(attributes));
            data
        } else {
            self.during(self.backend.read(&path, tag_from_wire(&range.tag).as_ref(), range.offset, range.length))
                .await?
        };
        result.length = data.len() as u64;
        if result.length > range.length { Err(changed(&path)) } else { Ok((result, data)) }
    }

    /// Splits a range of a file into chunks, and streams the lengths and hashes that each step of `chunker` finds.
    pub(super) fn cut(self, chunker: Chunker) -> ResponseStream<v1::RelayCuts> {
        Box::pin(stream::try_unfold((self, chunker), |(source, chunker)| async move {
            let _memory = source.buffers.reserve(STEP).await?;
            let step = source.during(chunker.step(&*source.backend)).await?;
            Ok(step.map(|(found, chunker)| (chunks_to_wire(&found), (source, chunker))))
        }))
    }

    /// Builds the pages of a listing: first for the files that were skipped since the last call, then for
    /// `listed_entries`.
    pub(super) fn pages(&self, listed_entries: Vec<Found>) -> Vec<v1::RelayEntries> {
        let skipped_files = self.backend.take_skipped();
        let skipped_pages = skipped_files.chunks(SKIPPED_PAGE).map(|files| v1::RelayEntries {
            entries: Vec::new(),
            skipped: files.iter().map(skipped_to_wire).collect(),
        });
        let entries_page =
            v1::RelayEntries { entries: listed_entries.into_iter().map(to_wire).collect(), skipped: Vec::new() };
        skipped_pages.chain([entries_page]).collect()
    }
}

pub(super) fn changed(path: &RelativePath) -> Status {
    Status::aborted(format!("{:?} changed since it was listed", path.as_str()))
}

fn shutting_down() -> Status {
    Status::unavailable("the agent is shutting down")
}
