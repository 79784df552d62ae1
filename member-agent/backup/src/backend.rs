//! The `rustic_core` backend over [`Files`].

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};

use bytes::Bytes;
use fluvial_base::helpers::poison::Locked as _;
use fluvial_stores::error::TransferError;
use rustic_core::{BytesList, FileType, Id, ReadBackend, RusticResult, WriteBackend};

use crate::BackupError;
use crate::files::{Files, Folder, RepositoryPath};
use crate::lock::{Held, Lock};
use crate::packs::damage_behind;
use crate::stop::Stop;

pub(crate) struct Backend {
    files: Arc<Files>,
    stop: Stop,
    /// The lock that the work holds, if any.
    lock: Mutex<Weak<Held>>,
    /// The number of ranged reads of pack files so far.
    pub(crate) blob_reads: AtomicU64,
}

impl Backend {
    pub(crate) fn new(files: Arc<Files>, stop: Stop) -> Self {
        Self { files, stop, lock: Mutex::default(), blob_reads: AtomicU64::new(0) }
    }

    /// Makes every change depend on `lock`, until that is dropped.
    pub(crate) fn rely_on(&self, lock: &Lock) {
        *self.lock.locked() = lock.held();
    }

    /// Fails if the work has taken a lock and lost it.
    pub(crate) fn confirm_lock(&self) -> Result<(), BackupError> {
        let lock = self.lock.locked().upgrade();
        lock.map_or(Ok(()), |lock| lock.confirm())
    }

    /// Whether the work may still change the repository. If not, `stop` has the reason.
    pub(crate) fn may_change(&self) -> bool {
        !self.stop.stopped() && self.confirm_lock().map_err(|error| self.stop.fail(error)).is_ok()
    }

    /// Records an error in `stop`, where the operation's caller finds it, and passes only a placeholder to
    /// `rustic_core`.
    fn convert_error<T>(&self, result: Result<T, TransferError>) -> RusticResult<T> {
        result.map_err(|error| {
            self.stop.fail(error.into());
            Stop::placeholder_error()
        })
    }

    /// Like `convert_error`, but reports a missing or truncated pack as damage to the repository.
    fn convert_read(&self, kind: FileType, id: &Id, read: Result<Bytes, TransferError>) -> RusticResult<Bytes> {
        if let (FileType::Pack, Err(error)) = (kind, &read)
            && let Some(damage) = damage_behind(error, self.files.backend(), id)
        {
            // Record the damage first, because `stop` keeps only the first error.
            self.stop.fail(damage);
        }
        self.convert_error(read)
    }
}

/// The file name for an id: its hexadecimal digits.
fn name_of(id: &Id) -> String {
    id.to_hex().as_str().to_owned()
}

/// The folder that holds the files of a type. Returns `None` for the config, which is in the repository's root.
const fn folder(kind: FileType) -> Option<Folder> {
    match kind {
        FileType::Config => None,
        FileType::Key => Some(Folder::Keys),
        FileType::Snapshot => Some(Folder::Snapshots),
        FileType::Index => Some(Folder::Index),
        FileType::Pack => Some(Folder::Data),
    }
}

/// The path in the repository of the file `name` of the given type.
fn repository_path(kind: FileType, name: &str) -> RepositoryPath<'_> {
    folder(kind).map_or(RepositoryPath::Config, |folder| RepositoryPath::In(folder, name))
}

impl ReadBackend for Backend {
    fn location(&self) -> String {
        self.files.backend().to_owned()
    }

    /// Lists the ids and sizes of the files of one type. Skips names that are not ids, such as those of temporary
    /// files.
    fn list_with_size(&self, kind: FileType) -> RusticResult<Vec<(Id, u32)>> {
        let saturate = |size: u64| u32::try_from(size).unwrap_or(u32::MAX);
        let Some(folder) = folder(kind) else {
            // The config is a single file without an id, so it is listed under the default id if it exists.
            let size = self.convert_error(self.files.config_size())?;
            return Ok(size.map(|size| (Id::default(), saturate(size))).into_iter().collect());
        };
        let listed = self.convert_error(self.files.list(folder))?;
        Ok(listed.into_iter().filter_map(|(name, size)| Some((name.parse().ok()?, saturate(size)))).collect())
    }

    fn read_full(&self, kind: FileType, id: &Id) -> RusticResult<Bytes> {
        self.convert_read(kind, id, self.files.read(repository_path(kind, &name_of(id))))
    }

    fn read_partial(&self, kind: FileType, id: &Id, _cacheable: bool, offset: u32, length: u32) -> RusticResult<Bytes> {
        self.blob_reads.fetch_add(1, Ordering::Relaxed);
        let read = self.files.read_range(repository_path(kind, &name_of(id)), offset.into(), length.into());
        self.convert_read(kind, id, read)
    }

    fn warmup_path(&self, kind: FileType, id: &Id) -> String {
        format!("{}/{}", kind.dirname(), name_of(id))
    }
}

impl WriteBackend for Backend {
    fn create(&self) -> RusticResult<()> {
        self.convert_error(self.files.create())
    }

    fn write_bytes(&self, kind: FileType, id: &Id, _cacheable: bool, content: BytesList) -> RusticResult<()> {
        if !self.may_change() {
            return Err(Stop::placeholder_error());
        }
        self.convert_error(self.files.write(repository_path(kind, &name_of(id)), content.slice()))
    }

    fn remove(&self, kind: FileType, id: &Id, _cacheable: bool) -> RusticResult<()> {
        if !self.may_change() {
            return Err(Stop::placeholder_error());
        }
        self.convert_error(self.files.remove(repository_path(kind, &name_of(id))))
    }
}
