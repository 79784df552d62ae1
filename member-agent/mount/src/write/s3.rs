//! A write target backed by a bucket prefix. A file is [`Staged`] while open, and its object appears on close.
//!
//! The layout matches the transfer crate's S3 backend, so scans see these writes: a file is an object with mode and
//! mtime metadata, a symlink is a marked object, and a directory is an empty `dir/` marker, written before its last
//! entry is removed so that it persists. Every open queries the store; only attributes are cached, briefly.
//!
//! The caller never runs a change of a path at the same time as another call for that path. Open files are written and
//! uploaded at any time.
//!
//! Invariant: an open file has one identity until it is replaced from outside the mount, or a write to it fails.

mod rename;

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::{Instant, SystemTime};

use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::{Entry, File as FileEntry};
use fluvial_stores::access::location::Location;
use fluvial_stores::backend::objects::Objects;
use fluvial_stores::backend::objects::live::Level;
use fluvial_stores::backend::{Found, Reader, StorageBackend, Tag};
use fluvial_stores::error::TransferError;
use nix::libc;
use tokio::runtime::Handle;

use crate::write::backend::{
    Attr, Changes, CreateAttrs, Kind, Listed, OpenFile, OpenMode, Space, Time, WritableBackend, errno, split,
};
use crate::write::bucket::{Bucket, Settings, nanoseconds, system_time};
use crate::write::staged::Staged;
use crate::write::upload_records::Unfinished;

/// The mode shown for every symbolic link, because links have no mode of their own.
const LINK_MODE: u32 = 0o777;
/// The nominal capacity reported, since a bucket has none to query.
const BUCKET_BYTES: u64 = 1 << 50;
const BUCKET_FILES: u64 = 1 << 40;
/// The most directories whose modification time is tracked individually. At this limit, the table is reset.
const MAX_DIRECTORY_TIMES: usize = 20_000;

/// A prefix of a bucket.
pub struct S3Target {
    bucket: Arc<Bucket>,
    open: Mutex<HashMap<RelativePath, Weak<Staged>>>,
    times: Mutex<DirectoryTimes>,
    since: SystemTime,
}

/// When this mount last added an entry to each directory or removed one. Programs such as Python's importer read a
/// directory again only when its time has changed.
struct DirectoryTimes {
    changed: HashMap<RelativePath, SystemTime>,
    /// The modification time shown for the directories that are not in `changed`.
    otherwise: SystemTime,
}

/// The entry at a path: a file that is open in this mount, or whatever the store has.
enum Current {
    Open(Arc<Staged>),
    Stored(Found),
}

fn connect(location: &Location) -> Result<Objects, TransferError> {
    Objects::s3(location, location.uri.strip_prefix("s3://").unwrap_or_default())
}

/// Turns `ENOENT` into `None`.
fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.raw_os_error() == Some(libc::ENOENT) => Ok(None),
        result => result.map(Some),
    }
}

impl S3Target {
    /// Opens a prefix without contacting the store.
    pub fn open(location: &Location, settings: Settings, runtime: Handle) -> Result<Self, TransferError> {
        let since = SystemTime::now();
        Ok(Self {
            bucket: Arc::new(Bucket::new(connect(location)?, settings, runtime)),
            open: Mutex::default(),
            times: Mutex::new(DirectoryTimes { changed: HashMap::new(), otherwise: since }),
            since,
        })
    }

    /// Switches to the credentials of `location`, which must be the same prefix. Open files switch too.
    pub fn set_credentials(&self, location: &Location) -> Result<(), TransferError> {
        connect(location).map(|store| self.bucket.set_store(store))
    }

    /// Aborts an upload left by a previous process.
    ///
    /// # Errors
    /// If the store rejects the request.
    pub async fn abort(&self, upload: &Unfinished) -> Result<(), TransferError> {
        let Ok(path) = RelativePath::parse(&upload.path) else { return Ok(()) };
        self.bucket.store().abort(&path, &upload.upload).await
    }

    fn table(&self) -> MutexGuard<'_, HashMap<RelativePath, Weak<Staged>>> {
        self.open.locked()
    }

    /// The open file at a path. One whose write has failed no longer counts, so the path shows the stored object again.
    fn staged(&self, path: &RelativePath) -> Option<Arc<Staged>> {
        let staged = self.table().get(path)?.upgrade()?;
        (!staged.has_failed()).then_some(staged)
    }

    /// Returns the open files whose paths satisfy `matches`, except for those on which a write has failed.
    fn all_staged(&self, matches: impl Fn(&RelativePath) -> bool) -> Vec<(RelativePath, Arc<Staged>)> {
        let paths: Vec<RelativePath> = self.table().keys().filter(|path| matches(path)).cloned().collect();
        paths.into_iter().filter_map(|path| self.staged(&path).map(|staged| (path, staged))).collect()
    }

    /// Enters a file in the table of open files, and drops the entries of files that have been closed.
    fn record_open(&self, path: &RelativePath, staged: &Arc<Staged>) {
        let mut table = self.table();
        table.retain(|_, staged| staged.strong_count() > 0);
        table.insert(path.clone(), Arc::downgrade(staged));
    }

    /// Records that the entry at `path` was added or removed: drops its cached attributes, and updates its directory's
    /// modification time.
    fn changed_entry(&self, path: &RelativePath) {
        self.bucket.forget(path);
        let mut times = self.times.locked();
        // When the table is full, start again and treat every directory as changed now.
        if times.changed.len() >= MAX_DIRECTORY_TIMES {
            *times = DirectoryTimes { changed: HashMap::new(), otherwise: SystemTime::now() };
        }
        times.changed.insert(path.parent().unwrap_or_else(RelativePath::root), SystemTime::now());
    }

    /// Stats a path, bypassing the cache.
    fn stat_uncached(&self, path: &RelativePath) -> io::Result<Found> {
        if path.is_root() {
            return Ok(directory_at(path));
        }
        let requested_at = Instant::now();
        let result = self.bucket.call(async |store| match store.find(path).await {
            Err(error @ TransferError::NotFound { .. }) => {
                // No object has this key, but it may be a directory. Only one with a marker object has a stored mode.
                let has_marker = store.directory(path).await?.ok_or(error)?.marked;
                let mode = if has_marker { store.directory_mode(path).await? } else { None };
                Ok(Found {
                    entry: mode.map_or(Entry::DIRECTORY, |mode| Entry::Directory { mode }),
                    ..directory_at(path)
                })
            }
            result => result,
        });
        // Directories are cached too, because the kernel looks up every directory of a path on each call.
        self.bucket.remember(path, requested_at, result.as_ref().ok().cloned());
        result
    }

    /// Stats a path through the attribute cache.
    fn stat_cached(&self, path: &RelativePath) -> io::Result<Found> {
        self.bucket.seen(path).map_or_else(|| self.stat_uncached(path), Ok)
    }

    /// Finds the entry at a path. A file that is open there wins, unless `stat` shows that its object was replaced from
    /// outside the mount.
    fn current(&self, path: &RelativePath, stat: fn(&Self, &RelativePath) -> io::Result<Found>) -> io::Result<Current> {
        let Some(staged) = self.staged(path) else { return stat(self, path).map(Current::Stored) };
        let Some(before) = staged.stored() else { return Ok(Current::Open(staged)) };
        let found = stat(self, path);
        // The open file is still current if the store has the same tag. It also is if this mount has written the file
        // during the `stat`, because a different tag may then come from our own upload.
        if found.as_ref().is_ok_and(|found| found.tag == before.tag) || staged.stored().as_ref() != Some(&before) {
            return Ok(Current::Open(staged));
        }
        found.map(Current::Stored)
    }

    /// Finds the entry at a path, bypassing the attribute cache. Returns `None` if there is none.
    fn find(&self, path: &RelativePath) -> io::Result<Option<Current>> {
        if_present(self.current(path, Self::stat_uncached))
    }

    /// The attributes of a stored entry. Buckets store no owners, inode numbers or times of directories and links, so
    /// the mount supplies these.
    fn attr(&self, found: &Found) -> Attr {
        let (kind, size, mode, modified) = match &found.entry {
            Entry::File(file) => (Kind::File, file.size, file.mode, system_time(file.mtime_ns)),
            Entry::Directory { mode } => {
                let times = self.times.locked();
                let mode = self.bucket.settings.top_mode.filter(|_| found.path.is_root()).unwrap_or(*mode);
                (Kind::Directory, 0, mode, times.changed.get(&found.path).copied().unwrap_or(times.otherwise))
            }
            Entry::Symlink { target } => (Kind::Link, target.len() as u64, LINK_MODE, self.since),
        };
        let owner = self.bucket.settings.owner;
        Attr {
            number: hash(&found.path),
            // The top bit keeps this distinct from the identities of open files.
            identity: hash(&found.tag.0) | 1 << 63,
            kind,
            size,
            blocks: size.div_ceil(512),
            mode,
            links: if kind == Kind::Directory { 2 } else { 1 },
            owner: (owner.uid, owner.gid),
            accessed: modified,
            modified,
            changed: modified,
        }
    }

    /// Returns the entry as an open file, and opens it if it is not open yet.
    fn open_file(&self, current: Current) -> io::Result<Arc<Staged>> {
        match current {
            Current::Open(staged) => Ok(staged),
            Current::Stored(Found { path, entry: Entry::File(entry), tag }) => self.stage(&path, &entry, Some(tag)),
            Current::Stored(Found { entry: Entry::Directory { .. }, .. }) => Err(errno(libc::EISDIR)),
            Current::Stored(Found { entry: Entry::Symlink { .. }, .. }) => Err(errno(libc::ELOOP)),
        }
    }

    /// Opens the object with this tag as a staged file, or a new file if there is no tag, and records it as open.
    fn stage(&self, path: &RelativePath, entry: &FileEntry, tag: Option<Tag>) -> io::Result<Arc<Staged>> {
        let staged = Staged::open(self.bucket.clone(), path.clone(), hash(path), entry, tag)?;
        self.record_open(path, &staged);
        Ok(staged)
    }

    /// Gives the parent of `path` a marker object, because a bucket's directory without one vanishes with its last
    /// entry.
    fn keep_parent(&self, path: &RelativePath) -> io::Result<()> {
        let (parent, _) = split(path)?;
        self.bucket.call(async |store| {
            if !matches!(store.directory(&parent).await?, Some(Level { marked: true, .. })) {
                store.make_directory(&parent, true).await?;
            }
            Ok(())
        })
    }

    /// Removes the entry at a path from the store.
    fn remove(&self, path: &RelativePath) -> io::Result<()> {
        let removed = self.keep_parent(path).and_then(|()| self.bucket.call(async |store| store.remove(path).await));
        self.changed_entry(path);
        removed
    }

    /// Runs a call that removes or replaces the object at `path`.
    ///
    /// If the file is open, its contents are first fetched to local disk and it is marked as unlinked, so that its
    /// handles keep working. If the call fails, the mark is removed again.
    fn replacing<T>(&self, path: &RelativePath, call: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let staged = self.staged(path);
        let change_lock = staged.as_deref().map(Staged::hold);
        if let Some(change_lock) = &change_lock {
            change_lock.detach()?;
        }
        let result = call();
        match (&result, change_lock) {
            (Ok(_), change_lock) => {
                self.table().remove(path);
                // An upload that cannot be cancelled now is aborted when the file is closed.
                if let Some(change_lock) = change_lock {
                    change_lock.cancel_upload();
                }
            }
            (Err(_), Some(change_lock)) => change_lock.attach(),
            (Err(_), None) => {}
        }
        self.changed_entry(path);
        result
    }

    fn put_directory(&self, path: &RelativePath, mode: u32) -> io::Result<()> {
        let done = self.bucket.call(async |store| store.put_directory(path, mode).await);
        self.bucket.forget(path);
        done
    }

    /// Runs a call that creates an entry at `path`, or fails with `EEXIST` if there already is one.
    fn make(&self, path: &RelativePath, make: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        if self.find(path)?.is_some() {
            return Err(errno(libc::EEXIST));
        }
        let made = make();
        self.changed_entry(path);
        made
    }

    /// Whether a directory has neither stored entries nor new files that have not been uploaded yet.
    fn is_empty(&self, path: &RelativePath) -> io::Result<bool> {
        let has_open_files =
            self.all_staged(|open| open.strip_prefix(path).is_some()).iter().any(|(_, staged)| staged.is_new());
        Ok(!has_open_files
            && self.bucket.call(async |store| store.directory(path).await)?.is_none_or(|directory| directory.empty))
    }
}

/// Derives an inode number or an identity from a path or a tag.
fn hash(value: &(impl Hash + ?Sized)) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    // Leave the high bits free for the write target index and the fallback inode range.
    hasher.finish() >> 9
}

fn directory_at(path: &RelativePath) -> Found {
    Found { path: path.clone(), entry: Entry::DIRECTORY, tag: Tag(String::new()) }
}

impl WritableBackend for S3Target {
    fn stat(&self, path: &RelativePath) -> io::Result<Attr> {
        match self.current(path, Self::stat_cached)? {
            Current::Open(staged) => staged.attr(),
            Current::Stored(found) => Ok(self.attr(&found)),
        }
    }

    fn list(&self, path: &RelativePath) -> io::Result<Vec<Listed>> {
        // New files have no object yet. Collect them before listing the store: in the other order, a file that is
        // uploaded between the two steps would be in neither list.
        let open_files = self.all_staged(|file| file.parent().as_ref() == Some(path)).into_iter();
        let new_names =
            open_files.filter(|(_, staged)| staged.is_new()).filter_map(|(path, _)| path.name().map(str::to_owned));
        let mut kinds_by_name: HashMap<String, Kind> = new_names.map(|name| (name, Kind::File)).collect();
        let requested_at = Instant::now();
        for child in self.bucket.call(async |store| store.children(path).await)? {
            kinds_by_name.extend(child.path.name().map(|name| (name.to_owned(), self.attr(&child).kind)));
            // Cache a file's attributes only if the listing included its modification time.
            if matches!(&child.entry, Entry::File(file) if file.mtime_ns != 0) {
                self.bucket.remember(&child.path.clone(), requested_at, Some(child));
            }
        }
        let number = |name: &str| path.join(name).map_or(0, |path| hash(&path));
        Ok(kinds_by_name.into_iter().map(|(name, kind)| Listed { number: number(&name), name, kind }).collect())
    }

    fn open(&self, path: &RelativePath, how: OpenMode) -> io::Result<Arc<dyn OpenFile>> {
        self.open_file(self.current(path, Self::stat_uncached)?)?.reopen(how)
    }

    fn create(&self, path: &RelativePath, attrs: CreateAttrs, how: OpenMode) -> io::Result<Arc<dyn OpenFile>> {
        match self.find(path)? {
            Some(_) if how.exclusive => Err(errno(libc::EEXIST)),
            Some(current) => self.open_file(current)?.reopen(how),
            None => {
                self.changed_entry(path);
                Ok(self.stage(path, &FileEntry { size: 0, mtime_ns: 0, mode: attrs.mode, digest: None }, None)?)
            }
        }
    }

    fn make_directory(&self, path: &RelativePath, attrs: CreateAttrs) -> io::Result<()> {
        self.make(path, || self.put_directory(path, attrs.mode & 0o7777))
    }

    fn make_link(&self, path: &RelativePath, target: &str, _maker: CreateAttrs) -> io::Result<()> {
        self.make(path, || self.bucket.call(async |store| store.make_symlink(path, target).await.map(drop)))
    }

    fn read_link(&self, path: &RelativePath) -> io::Result<String> {
        match self.stat_cached(path)?.entry {
            Entry::Symlink { target } => Ok(target),
            _ => Err(errno(libc::EINVAL)),
        }
    }

    fn unlink(&self, path: &RelativePath) -> io::Result<()> {
        match self.current(path, Self::stat_uncached)? {
            Current::Stored(found) if found.entry.is_directory() => Err(errno(libc::EISDIR)),
            Current::Stored(_) => self.replacing(path, || self.remove(path)),
            // A file that was never uploaded has no object to delete.
            Current::Open(staged) => self.replacing(path, || if staged.is_new() { Ok(()) } else { self.remove(path) }),
        }
    }

    fn remove_directory(&self, path: &RelativePath) -> io::Result<()> {
        if !self.stat_uncached(path)?.entry.is_directory() {
            return Err(errno(libc::ENOTDIR));
        }
        if self.is_empty(path)? { self.remove(path) } else { Err(errno(libc::ENOTEMPTY)) }
    }

    fn rename(&self, from: &RelativePath, to: &RelativePath, replace: bool) -> io::Result<()> {
        if from == to { Ok(()) } else { self.rename_entry(from, to, replace) }
    }

    fn change(&self, path: &RelativePath, changes: &Changes) -> io::Result<()> {
        let (entry, tag) = match self.current(path, Self::stat_uncached)? {
            Current::Open(staged) => {
                // Store the new attributes now only if the file has no other changes. Otherwise its close stores them.
                let was_stored = staged.stored().is_some();
                staged.change(changes)?;
                return if was_stored { staged.flush() } else { Ok(()) };
            }
            Current::Stored(Found { entry: Entry::File(entry), tag, .. }) => (entry, tag),
            // Changes of owners, and of the times of directories and links, are ignored without an error, because `tar`
            // and `cp -a` set them.
            Current::Stored(Found { entry: Entry::Directory { mode }, .. }) if !path.is_root() => {
                let new_mode = changes.mode.map(|bits| bits & 0o7777).filter(|bits| *bits != mode);
                return new_mode.map_or(Ok(()), |mode| self.put_directory(path, mode));
            }
            Current::Stored(_) => return Ok(()),
        };
        // A new size changes the data, so open the file and upload it again.
        if changes.size.is_some_and(|size| size != entry.size) {
            let staged = self.stage(path, &entry, Some(tag))?;
            staged.change(changes)?;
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
        let file = FileEntry { mtime_ns, mode: changes.mode.unwrap_or(entry.mode), ..entry };
        // An object's metadata can be changed only by copying the object onto itself.
        let copy_result = self.bucket.runtime.block_on(self.bucket.copy(path, (&tag, file.size), path, Some(&file)));
        self.bucket.forget(path);
        copy_result.map(drop)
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
