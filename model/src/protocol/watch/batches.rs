//! ⑤ Collects changed paths into batches. Each batch causes a pass and a version, so batches are rate-limited for a
//! source that changes constantly.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::prefixes;

/// When a series of events counts as complete.
#[derive(Clone, Copy)]
struct Wait {
    /// The series is complete after this long without an event.
    quiet: Duration,
    /// The series is also complete this long after its first event, even if events keep coming.
    longest: Duration,
}

/// The wait for further changed paths before a batch is reported.
const BATCH_WAIT: Wait = Wait { quiet: Duration::from_millis(50), longest: Duration::from_secs(1) };
/// The wait for a file that is being written and has not been closed.
const WRITE_WAIT: Wait = Wait { quiet: Duration::from_millis(500), longest: Duration::from_secs(5) };
/// The wait after [`MANY_REMOVALS`] files were removed. Without it, passes would run in the middle of an `rm -r`, and
/// each would stay below its limit on deletions.
const REMOVAL_WAIT: Wait = Wait { quiet: Duration::from_secs(1), longest: Duration::from_secs(60) };
const MANY_REMOVALS: u64 = 100;
/// The size of a token bucket: after this many batches in a burst, there is one batch per [`SUSTAINED_INTERVAL`].
const BURST: u32 = 60;
const SUSTAINED_INTERVAL: Duration = Duration::from_secs(5);
/// The most changed paths that are stored individually. Beyond that, they are replaced by their common prefixes.
const MAX_PATHS: usize = 2000;

/// The times of the first and the last event of a series.
#[derive(Debug, Clone, Copy)]
struct Span {
    first: Duration,
    last: Duration,
}

impl Span {
    const fn at(time: Duration) -> Self {
        Self { first: time, last: time }
    }
}

/// When a series of events counts as complete, unless another event comes.
fn end(span: Span, wait: Wait) -> Duration {
    (span.last + wait.quiet).min(span.first + wait.longest)
}

/// The paths that have not been reported yet. Times count from any fixed moment.
#[derive(Debug, Default)]
pub struct Batches {
    paths: BTreeSet<String>,
    span: Option<Span>,
    being_written: BTreeMap<String, Span>,
    /// The net number of files that were removed in this batch, and the times of the removals.
    removals: Option<(u64, Span)>,
    /// When the token bucket is full again.
    refilled: Duration,
}

impl Batches {
    /// Notes a change. `is_unfinished` says that the file may still be open for writing.
    pub fn add(&mut self, path: String, is_unfinished: bool, now: Duration) {
        if is_unfinished && self.being_written.len() < MAX_PATHS {
            self.being_written.entry(path).or_insert(Span::at(now)).last = now;
            return;
        }
        self.being_written.remove(&path);
        self.paths.insert(path);
        self.span.get_or_insert(Span::at(now)).last = now;
        if self.paths.len() > MAX_PATHS {
            self.paths = prefixes::bounded(self.paths.iter().map(String::as_str)).into_iter().collect();
        }
    }

    /// Updates the net number of removed files, by which a mass removal is detected. A removal adds one, and a creation
    /// (`is_removed` is false) subtracts one.
    pub fn count(&mut self, is_removed: bool, now: Duration) {
        self.removals = match (self.removals, is_removed) {
            (None, true) => Some((1, Span::at(now))),
            (Some((files, span)), true) => Some((files + 1, Span { last: now, ..span })),
            (Some((files @ 2.., span)), false) => Some((files - 1, span)),
            (_, false) => None,
        };
    }

    /// The time at which the next batch is complete, unless more paths come. `None` if no change is pending.
    pub fn due(&self) -> Option<Duration> {
        let written = self.being_written.values().map(|span| end(*span, WRITE_WAIT));
        let earliest = written.chain(self.span.map(|span| end(span, BATCH_WAIT))).min()?;
        // After many removals, the batch waits for the removals to end.
        let removals = self.removals.filter(|(files, _)| *files >= MANY_REMOVALS);
        let earliest = removals.map_or(earliest, |(_, span)| earliest.max(end(span, REMOVAL_WAIT)));
        // The batch also waits until the token bucket has a token.
        Some(earliest.max(self.refilled.saturating_sub(SUSTAINED_INTERVAL * BURST)))
    }

    /// Removes the batch that is due at `now` and returns its prefixes. Returns `None` if no batch is due yet.
    pub fn take(&mut self, now: Duration) -> Option<Vec<String>> {
        if self.due()? > now {
            return None;
        }
        let mut paths = std::mem::take(&mut self.paths);
        // A file that is still being written joins the batch only if its own wait is almost over.
        self.being_written.retain(|path, span| {
            let waits = end(*span, WRITE_WAIT) > now + BATCH_WAIT.quiet;
            if !waits {
                paths.insert(path.clone());
            }
            waits
        });
        self.span = None;
        self.removals = None;
        // Take a token from the bucket that limits the rate of batches.
        self.refilled = self.refilled.max(now) + SUSTAINED_INTERVAL;
        Some(prefixes::bounded(paths.iter().map(String::as_str)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_closed_file_is_reported_at_once_and_an_open_one_when_it_rests() {
        let mut batches = Batches::default();
        let at = Duration::from_millis;
        [("open", true), ("closed", true), ("closed", false)]
            .into_iter()
            .for_each(|(path, is_unfinished)| batches.add(path.into(), is_unfinished, at(0)));
        let taken = [49, 50, 499, 500].map(|time| batches.take(at(time)).unwrap_or_default().join(" "));
        assert_eq!(taken, ["", "closed", "", "open"]);
        assert_eq!(batches.due(), None);
    }

    #[test]
    fn a_long_removal_is_one_batch_unless_new_files_make_up_for_it() {
        for (is_replaced, milliseconds, due) in [(false, 9000, 10), (false, 90_000, 60), (true, 9000, 1)] {
            let mut batches = Batches::default();
            for now in (0..=milliseconds).step_by(5).map(Duration::from_millis) {
                batches.add("file".into(), false, now);
                batches.count(true, now);
                if is_replaced {
                    batches.count(false, now);
                }
            }
            assert_eq!(batches.due(), Some(Duration::from_secs(due)));
        }
    }

    #[test]
    fn a_source_that_never_rests_is_reported_every_five_seconds() {
        for is_unfinished in [false, true] {
            let mut batches = Batches::default();
            let reported = (0..6000).map(|step| Duration::from_millis(step * 100)).filter(|now| {
                let batch = batches.take(*now);
                batches.add("log".into(), is_unfinished, *now);
                batch.is_some() && now.as_secs() >= 100
            });
            assert_eq!(reported.count(), 100);
        }
    }
}
