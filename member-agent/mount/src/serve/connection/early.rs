//! Answers the requests of a mount that has begun before its dataset's first version.

use std::time::Duration;

use fluvial_base::manifest::path::RelativePath;
use fluvial_engine::engine::EngineError;
use fluvial_stores::backend::Tag;
use fluvial_stores::backend::objects::lookup::Lookup;

use super::Connection;
use crate::device::MAX_READ_BYTES;
use crate::serve::early::early_entry;
use crate::wire::{Failure, FromAgent};

/// How long a program waits for the first version. Listing a hundred million objects takes most of that.
const SCAN_TIMEOUT: Duration = Duration::from_secs(3600);

impl Connection {
    /// Waits until the mount has a version, or is to be removed, as it is when the scan has failed.
    async fn until_scan_ends(&self) {
        let mut versions = self.slot.versions.subscribe();
        let mut unwanted = self.slot.unwanted.subscribe();
        tokio::select! {
            () = async { drop(versions.wait_for(|versions| !versions.is_empty()).await) } => {}
            () = async { drop(unwanted.wait_for(|is_set| *is_set).await) } => {}
        }
    }

    pub(super) async fn await_version(&self, request: u64) {
        let has_ended = tokio::time::timeout(SCAN_TIMEOUT, self.until_scan_ends()).await.is_ok();
        let has_version = !self.slot.versions.borrow().is_empty();
        if has_version {
            return self.answer(FromAgent::Lost { request }, None).await;
        }
        let why = if has_ended { "it has failed, or the mount was removed" } else { "it has not ended in an hour" };
        let message = format!("a program waited in vain for the dataset's first scan: {why}");
        self.answer(FromAgent::Failed { request, failure: Failure { errno: nix::libc::EIO, message } }, None).await;
    }

    /// Looks a path up at the sources. After an error, it is left to the scan, which also reports the cause.
    pub(super) async fn look_up(&self, request: u64, path: &RelativePath) -> Result<(), EngineError> {
        let Some(sources) = self.slot.early_sources() else { return self.reply_lost(request).await };
        let found = tokio::select! {
            biased;
            () = self.until_scan_ends() => Lookup::Unknown,
            found = self.retry(|| sources.look_up(path)) => found.unwrap_or(Lookup::Unknown),
        };
        let entry = match found {
            Lookup::Found(found) => Some(early_entry(found)),
            Lookup::Absent => None,
            Lookup::Unknown => return self.reply_lost(request).await,
        };
        self.answer(FromAgent::Found { request, entry }, None).await;
        Ok(())
    }

    /// Reads a range of an object from its source, also after the first version has come.
    pub(super) async fn read_early(
        &self,
        request: u64,
        path: &RelativePath,
        tag: String,
        offset: u64,
        length: u32,
    ) -> Result<(), EngineError> {
        // The right to read the sources ends with the mount.
        let sources = self.slot.early_sources().filter(|_| !*self.slot.unwanted.borrow());
        let Some(sources) = sources else { return self.reply_lost(request).await };
        let _permit = sources.reads.acquire().await;
        let tag = Tag(tag);
        let length = u64::from(length.min(MAX_READ_BYTES));
        let data = self.retry(|| sources.read(path, &tag, offset, length)).await?;
        self.send_contents(request, &data).await
    }
}
