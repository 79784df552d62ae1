//! Measures how long a pass over large sources takes to compare both ends. A cutover derives its deadline from that, and
//! its estimate of how long the writers must stop.

use std::time::{Duration, Instant};

use fluvial_base::transfer::{LARGE_LISTING, PassTimes};

pub(crate) struct Stopwatch {
    began: Instant,
    comparing: Duration,
    /// Whether the sources were listed in full, and are large.
    is_wanted: bool,
}

impl Stopwatch {
    /// For a pass that began to list at `began`, and has just listed all of its `files`, if that is `Some`.
    pub(crate) fn after_listing(began: Instant, files: Option<u64>) -> Self {
        Self { began, comparing: began.elapsed(), is_wanted: files >= Some(LARGE_LISTING) }
    }

    pub(crate) fn planned(&mut self) {
        self.comparing = self.began.elapsed();
    }

    pub(crate) fn times(&self) -> Option<PassTimes> {
        self.is_wanted.then(|| PassTimes { comparing_seconds: self.comparing.as_secs() + 1 })
    }
}
