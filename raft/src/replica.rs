//! ② A local catalog that mirrors an external store, such as etcd. The crate `fluvial-etcd` serves its reads from it.
//!
//! It has the state machine's tables, projection, history and watchers, but no log. The caller supplies changes in
//! order ([`Replica::apply`]) or, if those were compacted, the full state at one revision ([`Replica::fill`]).
//!
//! Invariants: a batch and its applied revision are written in one SQLite transaction, so duplicates are applied once;
//! a full resync replaces the catalog atomically.
//!
//! Deliberately absent: syncing each commit. Changes lost in a power failure are fetched again.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use fluvial_base::audit;
use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::store::{Event, KeyValue, Revision};
use fluvial_base::table::Projection;
use rusqlite::{Connection, OptionalExtension as _};
use tokio::sync::watch;

use crate::catalog::machine::{Catalog, MachineError, file_name, record};
use crate::catalog::retention::Retention;
use crate::catalog::schema::{self, StateRow, read_state, replace_rows, write_state};
use crate::catalog::watch::{LocalWatch, Shared};
use crate::catalog::{audit_log, query};
use crate::database::{signed, unsigned};
use crate::health::{self, Failure};
use crate::maintenance;
use crate::marker::{self, MarkerError};
use crate::space::Space;
use crate::store::{ListRequest, Listing, StoreError, Watch};

/// The number of applied changes between two checks of the history's size. It is 1% of the default retention.
const TRIM_INTERVAL: usize = 1000;
/// Creates the table that holds audit records during a resync, until all of them have arrived.
const AUDIT_TABLE: &str = "CREATE TABLE IF NOT EXISTS fv_filling (revision INTEGER PRIMARY KEY, entries BLOB NOT NULL)";
/// The file name prefix of catalogs being resynced.
const UNFINISHED: &str = "incoming-";

/// The replica cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum ReplicaError {
    #[error("cannot use the data directory {dir:?}")]
    Dir { dir: PathBuf, source: std::io::Error },
    #[error("the data directory cannot be used")]
    Marker(#[from] MarkerError),
    #[error("the catalog cannot be opened")]
    Catalog(#[from] MachineError),
    #[error("the catalog does not record the source of its history")]
    Source(#[source] rusqlite::Error),
}

/// One change of the history: a value that was written, or none if the key was deleted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    pub revision: Revision,
    pub key: String,
    pub value: Option<KeyValue>,
}

/// The audit entries of one transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuditBatch {
    pub revision: Revision,
    pub entries: Vec<audit::Entry>,
}

struct Open {
    catalog: Catalog,
    /// Identifies the upstream store; empty until the first sync.
    source: String,
    /// The number of changes applied since the size of the history was last checked.
    untrimmed: usize,
    retention: Retention,
    /// Keeps the directory locked while this file is open.
    _lock: std::fs::File,
}

/// A local catalog that follows the history of an external store. Clones share the catalog.
#[derive(Clone)]
pub struct Replica {
    dir: Arc<Path>,
    open: Arc<Mutex<Option<Open>>>,
    shared: Arc<Shared>,
    /// How many changes of history are kept.
    history: usize,
    projection: Projection,
    space: Space,
}

/// A new catalog that is being filled.
pub struct Filling {
    db: Connection,
    file: tempfile::TempPath,
    projection: Projection,
}

impl Replica {
    /// Opens or creates the catalog in `dir`, and locks the directory. `history` is the number of changes to keep.
    ///
    /// # Errors
    /// If the directory is in use or corrupt, or on an I/O error.
    pub fn open(dir: &Path, projection: Projection, history: usize) -> Result<Self, ReplicaError> {
        std::fs::create_dir_all(dir).map_err(|source| ReplicaError::Dir { dir: dir.to_owned(), source })?;
        let lock = marker::lock(dir)?;
        remove_unfinished(dir).map_err(|source| ReplicaError::Dir { dir: dir.to_owned(), source })?;
        let space = Space::of(dir);
        let reused = Catalog::reuse(dir, projection, &space)?;
        // The external store can always supply the data again.
        let can_be_rebuilt = true;
        let catalog = reused.map_or_else(|| Catalog::create(dir, projection, &space, can_be_rebuilt), Ok)?;
        let source = source_of(&catalog.db).map_err(ReplicaError::Source)?;
        let revision = Revision(catalog.at.revision);
        let shared = Arc::new(Shared::new(&catalog.path, catalog.generation, revision, 0, Arc::default()));
        let open = Open { catalog, source, untrimmed: 0, retention: Retention::default(), _lock: lock };
        Ok(Self { dir: dir.into(), open: Arc::new(Mutex::new(Some(open))), shared, history, projection, space })
    }

    /// The name of the external store that the catalog mirrors; empty until the first sync.
    pub fn source(&self) -> String {
        self.lock().as_ref().map(|open| open.source.clone()).unwrap_or_default()
    }

    /// Applies `changes` and appends `audit_batches` in order, compacts the history before `compact_to`, and advances
    /// the revision to `new_revision`. Skips anything already applied.
    ///
    /// # Errors
    /// On a database error; nothing is applied then.
    pub async fn apply(
        &self,
        changes: Vec<Change>,
        audit_batches: Vec<AuditBatch>,
        new_revision: Revision,
        compact_to: Option<Revision>,
    ) -> Result<(), StoreError> {
        let replica = self.clone();
        blocking(move || {
            let mut guard = replica.lock();
            let open_state = guard.as_mut().ok_or_else(closed)?;
            let health = &replica.shared.health;
            if let Some(failure) = health.failure() {
                return Err(StoreError::stopped(&failure));
            }
            let _working = health.machine.begin();
            let events = open_state.apply(changes, audit_batches, new_revision, compact_to, replica.history).map_err(
                |error| {
                    health.fail_with("writing the catalog", &error);
                    query::failed(error)
                },
            )?;
            replica.shared.publish(events, Revision(open_state.catalog.at.revision), 0);
            Ok(())
        })
        .await
    }

    /// Starts a full resync into a new catalog file.
    pub async fn fill(&self) -> Result<Filling, StoreError> {
        let dir = Arc::clone(&self.dir);
        let projection = self.projection;
        blocking(move || {
            let file = tempfile::Builder::new().prefix(UNFINISHED).tempfile_in(&dir).map_err(StoreError::storage)?;
            let file = file.into_temp_path();
            let db = schema::open(&file, projection).map_err(query::failed)?;
            Ok(Filling { db, file, projection })
        })
        .await
    }

    /// Replaces this catalog with the resynced state of `source` at `revision`, without history. Existing watchers get
    /// [`StoreError::Compacted`].
    ///
    /// # Errors
    /// On an I/O or database error; the catalog is then unchanged.
    pub async fn install(&self, filling: Filling, source: &str, revision: Revision) -> Result<(), StoreError> {
        let replica = self.clone();
        let source = source.to_owned();
        blocking(move || {
            let mut guard = replica.lock();
            let open_state = guard.as_mut().ok_or_else(closed)?;
            filling.finish(&source, revision, &replica.dir, open_state.catalog.generation + 1)?;
            open_state.catalog = open_state.catalog.successor(&replica.dir).map_err(StoreError::storage)?;
            open_state.source = source;
            open_state.retention = Retention::default();
            let generation = open_state.catalog.generation;
            replica.shared.replace(&open_state.catalog.path, generation, revision, 0);
            Catalog::remove_others(&replica.dir, generation).map_err(StoreError::storage)
        })
        .await
    }

    /// Subscribes to the failure state.
    pub fn failures(&self) -> watch::Receiver<Option<Failure>> {
        self.shared.health.failures()
    }

    /// The failure that stopped writes to the catalog, if any.
    pub fn failure(&self) -> Option<Failure> {
        self.shared.health.failure()
    }

    /// Fails the replica if a disk write blocks for `limit`.
    pub async fn watch_stalls(&self, limit: Duration) {
        health::watch_stalls(Arc::clone(&self.shared.health), limit).await;
    }

    /// The space on the hubs' disks.
    pub fn space(&self) -> Space {
        self.space.clone()
    }

    /// Bounds the history by bytes and shrinks the catalog, forever.
    pub async fn bound_files(&self) {
        let mut revisions = self.revisions();
        let mut has_work = false;
        loop {
            maintenance::next_round(&mut revisions, has_work).await;
            let replica = self.clone();
            let tidied = blocking(move || replica.tidy()).await;
            has_work =
                tidied.inspect_err(|error| tracing::debug!(%error, "the catalog was not tidied")).unwrap_or(false);
        }
    }

    /// Compacts one step of the history if it is too large, and shrinks the catalog. Returns whether there may be more
    /// to do.
    fn tidy(&self) -> Result<bool, StoreError> {
        let mut guard = self.lock();
        let open_state = match guard.as_mut() {
            Some(open_state) if self.failure().is_none() => open_state,
            _ => return Err(closed()),
        };
        let compact_to =
            open_state.retention.history_cut(&open_state.catalog.db, &self.space).map_err(query::failed)?.map(Revision);
        if compact_to.is_some() {
            let _working = self.shared.health.machine.begin();
            // With no changes and revision 0, this only compacts the history.
            open_state.apply(Vec::new(), Vec::new(), Revision(0), compact_to, self.history).map_err(query::failed)?;
        }
        Ok(open_state.catalog.tidy(&self.shared.health) || compact_to.is_some())
    }

    /// Whether no disk write is in progress.
    pub fn disk_is_idle(&self) -> bool {
        self.shared.health.is_idle()
    }

    /// Stops writing, so that the directory can be reopened. The catalog's checksum is written only if there was no
    /// failure; without it, the next start resyncs from scratch.
    pub fn close(&self) {
        if let Some(mut open) = self.lock().take()
            && self.failure().is_none()
        {
            open.catalog.write_checksum();
        }
    }

    /// The local value of `key`.
    pub fn get(&self, key: &str) -> Result<Option<KeyValue>, StoreError> {
        // Read on this thread: a point read of a cached page takes microseconds, less than a switch to the blocking
        // pool.
        self.shared.read(|db| query::get_now(db, key))
    }

    /// Lists one page from the local state.
    ///
    /// # Errors
    /// If the revision is compacted or not yet applied.
    pub async fn list(&self, request: ListRequest) -> Result<Listing, StoreError> {
        self.shared.read_blocking(move |db| query::list(db, &request)).await
    }

    /// Watches `prefix` for events after the revision `after`, which must already be applied.
    ///
    /// # Errors
    /// [`StoreError::Compacted`] if that history is gone.
    pub async fn watch(&self, prefix: &str, after: Revision) -> Result<Watch, StoreError> {
        Ok(Watch::new(Box::new(LocalWatch::start(&self.shared, prefix, after).await?)))
    }

    /// The applied revision.
    pub fn revision(&self) -> Revision {
        self.shared.revision()
    }

    /// Subscribes to the applied revision.
    pub fn revisions(&self) -> watch::Receiver<Revision> {
        self.shared.revisions()
    }

    /// The catalog's file, for read-only connections. It changes with [`Self::generation`].
    pub fn path(&self) -> PathBuf {
        self.shared.path()
    }

    /// A number that increases whenever a resync replaces the catalog file.
    pub fn generation(&self) -> u64 {
        self.shared.generation()
    }

    fn lock(&self) -> MutexGuard<'_, Option<Open>> {
        // Poisoning is harmless: a panic leaves at worst an open transaction, which SQLite rolls back.
        self.open.locked()
    }
}

impl Open {
    /// Does the work of `Replica::apply` in one SQLite transaction, and returns the events. It also trims the history
    /// to about `history_limit` changes.
    fn apply(
        &mut self,
        changes: Vec<Change>,
        audit_batches: Vec<AuditBatch>,
        new_revision: Revision,
        compact_to: Option<Revision>,
        history_limit: usize,
    ) -> rusqlite::Result<Vec<Arc<Event>>> {
        let Catalog { db, at: position, projection, .. } = &mut self.catalog;
        let mut state = read_state(db)?;
        let applied_revision = Revision(state.revision);
        let txn = db.transaction()?;

        // Record the changes and audit entries that are newer than the catalog.
        let mut events = Vec::with_capacity(changes.len());
        for Change { revision, key, value } in changes.into_iter().filter(|change| change.revision > applied_revision) {
            let previous = query::get(&txn, &key)?;
            if value.is_none() && previous.is_none() {
                continue;
            }
            let event = Event { revision, key, value, previous };
            record(&txn, *projection, &event)?;
            events.push(Arc::new(event));
        }
        for AuditBatch { revision, entries } in
            audit_batches.into_iter().filter(|batch| batch.revision > applied_revision)
        {
            audit_log::append(&txn, revision.0, entries)?;
        }
        // Sort by revision and key, so that watchers see the same order as when they read the events from the history.
        events.sort_by(|a: &Arc<Event>, b| (a.revision, &a.key).cmp(&(b.revision, &b.key)));
        state.revision = state.revision.max(new_revision.0);

        // Compact the history as far as the caller asks, and now and then to the limit on its length.
        self.untrimmed += events.len();
        let mut compacted = compact_to.map_or(0, |compact_to| compact_to.0.min(state.revision));
        if self.untrimmed >= TRIM_INTERVAL {
            self.untrimmed = 0;
            compacted = compacted.max(oldest_kept(&txn, history_limit)?.unwrap_or(0));
        }
        if compacted > state.compacted {
            txn.prepare_cached("DELETE FROM fv_history WHERE revision <= ?1")?.execute([signed(compacted)])?;
            state.compacted = compacted;
        }
        write_state(&txn, &state)?;
        txn.commit()?;
        position.revision = state.revision;
        position.compacted = state.compacted;
        self.catalog.after_commit();
        Ok(events)
    }
}

/// Removes the files of an interrupted resync.
fn remove_unfinished(dir: &Path) -> std::io::Result<()> {
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with(UNFINISHED) {
            std::fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

/// The revision to compact to, if more than `history` changes are retained.
fn oldest_kept(db: &Connection, history: usize) -> rusqlite::Result<Option<u64>> {
    let kept = i64::try_from(history).unwrap_or(i64::MAX);
    db.prepare_cached("SELECT revision FROM fv_history ORDER BY revision DESC LIMIT 1 OFFSET ?1")?
        .query_row([kept], |row| row.get(0).map(unsigned))
        .optional()
}

/// Reads the name of the external store that a catalog mirrors; empty if it has none yet. Creates the table for that
/// name if it is missing.
fn source_of(db: &Connection) -> rusqlite::Result<String> {
    db.execute_batch("CREATE TABLE IF NOT EXISTS fv_source (one INTEGER PRIMARY KEY CHECK (one = 1), source TEXT)")?;
    let source = db.query_row("SELECT source FROM fv_source", [], |row| row.get(0)).optional()?;
    Ok(source.unwrap_or_default())
}

impl Filling {
    /// Adds a page of keys and values to the new catalog.
    pub async fn put(mut self, page: Vec<KeyValue>) -> Result<Self, StoreError> {
        blocking(move || {
            let txn = self.db.transaction().map_err(query::failed)?;
            for kv in page {
                insert(&txn, self.projection, &kv).map_err(query::failed)?;
            }
            txn.commit().map_err(query::failed)?;
            Ok(self)
        })
        .await
    }

    /// Stores a page of encoded audit entries, each with its revision, in a temporary table. Pages may come in any
    /// order, since [`Filling::order_audit`] sorts them.
    pub async fn put_audit(mut self, page: Vec<(Revision, Vec<u8>)>) -> Result<Self, StoreError> {
        blocking(move || {
            let write = |db: &mut Connection| {
                let txn = db.transaction()?;
                txn.execute_batch(AUDIT_TABLE)?;
                for (revision, entries) in page {
                    txn.prepare_cached("INSERT INTO fv_filling VALUES (?1, ?2)")?
                        .execute(rusqlite::params![signed(revision.0), entries])?;
                }
                txn.commit()
            };
            write(&mut self.db).map_err(query::failed)?;
            Ok(self)
        })
        .await
    }

    /// Appends the records from [`Filling::put_audit`] in revision order; `decode` parses one revision's entries.
    pub async fn order_audit(
        mut self,
        decode: impl Fn(&[u8]) -> Result<Vec<audit::Entry>, StoreError> + Send + 'static,
    ) -> Result<Self, StoreError> {
        blocking(move || {
            let txn = self.db.transaction().map_err(query::failed)?;
            txn.execute_batch(AUDIT_TABLE).map_err(query::failed)?;
            {
                let mut select_batches =
                    txn.prepare("SELECT revision, entries FROM fv_filling ORDER BY revision").map_err(query::failed)?;
                let mut rows = select_batches.query([]).map_err(query::failed)?;
                while let Some(row) = rows.next().map_err(query::failed)? {
                    let revision = row.get(0).map(unsigned).map_err(query::failed)?;
                    let entries: Vec<u8> = row.get(1).map_err(query::failed)?;
                    audit_log::append(&txn, revision, decode(&entries)?).map_err(query::failed)?;
                }
            }
            txn.execute_batch("DROP TABLE fv_filling").map_err(query::failed)?;
            txn.commit().map_err(query::failed)?;
            Ok(self)
        })
        .await
    }

    /// Records the `source` and `revision` of the finished catalog, syncs its file, and renames it to the catalog of
    /// `generation` in `dir`.
    fn finish(self, source: &str, revision: Revision, dir: &Path, generation: u64) -> Result<(), StoreError> {
        // This call is only for its side effect of creating the table `fv_source`.
        source_of(&self.db).map_err(query::failed)?;
        let write = || {
            self.db.execute("INSERT INTO fv_source (one, source) VALUES (1, ?1)", [source])?;
            let row = StateRow { revision: revision.0, compacted: revision.0, ..StateRow::default() };
            write_state(&self.db, &row)
        };
        write().map_err(query::failed)?;
        // Closing checkpoints the write-ahead log, so only one file has to be moved.
        self.db.close().map_err(|(_, error)| query::failed(error))?;
        let path = dir.join(file_name(generation));
        std::fs::File::open(&self.file).and_then(|file| file.sync_all()).map_err(StoreError::storage)?;
        self.file.persist(path).map_err(StoreError::storage)?;
        marker::sync_dir(dir).map_err(StoreError::storage)
    }
}

/// Adds a new key and its projected rows, without a history entry.
fn insert(db: &Connection, projection: Projection, kv: &KeyValue) -> rusqlite::Result<()> {
    db.prepare_cached("INSERT INTO fv_objects (key, value, create_revision, mod_revision) VALUES (?1, ?2, ?3, ?4)")?
        .execute(rusqlite::params![
            kv.key.as_bytes(),
            kv.value,
            signed(kv.create_revision.0),
            signed(kv.mod_revision.0)
        ])?;
    replace_rows(db, projection, &kv.key, None, Some(&kv.value))
}

fn closed() -> StoreError {
    StoreError::unavailable("the store is closed")
}

/// Runs `work` on the blocking pool. A failure of the task itself becomes a storage error.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
) -> Result<T, StoreError> {
    fluvial_runtime::spawn_blocking(work).await.unwrap_or_else(|error| Err(StoreError::storage(error)))
}

#[cfg(test)]
mod tests {
    use fluvial_kinds::catalog::PROJECTION;

    use super::*;

    fn put(key: &str, value: &str, created: u64, revision: u64) -> Change {
        let create_revision = Revision(created);
        let mod_revision = Revision(revision);
        let value = KeyValue { key: key.into(), value: value.into(), create_revision, mod_revision };
        Change { revision: mod_revision, key: key.into(), value: Some(value) }
    }

    #[tokio::test]
    async fn duplicate_changes_are_applied_once_and_persist() {
        let dir = tempfile::tempdir().unwrap();
        let replica = Replica::open(dir.path(), PROJECTION, 1000).unwrap();
        let changes = vec![put("a", "1", 5, 5), put("b", "1", 5, 5), put("a", "2", 5, 9)];
        replica.apply(changes.clone(), vec![], Revision(9), None).await.unwrap();
        let gone = Change { revision: Revision(12), key: "b".into(), value: None };
        replica.apply([changes, vec![gone]].concat(), vec![], Revision(20), None).await.unwrap();
        let mut watch = replica.watch("", Revision(4)).await.unwrap();
        let events = watch.next().await.unwrap();
        let seen: Vec<_> = events.iter().map(|event| (event.revision.0, event.key.as_str())).collect();
        assert_eq!(seen, [(5, "a"), (5, "b"), (9, "a"), (12, "b")]);
        assert_eq!(events[2].previous.as_ref().map(|kv| kv.mod_revision), Some(Revision(5)));
        replica.close();
        assert!(replica.apply(vec![put("c", "1", 21, 21)], vec![], Revision(21), None).await.is_err());

        let replica = Replica::open(dir.path(), PROJECTION, 1000).unwrap();
        assert_eq!(replica.revision(), Revision(20));
        let at = |revision| ListRequest { revision: Some(Revision(revision)), ..ListRequest::default() };
        let keys = |listing: Listing| listing.items.into_iter().map(|kv| kv.key).collect::<Vec<_>>();
        assert_eq!(keys(replica.list(at(11)).await.unwrap()), ["a", "b"]);
        assert_eq!(keys(replica.list(at(12)).await.unwrap()), ["a"]);
        replica.apply(vec![], vec![], Revision(20), Some(Revision(11))).await.unwrap();
        assert!(matches!(replica.list(at(10)).await, Err(StoreError::Compacted { oldest: Revision(11) })));
    }

    #[tokio::test]
    async fn a_resync_replaces_the_catalog_atomically_and_ends_old_watches() {
        let dir = tempfile::tempdir().unwrap();
        let replica = Replica::open(dir.path(), PROJECTION, 1000).unwrap();
        replica.apply(vec![put("old", "1", 5, 5)], vec![], Revision(5), None).await.unwrap();
        let mut behind = replica.watch("", Revision(5)).await.unwrap();
        let filling = replica.fill().await.unwrap();
        let page = put("new", "1", 7, 8).value.unwrap();
        let filling = filling.put(vec![page]).await.unwrap();
        assert!(replica.get("old").unwrap().is_some(), "nothing changes before the end");
        replica.install(filling, "there", Revision(30)).await.unwrap();
        assert_eq!((replica.get("old").unwrap(), replica.source().as_str()), (None, "there"));
        assert!(matches!(behind.next().await, Err(StoreError::Compacted { oldest: Revision(30) })));
        replica.apply(vec![put("new", "2", 7, 31)], vec![], Revision(31), None).await.unwrap();
        replica.close();
        let replica = Replica::open(dir.path(), PROJECTION, 1000).unwrap();
        assert_eq!((replica.revision(), replica.source().as_str()), (Revision(31), "there"));
        // An abandoned resync leaves nothing behind.
        std::mem::forget(replica.fill().await.unwrap());
        replica.close();
        Replica::open(dir.path(), PROJECTION, 1000).unwrap();
        let left = std::fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().file_name());
        assert!(left.into_iter().all(|name| !name.to_string_lossy().starts_with(UNFINISHED)));
    }

    #[tokio::test]
    async fn the_history_is_bounded_by_changes() {
        let dir = tempfile::tempdir().unwrap();
        let replica = Replica::open(dir.path(), PROJECTION, 10).unwrap();
        // The revisions have gaps, as they do when other clients write to the same etcd.
        let changes = (1..=1500).map(|number| put("a", "1", 3, number * 3)).collect();
        replica.apply(changes, vec![], Revision(4500), None).await.unwrap();
        let refused = replica.watch("", Revision(3)).await.err();
        assert!(matches!(refused, Some(StoreError::Compacted { oldest }) if oldest.0 == 4500 - 30));
        let mut watch = replica.watch("", Revision(4470)).await.unwrap();
        assert_eq!(watch.next().await.unwrap().len(), 10);
    }
}
