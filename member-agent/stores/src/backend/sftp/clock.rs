//! Makes times in whole seconds safe to compare.
//!
//! A file that is written twice within a second may keep its size and time, so contents that were read between the
//! writes would count as current for ever. But one second after a modification time was seen, the server's clock has
//! moved past it, however that clock is set. Contents that are read from then on are reliable, because any later write
//! changes the tag.

use std::time::Duration;

use fluvial_base::manifest::Entry;
use jiff::Timestamp;
use tokio::time::Instant;

/// How long to wait until any further write must change a file's time: one second, plus one tick of the server's clock.
const SETTLING_TIME: Duration = Duration::from_millis(1020);
/// How far the server's clock may be off. It is large enough for a wrong time zone.
const MAX_SKEW: Duration = Duration::from_secs(24 * 3600);

/// The instant from which recently written files can be read reliably, because any further write changes their time.
/// `None` if no such file was seen.
#[derive(Default)]
pub(super) struct Settling(Option<Instant>);

impl Settling {
    /// Notes a listed entry. If it is a recently written file, reads must wait until its modification time has settled.
    pub(super) fn saw(&mut self, entry: &Entry) {
        if was_written_within(entry, MAX_SKEW) {
            self.0 = Some(Instant::now() + SETTLING_TIME);
        }
    }

    /// Waits until the modification times of all recently written files that were seen are reliable.
    pub(super) async fn wait(self) {
        if let Some(settled) = self.0 {
            tokio::time::sleep_until(settled).await;
        }
    }
}

/// Whether somebody may be writing a file right now, if the clocks agree.
pub(super) fn is_fresh(entry: &Entry) -> bool {
    was_written_within(entry, SETTLING_TIME * 2)
}

/// Whether `entry` is a file whose modification time is within `distance` of now, in either direction.
fn was_written_within(entry: &Entry, distance: Duration) -> bool {
    matches!(entry, Entry::File(file) if Timestamp::now().as_nanosecond().abs_diff(file.mtime_ns.into()) < distance.as_nanos())
}
