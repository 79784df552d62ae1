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

/// The maximum number of unauthenticated connections from one IP address.
///
/// It is high enough for 2,000 agents behind one address. At 1 ms of CPU each, they all connect within
/// [`HANDSHAKE_TIMEOUT`](super::accept), and at about 10 KB each they take 20 MB.
const PER_ADDRESS: usize = 2048;
/// The maximum number of unauthenticated connections from all addresses together. They take about 40 MB of memory.
const MAX: usize = 4096;
/// The maximum number of concurrent handshakes from one IP address. An address whose handshakes stall thus blocks only
/// itself, and leaves the other global permits free.
const HANDSHAKES_PER_ADDRESS: usize = 16;

/// All unauthenticated connections of a server.
#[derive(Debug, Default)]
pub struct UnauthenticatedConnections {
    inner: Mutex<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    /// The sequence number of the most recent connection.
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

    /// Counts a new unauthenticated connection from `address`, and returns its slot. Returns `None` if the address is
    /// at its limit.
    ///
    /// If the server is at its total limit, the oldest unauthenticated connection is evicted.
    pub fn enter(self: &Arc<Self>, address: IpAddr) -> Option<UnauthenticatedSlot> {
        let address = limit_key(address);
        let mut inner = self.inner();
        let new_entry = || Address { present: 0, permits: Arc::new(Semaphore::new(HANDSHAKES_PER_ADDRESS)) };
        let address_entry = inner.addresses.entry(address).or_insert_with(new_entry);
        if address_entry.present >= PER_ADDRESS {
            return None;
        }
        address_entry.present += 1;
        let permits = address_entry.permits.clone();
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

    /// Waits until this connection's address may start another handshake. Returns `None` only if the semaphore is
    /// closed, which never happens.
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
fn limit_key(address: IpAddr) -> IpAddr {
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
            ["2001:db8::1", "2001:db8::2:0:0:5", "2001:db8:0:1::1"].map(|text| limit_key(text.parse().unwrap()));
        assert_eq!(one, two);
        assert_ne!(one, other);
        assert_eq!(limit_key("::ffff:10.0.0.1".parse().unwrap()), address(1));
    }
}
