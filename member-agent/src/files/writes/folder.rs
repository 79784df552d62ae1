//! Writes to a directory of this machine, through the backend of writable mounts.
//!
//! The hub's users have no account on this machine. So a new entry gets the owner of its directory, and a replaced file
//! keeps its owner.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::reporting::problem::Problem;
use fluvial_base::storage::folder_access::FolderAccess;
use fluvial_macros::dyn_async;
use fluvial_model::datasets::writes::{Kind, Listed, NewFile};
use fluvial_mount::write::backend::{Attr, CreateAttrs, Kind as EntryKind, OpenFile, OpenMode, WritableBackend as _};
use fluvial_mount::write::directory::Directory;
use fluvial_stores::access::protected::{self, Protected};
use fluvial_stores::backend::local::{is_temporary, temporary_name};

use super::target::{Draft, Target, io_problem, parents};

/// These directories are never written, even if a dataset names one as its source.
const SYSTEM_DIRECTORIES: &[&str] = &[
    "/bin",
    "/boot",
    "/etc",
    "/lib",
    "/lib64",
    "/proc",
    "/run/systemd",
    "/sbin",
    "/sys",
    "/usr/bin",
    "/usr/lib",
    "/usr/lib64",
    "/usr/libexec",
    "/usr/local/bin",
    "/usr/local/lib",
    "/usr/local/sbin",
    "/usr/sbin",
    "/var/spool",
];
const OWNER_WRITES: u32 = 0o200;
const GROUP_WRITES: u32 = 0o020;

pub(super) struct Folder(Arc<Tree>);

struct Tree {
    directory: Directory,
    /// The directory's canonical path, without symbolic links.
    root: PathBuf,
}

/// A file that is being uploaded. It has a temporary name, which scans leave out.
#[derive(Clone)]
struct Temporary {
    tree: Arc<Tree>,
    file: Arc<dyn OpenFile>,
    name: RelativePath,
    path: RelativePath,
    exclusive: bool,
}

/// Runs a file system call in a blocking thread, and converts its error to a `Problem`.
async fn blocking<T: Send + 'static>(call: impl FnOnce() -> io::Result<T> + Send + 'static) -> Result<T, Problem> {
    let done = fluvial_runtime::spawn_blocking(call).await;
    done.unwrap_or_else(|_| Err(io::Error::other("the agent is shutting down"))).map_err(io_problem)
}

fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// The error for a path that is protected from changes.
fn reserved() -> io::Error {
    io::Error::new(ErrorKind::PermissionDenied, protected::REASON)
}

/// Builds a file's version tag from its identity, size and modification time, so the tag changes when the file is
/// replaced or modified.
fn tag(attr: &Attr) -> String {
    let changed = attr.modified.duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    format!("{}-{}-{}", attr.identity, attr.size, changed.as_nanos())
}

fn child(directory: &RelativePath, name: &str) -> io::Result<RelativePath> {
    directory.join(name).map_err(|error| io::Error::new(ErrorKind::InvalidFilename, error))
}

fn parent(path: &RelativePath) -> RelativePath {
    path.parent().unwrap_or_else(RelativePath::root)
}

/// The attributes of a new entry: the directory's owner, and `mode` plus the directory's group write permission.
fn inherited(directory: &Attr, mode: u32) -> CreateAttrs {
    CreateAttrs { mode: mode | (directory.mode & GROUP_WRITES), owner: directory.owner }
}

impl Folder {
    /// Opens the directory `root` for writing, after creating it if `create` is set. Fails if `access` does not allow
    /// it.
    pub(super) async fn open(root: &Path, create: bool, access: FolderAccess) -> Result<Self, Problem> {
        let root = root.to_owned();
        blocking(move || {
            if create {
                std::fs::create_dir_all(&root)?;
            }
            let unusable = |error| io::Error::other(format!("open {}: {error}", root.display()));
            let real = root.canonicalize().map_err(unusable)?;
            protected::check(&access, &real).map_err(|why| io::Error::new(ErrorKind::PermissionDenied, why))?;
            let directory =
                Directory::open(&real).map_err(unusable)?.protecting(Protected::against(&access).inside(&real));
            Ok(Self(Arc::new(Tree { directory, root: real })))
        })
        .await
    }

    /// Runs a file system call on this folder in a blocking thread.
    async fn run<T: Send + 'static>(
        &self,
        call: impl FnOnce(Arc<Tree>) -> io::Result<T> + Send + 'static,
    ) -> Result<T, Problem> {
        let tree = self.0.clone();
        blocking(move || call(tree)).await
    }
}

impl Tree {
    fn kind(&self, path: &RelativePath) -> io::Result<Kind> {
        let attr = self.directory.stat(path)?;
        Ok(match attr.kind {
            EntryKind::File => Kind::File { size: attr.size, mtime: attr.modified.try_into().ok(), tag: tag(&attr) },
            EntryKind::Directory => Kind::Directory,
            EntryKind::Link => Kind::Symlink { target: self.directory.read_link(path)? },
        })
    }

    /// Checks that the entry at `path` may be replaced, moved or removed: it must not be protected, and must pass
    /// [`Self::admit`], whose result is returned.
    fn admit_replacing(&self, path: &RelativePath) -> io::Result<(RelativePath, Attr)> {
        if self.directory.is_fixed(path) {
            return Err(reserved());
        }
        self.admit(path)
    }

    /// Checks that `path` may be created or changed. Returns its nearest existing ancestor directory, with that
    /// directory's attributes.
    fn admit(&self, path: &RelativePath) -> io::Result<(RelativePath, Attr)> {
        let denied = |why: &str| Err(io::Error::new(ErrorKind::PermissionDenied, why));
        let full = self.root.join(path.as_str());
        // Refuse the paths inside a system directory, and also the directories that contain one.
        let is_system = |system: &&str| full.starts_with(system) || Path::new(system).starts_with(&full);
        if SYSTEM_DIRECTORIES.iter().any(is_system) || full.iter().any(|name| name == ".ssh") {
            return denied("the system's directories and .ssh are written only through a mount");
        }
        if path.name().is_some_and(is_temporary) {
            return denied("Fluvial uses this name for its temporary files");
        }
        for above in parents(path) {
            match if_present(self.directory.stat(&above))? {
                Some(attr) if attr.kind != EntryKind::Directory => return Err(ErrorKind::NotADirectory.into()),
                Some(attr) if attr.mode & OWNER_WRITES == 0 => return denied("its directory has a read-only mode"),
                Some(attr) => return Ok((above, attr)),
                None => {}
            }
        }
        // No ancestor exists, which means that `path` is the folder's root.
        Err(ErrorKind::IsADirectory.into())
    }

    /// Creates a directory and its missing parents durably, like `mkdir -p`. They inherit their owner from the nearest
    /// existing directory.
    fn make_directories(&self, path: &RelativePath) -> io::Result<()> {
        if let Some(attr) = if_present(self.directory.stat(path))? {
            return if attr.kind == EntryKind::Directory { Ok(()) } else { Err(ErrorKind::AlreadyExists.into()) };
        }
        let (mut current, ancestor_attr) = self.admit(path)?;
        for name in path.components().skip(current.depth()) {
            let next = child(&current, name)?;
            match self.directory.make_directory(&next, inherited(&ancestor_attr, 0o755)) {
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
                made => made.and_then(|()| self.directory.sync_directory(&current))?,
            }
            current = next;
        }
        Ok(())
    }

    /// Renames an entry durably, creating the missing parents of `to`. An existing entry there is an error unless
    /// `replace`.
    fn move_to(&self, from: &RelativePath, to: &RelativePath, replace: bool) -> io::Result<()> {
        self.make_directories(&parent(to))?;
        match self.directory.rename(from, to, replace) {
            // NFS does not support a rename that refuses to replace, so check for an existing entry first.
            Err(error) if !replace && error.kind() == ErrorKind::InvalidInput => {
                if if_present(self.directory.stat(to))?.is_some() {
                    return Err(ErrorKind::AlreadyExists.into());
                }
                self.directory.rename(from, to, true)?;
            }
            renamed => renamed?,
        }
        self.directory.sync_directory(&parent(to))
    }

    /// Removes a directory that is empty except for temporary files. Listings do not show those, so they must not
    /// prevent the removal.
    fn remove_directory(&self, path: &RelativePath) -> io::Result<()> {
        let entries = self.directory.list(path)?;
        if entries.iter().all(|entry| is_temporary(&entry.name)) {
            entries.iter().try_for_each(|entry| self.directory.unlink(&child(path, &entry.name)?))?;
        }
        self.directory.remove_directory(path)
    }
}

#[dyn_async]
impl Target for Folder {
    async fn stat(&self, path: RelativePath) -> Result<Kind, Problem> {
        self.run(move |tree| match tree.kind(&path) {
            Err(error) if error.kind() == ErrorKind::PermissionDenied && tree.directory.is_fixed(&path) => {
                Err(reserved())
            }
            kind => kind,
        })
        .await
    }

    async fn list(&self, path: RelativePath) -> Result<Vec<Listed>, Problem> {
        self.run(move |tree| {
            let mut listed = Vec::new();
            for entry in tree.directory.list(&path)?.into_iter().filter(|entry| !is_temporary(&entry.name)) {
                let Ok(below) = path.join(&entry.name) else { continue };
                listed.extend(if_present(tree.kind(&below))?.map(|kind| Listed { name: entry.name, kind }));
            }
            Ok(listed)
        })
        .await
    }

    /// Reads a range of a file. Fails if, after the read, the file's version tag differs from `expected`.
    async fn read(&self, path: RelativePath, expected: String, offset: u64, length: u32) -> Result<Bytes, Problem> {
        self.run(move |tree| {
            let file = tree.directory.open(&path, OpenMode::default())?;
            let data = file.read(offset, length)?;
            let changed = || io::Error::new(ErrorKind::StaleNetworkFileHandle, "it has changed since it was opened");
            (tag(&file.attr()?) == expected).then(|| data.into()).ok_or_else(changed)
        })
        .await
    }

    /// Starts an upload in a temporary file. The file gets the owner and mode of the one that it replaces, or inherits
    /// them from its directory.
    async fn create(&self, path: RelativePath, new_file: NewFile) -> Result<Box<dyn Draft>, Problem> {
        let temporary = self.run(move |tree| {
            // Missing parent directories are created only at the commit, so that a failed upload leaves none behind.
            let (ancestor, ancestor_attr) = tree.admit_replacing(&path)?;
            let mut attrs = match if_present(tree.directory.stat(&path))? {
                Some(old_attr) if old_attr.kind == EntryKind::Directory => return Err(ErrorKind::IsADirectory.into()),
                Some(_) if new_file.exclusive => return Err(ErrorKind::AlreadyExists.into()),
                Some(old_attr) if old_attr.kind == EntryKind::File => {
                    CreateAttrs { mode: old_attr.mode, owner: old_attr.owner }
                }
                _ => inherited(&ancestor_attr, 0o644),
            };
            attrs.mode = new_file.mode.unwrap_or(attrs.mode) & 0o777;
            let name = child(&ancestor, &temporary_name())?;
            let exclusive_write = OpenMode { write: true, exclusive: true, ..OpenMode::default() };
            let file = tree.directory.create(&name, attrs, exclusive_write)?;
            Ok(Temporary { tree, file, name, path, exclusive: new_file.exclusive })
        });
        Ok(Box::new(temporary.await?))
    }

    async fn make_directory(&self, path: RelativePath) -> Result<(), Problem> {
        self.run(move |tree| tree.make_directories(&path)).await
    }

    async fn remove(&self, path: RelativePath) -> Result<(), Problem> {
        self.run(move |tree| {
            tree.admit_replacing(&path)?;
            match tree.directory.stat(&path)?.kind {
                EntryKind::Directory => tree.remove_directory(&path)?,
                EntryKind::File | EntryKind::Link => tree.directory.unlink(&path)?,
            }
            tree.directory.sync_directory(&parent(&path))
        })
        .await
    }

    async fn rename(&self, from: RelativePath, to: RelativePath) -> Result<(), Problem> {
        self.run(move |tree| {
            tree.admit_replacing(&from)?;
            tree.admit_replacing(&to)?;
            if let Kind::Symlink { target } = tree.kind(&from)? {
                fluvial_stores::backend::check_link(&to, &target)
                    .map_err(|why| io::Error::new(ErrorKind::InvalidInput, why))?;
            }
            tree.move_to(&from, &to, true)
        })
        .await
    }
}

#[dyn_async]
impl Draft for Temporary {
    async fn append(&mut self, offset: u64, data: Bytes) -> Result<(), Problem> {
        /// The file is synced after every so many bytes, so that the commit does not have to wait for a whole large
        /// file.
        const SYNC_BYTES: u64 = 256 << 20;
        let file = self.file.clone();
        blocking(move || {
            let (append, data_only) = (false, true);
            file.write(offset, &data, append)?;
            let reaches_sync_boundary = offset % SYNC_BYTES + data.len() as u64 >= SYNC_BYTES;
            if reaches_sync_boundary { file.sync(data_only) } else { Ok(()) }
        })
        .await
    }

    /// Syncs the temporary file and renames it to its final path. An existing file is replaced unless the upload is
    /// exclusive.
    async fn commit(&mut self, _size: u64) -> Result<(), Problem> {
        let Self { tree, file, name, path, exclusive } = self.clone();
        blocking(move || file.sync(false).and_then(|()| tree.move_to(&name, &path, !exclusive))).await
    }

    async fn discard(&mut self) -> Result<(), Problem> {
        let Self { tree, name, .. } = self.clone();
        blocking(move || if_present(tree.directory.unlink(&name)).map(drop)).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // The agent refuses protected paths, `.ssh`, system directories such as `/etc`, and paths through a symlink.
    #[test]
    fn system_directories_and_their_parents_are_not_admitted() {
        // Only the name of the root is compared. The directory behind it is an empty one, and nothing is written.
        let empty = tempfile::tempdir().unwrap();
        for (root, path, is_refused) in [
            ("/", "etc/hosts", true),
            ("/etc", "hosts", true),
            ("/usr", "bin/sh", true),
            ("/usr", "local", true),
            ("/var/spool/cron", "root", true),
            ("/home/ann", ".ssh/config", true),
            ("/home/ann/.ssh", "config", true),
            ("/", "etcetera/hosts", false),
            ("/data", "etc/hosts", false),
            ("/usr", "local/share/file", false),
        ] {
            let tree = Tree { directory: Directory::open(empty.path()).unwrap(), root: PathBuf::from(root) };
            let refusal = tree.admit(&RelativePath::parse(path).unwrap()).err().map(|error| error.kind());
            assert_eq!(refusal, is_refused.then_some(ErrorKind::PermissionDenied), "{path} in {root}");
        }
    }
}
