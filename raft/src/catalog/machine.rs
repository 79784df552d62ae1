//! ② The state machine: applies committed commands to the catalog and emits watch events.
//!
//! Invariants: a batch of entries, the applied index, the membership and the revision are written in one SQLite
//! transaction; a command's outcome depends only on the command and the state; replies and events follow the commit.
//!
//! Deliberately absent: syncing. Changes lost in a power failure are replayed from the log, which is never purged
//! beyond the last synced snapshot. A catalog that does not match its checksum is rebuilt: see
//! [`crate::catalog::checkpoints`].

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::store::{Event, KeyValue, Op, Revision, Txn, TxnOutcome};
use fluvial_base::table::Projection;
use fluvial_proto::v1;
use futures::{Stream, StreamExt as _};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend};
use prost::Message as _;
use rusqlite::{Connection, params};

use crate::blocking::{blocking, injected_bug, seen};
use crate::catalog::checkpoints::{Checkpoints, PageSums};
use crate::catalog::position::{DamagedPosition, Position};
use crate::catalog::schema::{self, read_state, replace_rows, write_state};
use crate::catalog::snapshot::{SnapshotBuilder, Snapshots, copy_checked};
use crate::catalog::watch::Shared;
use crate::catalog::{audit_log, query, shutdown_checksum};
use crate::database::signed;
use crate::health::Health;
use crate::marker::REPLACE;
use crate::space::Space;
use crate::types::{
    Applied, Entry, LogId, Snapshot, SnapshotFile, SnapshotMeta, StoredMembership, TypeConfig, entry_bytes,
};
use crate::vacuum;

/// Maximum entries and bytes per transaction: enough to amortise the commit while keeping latency low.
const BATCH_ENTRIES: usize = 512;
const BATCH_BYTES: usize = 4 << 20;
/// The most pages that one transaction returns to the file system: 2 MiB.
const SHRINK_PAGES: u32 = 512;

/// The catalog cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum MachineError {
    #[error("cannot read the data directory {dir:?}")]
    Dir { dir: PathBuf, source: io::Error },
    #[error("cannot open the catalog {path:?}")]
    Open { path: PathBuf, source: rusqlite::Error },
    #[error(transparent)]
    Damaged(#[from] DamagedPosition),
    #[error("the catalog {path:?} is damaged and cannot be fully rebuilt from the snapshot and the log; {REPLACE}")]
    Lost { path: PathBuf },
}

/// The catalog's write connection and applied state.
pub struct Catalog {
    pub db: Connection,
    pub path: PathBuf,
    pub generation: u64,
    pub projection: Projection,
    pub at: Position,
    /// The node was shut down: nothing is applied any more.
    pub closed: bool,
    checkpoints: Checkpoints,
    space: Space,
    /// The revision at the last call of [`Self::tidy`].
    tidied_at: u64,
}

/// The name of the catalog's file. Each generation has its own name, so that write-ahead logs cannot be mixed up.
pub fn file_name(generation: u64) -> String {
    format!("catalog-{generation}.db")
}

/// The generation in a catalog's file name; `None` for other files.
fn generation_of(name: &str) -> Option<u64> {
    name.strip_prefix("catalog-")?.strip_suffix(".db")?.parse().ok()
}

impl Catalog {
    /// Opens the newest catalog in `dir`, if it is unchanged since its last checkpoint or a clean close. Returns `None`
    /// if there is no such catalog, so that one must be rebuilt.
    pub fn reuse(dir: &Path, projection: Projection, space: &Space) -> Result<Option<Self>, MachineError> {
        let Some(generation) = generations(dir)?.into_iter().max() else { return Ok(None) };
        let path = dir.join(file_name(generation));
        // A simulation can inject the bug `AppliedApart`, which commits the applied index before the data. That bug
        // shows only if the catalog is reused unchecked, so injecting it also skips the check.
        let is_trusted = injected_bug!(AppliedApart);
        let sums = if is_trusted { None } else { PageSums::recover(&path) };
        let is_intact = sums.is_some()
            || shutdown_checksum::open(&path).map_err(|source| MachineError::Dir { dir: dir.to_owned(), source })?;
        if !is_intact && !is_trusted {
            return Ok(None);
        }
        Self::remove_others(dir, generation)?;
        Self::open(dir, projection, generation, sums, space).map(Some)
    }

    /// Replaces the catalogs in `dir` with an empty one, to be rebuilt from the snapshot and log. Fails without a
    /// change if those are incomplete (`can_be_made_again` is false).
    pub fn create(
        dir: &Path,
        projection: Projection,
        space: &Space,
        can_be_made_again: bool,
    ) -> Result<Self, MachineError> {
        let newest = generations(dir)?.into_iter().max();
        let path = dir.join(file_name(newest.unwrap_or(1)));
        if !can_be_made_again {
            return Err(MachineError::Lost { path });
        }
        if newest.is_some() {
            tracing::warn!(
                path = %path.display(),
                "the catalog was not closed cleanly, or is damaged: rebuilding it from the snapshot and log, which \
                 takes minutes with a million datasets"
            );
        }
        let generation = newest.map_or(1, |newest| newest + 1);
        Self::remove_others(dir, generation)?;
        Self::open(dir, projection, generation, None, space)
    }

    /// Opens the file of the next generation, which the caller has put into `dir`.
    pub fn successor(&self, dir: &Path) -> Result<Self, MachineError> {
        Self::open(dir, self.projection, self.generation + 1, None, &self.space)
    }

    /// Opens or creates the catalog of one generation, and takes over its checkpoints. `sums` has the checksums of its
    /// pages, if they are already known.
    fn open(
        dir: &Path,
        projection: Projection,
        generation: u64,
        sums: Option<PageSums>,
        space: &Space,
    ) -> Result<Self, MachineError> {
        let path = dir.join(file_name(generation));
        let open_error = |source| MachineError::Open { path: path.clone(), source };
        // Converting an old file to incremental vacuuming rewrites it, which makes the known checksums obsolete.
        let sums = if vacuum::convert(&path) { None } else { sums };
        let db = schema::open_without_checkpoints(&path, projection).map_err(open_error)?;
        let position = Position::decode(read_state(&db).map_err(open_error)?)?;
        space.set_catalog_bytes(vacuum::total_bytes(&db).map_err(open_error)?);
        let checkpoints = Checkpoints::start(&db, &path, sums, space.clone())
            .map_err(|source| MachineError::Dir { dir: dir.to_owned(), source })?;
        seen!(CatalogOpened { applied: position.applied.map(Into::into), revision: position.revision });
        let space = space.clone();
        Ok(Self { db, path, generation, projection, at: position, closed: false, checkpoints, space, tidied_at: 0 })
    }

    /// Makes the last checkpoint and writes the shutdown checksum, so that the catalog can be reused, even by an
    /// earlier release. If a reader is still active, the catalog is rebuilt at the next start.
    pub fn write_checksum(&mut self) {
        if !self.checkpoints.close(&self.db) {
            tracing::info!("the catalog was not closed cleanly: it will be rebuilt");
        } else if let Err(error) = shutdown_checksum::write_checksum(&self.path) {
            tracing::info!(%error, "the catalog's shutdown checksum could not be written");
        }
    }

    /// Publishes the catalog's size, and bounds its write-ahead log. Call this after every commit.
    pub fn after_commit(&mut self) {
        if let Ok(bytes) = vacuum::total_bytes(&self.db) {
            self.space.set_catalog_bytes(bytes);
        }
        self.checkpoints.after_commit(&self.db);
    }

    /// Returns some of the catalog's unused space to the file system. Returns whether it shrank, in which case another
    /// call may free more.
    pub fn tidy(&mut self, health: &Health) -> bool {
        if self.closed || health.failure().is_some() {
            return false;
        }
        let Some(volume) = self.space.volume() else { return false };
        let _working = health.machine.begin();
        // Some free pages are kept for the next writes: an eighth of the catalog but at least 2 MiB, or 128 KiB if the
        // disk is nearly full.
        let spare_bytes = if volume.room().is_low() { 128 << 10 } else { (volume.catalog / 8).max(2 << 20) };
        // Shrinking moves pages through the write-ahead log. So skip it while readers keep that log above its limit.
        let has_shrunk = !self.checkpoints.is_overdue()
            && vacuum::unused_bytes(&self.db).is_ok_and(|unused| unused > spare_bytes)
            && vacuum::shrink(&self.db, SHRINK_PAGES).unwrap_or(false);
        if has_shrunk {
            self.after_commit();
        }

        // Empty the write-ahead log after shrinking, or if it takes extra space and nothing was written since the last
        // call.
        let is_idle = std::mem::replace(&mut self.tidied_at, self.at.revision) == self.at.revision;
        if has_shrunk || (is_idle && (self.checkpoints.is_overdue() || volume.catalog_files > volume.catalog)) {
            self.checkpoints.empty_wal(&self.db);
        }
        has_shrunk
    }

    /// Removes the catalog files of all generations except `keep`.
    pub fn remove_others(dir: &Path, keep: u64) -> Result<(), MachineError> {
        let dir_error = |source| MachineError::Dir { dir: dir.to_owned(), source };
        let kept_name = file_name(keep);
        for entry in std::fs::read_dir(dir).map_err(dir_error)? {
            let entry = entry.map_err(dir_error)?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if name.starts_with("catalog-") && !name.starts_with(&kept_name) {
                std::fs::remove_file(entry.path()).map_err(dir_error)?;
            }
        }
        Ok(())
    }

    /// Applies `entries` atomically, and returns their results and events. Debug builds also report a digest of each
    /// result to a running simulation, which compares the replicas.
    pub fn apply(&mut self, entries: &[Entry]) -> rusqlite::Result<(Vec<Applied>, Vec<Arc<Event>>)> {
        // Work on a copy of the position, so that a failed transaction leaves it unchanged.
        let mut position = self.at.clone();
        let mut results = Vec::with_capacity(entries.len());
        let mut events = Vec::new();
        #[cfg(debug_assertions)]
        let mut digests = Vec::new();
        // A simulation can inject the bug of committing the applied index before the data.
        if injected_bug!(AppliedApart)
            && let Some(last) = entries.last()
        {
            let early_position = Position { applied: Some(last.log_id), ..position.clone() };
            write_state(&self.db, &early_position.encode())?;
        }

        // Apply all entries and store the new position in one transaction.
        let txn = self.db.transaction()?;
        for entry in entries {
            let _events_before = events.len();
            results.push(match &entry.payload {
                EntryPayload::Blank => Applied::Nothing,
                EntryPayload::Membership(membership) => {
                    position.membership = StoredMembership::new(Some(entry.log_id), membership.clone());
                    Applied::Nothing
                }
                EntryPayload::Normal(command) => {
                    apply_command(&txn, self.projection, &mut position, command.0.clone(), &mut events)?
                }
            });
            position.applied = Some(entry.log_id);
            #[cfg(debug_assertions)]
            if fluvial_runtime::simulation::running() {
                digests.push((position.revision, outcome_digest(results.last(), &events[_events_before..])));
            }
        }
        write_state(&txn, &position.encode())?;
        txn.commit()?;
        self.at = position;
        self.after_commit();
        #[cfg(debug_assertions)]
        for (entry, (revision, digest)) in entries.iter().zip(digests) {
            seen!(Applied { at: entry.log_id.into(), revision, digest });
        }
        Ok((results, events))
    }
}

/// A digest of an entry's result, for comparing replicas.
#[cfg(debug_assertions)]
fn outcome_digest(result: Option<&Applied>, events: &[Arc<Event>]) -> u32 {
    crc32c::crc32c(format!("{result:?} {events:?}").as_bytes())
}

/// The generations of the catalog files in `dir`, in no particular order.
fn generations(dir: &Path) -> Result<Vec<u64>, MachineError> {
    let dir_error = |source| MachineError::Dir { dir: dir.to_owned(), source };
    let mut found = Vec::new();
    for entry in std::fs::read_dir(dir).map_err(dir_error)? {
        let entry = entry.map_err(dir_error)?;
        found.extend(generation_of(&entry.file_name().to_string_lossy()));
    }
    Ok(found)
}

/// Decodes and applies the command of one log entry, a transaction or a compaction, and appends its events to `events`.
fn apply_command(
    db: &Connection,
    projection: Projection,
    position: &mut Position,
    command: Bytes,
    events: &mut Vec<Arc<Event>>,
) -> rusqlite::Result<Applied> {
    use v1::command::Kind;
    let (kind, prune_audit) = match v1::Command::decode(command) {
        Ok(v1::Command { kind: Some(kind), prune_audit }) => (kind, prune_audit),
        // All replicas refuse a command that they cannot read in the same way.
        Ok(v1::Command { kind: None, .. }) => {
            return Ok(Applied::Malformed { reason: "unknown kind of command".into() });
        }
        Err(error) => return Ok(Applied::Malformed { reason: format!("undecodable command: {error}") }),
    };
    match kind {
        Kind::Txn(txn) => {
            let applied = apply_txn(db, projection, position, txn.into(), events)?;
            if prune_audit > 0 {
                audit_log::delete_up_to(db, prune_audit)?;
            }
            Ok(applied)
        }
        Kind::Compact(upto) if upto > position.revision => Ok(Applied::Future { newest: Revision(position.revision) }),
        Kind::Compact(upto) => {
            if upto > position.compacted {
                db.prepare_cached("DELETE FROM fv_history WHERE revision <= ?1")?.execute([signed(upto)])?;
                position.compacted = upto;
            }
            Ok(Applied::Compacted { oldest: Revision(position.compacted) })
        }
    }
}

/// Applies a transaction if all its comparisons hold, and otherwise reports the first conflict. The revision advances
/// only if a key changes.
fn apply_txn(
    db: &Connection,
    projection: Projection,
    position: &mut Position,
    txn: Txn,
    events: &mut Vec<Arc<Event>>,
) -> rusqlite::Result<Applied> {
    if let Some(key) = txn.written_twice() {
        return Ok(Applied::Malformed { reason: format!("key {key:?} is written twice") });
    }
    for compare in &txn.compares {
        if injected_bug!(CompareSkipped) {
            continue;
        }
        let current = query::get(db, compare.key())?;
        if !compare.holds(current.as_ref().map(|kv| kv.mod_revision)) {
            return Ok(Applied::Txn(TxnOutcome::Conflict { key: compare.key().to_owned(), current }));
        }
    }

    // All comparisons hold, so apply the writes at the next revision.
    let audit = txn.audit;
    let revision = Revision(position.revision + 1);
    let mut changes = Vec::with_capacity(txn.ops.len());
    for op in txn.ops {
        if let Some(event) = apply_op(db, projection, revision, op)? {
            changes.push(Arc::new(event));
        }
    }
    if !changes.is_empty() {
        position.revision = revision.0;
        // Sort by key, so that watchers see the same order as when they read the events from the history.
        changes.sort_by(|a, b| a.key.cmp(&b.key));
        events.append(&mut changes);
    }
    audit_log::append(db, position.revision, audit)?;
    Ok(Applied::Txn(TxnOutcome::Committed { revision: Revision(position.revision) }))
}

/// Applies one write or deletion at `revision`, and returns its event. Deleting a missing key has none.
fn apply_op(db: &Connection, projection: Projection, revision: Revision, op: Op) -> rusqlite::Result<Option<Event>> {
    let previous = query::get(db, op.key())?;
    let (key, value) = match op {
        Op::Put { key, value } => (key, Some(value)),
        Op::Delete { .. } if previous.is_none() => return Ok(None),
        Op::Delete { key } => (key, None),
    };
    let value = value.map(|value| {
        let create_revision = previous.as_ref().map_or(revision, |kv| kv.create_revision);
        KeyValue { key: key.clone(), value, create_revision, mod_revision: revision }
    });
    let event = Event { revision, key, value, previous };
    record(db, projection, &event)?;
    Ok(Some(event))
}

/// Writes one change to the history, the projected SQL rows and the table of objects.
pub fn record(db: &Connection, projection: Projection, event: &Event) -> rusqlite::Result<()> {
    let Event { revision, key, value, previous } = event;
    db.prepare_cached(
        "INSERT INTO fv_history (revision, key, deleted, previous, previous_create, previous_mod)
         VALUES (?1, ?2, ?3, ?4, ?5, ?6)",
    )?
    .execute(params![
        signed(revision.0),
        key.as_bytes(),
        value.is_none(),
        previous.as_ref().map(|kv| &kv.value),
        previous.as_ref().map(|kv| signed(kv.create_revision.0)),
        previous.as_ref().map(|kv| signed(kv.mod_revision.0)),
    ])?;
    let old_value = previous.as_ref().map(|kv| kv.value.as_slice());
    replace_rows(db, projection, key, old_value, value.as_ref().map(|kv| kv.value.as_slice()))?;
    match value {
        None => {
            db.prepare_cached("DELETE FROM fv_objects WHERE key = ?1")?.execute([key.as_bytes()])?;
        }
        Some(kv) => {
            let sql = if previous.is_some() {
                "UPDATE fv_objects SET value = ?2, create_revision = ?3, mod_revision = ?4 WHERE key = ?1"
            } else {
                "INSERT INTO fv_objects (key, value, create_revision, mod_revision) VALUES (?1, ?2, ?3, ?4)"
            };
            db.prepare_cached(sql)?.execute(params![
                key.as_bytes(),
                kv.value,
                signed(kv.create_revision.0),
                signed(revision.0)
            ])?;
        }
    }
    Ok(())
}

/// Waits for the current batch to be applied, and makes the catalog refuse further ones.
///
/// If `whole` says that the catalog is intact, its checksum is written so that the next start can reuse it. Otherwise
/// the next start rebuilds it.
pub fn close(catalog: &Mutex<Catalog>, whole: bool) {
    let mut catalog = lock(catalog);
    if !std::mem::replace(&mut catalog.closed, true) && whole {
        catalog.write_checksum();
    }
    catalog.checkpoints.abandon();
}

/// Raft's state machine over the catalog.
pub struct StateMachine {
    catalog: Arc<Mutex<Catalog>>,
    shared: Arc<Shared>,
    snapshots: Arc<Snapshots>,
}

pub fn lock(catalog: &Mutex<Catalog>) -> MutexGuard<'_, Catalog> {
    // Poisoning is harmless: a panic leaves at worst an open transaction, which SQLite rolls back.
    catalog.locked()
}

impl StateMachine {
    /// Creates the state machine for `catalog`, and the shared state through which it publishes changes to readers.
    pub fn over(catalog: Catalog, snapshots: Arc<Snapshots>, health: Arc<Health>) -> (Self, Arc<Shared>) {
        let at = &catalog.at;
        let shared = Shared::new(&catalog.path, catalog.generation, Revision(at.revision), at.entries(), health);
        let shared = Arc::new(shared);
        let machine = Self { catalog: Arc::new(Mutex::new(catalog)), shared: Arc::clone(&shared), snapshots };
        (machine, shared)
    }

    /// The handle to pass to [`close`].
    pub fn catalog(&self) -> Arc<Mutex<Catalog>> {
        Arc::clone(&self.catalog)
    }

    /// Replaces the catalog with the one in `snapshot`.
    fn install(
        catalog: &mut Catalog,
        shared: &Shared,
        snapshots: &Snapshots,
        meta: &SnapshotMeta,
        mut snapshot: SnapshotFile,
    ) -> io::Result<()> {
        if catalog.closed {
            return Err(io::Error::other("the node was shut down"));
        }
        let dir = snapshots.dir().to_owned();
        let generation = catalog.generation + 1;
        // Save the snapshot first, so that after a crash the next start finds and installs it.
        snapshots.keep(meta, &mut snapshot)?;

        // Copy the snapshot into the next generation's file, open that, and check that it has the announced state.
        let mut file = tempfile::Builder::new().prefix("incoming-").tempfile_in(&dir)?;
        copy_checked(&snapshot, file.as_file_mut())?;
        file.as_file().sync_all()?;
        file.persist(dir.join(file_name(generation))).map_err(|error| error.error)?;
        crate::marker::sync_dir(&dir)?;
        let new_catalog = catalog.successor(&dir).map_err(io::Error::other)?;
        if new_catalog.at.applied != meta.last_log_id {
            return Err(io::Error::other(format!(
                "the snapshot holds the state at {:?} but is announced as {:?}",
                new_catalog.at.applied, meta.last_log_id
            )));
        }

        // Switch to the new catalog and tell the readers. A simulation can inject the bug of not telling them.
        *catalog = new_catalog;
        seen!(Installed { at: catalog.at.applied.map(Into::into), revision: catalog.at.revision });
        if injected_bug!(InstallUnannounced) {
            return Ok(());
        }
        shared.replace(&catalog.path, generation, Revision(catalog.at.revision), catalog.at.entries());
        Catalog::remove_others(&dir, generation).map_err(io::Error::other)
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        let catalog = lock(&self.catalog);
        Ok((catalog.at.applied, catalog.at.membership.clone()))
    }

    async fn apply<Strm>(&mut self, mut stream: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        loop {
            // Collect a batch of entries.
            let mut entries = Vec::new();
            let mut responders = Vec::new();
            let mut bytes = 0;
            while entries.len() < BATCH_ENTRIES && bytes < BATCH_BYTES {
                let Some(item) = stream.next().await else { break };
                let (entry, responder) = item?;
                bytes += entry_bytes(&entry);
                entries.push(entry);
                responders.push(responder);
            }
            if entries.is_empty() {
                return Ok(());
            }

            // Apply the batch on a blocking thread, and then send each entry's result to its proposer.
            let catalog = Arc::clone(&self.catalog);
            let shared = Arc::clone(&self.shared);
            let results = blocking(move || {
                let mut catalog = lock(&catalog);
                if catalog.closed {
                    return Err(io::Error::other("the node was shut down"));
                }
                let working = shared.health.machine.begin();
                let applied = catalog.apply(&entries);
                drop(working);
                let (results, events) = applied.map_err(|error| {
                    shared.health.fail_with("the catalog cannot be written", &error);
                    io::Error::other(error)
                })?;
                // Publish before replying, so that a writer who reads immediately sees its own write.
                shared.publish(events, Revision(catalog.at.revision), catalog.at.entries());
                Ok(results)
            })
            .await??;
            for (responder, result) in responders.into_iter().zip(results) {
                if let Some(responder) = responder {
                    responder.send(result);
                }
            }
        }
    }

    /// Returns a builder if a snapshot is forced, or if one is due and fits on the disk. `None` postpones the snapshot.
    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<SnapshotBuilder> {
        let (path, entries, bytes) = {
            let catalog = lock(&self.catalog);
            (catalog.path.clone(), catalog.at.entries(), vacuum::total_bytes(&catalog.db).unwrap_or(0))
        };
        if !force && !self.snapshots.due(entries, bytes) {
            return None;
        }
        if !force && !self.snapshots.has_space(bytes) {
            return None;
        }
        // The log will be purged up to this snapshot. Make a checkpoint first, so that a catalog that is reused after a
        // kill does not need the purged entries.
        let catalog = Arc::clone(&self.catalog);
        let checkpoint = blocking(move || {
            let catalog = &mut *lock(&catalog);
            if !catalog.closed {
                catalog.checkpoints.empty_wal(&catalog.db);
            }
        });
        if let Err(error) = checkpoint.await {
            tracing::warn!(%error, "no checkpoint was made before the snapshot");
        }
        Some(SnapshotBuilder::new(&path, Arc::clone(&self.snapshots), Arc::clone(&self.shared.health)))
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        let path = lock(&self.catalog).path.clone();
        SnapshotBuilder::new(&path, Arc::clone(&self.snapshots), Arc::clone(&self.shared.health))
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: SnapshotFile) -> Result<(), io::Error> {
        let catalog = Arc::clone(&self.catalog);
        let shared = Arc::clone(&self.shared);
        let snapshots = Arc::clone(&self.snapshots);
        let meta = meta.clone();
        blocking(move || {
            Self::install(&mut lock(&catalog), &shared, &snapshots, &meta, snapshot).inspect_err(|error| {
                shared.health.fail_with("a snapshot cannot be installed", error);
            })
        })
        .await?
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        let snapshots = Arc::clone(&self.snapshots);
        blocking(move || snapshots.current()).await?
    }
}

#[cfg(test)]
mod tests;

pub type Raft = openraft::Raft<TypeConfig, StateMachine>;
