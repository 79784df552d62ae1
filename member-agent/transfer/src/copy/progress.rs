//! Copy progress: counters updated by the streams, and the transfer rate.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use fluvial_base::copies::transfer::{Bottleneck, Changes};
use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::manifest::Totals;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

/// A source of the current time.
pub type Clock = Arc<dyn Fn() -> jiff::Timestamp + Send + Sync>;

/// The least time between two samples of the transfer rate.
const SAMPLE_SECONDS: f64 = 0.2;
/// Time constant of the rate's exponential moving average.
const RATE_SECONDS: f64 = 5.0;

/// What a copy is doing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// Listing the source.
    #[default]
    Listing,
    /// Copying, with reading back where the target does not compare checksums itself.
    Copying,
    /// Comparing the target's tree with the source's.
    Verifying,
    /// Making the copy durable and visible.
    Finishing,
}

/// A copy's progress.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Progress {
    /// What the copy is doing now.
    pub phase: Phase,
    /// Files and links that are done, including those of earlier runs.
    pub files_done: u64,
    /// Files and links of the source.
    pub files_total: u64,
    /// Bytes that are done, including those of earlier runs.
    pub bytes_done: u64,
    /// Bytes of the source.
    pub bytes_total: u64,
    /// Recent rate of this run, in bytes per second.
    pub bytes_per_second: f64,
    /// Estimated seconds remaining, once the rate is known.
    pub eta_seconds: Option<f64>,
    /// What limits the rate, while files are copied.
    pub bottleneck: Option<Bottleneck>,
    /// How many machines are copying files; `None` if this machine works alone.
    pub nodes: Option<u32>,
    /// A one-line summary of the files that the plan has to leave out; empty if there are none.
    pub skipped: String,
    /// The error of the target, while the copy waits for it to come back.
    pub outage: Option<String>,
}

/// The counters of one copy.
pub(crate) struct Meter {
    sender: watch::Sender<Progress>,
    clock: Clock,
    /// Bytes read from the source by this run.
    pub(crate) copied: AtomicU64,
    /// Bytes that an earlier run or pass has copied.
    pub(crate) reused: AtomicU64,
    pub(crate) parts_reused: AtomicU64,
    /// The size of the parts that `parts_reused` counts.
    resumed: AtomicU64,
    /// Bytes copied server-side in this run.
    pub(crate) server_side: AtomicU64,
    /// Bytes taken from the previous copy by this run.
    pub(crate) unchanged: AtomicU64,
    /// The size of the whole files that this run has written, including the chunks that a relay did not send.
    pub(crate) written: AtomicU64,
    /// The listed bytes that have turned out to be the targets of symlinks.
    of_links: AtomicU64,
    tally: Mutex<Changes>,
    /// The time of the last rate sample, and the value of `copied` at that time.
    sample: Mutex<Option<(jiff::Timestamp, u64)>>,
}

impl Meter {
    pub(crate) fn new(sender: watch::Sender<Progress>, clock: Clock) -> Self {
        sender.send_replace(Progress::default());
        Self {
            sender,
            clock,
            copied: AtomicU64::new(0),
            reused: AtomicU64::new(0),
            parts_reused: AtomicU64::new(0),
            resumed: AtomicU64::new(0),
            server_side: AtomicU64::new(0),
            unchanged: AtomicU64::new(0),
            written: AtomicU64::new(0),
            of_links: AtomicU64::new(0),
            tally: Mutex::default(),
            sample: Mutex::new(None),
        }
    }

    /// Publishes the new phase, and clears the bottleneck of the previous one.
    pub(crate) fn phase(&self, phase: Phase) {
        self.sender.send_modify(|progress| {
            progress.phase = phase;
            progress.bottleneck = None;
        });
    }

    /// Publishes what limits the rate. Outside the copying phase, no bottleneck is shown.
    pub(crate) fn limited_by(&self, bottleneck: Option<Bottleneck>) {
        self.sender.send_modify(|progress| {
            progress.bottleneck = if progress.phase == Phase::Copying { bottleneck } else { None }
        });
    }

    /// Publishes how many machines are copying; `None` if this one works alone.
    pub(crate) fn nodes(&self, nodes: Option<u32>) {
        self.sender.send_modify(|progress| progress.nodes = nodes);
    }

    /// Publishes the one-line summary of the files that the plan has to leave out.
    pub(crate) fn found(&self, skipped: String) {
        self.sender.send_modify(|progress| progress.skipped = skipped);
    }

    /// Publishes the target's error while the copy waits for the target to come back. `None` ends the outage.
    pub(crate) fn outage(&self, error: Option<String>) {
        self.sender.send_modify(|progress| progress.outage = error);
    }

    /// The changes that the pass has made so far.
    pub(crate) fn tally(&self) -> MutexGuard<'_, Changes> {
        self.tally.locked()
    }

    /// Sets the phase to copying, with the `totals` of the source's complete listing. The totals of a partial listing
    /// would make the copy seem nearly done.
    pub(crate) fn listed(&self, totals: Totals) {
        self.sender.send_modify(|progress| {
            progress.phase = Phase::Copying;
            progress.files_total = totals.files;
            progress.bytes_total = totals.bytes.saturating_sub(self.of_links.load(Ordering::Relaxed));
        });
    }

    /// Adds to the progress the files and bytes that an earlier run or pass has already copied.
    pub(crate) fn reused(&self, files: u64, bytes: u64) {
        self.reused.fetch_add(bytes, Ordering::Relaxed);
        self.add(files, bytes);
    }

    /// Counts a part of an unfinished file that an earlier run has written.
    pub(crate) fn part_reused(&self, bytes: u64) {
        self.parts_reused.fetch_add(1, Ordering::Relaxed);
        self.resumed.fetch_add(bytes, Ordering::Relaxed);
        self.reused(0, bytes);
    }

    /// The bytes that a relay has saved: those written, minus the `wire_bytes` that it has sent. Parts resumed from
    /// earlier runs are subtracted too, because the relay did not save them.
    pub(crate) fn saved_by_relay(&self, wire_bytes: u64) -> u64 {
        self.written.load(Ordering::Relaxed).saturating_sub(self.resumed.load(Ordering::Relaxed) + wire_bytes)
    }

    /// Counts bytes that this run has copied, without counting a file as finished.
    pub(crate) fn copied(&self, bytes: u64) {
        self.files_copied(0, bytes);
    }

    /// Counts files and bytes that this run has copied.
    pub(crate) fn files_copied(&self, files: u64, bytes: u64) {
        self.copied.fetch_add(bytes, Ordering::Relaxed);
        self.add(files, bytes);
    }

    /// Counts bytes as done that were taken from the previous copy instead of the source.
    pub(crate) fn unchanged(&self, bytes: u64) {
        self.unchanged.fetch_add(bytes, Ordering::Relaxed);
        self.add(0, bytes);
    }

    pub(crate) fn file_done(&self) {
        self.add(1, 0);
    }

    /// Subtracts `bytes` from the total, for a listed file that turned out to be a symlink.
    pub(crate) fn less(&self, bytes: u64) {
        self.sender.send_modify(|progress| {
            self.of_links.fetch_add(bytes, Ordering::Relaxed);
            progress.bytes_total = progress.bytes_total.saturating_sub(bytes);
        });
    }

    /// Subtracts `bytes` from the progress, because they were not written, or have to be copied again.
    pub(crate) fn subtract_done(&self, bytes: u64) {
        self.sender.send_modify(|progress| progress.bytes_done = progress.bytes_done.saturating_sub(bytes));
    }

    /// Adds finished files and bytes to the progress, and updates the average rate and the remaining time.
    fn add(&self, files: u64, bytes: u64) {
        let rate = self.rate();
        self.sender.send_modify(|progress| {
            progress.files_done += files;
            progress.bytes_done += bytes;
            if let Some((rate, weight)) = rate {
                let old_rate = progress.bytes_per_second;
                progress.bytes_per_second = if old_rate > 0.0 { old_rate + (rate - old_rate) * weight } else { rate };
                let remaining_bytes = progress.bytes_total.saturating_sub(progress.bytes_done) as f64;
                let can_estimate = progress.bytes_per_second > 1.0 && progress.files_total > 0;
                progress.eta_seconds = can_estimate.then(|| remaining_bytes / progress.bytes_per_second);
            }
        });
    }

    /// Takes a sample if enough time has passed since the last one. Returns the bytes per second since then, and the
    /// sample's weight in the moving average.
    fn rate(&self) -> Option<(f64, f64)> {
        let now = (self.clock)();
        let copied = self.copied.load(Ordering::Relaxed);
        let mut sample = self.sample.locked();
        let Some((then, before)) = *sample else {
            *sample = Some((now, copied));
            return None;
        };
        let seconds = now.duration_since(then).as_secs_f64();
        if seconds < SAMPLE_SECONDS {
            return None;
        }
        *sample = Some((now, copied));
        Some((copied.saturating_sub(before) as f64 / seconds, 1.0 - (-seconds / RATE_SECONDS).exp()))
    }
}
