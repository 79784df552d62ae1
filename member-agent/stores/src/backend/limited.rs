//! A rate-limited backend: every content read passes through a token bucket.
//!
//! Invariants: in any interval, the reads started under one [`Limit`] total at most rate × time, plus the burst
//! allowance ([`BURST`]) and one read; readers proceed in FIFO order; a rate change takes effect within
//! [`RECHECK_INTERVAL`]. Listings and server-side copies move no content here and are not limited.

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fluvial_base::copies::file_report::ReportedFile;
use fluvial_base::manifest::hash::Digest;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::{Entry, File};
use fluvial_base::storage::backends::Capabilities;
use fluvial_macros::dyn_async;
use tokio::sync::{Mutex, mpsc};
use tokio::time::Instant;

use super::Reader;
use super::attributes::Attributes;
use super::bucket::Bucket;
use super::download::Download;
use super::owners::Owners;
use super::relay::Relay;
pub use super::types::Rate;
use super::types::{Detail, Found, Tag};
use crate::access::location::Access;
use crate::backend::transport::signals::{self, Signal};
use crate::error::TransferError;

/// Burst allowance, so that millisecond-long reads of small files lose no throughput to timer granularity.
const BURST: Duration = Duration::from_millis(50);
/// How often a waiting reader rechecks the rate.
const RECHECK_INTERVAL: Duration = Duration::from_millis(200);

/// A rate limit shared by several backends.
pub struct Limit {
    rate: Rate,
    /// Held while waiting, so the lock's queue gives FIFO order.
    bucket: Mutex<Tokens>,
}

/// A token bucket in bytes. An oversized read makes the balance negative.
struct Tokens {
    left: f64,
    filled: Instant,
}

impl Tokens {
    /// Refills the bucket at `rate` bytes per second, and takes `bytes` tokens even if that overdraws it. If it is
    /// still overdrawn, takes nothing and returns the time to wait as the error.
    #[allow(clippy::cast_precision_loss, reason = "bytes below 2^53")]
    fn take(&mut self, bytes: u64, rate: u64, now: Instant) -> Result<(), Duration> {
        let rate = rate.max(1) as f64;
        let passed = now.saturating_duration_since(self.filled).as_secs_f64();
        self.left = (self.left + passed * rate).min(BURST.as_secs_f64() * rate);
        self.filled = now;
        if self.left < 0.0 {
            return Err(Duration::try_from_secs_f64(-self.left / rate).unwrap_or(RECHECK_INTERVAL));
        }
        self.left -= bytes as f64;
        Ok(())
    }
}

impl Limit {
    /// Creates a limit that queries `rate` before every read.
    pub fn new(rate: Rate) -> Self {
        Self { rate, bucket: Mutex::new(Tokens { left: 0.0, filled: Instant::now() }) }
    }

    /// Waits until `bytes` may be read.
    pub async fn take(&self, bytes: u64) {
        // Without a limit, readers need not take turns at the lock.
        if (self.rate)().is_none() {
            return;
        }
        let began = Instant::now();
        let mut bucket = self.bucket.lock().await;
        loop {
            let now = Instant::now();
            let Some(rate) = (self.rate)() else {
                *bucket = Tokens { left: 0.0, filled: now };
                return;
            };
            match bucket.take(bytes, rate, now) {
                Ok(()) => return signals::send(Signal::Limited(now - began)),
                Err(wait) => {
                    if wait > RECHECK_INTERVAL {
                        signals::send(Signal::Held);
                    }
                    tokio::time::sleep(wait.clamp(Duration::from_millis(1), RECHECK_INTERVAL)).await;
                }
            }
        }
    }
}

/// A rate-limited backend.
pub struct Limited {
    backend: Arc<dyn Reader>,
    limit: Arc<Limit>,
}

impl Limited {
    /// Wraps `backend`, so that its reads obey `limit`.
    pub fn new(backend: Arc<dyn Reader>, limit: Arc<Limit>) -> Self {
        Self { backend, limit }
    }
}

#[dyn_async]
impl Reader for Limited {
    fn name(&self) -> &str {
        self.backend.name()
    }

    async fn probe(&self, access: Access) -> Result<(), TransferError> {
        self.backend.probe(access).await
    }

    async fn list(&self, detail: Detail, found: mpsc::Sender<Found>) -> Result<(), TransferError> {
        self.backend.list(detail, found).await
    }

    async fn list_prefixes(&self, prefixes: &[&str], found: mpsc::Sender<Found>) -> Result<bool, TransferError> {
        self.backend.list_prefixes(prefixes, found).await
    }

    fn take_skipped(&self) -> Vec<ReportedFile> {
        self.backend.take_skipped()
    }

    fn listed_commit(&self) -> Option<String> {
        self.backend.listed_commit()
    }

    async fn directory_mode(&self, path: &RelativePath) -> Result<Option<u32>, TransferError> {
        self.backend.directory_mode(path).await
    }

    async fn stat(&self, path: &RelativePath) -> Result<Found, TransferError> {
        self.backend.stat(path).await
    }

    async fn describe(&self, path: &RelativePath) -> Result<Found, TransferError> {
        self.backend.describe(path).await
    }

    async fn fetch(&self, path: &RelativePath, size: u64) -> Result<(Found, Bytes), TransferError> {
        self.limit.take(size).await;
        self.backend.fetch(path, size).await
    }

    async fn fetch_range(
        &self,
        path: &RelativePath,
        offset: u64,
        length: u64,
    ) -> Result<(Found, Download), TransferError> {
        self.limit.take(length).await;
        self.backend.fetch_range(path, offset, length).await
    }

    fn capabilities(&self) -> Capabilities {
        self.backend.capabilities()
    }

    async fn read_listed(
        &self,
        path: &RelativePath,
        tag: &Tag,
        size: u64,
    ) -> Result<(Entry, Attributes, Bytes), TransferError> {
        self.limit.take(size).await;
        self.backend.read_listed(path, tag, size).await
    }

    async fn read(
        &self,
        path: &RelativePath,
        tag: Option<&Tag>,
        offset: u64,
        length: u64,
    ) -> Result<Bytes, TransferError> {
        self.limit.take(length).await;
        self.backend.read(path, tag, offset, length).await
    }

    async fn download(
        &self,
        path: &RelativePath,
        tag: Option<&Tag>,
        offset: u64,
        length: u64,
    ) -> Result<Download, TransferError> {
        self.limit.take(length).await;
        self.backend.download(path, tag, offset, length).await
    }

    async fn attributes(&self, path: &RelativePath) -> Result<Attributes, TransferError> {
        self.backend.attributes(path).await
    }

    async fn remote_digest(&self, path: &RelativePath, tag: &Tag, size: u64) -> Result<Option<Digest>, TransferError> {
        self.backend.remote_digest(path, tag, size).await
    }

    fn as_any(&self) -> Option<&dyn Any> {
        // Direct access to a local directory would bypass the limit.
        if self.capabilities().is_local { None } else { self.backend.as_any() }
    }

    /// Never opens the file, because direct access to it would bypass the limit.
    async fn open_local(&self, _: &RelativePath) -> Result<Option<(std::fs::File, File)>, TransferError> {
        Ok(None)
    }

    fn as_owners(&self) -> Option<&dyn Owners> {
        self.backend.as_owners()
    }

    fn as_relay(&self) -> Option<&dyn Relay> {
        self.backend.as_relay()
    }

    fn as_bucket(&self) -> Option<&dyn Bucket> {
        self.backend.as_bucket()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use proptest::prelude::*;

    use super::*;

    /// A rate that a test sets; 0 for no limit.
    fn limit(rate: &Arc<AtomicU64>) -> Limit {
        let rate = rate.clone();
        Limit::new(Arc::new(move || Some(rate.load(Ordering::SeqCst)).filter(|rate| *rate > 0)))
    }

    #[tokio::test(start_paused = true)]
    async fn readers_share_the_rate_and_changes_apply_promptly() {
        let rate = Arc::new(AtomicU64::new(1000));
        let limit = limit(&rate);
        let start = Instant::now();
        let reader = async || {
            for _ in 0..5 {
                limit.take(500).await;
            }
        };
        tokio::join!(reader(), reader());
        // The first read is free; each of the other nine waits for the previous one.
        let took = start.elapsed().as_secs_f64();
        assert!((4.4..4.7).contains(&took), "{took}");

        limit.take(1_000_000).await;
        let start = Instant::now();
        let faster = async {
            tokio::time::sleep(Duration::from_secs(3)).await;
            rate.store(1_000_000, Ordering::SeqCst);
        };
        tokio::join!(limit.take(1), faster);
        assert!(start.elapsed() < Duration::from_secs(5), "{:?}", start.elapsed());

        limit.take(10_000_000).await;
        rate.store(0, Ordering::SeqCst);
        let start = Instant::now();
        limit.take(u64::MAX >> 1).await;
        limit.take(1).await;
        assert!(start.elapsed() <= RECHECK_INTERVAL, "{:?}", start.elapsed());
    }

    proptest! {
        #[test]
        fn bucket_is_bounded_by_rate_plus_burst_plus_one_read(
            rate in 1_u64..1 << 40,
            readings in prop::collection::vec((0_u64..1 << 24, 0_u64..5_000), 1..200),
        ) {
            let start = Instant::now();
            let mut bucket = Tokens { left: 0.0, filled: start };
            let mut now = start;
            let mut taken = 0_u64;
            let mut largest = 0_u64;
            for (bytes, wait_ms) in readings {
                now += Duration::from_millis(wait_ms);
                if bucket.take(bytes, rate, now).is_ok() {
                    taken += bytes;
                    largest = largest.max(bytes);
                }
                #[allow(clippy::cast_precision_loss, reason = "far below 2^53")]
                let max = (now - start + BURST).as_secs_f64() * rate as f64 * (1.0 + 1e-9) + largest as f64 + 1.0;
                #[allow(clippy::cast_precision_loss, reason = "far below 2^53")]
                let got = taken as f64;
                prop_assert!(got <= max, "{got} of {max}");
            }
        }
    }
}
