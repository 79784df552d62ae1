//! What to fetch ahead of the reader of one open file.

use std::ops::Range;

use super::limits::{MAX_WINDOW, multiple};
use crate::nodecache::config::PART_BYTES as MIB;

/// What one page fault reads in a mount. A run that is no longer may be mostly unwanted.
const FAULT_BYTES: u64 = 256 << 10;
/// A shorter run is a sample or a small column, and nothing is fetched after it.
const SHORT_RUN: u64 = 2 * MIB;
/// A longer run is a stream, wherever it began.
const LONG_RUN: u64 = 16 * MIB;
/// A reader that has sought this often and has read a quarter of the file gets the rest. At a price it takes half.
const SEEKS_BEFORE_FILL: u32 = 8;
/// The request sizes in MiB, used in rotation. Requests of equal size on one network link would all finish together and
/// leave the link idle for a round trip.
const REQUEST_MIB: [u64; 6] = [2, 3, 4, 5, 6, 7];
/// The bytes of reading after which half of a [`Payoff`] is forgotten.
const MEMORY: u64 = 1 << 30;

/// How well fetching ahead has paid for the readers of a dataset.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::nodecache) struct Payoff {
    read: u64,
    /// Bytes that were requested beyond the ends of runs.
    wasted: u64,
}

impl Payoff {
    pub(in crate::nodecache) fn add(&mut self, other: Self) {
        *self = Self { read: self.read + other.read, wasted: self.wasted + other.wasted };
        if self.read > MEMORY {
            *self = Self { read: self.read / 2, wasted: self.wasted / 2 };
        }
    }

    fn is_poor(self) -> bool {
        self.wasted > SHORT_RUN.max(self.read / 2)
    }
}

/// What to fetch for one read.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::nodecache) struct Plan {
    /// The read's own request goes on up to this offset.
    pub until: u64,
    /// Further requests, for which the read does not wait.
    pub ahead: Vec<Range<u64>>,
}

/// The reads of one open file.
#[derive(Debug, Default)]
pub(in crate::nodecache) struct FileReads {
    size: u64,
    is_priced: bool,
    /// The payoff of the dataset's earlier readers.
    earlier: Payoff,
    own: Payoff,
    seeks: u32,
    /// The furthest offset that was read since the last seek.
    position: u64,
    /// The bytes that were read since the last seek.
    run: u64,
    /// The bytes of the earlier runs of at most [`FAULT_BYTES`], unless one of [`SHORT_RUN`] has followed them.
    touched: u64,
    /// The offset up to which the run has requested the file.
    requested: u64,
    requests: usize,
    has_requested_all: bool,
}

impl FileReads {
    pub(in crate::nodecache) fn new(size: u64, earlier: Payoff, is_priced: bool) -> Self {
        Self { size, is_priced, earlier, ..Self::default() }
    }

    /// The payoff of this reader, if it reads no more.
    pub(in crate::nodecache) fn payoff(&self) -> Payoff {
        // A reader may come back for what it has skipped. Only bytes that it has not read can have been wasted.
        let wasted = self.own.wasted + self.requested.saturating_sub(self.position);
        Payoff { wasted: wasted.min(self.size.saturating_sub(self.own.read)), ..self.own }
    }

    /// Records a read, and returns the bytes that were read since the last seek.
    pub(in crate::nodecache) fn record(&mut self, read: &Range<u64>) -> u64 {
        // The kernel's reads arrive out of order, so only a gap longer than the run and than a few reads ends it.
        let reordering = 4 * (read.end - read.start);
        if read.start.abs_diff(self.position) > self.run.max(reordering).min(LONG_RUN) {
            self.own = self.payoff();
            self.touched = self.only_touched();
            self.seeks = self.seeks.saturating_add(1);
            (self.position, self.requested, self.run) = (read.start, read.start, 0);
        }
        self.position = self.position.max(read.end);
        self.run += read.end - read.start;
        self.own.read += read.end - read.start;
        // A loader touches each tensor before it streams them.
        if self.run >= SHORT_RUN {
            self.touched = 0;
        }
        self.run
    }

    /// The bytes that the kernel may have read only because they surround a sample.
    fn only_touched(&self) -> u64 {
        self.touched + if self.run <= FAULT_BYTES { self.run } else { 0 }
    }

    /// Whether the reader has wanted `enough` of the `read` bytes that it has got. With two thirds of the file that no
    /// longer matters, since the rest costs little more.
    pub(in crate::nodecache) fn has_wanted(&self, enough: u64, read: u64) -> bool {
        read.saturating_sub(self.only_touched()) >= enough || read >= self.size - self.size / 3
    }

    /// Records a read whose caller fetches ahead by itself. Returns the bytes that were read since the last seek, and
    /// how many may be requested beyond them.
    pub(in crate::nodecache) fn run_and_window(&mut self, read: &Range<u64>) -> (u64, u64) {
        let run = self.record(read);
        let window = self.window();
        self.requested = self.requested.max(self.size.min(self.position + window));
        (run, window)
    }

    /// Records a read, and returns what to fetch for it.
    pub(in crate::nodecache) fn read(&mut self, read: Range<u64>) -> Plan {
        self.record(&read);
        let mut plan = Plan { until: read.end, ahead: Vec::new() };
        if self.has_requested_all {
            return plan;
        }
        let enough = if self.is_priced { self.size.div_ceil(2) } else { self.size / 4 };
        if self.seeks >= SEEKS_BEFORE_FILL && self.has_wanted(enough, self.own.read) && !self.earlier.is_poor() {
            return self.request_all(read.end);
        }
        let window = self.window();
        // Small requests wait until half of the window is used up, and large ones end with a part.
        let end = match self.position + window {
            end if end >= self.size => self.size,
            end if window >= 2 * MIB => end / MIB * MIB,
            end if self.requested < self.position + window / 2 => end,
            _ => return plan,
        };
        if self.requested <= read.end && read.end == self.position {
            plan.until = end.min(read.end.next_multiple_of(MIB));
        }
        self.requested = self.requested.max(self.position).max(plan.until);
        while self.requested < end {
            let full_end = self.requested / MIB * MIB + REQUEST_MIB[self.requests % REQUEST_MIB.len()] * MIB;
            // A long stream waits until the window has room for a whole request.
            if full_end > end && end < self.size && window >= LONG_RUN {
                break;
            }
            plan.ahead.push(self.requested..full_end.min(end));
            self.requested = full_end.min(end);
            self.requests += 1;
        }
        plan
    }

    pub(in crate::nodecache) fn has_requested_all(&self) -> bool {
        self.has_requested_all
    }

    /// Records that the request for the whole file has ended without it, so that later reads plan again.
    pub(in crate::nodecache) fn request_failed(&mut self) {
        self.has_requested_all = false;
    }

    /// Requests the whole file beside a read that ends at `until`.
    pub(in crate::nodecache) fn request_all(&mut self, until: u64) -> Plan {
        self.has_requested_all = true;
        let ranges = REQUEST_MIB.iter().cycle().scan(0, |start, mib| {
            let range = *start..self.size.min(*start + mib * MIB);
            *start = range.end;
            (!range.is_empty()).then_some(range)
        });
        Plan { until, ahead: ranges.collect() }
    }

    /// How many bytes to have requested beyond the position.
    fn window(&self) -> u64 {
        let mut payoff = self.earlier;
        payoff.add(self.own);
        // Samples that lie close together are no stream, although the gaps between them are too short for seeks.
        let is_stream = (self.seeks == 0 && self.run >= self.position / 8 * 7) || self.run >= LONG_RUN;
        let window = if is_stream && !payoff.is_poor() {
            self.run.saturating_mul(multiple(self.is_priced))
        } else if self.run >= SHORT_RUN {
            self.run / 3
        } else {
            0
        };
        window.min(MAX_WINDOW)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::nodecache::config::RANGE_BYTES;

    const SIZE: u64 = 1000 * MIB - 1;

    /// Reads a run in pieces of 256 KiB, and returns the bytes that were requested beyond each read.
    fn read_run(reads: &mut FileReads, run: Range<u64>) -> u64 {
        let pieces = run.clone().step_by(256 << 10).map(|at| at..run.end.min(at + (256 << 10)));
        let beyond = |read: Range<u64>| {
            let plan = reads.read(read.clone());
            plan.until - read.end + plan.ahead.iter().map(|range| range.end - range.start).sum::<u64>()
        };
        pieces.map(beyond).sum()
    }

    #[test]
    fn a_stream_keeps_its_window_full_and_requests_each_byte_once_although_reads_are_reordered() {
        let mut reads = FileReads::new(SIZE, Payoff::default(), false);
        let (mut requested, mut requests) = (MIB, 0);
        for at in (0..16).chain((16..1000).map(|at| at ^ 7)).map(|at| at * MIB) {
            for range in reads.read(at..SIZE.min(at + MIB)).ahead {
                assert_eq!(range.start, requested);
                (requested, requests) = (range.end, requests + 1);
            }
            assert!(at < 16 * MIB || requested >= SIZE.min(at + MAX_WINDOW - RANGE_BYTES), "{requested} at {at}");
        }
        assert!(requested == SIZE && requests < 230 && reads.payoff().wasted == 0, "{requests} requests");
    }

    #[test]
    fn a_stream_of_small_reads_is_soon_led_by_what_a_fast_line_holds() {
        // What is under way on a line of 2 Gbit/s at 100 ms.
        const LINE_BYTES: u64 = 25_000_000;
        let mut reads = FileReads::new(SIZE, Payoff::default(), false);
        read_run(&mut reads, 0..5 * MIB);
        for at in 5..200 {
            assert!(reads.requested - reads.position >= LINE_BYTES, "at {at} MiB");
            read_run(&mut reads, at * MIB..(at + 1) * MIB);
        }
    }

    #[test]
    fn a_stream_whose_first_reads_are_swapped_is_still_a_stream() {
        let mut reads = FileReads::new(SIZE, Payoff::default(), false);
        let requested = [1, 0, 2, 3].map(|piece| read_run(&mut reads, piece << 18..(piece + 1) << 18));
        assert!(requested.iter().sum::<u64>() >= 6 * MIB, "{requested:?}");
    }

    #[test]
    fn a_header_fetches_little_and_samples_nothing() {
        let mut reads = FileReads::new(SIZE, Payoff::default(), false);
        assert_eq!(read_run(&mut reads, 0..4096), 7 * 4096);
        for at in [500, 20, 900, 300] {
            assert_eq!(read_run(&mut reads, at * MIB..at * MIB + (256 << 10)), 0);
        }
    }

    #[test]
    fn readers_that_stop_early_make_the_next_ones_back_off() {
        let mut payoff = Payoff::default();
        let prefetched = [(); 3].map(|()| {
            let mut reads = FileReads::new(SIZE, payoff, false);
            let bytes = read_run(&mut reads, 0..MIB);
            payoff.add(reads.payoff());
            bytes
        });
        assert!(prefetched[0] > 4 * MIB && prefetched[1..] == [0, 0], "{prefetched:?}");
    }

    #[test]
    fn a_reader_that_has_picked_a_quarter_of_a_file_gets_the_rest() {
        let mut reads = FileReads::new(100 * MIB, Payoff::default(), false);
        let prefetched: Vec<_> =
            (1..=30).map(|n| n * 37 % 100 * MIB).map(|at| read_run(&mut reads, at..at + MIB)).collect();
        assert_eq!((prefetched[24], prefetched.iter().sum::<u64>()), (100 * MIB, 100 * MIB));
    }

    #[test]
    fn page_faults_get_the_rest_only_after_two_thirds_of_a_file() {
        for is_priced in [false, true] {
            let mut reads = FileReads::new(128 * MIB, Payoff::default(), is_priced);
            let mut faults = (1..512).map(|n| n * 197 % 512 * FAULT_BYTES);
            assert_eq!(faults.position(|at| read_run(&mut reads, at..at + FAULT_BYTES) > 0), Some(341));
        }
    }

    #[test]
    fn the_touches_of_a_loader_count_once_it_streams() {
        let mut reads = FileReads::new(128 * MIB, Payoff::default(), false);
        for at in (1..=120).map(|n| n * 37 % 128 * MIB) {
            assert_eq!(read_run(&mut reads, at..at + FAULT_BYTES), 0);
        }
        assert_eq!(read_run(&mut reads, 0..SHORT_RUN), 128 * MIB);
    }

    #[test]
    fn a_stream_is_led_again_after_the_request_for_its_whole_file_has_failed() {
        let mut reads = FileReads::new(SIZE, Payoff::default(), false);
        reads.request_all(0);
        assert_eq!(read_run(&mut reads, 0..MIB), 0);
        reads.request_failed();
        assert!(read_run(&mut reads, MIB..2 * MIB) > 8 * MIB);
    }

    #[test]
    fn at_a_price_a_header_fetches_its_own_size_and_the_rest_takes_half_of_the_file() {
        assert_eq!(read_run(&mut FileReads::new(SIZE, Payoff::default(), true), 0..4096), 4096);
        let mut reads = FileReads::new(100 * MIB, Payoff::default(), true);
        let first_prefetch = (1..=60).map(|n| n * 37 % 100 * MIB).position(|at| read_run(&mut reads, at..at + MIB) > 0);
        assert_eq!(first_prefetch, Some(49));
    }

    proptest! {
        #[test]
        fn prefetching_stays_within_the_multiple(
            runs in prop::collection::vec((0..900_u64, 1..40 * MIB), 1..6),
            is_priced in any::<bool>(),
        ) {
            let mut reads = FileReads::new(SIZE, Payoff::default(), is_priced);
            for (at, length) in runs {
                read_run(&mut reads, at * MIB..at * MIB + length);
                let Payoff { read, wasted } = reads.payoff();
                prop_assert!(wasted <= multiple(is_priced) * read);
            }
        }
    }
}
