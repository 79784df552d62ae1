//! Lets the first scan of a bucket take the metadata of its objects from a sync that reads them anyway.
//!
//! The scan announces its listing, on which the hub starts a sync that waits. The scan then follows that sync's journal, and
//! asks the store only for what does not appear there in time. A record counts only if it is of the listed revision, so the
//! manifest is the same either way.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use fluvial_base::manifest::Totals;
use fluvial_base::transfer::DEFAULT_PART_SIZE;
use tokio::sync::SetOnce;
use tokio::time::{Instant, sleep, timeout};

use crate::backend::Detail;
use crate::backend::local::blocking;
use crate::listing::Listed;
use crate::{Journal, TransferError};

/// Fewer objects are asked about in a round trip or two.
const FEWEST_OBJECTS: u64 = 500;
/// How long the hub has to start a sync before the scan asks about its first page of objects.
const START_LIMIT: Duration = Duration::from_millis(250);
/// How long the scan waits for a sync that stands still, besides the time for its listings.
const PATIENCE: Duration = Duration::from_secs(3);
/// The scan goes ahead of a sync that takes longer than this for each object.
const TIME_PER_OBJECT: Duration = Duration::from_millis(10);
const POLL_INTERVAL: Duration = Duration::from_millis(25);
/// A sync goes in path order, so a poll ends after this many objects without a record.
const MOST_MISSES: usize = 32;

/// An agent's running first scans, by the uid of their dataset.
#[derive(Default)]
pub struct FirstScans(Mutex<HashMap<String, Weak<FirstScan>>>);

impl FirstScans {
    /// Registers a scan until the result is dropped.
    pub fn begin(&self, dataset: &str) -> Arc<FirstScan> {
        let (mut scans, scan) = (self.0.lock().unwrap_or_else(PoisonError::into_inner), Arc::default());
        scans.retain(|_, scan| scan.strong_count() > 0);
        scans.insert(dataset.to_owned(), Arc::downgrade(&scan));
        scan
    }

    /// Tells the dataset's scan, if there is one, of a job that copies its sources. It follows the first such job.
    pub fn offer(&self, dataset: &str, journal: &Journal, job: &str) {
        if let Some(scan) = self.0.lock().unwrap_or_else(PoisonError::into_inner).get(dataset).and_then(Weak::upgrade) {
            let _ = scan.sync.set((journal.clone(), job.to_owned()));
        }
    }
}

/// What a first scan and a sync know of each other.
#[derive(Default)]
pub struct FirstScan {
    /// The totals of the listing, and how long it took.
    listed: SetOnce<(Totals, Duration)>,
    /// The sync's journal and job.
    sync: SetOnce<(Journal, String)>,
    /// Until when the scan waits for the sync. Each object that arrives moves it on.
    deadline: tokio::sync::Mutex<Option<Instant>>,
}

impl std::fmt::Debug for FirstScan {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FirstScan").field("listed", &self.listed.get()).finish_non_exhaustive()
    }
}

impl FirstScan {
    /// Returns if and when the scan has listed many objects that it would have to ask about.
    pub async fn listed(&self) -> Totals {
        self.listed.wait().await.0
    }

    /// Announces a listing that took `time`, and gives a sync a moment to begin.
    pub(crate) async fn announce(&self, totals: Totals, time: Duration) {
        if totals.files >= FEWEST_OBJECTS && self.listed.set((totals, time)).is_ok() {
            let _ = timeout(START_LIMIT, self.sync.wait()).await;
        }
    }

    /// Divides listed rows into those that the sync has described, with their revisions for tags, and the others.
    pub(crate) async fn take(&self, rows: Vec<Listed>) -> Result<(Vec<Listed>, Vec<Listed>), TransferError> {
        let (Some(sync), Some((_, listing_time))) = (self.sync.get(), self.listed.get()) else {
            return Ok((Vec::new(), rows));
        };
        let (patience, mut deadline) = (PATIENCE + 3 * *listing_time, self.deadline.lock().await);
        let deadline = deadline.get_or_insert_with(|| Instant::now() + patience);
        let (mut awaited, mut others): (Vec<_>, Vec<_>) =
            rows.into_iter().partition(|row| !row.entry.is_directory() && row.size() <= DEFAULT_PART_SIZE);
        let mut described = Vec::new();
        loop {
            let ((journal, job), is_last) = (sync.clone(), Instant::now() >= *deadline);
            let most_misses = if is_last { usize::MAX } else { MOST_MISSES };
            let (found, missing) = blocking(move || look_up(&journal, &job, awaited, most_misses)).await?;
            if !found.is_empty() {
                let now = Instant::now();
                *deadline = (now.max(*deadline) + TIME_PER_OBJECT * found.len() as u32).min(now + patience);
            }
            described.extend(found);
            if is_last || missing.is_empty() {
                others.extend(missing);
                return Ok((described, others));
            }
            awaited = missing;
            sleep(POLL_INTERVAL).await;
        }
    }
}

fn look_up(
    journal: &Journal,
    job: &str,
    rows: Vec<Listed>,
    most_misses: usize,
) -> Result<(Vec<Listed>, Vec<Listed>), TransferError> {
    let (mut found, mut missing) = (Vec::new(), Vec::new());
    for row in rows {
        let done = if missing.len() < most_misses { journal.done_file(job, &row.path)? } else { None };
        match done.filter(|done| done.source_tag == row.revision(Detail::Tags)) {
            Some(done) => found.push(Listed { entry: done.entry.without_digest(), tag: done.source_tag, ..row }),
            None => missing.push(row),
        }
    }
    Ok((found, missing))
}

#[cfg(test)]
mod tests {
    use fluvial_base::manifest::{Entry, File, RelativePath};

    use super::*;
    use crate::backend::Tag;
    use crate::journal::{Done, DoneFile};

    fn listed(name: &str, uploaded: i64) -> Listed {
        let entry = Entry::File(File { size: 1, mtime_ns: uploaded, mode: 0o644, digest: None });
        Listed { path: RelativePath::parse(name).unwrap(), entry, tag: Tag("etag-1".into()), mount: 0 }
    }

    #[tokio::test(start_paused = true)]
    async fn a_scan_takes_records_of_the_listed_revision_and_waits_only_once_for_a_sync_that_stands_still() {
        let (folder, scans) = (tempfile::tempdir().unwrap(), FirstScans::default());
        let (journal, scan) = (Journal::open(folder.path().join("journal")).unwrap(), scans.begin("d"));
        scans.offer("d", &journal, "job");
        scan.announce(Totals { files: FEWEST_OBJECTS, dirs: 0, bytes: 0 }, Duration::ZERO).await;
        let link = Entry::Symlink { target: "x".into() };
        let sync = async {
            sleep(Duration::from_secs(1)).await;
            let done = [listed("link", 1), listed("replaced", 2)].map(|row| {
                let source_tag = row.revision(Detail::Tags);
                Done::File(DoneFile { path: row.path, entry: link.clone(), source_tag, target_tag: row.tag })
            });
            journal.record("job", &done).unwrap();
        };
        let rows = ["link", "replaced", "stuck"].map(|name| listed(name, 1));
        let (described, others) = tokio::join!(scan.take(rows.to_vec()), sync).0.unwrap();
        assert_eq!(described, [Listed { entry: link, tag: Tag("etag-1@1".into()), ..listed("link", 1) }]);
        assert_eq!(others, rows[1..]);
        let began = Instant::now();
        assert_eq!(scan.take(others).await.unwrap().1, rows[1..]);
        assert_eq!(began.elapsed(), Duration::ZERO);
    }
}
