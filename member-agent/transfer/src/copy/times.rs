//! Measures the steps of a pass over large sources, and how long those sources have stood still. A cutover decides by that.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use fluvial_base::transfer::{LARGE_LISTING, PassTimes};

use super::shared::Shared;
use crate::TransferError;
use crate::backend::objects::Objects;

pub(super) struct Stopwatch {
    began: Instant,
    listing: Duration,
    comparing: Duration,
    writing: Duration,
    /// Whether the sources were listed in full, and are large.
    is_wanted: bool,
}

impl Stopwatch {
    /// For a pass that began to list at `began`, and has just listed all of its `files`, if that is `Some`.
    pub(super) fn after_listing(began: Instant, files: Option<u64>) -> Self {
        let listing = began.elapsed();
        Self { began, listing, comparing: listing, writing: Duration::ZERO, is_wanted: files >= Some(LARGE_LISTING) }
    }

    pub(super) fn planned(&mut self) {
        self.comparing = self.began.elapsed();
    }

    /// Counts the time since `began` as spent on writing.
    pub(super) fn wrote_since(&mut self, began: Instant) {
        self.writing += began.elapsed();
    }

    pub(super) async fn times(&self, shared: &Arc<Shared>) -> Result<Option<PassTimes>, TransferError> {
        if !self.is_wanted {
            return Ok(None);
        }
        let quiet = shared.blocking(quiet_before_listing).await?;
        Ok(Some(PassTimes {
            comparing_seconds: self.comparing.as_secs() + 1,
            writing_seconds: self.writing.as_secs(),
            quiet_seconds: quiet.map(|quiet| (quiet + self.listing / 2).as_secs()),
        }))
    }
}

/// The time from the last upload to the beginning of the listing; `None` if an object was uploaded later, or that is
/// unknown.
fn quiet_before_listing(shared: &Shared) -> Result<Option<Duration>, TransferError> {
    if shared.has_seen_writer.load(Ordering::Relaxed) || shared.job.source_root.is_some() {
        return Ok(None);
    }
    let mut shortest = None;
    for (number, mount) in shared.sources.iter().enumerate() {
        let Some(listed) = Objects::behind(&*mount.backend).and_then(Objects::first_listing_time) else {
            return Ok(None);
        };
        let sql = "SELECT COALESCE(MAX(mtime), 0) FROM entries WHERE mount = ?1";
        let newest: i64 = shared
            .listing
            .with("read listing", |connection| connection.query_row(sql, [number as i64], |row| row.get(0)))?;
        // A listing without times has 0 for each object.
        let (Ok(nanoseconds @ 1..), 1..) = (u64::try_from(listed.as_nanosecond() - i128::from(newest)), newest) else {
            return Ok(None);
        };
        shortest = Some(Duration::from_nanos(nanoseconds).min(shortest.unwrap_or(Duration::MAX)));
    }
    Ok(shortest)
}
