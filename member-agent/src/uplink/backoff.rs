//! Reconnect backoff. Pure: the random value, from 0 to 1, is an argument.

use std::time::Duration;

use fluvial_base::helpers::backoff::Backoff;

/// Minimum backoff.
const SHORTEST: Duration = Duration::from_millis(200);
/// Maximum backoff.
const MAX_BACKOFF: Duration = Duration::from_secs(15);

/// Returns the delay after `failures` consecutive failures: an exponential backoff, scaled by the random value `chance`
/// (0 to 1), and never below the minimum.
pub fn after(failures: u32, chance: f64) -> Duration {
    Backoff::new(SHORTEST, MAX_BACKOFF).delay_after(failures).mul_f64(chance.clamp(0.0, 1.0)).max(SHORTEST)
}

/// Returns 0.75 to 1.25 times `pause`, depending on the random value `chance` (0 to 1).
pub fn spread(pause: Duration, chance: f64) -> Duration {
    pause.mul_f64(0.75 + 0.5 * chance.clamp(0.0, 1.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_is_capped_and_fully_jittered() {
        let longest: Vec<_> = [0, 1, 3, 6, 7, 40, u32::MAX].map(|failures| after(failures, 1.0).as_millis()).to_vec();
        assert_eq!(longest, [200, 400, 1600, 12_800, 15_000, 15_000, 15_000]);
        assert_eq!(after(7, 0.5), Duration::from_millis(7500));
        assert_eq!(after(7, 0.0), SHORTEST);
        assert_eq!(
            (spread(MAX_BACKOFF, 0.0), spread(MAX_BACKOFF, 1.0)),
            (MAX_BACKOFF.mul_f64(0.75), MAX_BACKOFF.mul_f64(1.25))
        );
    }
}
