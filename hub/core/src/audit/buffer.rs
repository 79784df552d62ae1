//! Audit entries for requests that changed nothing: buffered, coalesced and appended at a limited rate.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use fluvial_base::audit::{Entry, EntryBuffer};
use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::store::Txn;
use fluvial_raft::store::Store;
use futures::future::BoxFuture;
use tokio::time::Instant;

/// How often the buffered entries are written to the audit log.
const FLUSH_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout of the final flush at shutdown.
const LAST: Duration = Duration::from_secs(2);
/// The rate limit for entries about authenticated callers: a burst of 64, and then two a second.
const AUTHENTICATED_RATE: Rate = Rate { burst: 64, every: Duration::from_millis(500) };
/// The rate limit for entries about unauthenticated callers: a burst of 16, and then one every four seconds.
const UNAUTHENTICATED_RATE: Rate = Rate { burst: 16, every: Duration::from_secs(4) };

/// A rate limit on audit entries.
#[derive(Debug, Clone, Copy)]
struct Rate {
    burst: u32,
    every: Duration,
}

/// A token bucket that limits how fast audit entries are written.
#[derive(Debug)]
struct Budget {
    rate: Rate,
    /// When the bucket will be full again.
    full_at: Instant,
}

impl Budget {
    fn new(rate: Rate) -> Self {
        Self { rate, full_at: Instant::now() }
    }

    /// How many records may be written now.
    fn left(&self, now: Instant) -> u32 {
        let owed = self.full_at.saturating_duration_since(now);
        let owed = owed.as_millis().div_ceil(self.rate.every.as_millis());
        self.rate.burst.saturating_sub(u32::try_from(owed).unwrap_or(u32::MAX))
    }

    /// Takes `records` tokens from the bucket, which postpones the time at which it is full again.
    fn spend(&mut self, records: u32, now: Instant) {
        self.full_at = self.full_at.max(now) + self.rate.every * records;
    }
}

#[derive(Debug)]
struct State {
    waiting: EntryBuffer,
    known: Budget,
    unauthenticated: Budget,
}

/// The audit buffer for denials, failures and Secret reads, shared between clones.
#[derive(Clone)]
pub struct AuditBuffer {
    store: Arc<dyn Store>,
    state: Arc<Mutex<State>>,
}

impl AuditBuffer {
    /// Creates a buffer for the audit log of `store`. Nothing is written before [`AuditBuffer::run`].
    pub fn new(store: Arc<dyn Store>) -> Self {
        let state = State {
            waiting: EntryBuffer::default(),
            known: Budget::new(AUTHENTICATED_RATE),
            unauthenticated: Budget::new(UNAUTHENTICATED_RATE),
        };
        Self { store, state: Arc::new(Mutex::new(state)) }
    }

    /// Buffers an entry. It is written within seconds unless the hub is killed first.
    pub fn put(&self, entry: Entry) {
        self.state.locked().waiting.put(entry);
    }

    /// Writes buffered entries to the audit log every `FLUSH_INTERVAL`, as far as the rate limits allow. Never returns.
    pub fn run(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            loop {
                tokio::time::sleep(FLUSH_INTERVAL).await;
                let due = self.due();
                self.write(due).await;
            }
        })
    }

    /// Writes all buffered entries at shutdown, ignoring the rate limits. Gives up with a warning after a short
    /// timeout.
    pub async fn finish(&self) {
        let rest = self.state.locked().waiting.take(usize::MAX, usize::MAX);
        if tokio::time::timeout(LAST, self.write(rest)).await.is_err() {
            tracing::warn!("the last audit entries were not written in time");
        }
    }

    /// Takes as many buffered entries as the two rate limits allow now, and charges them to those limits.
    fn due(&self) -> Vec<Entry> {
        let now = Instant::now();
        let mut state = self.state.locked();
        let known = state.known.left(now);
        let unauthenticated = state.unauthenticated.left(now);
        let due = state.waiting.take(known as usize, unauthenticated as usize);
        let anonymous = due.iter().filter(|entry| entry.user.is_empty()).count();
        let count = |n: usize| u32::try_from(n).unwrap_or(u32::MAX);
        state.unauthenticated.spend(count(anonymous), now);
        state.known.spend(count(due.len() - anonymous), now);
        due
    }

    /// Appends the entries to the audit log. If that fails, they return to the buffer.
    async fn write(&self, entries: Vec<Entry>) {
        if entries.is_empty() {
            return;
        }
        let txn = Txn { audit: entries.clone(), ..Txn::default() };
        if let Err(error) = self.store.txn(txn).await {
            tracing::debug!(error = &error as &dyn std::error::Error, "cannot write audit entries; waiting to retry");
            // Retrying after an unknown outcome may duplicate entries, which is better than losing them.
            let mut state = self.state.locked();
            entries.into_iter().for_each(|entry| state.waiting.put(entry));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn budget_allows_a_burst_then_a_steady_rate() {
        let mut budget = Budget::new(UNAUTHENTICATED_RATE);
        let start = Instant::now();
        assert_eq!(budget.left(start), 16);
        budget.spend(16, start);
        assert_eq!(budget.left(start), 0);
        assert_eq!(budget.left(start + Duration::from_secs(4)), 1);
        assert_eq!(budget.left(start + Duration::from_secs(64)), 16);
        // A day-long flood at the maximum allowed rate.
        let mut written = 0;
        let mut now = start;
        for _ in 0..24 * 3600 {
            now += FLUSH_INTERVAL;
            let left = budget.left(now);
            budget.spend(left, now);
            written += left;
        }
        assert!((21_000..=21_700).contains(&written), "{written}");
    }
}
