//! A repository's files, in a directory or bucket, in restic's layout.
//!
//! Writes are atomic and durable on return; in a directory they use a temporary file, fsync and rename. All calls
//! block, and calls to a bucket must not be made from async code.

use std::fs::{self, File as FsFile, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::{Entry, File};
use fluvial_stores::access::location::Location;
use fluvial_stores::backend::{Attributes, Detail, Found, LISTING_QUEUE, Reader, StorageBackend};
use fluvial_stores::error::TransferError;
use tokio::runtime::Handle;
use tokio::sync::mpsc;

/// The folders of a repository.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Folder {
    Keys,
    Snapshots,
    Index,
    Data,
    Locks,
}

impl Folder {
    pub(crate) const ALL: [Self; 5] = [Self::Keys, Self::Snapshots, Self::Index, Self::Data, Self::Locks];

    const fn name(self) -> &'static str {
        match self {
            Self::Keys => "keys",
            Self::Snapshots => "snapshots",
            Self::Index => "index",
            Self::Data => "data",
            Self::Locks => "locks",
        }
    }

    /// The path of the file `name` relative to the repository. Packs are spread over 256 directories by the first two
    /// hexadecimal digits of their names.
    fn path(self, name: &str) -> String {
        match self {
            Self::Data => format!("data/{}/{name}", name.get(..2).unwrap_or_default()),
            _ => format!("{}/{name}", self.name()),
        }
    }
}

/// The name of the repository's configuration file, the only file outside the folders.
pub(crate) const CONFIG: &str = "config";

/// A repository's files.
pub(crate) struct Files {
    backend: String,
    at: At,
    /// The backend that writes go to. `None` if the location is read-only.
    writer: Option<Arc<dyn StorageBackend>>,
}

/// Where the repository is: in a local directory, or in a store with one reader for each of `Folder::ALL`.
enum At {
    Directory(PathBuf),
    Store { root: Arc<dyn Reader>, folders: Vec<Arc<dyn Reader>>, handle: Handle },
}

impl Files {
    /// Opens the location without contacting it. Store requests run on `handle`.
    pub(crate) fn open(location: &Location, handle: Handle) -> Result<Self, TransferError> {
        let root = location.open_reader()?;
        let backend = location.redacted();
        let at = match location.uri.strip_prefix("file://") {
            Some(directory) => At::Directory(PathBuf::from(directory)),
            None => {
                let below = |folder: &Folder| {
                    let uri = format!("{}/{}", location.uri.trim_end_matches('/'), folder.name());
                    Location { uri, ..location.clone() }.open_reader()
                };
                At::Store { root, folders: Folder::ALL.iter().map(below).collect::<Result<_, _>>()?, handle }
            }
        };
        Ok(Self { backend, at, writer: location.open().ok() })
    }

    /// The repository's location for messages, without secrets.
    pub(crate) fn backend(&self) -> &str {
        &self.backend
    }

    pub(crate) fn is_local(&self) -> bool {
        matches!(self.at, At::Directory(_))
    }

    /// Returns the backend for writing, or fails if the location is read-only. `op` and `path` only describe the error.
    fn writer(&self, op: &'static str, path: &str) -> Result<&dyn StorageBackend, TransferError> {
        let read_only = || TransferError::ReadOnly { op, backend: self.backend.clone(), path: path.to_owned() };
        self.writer.as_deref().ok_or_else(read_only)
    }

    /// Returns a function that adds the operation, the repository and the path to an I/O error.
    fn failed(&self, op: &'static str, path: &str) -> impl Fn(io::Error) -> TransferError {
        move |error| TransferError::io(op, &self.backend, path, error)
    }

    /// Creates a local repository's subdirectories.
    pub(crate) fn create(&self) -> Result<(), TransferError> {
        if let At::Directory(root) = &self.at {
            for folder in Folder::ALL {
                let failed = self.failed("make directory", folder.name());
                fs::create_dir_all(root.join(folder.name())).map_err(failed)?;
            }
        }
        Ok(())
    }

    /// The size of the repository's config file in bytes, or `None` if it does not exist.
    pub(crate) fn config_size(&self) -> Result<Option<u64>, TransferError> {
        let size = match &self.at {
            At::Directory(root) => {
                fs::metadata(root.join(CONFIG)).map(|found| found.len()).map_err(self.failed("stat", CONFIG))
            }
            At::Store { root, handle, .. } => {
                handle.block_on(root.stat(&relative(CONFIG)?)).map(|found| size_of(&found.entry))
            }
        };
        match size {
            Ok(size) => Ok(Some(size)),
            Err(TransferError::NotFound { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// The path of some entry that a new repository must not be mixed with, if the location has one.
    pub(crate) fn foreign_entry(&self) -> Result<Option<String>, TransferError> {
        let found = match &self.at {
            At::Directory(root) => foreign_in_directory(root).map_err(self.failed("list", ".")),
            At::Store { root, handle, .. } => foreign_in_store(root, handle),
        };
        match found {
            Err(TransferError::NotFound { .. }) => Ok(None),
            found => found,
        }
    }

    /// Lists the names and sizes of a folder's files, including temporary ones. A missing folder counts as empty.
    pub(crate) fn list(&self, folder: Folder) -> Result<Vec<(String, u64)>, TransferError> {
        let listed = match &self.at {
            At::Directory(root) => list_directory(&root.join(folder.name()), folder == Folder::Data)
                .map_err(self.failed("list", folder.name())),
            At::Store { folders, handle, .. } => list_store(&folders[folder as usize], handle),
        };
        match listed {
            Err(TransferError::NotFound { .. }) => Ok(Vec::new()),
            listed => listed,
        }
    }

    /// Reads a whole file.
    pub(crate) fn read(&self, path: RepositoryPath<'_>) -> Result<Bytes, TransferError> {
        let path = path.text();
        match &self.at {
            At::Directory(root) => fs::read(root.join(&path)).map(Bytes::from).map_err(self.failed("read", &path)),
            At::Store { root, handle, .. } => handle.block_on(async {
                let Found { path, entry, tag } = root.stat(&relative(&path)?).await?;
                match size_of(&entry) {
                    0 => Ok(Bytes::new()),
                    size => root.read(&path, Some(&tag), 0, size).await,
                }
            }),
        }
    }

    /// Reads exactly `length` bytes from `offset`.
    pub(crate) fn read_range(
        &self,
        path: RepositoryPath<'_>,
        offset: u64,
        length: u64,
    ) -> Result<Bytes, TransferError> {
        let path = path.text();
        let size = usize::try_from(length).unwrap_or(usize::MAX);
        let bytes = match &self.at {
            At::Directory(root) => {
                let failed = self.failed("read", &path);
                let file = FsFile::open(root.join(&path)).map_err(&failed)?;
                let mut buffer = vec![0; size];
                file.read_exact_at(&mut buffer, offset).map_err(failed)?;
                Bytes::from(buffer)
            }
            At::Store { root, handle, .. } => handle.block_on(root.read(&relative(&path)?, None, offset, length))?,
        };
        if bytes.len() != size {
            return Err(self.failed("read", &path)(io::ErrorKind::UnexpectedEof.into()));
        }
        Ok(bytes)
    }

    /// Writes a file, replacing one of the same name.
    pub(crate) fn write(&self, path: RepositoryPath<'_>, parts: &[Bytes]) -> Result<(), TransferError> {
        let path = path.text();
        match &self.at {
            At::Directory(root) => write_file(&root.join(&path), parts).map_err(self.failed("write", &path)),
            At::Store { handle, .. } => {
                let root = self.writer("write", &path)?;
                let data = match parts {
                    [one] => one.clone(),
                    parts => parts.concat().into(),
                };
                let file = File { size: data.len() as u64, mtime_ns: 0, mode: 0o600, digest: None };
                handle.block_on(root.put(&relative(&path)?, &file, &Attributes::default(), data)).map(drop)
            }
        }
    }

    /// Removes the temporary files of interrupted writes from a directory. Buckets have none.
    pub(crate) fn remove_unfinished(&self) -> Result<(), TransferError> {
        if !self.is_local() {
            return Ok(());
        }
        for folder in [Folder::Data, Folder::Index, Folder::Snapshots] {
            for (name, _) in self.list(folder)?.iter().filter(|(name, _)| is_unfinished(name)) {
                self.remove(RepositoryPath::In(folder, name))?;
            }
        }
        Ok(())
    }

    /// Removes a file. Succeeds if it does not exist.
    pub(crate) fn remove(&self, path: RepositoryPath<'_>) -> Result<(), TransferError> {
        let path = path.text();
        match &self.at {
            At::Directory(root) => match fs::remove_file(root.join(&path)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                removed => removed.map_err(self.failed("remove", &path)),
            },
            At::Store { handle, .. } => handle.block_on(self.writer("remove", &path)?.remove(&relative(&path)?)),
        }
    }
}

/// A file of a repository.
#[derive(Debug, Clone, Copy)]
pub(crate) enum RepositoryPath<'a> {
    Config,
    In(Folder, &'a str),
}

impl RepositoryPath<'_> {
    /// The path relative to the repository's root.
    fn text(self) -> String {
        match self {
            Self::Config => CONFIG.to_owned(),
            Self::In(folder, name) => folder.path(name),
        }
    }
}

fn relative(path: &str) -> Result<RelativePath, TransferError> {
    RelativePath::parse(path).map_err(|error| TransferError::Build { why: error.to_string() })
}

fn size_of(entry: &Entry) -> u64 {
    entry.totals().bytes
}

/// The names and sizes of a directory's files. With `has_fan_out`, also those of the directories directly below it.
fn list_directory(directory: &Path, has_fan_out: bool) -> io::Result<Vec<(String, u64)>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if has_fan_out && entry.file_type()?.is_dir() {
            files.extend(list_directory(&entry.path(), false)?);
        } else if entry.file_type()?.is_file()
            && let Ok(name) = entry.file_name().into_string()
        {
            match entry.metadata() {
                // The file vanished during the listing: a lock was released, or an unfinished file was renamed.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                metadata => files.push((name, metadata?.len())),
            }
        }
    }
    Ok(files)
}

/// The names and sizes of all objects below a prefix.
fn list_store(backend: &Arc<dyn Reader>, handle: &Handle) -> Result<Vec<(String, u64)>, TransferError> {
    let (sender, mut receiver) = mpsc::channel::<Found>(LISTING_QUEUE);
    handle.block_on(async {
        let mut found = Vec::new();
        let collect = async {
            while let Some(file) = receiver.recv().await {
                let name = file.path.name().unwrap_or_default().to_owned();
                found.push((name, size_of(&file.entry)));
            }
            Ok(())
        };
        tokio::try_join!(backend.list(Detail::Tags, sender), collect)?;
        Ok(found)
    })
}

/// Whether an empty disk has this entry, or the interrupted creation of a repository may have left it.
fn is_harmless(path: &str) -> bool {
    let is_key = |name: &str| name.get(..64).is_some_and(|id| hex::decode(id).is_ok());
    path == "lost+found" || path.starts_with("config-tmp-") || path.strip_prefix("keys/").is_some_and(is_key)
}

fn foreign_in_directory(root: &Path) -> io::Result<Option<String>> {
    for entry in fs::read_dir(root)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if entry.file_type()?.is_dir() && Folder::ALL.iter().any(|folder| folder.name() == name) {
            for inner in fs::read_dir(entry.path())? {
                let path = format!("{name}/{}", inner?.file_name().to_string_lossy());
                if !is_harmless(&path) {
                    return Ok(Some(path));
                }
            }
        } else if !is_harmless(&name) {
            return Ok(Some(name));
        }
    }
    Ok(None)
}

/// Lists a prefix only as far as its first foreign object.
fn foreign_in_store(backend: &Arc<dyn Reader>, handle: &Handle) -> Result<Option<String>, TransferError> {
    let (sender, mut receiver) = mpsc::channel::<Found>(LISTING_QUEUE);
    handle.block_on(async {
        let search = async {
            while let Some(found) = receiver.recv().await {
                if !found.entry.is_directory() && !is_harmless(found.path.as_str()) {
                    return Err(Ok(found.path.as_str().to_owned()));
                }
            }
            Ok(())
        };
        // A find ends the listing in the way that an error does.
        let listing = async { backend.list(Detail::Tags, sender).await.map_err(Err::<String, TransferError>) };
        tokio::try_join!(listing, search).err().transpose()
    })
}

/// Whether a name has the form of the temporary files of [`write_file`] and restic: a hexadecimal id, then `-tmp-`.
fn is_unfinished(name: &str) -> bool {
    name.split_once("-tmp-").is_some_and(|(id, _)| id.len() == 64 && hex::decode(id).is_ok())
}

/// Writes `parts` to `file` atomically and durably: writes a temporary file, syncs it, renames it, and syncs the
/// directory. Creates the directory if it is missing.
fn write_file(file: &Path, parts: &[Bytes]) -> io::Result<()> {
    let folder = file.parent().unwrap_or(Path::new("/"));
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    // The temporary name is not a valid id, so restic ignores the file.
    let temporary_path = folder.join(format!("{name}-tmp-{:08x}", rand::random::<u32>()));
    let create = || OpenOptions::new().write(true).create_new(true).mode(0o600).open(&temporary_path);
    let mut temporary_file = match create() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            fs::create_dir_all(folder)?;
            create()?
        }
        result => result?,
    };
    let write_result =
        parts.iter().try_for_each(|part| temporary_file.write_all(part)).and_then(|()| temporary_file.sync_all());
    let outcome = write_result.and_then(|()| fs::rename(&temporary_path, file));
    if outcome.is_err() {
        let _ = fs::remove_file(&temporary_path);
    }
    outcome?;
    FsFile::open(folder)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_file_of_a_store_is_read_whole() {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join(CONFIG), vec![7; 3 << 20]).unwrap();
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let root = Location::new(format!("file://{}", directory.path().display())).open().unwrap();
        let at = At::Store { root, folders: Vec::new(), handle: runtime.handle().clone() };
        assert_eq!(
            Files { backend: String::new(), at, writer: None }.read(RepositoryPath::Config).unwrap().len(),
            3 << 20
        );
    }

    #[test]
    fn files_that_vanish_during_a_listing_do_not_hide_the_others() {
        let directory = tempfile::tempdir().unwrap();
        let held = directory.path().join("held");
        let passing = directory.path().join("passing");
        fs::write(held, "").unwrap();
        std::thread::scope(|scope| {
            let other = scope
                .spawn(|| (0..2000).try_for_each(|_| fs::write(&passing, "").and_then(|()| fs::remove_file(&passing))));
            while !other.is_finished() {
                assert!(list_directory(directory.path(), false).unwrap().contains(&("held".to_owned(), 0)));
            }
            other.join().unwrap().unwrap();
        });
    }

    #[test]
    fn files_are_written_atomically_without_leftovers() {
        let directory = tempfile::tempdir().unwrap();
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let location = Location::new(format!("file://{}", directory.path().display()));
        let files = Files::open(&location, runtime.handle().clone()).unwrap();
        files.create().unwrap();
        assert_eq!(files.config_size().unwrap(), None);
        let at = RepositoryPath::In(Folder::Data, "abcd");
        files.write(at, &[Bytes::from_static(b"one"), Bytes::from_static(b"two")]).unwrap();
        assert_eq!(fs::read(directory.path().join("data/ab/abcd")).unwrap(), b"onetwo");
        assert_eq!(files.list(Folder::Data).unwrap(), [("abcd".to_owned(), 6)]);
        assert_eq!(files.read_range(at, 3, 3).unwrap(), "two");
        assert!(files.read_range(at, 3, 4).is_err(), "truncated data is an error");
        files.remove(at).unwrap();
        files.remove(at).unwrap();
        assert_eq!(files.list(Folder::Data).unwrap(), []);
        assert_eq!(fs::read_dir(directory.path().join("data/ab")).unwrap().count(), 0);
    }
}
