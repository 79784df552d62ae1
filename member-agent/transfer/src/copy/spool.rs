//! Keeps on disk what has been read from a server and waits for the target, so that a restarted agent need not download it again.
//!
//! A file is named after the version and range that it holds, and ends with their digest. It is not synced: one that a power
//! failure has damaged is not used. A full disk only costs the download.

use std::fs::{self, DirBuilder};
use std::io::{self, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;

use crate::Journal;
use crate::backend::local::blocking;
use crate::listing::Listed;

/// A target that takes data within this time causes no disk traffic.
const DELAY: Duration = Duration::from_secs(1);

/// The spool of one job. It holds about as much as the job's memory.
pub(super) struct Spool {
    directory: PathBuf,
    is_used: bool,
    has_leftovers: bool,
}

impl Spool {
    /// `is_used` is false for sources that cost nothing to read again.
    pub(super) fn open(journal: &Journal, job: &str, is_used: bool) -> Self {
        let directory = directory(journal, job);
        Self { has_leftovers: is_used && directory.exists(), directory, is_used }
    }

    /// `None` for a row without a version.
    fn file(&self, row: &Listed, offset: u64, length: u64) -> Option<PathBuf> {
        let name = || blake3::hash(format!("{}\0{}\0{offset}\0{length}", row.path, row.tag.0).as_bytes()).to_hex();
        (self.is_used && !row.tag.0.is_empty()).then(|| self.directory.join(name().as_str()))
    }

    /// The file of a range that an earlier run has left.
    pub(super) fn leftover(&self, row: &Listed, offset: u64, length: u64) -> Option<PathBuf> {
        self.has_leftovers.then(|| self.file(row, offset, length))?.filter(|file| file.exists())
    }

    /// The contents of that file, if it is whole.
    pub(super) async fn read(&self, row: &Listed, offset: u64, length: u64) -> Option<Bytes> {
        let file = self.leftover(row, offset, length)?;
        let read = move || {
            let mut data = Bytes::from(fs::read(file).ok()?);
            let digest = data.split_off(data.len().checked_sub(blake3::OUT_LEN)?);
            (blake3::hash(&data) == digest[..]).then_some(data)
        };
        blocking(move || Ok(read())).await.ok()?
    }

    /// Runs the delivery of a range, and spools the range if that takes long. It stays there if the delivery fails.
    pub(super) async fn during<T, E>(
        &self,
        (row, offset, data): (&Listed, u64, &Bytes),
        delivery: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let mut delivery = pin!(delivery);
        let Some(file) = self.file(row, offset, data.len() as u64) else { return delivery.await };
        let delivered = match tokio::time::timeout(DELAY, &mut delivery).await {
            Ok(delivered) if !self.has_leftovers => return delivered,
            Ok(delivered) => delivered,
            Err(_) => {
                let (file, data) = (file.clone(), data.clone());
                let (delivered, spooled) = tokio::join!(delivery, blocking(move || Ok(write(&file, &data))));
                if let Ok(Err(error)) = spooled {
                    tracing::debug!(%error, "cannot spool data that waits for the target");
                }
                delivered
            }
        };
        if delivered.is_ok() {
            let _ = blocking(move || Ok(fs::remove_file(file))).await;
        }
        delivered
    }
}

/// All spools are in one directory beside the journal, which the agent keeps from users.
fn directory(journal: &Journal, job: &str) -> PathBuf {
    journal.file().with_file_name("spool").join(&blake3::hash(job.as_bytes()).to_hex()[..16])
}

fn write(file: &Path, data: &[u8]) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(file.parent().unwrap_or(file))?;
    // What an earlier run has left stays whole until it is delivered.
    if fs::metadata(file).is_ok_and(|old| old.len() == (data.len() + blake3::OUT_LEN) as u64) {
        return Ok(());
    }
    let mut out = fs::File::create(file)?;
    out.write_all(data)?;
    out.write_all(blake3::hash(data).as_bytes())
}

/// Drops what a job has spooled.
pub fn clear_spool(journal: &Journal, job: &str) {
    // Most jobs have none.
    let _ = fs::remove_dir_all(directory(journal, job));
}
