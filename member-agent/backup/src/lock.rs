//! restic locks: encrypted files in `locks/`, renewed every few minutes.
//!
//! Adding data takes a shared lock; deleting takes an exclusive one. The protocol and timings are restic's
//! (`doc/design.rst`, "Locks"): check, write the lock, wait briefly, check again. A lock is stale if it is over half an
//! hour old or names a dead process on this host.

use std::collections::BTreeSet;
use std::sync::{Arc, Condvar, LazyLock, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use fluvial_base::poison::{IgnorePoison as _, Locked as _};
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use crate::BackupError;
use crate::cipher::{Cipher, file_name};
use crate::files::{Files, Folder, RepositoryPath};
use crate::stop::Stop;

/// Lock renewal interval.
const RENEW: Duration = Duration::from_secs(5 * 60);
/// The age at which a lock is stale.
const STALE_AGE: SignedDuration = SignedDuration::from_mins(30);
/// Time without renewal after which work stops, because the lock will soon be stale.
const LOST: Duration = Duration::from_secs(20 * 60);
/// Delay between writing a lock and rechecking.
const RECHECK_DELAY: Duration = Duration::from_millis(200);

/// The locks held by this process. Any other lock with our pid was left by an earlier process.
static HELD: LazyLock<Mutex<BTreeSet<String>>> = LazyLock::new(Mutex::default);

/// A lock file's contents, in restic's format.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Content {
    time: Timestamp,
    exclusive: bool,
    hostname: String,
    #[serde(default)]
    username: String,
    pid: u32,
    #[serde(default)]
    uid: u32,
    #[serde(default)]
    gid: u32,
}

impl Content {
    /// The contents of a new lock that this process takes now.
    fn own(exclusive: bool) -> Self {
        let hostname = hostname();
        let uid = nix::unistd::getuid().as_raw();
        let gid = nix::unistd::getgid().as_raw();
        let username = "fluvial".to_owned();
        Self { time: Timestamp::now(), exclusive, hostname, username, pid: std::process::id(), uid, gid }
    }

    /// Whether the lock in the file `name` is stale: it is too old, or its process on this host has ended.
    fn is_stale(&self, name: &str, now: Timestamp) -> bool {
        if now.duration_since(self.time) > STALE_AGE {
            return true;
        }
        if self.hostname != hostname() {
            return false;
        }
        if self.pid == std::process::id() {
            // A lock with our pid that we do not hold was left by an earlier process.
            return !HELD.locked().contains(name);
        }
        let Ok(pid) = i32::try_from(self.pid) else { return true };
        // Sending no signal only tests whether the process exists.
        nix::sys::signal::kill(nix::unistd::Pid::from_raw(pid), None) == Err(nix::errno::Errno::ESRCH)
    }

    /// Describes the lock's holder for an error message.
    fn holder(&self) -> String {
        let kind = if self.exclusive { "an exclusive" } else { "a shared" };
        format!("process {} of {}, which has held {kind} lock since {}", self.pid, self.hostname, self.time)
    }
}

fn hostname() -> String {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    name.trim().to_owned()
}

/// A lock that is held, and renewed, until it is dropped.
pub(crate) struct Lock {
    shared: Arc<Shared>,
    renewer: Option<JoinHandle<()>>,
}

struct Shared {
    files: Arc<Files>,
    cipher: Cipher,
    exclusive: bool,
    stop: Stop,
    /// The current lock file name; empty once released.
    name: Mutex<String>,
    released: Condvar,
}

impl Lock {
    /// Takes a shared or an exclusive lock on the repository, and starts a thread that renews it.
    ///
    /// # Errors
    /// [`BackupError::Locked`], if another process holds a conflicting lock, or an error of the repository.
    pub(crate) fn take(files: Arc<Files>, cipher: Cipher, exclusive: bool, stop: Stop) -> Result<Self, BackupError> {
        let shared =
            Arc::new(Shared { files, cipher, exclusive, stop, name: Mutex::default(), released: Condvar::new() });
        // We have no lock file yet, so there is none to exempt.
        shared.check_conflicts("")?;
        let name = shared.write()?;
        name.clone_into(&mut shared.name.locked());
        let mut lock = Self { shared: shared.clone(), renewer: None };
        // Another process may have written its lock at the same moment. If so, dropping `lock` removes ours.
        std::thread::sleep(RECHECK_DELAY);
        shared.check_conflicts(&name)?;
        let renew = std::thread::Builder::new().name("repository-lock".to_owned()).spawn(move || shared.renew());
        lock.renewer = renew.ok();
        Ok(lock)
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        let name = std::mem::take(&mut *self.shared.name.locked());
        self.shared.released.notify_all();
        if let Some(renewer) = self.renewer.take() {
            // Release the lock even if the renewer panicked.
            let _ = renewer.join();
        }
        self.shared.remove(&name);
    }
}

impl Shared {
    /// Fails if a lock other than ours, `own_lock_name`, conflicts with the one we want. Removes stale locks.
    fn check_conflicts(&self, own_lock_name: &str) -> Result<(), BackupError> {
        let now = Timestamp::now();
        for (name, size) in self.files.list(Folder::Locks)? {
            // Skip our own lock, temporary files, and empty files, which interrupted uploads leave behind.
            if size == 0 || name == own_lock_name || hex::decode(&name).is_err() {
                continue;
            }
            let encrypted = match self.files.read(RepositoryPath::In(Folder::Locks, &name)) {
                Ok(encrypted) => encrypted,
                // The lock was released after it was listed.
                Err(fluvial_transfer::TransferError::NotFound { .. }) => continue,
                Err(error) => return Err(error.into()),
            };
            let Some(content) = self.cipher.decrypt_json::<Content>(&encrypted) else {
                let what = format!("lock {name} cannot be read");
                return Err(BackupError::Damaged { backend: self.files.backend().to_owned(), what });
            };
            if content.is_stale(&name, now) {
                self.files.remove(RepositoryPath::In(Folder::Locks, &name))?;
            } else if self.exclusive || content.exclusive {
                return Err(BackupError::Locked { backend: self.files.backend().to_owned(), holder: content.holder() });
            }
        }
        Ok(())
    }

    /// Writes a lock file with the current time, and returns its name.
    fn write(&self) -> Result<String, BackupError> {
        let encrypted = self.cipher.encrypt_json(&Content::own(self.exclusive), None);
        let name = file_name(&encrypted);
        // Register before writing, so that other tasks in this process do not consider the lock stale.
        HELD.locked().insert(name.clone());
        match self.files.write(RepositoryPath::In(Folder::Locks, &name), &[encrypted.into()]) {
            Ok(()) => Ok(name),
            Err(error) => {
                HELD.locked().remove(&name);
                Err(error.into())
            }
        }
    }

    /// Deletes one of our lock files. A failure is only logged. An empty `name` means that there is no file.
    fn remove(&self, name: &str) {
        if name.is_empty() {
            return;
        }
        if let Err(error) = self.files.remove(RepositoryPath::In(Folder::Locks, name)) {
            // The lock becomes stale when this process exits, or after half an hour.
            tracing::warn!(lock = name, error = &error as &dyn std::error::Error, "a lock could not be removed");
        }
        HELD.locked().remove(name);
    }

    /// Replaces the lock file periodically until the lock is released. Stops the work if that fails for too long.
    fn renew(&self) {
        let mut renewed_at = Instant::now();
        let mut lock_name = self.name.locked();
        while !lock_name.is_empty() {
            let (guard, wait) = self.released.wait_timeout(lock_name, RENEW).ignore_poison();
            lock_name = guard;
            if lock_name.is_empty() || !wait.timed_out() {
                continue;
            }
            match self.write() {
                Ok(new_name) => {
                    let old_name = std::mem::replace(&mut *lock_name, new_name);
                    self.remove(&old_name);
                    renewed_at = Instant::now();
                }
                Err(error) => {
                    tracing::warn!(error = &error as &dyn std::error::Error, "a lock could not be renewed");
                    if renewed_at.elapsed() > LOST {
                        let minutes = renewed_at.elapsed().as_secs() / 60;
                        self.stop.fail(BackupError::LockLost { backend: self.files.backend().to_owned(), minutes });
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // Promise: backups/locks
    #[test]
    fn a_lock_of_another_machine_is_stale_after_half_an_hour() {
        let lock = Content { hostname: format!("not-{}", hostname()), ..Content::own(true) };
        let is_stale = |minutes| lock.is_stale("lock", lock.time + SignedDuration::from_mins(minutes));
        assert_eq!([0, 29, 31].map(is_stale), [false, false, true]);
    }
}
