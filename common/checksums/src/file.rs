//! The checksum of a whole file.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read as _, Seek as _, SeekFrom};
use std::path::Path;
use std::time::Instant;

use serde::{Deserialize, Serialize};

/// A large file is read in this many ranges in parallel, which keeps the disk and several cores busy.
const READERS: u64 = 8;
const SMALLEST_RANGE: u64 = 64 << 20;
const BUFFER_BYTES: usize = 256 << 10;

/// The length and CRC-32C of a file's contents.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checksum {
    pub bytes: u64,
    pub crc32c: u32,
}

impl Checksum {
    /// Computes the checksum of a file. Nothing may write to the file meanwhile.
    ///
    /// # Errors
    /// If the file cannot be read, or with [`io::ErrorKind::TimedOut`] once `deadline` has passed.
    pub fn of_file(path: &Path, deadline: Option<Instant>) -> io::Result<Self> {
        let length = path.metadata()?.len();
        Self::in_ranges(path, length, length.div_ceil(READERS).max(SMALLEST_RANGE), deadline)
    }

    /// Checksums the file in ranges of `range` bytes, each on its own thread, and combines the results in order.
    fn in_ranges(path: &Path, length: u64, range: u64, deadline: Option<Instant>) -> io::Result<Self> {
        let checksum_range = |number: u64| Self::of_range(path, number * range, range, deadline);
        std::thread::scope(|scope| {
            let readers: Vec<_> =
                (1..length.div_ceil(range)).map(|number| scope.spawn(move || checksum_range(number))).collect();
            let mut file_checksum = checksum_range(0)?;
            for reader in readers {
                let range_checksum = reader.join().map_err(|_| io::Error::other("a reader of the file panicked"))??;
                let range_bytes = usize::try_from(range_checksum.bytes).map_err(io::Error::other)?;
                file_checksum.crc32c = crc32c::crc32c_combine(file_checksum.crc32c, range_checksum.crc32c, range_bytes);
                file_checksum.bytes += range_checksum.bytes;
            }
            Ok(file_checksum)
        })
    }

    /// The checksum of at most `length` bytes of the file, from the offset `start`.
    fn of_range(path: &Path, start: u64, length: u64, deadline: Option<Instant>) -> io::Result<Self> {
        let mut file = File::open(path)?;
        file.seek(SeekFrom::Start(start))?;
        let mut reader = BufReader::with_capacity(BUFFER_BYTES, file.take(length));
        let mut checksum = Self::default();
        loop {
            let chunk = reader.fill_buf()?;
            let chunk_bytes = chunk.len();
            if chunk_bytes == 0 {
                return Ok(checksum);
            }
            if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
                return Err(io::ErrorKind::TimedOut.into());
            }
            checksum.crc32c = crc32c::crc32c_append(checksum.crc32c, chunk);
            checksum.bytes += chunk_bytes as u64;
            reader.consume(chunk_bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_add_up_to_the_checksum_of_the_whole_file_within_the_deadline() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let contents: Vec<u8> = (0..=255).cycle().take(1000).collect();
        std::fs::write(&file, &contents).unwrap();
        let whole = Checksum { bytes: 1000, crc32c: crc32c::crc32c(&contents) };
        for range in [77, 250, 999, 1000, 4096] {
            assert_eq!(Checksum::in_ranges(file.path(), 1000, range, None).unwrap(), whole, "{range}");
        }
        let late = Checksum::of_file(file.path(), Some(Instant::now()));
        assert_eq!(late.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }
}
