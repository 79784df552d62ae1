//! A backup's progress counters.

use std::sync::atomic::{AtomicU64, Ordering};

/// A backup's progress.
#[derive(Debug, Default)]
pub struct Meter {
    pub(crate) counts: Counts,
    pub(crate) files_total: AtomicU64,
    pub(crate) bytes_total: AtomicU64,
}

impl Meter {
    /// Returns files done, bytes done, total files and total bytes. All are 0 until the source is listed.
    pub fn now(&self) -> [u64; 4] {
        [&self.counts.files_done, &self.counts.bytes_done, &self.files_total, &self.bytes_total]
            .map(|counter| counter.load(Ordering::Relaxed))
    }

    /// Subtracts from the progress the `bytes` already read of a file that is now read again or left out.
    pub(crate) fn discard(&self, bytes: u64) {
        self.counts.bytes_done.fetch_sub(bytes, Ordering::Relaxed);
    }

    pub(crate) fn file_done(&self) {
        Counts::add(&self.counts.files_done, 1);
    }

    /// Counts bytes that were read from the source.
    pub(crate) fn read(&self, bytes: u64) {
        Counts::add(&self.counts.bytes_done, bytes);
        Counts::add(&self.counts.bytes_read, bytes);
    }

    /// Counts an unchanged file of this size as done, although none of it was read.
    pub(crate) fn unchanged(&self, bytes: u64) {
        Counts::add(&self.counts.bytes_done, bytes);
        self.file_done();
    }
}

/// The counts of files and bytes that make up a backup's progress.
#[derive(Debug, Default)]
pub(crate) struct Counts {
    pub(crate) files_done: AtomicU64,
    pub(crate) bytes_done: AtomicU64,
    pub(crate) bytes_read: AtomicU64,
}

impl Counts {
    pub(crate) fn add(counter: &AtomicU64, more: u64) {
        counter.fetch_add(more, Ordering::Relaxed);
    }
}
