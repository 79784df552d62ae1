//! Counts reads, and hands a mount's counts to the agent through files in its data directory.
//!
//! Files are used instead of messages because they outlast both processes. Each file has a unique name and is never
//! changed. While the agent is down, a running mount writes one file and keeps further counts in memory.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::SystemTime;
use std::{fs, io};

use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::usage::{CacheCounts, Consumer, Counts};
use serde::{Deserialize, Serialize};

/// The spool directory, in the agent's data directory.
const FOLDER: &str = "usage";
/// The extension of complete files.
const EXTENSION: &str = "json";

/// A mount's usage counters. Counting allocates nothing, and waits for no I/O.
#[derive(Debug, Default)]
pub struct Counter {
    bytes_read: AtomicU64,
    opens: AtomicU64,
    is_used: AtomicBool,
    /// What a cache has done for these readers, and has not counted itself.
    cache: Mutex<CacheCounts>,
}

/// The contents of a spooled file. A mount of an earlier release writes no counts of the cache.
#[derive(Serialize, Deserialize)]
struct Spooled(SystemTime, Consumer, Counts, #[serde(default)] Option<CacheCounts>);

impl Counter {
    /// Adds opens and bytes read. The mount counts as used even if both numbers are zero.
    pub fn add(&self, opens: u64, bytes_read: u64) {
        self.opens.fetch_add(opens, Ordering::Relaxed);
        self.bytes_read.fetch_add(bytes_read, Ordering::Relaxed);
        self.is_used.store(true, Ordering::Release);
    }

    /// Like [`Self::add`], for reads through a cache.
    pub fn add_served(&self, opens: u64, bytes_read: u64) {
        self.add_cache(CacheCounts { served_bytes: bytes_read, ..CacheCounts::default() });
        self.add(opens, bytes_read);
    }

    /// Like [`Self::add_served`], for cached files that were opened without asking the cache.
    pub fn add_hits(&self, opens: u64, bytes_read: u64) {
        self.add_cache(CacheCounts { hits: opens, served_bytes: bytes_read, ..CacheCounts::default() });
        self.add(opens, bytes_read);
    }

    /// Adds counts of the cache, which are no use of the dataset.
    pub fn add_cache(&self, counts: CacheCounts) {
        *self.cache.locked() += counts;
    }

    /// Returns the counts of the cache and resets them, or `None` if all are zero.
    pub fn take_cache(&self) -> Option<CacheCounts> {
        Some(std::mem::take(&mut *self.cache.locked())).filter(|counts| *counts != CacheCounts::default())
    }

    /// Returns the counts and resets them, or `None` if the mount has not been used since the last call.
    pub fn take(&self) -> Option<Counts> {
        self.is_used.swap(false, Ordering::Acquire).then(|| Counts {
            bytes_read: self.bytes_read.swap(0, Ordering::Relaxed),
            opens: self.opens.swap(0, Ordering::Relaxed),
        })
    }
}

/// Writes a mount's counts to the spool directory. Its calls block.
pub(crate) struct Spool {
    folder: PathBuf,
    consumer: Consumer,
    counter: Arc<Counter>,
    last_file: Mutex<Option<PathBuf>>,
}

impl Spool {
    pub(crate) fn new(data_dir: &Path, consumer: Consumer, counter: Arc<Counter>) -> Self {
        Self { folder: data_dir.join(FOLDER), consumer, counter, last_file: Mutex::default() }
    }

    /// Writes the new counts, if the agent has collected the previous ones.
    pub(crate) fn write_if_collected(&self) {
        let last_file = self.last_file.locked().clone();
        if !last_file.is_some_and(|path| path.exists()) {
            self.write();
        }
    }

    /// Writes the new counts. After a failure they stay in the counter.
    pub(crate) fn write(&self) {
        let mut last_file = self.last_file.locked();
        let Some(counts) = self.counter.take() else { return };
        let cache = self.counter.take_cache();
        let now = SystemTime::now();
        let nanos = now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_nanos();
        let partial = self.folder.join(format!("{}-{nanos:x}", std::process::id()));
        let complete = partial.with_extension(EXTENSION);
        let write = || -> io::Result<()> {
            fs::create_dir_all(&self.folder)?;
            fs::write(&partial, serde_json::to_vec(&Spooled(now, self.consumer.clone(), counts, cache))?)?;
            fs::rename(&partial, &complete)
        };
        match write() {
            Ok(()) => *last_file = Some(complete),
            Err(error) => {
                tracing::debug!(%error, "cannot pass on the mount's usage yet");
                let _ = fs::remove_file(&partial);
                self.counter.add_cache(cache.unwrap_or_default());
                self.counter.add(counts.opens, counts.bytes_read);
            }
        }
    }
}

/// Passes the name, time and contents of each spooled file to `store`, and then deletes the file. Blocks.
///
/// # Errors
/// The first error of `store`. The next call passes that file again, and also any file that could not be deleted.
pub fn collect<E>(
    data_dir: &Path,
    mut store: impl FnMut(&str, SystemTime, Consumer, Counts, Option<CacheCounts>) -> Result<(), E>,
) -> Result<(), E> {
    let files = fs::read_dir(data_dir.join(FOLDER)).into_iter().flatten().flatten();
    for file in files.filter(|file| file.path().extension().is_some_and(|found| found == EXTENSION)) {
        let Ok(json) = fs::read(file.path()) else {
            continue;
        };
        // A power failure can leave an empty file, so a file that does not parse is only deleted.
        if let Ok(Spooled(time, consumer, counts, cache)) = serde_json::from_slice(&json) {
            store(&file.file_name().to_string_lossy(), time, consumer, counts, cache)?;
        }
        let _ = fs::remove_file(file.path());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_of_this_release_and_of_earlier_ones_are_collected() {
        let folder = tempfile::tempdir().unwrap();
        let counter = Arc::new(Counter::default());
        counter.add_served(1, 10);
        counter.add_hits(1, 10);
        Spool::new(folder.path(), Consumer::default(), counter).write();
        let read = |opens: u64| Counts { bytes_read: 10 * opens, opens };
        let earlier = serde_json::to_vec(&(SystemTime::now(), Consumer::default(), read(1))).unwrap();
        fs::write(folder.path().join("usage/earlier.json"), earlier).unwrap();

        let mut found = Vec::new();
        let store = |_: &str, _, _, counts: Counts, cache: Option<CacheCounts>| {
            found.push((counts, cache));
            Ok::<_, ()>(())
        };
        collect(folder.path(), store).unwrap();
        found.sort_by_key(|(counts, _)| counts.opens);
        let cache = CacheCounts { hits: 1, served_bytes: 20, ..CacheCounts::default() };
        assert_eq!(found, [(read(1), None), (read(2), Some(cache))]);
    }
}
