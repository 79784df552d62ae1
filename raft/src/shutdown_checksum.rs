//! ② The catalog's clean-shutdown checksum (its seal).
//!
//! SQLite has no page checksums, so a catalog is reused only if it was closed cleanly and still matches its seal.
//! Otherwise it is rebuilt from the snapshot and log, which are checksummed and contain all its data.
//!
//! Invariants: the seal is removed before its catalog is opened; a catalog without a seal is never read.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};

use crate::snapshot::{Checksum, copy};

/// A large catalog is read in this many ranges at once, which keeps the disk and several cores busy.
const READERS: u64 = 8;
const SMALLEST_RANGE: u64 = 64 << 20;

fn path_of(catalog: &Path) -> PathBuf {
    catalog.with_extension("seal")
}

fn measure(catalog: &Path) -> io::Result<Checksum> {
    let length = catalog.metadata()?.len();
    measure_in_ranges(catalog, length, length.div_ceil(READERS).max(SMALLEST_RANGE))
}

fn measure_in_ranges(catalog: &Path, length: u64, range: u64) -> io::Result<Checksum> {
    let read = |number: u64| {
        let mut file = File::open(catalog)?;
        file.seek(SeekFrom::Start(number * range))?;
        copy(&mut file.take(range), None)
    };
    std::thread::scope(|scope| {
        let readers: Vec<_> = (1..length.div_ceil(range)).map(|number| scope.spawn(move || read(number))).collect();
        let Checksum { mut bytes, mut crc32c } = read(0)?;
        for reader in readers {
            let Checksum { bytes: more, crc32c: checksum } =
                reader.join().map_err(|_| io::Error::other("a reader of the catalog panicked"))??;
            crc32c = crc32c::crc32c_combine(crc32c, checksum, usize::try_from(more).map_err(io::Error::other)?);
            bytes += more;
        }
        Ok(Checksum { bytes, crc32c })
    })
}

/// Writes the checksum of a catalog that has no writers and no write-ahead log.
pub fn write_checksum(catalog: &Path) -> io::Result<()> {
    let checksum = measure(catalog)?;
    let mut temp = tempfile::NamedTempFile::new_in(catalog.parent().unwrap_or(Path::new(".")))?;
    serde_json::to_writer(&mut temp, &checksum)?;
    temp.flush()?;
    temp.persist(path_of(catalog)).map_err(|error| error.error)?;
    Ok(())
}

/// Returns whether the catalog matches its seal, and removes the seal.
pub fn open(catalog: &Path) -> io::Result<bool> {
    let path = path_of(catalog);
    let text = match std::fs::read(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        Err(error) => return Err(error),
    };
    std::fs::remove_file(&path)?;
    let log = catalog.with_extension("db-wal");
    let closed = !log.exists() || log.metadata()?.len() == 0;
    let Ok(checksum) = serde_json::from_slice::<Checksum>(&text) else { return Ok(false) };
    match measure(catalog) {
        Ok(found) => Ok(closed && found == checksum),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_add_up_to_the_checksum_of_the_whole_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let contents: Vec<u8> = (0..=255).cycle().take(1000).collect();
        std::fs::write(&file, &contents).unwrap();
        for range in [77, 250, 999, 1000, 4096] {
            let whole = Checksum { bytes: 1000, crc32c: crc32c::crc32c(&contents) };
            assert_eq!(measure_in_ranges(file.path(), 1000, range).unwrap(), whole, "{range}");
        }
    }

    #[test]
    fn a_seal_is_valid_once_and_only_for_unchanged_bytes() {
        let dir = tempfile::tempdir().unwrap();
        let catalog = dir.path().join("catalog-1.db");
        std::fs::write(&catalog, b"some bytes").unwrap();
        assert!(!open(&catalog).unwrap(), "no checksum was ever written");
        write_checksum(&catalog).unwrap();
        assert!(open(&catalog).unwrap());
        assert!(!open(&catalog).unwrap(), "it was opened since");
        for damaged in [&b"some bytfs"[..], b"some byte", b"some bytes!", b""] {
            std::fs::write(&catalog, b"some bytes").unwrap();
            write_checksum(&catalog).unwrap();
            std::fs::write(&catalog, damaged).unwrap();
            assert!(!open(&catalog).unwrap());
        }
        std::fs::write(&catalog, b"some bytes").unwrap();
        write_checksum(&catalog).unwrap();
        std::fs::write(dir.path().join("catalog-1.db-wal"), b"written since").unwrap();
        assert!(!open(&catalog).unwrap());
        write_checksum(&catalog).unwrap();
        std::fs::remove_file(&catalog).unwrap();
        assert!(!open(&catalog).unwrap());
    }
}
