//! Limits and handshake permits for unauthenticated connections.
//!
//! A connection that is mid-handshake or has no certificate costs memory and may be hostile. A per-address limit
//! ensures that an address can block only itself. At the global limit the oldest connection is evicted; a legitimate
//! handshake finishes long before it becomes the oldest.
//!
//! Invariant: connections authenticated by certificate are not counted here.

use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::{Semaphore, SemaphorePermit};
use tokio_util::sync::CancellationToken;

/// The maximum number of unauthenticated connections per address. It lets 2,000 agents behind one address connect
/// within [`HANDSHAKE_TIMEOUT`](super::accept), at 1 ms of CPU each. At about 10 KB per connection, they take 20 MB.
const PER_ADDRESS: usize = 2048;
/// Maximum unauthenticated connections in total: 40 MB.
const MAX: usize = 4096;
/// Maximum concurrent handshakes per address. A stalled handshake holds its permit for a while, but 16 of them block
/// only their own address.
const HANDSHAKES_PER_ADDRESS: usize = 16;

/// All unauthenticated connections of a server.
#[derive(Debug, Default)]
pub struct UnauthenticatedConnections {
    inner: Mutex<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    /// The number of the most recent connection.
    last: u64,
    /// The cancellation token of each connection, oldest first.
    present: BTreeMap<u64, CancellationToken>,
    addresses: HashMap<IpAddr, Address>,
}

#[derive(Debug)]
struct Address {
    present: usize,
    permits: Arc<Semaphore>,
}

/// The slot of one unauthenticated connection, released on drop.
#[derive(Debug)]
pub struct UnauthenticatedSlot {
    all: Arc<UnauthenticatedConnections>,
    number: u64,
    address: IpAddr,
    permits: Arc<Semaphore>,
    displaced: CancellationToken,
}

impl UnauthenticatedConnections {
    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Registers a connection; `None` if `address` is at its limit.
    pub fn enter(self: &Arc<Self>, address: IpAddr) -> Option<UnauthenticatedSlot> {
        let address = network(address);
        let mut inner = self.inner();
        let new = || Address { present: 0, permits: Arc::new(Semaphore::new(HANDSHAKES_PER_ADDRESS)) };
        let of_address = inner.addresses.entry(address).or_insert_with(new);
        if of_address.present >= PER_ADDRESS {
            return None;
        }
        of_address.present += 1;
        let permits = of_address.permits.clone();
        if inner.present.len() >= MAX
            && let Some((_, oldest)) = inner.present.pop_first()
        {
            // The evicted connection closes itself when its token is cancelled.
            oldest.cancel();
        }
        inner.last += 1;
        let number = inner.last;
        let displaced = CancellationToken::new();
        inner.present.insert(number, displaced.clone());
        Some(UnauthenticatedSlot { all: self.clone(), number, address, permits, displaced })
    }
}

impl UnauthenticatedSlot {
    /// Waits until the connection is evicted.
    pub async fn displaced(&self) {
        self.displaced.cancelled().await;
    }

    /// Waits for a per-address handshake permit.
    pub async fn permit(&self) -> Option<SemaphorePermit<'_>> {
        self.permits.acquire().await.ok()
    }
}

impl Drop for UnauthenticatedSlot {
    fn drop(&mut self) {
        let mut inner = self.all.inner();
        inner.present.remove(&self.number);
        if let Some(address) = inner.addresses.get_mut(&self.address) {
            address.present -= 1;
            if address.present == 0 {
                inner.addresses.remove(&self.address);
            }
        }
    }
}

/// The key for per-address limits. For IPv6 it is the /64 prefix, since a client controls its whole network.
fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V4(address) => IpAddr::V4(address),
        IpAddr::V6(address) => {
            let [a, b, c, d, ..] = address.segments();
            IpAddr::V6(Ipv6Addr::new(a, b, c, d, 0, 0, 0, 0))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(number: usize) -> IpAddr {
        let [.., b, c, d] = u32::try_from(number).unwrap().to_be_bytes();
        IpAddr::from([10, b, c, d])
    }

    #[test]
    fn limit_applies_per_address() {
        let all = Arc::new(UnauthenticatedConnections::default());
        let mut there: Vec<_> = (0..PER_ADDRESS).map(|_| all.enter(address(1)).unwrap()).collect();
        assert!(all.enter(address(1)).is_none());
        let other = all.enter(address(2)).unwrap();
        there.pop();
        assert!(all.enter(address(1)).is_some());
        drop((there, other));
        assert!(all.inner().addresses.is_empty() && all.inner().present.is_empty());
    }

    #[test]
    fn only_the_oldest_connections_are_evicted() {
        let all = Arc::new(UnauthenticatedConnections::default());
        let there: Vec<_> = (0..MAX + 10).map(|number| all.enter(address(number)).unwrap()).collect();
        let displaced =
            there.iter().filter(|unauthenticated_slot| unauthenticated_slot.displaced.is_cancelled()).count();
        assert_eq!(displaced, 10);
        assert!(there[..10].iter().all(|unauthenticated_slot| unauthenticated_slot.displaced.is_cancelled()));
        drop(there);
        assert!(all.inner().addresses.is_empty() && all.inner().present.is_empty());
    }

    #[test]
    fn ipv6_addresses_are_grouped_by_prefix() {
        let [one, two, other] =
            ["2001:db8::1", "2001:db8::2:0:0:5", "2001:db8:0:1::1"].map(|text| network(text.parse().unwrap()));
        assert_eq!(one, two);
        assert_ne!(one, other);
        assert_eq!(network("::ffff:10.0.0.1".parse().unwrap()), address(1));
    }
}
