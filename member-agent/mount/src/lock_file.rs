//! Lock files that show which mounts have a live process, connected to an agent or not.
//!
//! A mount process locks a file named after its mount until it exits. A restarted agent can therefore tell a dead
//! process from one that has not reconnected yet, and two processes never serve one mount: neither would know the
//! other's file handles.

use std::fs::{File, Metadata, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::time::Instant;

/// The lock file directory, in the agent's data directory.
const FOLDER: &str = "mounts";
/// How long to wait for an exiting process to release the lock.
const WAIT_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause between attempts to take the lock.
const PAUSE: Duration = Duration::from_millis(20);

/// The exclusive lock for serving a mount, released on drop.
#[derive(Debug)]
pub(crate) struct MountLock {
    _locked: File,
}

impl MountLock {
    /// Acquires the lock, waiting for the previous process to exit.
    ///
    /// # Errors
    /// On timeout, or if the file cannot be created.
    pub(crate) async fn take(data_dir: &Path, mount: &str) -> io::Result<Self> {
        std::fs::create_dir_all(data_dir.join(FOLDER))?;
        let path = path(data_dir, mount);
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            let file = OpenOptions::new().create(true).append(true).open(&path)?;
            match file.try_lock() {
                // The lock counts only if the file is still at `path`. If it was unlinked meanwhile, try again.
                Ok(()) if std::fs::metadata(&path).is_ok_and(|at_path| is_same(&at_path, &file)) => {
                    return Ok(Self { _locked: file });
                }
                Ok(()) => {}
                Err(TryLockError::Error(error)) => return Err(error),
                Err(TryLockError::WouldBlock) if Instant::now() >= deadline => {
                    return Err(io::Error::new(io::ErrorKind::AddrInUse, "another process serves it"));
                }
                Err(TryLockError::WouldBlock) => tokio::time::sleep(PAUSE).await,
            }
        }
    }
}

/// Whether `file` is the inode that `at_path` describes.
fn is_same(at_path: &Metadata, file: &File) -> bool {
    file.metadata().is_ok_and(|own| (own.dev(), own.ino()) == (at_path.dev(), at_path.ino()))
}

fn path(data_dir: &Path, mount: &str) -> PathBuf {
    data_dir.join(FOLDER).join(mount)
}

/// Whether a live process serves the mount.
pub fn is_served(data_dir: &Path, mount: &str) -> io::Result<bool> {
    is_locked(&path(data_dir, mount))
}

/// Whether a file is locked. A missing file is not.
pub fn is_locked(file: &Path) -> io::Result<bool> {
    let file = match File::open(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        opened => opened?,
    };
    match file.try_lock_shared() {
        Ok(()) => Ok(false),
        Err(TryLockError::WouldBlock) => Ok(true),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

/// Unlinks the lock file, so that a new mount can reuse the id while the old process still serves open files.
pub fn release(data_dir: &Path, mount: &str) {
    // Best effort: the file may be missing, and other failures surface at the next lock attempt.
    let _ = std::fs::remove_file(path(data_dir, mount));
}

/// Removes stale lock files at agent startup.
pub fn remove_stale(data_dir: &Path) {
    let Ok(names) = std::fs::read_dir(data_dir.join(FOLDER)) else { return };
    for name in names.flatten().filter_map(|entry| entry.file_name().into_string().ok()) {
        if is_served(data_dir, &name).is_ok_and(|served| !served) {
            release(data_dir, &name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn mount_lock_is_exclusive_until_dropped_or_unlinked() {
        let folder = tempfile::tempdir().unwrap();
        let served = || is_served(folder.path(), "a").unwrap();
        assert!(!served());
        let first = MountLock::take(folder.path(), "a").await.unwrap();
        assert!(served() && !is_served(folder.path(), "b").unwrap());
        let refused = MountLock::take(folder.path(), "a").await.unwrap_err();
        assert_eq!(refused.to_string(), "another process serves it");
        drop(first);
        assert!(!served());
        let second = MountLock::take(folder.path(), "a").await.unwrap();
        release(folder.path(), "a");
        assert!(!served());
        let third = MountLock::take(folder.path(), "a").await.unwrap();
        drop(second);
        remove_stale(folder.path());
        assert!(served());
        drop(third);
        remove_stale(folder.path());
        assert_eq!(std::fs::read_dir(folder.path().join(FOLDER)).unwrap().count(), 0);
    }
}
