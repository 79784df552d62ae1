//! A point-in-time listing of a dataset's sources in path order, stored in SQLite to bound memory.

mod cursor;
mod encoding;
mod hash_index;
pub(crate) mod kept;
mod links;
pub(crate) mod partial;
pub(crate) mod raw;
mod reported;
pub(crate) mod scope;
pub mod tables;
pub(crate) mod version;

use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

pub(crate) use fluvial_base::copies::file_report::without_data::EMPTY_SHADOWED;
use fluvial_base::copies::file_report::{FileReason, ReportedFile};
use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::manifest::build::{BuildError, Built, TreeBuilder};
use fluvial_base::manifest::hash::Digest;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::{DIRECTORY_MODE, Entry, Totals};
use fluvial_stores::access::location::Location;
use fluvial_stores::backend::local::blocking;
use fluvial_stores::backend::objects::Objects;
use fluvial_stores::backend::{Detail, Found, LISTING_QUEUE, Reader, Tag, raw_keys};
use fluvial_stores::error::TransferError;
use fluvial_stores::open::OpenMount;
use futures::FutureExt;
use futures::future::{BoxFuture, Either, select};
use rusqlite::{Connection, OpenFlags, Row, params};
use tokio::sync::mpsc;

pub(crate) use self::cursor::{Cursor, HasPath, PAGE};
pub(crate) use self::encoding::{DIRECTORY, FILE, columns, entry_at, path_at};
use self::hash_index::HashIndex;
use crate::records::blocks::BlockStore;
use crate::records::statements::{Statements, failed};

const SHADOWED: &str = "a directory has the same name";
const SUMS: &str = "SELECT COALESCE(SUM(kind <> 1), 0) AS files, COALESCE(SUM(kind = 1), 0) AS dirs,
                    COALESCE(SUM(size), 0) AS bytes FROM entries";

/// A callback for each page of entries that is added to a listing. It may stop the listing. It is not called for a
/// source with less than one page.
pub(crate) type OnPage<'a> = &'a (dyn Fn(&Listing, Vec<Listed>) -> ControlFlow<()> + Sync);

/// The [`OnPage`] of a caller that waits for the whole listing.
pub(crate) const IGNORE_PAGES: OnPage<'static> = &|_, _| ControlFlow::Continue(());

/// Iterates over the entries of a listing in path order.
pub(crate) type Rows<'a> = Cursor<'a, Listed>;

impl<'a> Rows<'a> {
    pub(crate) fn of(listing: &'a Listing) -> Self {
        Self::after(listing, None)
    }

    pub(crate) fn after(listing: &'a Listing, last: Option<RelativePath>) -> Self {
        Self::new(last, |after| listing.page(after))
    }
}

impl HasPath for Listed {
    fn path(&self) -> &RelativePath {
        &self.path
    }
}

/// Whether any of these mounts is a bucket that lists its raw keys, which do not fit into a directory tree.
pub(crate) fn lists_raw_keys(mounts: &[OpenMount]) -> bool {
    mounts.iter().any(|mount| Objects::behind(&*mount.backend).is_some_and(Objects::has_raw_keys))
}

/// Returns the permission bits of the dataset's top directory, which manifests do not record. `None` if no source is
/// mounted at the top, or that source has no modes.
pub async fn top_mode(mounts: &[OpenMount]) -> Result<Option<u32>, TransferError> {
    let Some(top) = mounts.iter().find(|mount| mount.path.is_root()) else { return Ok(None) };
    top.backend.directory_mode(&top.path).await
}

/// One entry of a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed {
    /// The path in the dataset.
    pub path: RelativePath,
    /// The entry's metadata. A backend lists no digests.
    pub entry: Entry,
    /// The backend's token for this version of the entry, such as an ETag.
    pub tag: Tag,
    /// The index, among the listed mounts, of the mount that has the entry.
    pub mount: usize,
}

impl Listed {
    /// The value of [`Listed::mount`] for a file of a version's manifest that was not found in any mount.
    pub(crate) const NOWHERE: usize = usize::MAX;

    /// The size as an object store lists it, where a link is an object that holds its target.
    pub(crate) fn size(&self) -> u64 {
        match &self.entry {
            Entry::Symlink { target } => target.len() as u64,
            entry => entry.totals().bytes,
        }
    }

    /// Returns the entry's revision: a tag that changes with both the contents and the metadata.
    ///
    /// An ETag covers only the contents, so for a listing of [`Detail::Tags`] the time of the upload is appended,
    /// unless the tag has it already.
    pub(crate) fn revision(&self, detail: Detail) -> Tag {
        match (&self.entry, detail) {
            (Entry::File(file), Detail::Tags) if !self.tag.is_revision() => self.tag.revision(file.mtime_ns),
            _ => self.tag.clone(),
        }
    }
}

/// Returns the original tag of a [`Listed::revision`], without the `@` and the time that may follow it.
pub(crate) fn tag_in(revision: &Tag) -> &str {
    revision.0.rsplit_once('@').map_or(&revision.0, |(tag, _)| tag)
}

/// A listing on disk. Calls block the thread briefly.
#[derive(Clone)]
pub struct Listing {
    file: PathBuf,
    connection: Arc<Mutex<Connection>>,
    /// Whether the listing was [`kept`]. It then records which paths are written, and maintains running totals.
    tracks_changes: bool,
    /// If set, entries that this index already knows are not written again.
    hash_index: Option<Arc<HashIndex>>,
    /// Whether buckets are listed with [`Objects::list_described`], which includes metadata.
    takes_metadata: bool,
    /// Whether the buckets that are being listed into it include their [`raw`] keys.
    has_raw_keys: bool,
}

impl Statements for Listing {
    fn with<T>(
        &self,
        op: &'static str,
        call: impl FnOnce(&mut Connection) -> rusqlite::Result<T>,
    ) -> Result<T, TransferError> {
        let mut connection = self.connection.locked();
        call(&mut connection).map_err(|source| failed(op, &self.file, source))
    }
}

impl Listing {
    /// A new, empty listing in `file`, replacing any existing one.
    pub fn create(file: &Path) -> Result<Self, TransferError> {
        match std::fs::remove_file(file) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                return Err(TransferError::Blocks {
                    op: "replace listing",
                    file: file.display().to_string(),
                    source: error,
                });
            }
            _ => {}
        }
        let listing = Self::open(file)?;
        listing.with("create listing", |connection| {
            connection.execute_batch(
                "CREATE TABLE entries (
                   key BLOB PRIMARY KEY, path TEXT NOT NULL, kind INTEGER NOT NULL, size INTEGER NOT NULL,
                   mtime INTEGER NOT NULL, mode INTEGER NOT NULL, target TEXT NOT NULL, tag TEXT NOT NULL,
                   mount INTEGER NOT NULL, digest BLOB
                 ) WITHOUT ROWID;
                 CREATE TABLE changed (path TEXT PRIMARY KEY) WITHOUT ROWID;
                 CREATE TABLE reported (path TEXT PRIMARY KEY, reason TEXT NOT NULL, message TEXT NOT NULL) WITHOUT ROWID;",
            )
        })?;
        listing.with_tables()
    }

    /// Opens an existing listing.
    pub fn open(file: &Path) -> Result<Self, TransferError> {
        let open = || {
            // Only one connection writes a listing, so no statement needs to lock the file or to look for changes in
            // it.
            let connection = Connection::open_with_flags_and_vfs(file, OpenFlags::default(), "unix-none")?;
            connection.execute_batch("PRAGMA locking_mode = EXCLUSIVE")?;
            // No syncing: a listing lost in a crash is rebuilt.
            connection.execute_batch("PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF")?;
            Ok(connection)
        };
        let connection = open().map_err(|source| failed("open listing", file, source))?;
        Ok(Self {
            file: file.to_owned(),
            connection: Arc::new(Mutex::new(connection)),
            tracks_changes: false,
            hash_index: None,
            takes_metadata: false,
            has_raw_keys: false,
        })
    }

    /// The listing's database file.
    pub fn file(&self) -> &Path {
        &self.file
    }

    /// Lists all mounts into a new listing.
    ///
    /// # Errors
    /// Backend errors, or [`TransferError::MountConflict`].
    pub fn of<'a>(
        file: &'a Path,
        mounts: &'a [OpenMount],
        detail: Detail,
    ) -> BoxFuture<'a, Result<Self, TransferError>> {
        Self::list(file, mounts, Some(detail), IGNORE_PAGES)
    }

    /// Lists all mounts into a new listing, each at its `source_detail`. This makes no requests for single objects.
    pub fn of_sources<'a>(file: &'a Path, mounts: &'a [OpenMount]) -> BoxFuture<'a, Result<Self, TransferError>> {
        Self::list(file, mounts, None, IGNORE_PAGES)
    }

    /// Lists all mounts into a new listing for a scan, with any metadata that the stores include in their listings. A
    /// row with such metadata has its revision as its tag.
    pub(crate) async fn to_scan(file: &Path, mounts: &[OpenMount]) -> Result<Self, TransferError> {
        let listing = Self::to_scan_up_to(file, mounts, None).await?;
        Ok(listing.continue_value().expect("a listing without a limit does not break off"))
    }

    /// Lists the mounts for a scan, with any metadata that the stores list. Once a page brings the number of files to
    /// `max_files`, it stops and returns the totals so far.
    pub(crate) async fn to_scan_up_to(
        file: &Path,
        mounts: &[OpenMount],
        max_files: Option<u64>,
    ) -> Result<ControlFlow<Totals, Self>, TransferError> {
        let listing = Self { takes_metadata: true, ..Self::create(file)? };
        let files = AtomicU64::new(0);
        let count_files = |_: &Self, rows: Vec<Listed>| {
            let in_page = rows.iter().filter(|row| !row.entry.is_directory()).count() as u64;
            let total = files.fetch_add(in_page, Ordering::Relaxed) + in_page;
            if max_files.is_some_and(|max| total >= max) { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        };
        if Box::pin(listing.receive_all(mounts, None, &count_files)).await?.is_break() {
            return listing.sums().map(ControlFlow::Break);
        }
        blocking(move || listing.make_tree().map(|()| ControlFlow::Continue(listing))).await
    }

    /// Lists all mounts into a new listing, each with its `source_detail` unless `detail` is given.
    pub(crate) fn list<'a>(
        file: &'a Path,
        mounts: &'a [OpenMount],
        detail: Option<Detail>,
        on_page: OnPage<'a>,
    ) -> BoxFuture<'a, Result<Self, TransferError>> {
        async move {
            let path = file.to_owned();
            let listing = Self { has_raw_keys: lists_raw_keys(mounts), ..blocking(move || Self::create(&path)).await? };
            let _ = listing.receive_all(mounts, detail, on_page).await?;
            blocking(move || listing.make_tree().map(|()| listing)).await
        }
        .boxed()
    }

    /// Lists all mounts again, and returns the up-to-date listing.
    ///
    /// A listing that tracks its changes is updated in place, with `scratch` as a temporary file. Any other listing, or
    /// one that is too large to index, is replaced by a new one in `scratch`.
    pub(crate) fn list_again<'a>(
        mut self,
        scratch: &'a Path,
        mounts: &'a [OpenMount],
        detail: Option<Detail>,
    ) -> BoxFuture<'a, Result<Self, TransferError>> {
        async move {
            let count = self.tracks_changes.then(|| self.sums()).transpose()?.map(|sums| sums.files + sums.dirs);
            let Some(count) = count.filter(|count| *count <= hash_index::MAX_ENTRIES) else {
                return Self::list(scratch, mounts, detail, IGNORE_PAGES).await;
            };
            // Index the known entries, so that `fresh` stores only those that are new or changed.
            let known = self.clone();
            let read = move || known.with("read listing", |connection| HashIndex::read(connection, count as usize));
            let hash_index = Arc::new(blocking(read).await?);
            self.has_raw_keys = lists_raw_keys(mounts);
            let fresh = Self {
                hash_index: Some(hash_index.clone()),
                has_raw_keys: self.has_raw_keys,
                ..Self::create(scratch)?
            };
            let _ = fresh.receive_all(mounts, detail, IGNORE_PAGES).await?;
            // The listing of a single local directory is already a tree: it has every directory, and no name twice.
            let is_tree = matches!(mounts, [only] if only.path.depth() <= 1 && only.backend.capabilities().is_local);
            // Remove the entries that were not listed again unchanged, and add those of `fresh`.
            blocking(move || {
                self.with("write listing", |connection| {
                    connection.execute_batch("DELETE FROM reported; DELETE FROM tables")?;
                    hash_index.remove_unseen(connection)
                })?;
                self.add_report_of(&fresh)?;
                let mut page = fresh.page(None)?;
                while let Some(last) = page.last() {
                    self.insert(&page)?;
                    page = fresh.page(Some(&last.path))?;
                }
                if is_tree { Ok(self) } else { self.make_tree().map(|()| self) }
            })
            .await
        }
        .boxed()
    }

    /// Lists the mounts one after the other into this listing. Returns `Break` if `on_page` has stopped it.
    async fn receive_all(
        &self,
        mounts: &[OpenMount],
        detail: Option<Detail>,
        on_page: OnPage<'_>,
    ) -> Result<ControlFlow<()>, TransferError> {
        for (mount_index, mount) in mounts.iter().enumerate() {
            // Add the directory at which the backend is mounted.
            if !mount.path.is_root() {
                let mode = mount.backend.directory_mode(&RelativePath::root()).await?.unwrap_or(DIRECTORY_MODE);
                let top =
                    Found { path: RelativePath::root(), entry: Entry::Directory { mode }, tag: Tag(String::new()) };
                self.clone().store(mount, mount_index, vec![top]).await?;
            }
            let (sender, receiver) = mpsc::channel(LISTING_QUEUE);
            let list = match Objects::behind(&*mount.backend) {
                Some(bucket) if self.takes_metadata && !bucket.capabilities().has_listed_metadata => {
                    bucket.list_described(sender).boxed()
                }
                _ => mount.backend.list(detail.unwrap_or_else(|| mount.backend.source_detail()), sender),
            };
            let receive = pin!(self.receive(mount, mount_index, receiver, on_page));
            // Run the listing and the storing of its entries concurrently, whichever ends first.
            let received = match select(list, receive).await {
                Either::Left((listed, receive)) => listed.map(|()| receive)?.await?,
                // The receiver has seen all entries, so only the backend's result is still needed.
                Either::Right((Ok(ControlFlow::Continue(())), list)) => ControlFlow::Continue(list.await?),
                // The receiver has stopped or failed, so the pending request for a page is dropped.
                Either::Right((received, _)) => received?,
            };
            if received.is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Stores the entries that arrive on `entries` as those of the mount with the index `number`, a page at a time.
    ///
    /// Each page is passed to `on_page`, unless the mount has less than one page in all. Returns `Break` if `on_page`
    /// stops the listing.
    async fn receive(
        &self,
        mount: &OpenMount,
        number: usize,
        mut entries: mpsc::Receiver<Found>,
        on_page: OnPage<'_>,
    ) -> Result<ControlFlow<()>, TransferError> {
        let mut batch = Vec::new();
        let mut has_pages = false;
        while entries.recv_many(&mut batch, LISTING_QUEUE).await > 0 {
            if batch.len() >= PAGE {
                has_pages = true;
                let rows = self.clone().store(mount, number, std::mem::take(&mut batch)).await?;
                if on_page(self, rows).is_break() {
                    return Ok(ControlFlow::Break(()));
                }
            }
        }
        let last_page = self.clone().store(mount, number, batch).await?;
        Ok(if has_pages { on_page(self, last_page) } else { ControlFlow::Continue(()) })
    }

    /// Stores a batch of entries of the mount with the index `number`, and reports the files that its backend has
    /// skipped. Returns the written rows, which exclude those that the hash index already knows.
    async fn store(self, mount: &OpenMount, number: usize, batch: Vec<Found>) -> Result<Vec<Listed>, TransferError> {
        let skipped = mount.backend.take_skipped();
        let mount = mount.path.clone();
        blocking(move || {
            for file in skipped {
                let path = match raw_keys::mounted(&mount, &file.path) {
                    Some(raw) => raw.into(),
                    None if mount.is_root() => file.path,
                    None => format!("{mount}/{}", file.path),
                };
                self.report(&ReportedFile { path, ..file })?;
            }
            let mut rows = Vec::with_capacity(batch.len());
            for found in batch {
                let Some(path) = self.place(&mount, &found)? else { continue };
                let row = Listed { path, entry: found.entry, tag: found.tag, mount: number };
                if let Some(hash_index) = &self.hash_index {
                    self.note_table(&row)?;
                    if hash_index.mark_seen((row.path.as_str(), columns(&row.entry), &row.tag.0, number as i64)) {
                        continue;
                    }
                }
                rows.push(row);
            }
            self.insert(&rows).map(|()| rows)
        })
        .await
    }

    /// Returns the dataset path of an entry found in the backend at `mount`, or `None` if the entry is left out.
    fn place(&self, mount: &RelativePath, found: &Found) -> Result<Option<RelativePath>, TransferError> {
        if raw_keys::is_raw(&found.path) {
            return self.place_raw(mount, found);
        }
        mount.join_path(&found.path).map(Some).map_err(|error| TransferError::BadEntry {
            backend: mount.to_string(),
            name: found.path.to_string(),
            why: error.to_string(),
        })
    }

    /// Inserts rows, and fails if another mount already has one of their paths. Two mounts may share a directory.
    fn insert(&self, rows: &[Listed]) -> Result<(), TransferError> {
        let conflict = self.with("write listing", |connection| insert(connection, rows, self.has_raw_keys))?;
        conflict.map_or(Ok(()), |path| Err(TransferError::MountConflict { path }))
    }

    /// Turns the listing into a tree. Adds the directories that only their contents imply, with an empty tag, and drops
    /// an object `a` if the store also has `a/b`. In path order these two are adjacent, in whatever order the store
    /// lists them.
    fn make_tree(&self) -> Result<(), TransferError> {
        let mut rows = Rows::of(self);
        let mut last: Option<Listed> = None;
        while let Some(row) = rows.next()? {
            if raw_keys::is_raw(&row.path) {
                continue;
            }
            // If this row lies below the previous one, which is a file, a directory replaces that file.
            let is_shadowed =
                |last: &&Listed| !last.entry.is_directory() && row.path.strip_prefix(&last.path).is_some();
            if let Some(file) = last.as_ref().filter(is_shadowed) {
                if file.mount != row.mount {
                    return Err(TransferError::MountConflict { path: row.path.to_string() });
                }
                self.with("write listing", |connection| {
                    record_shadowed(connection, file, self.has_raw_keys)?;
                    put_directory(connection, &file.path, DIRECTORY_MODE, row.mount)
                })?;
            }
            // Add the row's ancestors that sort after the previous row, since those cannot have been listed.
            let is_new = |above: &RelativePath| !above.is_root() && last.as_ref().is_none_or(|last| last.path < *above);
            for above in std::iter::successors(row.path.parent(), RelativePath::parent).take_while(is_new) {
                self.with("write listing", |connection| put_directory(connection, &above, DIRECTORY_MODE, row.mount))?;
            }
            self.note_table(&row)?;
            last = Some(row);
        }
        Ok(())
    }

    /// Adds or replaces entries.
    pub fn put(&self, rows: &[Listed]) -> Result<(), TransferError> {
        self.with("write listing", |connection| {
            let transaction = connection.transaction()?;
            rows.iter().try_for_each(|row| put_row(&transaction, row))?;
            transaction.commit()
        })
    }

    /// Up to a page of the directories before `before`, in reverse path order: children come before their parents.
    pub(crate) fn directories(&self, before: Option<&RelativePath>) -> Result<Vec<Listed>, TransferError> {
        // Without `before`, start above all keys: 0xff is greater than any byte of UTF-8.
        let key = before.map_or_else(|| vec![0xff], RelativePath::sort_key);
        let sql = "SELECT path, kind, size, mtime, mode, target, tag, mount, digest FROM entries
                   WHERE key < ?1 AND kind = ?2 ORDER BY key DESC LIMIT ?3";
        self.query_all("read listing", sql, params![key, DIRECTORY, PAGE as i64], listed)
    }

    /// Up to a page of entries after `after` in path order.
    pub fn page(&self, after: Option<&RelativePath>) -> Result<Vec<Listed>, TransferError> {
        let key = after.map(RelativePath::sort_key).unwrap_or_default();
        let sql = "SELECT path, kind, size, mtime, mode, target, tag, mount, digest FROM entries
                   WHERE key > ?1 ORDER BY key LIMIT ?2";
        self.query_all("read listing", sql, params![key, PAGE as i64], listed)
    }

    /// Returns the entry at a path, if the listing has one.
    pub fn get(&self, path: &RelativePath) -> Result<Option<Listed>, TransferError> {
        let sql = "SELECT path, kind, size, mtime, mode, target, tag, mount, digest FROM entries WHERE key = ?1";
        self.query_optional("read listing", sql, [path.sort_key()], listed)
    }

    /// Counts the listed files (including links), directories and bytes.
    pub fn sums(&self) -> Result<Totals, TransferError> {
        let sql = if self.tracks_changes { "SELECT * FROM sums" } else { SUMS };
        let number = |row: &Row<'_>, at| row.get::<_, i64>(at).map(i64::cast_unsigned);
        self.query_one("read listing", sql, [], |row| {
            Ok(Totals { files: number(row, 0)?, dirs: number(row, 1)?, bytes: number(row, 2)? })
        })
    }

    /// Whether something is listed below `path`.
    pub fn has_children(&self, path: &RelativePath) -> Result<bool, TransferError> {
        Ok(self.path_after(path)?.is_some_and(|next| next.strip_prefix(path).is_some()))
    }

    /// The first listed path after `path`.
    pub(crate) fn path_after(&self, path: &RelativePath) -> Result<Option<RelativePath>, TransferError> {
        let sql = "SELECT path FROM entries WHERE key > ?1 ORDER BY key LIMIT 1";
        self.query_optional("read listing", sql, [path.sort_key()], |row| path_at(row, 0))
    }

    /// Builds and stores the manifest of the listing. The callback `entry` returns the manifest's entry for each row.
    ///
    /// # Errors
    /// When a block cannot be stored, or a mount has a file where another has a directory.
    pub fn build(
        &self,
        blocks: &BlockStore,
        mut entry: impl FnMut(Listed) -> Result<Entry, TransferError>,
    ) -> Result<Built, TransferError> {
        blocks.in_batches(|put| {
            let mut builder = TreeBuilder::new(|_, bytes: Vec<u8>| put(bytes));
            let mut rows = Rows::of(self);
            while let Some(row) = rows.next()? {
                let path = row.path.clone();
                builder.push(&path, entry(row)?).map_err(built)?;
            }
            builder.finish().map_err(built)
        })
    }
}

/// Calls `each` with the files of a location until it returns false. A location that does not exist has no files.
pub(crate) async fn for_each_file(
    location: &Location,
    mut each: impl FnMut(Found) -> bool + Send,
) -> Result<(), TransferError> {
    let backend = location.open_in_place()?;
    let (sender, mut found) = mpsc::channel::<Found>(LISTING_QUEUE);
    let visit = async move {
        while let Some(entry) = found.recv().await {
            if !entry.entry.is_directory() && !each(entry) {
                return;
            }
        }
    };
    match tokio::join!(backend.list(Detail::Tags, sender), visit) {
        (Err(TransferError::NotFound { .. } | TransferError::NoSuchBucket { .. }), ()) => Ok(()),
        (listed, ()) => listed,
    }
}

/// Converts an error of the manifest builder to a `TransferError`.
pub fn built(error: BuildError<TransferError>) -> TransferError {
    match error {
        BuildError::Sink(error) => error,
        BuildError::NotADirectory { path } => TransferError::MountConflict { path: path.to_string() },
        error => TransferError::Build { why: error.to_string() },
    }
}

/// Inserts rows in one transaction. If another mount already has one of the paths, it rolls back and returns that path,
/// unless the path is a directory in both mounts.
fn insert(connection: &mut Connection, rows: &[Listed], has_raw_keys: bool) -> rusqlite::Result<Option<String>> {
    let transaction = connection.transaction()?;
    {
        let mut statement = transaction.prepare_cached(
            "INSERT INTO entries (key, path, kind, size, mtime, mode, target, tag, mount)
             VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9) ON CONFLICT DO NOTHING",
        )?;
        let mut existing = transaction.prepare_cached(
            "SELECT path, kind, size, mtime, mode, target, tag, mount, digest FROM entries WHERE key = ?1",
        )?;
        for row in rows {
            let (kind, size, mtime, mode, target) = columns(&row.entry);
            let key = row.path.sort_key();
            let path = row.path.as_str();
            let inserted =
                statement.execute(params![key, path, kind, size, mtime, mode, target, row.tag.0, row.mount as i64])?;
            if inserted == 0 {
                let old_row = existing.query_row([&key], listed)?;
                match (old_row.entry.is_directory(), kind == DIRECTORY) {
                    (true, true) => {}
                    _ if old_row.mount != row.mount => return Ok(Some(row.path.to_string())),
                    // The file was listed twice, because it was replaced during the listing.
                    (false, false) => {}
                    // A file and a directory have the same name, and the directory wins.
                    (true, false) => record_shadowed(&transaction, row, has_raw_keys)?,
                    (false, true) => {
                        record_shadowed(&transaction, &old_row, has_raw_keys)?;
                        put_row(&transaction, row)?;
                    }
                }
            }
        }
    }
    transaction.commit()?;
    Ok(None)
}

fn put_directory(connection: &Connection, path: &RelativePath, mode: u32, mount: usize) -> rusqlite::Result<()> {
    put_row(
        connection,
        &Listed { path: path.clone(), entry: Entry::Directory { mode }, tag: Tag(String::new()), mount },
    )
}

fn put_row(connection: &Connection, Listed { path, entry, tag, mount }: &Listed) -> rusqlite::Result<()> {
    let (kind, size, mtime, mode, target) = columns(entry);
    let digest = entry.digest().map(|digest| *digest.as_bytes());
    let values = params![path.sort_key(), path.as_str(), kind, size, mtime, mode, target, tag.0, *mount as i64, digest];
    connection
        .prepare_cached("REPLACE INTO entries VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10)")?
        .execute(values)?;
    Ok(())
}

/// Records an object that cannot be in the tree, because a directory has the same name.
///
/// With `has_raw_keys`, the object is listed under an escaped path, as a raw key. Otherwise it is reported as
/// unsupported.
fn record_shadowed(connection: &Connection, file: &Listed, has_raw_keys: bool) -> rusqlite::Result<()> {
    let Some(path) = raw_keys::path_of(file.path.as_str()).filter(|_| has_raw_keys) else {
        let why = if file.size() == 0 { EMPTY_SHADOWED } else { SHADOWED };
        return put_reported(connection, &ReportedFile::new(&file.path, FileReason::Unsupported, why));
    };
    // Move the object's row in the report to its new path, so that the row is not taken to describe the directory.
    let sql = "UPDATE OR REPLACE reported SET path = ?2 WHERE path = ?1";
    connection.prepare_cached(sql)?.execute([file.path.as_str(), path.as_str()])?;
    put_row(connection, &Listed { path, ..file.clone() })
}

/// Stores the report's row for a path, replacing any earlier one.
///
/// A row about dropped metadata is an exception. Its message is appended to an earlier one of its kind, since a file
/// may lose several attributes. It never replaces a row that reports the file as failed or left out.
fn put_reported(connection: &Connection, file: &ReportedFile) -> rusqlite::Result<()> {
    const ADD_LOSS: &str = "
        INSERT INTO reported VALUES (?1, ?2, ?3)
        ON CONFLICT DO UPDATE SET reason = ?2, message = iif(instr(message, ?3), message, ltrim(message || '; ', '; ') || ?3)
        WHERE reason IN (?2, 'Compared', 'Changed')";
    let is_loss = file.reason == FileReason::MetadataDropped;
    let sql = if is_loss { ADD_LOSS } else { "REPLACE INTO reported VALUES (?1, ?2, ?3)" };
    let values = [&file.path, &format!("{:?}", file.reason), &file.message];
    connection.prepare_cached(sql)?.execute(values).map(drop)
}

/// Decodes a row of the table `entries`, selected as path, kind, size, mtime, mode, target, tag, mount and digest.
fn listed(row: &Row<'_>) -> rusqlite::Result<Listed> {
    Ok(Listed {
        path: path_at(row, 0)?,
        entry: entry_at(row, 1, row.get::<_, Option<[u8; 32]>>(8)?.map(Digest::from_bytes))?,
        tag: Tag(row.get(6)?),
        mount: row.get::<_, i64>(7)? as usize,
    })
}
