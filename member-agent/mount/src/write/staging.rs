//! The size-limited staging area for files awaiting upload.
//!
//! Staged files are unlinked, so they vanish with the process. In-flight multipart uploads are recorded in named files,
//! so a successor can abort them after a crash.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};

use fluvial_base::helpers::poison::Locked as _;
use nix::libc;
use serde::{Deserialize, Serialize};

use crate::write::backend::errno;

/// An in-flight multipart upload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unfinished {
    /// The write target's index within the mount.
    #[serde(rename = "home")]
    pub target: usize,
    /// The path of the file being uploaded.
    pub path: String,
    /// The store's upload id.
    pub upload: String,
}

/// A staged file that may hold data which can be fetched again.
pub trait Evictable: Send + Sync {
    /// Drops some local data that can be fetched again, and returns the number of bytes freed.
    fn evict(&self) -> u64;
}

struct Inner {
    /// The staged files, oldest first.
    files: Mutex<Vec<Weak<dyn Evictable>>>,
    directory: PathBuf,
    most: u64,
    used: AtomicU64,
    next: AtomicU64,
}

/// The staging area. Clones share state.
#[derive(Clone)]
pub struct Staging(Arc<Inner>);

/// The on-disk record of an upload, deleted on drop.
pub struct UploadRecord(PathBuf);

impl Drop for UploadRecord {
    fn drop(&mut self) {
        // A leftover record only causes a harmless abort of a finished upload.
        let _ = fs::remove_file(&self.0);
    }
}

impl Staging {
    /// Opens and empties the mount's private directory, returning the unfinished uploads recorded there.
    pub fn open(directory: &Path, most: u64) -> io::Result<(Self, Vec<Unfinished>)> {
        create_private_directory(directory)?;
        let mut unfinished = Vec::new();
        for entry in fs::read_dir(directory)? {
            let path = entry?.path();
            // Skip partially written records: no part had been uploaded yet.
            if let Ok(upload) = serde_json::from_slice(&fs::read(&path)?) {
                unfinished.push(upload);
            }
            fs::remove_file(&path)?;
        }
        let used = AtomicU64::new(0);
        let next = AtomicU64::new(1);
        Ok((
            Self(Arc::new(Inner { files: Mutex::default(), directory: directory.to_owned(), most, used, next })),
            unfinished,
        ))
    }

    /// Recreates the directory: unmounting removes it, but files that are still open need it.
    fn make_directory(&self) -> io::Result<()> {
        create_private_directory(&self.0.directory)
    }

    /// Creates an unlinked temporary file.
    pub fn file(&self) -> io::Result<File> {
        self.make_directory()?;
        let path = self.0.directory.join(self.number().to_string());
        let file = File::options().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
        fs::remove_file(&path)?;
        Ok(file)
    }

    /// Returns a unique number.
    pub fn number(&self) -> u64 {
        self.0.next.fetch_add(1, Ordering::Relaxed)
    }

    /// Makes a file's data a candidate for eviction.
    pub fn register(&self, file: &Arc<dyn Evictable>) {
        let mut files = self.0.files.locked();
        files.retain(|file| file.strong_count() > 0);
        files.push(Arc::downgrade(file));
    }

    /// Drops some data that can be fetched again, and returns whether there was any. The caller must not hold the lock
    /// of any file's state.
    pub fn evict(&self) -> bool {
        let files = self.0.files.locked().clone();
        let freed = files.iter().filter_map(Weak::upgrade).map(|file| file.evict()).find(|bytes| *bytes > 0);
        freed.inspect(|bytes| self.release(*bytes)).is_some()
    }

    /// Reserves `bytes` in the staging area, [evicting](Self::evict) data that can be fetched again if necessary.
    ///
    /// # Errors
    /// `ENOSPC` if the limit would be exceeded.
    pub fn take(&self, bytes: u64) -> io::Result<()> {
        let fits = |used: u64| used.checked_add(bytes).filter(|used| *used <= self.0.most);
        let reserve = || self.0.used.try_update(Ordering::AcqRel, Ordering::Acquire, fits).is_ok();
        while !reserve() {
            if !self.evict() {
                // Another thread may have released space while this one searched for data to evict.
                return if reserve() { Ok(()) } else { Err(errno(libc::ENOSPC)) };
            }
        }
        Ok(())
    }

    /// Releases reserved space.
    pub fn release(&self, bytes: u64) {
        self.0.used.fetch_sub(bytes, Ordering::AcqRel);
    }

    #[cfg(test)]
    fn used(&self) -> u64 {
        self.0.used.load(Ordering::Acquire)
    }

    /// Records an in-flight upload.
    pub fn record_upload(&self, upload: &Unfinished) -> io::Result<UploadRecord> {
        self.make_directory()?;
        let path = self.0.directory.join(format!("{}.upload", self.number()));
        fs::write(&path, serde_json::to_vec(upload)?)?;
        Ok(UploadRecord(path))
    }
}

/// Creates the staging directory, accessible only to its owner, unless it exists.
fn create_private_directory(directory: &Path) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(directory)
}

#[cfg(test)]
mod tests {
    use super::*;

    // Promise: writable-mounts/staging-limit
    #[test]
    fn reservations_respect_the_limit() {
        let folder = tempfile::tempdir().unwrap();
        let (staging, _) = Staging::open(folder.path(), 100).unwrap();
        staging.take(60).unwrap();
        assert_eq!(staging.take(41).unwrap_err().raw_os_error(), Some(libc::ENOSPC));
        assert_eq!(staging.take(u64::MAX).unwrap_err().raw_os_error(), Some(libc::ENOSPC));
        staging.release(20);
        staging.take(41).unwrap();
        assert_eq!(staging.used(), 81);
    }

    #[test]
    fn recovery_finds_only_unfinished_uploads() {
        let folder = tempfile::tempdir().unwrap();
        let (staging, _) = Staging::open(folder.path(), 100).unwrap();
        let upload = |upload: &str| Unfinished { target: 1, path: "a/b".into(), upload: upload.into() };
        drop(staging.record_upload(&upload("finished")).unwrap());
        std::mem::forget(staging.record_upload(&upload("killed")).unwrap());
        let _file = staging.file().unwrap();
        fs::write(folder.path().join("9.upload"), "{\"home\": 1, \"pa").unwrap();

        let (_, unfinished) = Staging::open(folder.path(), 100).unwrap();

        assert_eq!(unfinished, [upload("killed")]);
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0);
    }
}
