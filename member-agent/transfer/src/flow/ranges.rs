//! Decides into how many parallel range requests the read of a part is split. Pure.
//!
//! If each connection is slow, the parts that fit in memory are too few to use all the bandwidth. Splitting parts into
//! ranges gives the same memory more connections, even in the middle of a file. Requests cost money, so more ranges are
//! tried, and kept only if they make reads faster.

use std::time::Duration;

/// The most ranges into which the read of one part is split.
const MOST: u64 = 8;
/// Reads that are faster than this are not split, because the additional requests would cost more time than they save.
const SLOW: Duration = Duration::from_millis(600);
/// More ranges are not tried before a copy has run this long. Such a trial takes three rounds of reads, and a shorter
/// copy would end before it gained anything.
const FIRST_TRIAL: Duration = Duration::from_secs(10);
/// A doubled number of ranges is kept only if a read then takes at most this fraction of its former time.
const PAYS: f64 = 0.75;
/// How many rounds of reads pass after a failed trial of more ranges before the next trial.
const REST: u32 = 32;

#[derive(Debug)]
pub(super) struct Ranges {
    count: u64,
    /// How many reads make up a round.
    samples: u32,
    times: Vec<Duration>,
    /// While more ranges are on trial, the mean read time before the trial.
    to_beat: Option<Duration>,
    /// How many more rounds pass before the next one is evaluated.
    resting: u32,
    /// The total duration of all rounds so far.
    age: Duration,
}

impl Ranges {
    /// Creates the state for a copy that has this many `parts` in flight.
    pub(super) fn new(parts: u32) -> Self {
        Self { count: 1, samples: parts, times: Vec::new(), to_beat: None, resting: 0, age: Duration::ZERO }
    }

    /// The number of range requests into which a part is currently split.
    pub(super) fn count(&self) -> u64 {
        self.count
    }

    /// Returns to one range per part. Called when a store throttles or a bandwidth limit applies, because more requests
    /// cannot help then.
    pub(super) fn back_off(&mut self) {
        *self = Self { resting: REST, ..Self::new(self.samples) };
    }

    /// Records that a whole part was read in `count` ranges and took `time`. After each round of reads, it may try
    /// twice as many ranges, or undo a trial that did not pay.
    pub(super) fn read(&mut self, count: u64, time: Duration) {
        if count == self.count {
            self.times.push(time);
        }
        if self.times.len() < self.samples as usize {
            return;
        }
        let mean = self.times.drain(..).sum::<Duration>() / self.samples;
        self.age += mean;
        if self.resting > 0 {
            self.resting -= 1;
        } else if self.to_beat.take().is_some_and(|before| mean > before.mul_f64(PAYS)) {
            self.count /= 2;
            self.resting = REST;
        } else if mean > SLOW && self.age >= FIRST_TRIAL && self.count < MOST {
            // The first round of a trial is not evaluated. It takes bandwidth from the reads that began before it, and
            // would look too good.
            self.count *= 2;
            self.to_beat = Some(mean);
            self.resting = 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The mean number of ranges in a long copy with 14 parts of 8 MB in flight, at these MB/s.
    fn mean_count(ranges: &mut Ranges, connection: f64, line: f64) -> f64 {
        let counts = (0..5000).map(|_| {
            let count = ranges.count();
            ranges.read(count, Duration::from_secs_f64(0.1 + 8.0 / (connection * count as f64).min(line / 14.0)));
            count as f64
        });
        counts.sum::<f64>() / 5000.0
    }

    #[test]
    fn parts_are_split_until_the_line_is_full() {
        for (connection, line, expected) in [(40.0, 50.0, 1.0), (2.0, 50.0, 2.0), (1.0, 50.0, 4.0), (0.1, 50.0, 8.0)] {
            let mean = mean_count(&mut Ranges::new(14), connection, line);
            assert!((mean / expected - 1.0).abs() < 0.1, "{connection} of {line}: {mean}");
        }
    }

    #[test]
    fn quick_or_throttled_reads_are_not_split() {
        let mut ranges = Ranges::new(14);
        assert_eq!(mean_count(&mut ranges, 90.0, 5000.0), 1.0);
        mean_count(&mut ranges, 0.1, 50.0);
        ranges.back_off();
        assert_eq!(ranges.count(), 1);
    }
}
