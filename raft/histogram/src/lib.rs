//! ② A minimal histogram for openraft's statistics.
//!
//! Replaces the upstream crate of the same name, whose 27 MiB of lookup tables are over half of an idle hub's memory
//! budget ([0023](../../../docs/decisions/0023-openraft-statistics.md)). Implements only what openraft calls.
//!
//! Invariant: always 252 buckets, with a relative precision of 25%.
//!
//! Deliberately absent: periods, rescaling, merging.

use std::fmt;
use std::marker::PhantomData;

/// Bits after the leading one that select a bucket within a power of two.
const FINE_BITS: u32 = 2;
/// The number of buckets for each power of two.
const FINE: usize = 1 << FINE_BITS;
/// The number of buckets: one for each value below `FINE`, then `FINE` for each power of two.
const BUCKETS: usize = FINE + (u64::BITS - FINE_BITS) as usize * FINE;

/// A log-scale histogram. `T` is the upstream crate's per-period metadata.
#[derive(Clone, PartialEq, Eq)]
pub struct Histogram<T = ()> {
    counts: Box<[u64; BUCKETS]>,
    of: PhantomData<T>,
}

/// The index of the bucket for `value`, chosen by its power of two and the `FINE_BITS` bits after its leading one.
fn bucket(value: u64) -> usize {
    let Ok(small) = usize::try_from(value) else { return BUCKETS - 1 };
    if small < FINE {
        return small;
    }
    let power = value.ilog2() - FINE_BITS;
    let fine = usize::try_from(value >> power).unwrap_or(FINE) - FINE;
    FINE + power as usize * FINE + fine
}

/// The lower bound of a bucket.
fn lower_bound(bucket: usize) -> u64 {
    if bucket < FINE {
        return bucket as u64;
    }
    let power = (bucket - FINE) / FINE;
    let fine = (bucket - FINE) % FINE;
    ((FINE + fine) as u64) << power
}

impl<T> Histogram<T> {
    /// An empty histogram.
    pub fn new() -> Self {
        Self { counts: Box::new([0; BUCKETS]), of: PhantomData }
    }

    /// Counts a value.
    pub fn record(&mut self, value: u64) {
        self.record_n(value, 1);
    }

    /// Records `times` occurrences of a value.
    pub fn record_n(&mut self, value: u64, times: u64) {
        let count = &mut self.counts[bucket(value)];
        *count = count.saturating_add(times);
    }

    /// The number of recorded values.
    pub fn total(&self) -> u64 {
        self.counts.iter().fold(0, |sum, count| sum.saturating_add(*count))
    }

    /// The lower bound of the bucket containing `quantile` (0 to 1); 0 if empty.
    #[allow(clippy::cast_precision_loss, clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a figure")]
    pub fn percentile(&self, quantile: f64) -> u64 {
        let target_rank = (self.total() as f64 * quantile).ceil().max(1.0) as u64;
        let mut samples_so_far = 0_u64;
        let bucket_index = self.counts.iter().position(|count| {
            samples_so_far = samples_so_far.saturating_add(*count);
            samples_so_far >= target_rank
        });
        bucket_index.map_or(0, lower_bound)
    }

    /// The common percentiles.
    pub fn percentile_stats(&self) -> PercentileStats {
        PercentileStats {
            samples: self.total(),
            p0_1: self.percentile(0.001),
            p1: self.percentile(0.01),
            p5: self.percentile(0.05),
            p10: self.percentile(0.1),
            p50: self.percentile(0.5),
            p90: self.percentile(0.9),
            p99: self.percentile(0.99),
            p99_9: self.percentile(0.999),
        }
    }
}

impl<T> Default for Histogram<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T> fmt::Debug for Histogram<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.percentile_stats(), f)
    }
}

/// Values at common percentiles.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PercentileStats {
    pub samples: u64,
    pub p0_1: u64,
    pub p1: u64,
    pub p5: u64,
    pub p10: u64,
    pub p50: u64,
    pub p90: u64,
    pub p99: u64,
    pub p99_9: u64,
}

impl fmt::Display for PercentileStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { samples, p50, p99, .. } = self;
        write!(f, "{samples} samples, P50 {p50}, P99 {p99}")
    }
}

/// Several named histograms, each of which is displayed as one line of figures.
#[derive(Debug, Clone, Default)]
pub struct AsciiChart {
    lines: Vec<(String, PercentileStats)>,
}

impl AsciiChart {
    /// An empty chart.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a named histogram.
    #[must_use]
    #[allow(clippy::should_implement_trait, reason = "the name that openraft calls")]
    pub fn add(mut self, name: impl Into<String>, histogram: Histogram) -> Self {
        self.lines.push((name.into(), histogram.percentile_stats()));
        self
    }
}

impl fmt::Display for AsciiChart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.lines.iter().try_for_each(|(name, stats)| writeln!(f, "{name}: {stats}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_value_is_in_the_bucket_that_begins_at_or_below_it() {
        for value in (0..5000).chain([u64::MAX, u64::MAX - 1, 1 << 63, (1 << 63) - 1, 1 << 32]) {
            let bucket = bucket(value);
            assert!(bucket < BUCKETS && lower_bound(bucket) <= value, "{value}");
            assert!(bucket + 1 == BUCKETS || value < lower_bound(bucket + 1), "{value}");
            assert!(value - lower_bound(bucket) <= value / 4, "{value}");
        }
    }

    #[test]
    fn percentiles_are_computed() {
        let mut counted = Histogram::<()>::new();
        assert_eq!(counted.percentile_stats().p99, 0);
        for value in 1..=100 {
            counted.record(value);
        }
        let stats = counted.percentile_stats();
        assert_eq!((stats.samples, stats.p0_1, stats.p50, stats.p99), (100, 1, 48, 96));
    }
}
