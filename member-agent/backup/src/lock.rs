//! restic locks: encrypted files in `locks/`, renewed every few minutes.
//!
//! Adding data takes a shared lock; deleting takes an exclusive one. The protocol and timings are restic's
//! (`doc/design.rst`, "Locks"): check, write the lock, wait briefly, check again.
//!
//! Invariant: a lock is held only as long as its file exists, since others may remove it while this machine sleeps. So
//! whatever relies on the lock calls [`Held::confirm`] first, and a lock that is gone is never renewed.
//!
//! `rustic_core` takes no locks itself.

mod holder;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Condvar, LazyLock, Mutex, Weak};
use std::thread::JoinHandle;
use std::time::{Duration, Instant, SystemTime};

use fluvial_base::helpers::poison::{IgnorePoison as _, Locked as _};
use jiff::Timestamp;

use self::holder::Holder;
use crate::BackupError;
use crate::cipher::{Cipher, file_name};
use crate::files::{Files, Folder, RepositoryPath};
use crate::stop::Stop;

/// Lock renewal interval, by the wall clock.
const RENEW: Duration = Duration::from_mins(5);
/// How often the renewer reads the wall clock. Timers stand still while a machine sleeps.
const POLL: Duration = Duration::from_secs(10);
/// Delay between writing a lock and rechecking.
const RECHECK_DELAY: Duration = Duration::from_millis(200);

/// The locks held by this process.
static HELD: LazyLock<Mutex<BTreeSet<String>>> = LazyLock::new(Mutex::default);
/// For each repository, when this process first saw each of its present locks.
static FIRST_SEEN: LazyLock<Mutex<BTreeMap<String, BTreeMap<String, Instant>>>> = LazyLock::new(Mutex::default);

/// A lock that is held, and renewed, until it is dropped.
pub(crate) struct Lock {
    held: Arc<Held>,
    renewer: Option<JoinHandle<()>>,
}

/// What a lock shares with its renewer and with the work that relies on it.
pub(crate) struct Held {
    files: Arc<Files>,
    cipher: Cipher,
    exclusive: bool,
    stop: Stop,
    file: Mutex<LockFile>,
    released: Condvar,
}

/// The current file of a lock.
struct LockFile {
    /// Empty once the lock is released.
    name: String,
    written_at: SystemTime,
}

impl LockFile {
    /// Whether the file must be replaced. It must too if the clock was set back.
    fn is_due(&self) -> bool {
        !self.written_at.elapsed().is_ok_and(|age| age < RENEW)
    }
}

impl Lock {
    /// Takes a shared or an exclusive lock on the repository, and starts a thread that renews it.
    ///
    /// # Errors
    /// [`BackupError::Locked`], if another process holds a conflicting lock, or an error of the repository.
    pub(crate) fn take(files: Arc<Files>, cipher: Cipher, exclusive: bool, stop: Stop) -> Result<Self, BackupError> {
        let file = Mutex::new(LockFile { name: String::new(), written_at: SystemTime::now() });
        let held = Arc::new(Held { files, cipher, exclusive, stop, file, released: Condvar::new() });
        // We have no lock file yet, so there is none to exempt.
        held.check_conflicts("")?;
        let file = held.write()?;
        let name = file.name.clone();
        *held.file.locked() = file;
        let mut lock = Self { held: held.clone(), renewer: None };
        // Another process may have written its lock at the same moment. If so, dropping `lock` removes ours.
        std::thread::sleep(RECHECK_DELAY);
        held.check_conflicts(&name)?;
        let renew = std::thread::Builder::new().name("repository-lock".to_owned()).spawn(move || held.keep_renewed());
        lock.renewer = renew.ok();
        Ok(lock)
    }

    /// A reference that ends with the lock.
    pub(crate) fn held(&self) -> Weak<Held> {
        Arc::downgrade(&self.held)
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        let name = std::mem::take(&mut self.held.file.locked().name);
        self.held.released.notify_all();
        if let Some(renewer) = self.renewer.take() {
            // Release the lock even if the renewer panicked.
            let _ = renewer.join();
        }
        self.held.remove(&name);
    }
}

impl Held {
    /// Checks that the lock's file still exists, and renews it if it is old enough that somebody might soon remove it.
    ///
    /// # Errors
    /// [`BackupError::LockLost`], or an error of the repository.
    pub(crate) fn confirm(&self) -> Result<(), BackupError> {
        let mut file = self.file.locked();
        if file.is_due() { self.renew(&mut file) } else { self.require(&file) }
    }

    /// Fails unless the repository has `file`. It lists the folder, because a file server's client may answer a lookup
    /// from its cache.
    fn require(&self, file: &LockFile) -> Result<(), BackupError> {
        if self.files.list(Folder::Locks)?.iter().any(|(name, _)| *name == file.name) {
            return Ok(());
        }
        Err(BackupError::LockLost { backend: self.files.backend().to_owned() })
    }

    /// Replaces `file` with a new one, provided that both exist at one moment, so that nobody can have come between.
    fn renew(&self, file: &mut LockFile) -> Result<(), BackupError> {
        let mut spare_file = self.write()?;
        std::thread::sleep(RECHECK_DELAY);
        let result = self.require(file).map(|()| std::mem::swap(file, &mut spare_file));
        self.remove(&spare_file.name);
        result
    }

    /// Renews the lock whenever that is due, until it is released. Stops the work if the lock is gone.
    fn keep_renewed(&self) {
        let mut file = self.file.locked();
        while !file.name.is_empty() {
            if file.is_due() {
                match self.renew(&mut file) {
                    Ok(()) => {}
                    Err(error @ BackupError::LockLost { .. }) => return self.stop.fail(error),
                    Err(error) => {
                        tracing::warn!(error = &error as &dyn std::error::Error, "a lock could not be renewed");
                    }
                }
            }
            (file, _) = self.released.wait_timeout(file, POLL).ignore_poison();
        }
    }

    /// Lists the repository's locks, each with the time at which this process first saw it.
    fn watch(&self) -> Result<BTreeMap<String, Instant>, BackupError> {
        let mut listed = self.files.list(Folder::Locks)?;
        // Skip temporary files, and empty files, which interrupted uploads leave behind.
        listed.retain(|(name, size)| *size > 0 && hex::decode(name).is_ok());
        let mut repositories = FIRST_SEEN.locked();
        let first_seen = repositories.entry(self.files.backend().to_owned()).or_default();
        let since = |name: &String| first_seen.get(name).copied().unwrap_or_else(Instant::now);
        *first_seen = listed.iter().map(|(name, _)| (name.clone(), since(name))).collect();
        Ok(first_seen.clone())
    }

    /// Fails if a lock other than ours, `own_lock_name`, conflicts with the one we want. A lock that its holder has
    /// abandoned is removed instead.
    fn check_conflicts(&self, own_lock_name: &str) -> Result<(), BackupError> {
        let backend = || self.files.backend().to_owned();
        for (name, first_seen) in self.watch()?.into_iter().filter(|(name, _)| name != own_lock_name) {
            let encrypted = match self.files.read(RepositoryPath::In(Folder::Locks, &name)) {
                Ok(encrypted) => encrypted,
                // The lock was released after it was listed.
                Err(fluvial_stores::error::TransferError::NotFound { .. }) => continue,
                Err(error) => return Err(error.into()),
            };
            let Some(holder) = self.cipher.decrypt_json::<Holder>(&encrypted) else {
                return Err(BackupError::Damaged { backend: backend(), what: format!("lock {name} cannot be read") });
            };
            let is_held = HELD.locked().contains(&name);
            let conflicts = self.exclusive || holder.exclusive;
            // A lock that is not in the way goes only if its process is seen to have ended, and never for its age.
            let seen_for = if conflicts { first_seen.elapsed() } else { Duration::ZERO };
            if holder.has_abandoned(is_held, Timestamp::now(), seen_for) {
                self.files.remove(RepositoryPath::In(Folder::Locks, &name))?;
            } else if conflicts {
                return Err(BackupError::Locked { backend: backend(), holder: holder.describe() });
            }
        }
        Ok(())
    }

    /// Writes a lock file with the current time.
    fn write(&self) -> Result<LockFile, BackupError> {
        let written_at = SystemTime::now();
        let encrypted = self.cipher.encrypt_json(&Holder::own(self.exclusive), None);
        let name = file_name(&encrypted);
        // Register before writing, so that other tasks in this process do not consider the lock abandoned.
        HELD.locked().insert(name.clone());
        match self.files.write(RepositoryPath::In(Folder::Locks, &name), &[encrypted.into()]) {
            Ok(()) => Ok(LockFile { name, written_at }),
            Err(error) => {
                HELD.locked().remove(&name);
                Err(error.into())
            }
        }
    }

    /// Deletes one of our lock files. A failure is only logged, since the lock then counts as abandoned.
    fn remove(&self, name: &str) {
        if let Err(error) = self.files.remove(RepositoryPath::In(Folder::Locks, name)) {
            tracing::warn!(lock = name, error = &error as &dyn std::error::Error, "a lock could not be removed");
        }
        HELD.locked().remove(name);
    }
}

#[cfg(test)]
mod tests {
    use fluvial_stores::access::location::Location;
    use tokio_util::sync::CancellationToken;

    use super::*;

    #[test]
    fn after_a_sleep_a_lock_is_renewed_only_if_it_still_exists() {
        let directory = tempfile::tempdir().unwrap();
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let location = Location::new(format!("file://{}", directory.path().display()));
        let files = Arc::new(Files::open(&location, runtime.handle().clone()).unwrap());
        let cipher = Cipher::new(&rustic_core::repofile::MasterKey::new()).unwrap();
        let lock = Lock::take(files.clone(), cipher, false, Stop::new(CancellationToken::new())).unwrap();
        let locks = || files.list(Folder::Locks).unwrap();
        let sleep = || lock.held.file.locked().written_at -= Duration::from_mins(60);

        let before = locks();
        sleep();
        lock.held.confirm().unwrap();
        let after = locks();
        assert!(after.len() == 1 && after != before, "{before:?} {after:?}");

        std::fs::remove_file(directory.path().join("locks").join(&after[0].0)).unwrap();
        sleep();
        assert!(matches!(lock.held.confirm(), Err(BackupError::LockLost { .. })));
        drop(lock);
        assert_eq!(locks(), []);
    }
}
