//! Detects sequential opens of small files in a directory, to prefetch the following ones.

/// Sequential opens needed to trigger prefetch.
const MIN_STREAK: u32 = 2;
/// Maximum gap in pre-order index between opens that count as sequential.
const MAX_SEQUENTIAL_GAP: u64 = 16;
/// Files per prefetch batch.
pub(crate) const BATCH: usize = 64;
/// Files of at most this size are small.
pub(crate) const SMALL_BYTES: u64 = 1 << 20;

/// The position of the last small file that was opened, and how far prefetching has got.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Siblings {
    version: u32,
    directory: u64,
    /// The pre-order index after the last opened file.
    after: u64,
    /// The number of files that were opened in sequence.
    streak: u32,
    /// The pre-order index up to which files have been requested.
    asked: u64,
}

impl Siblings {
    /// Records that a small file was opened. If files are being opened in order and the next batch is due, returns the
    /// pre-order index at which that batch starts.
    pub(crate) fn step(&mut self, version: u32, directory: u64, preorder: u64) -> Option<u64> {
        let is_same_directory = (self.version, self.directory) == (version, directory);
        let is_sequential = is_same_directory && preorder >= self.after && preorder < self.after + MAX_SEQUENTIAL_GAP;
        if !is_sequential {
            *self = Self { version, directory, after: preorder + 1, streak: 1, asked: preorder + 1 };
            return None;
        }
        self.after = preorder + 1;
        self.streak += 1;
        // Start the next batch when less than half a batch remains.
        let due = self.streak >= MIN_STREAK && self.asked < self.after + BATCH as u64 / 2;
        due.then(|| self.asked.max(self.after))
    }

    /// Records how far prefetch has been requested.
    pub(crate) fn mark_requested(&mut self, preorder: u64) {
        self.asked = self.asked.max(preorder);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sequential_opens_prefetch_each_batch_once() {
        let mut siblings = Siblings::default();
        let mut from = Vec::new();
        for preorder in 10..200 {
            if let Some(start) = siblings.step(1, 5, preorder) {
                from.push(start);
                siblings.mark_requested(start + BATCH as u64);
            }
        }
        assert_eq!(from, [12, 76, 140, 204]);
    }

    #[test]
    fn random_or_cross_directory_opens_do_not_prefetch() {
        let mut siblings = Siblings::default();
        let opens = [(1, 5, 100), (1, 5, 20), (1, 5, 90), (1, 6, 91), (2, 6, 92)];
        assert!(
            opens.iter().all(|(version, directory, preorder)| siblings.step(*version, *directory, *preorder).is_none())
        );
    }
}
