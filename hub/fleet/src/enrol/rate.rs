//! Per-address rate limit on join attempts.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use fluvial_base::helpers::poison::Locked as _;

/// Time between join attempts from one address once its burst is used up. This rate is too low for guessing a token's
/// 256 random bits, and does not delay legitimate joins.
const INTERVAL: Duration = Duration::from_secs(1);
/// Burst size: enough for a rack of members set up together behind one address.
const BURST: u32 = 20;
/// Maximum tracked addresses: 640 KB at about 64 bytes each. Further addresses share one bucket.
const MAX_ADDRESSES: usize = 10_000;

/// A token bucket per address.
#[derive(Debug, Default)]
pub(super) struct JoinRate {
    /// When each address's bucket will be full again.
    full_at: Mutex<HashMap<IpAddr, Instant>>,
}

impl JoinRate {
    /// Takes a token from the address's bucket, or returns how long to wait.
    pub(super) fn take(&self, address: IpAddr, now: Instant) -> Result<(), Duration> {
        let mut full_at = self.full_at.locked();
        // When the table is full, forget the buckets that have refilled. If it is still full, new addresses share the
        // bucket of 0.0.0.0.
        if full_at.len() >= MAX_ADDRESSES {
            full_at.retain(|_, bucket_full_at| *bucket_full_at > now);
        }
        let uses_shared_bucket = full_at.len() >= MAX_ADDRESSES && !full_at.contains_key(&address);
        let address = if uses_shared_bucket { IpAddr::from([0, 0, 0, 0]) } else { address };
        // Each attempt postpones by `INTERVAL` the time at which the bucket is full again. The attempt is refused if
        // that time would be more than `BURST` intervals ahead.
        let bucket_full_at = full_at.get(&address).copied().unwrap_or(now).max(now) + INTERVAL;
        let excess = (bucket_full_at - now).saturating_sub(INTERVAL * BURST);
        if excess > Duration::ZERO {
            return Err(excess);
        }
        full_at.insert(address, bucket_full_at);
        Ok(())
    }

    /// Refunds an attempt that had a valid credential, because a hundred clusters may register from one address.
    pub(super) fn give_back(&self, address: IpAddr) {
        if let Some(at) = self.full_at.locked().get_mut(&address) {
            *at = at.checked_sub(INTERVAL).unwrap_or(*at);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_passes_and_then_one_a_second() {
        let rate = JoinRate::default();
        let start = Instant::now();
        let guesser = IpAddr::from([10, 0, 0, 1]);
        let other = IpAddr::from([10, 0, 0, 2]);
        for _ in 0..BURST {
            assert_eq!(rate.take(guesser, start), Ok(()));
        }
        assert_eq!(rate.take(guesser, start), Err(INTERVAL));
        assert_eq!(rate.take(other, start), Ok(()));
        assert_eq!(rate.take(guesser, start + INTERVAL), Ok(()));
        assert_eq!(rate.take(guesser, start + INTERVAL), Err(INTERVAL));
    }
}
