//! Remembers which sources have delivered a file with the wrong digest.
//!
//! A download detects a wrong digest only at its end, when it can no longer change its source or send an error. The
//! client's next attempt then uses another source, or receives an error with the cause.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::manifest::hash::Digest;
use fluvial_model::routing::route::Source;

const MAX_REMEMBERED: usize = 1024;
/// Once all sources have failed for a file, downloads are refused for this long. Later ones try again, because the file
/// may have been repaired.
const REFUSAL_TIME: Duration = Duration::from_secs(5);
/// For how long a source is avoided for a file.
const AVOIDANCE_TIME: Duration = Duration::from_mins(10);

#[derive(Default)]
pub(crate) struct WrongFiles(Mutex<VecDeque<(Digest, Source, Instant)>>);

impl WrongFiles {
    /// Records that `source` has delivered wrong contents for the file with this digest. The oldest records make room.
    pub fn add(&self, digest: Digest, source: &Source) {
        let mut all = self.0.locked();
        all.truncate(MAX_REMEMBERED);
        all.push_front((digest, source.clone(), Instant::now()));
    }

    /// Forgets which sources delivered wrong contents for the file with this digest, so that the next download tries
    /// all.
    pub fn forget(&self, digest: Digest) {
        self.0.locked().retain(|(failed_digest, ..)| *failed_digest != digest);
    }

    /// Returns the sources that have not recently delivered wrong contents for the file with this digest.
    ///
    /// If every source has, their failures are forgotten. The result is then empty if the last failure was within
    /// `REFUSAL_TIME`, and otherwise has all sources, so that they are tried again.
    pub fn others(&self, digest: Digest, sources: &[Source]) -> Vec<Source> {
        let mut failures = self.0.locked();
        failures.retain(|(_, _, time)| time.elapsed() < AVOIDANCE_TIME);
        let has_failed = |source: &&Source| {
            failures
                .iter()
                .any(|(failed_digest, failed_source, _)| *failed_digest == digest && failed_source == *source)
        };
        let good_sources: Vec<Source> = sources.iter().filter(|source| !has_failed(source)).cloned().collect();
        if !good_sources.is_empty() {
            return good_sources;
        }
        let has_failed_recently =
            failures.iter().any(|(failed_digest, _, time)| *failed_digest == digest && time.elapsed() < REFUSAL_TIME);
        failures.retain(|(failed_digest, ..)| *failed_digest != digest);
        if has_failed_recently { Vec::new() } else { sources.to_vec() }
    }
}
