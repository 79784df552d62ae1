//! Saves data on disk that has been read from a server and is waiting for the target, so that a restarted agent need
//! not download it again.
//!
//! A spool file is named after the version and range that it holds, and ends with a digest of its data. It is not
//! synced, so the digest detects damage from a power failure. If the disk is full, the data is simply downloaded again.

use std::fs::{self, DirBuilder};
use std::io::{self, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Mutex;
use std::time::Duration;

use bytes::Bytes;
use fluvial_base::helpers::poison::Locked as _;
use fluvial_stores::backend::local::blocking;
use tokio::time::{Instant, sleep_until};

use crate::records::journal::Journal;
use crate::records::listing::Listed;

/// Data is spooled only after the target has accepted nothing for this long, so a target that is merely slow causes no
/// disk traffic.
const STALL: Duration = Duration::from_secs(3);

/// One job's directory for downloaded data that a stalled target has not accepted yet. It grows to about the job's
/// memory limit.
pub(crate) struct Spool {
    directory: PathBuf,
    is_used: bool,
    /// Whether an earlier run has left a spool directory.
    has_leftovers: bool,
    /// When the target last accepted a write.
    last_delivery: Mutex<Instant>,
}

impl Spool {
    /// Opens a job's spool. `is_used` is false for sources that cost nothing to read again.
    pub(crate) fn open(journal: &Journal, job: &str, is_used: bool) -> Self {
        let directory = directory(journal, job);
        Self { has_leftovers: is_used && directory.exists(), directory, is_used, last_delivery: Instant::now().into() }
    }

    /// The spool file of a range; `None` if the spool is not used or the row has no version tag.
    fn file(&self, row: &Listed, offset: u64, length: u64) -> Option<PathBuf> {
        let name = || blake3::hash(format!("{}\0{}\0{offset}\0{length}", row.path, row.tag.0).as_bytes()).to_hex();
        (self.is_used && !row.tag.0.is_empty()).then(|| self.directory.join(name().as_str()))
    }

    /// Returns the spool file that an earlier run has left for this range of a file, if there is one.
    pub(crate) fn leftover(&self, row: &Listed, offset: u64, length: u64) -> Option<PathBuf> {
        self.has_leftovers.then(|| self.file(row, offset, length))?.filter(|file| file.exists())
    }

    /// The data that an earlier run spooled for a range, if it is intact.
    pub(crate) async fn read(&self, row: &Listed, offset: u64, length: u64) -> Option<Bytes> {
        let file = self.leftover(row, offset, length)?;
        let read = move || {
            let mut data = Bytes::from(fs::read(file).ok()?);
            let digest = data.split_off(data.len().checked_sub(blake3::OUT_LEN)?);
            (blake3::hash(&data) == digest[..]).then_some(data)
        };
        blocking(move || Ok(read())).await.ok()?
    }

    /// Waits until the target has accepted no write for `STALL`.
    async fn stalled(&self) {
        let mut since = Instant::now();
        loop {
            sleep_until(since + STALL).await;
            let last = *self.last_delivery.locked();
            if last <= since {
                return;
            }
            since = last;
        }
    }

    /// Runs `delivery`, which writes `data` (the range of `row` at `offset`) to the target. If the target stalls
    /// meanwhile, the data is saved on disk until the write succeeds.
    pub(crate) async fn during<T, E>(
        &self,
        (row, offset, data): (&Listed, u64, &Bytes),
        delivery: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        if !self.is_used {
            return delivery.await;
        }
        let mut delivery = pin!(delivery);
        let spool_path = || self.file(row, offset, data.len() as u64);
        let save_to_disk = async || {
            let (Some(file), data) = (spool_path(), data.clone()) else { return };
            if let Ok(Err(error)) = blocking(move || Ok(write(&file, &data))).await {
                tracing::debug!(%error, "cannot spool data that waits for the target");
            }
        };
        let (delivery_result, is_spooled) = tokio::select! {
            biased;
            delivery_result = &mut delivery => (delivery_result, false),
            () = self.stalled() => (tokio::join!(delivery, save_to_disk()).0, true),
        };
        if delivery_result.is_ok() {
            *self.last_delivery.locked() = Instant::now();
            if (is_spooled || self.has_leftovers)
                && let Some(file) = spool_path()
            {
                let _ = blocking(move || Ok(fs::remove_file(file))).await;
            }
        }
        delivery_result
    }
}

/// The directory of a job's spool. All spools are below one directory beside the journal, which users may not read.
fn directory(journal: &Journal, job: &str) -> PathBuf {
    journal.file().with_file_name("spool").join(&blake3::hash(job.as_bytes()).to_hex()[..16])
}

/// Writes a spool file: the data, followed by its digest.
fn write(file: &Path, data: &[u8]) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(file.parent().unwrap_or(file))?;
    // Do not overwrite a complete file that an earlier run left, because it must stay intact until it is delivered.
    if fs::metadata(file).is_ok_and(|old| old.len() == (data.len() + blake3::OUT_LEN) as u64) {
        return Ok(());
    }
    let mut out = fs::File::create(file)?;
    out.write_all(data)?;
    out.write_all(blake3::hash(data).as_bytes())
}

/// Deletes the downloaded data that a job has saved on disk while its target was stalled.
pub fn clear_spool(journal: &Journal, job: &str) {
    // The error is ignored, because most jobs have no spool directory.
    let _ = fs::remove_dir_all(directory(journal, job));
}

#[cfg(test)]
mod tests {
    use fluvial_base::manifest::Entry;
    use fluvial_base::manifest::path::RelativePath;
    use fluvial_stores::backend::Tag;
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_slow_target_causes_no_spooling_and_a_stalled_one_does() {
        let folder = tempfile::tempdir().unwrap();
        let spool = Spool::open(&Journal::open(folder.path().join("journal")).unwrap(), "job", true);
        let row =
            Listed { path: RelativePath::parse("a").unwrap(), entry: Entry::DIRECTORY, tag: Tag("1".into()), mount: 0 };
        let data = Bytes::from("data");
        let deliver = async |seconds: u64, result: Result<(), ()>| {
            let delivery = async {
                sleep(Duration::from_secs(seconds)).await;
                result
            };
            spool.during((&row, seconds, &data), delivery).await
        };
        futures::future::join_all((1..20).map(|part| deliver(2 * part, Ok(())))).await;
        assert!(!spool.directory.exists());
        deliver(10, Err(())).await.unwrap_err();
        assert_eq!(fs::read_dir(&spool.directory).unwrap().count(), 1);
    }
}
