//! The `rustic_core` backend over [`Files`].

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use fluvial_transfer::TransferError;
use rustic_core::{BytesList, FileType, Id, ReadBackend, RusticResult, WriteBackend};

use crate::files::{Files, Folder, RepositoryPath};
use crate::packs::damage_behind;
use crate::stop::Stop;

pub(crate) struct Backend {
    files: Arc<Files>,
    stop: Stop,
    /// How often a part of a pack has been read.
    pub(crate) blob_reads: AtomicU64,
}

impl Backend {
    pub(crate) fn new(files: Arc<Files>, stop: Stop) -> Self {
        Self { files, stop, blob_reads: AtomicU64::new(0) }
    }

    fn convert_error<T>(&self, result: Result<T, TransferError>) -> RusticResult<T> {
        result.map_err(|error| {
            self.stop.fail(error.into());
            Stop::placeholder_error()
        })
    }

    /// Converts the result of a read. A pack that is missing or cut short is recorded first, and thus as damage.
    fn convert_read(&self, kind: FileType, id: &Id, read: Result<Bytes, TransferError>) -> RusticResult<Bytes> {
        if let (FileType::Pack, Err(error)) = (kind, &read)
            && let Some(damage) = damage_behind(error, self.files.backend(), id)
        {
            self.stop.fail(damage);
        }
        self.convert_error(read)
    }
}

fn name_of(id: &Id) -> String {
    id.to_hex().as_str().to_owned()
}

const fn folder(kind: FileType) -> Option<Folder> {
    match kind {
        FileType::Config => None,
        FileType::Key => Some(Folder::Keys),
        FileType::Snapshot => Some(Folder::Snapshots),
        FileType::Index => Some(Folder::Index),
        FileType::Pack => Some(Folder::Data),
    }
}

fn located(kind: FileType, name: &str) -> RepositoryPath<'_> {
    folder(kind).map_or(RepositoryPath::Config, |folder| RepositoryPath::In(folder, name))
}

impl ReadBackend for Backend {
    fn location(&self) -> String {
        self.files.backend().to_owned()
    }

    fn list_with_size(&self, kind: FileType) -> RusticResult<Vec<(Id, u32)>> {
        let small = |size: u64| u32::try_from(size).unwrap_or(u32::MAX);
        let Some(folder) = folder(kind) else {
            let size = self.convert_error(self.files.config_size())?;
            return Ok(size.map(|size| (Id::default(), small(size))).into_iter().collect());
        };
        let listed = self.convert_error(self.files.list(folder))?;
        Ok(listed.into_iter().filter_map(|(name, size)| Some((name.parse().ok()?, small(size)))).collect())
    }

    fn read_full(&self, kind: FileType, id: &Id) -> RusticResult<Bytes> {
        self.convert_read(kind, id, self.files.read(located(kind, &name_of(id))))
    }

    fn read_partial(&self, kind: FileType, id: &Id, _: bool, offset: u32, length: u32) -> RusticResult<Bytes> {
        self.blob_reads.fetch_add(1, Ordering::Relaxed);
        let read = self.files.read_range(located(kind, &name_of(id)), offset.into(), length.into());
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

    fn write_bytes(&self, kind: FileType, id: &Id, _: bool, content: BytesList) -> RusticResult<()> {
        if self.stop.stopped() {
            return Err(Stop::placeholder_error());
        }
        self.convert_error(self.files.write(located(kind, &name_of(id)), content.slice()))
    }

    fn remove(&self, kind: FileType, id: &Id, _: bool) -> RusticResult<()> {
        if self.stop.stopped() {
            return Err(Stop::placeholder_error());
        }
        self.convert_error(self.files.remove(located(kind, &name_of(id))))
    }
}
