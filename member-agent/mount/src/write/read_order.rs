//! Keeps consecutive reads of an open file in order.
//!
//! The kernel sends the next readahead request before the previous one is answered. If both were forwarded in parallel,
//! they could arrive out of order like seeks, and a streaming client such as Alluxio's would start a new stream for
//! each. Other reads still run in parallel.

use std::ops::Range;
use std::sync::{Condvar, Mutex};

use fluvial_base::helpers::poison::Locked as _;

/// The reads of one open file that are waiting or running.
#[derive(Default)]
pub(super) struct ReadOrder {
    in_flight: Mutex<Vec<Range<u64>>>,
    finished: Condvar,
}

impl ReadOrder {
    /// Runs `read` for `range`. If a read of the directly preceding bytes is in flight, waits for it first.
    pub(super) fn run<T>(&self, range: Range<u64>, read: impl FnOnce() -> T) -> T {
        let mut in_flight = self.in_flight.locked();
        in_flight.push(range.clone());
        let precedes = |other: &Range<u64>| other.end == range.start && !other.is_empty();
        drop(self.finished.wait_while(in_flight, |ranges| ranges.iter().any(precedes)));

        let result = read();

        let mut in_flight = self.in_flight.locked();
        if let Some(index) = in_flight.iter().position(|other| *other == range) {
            in_flight.swap_remove(index);
        }
        self.finished.notify_all();
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_waits_for_its_predecessor_but_not_for_other_reads() {
        let order = ReadOrder::default();
        let done = Mutex::new(Vec::new());
        let read = |range: Range<u64>| order.run(range.clone(), || done.lock().unwrap().push(range.start));
        std::thread::scope(|scope| {
            order.run(0..10, || {
                let next = scope.spawn(|| read(10..20));
                while order.in_flight.lock().unwrap().len() < 2 && !next.is_finished() {
                    std::thread::yield_now();
                }
                read(50..60);
                read(70..70);
                done.lock().unwrap().push(0);
            });
        });
        assert_eq!(*done.lock().unwrap(), [50, 70, 0, 10]);
        assert!(order.in_flight.lock().unwrap().is_empty());
    }
}
