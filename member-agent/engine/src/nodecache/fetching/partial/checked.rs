//! Checks the parts of a partial file before a reader gets them.
//!
//! The parts are checked where they lie, so it does not matter whether a copy, a peer or an earlier run supplied them.
//! A download that nobody reads costs no check but that of its digest.

use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use bytes::Bytes;

use super::{Partial, Purpose};
use crate::engine::EngineError;
use crate::nodecache::blocking::blocking;
use crate::nodecache::config::PART_BYTES;

/// The name under which all readers of a partial file share the work of computing its hashes.
const PLACE: &str = "the cache";

impl Partial {
    /// Checks the parts of a range that has been fetched. A damaged part is fetched again from a location that has it
    /// intact. Returns false if nothing but the file's digest can check them.
    pub(in crate::nodecache) async fn check(
        self: &Arc<Self>,
        offset: u64,
        length: u64,
        purpose: Purpose,
    ) -> Result<bool, EngineError> {
        let Some(file) = self.origin.to_check(PLACE, purpose != Purpose::Range) else { return Ok(false) };
        let end = offset.saturating_add(length).min(file.size);
        for part in offset / PART_BYTES..end.div_ceil(PART_BYTES) {
            let mismatches = {
                let parts = self.parts();
                if parts.complete || parts.from.checked.contains(&(part as usize)) {
                    continue;
                }
                parts.mismatches
            };
            if !self.origin.checker.checks(&file).await {
                return Ok(false);
            }
            let range = part * PART_BYTES..file.size.min((part + 1) * PART_BYTES);
            let partial = self.clone();
            let read = move |offset, length| partial.clone().read_unchecked(offset, length, purpose);
            if self.origin.checker.read(&file, range.clone(), read).await?.is_none() {
                self.replace(range.start, range.end - range.start).await?;
            }
            let mut parts = self.parts();
            // If the download has started again meanwhile, the part may have other bytes by now.
            if parts.mismatches == mismatches {
                parts.from.checked.insert(part as usize);
            }
        }
        Ok(true)
    }

    /// Fetches a range into the file unless it is there, and reads it.
    async fn read_unchecked(self: Arc<Self>, offset: u64, length: u64, purpose: Purpose) -> Result<Bytes, EngineError> {
        self.fill_range(offset, length, purpose == Purpose::Peer).await?;
        blocking("check", move || {
            let mut data = vec![0; length as usize];
            let read = self.file.read_exact_at(&mut data, offset);
            read.map(|()| data.into()).map_err(|error| self.give_up(self.mark_tier_failed(&error)))
        })
        .await
    }

    /// Overwrites a damaged part with the right bytes.
    async fn replace(self: &Arc<Self>, offset: u64, length: u64) -> Result<(), EngineError> {
        let Some(context) = self.context.upgrade() else { return Err(EngineError::Stopped { op: "load" }) };
        let (dataset, path) = (&self.origin.dataset, &self.origin.file.path);
        tracing::warn!(dataset, path, offset, "a part of a file has the wrong hash: fetching it again");
        let _permit = context.memory.acquire(length).await?;
        let data = self.origin.read_checked(offset, length).await?;
        let partial = self.clone();
        blocking("write", move || {
            let written = partial.file.write_all_at(&data, offset);
            written.map_err(|error| partial.give_up(partial.mark_tier_failed(&error)))?;
            partial.record_provenance(offset, &data, None, context.is_shared());
            Ok(())
        })
        .await
    }
}
