//! A job's log: a single file, trimmed by punching a hole at the start so that offsets stay stable.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

use nix::errno::Errno;
use nix::fcntl::{FallocateFlags, fallocate};
use nix::unistd::{Whence, lseek};

/// At least this many of the log's newest bytes are kept when it is trimmed.
const RETAINED_BYTES: u64 = 64 << 20;
/// A log is trimmed in multiples of this many bytes.
const STEP: u64 = 16 << 20;

/// Frees the oldest data of a log that starts at `begins`, and returns the new start offset.
pub(super) fn trim(log: &File, begins: u64) -> io::Result<u64> {
    let size = log.metadata()?.len();
    let until = size.saturating_sub(RETAINED_BYTES) / STEP * STEP;
    if until <= begins {
        return Ok(begins);
    }
    let hole = FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE;
    fallocate(log, hole, 0, until.cast_signed())?;
    Ok(until)
}

/// Reads up to `length` bytes from `offset`, or from the first retained byte after it. Returns the actual offset and
/// the data, which is empty at the end.
pub fn read(path: &Path, offset: u64, length: u32) -> io::Result<(u64, Vec<u8>)> {
    let file = match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok((offset, Vec::new())),
        opened => opened?,
    };
    let begins = match lseek(&file, i64::try_from(offset).unwrap_or(i64::MAX), Whence::SeekData) {
        // The log has no data at or after `offset`.
        Err(Errno::ENXIO) => return Ok((offset, Vec::new())),
        found => found?.cast_unsigned(),
    };
    let mut text = Vec::new();
    file.take(length.into()).read_to_end(&mut text)?;
    Ok((begins, text))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt as _;

    use super::*;

    #[test]
    fn trim_frees_old_data_and_preserves_offsets() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("log");
        assert_eq!(read(&path, 7, 10).unwrap(), (7, Vec::new()));
        let log = File::create(&path).unwrap();
        let last = RETAINED_BYTES + 2 * STEP + 5;
        // Write a line at the start of each of the first three steps, and one far enough out to need trimming.
        for at in [0, STEP, 2 * STEP, last] {
            log.write_all_at(b"line\n", at).unwrap();
        }
        assert_eq!(read(&path, 0, 5).unwrap(), (0, b"line\n".to_vec()));
        assert_eq!(trim(&log, 0).unwrap(), 2 * STEP);
        assert_eq!(trim(&log, 2 * STEP).unwrap(), 2 * STEP, "once");
        assert_eq!(read(&path, 0, 5).unwrap(), (2 * STEP, b"line\n".to_vec()));
        assert_eq!(read(&path, last, 100).unwrap(), (last, b"line\n".to_vec()));
        assert_eq!(read(&path, last + 5, 100).unwrap(), (last + 5, Vec::new()));
    }
}
