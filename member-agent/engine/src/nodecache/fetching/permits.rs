//! A limit on the bytes that requests have in flight.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::engine::EngineError;
use crate::nodecache::config::REQUEST_BYTES;

/// The bytes that one permit of the semaphore stands for.
const UNIT: u64 = 1 << 10;

/// Allows hundreds of small requests or a few large ones at once, in the order of their arrival.
pub(in crate::nodecache) struct BytePermits {
    free: Arc<Semaphore>,
    total: u32,
}

impl BytePermits {
    pub(in crate::nodecache) fn new(bytes: u64) -> Self {
        let total = u32::try_from(bytes / UNIT).unwrap_or(u32::MAX).max(1);
        Self { free: Arc::new(Semaphore::new(total as usize)), total }
    }

    /// Waits until a request for `bytes` fits. One that is larger than the limit runs alone.
    pub(in crate::nodecache) async fn acquire(&self, bytes: u64) -> Result<OwnedSemaphorePermit, EngineError> {
        let units = u32::try_from(bytes.max(REQUEST_BYTES).div_ceil(UNIT)).unwrap_or(u32::MAX).min(self.total);
        self.free.clone().acquire_many_owned(units).await.map_err(|_| EngineError::Stopped { op: "read" })
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn hundreds_of_small_requests_fit_where_eight_large_ones_do() {
        let permits = BytePermits::new(64 << 20);
        let fitting = |bytes| std::iter::from_fn(|| permits.acquire(bytes).now_or_never()).collect::<Vec<_>>().len();
        assert_eq!([16 << 10, 8 << 20, 1 << 30].map(fitting), [512, 8, 1]);
    }
}
