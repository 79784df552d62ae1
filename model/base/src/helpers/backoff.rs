//! Exponential back-off. Callers sleep, and add jitter if many of them may fail at once.

use std::time::Duration;

/// Delays that double after each attempt, from an initial delay up to a maximum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Backoff {
    first: Duration,
    longest: Duration,
    next: Duration,
}

impl Backoff {
    pub const fn new(first: Duration, longest: Duration) -> Self {
        Self { first, longest, next: first }
    }

    /// Returns the delay before the next attempt, and doubles the following delay.
    pub fn next_delay(&mut self) -> Duration {
        let delay = self.next;
        self.next = delay.saturating_mul(2).min(self.longest);
        delay
    }

    /// The delay after `earlier` previous delays, for a caller that counts the attempts itself.
    pub fn delay_after(&self, earlier: u32) -> Duration {
        self.first.saturating_mul(2u32.saturating_pow(earlier)).min(self.longest)
    }

    /// Starts again with the first delay, after a success.
    pub const fn reset(&mut self) {
        self.next = self.first;
    }

    /// Makes the next delay at least `delay`, even if that exceeds the maximum.
    pub fn raise_to(&mut self, delay: Duration) {
        self.next = self.next.max(delay);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_double_up_to_the_longest() {
        let mut backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(5));
        assert_eq!([(); 5].map(|()| backoff.next_delay().as_secs()), [1, 2, 4, 5, 5]);
        assert_eq!([0, 1, 2, 3, u32::MAX].map(|earlier| backoff.delay_after(earlier).as_secs()), [1, 2, 4, 5, 5]);
        backoff.raise_to(Duration::MAX);
        assert_eq!([(); 2].map(|()| backoff.next_delay()), [Duration::MAX, Duration::from_secs(5)]);
        backoff.reset();
        assert_eq!(backoff.next_delay(), Duration::from_secs(1));
    }
}
