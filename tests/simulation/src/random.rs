//! A small generator, so that a run can be repeated: a test prints its seed and takes it from `FLUVIAL_SEED`.

use std::time::SystemTime;

/// Knuth's linear congruential generator (MMIX); only its high bits are used.
#[derive(Debug, Clone)]
pub struct Random(u64);

/// Reads a number from an environment variable.
pub fn number(variable: &str) -> Option<u64> {
    std::env::var(variable).ok()?.parse().ok()
}

/// Returns the seed in `FLUVIAL_SEED`, or else a fresh one from the clock.
///
/// # Panics
/// Never on a machine whose clock is after 1970.
pub fn seed() -> u64 {
    let clock =
        || SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).expect("the clock is after 1970").subsec_nanos();
    number("FLUVIAL_SEED").unwrap_or_else(|| u64::from(clock()))
}

impl Random {
    pub fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// A run's generator. The `splitmix64` finalizer decorrelates adjacent seeds.
    pub fn of_run(seed: u64) -> Self {
        let seed = seed.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let seed = (seed ^ (seed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let seed = (seed ^ (seed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        Self(seed ^ (seed >> 31))
    }

    /// A number below `limit`.
    pub fn below(&mut self, limit: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % limit
    }
}
