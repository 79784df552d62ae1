//! Admits the requests that no reader waits for: those of prefetches and loads.
//!
//! Their number follows the flow control of their store, and they have only a share of the memory for requests. A
//! reader's own requests do not come here, so they never queue behind these.

use std::convert::Infallible;
use std::sync::Arc;

use fluvial_stores::backend::Reader;
use fluvial_transfer::flow::store::{Admitted, Concurrency, StoreFlow};
use quick_cache::sync::Cache;
use tokio::sync::OwnedSemaphorePermit;

use super::permits::BytePermits;
use crate::engine::EngineError;
use crate::nodecache::config::{LOAD_WEIGHT, RANGE_BYTES, REQUEST_BYTES, STREAM_BYTES, load_weight};

/// How many stores keep their flow control. One that has lost it starts anew.
const MAX_STORES: usize = 1024;

pub(in crate::nodecache) struct Background {
    share_bytes: u64,
    memory: BytePermits,
    /// The flow control of each store, by the name of its backend, so that it outlasts versions and keys.
    stores: Cache<String, Arc<StoreFlow>>,
}

impl Background {
    /// Takes its share of the `memory` for requests. An eighth is left to the readers that wait.
    pub(in crate::nodecache) fn new(memory: u64) -> Self {
        let share_bytes = memory / 8 * 7;
        Self { share_bytes, memory: BytePermits::new(share_bytes), stores: Cache::new(MAX_STORES) }
    }

    /// Waits until a request for `length` bytes may be sent to a store.
    pub(in crate::nodecache) async fn admit(&self, store: &dyn Reader, length: u64) -> Result<Admitted, EngineError> {
        // A store starts with one request for each file that a load has open.
        let concurrency = |file_bytes: u64, held_bytes: u64| Concurrency {
            initial: (LOAD_WEIGHT / load_weight(file_bytes)) as usize,
            most: (self.share_bytes / held_bytes) as usize,
        };
        let Ok(flow) = self.stores.get_or_insert_with(store.name(), || {
            let flow = StoreFlow::new(store, concurrency(RANGE_BYTES, STREAM_BYTES), concurrency(0, REQUEST_BYTES));
            Ok::<_, Infallible>(Arc::new(flow))
        });
        flow.admit(length == RANGE_BYTES).await.map_err(|_| EngineError::Stopped { op: "load" })
    }

    /// Waits for the memory of a request. It is admitted first, so that the queue of a slow store holds no memory.
    pub(in crate::nodecache) async fn reserve(&self, bytes: u64) -> Result<OwnedSemaphorePermit, EngineError> {
        self.memory.acquire(bytes).await
    }
}
