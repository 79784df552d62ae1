//! A reader's handle to a partial file.
//!
//! Each range of a copy is checked before the reader gets it. A large file of a source is verified only once it is
//! complete, so a reader may have been given wrong bytes by then. Such a reader gets an error from its next fill, and
//! the fill that reaches the end of the file waits for the verification.

use std::any::Any;
use std::sync::{Arc, OnceLock};

use fluvial_macros::dyn_async;

use crate::engine::{EngineError, Filling};
use crate::nodecache::fetching::partial::{Partial, Purpose};
use crate::nodecache::storing::orders::AccessOrders;

pub(in crate::nodecache) struct Filler {
    pub(in crate::nodecache) partial: Arc<Partial>,
    /// The uid of the dataset in which the file was opened.
    uid: String,
    /// The access orders, which record this reader's reads.
    orders: Arc<AccessOrders>,
    /// How many downloads of the file had failed their verification when this reader got its first bytes.
    served_after: OnceLock<u32>,
}

impl Filler {
    pub(in crate::nodecache) fn new(partial: Arc<Partial>, uid: &str, orders: Arc<AccessOrders>) -> Self {
        Self { partial, uid: uid.to_owned(), orders, served_after: OnceLock::new() }
    }

    /// Waits until the range is in the file, and records the read in the access order. Fails if this reader has earlier
    /// received bytes that turned out to be wrong.
    async fn fill_for(&self, offset: u64, length: u64, purpose: Purpose) -> Result<(), EngineError> {
        let partial = &self.partial;
        let file = &self.partial.origin.file;
        self.orders.record_miss(&self.uid, &file.path, (offset, length), file.bytes);
        loop {
            let mismatches = partial.mismatches();
            // Fail if this reader has received bytes of a download that later failed its verification.
            if self.served_after.get().is_some_and(|served_after| *served_after != mismatches) {
                return Err(partial.origin.mismatch());
            }
            partial.fill_parallel(offset, length).await?;
            partial.check(offset, length, purpose).await?;
            // A read that reaches the end of a fully fetched file waits for the digest check.
            if file.digest.is_some() && offset.saturating_add(length) >= file.bytes && !partial.has_missing_parts() {
                partial.fill_all().await?;
            }
            // If a verification failed during this fill, the fetched bytes were discarded, so try again.
            if partial.mismatches() == mismatches && *self.served_after.get_or_init(|| mismatches) == mismatches {
                return Ok(());
            }
        }
    }
}

#[dyn_async]
impl Filling for Filler {
    async fn fill(&self, offset: u64, length: u64) -> Result<(), EngineError> {
        self.fill_for(offset, length, Purpose::Range).await
    }

    async fn fill_for_download(&self, offset: u64, length: u64) -> Result<(), EngineError> {
        self.fill_for(offset, length, Purpose::Download).await
    }

    fn is_complete(&self) -> bool {
        self.partial.is_complete()
    }

    fn as_any(&self) -> &dyn Any {
        self
    }
}
