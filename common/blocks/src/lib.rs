//! The database in which a hub or an agent keeps manifest blocks. All functions do blocking I/O.
//!
//! [`table`] has the SQL, [`files`] migrates the layout of earlier releases, and [`salvage`] reads a damaged database.
//!
//! Invariants: a block is returned only if it has the hash that was asked for, so damage can lose a block but never
//! change one; a block is durable when [`BlockDatabase::put`] returns; nothing is created before the first write.

mod batch;
mod files;
mod salvage;
mod table;
#[cfg(test)]
mod tests;

use std::io::Write as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, RwLock};
use std::time::{Duration, SystemTime};
use std::{fs, io};

use fluvial_base::helpers::poison::{IgnorePoison as _, Locked as _};
use fluvial_base::manifest::hash::BlockHash;
use fluvial_runtime::clock;
use rusqlite::{Connection, ErrorCode, OpenFlags};

use crate::batch::BATCH_BLOCKS;
pub use crate::batch::Batch;
use crate::salvage::is_damage;
pub use crate::table::Stored;

/// The database's name in its directory.
pub const FILE: &str = "blocks.db";
/// The name of a damaged database until its blocks have been copied. It is then renamed to `SALVAGED`.
const DAMAGED: &str = "damaged.db";
const SALVAGED: &str = "salvaged.db";
/// The file that is written after an I/O error, to test whether the disk is full.
const SPACE_PROBE: &str = "space-probe";
/// The size of that test file, which exceeds any single write of SQLite.
const SPACE_PROBE_BYTES: usize = 128 << 10;
/// The bytes that a salvage leaves free on the disk, because a hub's store shares it. On a small disk, a quarter stays
/// free instead.
const SALVAGE_RESERVE: u64 = 1 << 30;
/// The owner under which blocks are stored if their real owner is unknown.
const NO_OWNER: &str = "";
/// How many blocks one transaction removes. Each changes a few pages, whatever its size.
const REMOVED_AT_ONCE: usize = 64;
/// While space is freed, the write-ahead log is emptied once it has this size.
const MOST_LOG_BYTES: u64 = 2 << 20;
const MOST_IDLE_READERS: usize = 4;
const BUSY_TIMEOUT: Duration = Duration::from_secs(30);

/// Which other processes use a database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// No other process uses the database, so SQLite needs no memory-mapped file.
    Exclusive,
    /// This process writes, and others may read.
    Shared,
    /// Another process writes and repairs.
    Reader,
}

/// A connection, and the inode of the file that it has opened. A repair replaces the file, so another inode means that
/// the connection is stale.
#[derive(Debug)]
struct Opened {
    connection: Connection,
    inode: u64,
}

#[derive(Debug)]
pub struct BlockDatabase {
    directory: PathBuf,
    access: Access,
    /// A repair holds this lock exclusively, so that readers do not conclude that the blocks it has yet to copy are
    /// lost.
    repairing: RwLock<()>,
    readers: Mutex<Vec<Opened>>,
    writer: Mutex<Option<Opened>>,
    damage: AtomicU64,
    /// Measures how many bytes a salvage may take in a directory.
    room: fn(&Path) -> io::Result<u64>,
}

/// The bytes that a salvage may use: the free space of the directory's disk, less a reserve.
fn room_on_disk(directory: &Path) -> io::Result<u64> {
    let disk = nix::sys::statvfs::statvfs(directory)?;
    let reserve = (disk.blocks().saturating_mul(disk.fragment_size()) / 4).min(SALVAGE_RESERVE);
    Ok(disk.blocks_available().saturating_mul(disk.fragment_size()).saturating_sub(reserve))
}

impl BlockDatabase {
    /// Opens the database in `directory`, and creates the directory.
    pub fn open(directory: &Path, access: Access) -> io::Result<Self> {
        fs::create_dir_all(directory)?;
        let (repairing, readers, writer, damage) = Default::default();
        Ok(Self { directory: directory.to_owned(), access, repairing, readers, writer, damage, room: room_on_disk })
    }

    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// How many times damage has been found. A caller that caches which blocks exist must clear its cache when this
    /// changes.
    pub fn damage_count(&self) -> u64 {
        self.damage.load(Ordering::Relaxed)
    }

    /// The block with this hash; `None` if it is missing or damaged.
    ///
    /// Looks in the database, and then in a damaged database that is not salvaged yet.
    pub fn get(&self, hash: &BlockHash) -> io::Result<Option<Stored>> {
        let find = || self.read(|connection| table::find(connection, hash));
        let found = find()?;
        if found.block.is_some() {
            return Ok(found.block);
        }
        if found.is_damaged {
            tracing::warn!(block = %hash, "a manifest block in {} is damaged", self.directory.join(FILE).display());
            self.damage.fetch_add(1, Ordering::Relaxed);
        }
        match self.find_unsalvaged(hash) {
            Some(block) => Ok(Some(block)),
            // The block may have been salvaged meanwhile.
            None => Ok(find()?.block),
        }
    }

    /// Looks for a block in the damaged database that has not been salvaged yet for lack of disk space. Any error
    /// counts as not found.
    fn find_unsalvaged(&self, hash: &BlockHash) -> Option<Stored> {
        let _no_repair = self.repairing.read().ignore_poison();
        if !self.directory.join(DAMAGED).exists() {
            return None;
        }
        let damaged = self.connect(DAMAGED, OpenFlags::empty()).ok()?;
        table::find(&damaged, hash).ok()?.block
    }

    /// Stores blocks in one transaction, and touches those that exist. The new ones count towards the bytes of `owner`.
    ///
    /// # Errors
    /// If the disk fails, with [`io::ErrorKind::StorageFull`] if it is full.
    pub fn put(&self, blocks: &[impl AsRef<[u8]>], owner: &str) -> io::Result<()> {
        let blocks: Vec<&[u8]> = blocks.iter().map(AsRef::as_ref).collect();
        if blocks.is_empty() {
            return Ok(());
        }
        self.write(&|connection| table::put(connection, &blocks, owner, clock::for_records()))
    }

    /// Records that these blocks, as far as they exist, were used at `time`.
    pub fn touch(&self, hashes: &[BlockHash], time: SystemTime) -> io::Result<()> {
        self.write(&|connection| table::touch(connection, hashes, time))
    }

    /// Calls `visit` with the hash of each block and the time of its last use. Hashes are computed from the data, so a
    /// damaged block appears under a different hash.
    pub fn for_each(&self, mut visit: impl FnMut(BlockHash, SystemTime)) -> io::Result<()> {
        let mut after = 0;
        loop {
            let page = self.read(|connection| table::page(connection, after))?;
            let Some(&(last_id, ..)) = page.last() else { return Ok(()) };
            after = last_id;
            page.into_iter().for_each(|(_, hash, used)| visit(hash, used));
        }
    }

    /// Removes those of the blocks that were last used no later than `unused_since`, and gives their space back to the
    /// file system. Returns their number. Needs only a few megabytes of free space, however much it removes.
    pub fn remove(&self, hashes: &[BlockHash], unused_since: SystemTime) -> io::Result<usize> {
        let mut removed = 0;
        for hashes in hashes.chunks(REMOVED_AT_ONCE) {
            removed += self.write_to_free(&|connection| table::remove(connection, hashes, unused_since))?;
        }
        if removed > 0 {
            self.shrink()?;
        }
        Ok(removed)
    }

    /// Gives the free pages and the write-ahead log back to the file system.
    pub fn shrink(&self) -> io::Result<()> {
        if self.inode().is_none() {
            return Ok(());
        }
        while self.write_to_free(&table::shrink)? {}
        self.write(&|connection| table::empty_log(connection))
    }

    /// Runs one small transaction that frees space. The write-ahead log is emptied first if it is large, and again
    /// after a failure, so that it never holds the space that others need.
    fn write_to_free<T>(&self, work: &dyn Fn(&mut Connection) -> rusqlite::Result<T>) -> io::Result<T> {
        let log = self.directory.join(format!("{FILE}-wal"));
        self.write(&|connection| {
            if fs::metadata(&log).is_ok_and(|file| file.len() >= MOST_LOG_BYTES) {
                table::empty_log(connection)?;
            }
            let outcome = work(connection);
            if outcome.is_err() {
                // The first error is the one to report.
                let _ = table::empty_log(connection);
            }
            outcome
        })
    }

    /// The approximate number of bytes that count towards `owner`: those of the blocks that it has stored first or
    /// adopted.
    pub fn bytes_of(&self, owner: &str) -> io::Result<u64> {
        self.read(|connection| table::bytes_of(connection, owner))
    }

    /// Makes `owner` the owner of those of the blocks that have none, so that they count towards its bytes.
    pub fn adopt(&self, hashes: &[BlockHash], owner: &str) -> io::Result<()> {
        hashes
            .chunks(BATCH_BLOCKS)
            .try_for_each(|hashes| self.write(&|connection| table::adopt(connection, hashes, owner)))
    }

    /// Stops counting the blocks without an owner, so that [`Self::bytes_of`] shows whether more such blocks arrive.
    /// They can still be adopted.
    pub fn forget_unowned(&self) -> io::Result<()> {
        self.write(&|connection| table::forget_unowned(connection))
    }

    /// Finishes a repair that was interrupted or lacked room.
    pub fn finish_repair(&self) -> io::Result<()> {
        if self.directory.join(DAMAGED).exists() {
            let _alone = self.repairing.write().ignore_poison();
            self.salvage(DAMAGED)?;
        }
        Ok(())
    }

    /// Moves the blocks that an earlier release has left in files into the database. Returns the number of files. An
    /// interruption loses nothing.
    pub fn move_files(&self) -> io::Result<usize> {
        files::move_all(&self.directory, &|blocks| self.put(blocks, NO_OWNER))
    }

    fn inode(&self) -> Option<u64> {
        fs::metadata(self.directory.join(FILE)).ok().map(|file| file.ino())
    }

    /// Opens the database file `name` for reading and writing, with the additional `flags`.
    fn connect(&self, name: &str, flags: OpenFlags) -> rusqlite::Result<Connection> {
        let vfs = if self.access == Access::Exclusive { "unix-excl" } else { "unix" };
        let flags = flags | OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        let connection = Connection::open_with_flags_and_vfs(self.directory.join(name), flags, vfs)?;
        connection.busy_timeout(BUSY_TIMEOUT)?;
        Ok(connection)
    }

    /// Runs `work` on a pooled connection, and repairs any damage that it finds. Returns the default value if nothing
    /// has been written yet.
    fn read<T: Default>(&self, work: impl Fn(&Connection) -> rusqlite::Result<T>) -> io::Result<T> {
        self.repairing_damage(&|| {
            let Some(inode) = self.inode() else { return Ok(T::default()) };
            let idle = self.readers.locked().pop().filter(|opened| opened.inode == inode);
            let opened = match idle {
                Some(opened) => opened,
                None => {
                    let connection = self.connect(FILE, OpenFlags::empty())?;
                    if table::is_new(&connection)? {
                        return Ok(T::default());
                    }
                    Opened { connection, inode }
                }
            };
            let result = work(&opened.connection)?;
            let mut readers = self.readers.locked();
            if readers.len() < MOST_IDLE_READERS {
                readers.push(opened);
            }
            Ok(result)
        })
    }

    fn write<T>(&self, work: &dyn Fn(&mut Connection) -> rusqlite::Result<T>) -> io::Result<T> {
        self.repairing_damage(&|| self.try_write(work))
    }

    /// Runs `work` on the single writing connection, without repairing damage. The connection is opened, and the
    /// database created, on first use and after the file was replaced.
    fn try_write<T>(&self, work: &dyn Fn(&mut Connection) -> rusqlite::Result<T>) -> rusqlite::Result<T> {
        let mut writer = self.writer.locked();
        let opened = match writer.take().filter(|opened| Some(opened.inode) == self.inode()) {
            Some(opened) => opened,
            None => {
                // Recreate the directory in case it is gone. If that fails, opening the database reports the error.
                let _ = fs::create_dir_all(&self.directory);
                let connection = self.connect(FILE, OpenFlags::SQLITE_OPEN_CREATE)?;
                table::prepare(&connection)?;
                Opened { connection, inode: self.inode().unwrap_or_default() }
            }
        };
        work(&mut writer.insert(opened).connection)
    }

    /// Runs `work`. If it finds the database damaged, rebuilds the database from the blocks that can be salvaged, and
    /// runs `work` again. A process that only reads does not repair.
    fn repairing_damage<T>(&self, work: &dyn Fn() -> rusqlite::Result<T>) -> io::Result<T> {
        let attempt = || {
            let _no_repair = self.repairing.read().ignore_poison();
            (self.inode(), work())
        };
        let (inode, error) = match attempt() {
            (inode, Err(error)) if is_damage(&error) && self.access != Access::Reader => (inode, error),
            (_, result) => return result.map_err(|error| self.failure(&error)),
        };
        let alone = self.repairing.write().ignore_poison();
        // If the inode has changed, another thread has already replaced the damaged file.
        if self.inode() == inode {
            tracing::warn!(%error, "{} is damaged and will be rebuilt", self.directory.join(FILE).display());
            self.damage.fetch_add(1, Ordering::Relaxed);
            self.readers.locked().clear();
            *self.writer.locked() = None;
            // Do not overwrite an earlier damaged database that still waits for disk space to be salvaged: it has far
            // more blocks than this one.
            let name = if self.directory.join(DAMAGED).exists() { SALVAGED } else { DAMAGED };
            self.rename(FILE, name)?;
            self.salvage(name)?;
        }
        drop(alone);
        attempt().1.map_err(|error| self.failure(&error))
    }

    /// Renames a closed database with its write-ahead log.
    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let path = |name: &str, suffix: &str| self.directory.join(format!("{name}{suffix}"));
        let if_present = |result: io::Result<()>| match result {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result,
        };
        if_present(fs::remove_file(path(to, "-wal")))?;
        if_present(fs::remove_file(path(from, "-shm")))?;
        if_present(fs::rename(path(from, "-wal"), path(to, "-wal")))?;
        fs::rename(path(from, ""), path(to, ""))
    }

    /// Copies the readable blocks of the damaged database `name` into the current one. The damaged file is kept, since
    /// other tools may recover more.
    ///
    /// If the disk lacks room for the copy, only logs a warning and returns `Ok`.
    fn salvage(&self, name: &str) -> io::Result<()> {
        let file_size = |name: &str| fs::metadata(self.directory.join(name)).map_or(0, |file| file.len());
        // Subtract what an interrupted salvage has already copied.
        let bytes_to_copy = file_size(name).saturating_sub(file_size(FILE));
        let missing_bytes = bytes_to_copy.saturating_sub((self.room)(&self.directory)?);
        if missing_bytes > 0 {
            tracing::warn!(
                "{} cannot be salvaged until its disk has {} MiB more free space; blocks are read from it meanwhile",
                self.directory.join(name).display(),
                missing_bytes.div_ceil(1 << 20)
            );
            return Ok(());
        }
        let put = |blocks: &[Vec<u8>]| {
            let blocks: Vec<&[u8]> = blocks.iter().map(Vec::as_slice).collect();
            self.try_write(&|connection| table::put(connection, &blocks, NO_OWNER, clock::for_records()))
        };
        let copy_result = self.connect(name, OpenFlags::empty()).and_then(|damaged| salvage::copy(&damaged, &put));
        let blocks = copy_result.map_err(|error| self.failure(&error))?;
        if name == DAMAGED {
            self.rename(DAMAGED, SALVAGED)?;
        }
        tracing::warn!(
            blocks,
            "salvaged manifest blocks; lost ones are fetched or scanned again, and you may then delete {}",
            self.directory.join(SALVAGED).display()
        );
        Ok(())
    }

    /// Whether the disk is full or a quota is exhausted, which is tested by writing a small file.
    fn lacks_space(&self) -> bool {
        let path = self.directory.join(SPACE_PROBE);
        let written = fs::File::create(&path).and_then(|mut file| {
            file.write_all(&vec![1; SPACE_PROBE_BYTES])?;
            file.sync_data()
        });
        let _ = fs::remove_file(path);
        written.is_err_and(|error| matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded))
    }

    /// Converts an SQLite error to an I/O error that names the database. Its kind is `StorageFull` if space is lacking.
    fn failure(&self, error: &rusqlite::Error) -> io::Error {
        let is_full = match error.sqlite_error_code() {
            Some(ErrorCode::DiskFull) => true,
            // SQLite reports an exhausted quota, or a full disk at a flush, as a general I/O error. So test for space.
            Some(ErrorCode::SystemIoFailure | ErrorCode::CannotOpen) => {
                self.access != Access::Reader && self.lacks_space()
            }
            _ => false,
        };
        let kind = if is_full { io::ErrorKind::StorageFull } else { io::ErrorKind::Other };
        io::Error::new(kind, format!("{}: {error}", self.directory.join(FILE).display()))
    }
}
