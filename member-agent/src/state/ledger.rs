//! ④ The ledger: assignments and their reports, persisted before they are acted on or sent.
//!
//! One SQLite file, `ledger.db`, mode 0600 (it may contain [`secrets`]), WAL with `synchronous=FULL`: a completed write
//! survives power loss. A lock file excludes other agents from the directory while any clone of the ledger lives.
//!
//! The full state is also kept in memory ([`state`]), so reads never wait for disk and consumers can fetch just the
//! changes ([`Ledger::changed_since`]).
//!
//! Invariants: a generation never decreases, except in a full sync with a different epoch (a hub restored from backup
//! is authoritative, however old its state); assignments missing from a full sync are unassigned only once it
//! completes; an unassigned entry stays until it is cleaned up; a report is resent until the hub has stored that exact
//! report. Deliberately absent: acting on assignments. [`Ledger::changes`] wakes the reconciler,
//! [`Ledger::report_changes`] the uplink.

mod migrations;
mod rows;
mod secrets;
mod state;
mod types;

use std::collections::HashSet;
use std::fmt;
use std::fs::{File, OpenOptions, TryLockError};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};

use fluvial_base::cache::{DatasetKey, caches_of};
use fluvial_base::helpers::poison::Locked as _;
use fluvial_model::protocol::desired::{Acceptance, Work, accept};
use fluvial_model::protocol::report::{Report, StoredReport};
use fluvial_transfer::records::checked_database::CheckedDatabase;
use jiff::Timestamp;
use tokio::sync::watch;

pub use self::secrets::SecretStorage;
pub use self::types::{Assignment, Error, Position, Secrets};
use state::{Change, LedgerState};
pub use state::{Changed, Entry};

/// The largest ledger that is rebuilt immediately to erase an old secret. Writes wait during a rebuild, so a larger
/// ledger is rebuilt only when it is opened.
const MAX_REBUILT_PAGES: i64 = 256;

/// A report that the hub has not stored yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unsent {
    /// The assignment.
    pub id: String,
    /// Its generation.
    pub generation: u64,
    /// Increases with each report of the same generation.
    pub sequence: u64,
    /// The report as JSON.
    pub report: Vec<u8>,
}

/// Handle to the ledger; clones share state. Writes block on fsync, so use [`Ledger::call`] from async code.
#[derive(Clone)]
pub struct Ledger {
    inner: Arc<Inner>,
}

struct Inner {
    /// Writers keep this locked for the whole disk write.
    connection: Mutex<CheckedDatabase>,
    /// Locked only briefly, and modified only while `connection` is held.
    held: Mutex<LedgerState>,
    changes: watch::Sender<()>,
    report_changes: watch::Sender<()>,
    secrets: SecretStorage,
    /// Kept open for its file lock.
    _lock: File,
}

impl fmt::Debug for Ledger {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ledger").finish_non_exhaustive()
    }
}

impl Ledger {
    /// Opens or creates the ledger of a data directory.
    ///
    /// # Errors
    /// [`Error::Locked`] if another agent has it open; otherwise I/O and decoding errors.
    pub fn open(dir: &Path) -> Result<Self, Error> {
        Self::open_with(dir, &SecretStorage::Disk)
    }

    /// As [`Self::open`], with a choice of where secret values are kept.
    pub fn open_with(dir: &Path, secrets: &SecretStorage) -> Result<Self, Error> {
        let open_private = |name: &str, op: &'static str| {
            let file = dir.join(name);
            OpenOptions::new()
                .create(true)
                .read(true)
                .write(true)
                .truncate(false)
                .mode(0o600)
                .open(&file)
                .map_err(|source| Error::File { op, file: file.display().to_string(), source })
        };
        let lock = open_private("agent.lock", "open lock")?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Err(Error::Locked { dir: dir.display().to_string() }),
            Err(TryLockError::Error(source)) => {
                let file = dir.join("agent.lock").display().to_string();
                return Err(Error::File { op: "lock", file, source });
            }
        }
        // Create the file before SQLite does: the WAL and SHM files inherit its mode.
        drop(open_private("ledger.db", "make")?);
        if let SecretStorage::Memory(Some(file)) = secrets {
            // `file` is absolute, so `open_private` does not put it into `dir`.
            drop(open_private(&file.to_string_lossy(), "make")?);
        }
        let (connection, state) = rows::open(&dir.join("ledger.db"), secrets).map_err(|fault| fault.during("open"))?;
        let inner = Inner {
            connection: Mutex::new(connection),
            held: Mutex::new(state),
            changes: watch::Sender::new(()),
            report_changes: watch::Sender::new(()),
            secrets: secrets.clone(),
            _lock: lock,
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Runs a call on a blocking thread.
    ///
    /// # Errors
    /// The error that `call` returns, or [`Error::Ending`] at shutdown.
    pub async fn call<T: Send + 'static>(
        &self,
        call: impl FnOnce(&Self) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let ledger = self.clone();
        match fluvial_runtime::blocking(move || call(&ledger)).await {
            Ok(result) => result,
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            Err(_) => Err(Error::Ending { op: "use ledger" }),
        }
    }

    /// Notifies whenever an assignment changes.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.inner.changes.subscribe()
    }

    /// Notifies whenever there is a report to send.
    pub fn report_changes(&self) -> watch::Receiver<()> {
        self.inner.report_changes.subscribe()
    }

    fn state(&self) -> MutexGuard<'_, LedgerState> {
        self.inner.held.locked()
    }

    /// Runs `decide` on the current state, persists the changes that it returns, applies them in memory and notifies
    /// subscribers.
    ///
    /// Returns the other value from `decide`. Secrets that are no longer used are erased from the file.
    fn write<T, C: IntoIterator<Item = Change>>(
        &self,
        op: &'static str,
        decide: impl FnOnce(&LedgerState) -> (T, C),
    ) -> Result<T, Error> {
        // A poisoned lock is safe to use: a panic in the middle of a transaction rolls the transaction back.
        let mut connection = self.inner.connection.locked();
        let (answer, changes) = decide(&self.state());
        let changes: Vec<Change> = changes.into_iter().collect();
        if changes.is_empty() {
            return Ok(answer);
        }
        rows::write(&mut connection, &changes, &self.inner.secrets).map_err(|fault| fault.during(op))?;
        let affects_assignment = |change: &Change| matches!(change, Change::Assign(_) | Change::Forget(_));
        let affects_report = |change: &Change| matches!(change, Change::StoreReport(..) | Change::Resend);
        let assignments_changed = changes.iter().any(affects_assignment);
        let reports_changed = changes.iter().any(affects_report);
        let has_unused_secret = {
            let mut state = self.state();
            let dropped_values: HashSet<String> =
                changes.iter().flat_map(|change| dropped_secrets(&state, change)).collect();
            changes.into_iter().for_each(|change| state.apply(change));
            let values_in_use = || state.all().flat_map(|entry| entry.assignment.secrets.0.values());
            dropped_values.iter().any(|value| !values_in_use().any(|used| used == value))
        };
        if assignments_changed {
            self.inner.changes.send_replace(());
        }
        if reports_changed {
            self.inner.report_changes.send_replace(());
        }
        if has_unused_secret {
            rows::erase_deleted(&connection, MAX_REBUILT_PAGES);
        }
        Ok(answer)
    }

    /// The agent's position in the hub's assignment stream.
    pub fn position(&self) -> Position {
        self.state().position
    }

    /// The highest hub epoch seen so far, or 0.
    pub fn newest_epoch(&self) -> u64 {
        self.state().newest_epoch
    }

    /// Records a hub epoch and returns the highest seen.
    pub fn record_epoch(&self, epoch: u64) -> Result<u64, Error> {
        self.write("note epoch", |state| {
            let newer = (epoch > state.newest_epoch).then_some(Change::NewestEpoch(epoch));
            (state.newest_epoch.max(epoch), newer)
        })
    }

    /// Forgets the hubs' epoch (which identifies their store's history) and the agent's position in it. This is needed
    /// after a join, because another fleet counts both from zero.
    pub fn forget_epoch(&self) -> Result<(), Error> {
        self.write("forget epoch", |_| ((), [Change::NewestEpoch(0), Change::Position(Position::default())]))
    }

    /// Stores an assignment unless it is stale or contradicts the stored one, and returns that decision.
    ///
    /// `same_history` is false during a full sync from a hub with another epoch, such as one restored from a backup. A
    /// lower generation is then accepted too.
    pub fn assign(&self, incoming: &Assignment, same_history: bool) -> Result<Acceptance, Error> {
        self.write("assign", |state| {
            let stored = state.get(&incoming.id).map(|entry| &*entry.assignment);
            // Compare `unassigned` too, so that an unassigned generation cannot be revived.
            let stored_content = stored.map(|stored| (stored.generation, (&stored.work, stored.unassigned)));
            let existing = stored_content.as_ref().map(|(generation, content)| (*generation, content));
            let offer = (incoming.generation, &(&incoming.work, false));
            let decision = if same_history {
                accept(existing, offer)
            } else if existing == Some(offer) {
                Acceptance::Duplicate
            } else {
                Acceptance::Accept
            };
            let must_write = match decision {
                Acceptance::Accept => true,
                // A secret's value can change while the generation stays the same, so store the new value.
                Acceptance::Duplicate => stored.is_some_and(|stored| stored.secrets != incoming.secrets),
                Acceptance::Stale | Acceptance::Contradiction => false,
            };
            (decision, must_write.then(|| Change::Assign(incoming.clone().into())))
        })
    }

    /// Marks an assignment as unassigned, unless a later generation is stored.
    pub fn unassign(&self, id: &str, generation: u64) -> Result<(), Error> {
        self.write("withdraw", |state| {
            let stored = state.get(id).map(|entry| &*entry.assignment);
            let stored = stored.filter(|stored| stored.generation <= generation);
            let is_changed = |stored: &&Assignment| !stored.unassigned || stored.generation < generation;
            let unassigned = stored.filter(is_changed).map(|stored| Assignment { generation, ..as_unassigned(stored) });
            ((), unassigned.map(|assignment| Change::Assign(assignment.into())))
        })
    }

    /// Records that the hub's assignments have been received up to `position`. At the end of a full sync, `mentioned`
    /// has the ids that the hub sent, and all other assignments become unassigned.
    pub fn synced(&self, position: Position, mentioned: Option<&HashSet<String>>) -> Result<(), Error> {
        self.write("note position", |state| {
            let assignments = state.all().map(|entry| &*entry.assignment);
            let gone = assignments.filter(|stored| {
                !stored.unassigned && mentioned.is_some_and(|mentioned| !mentioned.contains(&stored.id))
            });
            let gone = gone.map(|stored| Change::Assign(as_unassigned(stored).into()));
            // Hubs repeat the position every few seconds; an idle agent should not write to disk.
            ((), gone.chain((state.position != position).then_some(Change::Position(position))).collect::<Vec<_>>())
        })
    }

    /// Returns the changes after the cursor `sequence` (0 for all). Unassigned entries are included until they are
    /// removed.
    pub fn changed_since(&self, sequence: u64) -> Changed {
        self.state().changed_since(sequence)
    }

    /// Returns an assignment with its latest report.
    pub fn entry(&self, id: &str) -> Option<Entry> {
        self.state().get(id).cloned()
    }

    /// One assignment.
    pub fn assignment(&self, id: &str) -> Option<Assignment> {
        self.state().get(id).map(|entry| Assignment::clone(&entry.assignment))
    }

    /// Waits until an assignment has its secret values again. They are missing if the previous agent process kept them
    /// only in memory.
    pub async fn until_secrets_arrive(&self, id: &str) {
        let mut changes = self.changes();
        let are_lost = || self.entry(id).is_some_and(|entry| entry.assignment.secrets.are_lost());
        while are_lost() && changes.changed().await.is_ok() {}
    }

    /// Returns the dataset of this name that has a cache assignment; the most recently assigned if there are several.
    pub fn cached_dataset(&self, namespace: &str, name: &str) -> Option<DatasetKey> {
        let state = self.state();
        let caches = caches_of(namespace, name);
        let found =
            state.with_prefix(&caches).map(|entry| &entry.assignment).filter(|assignment| !assignment.unassigned);
        found.max_by_key(|assignment| assignment.generation).map(|assignment| assignment.work.dataset().clone())
    }

    /// Whether the mount with this id is assigned.
    pub fn has_mount(&self, id: &str) -> bool {
        let is_this_mount = |entry: &Entry| matches!(&entry.assignment.work, Work::Mount(work) if work.mount == id);
        self.with_prefix("mount/").iter().any(is_this_mount)
    }

    /// Returns the active assignments with this id prefix, with their latest reports.
    pub fn with_prefix(&self, prefix: &str) -> Vec<Entry> {
        self.state().with_prefix(prefix).filter(|entry| !entry.assignment.unassigned).cloned().collect()
    }

    /// Removes an unassigned entry after cleanup, unless it has been reassigned.
    pub fn forget(&self, id: &str, generation: u64) -> Result<(), Error> {
        self.write("forget", |state| {
            let stored = state.get(id).map(|entry| &entry.assignment);
            let is_over = stored.is_some_and(|stored| stored.unassigned && stored.generation == generation);
            ((), is_over.then(|| Change::Forget(id.to_owned())))
        })
    }

    /// Stores an assignment's latest report, to be sent to the hub. Does nothing if the assignment is unassigned or has
    /// another generation, or if the report equals the last one.
    pub fn report(&self, id: &str, generation: u64, report: &Report) -> Result<(), Error> {
        // Seed the sequence from the clock, so that it keeps increasing even if the ledger was lost.
        let now_micros = u64::try_from(Timestamp::now().as_microsecond()).unwrap_or_default();
        self.write("report", |state| {
            let is_current = |entry: &&Entry| entry.assignment.generation == generation && !entry.assignment.unassigned;
            let Some(entry) = state.get(id).filter(is_current) else { return ((), None) };
            let last_report = entry.last_report.as_deref();
            if last_report
                .is_some_and(|last_report| (last_report.generation, &last_report.report) == (generation, report))
            {
                return ((), None);
            }
            let sequence = last_report.map_or(now_micros, |last_report| now_micros.max(last_report.sequence + 1));
            let stored_report = StoredReport { generation, sequence, report: report.clone() };
            ((), Some(Change::StoreReport(id.to_owned(), stored_report.into())))
        })
    }

    /// The last report of an assignment, whatever its generation.
    pub fn last_report(&self, id: &str) -> Option<StoredReport> {
        self.state().get(id).and_then(|entry| entry.last_report.as_deref().cloned())
    }

    /// Returns up to `limit` reports that the hub has not stored. `busy` has the assignments whose reports are being
    /// sent; they are skipped, and namespaces with fewer of them come first.
    pub fn unsent(&self, limit: usize, busy: &HashSet<String>) -> Vec<Unsent> {
        let state = self.state();
        let free = state.unsent_in_turns(limit, busy);
        let reported = free.filter_map(|entry| Some((entry.assignment.id.clone(), entry.last_report.as_deref()?)));
        let unsent = reported.map(|(id, StoredReport { generation, sequence, report })| Unsent {
            id,
            generation: *generation,
            sequence: *sequence,
            report: report.to_json().expect("reports serialize to JSON").into_bytes(),
        });
        unsent.take(limit).collect()
    }

    /// Whether the hub has yet to store an assignment's last report.
    pub fn is_unsent(&self, id: &str) -> bool {
        self.state().unsent().any(|entry| entry.assignment.id == id)
    }

    /// Records that the hub stored a report. A newer report stays pending.
    pub fn stored(&self, id: &str, generation: u64, sequence: u64) -> Result<(), Error> {
        self.write("note stored report", |state| {
            let reported = state.get(id).and_then(|entry| entry.last_report.as_deref());
            let is_latest =
                reported.is_some_and(|reported| (reported.generation, reported.sequence) == (generation, sequence));
            ((), is_latest.then(|| Change::Stored(id.to_owned())))
        })
    }

    /// Marks all reports as unsent, for a hub that may have lost them.
    pub fn resend_reports(&self) -> Result<(), Error> {
        self.write("repeat reports", |_| ((), Some(Change::Resend)))
    }
}

/// Returns all previous secret values of the assignment that `change` replaces or removes. The list is empty if its
/// secrets stay the same.
fn dropped_secrets(state: &LedgerState, change: &Change) -> Vec<String> {
    let (id, new_secrets) = match change {
        Change::Assign(new) => (&new.id, Some(&new.secrets)),
        Change::Forget(id) => (id, None),
        _ => return Vec::new(),
    };
    let old = state.get(id).map(|entry| &entry.assignment.secrets).filter(|old| Some(*old) != new_secrets);
    old.into_iter().flat_map(|old| old.0.values().cloned()).collect()
}

fn as_unassigned(known: &Assignment) -> Assignment {
    Assignment { unassigned: true, ..known.clone() }
}

#[cfg(test)]
mod tests;
