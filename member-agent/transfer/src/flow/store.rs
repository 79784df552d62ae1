//! The flow control of a caller that reads from one store for a long time, and bounds its memory itself.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use fluvial_stores::backend::Reader;
use fluvial_stores::error::TransferError;
use tokio::time::Instant;

use super::window::Window;
use super::{End, Flow, Limits, Load, Slot, Step};

/// More memory than any window can reserve, so that only the windows limit the requests.
const AMPLE_MEMORY: u64 = 1 << 40;

/// How many requests of one kind may be in flight.
#[derive(Debug, Clone, Copy)]
pub struct Concurrency {
    /// The number at the start. Only throttled and failed requests take it lower.
    pub initial: usize,
    /// The number to which it may grow.
    pub most: usize,
}

/// Adapts the number of requests to one store, as a copy does.
pub struct StoreFlow(Arc<Flow>);

impl StoreFlow {
    /// Creates one window for `parts`, which all have the same size, and one for the `others`. They adapt only if
    /// `backend` is an object store.
    pub fn new(backend: &dyn Reader, parts: Concurrency, others: Concurrency) -> Self {
        let limits = Limits { streams: 1, most_streams: None, memory: AMPLE_MEMORY, part_size: AMPLE_MEMORY };
        let flow = Flow::new(limits, End::of(backend), End::Local);
        let adapts = backend.as_bucket().is_some();
        flow.state().windows =
            [others, parts].map(|Concurrency { initial, most }| Window::wide(initial, adapts.then_some(most)));
        Self(flow)
    }

    /// Waits until the window of a request has room for it.
    pub async fn admit(&self, is_part: bool) -> Result<Admitted, TransferError> {
        let slot = self.0.admit(if is_part { Load::Part } else { Load::File }, 0).await?;
        // A request that is never sent says nothing about the network.
        slot.is_disturbed.store(true, Ordering::Relaxed);
        Ok(Admitted(slot))
    }
}

/// Permission for one request. It may be dropped unused.
pub struct Admitted(Slot);

impl Admitted {
    /// Runs the request, and reports its duration and any throttling or failure to its window.
    pub async fn run<T, E>(self, request: impl Future<Output = Result<T, E>>) -> Result<T, E> {
        let mut slot = self.0;
        slot.began = Instant::now();
        slot.is_disturbed.store(false, Ordering::Relaxed);
        slot.run(Step::Source, request).await
    }
}
