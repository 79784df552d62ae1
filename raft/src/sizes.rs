//! ② The sizes of a numbered sequence of records, such as log entries or revisions, for bounding it by bytes.

use std::collections::VecDeque;

/// Consecutive small records are counted together, in runs of about this many bytes. All sizes are only that precise.
const RUN_BYTES: u64 = 32 << 10;

#[derive(Debug)]
struct Run {
    last: u64,
    bytes: u64,
}

#[derive(Debug, Default)]
pub struct Sizes {
    runs: VecDeque<Run>,
    total: u64,
}

impl Sizes {
    /// Adds a record whose number is above all others.
    pub fn push(&mut self, number: u64, bytes: u64) {
        self.total += bytes;
        match self.runs.back_mut() {
            Some(run) if run.bytes < RUN_BYTES => *run = Run { last: number, bytes: run.bytes + bytes },
            _ => self.runs.push_back(Run { last: number, bytes }),
        }
    }

    /// Forgets the records up to `number`. A run that also has later records is kept whole.
    pub fn remove_up_to(&mut self, number: u64) {
        while let Some(run) = self.runs.pop_front_if(|run| run.last <= number) {
            self.total -= run.bytes;
        }
    }

    /// Forgets the records from `number` on. A run that also has earlier records is dropped whole.
    pub fn remove_from(&mut self, number: u64) {
        while let Some(run) = self.runs.pop_back_if(|run| run.last >= number) {
            self.total -= run.bytes;
        }
    }

    /// The number of the newest record, if there is any.
    pub fn last(&self) -> Option<u64> {
        self.runs.back().map(|run| run.last)
    }

    pub const fn total(&self) -> u64 {
        self.total
    }

    /// The size of the records from `number` on.
    pub fn bytes_from(&self, number: u64) -> u64 {
        self.runs.iter().rev().take_while(|run| run.last >= number).map(|run| run.bytes).sum()
    }

    /// The number of the last record to remove, starting from the oldest, in order to free `bytes` or as many as there
    /// are. `None` if `bytes` is 0 or there are no records.
    pub fn freeing(&self, bytes: u64) -> Option<u64> {
        let mut freed = 0;
        let needed = self.runs.iter().take_while(|run| {
            let is_needed = freed < bytes;
            freed += run.bytes;
            is_needed
        });
        needed.last().map(|run| run.last)
    }
}
