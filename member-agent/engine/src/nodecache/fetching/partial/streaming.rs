//! Writes the parts of a claim to the file as they arrive.
//!
//! A reader that waits for one part of a long request thus goes on before the request ends, and a request that fails
//! or is cancelled loses only the parts that have not arrived.

use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures::FutureExt as _;
use tokio::sync::OwnedSemaphorePermit;

use super::{Claim, Partial};
use crate::engine::EngineError;
use crate::nodecache::blocking::blocking;
use crate::nodecache::config::PART_BYTES;
use crate::nodecache::fetching::cluster;
use crate::nodecache::fetching::context::FetchContext;
use crate::nodecache::fetching::origin::Stream;

impl Claim {
    /// Splits off the first parts of a claim of whole parts. They have `bytes` bytes, and are not the last.
    fn split_to(&mut self, bytes: u64) -> Self {
        let first = self.parts.start..self.parts.start + (bytes / PART_BYTES) as usize;
        self.parts.start = first.end;
        self.ranges = vec![self.partial.bytes_of(&self.parts)];
        self.bytes -= bytes;
        let ranges = vec![self.partial.bytes_of(&first)];
        Self { partial: self.partial.clone(), parts: first, ranges, bytes }
    }
}

impl Partial {
    /// Fetches a claim of whole parts from the source. Returns the claim of what was written last, with its memory
    /// permit and its bytes. The caller marks that as present, since it may complete the file.
    pub(super) async fn stream_parts(
        &self,
        mut claim: Claim,
        context: &FetchContext,
        is_shared: bool,
    ) -> Result<(Claim, OwnedSemaphorePermit, Bytes), EngineError> {
        let held_bytes = self.origin.held_bytes(claim.bytes);
        let mut permit = context.memory.acquire(held_bytes).await?;
        let stream = Stream::holding(held_bytes);
        loop {
            let start = self.bytes_of(&claim.parts).start;
            let read = self.noting_change(self.origin.read_next(start, claim.bytes, &stream).await);
            let (data, supplier) = match read {
                Ok(data) => {
                    context.source_bytes.fetch_add(data.len() as u64, Ordering::Relaxed);
                    (data, None)
                }
                Err(error) if self.may_ask_peers(context) => {
                    let length = claim.bytes.min(held_bytes);
                    let sent = cluster::rescue(context, &self.origin, start, length, error).boxed().await?;
                    (sent.served.data, Some(sent.node))
                }
                Err(error) => return Err(error),
            };
            let arrived = data.len() as u64;
            (claim, permit) = self.write_parts(claim, permit, &data, supplier, is_shared).await?;
            if arrived == claim.bytes {
                return Ok((claim, permit, data));
            }
            // Dropping the claim of these parts wakes their readers.
            claim.split_to(arrived).mark_present();
        }
    }

    /// Writes the first parts of a claim, and records which peer (`supplier`), if any, has sent them.
    pub(super) async fn write_parts(
        &self,
        claim: Claim,
        permit: OwnedSemaphorePermit,
        data: &Bytes,
        supplier: Option<String>,
        is_shared: bool,
    ) -> Result<(Claim, OwnedSemaphorePermit), EngineError> {
        let start = self.bytes_of(&claim.parts).start;
        let contents = data.clone();
        // The claim and the permit move into the write and back, so that they outlast it even if this future is
        // dropped.
        let write = move || {
            let partial = Arc::clone(&claim.partial);
            partial.file.write_all_at(&contents, start).map_err(|error| partial.mark_tier_failed(&error))?;
            partial.reservation().iter_mut().for_each(|room| room.wrote(contents.len() as u64));
            Ok((claim, permit))
        };
        let held = blocking("write", write).await.map_err(|error| self.give_up(error))?;
        self.record_provenance(start, data, supplier, is_shared);
        Ok(held)
    }
}
