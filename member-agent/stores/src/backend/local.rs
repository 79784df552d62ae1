//! A directory of this machine. Blocking calls run on blocking threads.
//!
//! Unless a source follows links, nothing outside the directory is ever reached: a link is only ever read and written
//! as text. A target is written as `<dir>.partial` and renamed at the end, so that it is never half visible. Zero bytes
//! are not written, so a sparse file stays sparse.

mod acl;
mod directory;
mod files;
pub(super) mod in_place;
mod losses;
mod ownership;
mod room;
mod threads;
mod walk;
mod write;
mod writers;

use std::any::Any;
use std::fs::{File as FsFile, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use fluvial_base::copies::file_report::ReportedFile;
use fluvial_base::manifest::hash::Digest;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::{Entry, File};
use fluvial_base::storage::backends::{self, Capabilities};
use fluvial_macros::dyn_async;
use nix::libc::{ELOOP, ENOTDIR, PATH_MAX};
use tokio::sync::mpsc;

use self::files::{Inner, View, hash_range, mtime_of, read_range, tag_of};
pub use self::files::{is_temporary, temporary_name};
pub use self::room::Room;
pub use self::threads::{blocking, on_one_thread};
pub use self::walk::EXACT;
use super::attributes::Attributes;
use super::bucket::Bucket;
use super::calls::Calls;
use super::groups::{GroupLookup, Groups};
use super::owners::{OwnerChange, Owners, Ownership, SetOwners};
use super::relay::Relay;
use super::selector::Selector;
use super::skipped::SkipLog;
use super::types::{Detail, Found, PartLimits, RESERVED_NAME, Tag, TargetState, Written};
use super::{Download, Reader, StorageBackend, read_if_listed};
use crate::access::context::TransferContext;
use crate::access::location::{Access, Location};
use crate::access::protected::{self, Protected};
use crate::error::TransferError;

/// The file that holds the parts of an unfinished upload to `path`. Syncing this file makes the parts durable.
pub fn file_of_upload(path: &RelativePath, upload: &str) -> RelativePath {
    if !is_temporary(upload) {
        return path.clone();
    }
    let beside = path.parent().and_then(|directory| directory.join(upload).ok());
    beside.unwrap_or_else(|| path.clone())
}

/// A directory, as a source or as the target of a copy.
pub struct LocalBackend {
    /// Shared with the blocking calls in progress.
    inner: Arc<Inner>,
}

impl LocalBackend {
    /// Creates a backend for a directory that is read, removed, or written in place.
    pub fn new(root: PathBuf) -> Self {
        Self {
            inner: Arc::new(Inner {
                name: root.display().to_string(),
                root,
                visible: None,
                file_name: None,
                calls: Calls::default(),
                skips_unsupported: false,
                skipped: SkipLog::default(),
                groups: Groups::default(),
                view: View::default(),
            }),
        }
    }

    /// The settings, for changing them before the backend is used.
    fn settings(&mut self) -> &mut Inner {
        Arc::make_mut(&mut self.inner)
    }

    /// Opens the directory of a `file` location, with its options and selection. `rest` is the URI after `file://`.
    pub(crate) fn open(location: &Location, rest: &str) -> Result<Self, TransferError> {
        let mut backend = Self::new(location.directory(rest)?).skipping(location.flag("skip_unsupported")?);
        backend.settings().file_name = location.file_name()?;
        let boundary = || location.selection.link_boundary.clone().unwrap_or_else(|| "/".into());
        backend.settings().view = View {
            selector: Selector::of(location)?,
            follows_links_within: location.selection.filter.follow_links.then(boundary),
            reports_unreadable: true,
            needs_readable: location.selection.needs_readable,
            reads_acls: false,
            keeps_links: location.keeps_links()?,
            reports_losses: location.selection.reports_losses && !location.selection.is_folder_copy,
            protected: Protected::default(),
            folder_access: location.selection.folder_access.clone(),
        };
        Ok(backend.protecting())
    }

    /// Keeps the [`protected`] paths, such as the agent's keys, from being read or written through this backend.
    #[must_use]
    pub fn protecting(mut self) -> Self {
        let Inner { root, view, .. } = self.settings();
        let all_protected = Protected::against(&view.folder_access);
        let inside_root = all_protected.inside(root);
        // A followed link can lead out of the root, so protected paths outside it then count too.
        let behind_links =
            if view.follows_links_within.is_some() { all_protected.paths().to_vec() } else { Vec::new() };
        let protected_paths: Protected =
            inside_root.paths().iter().map(|path| root.join(path)).chain(behind_links).collect();
        view.protected = protected_paths.with_state((!view.folder_access.is_unrestricted()).then_some(root.as_path()));
        self
    }

    /// Sets whether modes show the owning group's real rights instead of an ACL's mask. Copies do not use this, because
    /// their files may inherit ACLs and must still show the modes that were set.
    pub(crate) fn with_acls(mut self, reads: bool) -> Self {
        self.settings().view.reads_acls = reads;
        self
    }

    /// Sets whether listings skip unsupported entries, such as sockets, instead of failing.
    #[must_use]
    pub fn skipping(mut self, skip: bool) -> Self {
        self.settings().skips_unsupported = skip;
        self
    }

    /// Creates a backend for the target of a new copy. It writes to `<visible>.partial`, which the commit renames to
    /// `visible`.
    ///
    /// # Errors
    /// When the directory has no name of its own, as `/`, or would hold a [`protected`] path.
    pub fn target(visible: PathBuf, context: &TransferContext) -> Result<Self, TransferError> {
        let name = visible.display().to_string();
        let Some(directory_name) = visible.file_name() else {
            let why = "a copy needs a directory of its own".to_owned();
            return Err(TransferError::BadLocation { uri: format!("file://{name}"), why });
        };
        if let Some(path) = Protected::all().overlap(&protected::real_path(&visible)) {
            let why =
                format!("a copy needs a directory of its own, but overlaps {}: {}", path.display(), protected::REASON);
            return Err(TransferError::BadLocation { uri: format!("file://{name}"), why });
        }
        let mut partial_name = directory_name.to_owned();
        partial_name.push(".partial");
        let root = visible.with_file_name(partial_name);
        let calls = Calls::of(&name, context);
        let view = View { keeps_links: true, ..View::default() };
        let base_settings = Arc::unwrap_or_clone(Self::new(root).inner);
        Ok(Self { inner: Arc::new(Inner { name, visible: Some(visible), calls, view, ..base_settings }) })
    }

    /// Refuses the target of a new copy if it is a mount point. The files would be written beside it, to the other file
    /// system, and could not be renamed into place.
    pub async fn refuse_mount_point(&self) -> Result<(), TransferError> {
        let Some(visible) = self.inner.visible.clone() else { return Ok(()) };
        blocking(move || {
            let device_of = |path: &Path| path.symlink_metadata().ok().map(|metadata| metadata.dev());
            match device_of(&visible).zip(device_of(&visible.join(".."))) {
                Some((own_device, parent_device)) if own_device != parent_device && !visible.is_symlink() => {
                    let why = "it is a mount point; name a new directory in it".to_owned();
                    Err(TransferError::BadLocation { uri: format!("file://{}", visible.display()), why })
                }
                _ => Ok(()),
            }
        })
        .await
    }

    /// Opens a regular file for reading, and describes what was opened.
    pub async fn open_file(&self, path: &RelativePath) -> Result<(FsFile, File), TransferError> {
        self.run("open", path, |inner, full| {
            let file = inner.resolved(full, write::open_inside)?;
            let found = Some(file.metadata()?).filter(Metadata::is_file).ok_or(io::ErrorKind::NotFound)?;
            let mode = walk::mode_of(inner, full, &found)?;
            Ok((file, File { size: found.len(), mtime_ns: mtime_of(&found), mode, digest: None }))
        })
        .await
    }

    /// Sends every entry except temporary files to `visible`, and returns those temporary files.
    async fn list_visible(&self, visible: mpsc::Sender<Found>) -> Result<Vec<Found>, TransferError> {
        let inner = self.inner.clone();
        blocking(move || walk::walk(&inner, &visible)).await
    }

    /// Makes the next read of a file come from the disk. If the file cannot be opened, that read reports the error.
    pub async fn evict(&self, path: &RelativePath) -> Result<(), TransferError> {
        self.run("sync", path, |inner, full| {
            inner.resolved(full, write::open_inside).map_or(Ok(()), |file| write::evict(&file))
        })
        .await
    }

    /// How many more bytes the directory's file system takes from a user without privileges.
    pub async fn free_bytes(&self) -> Result<u64, TransferError> {
        let disk = self.run("stat", &RelativePath::root(), |_, root| Ok(nix::sys::statvfs::statvfs(root)?)).await?;
        // A file system without a size, as many in FUSE, reports zeros.
        Ok(if disk.blocks() == 0 { u64::MAX } else { disk.blocks_available().saturating_mul(disk.fragment_size()) })
    }

    /// The room on the directory's file system, or `None` if that does not tell what fits.
    pub async fn room(&self) -> Option<Room> {
        self.run("stat", &RelativePath::root(), |_, root| Ok(Room::of(root))).await.ok().flatten()
    }

    /// Feeds a range of the version `tag` of a file to `hasher`, without holding the range in memory. Stops early at
    /// the end of the file.
    pub async fn hash(
        &self,
        path: &RelativePath,
        tag: &Tag,
        offset: u64,
        length: u64,
        mut hasher: Box<blake3::Hasher>,
    ) -> Result<Box<blake3::Hasher>, TransferError> {
        self.read_version(path, Some(tag), move |file| hash_range(file, offset, length, &mut hasher).map(|()| hasher))
            .await
    }

    /// Calls `read` with the open file. With a `tag`, any other version fails with [`TransferError::Changed`].
    async fn read_version<T: Send + 'static>(
        &self,
        path: &RelativePath,
        tag: Option<&Tag>,
        read: impl FnOnce(&FsFile) -> io::Result<T> + Send + 'static,
    ) -> Result<T, TransferError> {
        let tag = tag.cloned();
        let checked_read = self.run("read", path, move |inner, full| {
            let file = match inner.resolved(full, write::open_inside) {
                // The file has become a link, or a directory above it has become a file.
                Err(error) if tag.is_some() && matches!(error.raw_os_error(), Some(ELOOP | ENOTDIR)) => {
                    return Ok(None);
                }
                file => file?,
            };
            let result = read(&file);
            // Check the version after reading, to catch concurrent writes.
            let is_unchanged = tag.is_none_or(|tag| file.metadata().is_ok_and(|metadata| tag_of(&metadata) == tag));
            if is_unchanged { result.map(Some) } else { Ok(None) }
        });
        checked_read
            .await?
            .ok_or_else(|| TransferError::Changed { backend: self.inner.name.clone(), path: path.to_string() })
    }

    /// Runs `call` with the absolute path of `path` on a blocking thread, and tracks it as in flight. An I/O error is
    /// labelled with `op` and the path.
    async fn run<T: Send + 'static>(
        &self,
        op: &'static str,
        path: &RelativePath,
        call: impl FnOnce(&Inner, &Path) -> io::Result<T> + Send + 'static,
    ) -> Result<T, TransferError> {
        let inner = self.inner.clone();
        let path = path.clone();
        let under_way = self.inner.calls.begin();
        blocking(move || {
            let _under_way = under_way;
            let full = inner.full(&path);
            call(&inner, &full).map_err(|error| inner.failed(op, path.as_str(), error))
        })
        .await
    }
}

#[dyn_async]
impl Owners for LocalBackend {
    async fn owners(&self, paths: &[RelativePath]) -> Result<Vec<Option<Ownership>>, TransferError> {
        let inner = self.inner.clone();
        let paths = paths.to_vec();
        let read = move |path: &RelativePath| {
            ownership::read(&inner, path).map_err(|error| inner.failed("stat", path.as_str(), error))
        };
        blocking(move || paths.iter().map(read).collect()).await
    }

    fn group_lookup(&self) -> Option<GroupLookup> {
        let inner = self.inner.clone();
        Some(Arc::new(move |path| Ok(ownership::read(&inner, path)?.map(|found| (found.mode, found.gid)))))
    }

    fn groups(&self) -> Option<&Groups> {
        Some(&self.inner.groups)
    }

    fn as_writable(&self) -> Option<&dyn SetOwners> {
        Some(self)
    }
}

#[dyn_async]
impl SetOwners for LocalBackend {
    async fn set_owners(&self, changes: &[OwnerChange]) -> Result<Vec<Option<Tag>>, TransferError> {
        let inner = self.inner.clone();
        let changes = changes.to_vec();
        let under_way = inner.calls.begin();
        let set = move |change: &OwnerChange| {
            inner.check_replaceable(&change.path)?;
            ownership::set(&inner.root, change).map_err(|error| inner.failed("set owner", change.path.as_str(), error))
        };
        blocking(move || {
            let _under_way = under_way;
            changes.iter().map(set).collect()
        })
        .await
    }
}

#[dyn_async]
impl Reader for LocalBackend {
    fn name(&self) -> &str {
        &self.inner.name
    }

    async fn probe(&self, access: Access) -> Result<(), TransferError> {
        self.run("probe", &RelativePath::root(), move |inner, root| match access {
            Access::Read if inner.single_file().is_some() => FsFile::open(root).map(drop),
            Access::Read => std::fs::read_dir(root).map(drop),
            Access::Write => write::probe(root),
        })
        .await
    }

    async fn list(&self, _: Detail, found: mpsc::Sender<Found>) -> Result<(), TransferError> {
        self.list_visible(found).await.map(drop)
    }

    fn take_skipped(&self) -> Vec<ReportedFile> {
        self.inner.skipped.take()
    }

    async fn directory_mode(&self, path: &RelativePath) -> Result<Option<u32>, TransferError> {
        self.run("stat", path, |inner, full| {
            let found = std::fs::metadata(full).ok().filter(Metadata::is_dir);
            found.map(|found| walk::mode_of(inner, full, &found)).transpose()
        })
        .await
    }

    fn as_any(&self) -> Option<&dyn Any> {
        Some(self)
    }

    async fn open_local(&self, path: &RelativePath) -> Result<Option<(FsFile, File)>, TransferError> {
        self.open_file(path).await.map(Some)
    }

    async fn stat(&self, path: &RelativePath) -> Result<Found, TransferError> {
        let inner = self.inner.clone();
        let path = path.clone();
        blocking(move || {
            let full = inner.full(&path);
            let io = |error| inner.failed("stat", path.as_str(), error);
            let metadata = inner.resolved(&full, write::stat_inside).map_err(io)?;
            walk::stat_entry("stat", &inner, &path, &full, &metadata)
        })
        .await
    }

    async fn read(
        &self,
        path: &RelativePath,
        tag: Option<&Tag>,
        offset: u64,
        length: u64,
    ) -> Result<Bytes, TransferError> {
        self.read_version(path, tag, move |file| read_range(file, offset, length)).await.map(Bytes::from)
    }

    async fn download(
        &self,
        path: &RelativePath,
        tag: Option<&Tag>,
        offset: u64,
        length: u64,
    ) -> Result<Download, TransferError> {
        self.read(path, tag, offset, length).await.map(Download::from)
    }

    fn capabilities(&self) -> Capabilities {
        backends::FILE.capabilities
    }

    async fn list_prefixes(&self, prefixes: &[&str], found: mpsc::Sender<Found>) -> Result<bool, TransferError> {
        let inner = self.inner.clone();
        let prefixes = Vec::from_iter(prefixes.iter().map(|prefix| (*prefix).to_owned()));
        blocking(move || walk::walk_prefixes(&inner, &prefixes, &found)).await
    }

    async fn describe(&self, path: &RelativePath) -> Result<Found, TransferError> {
        self.stat(path).await
    }

    async fn attributes(&self, _: &RelativePath) -> Result<Attributes, TransferError> {
        Ok(Attributes::default())
    }

    async fn fetch(&self, path: &RelativePath, size: u64) -> Result<(Found, Bytes), TransferError> {
        let found = self.stat(path).await?;
        let data = self.read(path, Some(&found.tag), 0, size).await?;
        Ok((found, data))
    }

    async fn read_listed(
        &self,
        path: &RelativePath,
        tag: &Tag,
        size: u64,
    ) -> Result<(Entry, Attributes, Bytes), TransferError> {
        read_if_listed(self, path, tag, size).await
    }

    async fn remote_digest(&self, _: &RelativePath, _: &Tag, _: u64) -> Result<Option<Digest>, TransferError> {
        Ok(None)
    }

    fn as_owners(&self) -> Option<&dyn Owners> {
        Some(self)
    }

    fn as_relay(&self) -> Option<&dyn Relay> {
        None
    }

    fn as_bucket(&self) -> Option<&dyn Bucket> {
        None
    }
}

#[dyn_async]
impl StorageBackend for LocalBackend {
    async fn set_directory_mode(&self, path: &RelativePath, mode: u32) -> Result<(), TransferError> {
        let below = path.clone();
        self.run("set mode", path, move |inner, full| {
            let replaced = inner.visible.as_deref().filter(|_| full == inner.root.as_path());
            let mode = replaced.map_or(mode, |visible| write::no_wider_than(mode, visible));
            let directory = write::open_inside(&inner.root, full)?;
            directory.set_permissions(Permissions::from_mode(inner.groups.give(&below, &directory, mode)?))
        })
        .await
    }

    async fn hard_link(&self, path: &RelativePath, from: &dyn Reader, file: &Found) -> Result<bool, TransferError> {
        let Some(from) = from.downcast_ref::<Self>() else { return Ok(false) };
        let origin = from.inner.root.clone();
        let file = file.clone();
        let new = path.clone();
        self.run("link", path, move |inner, _| directory::hard_link(&origin, &file.path, &file.tag, &inner.root, &new))
            .await
    }

    /// Copies the file if `from` is a local directory too. Returns `None` if it is not, or if the source is no longer
    /// the version `tag`.
    async fn copy_server_side(
        &self,
        path: &RelativePath,
        file: &File,
        from: &dyn Reader,
        source_path: &RelativePath,
        tag: &Tag,
    ) -> Result<Option<Written>, TransferError> {
        let Some(from) = from.downcast_ref::<Self>() else { return Ok(None) };
        let from = from.inner.clone();
        let source_path = source_path.clone();
        let file = *file;
        let tag = tag.clone();
        let below = path.clone();
        self.run("copy", path, move |inner, full_path| {
            let source_file = from.resolved(&from.full(&source_path), write::open_inside)?;
            if tag_of(&source_file.metadata()?) != tag {
                return Ok(None);
            }
            // A hard link is not used, because removing the old copy would change the file's ctime, and so its tag,
            // while the new copy is being read.
            let target_file = write::create(&inner.root, full_path, file.size)?;
            write::copy_contents(&source_file, &target_file)?;
            let file = inner.groups.give_file(&below, &target_file, &file)?;
            Ok(Some(Written { tag: write::finish(&target_file, &file, inner.visible.is_some())?, checked: false }))
        })
        .await
    }

    fn refuses_name(&self, path: &RelativePath) -> Option<String> {
        let length = self.inner.root.join(path.as_str()).as_os_str().len();
        let most = PATH_MAX as usize - 1;
        if length > most {
            return Some(format!("with the target directory its path has {length} bytes; the system allows {most}"));
        }
        if self.inner.view.protected.covers(&self.inner.root.join(path.as_str())) {
            return Some(protected::REASON.to_owned());
        }
        path.name().is_some_and(is_temporary).then(|| RESERVED_NAME.to_owned())
    }

    async fn rename(
        &self,
        from: &RelativePath,
        tag: &Tag,
        to: &RelativePath,
        file: &File,
        _attributes: &Attributes,
    ) -> Result<Option<Written>, TransferError> {
        let from = from.clone();
        let tag = tag.clone();
        let new_path = to.clone();
        let file = *file;
        self.run("rename", to, move |inner, _| directory::rename(inner, &from, &tag, &new_path, &file)).await
    }

    async fn set_mode_and_time(&self, path: &RelativePath, tag: &Tag, file: &File) -> Result<Tag, TransferError> {
        let below = path.clone();
        let tag = tag.clone();
        let file = *file;
        let updated =
            self.run("set mode", path, move |inner, _| directory::set_mode_and_time(inner, &below, &tag, &file));
        updated
            .await?
            .ok_or_else(|| TransferError::Changed { backend: self.inner.name.clone(), path: path.to_string() })
    }

    fn part_limits(&self) -> PartLimits {
        PartLimits { smallest: 1024, most: u64::MAX, in_order: false }
    }

    async fn put(
        &self,
        path: &RelativePath,
        file: &File,
        _: &Attributes,
        data: Bytes,
    ) -> Result<Written, TransferError> {
        let file = *file;
        let below = path.clone();
        self.run("write", path, move |inner, full| {
            let out = write::create(&inner.root, full, write::initial_size(file.size, &data))?;
            write::write_and_compare(&out, 0, &data)?;
            write::finish(&out, &inner.groups.give_file(&below, &out, &file)?, inner.visible.is_some())
        })
        .await
        .map(Written::checked)
    }

    async fn begin(&self, path: &RelativePath, file: &File, _: &Attributes) -> Result<String, TransferError> {
        let size = file.size;
        // The inode number is the upload id, so a replaced file is not resumed.
        self.run("write", path, move |inner, full| {
            Ok(write::create(&inner.root, full, size)?.metadata()?.ino().to_string())
        })
        .await
    }

    async fn can_continue(&self, path: &RelativePath, upload: &str) -> Result<bool, TransferError> {
        let upload = upload.to_owned();
        // A completed file has its final mode, which may not allow writing.
        let is_unfinished =
            move |file: Metadata| file.is_file() && file.ino().to_string() == upload && file.mode() & 0o600 == 0o600;
        self.run("write", path, move |_, full| Ok(std::fs::symlink_metadata(full).is_ok_and(is_unfinished))).await
    }

    async fn put_part(
        &self,
        path: &RelativePath,
        _upload: &str,
        _number: u32,
        offset: u64,
        data: Bytes,
    ) -> Result<String, TransferError> {
        self.run("write", path, move |inner, full| {
            let out = write::open_for_writing(&inner.root, full)?;
            write::write_and_compare(&out, offset, &data).map(|()| write::COMPARED.to_owned())
        })
        .await
    }

    async fn complete(
        &self,
        path: &RelativePath,
        _upload: &str,
        file: &File,
        receipts: &[String],
    ) -> Result<Written, TransferError> {
        let file = *file;
        let below = path.clone();
        self.run("write", path, move |inner, full| {
            let out = write::open_for_writing(&inner.root, full)?;
            write::finish(&out, &inner.groups.give_file(&below, &out, &file)?, inner.visible.is_some())
        })
        .await
        .map(|tag| Written { tag, checked: receipts.iter().all(|receipt| receipt == write::COMPARED) })
    }

    async fn abort(&self, path: &RelativePath, _upload: &str) -> Result<(), TransferError> {
        self.remove(path).await
    }

    async fn make_directory(&self, path: &RelativePath, _empty: bool) -> Result<(), TransferError> {
        self.run("make directory", path, |inner, full| write::make_directories(&inner.root, full)).await
    }

    async fn make_symlink(&self, path: &RelativePath, target: &str) -> Result<Written, TransferError> {
        let target = target.to_owned();
        self.run("make link", path, move |inner, full| {
            write::make_parents(&inner.root, full)?;
            write::clear(full)?;
            std::os::unix::fs::symlink(&target, full)?;
            Ok(tag_of(&std::fs::symlink_metadata(full)?))
        })
        .await
        .map(Written::checked)
    }

    async fn sync(&self, paths: &[RelativePath]) -> Result<(), TransferError> {
        let paths = paths.to_vec();
        self.run("sync", &RelativePath::root(), move |inner, root| {
            write::sync(root, &paths.iter().map(|path| inner.full(path)).collect::<Vec<_>>())
        })
        .await
    }

    async fn remove(&self, path: &RelativePath) -> Result<(), TransferError> {
        self.run("remove", path, |inner, full| write::remove_inside(&inner.root, full)).await
    }

    async fn remove_all(&self) -> Result<(), TransferError> {
        self.inner.check_replaceable(&RelativePath::root())?;
        self.run("remove", &RelativePath::root(), |_, root| match std::fs::remove_dir_all(root) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                write::make_removable(root)?;
                std::fs::remove_dir_all(root)
            }
            result => result,
        })
        .await
    }

    async fn target_state(&self) -> Result<TargetState, TransferError> {
        self.inner.calls.ended(&self.inner.name).await?;
        self.run("stat", &RelativePath::root(), |inner, root| {
            let exists = |path: &Path| match std::fs::symlink_metadata(path) {
                Ok(_) => Ok(true),
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
                Err(error) => Err(error),
            };
            // The commit renames the partial tree. So as long as the partial tree exists, a directory under the final
            // name is not this copy.
            if exists(root)? {
                return Ok(TargetState::Partial);
            }
            if let Some(visible) = &inner.visible
                && exists(visible)?
                && !write::is_empty_directory(visible)?
            {
                return Ok(TargetState::Visible);
            }
            Ok(TargetState::Absent)
        })
        .await
    }

    async fn commit(&self) -> Result<(), TransferError> {
        self.run("commit", &RelativePath::root(), |inner, root| match &inner.visible {
            Some(visible) => write::commit(root, visible),
            None => write::sync(root, &[]),
        })
        .await
    }

    async fn written_as(&self, _: &RelativePath) -> Result<Option<File>, TransferError> {
        Ok(None)
    }

    fn dropped_attributes(&self, attributes: &Attributes) -> Option<String> {
        attributes.dropped_by_folders()
    }

    fn copies_from(&self, _: &dyn Reader) -> bool {
        false
    }

    async fn remove_leftovers(&self) -> Result<(), TransferError> {
        Ok(())
    }

    async fn wait_for_pending_calls(&self) -> Result<(), TransferError> {
        self.target_state().await.map(drop)
    }
}
