//! A write target backed by a bucket prefix. A file is [`Staged`] while open, and uploaded whole on close.
//!
//! The layout matches the transfer crate's S3 backend, so scans see these writes: a file is an object with mode and
//! mtime metadata, a symlink is a marked object, and a directory is an empty `dir/` marker, written before its last
//! entry is removed so that it persists. Every open queries the store; only attributes are cached, for
//! [`ATTR_CACHE_TTL`].

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant, SystemTime};

use fluvial_base::manifest::{Entry, File as FileEntry, RelativePath};
use fluvial_transfer::backend::objects::Objects;
use fluvial_transfer::backend::objects::live::{Level, MAX_SERVER_SIDE_COPY_BYTES};
use fluvial_transfer::backend::{Found, Reader, StorageBackend, Tag};
use fluvial_transfer::{Location, TransferError};
use nix::libc;
use quick_cache::sync::Cache;
use tokio::runtime::Handle;

use crate::write::backend::{
    Attr, Changes, CreateAttrs, Kind, Listed, OpenFile, OpenMode, Space, Time, WritableBackend, errno, split,
};
use crate::write::staged::{Context, Staged, default_owner, nanoseconds, system_time};
use crate::write::staging::{Staging, Unfinished};

/// Attribute cache TTL.
const ATTR_CACHE_TTL: Duration = Duration::from_secs(1);
/// Attribute cache capacity, at about 300 bytes per file.
const ATTR_CACHE_CAPACITY: usize = 20_000;
/// Number of lock stripes that serialize operations on the same path.
const LOCK_STRIPES: usize = 64;
/// Links have no mode of their own.
const LINK_MODE: u32 = 0o777;
/// The nominal capacity reported, since a bucket has none to query.
const BUCKET_BYTES: u64 = 1 << 50;
const BUCKET_FILES: u64 = 1 << 40;

/// A prefix of a bucket.
pub struct S3Target {
    context: Arc<Context>,
    open: Mutex<HashMap<RelativePath, Weak<Staged>>>,
    path_locks: [Mutex<()>; LOCK_STRIPES],
    since: SystemTime,
}

impl S3Target {
    /// Opens a prefix without contacting the store. `number` is its index among the mount's write targets.
    ///
    /// # Errors
    /// If the location is invalid.
    pub fn open(location: &Location, staging: Staging, number: usize, runtime: Handle) -> Result<Self, TransferError> {
        let rest = location.uri.strip_prefix("s3://").unwrap_or_default();
        let backend = Arc::new(Objects::s3(location, rest)?);
        Ok(Self {
            context: Arc::new(Context {
                backend,
                staging,
                target: number,
                runtime,
                seen: Cache::new(ATTR_CACHE_CAPACITY),
            }),
            open: Mutex::default(),
            path_locks: std::array::from_fn(|_| Mutex::new(())),
            since: SystemTime::now(),
        })
    }

    /// Aborts an upload left by a previous process.
    ///
    /// # Errors
    /// If the store rejects the request.
    pub async fn abort(&self, upload: &Unfinished) -> Result<(), TransferError> {
        let Ok(path) = RelativePath::parse(&upload.path) else { return Ok(()) };
        self.context.backend.abort(&path, &upload.upload).await
    }

    fn backend(&self) -> &Objects {
        &self.context.backend
    }

    fn table(&self) -> MutexGuard<'_, HashMap<RelativePath, Weak<Staged>>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn staged(&self, path: &RelativePath) -> Option<Arc<Staged>> {
        self.table().get(path)?.upgrade()
    }

    fn keep(&self, path: &RelativePath, staged: &Arc<Staged>) {
        let mut table = self.table();
        table.retain(|_, staged| staged.strong_count() > 0);
        table.insert(path.clone(), Arc::downgrade(staged));
    }

    /// Locks the stripes of these paths.
    fn lock_paths(&self, paths: &[&RelativePath]) -> Vec<MutexGuard<'_, ()>> {
        let mut numbers: Vec<usize> =
            paths.iter().map(|path| usize::try_from(hash(path) % LOCK_STRIPES as u64).unwrap_or(0)).collect();
        // Lock in sorted order to avoid deadlock.
        numbers.sort_unstable();
        numbers.dedup();
        numbers.iter().map(|number| self.path_locks[*number].lock().unwrap_or_else(PoisonError::into_inner)).collect()
    }

    /// Stats a path, bypassing the cache.
    fn stat_uncached(&self, path: &RelativePath) -> io::Result<Found> {
        self.context.seen.remove(path);
        if path.is_root() {
            return Ok(directory_at(path));
        }
        match self.context.wait(self.backend().find(path)) {
            Ok(found) => {
                self.context.seen.insert(path.clone(), (Instant::now(), found.clone()));
                Ok(found)
            }
            Err(error) if error.raw_os_error() == Some(libc::ENOENT) => {
                let level = self.context.wait(self.backend().directory(path))?;
                let marked = level.ok_or(error)?.marked;
                let mode = if marked { self.context.wait(self.backend().directory_mode(path))? } else { None };
                let entry = mode.map_or(Entry::DIRECTORY, |mode| Entry::Directory { mode });
                let found = Found { entry, ..directory_at(path) };
                // Cache directories, because the kernel looks up every directory of a path on each call.
                self.context.seen.insert(path.clone(), (Instant::now(), found.clone()));
                Ok(found)
            }
            Err(error) => Err(error),
        }
    }

    /// Stats a path through the attribute cache.
    fn stat_cached(&self, path: &RelativePath) -> io::Result<Found> {
        match self.context.seen.get(path) {
            Some((at, found)) if at.elapsed() < ATTR_CACHE_TTL => Ok(found),
            _ => self.stat_uncached(path),
        }
    }

    /// Stats a path uncached, returning `None` if it does not exist.
    fn find(&self, path: &RelativePath) -> io::Result<Option<Found>> {
        match self.stat_uncached(path) {
            Ok(found) => Ok(Some(found)),
            Err(error) if error.raw_os_error() == Some(libc::ENOENT) => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn attr(&self, found: &Found) -> Attr {
        let (kind, size, mode, modified) = match &found.entry {
            Entry::File(file) => (Kind::File, file.size, file.mode, system_time(file.mtime_ns)),
            Entry::Directory { mode } => (Kind::Directory, 0, *mode, self.since),
            Entry::Symlink { target } => (Kind::Link, target.len() as u64, LINK_MODE, self.since),
        };
        Attr {
            number: hash(&found.path),
            // The top bit keeps this distinct from the identities of open files.
            identity: hash(&found.tag.0) | 1 << 63,
            kind,
            size,
            blocks: size.div_ceil(512),
            mode,
            links: if kind == Kind::Directory { 2 } else { 1 },
            owner: default_owner(),
            accessed: modified,
            modified,
            changed: modified,
        }
    }

    /// Returns the staged file for this object version, creating it if needed.
    fn open_file(&self, path: &RelativePath, found: &Found) -> io::Result<Arc<Staged>> {
        let entry = match &found.entry {
            Entry::File(entry) => entry,
            Entry::Directory { .. } => return Err(errno(libc::EISDIR)),
            Entry::Symlink { .. } => return Err(errno(libc::ELOOP)),
        };
        if let Some(staged) = self.staged(path).filter(|staged| staged.is_of(&found.tag)) {
            return Ok(staged);
        }
        let staged = Arc::new(Staged::of(self.context.clone(), hash(path), entry, found)?);
        self.keep(path, &staged);
        Ok(staged)
    }

    /// Ensures that the parent directory has a marker, so it survives the removal of `path`.
    fn keep_parent(&self, path: &RelativePath) -> io::Result<()> {
        let (parent, _) = split(path)?;
        match self.context.wait(self.backend().directory(&parent))? {
            Some(Level { marked: true, .. }) => Ok(()),
            _ => self.context.wait(self.backend().make_directory(&parent, true)),
        }
    }

    /// Removes the entry at a path from the write target.
    fn remove(&self, path: &RelativePath) -> io::Result<()> {
        self.keep_parent(path)?;
        self.context.seen.remove(path);
        self.context.wait(self.backend().remove(path))
    }

    /// Marks the open file at `path`, if any, as unlinked.
    fn detach(&self, path: &RelativePath) -> io::Result<Option<Arc<Staged>>> {
        let staged = self.staged(path);
        if let Some(staged) = &staged {
            staged.detach()?;
        }
        self.table().remove(path);
        Ok(staged)
    }

    /// Reattaches the open file if its removal or replacement failed.
    fn attach_if_failed(
        &self,
        path: &RelativePath,
        staged: Option<Arc<Staged>>,
        done: io::Result<()>,
    ) -> io::Result<()> {
        if done.is_err()
            && let Some(staged) = staged
        {
            staged.attach();
            self.keep(path, &staged);
        }
        done
    }

    fn put_directory(&self, path: &RelativePath, mode: u32) -> io::Result<()> {
        let done = self.context.wait(self.backend().put_directory(path, mode));
        self.context.seen.remove(path);
        done
    }

    fn rename_directory(&self, from: &RelativePath, to: &RelativePath) -> io::Result<()> {
        // Objects can only be renamed one by one, so only empty directories are supported.
        if !self.list(from)?.is_empty() {
            return Err(errno(libc::EXDEV));
        }
        match self.find(to)? {
            Some(Found { entry: Entry::Directory { .. }, .. }) if !self.list(to)?.is_empty() => {
                return Err(errno(libc::ENOTEMPTY));
            }
            Some(Found { entry: Entry::Directory { .. }, .. }) | None => {}
            Some(_) => return Err(errno(libc::ENOTDIR)),
        }
        let mode = self.attr(&self.stat_uncached(from)?).mode;
        self.put_directory(to, mode)?;
        self.remove(from)
    }
}

fn hash(of: &(impl Hash + ?Sized)) -> u64 {
    let mut hasher = DefaultHasher::new();
    of.hash(&mut hasher);
    // Leave the high bits free for the write target index and the fallback inode range.
    hasher.finish() >> 9
}

fn directory_at(path: &RelativePath) -> Found {
    Found { path: path.clone(), entry: Entry::DIRECTORY, tag: Tag(String::new()) }
}

impl WritableBackend for S3Target {
    fn stat(&self, path: &RelativePath) -> io::Result<Attr> {
        let staged = self.staged(path);
        if let Some(staged) = staged.as_ref().filter(|staged| staged.is_newer()) {
            return staged.attr();
        }
        let found = self.stat_cached(path)?;
        match staged.filter(|staged| staged.is_of(&found.tag)) {
            Some(staged) => staged.attr(),
            None => Ok(self.attr(&found)),
        }
    }

    fn list(&self, path: &RelativePath) -> io::Result<Vec<Listed>> {
        let here = Instant::now();
        let mut listed: HashMap<String, Kind> = HashMap::new();
        for found in self.context.wait(self.backend().children(path))? {
            let kind = self.attr(&found).kind;
            if let Some(name) = found.path.name() {
                listed.insert(name.to_owned(), kind);
            }
            let known = matches!(&found.entry, Entry::File(file) if file.mtime_ns != 0);
            if known {
                self.context.seen.insert(found.path.clone(), (here, found));
            }
        }
        // Also list new files that are still open, and so have no object yet.
        for (open, staged) in self.table().iter() {
            let new = staged.upgrade().is_some_and(|staged| !staged.exists_in_store());
            if new
                && let Some(name) = open.name()
                && open.parent().as_ref() == Some(path)
            {
                listed.insert(name.to_owned(), Kind::File);
            }
        }
        let number = |name: &str| path.join(name).map_or(0, |path| hash(&path));
        Ok(listed.into_iter().map(|(name, kind)| Listed { number: number(&name), name, kind }).collect())
    }

    fn open(&self, path: &RelativePath, how: OpenMode) -> io::Result<Arc<dyn OpenFile>> {
        let _guard = self.lock_paths(&[path]);
        let staged = match self.staged(path).filter(|staged| staged.is_newer()) {
            Some(staged) => staged,
            None => self.open_file(path, &self.stat_uncached(path)?)?,
        };
        if how.truncate {
            staged.truncate()?;
        }
        Ok(staged)
    }

    fn create(&self, path: &RelativePath, attrs: CreateAttrs, how: OpenMode) -> io::Result<Arc<dyn OpenFile>> {
        let _guard = self.lock_paths(&[path]);
        let known = match self.staged(path).filter(|staged| staged.is_newer()) {
            Some(staged) => Some(staged),
            None => self.find(path)?.map(|found| self.open_file(path, &found)).transpose()?,
        };
        if let Some(staged) = known {
            if how.exclusive {
                return Err(errno(libc::EEXIST));
            }
            if how.truncate {
                staged.truncate()?;
            }
            return Ok(staged);
        }
        let staged = Arc::new(Staged::new(self.context.clone(), path.clone(), hash(path), attrs.mode)?);
        self.keep(path, &staged);
        Ok(staged)
    }

    fn make_directory(&self, path: &RelativePath, attrs: CreateAttrs) -> io::Result<()> {
        let _guard = self.lock_paths(&[path]);
        if self.staged(path).is_some_and(|staged| staged.is_newer()) || self.find(path)?.is_some() {
            return Err(errno(libc::EEXIST));
        }
        self.context.wait(self.backend().put_directory(path, attrs.mode & 0o7777))
    }

    fn make_link(&self, path: &RelativePath, target: &str, _maker: CreateAttrs) -> io::Result<()> {
        let _guard = self.lock_paths(&[path]);
        if self.staged(path).is_some_and(|staged| staged.is_newer()) || self.find(path)?.is_some() {
            return Err(errno(libc::EEXIST));
        }
        self.context.wait(self.backend().make_symlink(path, target)).map(drop)
    }

    fn read_link(&self, path: &RelativePath) -> io::Result<String> {
        match self.stat_cached(path)?.entry {
            Entry::Symlink { target } => Ok(target),
            _ => Err(errno(libc::EINVAL)),
        }
    }

    fn unlink(&self, path: &RelativePath) -> io::Result<()> {
        let _guard = self.lock_paths(&[path]);
        let new = self.staged(path).is_some_and(|staged| !staged.exists_in_store());
        if !new && self.stat_uncached(path)?.entry.is_directory() {
            return Err(errno(libc::EISDIR));
        }
        let staged = self.detach(path)?;
        // A file that was never uploaded has no object to delete.
        let removed = if new { Ok(()) } else { self.remove(path) };
        self.attach_if_failed(path, staged, removed)
    }

    fn remove_directory(&self, path: &RelativePath) -> io::Result<()> {
        let _guard = self.lock_paths(&[path]);
        if !self.stat_uncached(path)?.entry.is_directory() {
            return Err(errno(libc::ENOTDIR));
        }
        if !self.list(path)?.is_empty() {
            return Err(errno(libc::ENOTEMPTY));
        }
        self.remove(path)
    }

    fn rename(&self, from: &RelativePath, to: &RelativePath, replace: bool) -> io::Result<()> {
        if from == to {
            return Ok(());
        }
        let _guard = self.lock_paths(&[from, to]);
        let staged = self.staged(from).filter(|staged| staged.is_newer());
        let found = if staged.is_some() { self.find(from)? } else { Some(self.stat_uncached(from)?) };
        let present_chunks = self.staged(to).is_some_and(|staged| staged.is_newer()) || self.find(to)?.is_some();
        if present_chunks && !replace {
            return Err(errno(libc::EEXIST));
        }
        if staged.is_none() && found.as_ref().is_some_and(|found| found.entry.is_directory()) {
            return self.rename_directory(from, to);
        }
        if present_chunks && self.find(to)?.is_some_and(|found| found.entry.is_directory()) {
            return Err(errno(libc::EISDIR));
        }
        let size = |found: &Found| if let Entry::File(file) = &found.entry { file.size } else { 0 };
        if staged.is_none() && found.as_ref().is_some_and(|found| size(found) > MAX_SERVER_SIDE_COPY_BYTES) {
            return Err(errno(libc::EXDEV));
        }
        let replaced = self.detach(to)?;
        self.context.seen.remove(to);
        // A reader may have an earlier version open, which must not get the copy's ETag.
        let is_current =
            |open: &Arc<Staged>| open.is_newer() || found.as_ref().is_some_and(|found| open.is_of(&found.tag));
        let moving = staged.or_else(|| self.staged(from).filter(is_current));
        let moved = match &moving {
            Some(moving) if moving.is_newer() => moving.move_to(to, None),
            _ => self.context.wait(self.backend().copy(from, to, found.as_ref().map_or(0, size), None)).and_then(
                |copied| match &moving {
                    Some(moving) => moving.move_to(to, Some(copied.tag)),
                    None => Ok(()),
                },
            ),
        };
        self.attach_if_failed(to, replaced, moved)?;
        self.table().remove(from);
        if let Some(moving) = &moving {
            self.keep(to, moving);
        }
        if found.is_some() { self.remove(from) } else { Ok(()) }
    }

    fn change(&self, path: &RelativePath, changes: &Changes) -> io::Result<()> {
        let _guard = self.lock_paths(&[path]);
        if let Some(staged) = self.staged(path).filter(|staged| staged.is_newer()) {
            return staged.change(changes);
        }
        let found = self.stat_uncached(path)?;
        let entry = match &found.entry {
            Entry::File(entry) => entry,
            // Changes of owners, and of the times of directories and links, are ignored without an error, because `tar`
            // and `cp -a` set them.
            Entry::Directory { mode } if !path.is_root() => {
                let changed = changes.mode.map(|changed| changed & 0o7777).filter(|changed| changed != mode);
                return changed.map_or(Ok(()), |mode| self.put_directory(path, mode));
            }
            Entry::Directory { .. } | Entry::Symlink { .. } => return Ok(()),
        };
        if let Some(staged) = self.staged(path).filter(|staged| staged.is_of(&found.tag)) {
            staged.change(changes)?;
            return staged.flush();
        }
        if changes.size.is_some_and(|size| size != entry.size) {
            let staged = self.open_file(path, &found)?;
            staged.change(changes)?;
            self.context.seen.remove(path);
            return staged.flush();
        }
        if changes.mode.is_none() && changes.modified.is_none() {
            return Ok(());
        }
        let mtime_ns = match changes.modified {
            None => entry.mtime_ns,
            Some(Time::Now) => nanoseconds(SystemTime::now()),
            Some(Time::At(time)) => nanoseconds(time),
        };
        let file = FileEntry { mtime_ns, mode: changes.mode.unwrap_or(entry.mode), ..*entry };
        if file.size > MAX_SERVER_SIDE_COPY_BYTES {
            return Err(errno(libc::EPERM));
        }
        let copied = self.context.wait(self.backend().copy(path, path, file.size, Some(&file)))?;
        self.context.seen.insert(path.clone(), (Instant::now(), copied));
        Ok(())
    }

    /// A no-op: acknowledged object writes are already durable.
    fn sync_directory(&self, _path: &RelativePath) -> io::Result<()> {
        Ok(())
    }

    fn space(&self) -> io::Result<Space> {
        Ok(Space {
            bytes: BUCKET_BYTES,
            bytes_free: BUCKET_BYTES,
            bytes_available: BUCKET_BYTES,
            files: BUCKET_FILES,
            files_free: BUCKET_FILES,
        })
    }
}
