//! Whether to request a large file whole at its first read, because the readers have just loaded another.
//!
//! The shards of a model are loaded in the same way, so only the first pays the round trips that show it.

use super::limits::multiple;
use super::watched::hash;

/// A smaller file is fetched in a few round trips anyway.
const MIN_BYTES: u64 = 32 << 20;
/// How often a file is requested again for the same credit. It may have been evicted in between.
const MAX_REOPENINGS: u64 = 3;

/// What the readers of a version have earned by loading large files.
#[derive(Debug, Default)]
pub(in crate::nodecache) struct Shards {
    /// The bytes that may still be requested in this way.
    credit: u64,
    /// The last reader that got its file whole, and whether it has closed the file before that had arrived.
    last: Option<Grant>,
    is_closed_early: bool,
}

/// Stands for one reader whose file is requested whole.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::nodecache) struct Grant {
    /// The hash of the path.
    file: u64,
    /// How often the file was opened again.
    reopenings: u64,
}

impl Shards {
    /// Records that a reader has read half of a file. The other half may have been prefetched, which costs credit too.
    pub(in crate::nodecache) fn half_read(&mut self, size: u64, is_priced: bool) {
        if size >= MIN_BYTES {
            self.credit = self.credit.max((size / 2).saturating_mul(multiple(is_priced) - 1));
        }
    }

    /// Whether to request all of a file whose reader begins at `offset`. Those that pick columns or samples rarely
    /// begin at the start.
    pub(in crate::nodecache) fn grant(&mut self, path: &str, size: u64, offset: u64) -> Option<Grant> {
        // A loader may read smaller files between a header and its shard.
        if size < MIN_BYTES {
            return None;
        }
        if self.is_closed_early && self.last.is_none_or(|last| last.file != hash(path)) {
            *self = Self::default();
        }
        self.last = Some(match self.last {
            // A loader reads the header, and then opens the file again to map it.
            Some(last) if last.file == hash(path) => {
                if last.reopenings == MAX_REOPENINGS {
                    return None;
                }
                Grant { reopenings: last.reopenings + 1, ..last }
            }
            _ if offset == 0 && size <= self.credit => {
                self.credit -= size;
                Grant { file: hash(path), reopenings: 0 }
            }
            _ => return None,
        });
        self.is_closed_early = false;
        self.last
    }

    /// Records that a reader has closed its file before that had arrived. Unless it comes back, the credit is lost.
    pub(in crate::nodecache) fn closed_early(&mut self, grant: Grant) {
        self.is_closed_early |= self.last == Some(grant);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SIZE: u64 = 256 << 20;

    fn after_one(is_priced: bool) -> Shards {
        let mut shards = Shards::default();
        assert_eq!(shards.grant("1", SIZE, 0), None);
        shards.half_read(SIZE, is_priced);
        shards
    }

    #[test]
    fn a_loaded_shard_earns_three_more_that_are_begun_at_their_start() {
        let mut shards = after_one(false);
        assert_eq!([shards.grant("table", SIZE, SIZE - 8), shards.grant("huge", 4 * SIZE, 0)], [None, None]);
        assert_eq!(["2", "3", "4", "5"].map(|path| shards.grant(path, SIZE, 0).is_some()), [true, true, true, false]);
    }

    #[test]
    fn a_price_or_a_reader_of_headers_ends_it() {
        assert_eq!(after_one(true).grant("2", SIZE, 0), None);
        let mut shards = after_one(false);
        let header = shards.grant("2", SIZE, 0).unwrap();
        shards.closed_early(header);
        assert_eq!(shards.grant("3", SIZE, 0), None);
    }

    #[test]
    fn one_credit_does_not_request_a_file_again_and_again() {
        let mut shards = after_one(false);
        let mut grants = 0;
        for _ in 0..100 {
            if let Some(grant) = shards.grant("2", SIZE, 0) {
                shards.closed_early(grant);
                grants += 1;
            }
        }
        assert_eq!((grants, shards.grant("3", SIZE, 0)), (1 + MAX_REOPENINGS, None));
    }

    #[test]
    fn a_small_file_between_a_header_and_its_shard_costs_no_credit() {
        let mut shards = after_one(false);
        let header = shards.grant("2", SIZE, 0).unwrap();
        shards.closed_early(header);
        assert_eq!(shards.grant("tokenizer", 2 << 20, 0), None);
        assert!(shards.grant("2", SIZE, SIZE / 2).is_some());
    }

    #[test]
    fn a_shard_may_be_opened_again_before_or_after_its_header_is_closed() {
        let mut shards = after_one(false);
        let header = shards.grant("2", SIZE, 0).unwrap();
        shards.closed_early(header);
        assert!(shards.grant("2", SIZE, SIZE / 2).is_some());
        let header = shards.grant("3", SIZE, 0).unwrap();
        assert!(shards.grant("3", SIZE, SIZE / 2).is_some());
        shards.closed_early(header);
        assert!(shards.grant("4", SIZE, 0).is_some());
    }
}
