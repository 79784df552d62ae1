//! ⑤ Link rate allocations for this agent's transfers: leases from the hub, kept in memory.
//!
//! An expired lease drops to a tenth of its rate (`model::bandwidth::expired_rate`), because the rest may have been
//! reallocated. An operation without a lease waits for [`FIRST_LEASE_TIMEOUT`] and then runs uncapped, since work must
//! not depend on a hub. A running operation that the hub no longer lists keeps its last lease, which then expires.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use fluvial_base::helpers::poison::Locked as _;
use fluvial_model::routing::bandwidth::expired_rate;
use fluvial_proto::v1;
use tokio::sync::watch;
use tokio::time::Instant;

/// How long an operation waits for its first allocation, which normally arrives within milliseconds of the assignment.
const FIRST_LEASE_TIMEOUT: Duration = Duration::from_secs(2);

/// One operation's rate allocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Lease {
    /// Bytes per second; `None` without a cap.
    share: Option<u64>,
    until: Instant,
}

type LeaseSender = Arc<watch::Sender<Option<Lease>>>;

/// Leases by operation; clones share state. Entries that are neither listed by the hub nor in use are dropped, which
/// bounds the map.
#[derive(Debug, Clone, Default)]
pub struct Rates {
    senders: Arc<Mutex<HashMap<String, LeaseSender>>>,
}

/// One operation's live rate limit.
#[derive(Debug, Clone)]
pub(crate) struct OperationRate(LeaseSender);

impl Rates {
    /// Applies a rate update from the hub. An operation that the update omits is forgotten, unless a transfer still
    /// uses its lease.
    pub(crate) fn receive(&self, rates: v1::Rates) {
        let until = Instant::now() + Duration::from_millis(rates.lease_ms);
        let mut senders = self.senders.locked();
        let mut received = HashMap::new();
        for v1::Rate { operation, bytes_per_second } in rates.rates {
            let sender = senders.remove(&operation).unwrap_or_default();
            sender.send_replace(Some(Lease { share: bytes_per_second, until }));
            received.insert(operation, sender);
        }
        received.extend(senders.drain().filter(|(_, sender)| Arc::strong_count(sender) > 1));
        *senders = received;
    }

    /// Returns the rate limit of `operation`, after its first lease arrives or the wait times out.
    pub(crate) async fn of(&self, operation: &str) -> OperationRate {
        let sender = {
            let mut senders = self.senders.locked();
            senders.entry(operation.to_owned()).or_default().clone()
        };
        let mut lease = sender.subscribe();
        if tokio::time::timeout(FIRST_LEASE_TIMEOUT, lease.wait_for(Option::is_some)).await.is_err() {
            tracing::debug!(operation, "no hub has sent a rate allocation; continuing without a limit");
        }
        OperationRate(sender)
    }
}

impl OperationRate {
    /// The current limit in bytes per second, which is reduced once the lease has expired. `None` if there is no lease
    /// or no cap.
    pub(crate) fn now(&self) -> Option<u64> {
        let lease = (*self.0.borrow())?;
        let share = lease.share?;
        Some(if Instant::now() < lease.until { share } else { expired_rate(share) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lease_message(lease_ms: u64, rates: &[(&str, Option<u64>)]) -> v1::Rates {
        let rate = |&(operation, bytes_per_second): &(&str, Option<u64>)| v1::Rate {
            operation: operation.to_owned(),
            bytes_per_second,
        };
        v1::Rates { lease_ms, rates: rates.iter().map(rate).collect() }
    }

    // An agent that loses the hub slows down to a tenth of its share, so that it takes little from the others and still
    // finishes.
    #[tokio::test(start_paused = true)]
    async fn expired_lease_reduces_rate_until_renewed() {
        let rates = Rates::default();
        rates.receive(lease_message(30_000, &[("m", Some(10 << 20)), ("free", None)]));
        let capped = rates.of("m").await;
        let free = rates.of("free").await;
        assert_eq!((capped.now(), free.now()), (Some(10 << 20), None));
        tokio::time::advance(Duration::from_secs(31)).await;
        assert_eq!((capped.now(), free.now()), (Some(1 << 20), None));
        rates.receive(lease_message(30_000, &[("m", Some(20 << 20))]));
        assert_eq!(capped.now(), Some(20 << 20));
        // An unlisted operation keeps its lease until it expires.
        rates.receive(lease_message(30_000, &[]));
        assert_eq!(capped.now(), Some(20 << 20));
        tokio::time::advance(Duration::from_secs(31)).await;
        assert_eq!(capped.now(), Some(2 << 20));
        drop(capped);
        rates.receive(lease_message(30_000, &[]));
        assert_eq!(
            rates.senders.lock().unwrap().keys().collect::<Vec<_>>(),
            ["free"],
            "finished transfers are removed"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn wait_for_first_lease_times_out() {
        let rates = Rates::default();
        let start = Instant::now();
        assert_eq!(rates.of("m").await.now(), None);
        assert_eq!(start.elapsed(), FIRST_LEASE_TIMEOUT);
        let word = async {
            tokio::time::sleep(Duration::from_millis(300)).await;
            rates.receive(lease_message(30_000, &[("n", Some(5))]));
        };
        let start = Instant::now();
        let (rate, ()) = tokio::join!(rates.of("n"), word);
        assert_eq!((rate.now(), start.elapsed()), (Some(5), Duration::from_millis(300)));
    }
}
