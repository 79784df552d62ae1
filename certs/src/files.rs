//! Keys and certificates on disk.
//!
//! Invariant: a reader sees the old file or the new one, whole, even after a power failure: the text goes to a
//! temporary file in the same directory, is synced, renamed over the target, and the directory is synced. Secret files
//! are readable only by their owner from the moment they exist.

use std::fs::{self, File, Permissions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use secrecy::{ExposeSecret, SecretString};

/// The mode of secret files: only the owner may read or write them.
const SECRET_MODE: u32 = 0o600;
/// The mode of public files: everyone may read them, and only the owner may write them.
const PUBLIC_MODE: u32 = 0o644;

/// Why a file could not be written or read.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    #[error("write {path}")]
    Write { path: PathBuf, source: io::Error },
    #[error("read {path}")]
    Read { path: PathBuf, source: io::Error },
    #[error("read {path}: mode {mode:o} lets others read the secret, expected 600")]
    Exposed { path: PathBuf, mode: u32 },
}

/// Writes a secret file, mode 0600, atomically and durably.
pub fn write_secret(path: &Path, text: &SecretString) -> Result<(), Error> {
    write(path, text.expose_secret().as_bytes(), SECRET_MODE)
        .map_err(|source| Error::Write { path: path.to_owned(), source })
}

/// Writes a public file, mode 0644, atomically and durably.
pub fn write_public(path: &Path, text: &str) -> Result<(), Error> {
    write(path, text.as_bytes(), PUBLIC_MODE).map_err(|source| Error::Write { path: path.to_owned(), source })
}

/// Reads a secret file.
///
/// # Errors
/// [`Error::Read`], or [`Error::Exposed`] if group or others may read or write it.
pub fn read_secret(path: &Path) -> Result<SecretString, Error> {
    let failed = |source| Error::Read { path: path.to_owned(), source };
    let mut file = File::open(path).map_err(failed)?;
    let mode = file.metadata().map_err(failed)?.permissions().mode() & 0o777;
    if mode & 0o077 != 0 {
        return Err(Error::Exposed { path: path.to_owned(), mode });
    }
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes).map_err(failed)?;
    Ok(to_text_lossy(bytes).into())
}

/// Reads a public file.
pub fn read_public(path: &Path) -> Result<String, Error> {
    fs::read(path).map(to_text_lossy).map_err(|source| Error::Read { path: path.to_owned(), source })
}

/// Converts a file's bytes to text, replacing those that are not UTF-8. The caller's parser then reports the damage,
/// with advice that fits the kind of file.
fn to_text_lossy(bytes: Vec<u8>) -> String {
    String::from_utf8(bytes).unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into_owned())
}

/// Creates a directory accessible only to its owner. Missing parents get the usual mode, and an existing directory
/// keeps its own.
pub fn create_private_dir(path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    fs::DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Replaces the file at `path` atomically, and syncs both the file and its directory.
fn write(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    let directory = match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    };
    // The temporary file is created with mode 0600, and is removed on any error.
    let mut temporary = tempfile::Builder::new().prefix(".writing-").tempfile_in(directory)?;
    temporary.write_all(bytes)?;
    temporary.as_file().set_permissions(Permissions::from_mode(mode))?;
    temporary.as_file().sync_all()?;
    temporary.persist(path).map_err(|error| error.error)?;
    File::open(directory)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().permissions().mode() & 0o777
    }

    // Caches, new data directories and the directory that holds the mounts of jobs have mode 700. A local fleet also
    // gives that mode to an existing data directory, unless `--data-dir` names one with other files in it. Its log has
    // mode 600.
    #[test]
    fn a_new_directory_is_private_and_an_existing_one_is_unchanged() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("members/a");
        create_private_dir(&path).unwrap();
        assert_eq!(mode(&path), 0o700);
        fs::set_permissions(&path, Permissions::from_mode(0o750)).unwrap();
        create_private_dir(&path).unwrap();
        assert_eq!(mode(&path), 0o750);
    }

    #[test]
    fn a_secret_is_replaced_whole_and_stays_private() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("key.pem");
        write_secret(&path, &"first, and longer".into()).unwrap();
        write_secret(&path, &"second".into()).unwrap();
        assert_eq!(read_secret(&path).unwrap().expose_secret(), "second");
        assert_eq!(mode(&path), 0o600);
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1, "no temporary file is left");
    }

    #[test]
    fn a_public_file_may_be_read_by_all() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("ca.pem");
        write_public(&path, "text").unwrap();
        assert_eq!((read_public(&path).unwrap().as_str(), mode(&path)), ("text", 0o644));
    }

    #[test]
    fn a_secret_that_others_may_read_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("key.pem");
        write_public(&path, "text").unwrap();
        let error = read_secret(&path).unwrap_err();
        assert!(matches!(error, Error::Exposed { mode: 0o644, .. }), "{error}");
    }

    #[test]
    fn a_failed_write_leaves_nothing_behind() {
        let directory = tempfile::tempdir().unwrap();
        let target = directory.path().join("taken");
        fs::create_dir(&target).unwrap();
        assert!(matches!(write_secret(&target, &"text".into()), Err(Error::Write { .. })));
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }
}
