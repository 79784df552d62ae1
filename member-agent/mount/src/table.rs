//! The open-file table, stored in a memfd that the agent also holds, so a successor can take over.
//!
//! Each open file and each passthrough backing file has a 32-byte record. A record is written by one call within one
//! page, so it is atomic if the process is killed.
//!
//! Ordering: an open is recorded with its request id before the kernel gets the reply. The kernel resends unanswered
//! requests to a successor, so a resent open was never delivered and its record is dropped. A close removes the record
//! before the reply, so a resent close is a no-op. A process can die between registering a backing file and recording
//! it; registrations are serialized and their ids are sequential, so that can only be the id after the last recorded
//! one.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt;

use nix::sys::memfd::{MFdFlags, memfd_create};

/// Record size: four native-endian u64 values.
const RECORD_BYTES: usize = 32;
/// Identifies the table's format. The header record holds this number, followed by the last registered backing id.
const MAGIC: u64 = u64::from_be_bytes(*b"fluvopn1");
const EMPTY: u64 = 0;
const DAEMON: u64 = 1;
const PASSTHROUGH: u64 = 2;
const REGISTERED: u64 = 3;
/// Set in the id of a resent request (`FUSE_UNIQUE_RESEND` in linux/fuse.h).
const RESEND_FLAG: u64 = 1 << 63;

/// An open file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct OpenFile {
    /// The file's inode number.
    pub inode: u64,
    /// Whether the file is open in passthrough mode.
    pub passthrough: bool,
    /// The id of the FUSE request that opened the file.
    pub request: u64,
}

/// State recovered from the previous process.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Found {
    /// Open files by their handles.
    pub files: BTreeMap<u64, OpenFile>,
    /// Inodes by backing id.
    pub registered: BTreeMap<u32, u64>,
    /// A backing id that may have been registered but not recorded.
    pub unrecorded: Option<u32>,
}

/// The open-file table. Only one process may use it at a time.
#[derive(Debug)]
pub(crate) struct Table {
    file: File,
    /// Record indexes by file handle and, in `registered`, by backing id.
    files: BTreeMap<u64, u64>,
    registered: BTreeMap<u32, u64>,
    /// The indexes of unused records.
    free: Vec<u64>,
    /// The total number of records.
    records: u64,
}

/// The id that a request had when the kernel first sent it.
pub(crate) fn original_id(number: u64) -> u64 {
    number & !RESEND_FLAG
}

/// Whether the kernel has resent this request, because the previous process left it unanswered.
pub(crate) fn is_resent(number: u64) -> bool {
    number & RESEND_FLAG != 0
}

impl Table {
    /// An empty table.
    ///
    /// # Errors
    /// When there is no memory.
    pub(crate) fn new() -> io::Result<Self> {
        let file = File::from(memfd_create("open files", MFdFlags::MFD_CLOEXEC)?);
        let table = Self::of(file);
        table.write(0, [MAGIC, 0, 0, 0])?;
        Ok(table)
    }

    /// Loads the previous process's table.
    ///
    /// # Errors
    /// If the format is not recognized.
    pub(crate) fn inherit(file: OwnedFd) -> io::Result<(Self, Found)> {
        let file = File::from(file);
        let mut bytes = vec![0; usize::try_from(file.metadata()?.len()).unwrap_or(usize::MAX)];
        file.read_exact_at(&mut bytes, 0)?;
        let mut records = bytes.as_chunks::<RECORD_BYTES>().0.iter().map(|record| numbers(record));
        let Some([MAGIC, last_backing_id, ..]) = records.next() else {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the open file table belongs to another version"));
        };
        let mut table = Self::of(file);
        let mut inherited = Found::default();
        for [kind, inode, number, request] in records {
            let record_index = table.records;
            table.records += 1;
            match (kind, u32::try_from(number)) {
                (DAEMON | PASSTHROUGH, _) => {
                    let passthrough = kind == PASSTHROUGH;
                    table.files.insert(number, record_index);
                    inherited.files.insert(number, OpenFile { inode, passthrough, request });
                }
                (REGISTERED, Ok(number)) => {
                    table.registered.insert(number, record_index);
                    inherited.registered.insert(number, inode);
                }
                _ => table.free.push(record_index),
            }
        }
        // The previous process may have died after it registered the next backing id, but before it recorded that id.
        // In a new table `last_backing_id` is 0, and backing ids start at 1.
        let next_backing_id = u32::try_from(last_backing_id).ok().and_then(|id| id.checked_add(1));
        inherited.unrecorded = next_backing_id.filter(|id| !inherited.registered.contains_key(id));
        Ok((table, inherited))
    }

    /// A table over `file` that so far knows only the header record.
    fn of(file: File) -> Self {
        Self { file, files: BTreeMap::new(), registered: BTreeMap::new(), free: Vec::new(), records: 1 }
    }

    /// The memfd that holds the table, to be passed to a process that takes over the mount.
    pub(crate) fn file(&self) -> &File {
        &self.file
    }

    /// Records an open file. Call before replying to the kernel.
    ///
    /// # Errors
    /// If out of memory; nothing is recorded.
    pub(crate) fn opened(&mut self, handle: u64, open: OpenFile) -> io::Result<()> {
        let kind = if open.passthrough { PASSTHROUGH } else { DAEMON };
        let at = self.add([kind, open.inode, handle, open.request])?;
        self.files.insert(handle, at);
        Ok(())
    }

    /// Removes the record of a file that has been closed.
    pub(crate) fn closed(&mut self, handle: u64) {
        if let Some(at) = self.files.remove(&handle) {
            self.clear(at);
        }
    }

    /// Records that an inode's cache file is registered for passthrough under the backing id `number`.
    ///
    /// # Errors
    /// If out of memory; nothing is recorded.
    pub(crate) fn registered(&mut self, number: u32, inode: u64) -> io::Result<()> {
        let at = self.add([REGISTERED, inode, number.into(), 0])?;
        self.registered.insert(number, at);
        self.write(0, [MAGIC, number.into(), 0, 0])
    }

    /// Removes a backing file's record. Call after unregistering it with the kernel.
    pub(crate) fn unregistered(&mut self, number: u32) {
        if let Some(at) = self.registered.remove(&number) {
            self.clear(at);
        }
    }

    /// Writes a record into a free slot or at the end of the table, and returns its index.
    fn add(&mut self, record: [u64; 4]) -> io::Result<u64> {
        let at = self.free.last().copied().unwrap_or(self.records);
        self.write(at, record)?;
        if self.free.pop().is_none() {
            self.records += 1;
        }
        Ok(at)
    }

    fn clear(&mut self, at: u64) {
        match self.write(at, [EMPTY; 4]) {
            Ok(()) => self.free.push(at),
            // A failure is unlikely, since the page is already allocated. At worst, the next mount process leaks the
            // file.
            Err(error) => tracing::warn!(%error, "cannot remove the record of a closed file"),
        }
    }

    fn write(&self, at: u64, record: [u64; 4]) -> io::Result<()> {
        let mut bytes = [0; RECORD_BYTES];
        for (place, number) in bytes.as_chunks_mut().0.iter_mut().zip(record) {
            *place = number.to_ne_bytes();
        }
        self.file.write_all_at(&bytes, at * RECORD_BYTES as u64)
    }
}

/// Decodes a record into its four numbers.
fn numbers(record: &[u8]) -> [u64; 4] {
    let mut numbers = [0; 4];
    for (number, bytes) in numbers.iter_mut().zip(record.as_chunks().0) {
        *number = u64::from_ne_bytes(*bytes);
    }
    numbers
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(inode: u64, request: u64) -> OpenFile {
        OpenFile { inode, passthrough: inode.is_multiple_of(2), request }
    }

    fn successor(table: &Table) -> (Table, Found) {
        Table::inherit(table.file().try_clone().unwrap().into()).unwrap()
    }

    #[test]
    fn successor_recovers_exactly_the_live_records() {
        let mut table = Table::new().unwrap();
        assert_eq!(successor(&table).1, Found { unrecorded: Some(1), ..Found::default() });
        for handle in 0..300 {
            table.opened(handle, open(handle + 1000, handle * 2)).unwrap();
        }
        table.registered(7, 1000).unwrap();
        table.registered(8, 1002).unwrap();
        table.unregistered(8);
        for handle in 10..300 {
            table.closed(handle);
        }
        let (mut next, found) = successor(&table);
        assert_eq!(found.files, (0..10).map(|handle| (handle, open(handle + 1000, handle * 2))).collect());
        assert_eq!((found.registered, found.unrecorded), ([(7, 1000)].into(), Some(9)));
        // The next successor sees the changes, which reuse freed records.
        next.closed(3);
        next.opened(1 << 40, open(5, 6)).unwrap();
        let (last, found) = successor(&next);
        assert!(!found.files.contains_key(&3) && found.files[&(1 << 40)] == open(5, 6));
        assert_eq!(last.file().metadata().unwrap().len(), table.file().metadata().unwrap().len());
    }

    #[test]
    fn invalid_table_file_is_rejected() {
        let file = File::from(memfd_create("other", MFdFlags::empty()).unwrap());
        file.write_all_at(&[1; 64], 0).unwrap();
        assert_eq!(Table::inherit(file.into()).unwrap_err().kind(), io::ErrorKind::InvalidData);
    }

    #[test]
    fn resent_request_keeps_its_id() {
        assert_eq!((original_id(12), is_resent(12)), (12, false));
        assert_eq!((original_id(RESEND_FLAG | 12), is_resent(RESEND_FLAG | 12)), (12, true));
    }
}
