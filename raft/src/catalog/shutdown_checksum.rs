//! ② The checksum that is written when the catalog is closed cleanly (its "seal"). The file index has one too.
//!
//! SQLite has no page checksums, so a catalog is reused only if it was closed cleanly and still matches its seal.
//! Otherwise it is rebuilt from the snapshot and log, which are checksummed and contain all its data.
//!
//! Invariants: the seal is removed before its catalog is opened; a catalog without a seal is never read.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use fluvial_checksums::Checksum;

/// The path of the file that holds a catalog's shutdown checksum.
fn path_of(catalog: &Path) -> PathBuf {
    catalog.with_extension("seal")
}

/// Writes the checksum of a catalog that has no writers and no write-ahead log.
pub fn write_checksum(catalog: &Path) -> io::Result<()> {
    let checksum = Checksum::of_file(catalog, None)?;
    let mut temp = tempfile::NamedTempFile::new_in(catalog.parent().unwrap_or(Path::new(".")))?;
    serde_json::to_writer(&mut temp, &checksum)?;
    temp.flush()?;
    temp.persist(path_of(catalog)).map_err(|error| error.error)?;
    Ok(())
}

/// Returns whether the catalog was closed cleanly and still matches its shutdown checksum. Call this before opening the
/// catalog. It deletes the checksum file, which the next write would make obsolete.
pub fn open(catalog: &Path) -> io::Result<bool> {
    let path = path_of(catalog);
    let text = match std::fs::read(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        Err(error) => return Err(error),
    };
    std::fs::remove_file(&path)?;
    let wal = catalog.with_extension("db-wal");
    let is_wal_empty = !wal.exists() || wal.metadata()?.len() == 0;
    let Ok(checksum) = serde_json::from_slice::<Checksum>(&text) else { return Ok(false) };
    match Checksum::of_file(catalog, None) {
        Ok(found) => Ok(is_wal_empty && found == checksum),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
