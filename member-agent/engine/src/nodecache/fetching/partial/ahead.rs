//! Fetches parts that no reader waits for.
//!
//! No part is claimed before its request may be sent, so a reader never waits for a request that is still queued.

use std::sync::{Arc, Weak};

use fluvial_transfer::flow::store::Admitted;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use tokio::sync::{Mutex, OwnedSemaphorePermit};

use super::{Partial, Step, Wanted};
use crate::engine::EngineError;
use crate::nodecache::config::RANGE_BYTES;

/// The most requests for one range, however many the flow control allows. Each takes a future of a few KiB.
const MAX_WORKERS: u64 = 64;

/// What the workers of one range share.
struct Job {
    wanted: Wanted,
    refusals_at_start: u32,
    reader: Option<Weak<()>>,
    /// Held by the one worker that queues for a request, so that a long range does not crowd out the others.
    turn: Mutex<()>,
}

impl Partial {
    /// Fetches the whole file for a load.
    pub(in crate::nodecache) async fn load(self: &Arc<Self>) -> Result<(), EngineError> {
        self.prefetch_range(0, self.origin.file.bytes, None).await
    }

    /// Fetches the missing parts of a range from peers or the source. Those that have not been requested when the
    /// `reader` is dropped are left out.
    pub(in crate::nodecache) async fn prefetch_range(
        self: &Arc<Self>,
        offset: u64,
        length: u64,
        reader: Option<Weak<()>>,
    ) -> Result<(), EngineError> {
        let wanted = self.wanted(offset, length, false);
        let refusals_at_start = self.parts().refused;
        let job = Job { wanted, refusals_at_start, reader, turn: Mutex::new(()) };
        let workers = 0..length.div_ceil(RANGE_BYTES).clamp(1, MAX_WORKERS);
        let work = |_: u64| self.work(&job).boxed();
        futures::stream::iter(workers).map(Ok).try_for_each_concurrent(None, work).await
    }

    async fn work(self: &Arc<Self>, job: &Job) -> Result<(), EngineError> {
        loop {
            let turn = job.turn.lock().await;
            let admission = self.admit_next(&job.wanted).await?;
            if job.reader.as_ref().is_some_and(|reader| reader.strong_count() == 0) {
                return Ok(());
            }
            let changed = self.changed.notified();
            tokio::pin!(changed);
            // Subscribe before checking the parts, so that no change is missed.
            changed.as_mut().enable();
            let step = self.step(&job.wanted, job.refusals_at_start);
            drop(turn);
            match step {
                Step::Done => return Ok(()),
                Step::Refused => return Err(self.origin.mismatch()),
                Step::Broken(error) => return Err(error),
                Step::Fetch(claim) => {
                    let (admitted, _memory) = admission.unzip();
                    self.fetch(claim, &job.wanted.parts, false, admitted).await?;
                }
                Step::Wait => {
                    drop(admission);
                    changed.await;
                }
            }
        }
    }

    /// Waits until the next request for the wanted bytes may be sent. Returns `None` if none is needed.
    async fn admit_next(&self, wanted: &Wanted) -> Result<Option<(Admitted, OwnedSemaphorePermit)>, EngineError> {
        let Some((length, has_whole_parts)) = self.next_request(wanted) else { return Ok(None) };
        let (Some(context), Some(store)) = (self.context.upgrade(), self.origin.store()) else {
            return Err(EngineError::Stopped { op: "load" });
        };
        let admitted = context.background.admit(store.as_ref(), length).await?;
        // Fragments and the answers of peers arrive in one piece.
        let held_bytes = if has_whole_parts && !context.is_shared() { self.origin.held_bytes(length) } else { length };
        Ok(Some((admitted, context.background.reserve(held_bytes).await?)))
    }

    /// The bytes of the claim that would be made next, and whether they are whole parts.
    fn next_request(&self, wanted: &Wanted) -> Option<(u64, bool)> {
        let parts = self.parts();
        let next = parts.next_claim(wanted)?;
        let whole = self.bytes_of(&next);
        let length: u64 = parts.requests_for(wanted, next).iter().map(|range| range.end - range.start).sum();
        Some((length, length == whole.end - whole.start))
    }
}
