//! ② A commit counter stored beside the log, to detect lost commits.
//!
//! SQLite discards a write-ahead log from its first corrupt frame onwards. That is right for a torn write, but would
//! silently lose synced data, and a node that forgets an acknowledged vote or entry can cause split brain. Each commit
//! therefore stores a counter, which is copied to this file after the sync. A log with a lower count has lost commits.
//!
//! Invariant: this file is never ahead of the synced log. It is not synced itself: it survives any process crash, while
//! a power failure may leave it behind, which causes no false alarm.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use crate::marker::sync_dir;

/// The file's size. It holds a magic number, the commit count (little endian) and a CRC-32C of both. That fits in one
/// sector, so writes are atomic.
const BYTES: usize = 16;
const MAGIC: [u8; 4] = *b"FVLM";

/// The open counter file.
#[derive(Debug)]
pub struct CommitCounter(File);

/// The counter file is corrupt.
#[derive(Debug)]
pub struct Damaged;

impl CommitCounter {
    /// Opens or creates the file. [`CommitCounter::read`] returns its count.
    pub fn open(path: &Path) -> io::Result<Self> {
        let file = File::options().read(true).write(true).create(true).truncate(false).open(path)?;
        if file.metadata()?.len() == 0 {
            file.write_all_at(&[0; BYTES], 0)?;
            file.sync_all()?;
            sync_dir(path.parent().unwrap_or(Path::new(".")))?;
        }
        Ok(Self(file))
    }

    /// Reads the count, which is a lower bound on the number of synced commits. The inner error means that the file is
    /// corrupt; a new file of zeros counts as 0.
    pub fn read(&self) -> io::Result<Result<u64, Damaged>> {
        let mut bytes = [0; BYTES];
        if self.0.metadata()?.len() != BYTES as u64 {
            return Ok(Err(Damaged));
        }
        self.0.read_exact_at(&mut bytes, 0)?;
        if bytes == [0; BYTES] {
            return Ok(Ok(0));
        }
        let mut number = [0; 8];
        number.copy_from_slice(&bytes[4..12]);
        let commits = u64::from_le_bytes(number);
        Ok(if bytes == encode(commits) { Ok(commits) } else { Err(Damaged) })
    }

    /// Records the number of synced commits.
    pub fn set(&self, commits: u64) -> io::Result<()> {
        self.0.write_all_at(&encode(commits), 0)
    }
}

/// The file's contents: the magic, the count and a CRC-32C of both.
fn encode(commits: u64) -> [u8; BYTES] {
    let mut bytes = [0; BYTES];
    bytes[..4].copy_from_slice(&MAGIC);
    bytes[4..12].copy_from_slice(&commits.to_le_bytes());
    let checksum = crc32c::crc32c(&bytes[..12]);
    bytes[12..].copy_from_slice(&checksum.to_le_bytes());
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_counter_persists_and_every_bit_flip_is_detected() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log.mark");
        let counter = CommitCounter::open(&path).unwrap();
        assert_eq!(counter.read().unwrap().unwrap(), 0);
        counter.set(7).unwrap();
        counter.set(300).unwrap();
        assert_eq!(CommitCounter::open(&path).unwrap().read().unwrap().unwrap(), 300);
        let whole = std::fs::read(&path).unwrap();
        for bit in 0..whole.len() * 8 {
            let mut damaged = whole.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            std::fs::write(&path, &damaged).unwrap();
            assert!(CommitCounter::open(&path).unwrap().read().unwrap().is_err(), "bit {bit}");
        }
        std::fs::write(&path, &whole[..9]).unwrap();
        assert!(CommitCounter::open(&path).unwrap().read().unwrap().is_err());
    }
}
