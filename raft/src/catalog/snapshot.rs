//! ② Raft snapshots: copies of the catalog that allow log compaction and let new hubs catch up.
//!
//! SQLite's backup API copies one read transaction while writes continue. The file is synced, then renamed to a name
//! that contains its position and checksum. The checksum is verified when it is sent or installed.
//!
//! Invariants: the log is purged only below a synced snapshot; at most one snapshot is kept.

use std::fs::File;
use std::io::{self, Seek as _, Write as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use fluvial_base::helpers::poison::Locked as _;
use fluvial_checksums::Checksum;
use openraft::storage::RaftSnapshotBuilder;
use rusqlite::backup::{Backup, StepResult};
use rusqlite::{Connection, OpenFlags};

use crate::blocking::{blocking, injected_bug, seen};
use crate::catalog::position::Position;
use crate::catalog::schema::{open_reader, read_state};
use crate::database;
use crate::health::Health;
use crate::marker::sync_dir;
use crate::space::{Space, free_bytes};
use crate::types::{LogId, Snapshot, SnapshotFile, SnapshotMeta, TypeConfig};

/// A snapshot is due only after one new log entry per this many bytes of catalog. This keeps the cost of snapshots per
/// entry below the cost of writing the entry.
const BYTES_PER_ENTRY: u64 = 2048;
/// Free space to leave for the writes during a snapshot, besides an eighth of the snapshot's size.
const SPARE_BYTES: u64 = 4 << 20;
const MAX_SPARE_BYTES: u64 = 32 << 20;
/// The lock timeout for a new snapshot file. It is short, because no other connection uses that file.
const BUSY: std::time::Duration = std::time::Duration::from_secs(1);
/// The buffer size for copying a snapshot.
const CHUNK: usize = 256 << 10;

/// Copies `from` into `to` and verifies the checksum.
pub fn copy_checked(from: &SnapshotFile, to: &mut File) -> io::Result<()> {
    let mut source = &from.file;
    source.rewind()?;
    let Checksum { bytes, crc32c } = copy(&mut source, Some(to))?;
    if (bytes, crc32c) != (from.bytes, from.crc32c) {
        return Err(io::Error::other("the snapshot file is damaged: checksum mismatch"));
    }
    Ok(())
}

/// Reads all bytes, copying them to `destination` if given, and returns their count and checksum.
pub fn copy(source: &mut impl io::Read, mut destination: Option<&mut File>) -> io::Result<Checksum> {
    let mut buffer = vec![0; CHUNK];
    let mut bytes = 0;
    let mut crc32c = 0;
    loop {
        let bytes_read = source.read(&mut buffer)?;
        if bytes_read == 0 {
            return Ok(Checksum { bytes, crc32c });
        }
        let chunk = &buffer[..bytes_read];
        crc32c = crc32c::crc32c_append(crc32c, chunk);
        bytes += bytes_read as u64;
        if let Some(destination) = destination.as_mut() {
            destination.write_all(chunk)?;
        }
    }
}

/// A retained snapshot, as described by its file name.
#[derive(Debug, Clone, PartialEq, Eq)]
struct RetainedSnapshot {
    entries: u64,
    crc32c: u32,
}

impl RetainedSnapshot {
    fn name(&self) -> String {
        format!("snapshot-{}-{:08x}.db", self.entries, self.crc32c)
    }

    /// Parses a file name of the form `snapshot-ENTRIES-CRC.db`; `None` for other names.
    fn parse(name: &str) -> Option<Self> {
        let (entries, crc32c) = name.strip_prefix("snapshot-")?.strip_suffix(".db")?.split_once('-')?;
        Some(Self { entries: entries.parse().ok()?, crc32c: u32::from_str_radix(crc32c, 16).ok()? })
    }
}

/// The snapshot directory of one node.
pub struct Snapshots {
    dir: PathBuf,
    space: Space,
    /// The fewest new log entries after which another snapshot is due.
    after: u64,
    current: Mutex<Option<RetainedSnapshot>>,
    /// Whether an immediate snapshot was requested.
    forced: AtomicBool,
    /// Whether the lack of space has been logged.
    warned: AtomicBool,
    /// Snapshots that do not match the checksum in their name.
    damaged: Vec<PathBuf>,
    /// The snapshot that was accepted at the start without reading all of it.
    unverified: Option<RetainedSnapshot>,
    /// Whether the `unverified` snapshot has turned out to be damaged, and is still the current one.
    is_damaged: AtomicBool,
}

impl Snapshots {
    /// Finds the newest intact snapshot in `dir` and removes leftovers from crashes. A new snapshot is due after at
    /// least `after` log entries.
    pub fn open(dir: &Path, after: u64) -> io::Result<Self> {
        Self::open_unverified(dir, Space::default(), after, |_| false)
    }

    /// Finds the newest usable snapshot in `dir` and removes leftovers from crashes, like [`Self::open`].
    ///
    /// If `is_unneeded` says that the node can start without the snapshot that ends at a given log entry, its checksum
    /// is not checked now. Call [`Self::verify`] later for that.
    pub fn open_unverified(
        dir: &Path,
        space: Space,
        snapshot_after: u64,
        is_unneeded: impl Fn(LogId) -> bool,
    ) -> io::Result<Self> {
        let mut unverified_snapshot = None;
        let mut candidates: Vec<(RetainedSnapshot, PathBuf)> = Vec::new();
        for entry in std::fs::read_dir(dir)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            // A crash has interrupted the building or receiving of this snapshot.
            if name.starts_with("incoming-") {
                std::fs::remove_file(entry.path())?;
            } else if let Some(snapshot) = RetainedSnapshot::parse(&name) {
                candidates.push((snapshot, entry.path()));
            }
        }
        candidates.sort_by_key(|(snapshot, _)| snapshot.entries);
        // Take the newest snapshot that is intact, or that need not be read yet, and delete all older ones.
        let mut current_snapshot = None;
        let mut damaged_paths = Vec::new();
        for (snapshot, path) in candidates.into_iter().rev() {
            if current_snapshot.is_some() {
                std::fs::remove_file(path)?;
            } else if position_of(&path).is_some_and(|id| id.index + 1 == snapshot.entries && is_unneeded(id)) {
                unverified_snapshot = Some(snapshot.clone());
                current_snapshot = Some(snapshot);
            } else if copy(&mut File::open(&path)?, None)?.crc32c == snapshot.crc32c {
                current_snapshot = Some(snapshot);
            } else {
                tracing::error!(path = %path.display(), "this snapshot is damaged: checksum mismatch");
                damaged_paths.push(path);
            }
        }
        Ok(Self {
            dir: dir.to_owned(),
            space,
            after: snapshot_after,
            current: Mutex::new(current_snapshot),
            forced: AtomicBool::new(false),
            warned: AtomicBool::new(false),
            damaged: damaged_paths,
            unverified: unverified_snapshot,
            is_damaged: AtomicBool::new(false),
        })
    }

    /// Checks the checksum of the snapshot that [`Self::open_unverified`] accepted unchecked. If that snapshot is still
    /// the current one and is corrupt or unreadable, it is marked as damaged.
    pub fn verify(&self) {
        let Some(unverified) = &self.unverified else { return };
        let path = self.dir.join(unverified.name());
        let checksum = File::open(&path).and_then(|mut file| copy(&mut file, None));
        let current = self.lock();
        if current.as_ref() == Some(unverified) && !checksum.is_ok_and(|checksum| checksum.crc32c == unverified.crc32c)
        {
            tracing::error!(path = %path.display(), "this snapshot is damaged: building a new one from the catalog");
            self.is_damaged.store(true, Ordering::Relaxed);
        }
    }

    /// Whether [`Self::verify`] found the current snapshot to be damaged, so that it must be replaced.
    pub fn is_damaged(&self) -> bool {
        self.is_damaged.load(Ordering::Relaxed)
    }

    /// The number of log entries the snapshot covers; 0 if there is none.
    pub fn entries(&self) -> u64 {
        self.lock().as_ref().map_or(0, |kept| kept.entries)
    }

    /// Removes corrupt snapshots once they are no longer needed. Returns whether there were any.
    pub fn remove_damaged(&self) -> io::Result<bool> {
        for path in &self.damaged {
            std::fs::remove_file(path)?;
        }
        Ok(!self.damaged.is_empty())
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Makes the next request for a snapshot succeed whatever the policy says.
    pub fn force(&self) {
        self.forced.store(true, Ordering::Release);
    }

    /// Whether a snapshot is due for a catalog of size `bytes` that has applied `entries` log entries. A pending
    /// [`Self::force`] makes it due, and is cleared.
    pub fn due(&self, entries: u64, bytes: u64) -> bool {
        if self.forced.swap(false, Ordering::AcqRel) {
            return true;
        }
        let last = self.lock().as_ref().map_or(0, |kept| kept.entries);
        entries.saturating_sub(last) >= self.after.max(bytes / BYTES_PER_ENTRY)
    }

    /// Whether the disk has space for a snapshot of `bytes`, plus a margin for concurrent writes. True if the free
    /// space is unknown. Warns once when space runs out, because the log then keeps growing.
    pub fn has_space(&self, bytes: u64) -> bool {
        let Some(free) = free_bytes(&self.dir) else { return true };
        let enough = free >= bytes.saturating_add((SPARE_BYTES + bytes / 8).min(MAX_SPARE_BYTES));
        if !enough && !self.warned.swap(true, Ordering::Relaxed) {
            tracing::warn!(dir = %self.dir.display(), free, bytes, "no room for a snapshot: the log will grow until there is enough space");
        }
        if enough {
            self.warned.store(false, Ordering::Relaxed);
        }
        enough
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Option<RetainedSnapshot>> {
        self.current.locked()
    }

    /// A temporary file for an incoming snapshot, deleted on drop.
    pub fn incoming(&self) -> io::Result<tempfile::NamedTempFile> {
        tempfile::Builder::new().prefix("incoming-").tempfile_in(&self.dir)
    }

    /// Saves `snapshot`, described by `meta`, as the current snapshot.
    pub fn keep(&self, meta: &SnapshotMeta, snapshot: &mut SnapshotFile) -> io::Result<()> {
        let retained =
            RetainedSnapshot { entries: meta.last_log_id.map_or(0, |id| id.index + 1), crc32c: snapshot.crc32c };
        if self.lock().as_ref() == Some(&retained) {
            return Ok(());
        }
        // A snapshot from the leader is already in a temporary file here, so it need not be copied.
        if let Some(file) = snapshot.received.take() {
            return self.make_current(file, retained);
        }
        let mut file = self.incoming()?;
        copy_checked(snapshot, file.as_file_mut())?;
        self.make_current(file, retained)
    }

    /// Syncs `file`, renames it to be the current snapshot, and deletes the previous one. The file is discarded if the
    /// current snapshot is newer.
    fn make_current(&self, file: tempfile::NamedTempFile, retained: RetainedSnapshot) -> io::Result<()> {
        if !injected_bug!(SnapshotNotSynced) {
            file.as_file().sync_all()?;
        }
        let mut current = self.lock();
        if current.as_ref().is_some_and(|current| current.entries > retained.entries) {
            return Ok(());
        }
        // Two snapshots exist for a moment, so the disk's usage is not measured until the old one is gone.
        let _paused = self.space.pause_measuring();
        file.persist(self.dir.join(retained.name())).map_err(|error| error.error)?;
        sync_dir(&self.dir)?;
        self.is_damaged.store(false, Ordering::Relaxed);
        if let Some(old) = current.replace(retained.clone())
            && old != retained
        {
            std::fs::remove_file(self.dir.join(old.name()))?;
            // A journalling file system may count the space as free only once the removal is durable.
            sync_dir(&self.dir)?;
        }
        Ok(())
    }

    /// Opens the current snapshot, if there is one.
    pub fn current(&self) -> io::Result<Option<Snapshot>> {
        // The lock prevents the file from being replaced before it is opened.
        let current = self.lock();
        let Some(retained) = current.as_ref() else { return Ok(None) };
        let path = self.dir.join(retained.name());
        let file = File::open(&path)?;
        let bytes = file.metadata()?.len();
        let meta = meta_of(&open_reader(&path).map_err(io::Error::other)?)?;
        Ok(Some(Snapshot { meta, snapshot: SnapshotFile { file, bytes, crc32c: retained.crc32c, received: None } }))
    }
}

/// The id of the last log entry that a snapshot file includes. `None` if it has none or cannot be read.
fn position_of(snapshot: &Path) -> Option<LogId> {
    meta_of(&open_reader(snapshot).ok()?).ok()?.last_log_id
}

/// Raft's metadata for the state in `db`: its last applied entry and its membership.
fn meta_of(db: &Connection) -> io::Result<SnapshotMeta> {
    let at = Position::decode(read_state(db).map_err(io::Error::other)?).map_err(io::Error::other)?;
    let last_log_id: Option<LogId> = at.applied;
    Ok(SnapshotMeta { last_log_id, last_membership: at.membership })
}

/// Copies the catalog as it was when the builder was created.
pub struct SnapshotBuilder {
    /// A connection with an open read transaction. The mutex is uncontended, because Raft calls from one task at a
    /// time.
    source: Mutex<Option<rusqlite::Result<Connection>>>,
    snapshots: Arc<Snapshots>,
    health: Arc<Health>,
}

impl SnapshotBuilder {
    /// Opens a read transaction on the catalog at `path`, so that the snapshot has the state of this moment. An error
    /// is kept, and is reported when the snapshot is built.
    pub fn new(path: &Path, snapshots: Arc<Snapshots>, health: Arc<Health>) -> Self {
        let source = (|| {
            let db = open_reader(path)?;
            db.execute_batch("BEGIN")?;
            read_state(&db)?;
            Ok(db)
        })();
        Self { source: Mutex::new(Some(source)), snapshots, health }
    }
}

/// Copies the state that `source` sees into a new file, and makes that file the current snapshot.
pub fn build(source: &Connection, snapshots: &Snapshots) -> io::Result<Snapshot> {
    let meta = meta_of(source)?;
    let mut file = snapshots.incoming()?;

    // Copy the whole database in one step of SQLite's backup API.
    {
        let copy_db = Connection::open_with_flags_and_vfs(file.path(), OpenFlags::default(), database::DATABASE_VFS);
        let mut copy_db = copy_db.map_err(io::Error::other)?;
        // With a journal, the copy would need twice its size.
        copy_db.pragma_update(None, "journal_mode", "OFF").map_err(io::Error::other)?;
        copy_db.pragma_update(None, "synchronous", "OFF").map_err(io::Error::other)?;
        let step = Backup::new(source, &mut copy_db).and_then(|backup| backup.step(-1)).map_err(io::Error::other)?;
        if step != StepResult::Done {
            return Err(io::Error::other("the catalog could not be copied: it stayed locked"));
        }
        drop(copy_db);
        // The copy has inherited WAL mode from the catalog. Turn that off, so that the file can be opened read-only.
        let copy_db = database::open(file.path(), BUSY).map_err(io::Error::other)?;
        copy_db.pragma_update(None, "synchronous", "OFF").map_err(io::Error::other)?;
        copy_db.pragma_update(None, "journal_mode", "DELETE").map_err(io::Error::other)?;
    }

    // Compute the checksum, and give the file its final name.
    file.rewind()?;
    let Checksum { bytes, crc32c } = copy(file.as_file_mut(), None)?;
    let retained = RetainedSnapshot { entries: meta.last_log_id.map_or(0, |id| id.index + 1), crc32c };
    let reopened_file = file.reopen()?;
    snapshots.make_current(file, retained)?;
    seen!(Built { at: meta.last_log_id.map(Into::into) });
    Ok(Snapshot { meta, snapshot: SnapshotFile { file: reopened_file, bytes, crc32c, received: None } })
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let source = self.source.locked().take();
        let source =
            source.ok_or_else(|| io::Error::other("the snapshot was already built"))?.map_err(io::Error::other)?;
        let snapshots = Arc::clone(&self.snapshots);
        let built = blocking(move || build(&source, &snapshots)).await.flatten();
        built.inspect_err(|error| self.health.fail_with("cannot build a snapshot", error))
    }
}
