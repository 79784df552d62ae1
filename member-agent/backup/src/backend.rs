//! The `rustic_core` backend over [`Files`].
//!
//! Packs are written by background tasks, so hashing does not wait for I/O; any other file waits until all packs are
//! durable. A snapshot is only a draft in memory until it is committed, because the library skips files that fail and
//! continues. A draft can be the parent of the next one.

use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use fluvial_transfer::TransferError;
use rustic_core::{BytesList, FileType, Id, ReadBackend, RusticResult, WriteBackend};
use tokio::runtime::Handle;

use crate::files::{Files, Folder, RepositoryPath};
use crate::stop::Stop;

/// Maximum concurrent pack writes. They usually buffer 64 MiB, and at most 256 MiB (64 MiB per pack).
const WRITES: usize = 4;

pub(crate) struct Backend {
    files: Arc<Files>,
    stop: Stop,
    handle: Handle,
    writes: Arc<Writes>,
    draft: Mutex<Option<(Id, Bytes)>>,
}

#[derive(Default)]
struct Writes {
    in_flight: Mutex<usize>,
    one_ended: Condvar,
}

impl Writes {
    /// Waits until fewer than `max` writes are in flight, then takes a slot if `begin`.
    fn wait(&self, max: usize, begin: bool) {
        let mut in_flight = self.in_flight.lock().unwrap_or_else(PoisonError::into_inner);
        while *in_flight >= max {
            in_flight = self.one_ended.wait(in_flight).unwrap_or_else(PoisonError::into_inner);
        }
        *in_flight += usize::from(begin);
    }
}

/// The permit for one pack write. Dropping it unfinished, as at runtime shutdown, records a failure.
struct WritePermit {
    writes: Arc<Writes>,
    stop: Stop,
    done: bool,
}

impl Drop for WritePermit {
    fn drop(&mut self) {
        if !self.done {
            self.stop.fail(TransferError::Cancelled { op: "write a pack" }.into());
        }
        *self.writes.in_flight.lock().unwrap_or_else(PoisonError::into_inner) -= 1;
        self.writes.one_ended.notify_all();
    }
}

impl Backend {
    pub(crate) fn new(files: Arc<Files>, stop: Stop, handle: Handle) -> Self {
        Self { files, stop, handle, writes: Arc::default(), draft: Mutex::default() }
    }

    fn draft(&self) -> MutexGuard<'_, Option<(Id, Bytes)>> {
        self.draft.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Writes the latest draft to the repository.
    pub(crate) fn commit_draft(&self) -> RusticResult<Id> {
        let (id, bytes) = self.draft().take().ok_or_else(Stop::placeholder_error)?;
        if self.stop.stopped() {
            return Err(Stop::placeholder_error());
        }
        self.convert_error(self.files.write(located(FileType::Snapshot, &name_of(&id)), &[bytes]))?;
        Ok(id)
    }

    fn convert_error<T>(&self, result: Result<T, TransferError>) -> RusticResult<T> {
        result.map_err(|error| {
            self.stop.fail(error.into());
            Stop::placeholder_error()
        })
    }

    fn write_behind(&self, id: &Id, parts: Vec<Bytes>) {
        self.writes.wait(WRITES, true);
        let mut permit = WritePermit { writes: self.writes.clone(), stop: self.stop.clone(), done: false };
        let (files, name) = (self.files.clone(), name_of(id));
        let write = move || {
            if !permit.stop.stopped()
                && let Err(error) = files.write(RepositoryPath::In(Folder::Data, &name), &parts)
            {
                permit.stop.fail(error.into());
            }
            permit.done = true;
        };
        self.handle.spawn_blocking(write);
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
        if let Some((_, bytes)) = self.draft().as_ref().filter(|(draft, _)| draft == id) {
            return Ok(bytes.clone());
        }
        self.convert_error(self.files.read(located(kind, &name_of(id))))
    }

    fn read_partial(&self, kind: FileType, id: &Id, _: bool, offset: u32, length: u32) -> RusticResult<Bytes> {
        self.convert_error(self.files.read_range(located(kind, &name_of(id)), offset.into(), length.into()))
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
        if kind == FileType::Pack && !self.stop.stopped() {
            self.write_behind(id, content.into_vec());
            return Ok(());
        }
        self.writes.wait(1, false);
        if self.stop.stopped() {
            return Err(Stop::placeholder_error());
        }
        if kind == FileType::Snapshot {
            *self.draft() = Some((*id, content.slice().concat().into()));
            return Ok(());
        }
        self.convert_error(self.files.write(located(kind, &name_of(id)), content.slice()))
    }

    fn remove(&self, kind: FileType, id: &Id, _: bool) -> RusticResult<()> {
        self.writes.wait(1, false);
        if self.stop.stopped() {
            return Err(Stop::placeholder_error());
        }
        self.convert_error(self.files.remove(located(kind, &name_of(id))))
    }
}
