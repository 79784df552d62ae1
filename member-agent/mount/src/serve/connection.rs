//! One connection to a mount process: sends it the mount's changes, and answers its requests from the engine.
//!
//! Transient errors, such as an unreachable or overloaded source, are retried for [`SOURCE_TIMEOUT`], so readers block
//! instead of failing. A mount process's files stay open in the engine until it closes them or disconnects.

mod early;

use std::any::Any;
use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use fluvial_base::compatibility::PROTOCOL;
use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::manifest::hash::Root;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::reporting::causes::chain;
use fluvial_engine::engine::{Contents, Engine, EngineError, OpenFile};
use fluvial_transfer::records::table_formats::metadata::is_hint;
use nix::sys::memfd::{MFdFlags, memfd_create};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_seqpacket::UnixSeqpacket;

use super::failures::{INITIAL_RETRY_DELAY, errno, failure, local, with_retries};
use super::messages::{Hello, send_write_targets, update_write_targets};
use super::slot::Slot;
use crate::device::MAX_READ_BYTES;
use crate::files::SOURCE_TIMEOUT;
use crate::wire::{self, Failure, FromAgent, FromMount, NumberedVersion, OpenedAs};
use crate::write::spec::WriteTargetSpec;

/// Maximum concurrent requests per mount; the rest wait. The engine limits the memory that they use.
const MAX_CONCURRENT_REQUESTS: usize = 256;

/// A file opened by a mount process.
struct ServedFile {
    /// The content source, or `None` for a complete file, which the process reads directly.
    contents: Option<Contents>,
    _lease: Option<Arc<dyn Any + Send + Sync>>,
}

/// The agent's side of one connection to a mount process.
pub(super) struct Connection {
    slot: Arc<Slot>,
    engine: Arc<dyn Engine>,
    socket: Arc<UnixSeqpacket>,
    files: Mutex<HashMap<u64, Arc<ServedFile>>>,
    handles: AtomicU64,
    permits: Semaphore,
}

impl Connection {
    pub(super) fn new(slot: Arc<Slot>, engine: Arc<dyn Engine>, socket: UnixSeqpacket) -> Arc<Self> {
        Arc::new(Self {
            slot,
            engine,
            socket: Arc::new(socket),
            files: Mutex::default(),
            handles: AtomicU64::new(1),
            permits: Semaphore::new(MAX_CONCURRENT_REQUESTS),
        })
    }

    /// Sends the welcome, then forwards changes to the mount process and serves its messages, until it disconnects.
    pub(super) async fn run(self: Arc<Self>, hello: &Hello) -> io::Result<()> {
        let slot = self.slot.clone();
        slot.attach(hello, hello.serving);
        let mut versions = slot.versions.subscribe();
        let mut should_unmount = slot.unwanted.subscribe();
        let mut targets = slot.targets.subscribe();
        let mut first_versions = wire::newest(&versions.borrow_and_update());
        // A successor starts with the version whose names the kernel has cached, and then switches as usual.
        let last_shown = slot.takeover().last_shown.take();
        if let Some(position) = first_versions.iter().position(|version| Some(version.number) == last_shown) {
            first_versions.truncate(position + 1);
            versions.mark_changed();
        }
        let first_targets = targets.borrow_and_update().clone();
        self.welcome(hello.serving, first_versions, &first_targets).await?;
        let mut requests = JoinSet::new();
        let mut unmount_sent = false;
        loop {
            tokio::select! {
                Some(_) = requests.join_next() => {}
                () = slot.expire_failure() => {}
                changed = versions.changed() => {
                    slot.forget_failure_if(|_, _| true);
                    let current_version = versions.borrow_and_update().last().copied();
                    if let (Ok(()), Some(version)) = (changed, current_version) {
                        self.send(&FromAgent::Version(version)).await?;
                    }
                }
                Ok(()) = targets.changed() => {
                    let new_targets = targets.borrow_and_update().clone();
                    update_write_targets(&self.socket, &new_targets).await?;
                }
                () = async { drop(should_unmount.wait_for(|is_set| *is_set).await) }, if !unmount_sent => {
                    unmount_sent = true;
                    self.send(&FromAgent::Unmount).await?;
                }
                received = wire::receive::<FromMount>(&self.socket) => {
                    let Some(received) = received? else { return Ok(()) };
                    match slot.record(received) {
                        None => {}
                        Some(FromMount::Hello { .. }) => return Err(io::ErrorKind::InvalidData.into()),
                        Some(FromMount::Close { handle }) => drop(self.files().remove(&handle)),
                        Some(request) => {
                            let connection = self.clone();
                            requests.spawn(async move { connection.request(request).await });
                        }
                    }
                }
            }
        }
    }

    fn files(&self) -> MutexGuard<'_, HashMap<u64, Arc<ServedFile>>> {
        self.files.locked()
    }

    async fn send(&self, message: &FromAgent) -> io::Result<()> {
        wire::send(&self.socket, message, None::<&File>).await
    }

    /// Sends the mount's settings. A process that is not `serving` yet also gets the takeover state, if there is any.
    async fn welcome(
        &self,
        serving: bool,
        versions: Vec<NumberedVersion>,
        targets: &[WriteTargetSpec],
    ) -> io::Result<()> {
        let slot = &self.slot;
        // Duplicate the FUSE device and the open-file table if this process is to take over the mount.
        let (device, table, init) = {
            let takeover = slot.takeover();
            match &takeover.device {
                Some((device, init)) if !serving && slot.can_take_over(&takeover) => {
                    let table = takeover.table.as_ref().map(OwnedFd::try_clone).transpose()?;
                    (Some(device.try_clone()?), table, init.clone())
                }
                _ => (None, None, Vec::new()),
            }
        };
        let early = slot.early_sources().filter(|_| versions.is_empty()).map(|sources| sources.top);
        let welcome = FromAgent::Welcome {
            protocol: PROTOCOL,
            directory: slot.directory.clone(),
            source: slot.source.clone(),
            blocks: slot.blocks.clone(),
            versions,
            init,
            has_placeholder: slot.has_placeholder,
            consumer: Box::new(slot.consumer.clone()),
            volume: slot.volume,
            only_for: slot.only_for,
            early,
            targets: slot.writes.as_ref().map(|writes| (writes.staging.clone(), targets.len())),
            for_all: slot.writes.as_ref().is_some_and(|writes| writes.for_all),
        };
        wire::send(&self.socket, &welcome, device.as_ref()).await?;
        if let Some(table) = table {
            wire::send(&self.socket, &FromAgent::OpenFiles, Some(&table)).await?;
        }
        send_write_targets(&self.socket, targets).await
    }

    /// Serves one request for file contents. A failure is sent to the process, and recorded in the mount's status.
    async fn request(&self, message: FromMount) {
        // This wait takes no permit, or waiting listings would hold up the reads.
        if let FromMount::AwaitVersion { request } = message {
            return self.await_version(request).await;
        }
        let Ok(_permit) = self.permits.acquire().await else { return };
        let (request, outcome) = match message {
            FromMount::Open { request, root, path } => (request, self.open(request, root, &path).await),
            FromMount::OpenObject { request, path, size, tag } => {
                match self.engine.open_object(&self.slot.uid, &path, size, &tag).await {
                    Ok(Some(open)) => return self.hand_over(request, open).await,
                    // The mount reads from the bucket instead, and reports any error from there.
                    Ok(None) | Err(_) => (request, self.reply_lost(request).await),
                }
            }
            FromMount::Keep { request, root, path } => (request, self.keep(request, root, &path).await),
            FromMount::Fill { request, handle, offset, length } => {
                (request, self.fill(request, handle, offset, length).await)
            }
            FromMount::Read { request, handle, offset, length } => {
                (request, self.read(request, handle, offset, length).await)
            }
            FromMount::LookUp { request, path } => (request, Box::pin(self.look_up(request, &path)).await),
            FromMount::ReadEarly { request, path, tag, offset, length } => {
                (request, Box::pin(self.read_early(request, &path, tag, offset, length)).await)
            }
            FromMount::Locate { request, root, paths, opened } => {
                // Ignore errors here: they are reported when a file is opened.
                let files = self.engine.locate(&self.slot.uid, root, paths, opened).await.unwrap_or_default();
                if self.send(&FromAgent::Located { request, files }).await.is_err() {
                    // The reply may have been too large because of long tier paths, so send an empty reply instead.
                    self.answer(FromAgent::Located { request, files: Vec::new() }, None).await;
                }
                return;
            }
            _ => return,
        };
        if let Err(error) = outcome {
            let message = chain(&error);
            if error.is_unreadable_source() && self.slot.state.borrow().unreadable.is_empty() {
                self.slot.state.send_modify(|state| state.unreadable.clone_from(&message));
            }
            failure(&error).into_iter().for_each(|problem| self.slot.record_failure(problem));
            self.answer(FromAgent::Failed { request, failure: Failure { errno: errno(&error), message } }, None).await;
        }
    }

    async fn open(&self, request: u64, root: Root, path: &RelativePath) -> Result<(), EngineError> {
        let open = self.open_when_prepared(root, || self.engine.open(&self.slot.uid, root, path)).await?;
        // A hint file points readers to a table's latest version. If it has changed at the source, report it as
        // missing: readers cope with a missing hint file, but not with one that opens and then fails to read.
        if is_hint(path)
            && let Contents::Filling(_, filling) = &open.contents
            && let Err(EngineError::SourceDiffers { path, .. }) = filling.fill(0, 1).await
        {
            return Err(EngineError::NotFound { root, path });
        }
        self.hand_over(request, open).await;
        Ok(())
    }

    /// Keeps an opened file under a new handle, and sends the handle to the process with the cache file's descriptor.
    async fn hand_over(&self, request: u64, open: OpenFile) {
        let (opened, file) = match &open.contents {
            Contents::Complete(file) => (OpenedAs::Complete, Some(file.clone())),
            Contents::Filling(file, _) => (OpenedAs::Filling, Some(file.clone())),
            Contents::Uncached(_) => (OpenedAs::Uncached, None),
        };
        let handle = self.handles.fetch_add(1, Ordering::Relaxed);
        let contents = (opened != OpenedAs::Complete).then_some(open.contents);
        self.files().insert(handle, Arc::new(ServedFile { contents, _lease: open.lease }));
        self.answer(FromAgent::Opened { request, handle, opened }, file.as_deref()).await;
    }

    /// Protects a fully cached file from eviction while the mount process has it open. Replies `Lost` if there is none.
    async fn keep(&self, request: u64, root: Root, path: &RelativePath) -> Result<(), EngineError> {
        let Some(open) =
            self.open_when_prepared(root, || self.engine.open_complete(&self.slot.uid, root, path)).await?
        else {
            return self.reply_lost(request).await;
        };
        let handle = self.handles.fetch_add(1, Ordering::Relaxed);
        self.files().insert(handle, Arc::new(ServedFile { contents: None, _lease: open.lease }));
        self.answer(FromAgent::Opened { request, handle, opened: OpenedAs::Complete }, None).await;
        Ok(())
    }

    /// Calls `open` for a file of version `root`. The cache may learn of the current version later than the mount, so
    /// this waits for it, except after an unmount request, which may also remove the cache.
    async fn open_when_prepared<T, F>(&self, root: Root, mut open: impl FnMut() -> F) -> Result<T, EngineError>
    where
        F: Future<Output = Result<T, EngineError>>,
    {
        let deadline = Instant::now() + SOURCE_TIMEOUT;
        let mut should_unmount = self.slot.unwanted.subscribe();
        loop {
            if *should_unmount.borrow_and_update() {
                return open().await;
            }
            let open_result = tokio::select! {
                open_result = self.retry(&mut open) => open_result,
                _ = should_unmount.changed() => continue,
            };
            let is_current = self.slot.versions.borrow().last().is_some_and(|version| version.shown.root == root);
            match open_result {
                Err(EngineError::NotPrepared { .. } | EngineError::Superseded { .. })
                    if is_current && Instant::now() < deadline =>
                {
                    tokio::time::sleep(INITIAL_RETRY_DELAY).await;
                }
                open_result => return open_result,
            }
        }
    }

    /// Retries transient errors, and shows a long wait in the mount's status.
    async fn retry<T, F>(&self, attempt: impl FnMut() -> F) -> Result<T, EngineError>
    where
        F: Future<Output = Result<T, EngineError>>,
    {
        with_retries(attempt, |why| self.slot.record_wait(why)).await
    }

    fn open_file(&self, handle: u64) -> Option<Arc<ServedFile>> {
        self.files().get(&handle).cloned()
    }

    /// Fetches a range into the handle's cache file. If its tier has failed, replies `Lost`, so that the file is
    /// reopened.
    async fn fill(&self, request: u64, handle: u64, offset: u64, length: u64) -> Result<(), EngineError> {
        // The handle may have been closed after another reader of the file received `Lost`.
        let Some(open) = self.open_file(handle) else { return self.reply_lost(request).await };
        let complete = match &open.contents {
            None | Some(Contents::Complete(_)) => true,
            Some(Contents::Filling(_, filling)) => {
                match self.retry(|| filling.fill_and_read_ahead(offset, length)).await {
                    Ok(()) => filling.is_complete(),
                    Err(error @ EngineError::TierFailed { .. }) => {
                        // A full cache is normal, and the engine itself logs the failure of a disk.
                        tracing::debug!(error = &error as &dyn std::error::Error, "serving a reader from elsewhere");
                        return self.reply_lost(request).await;
                    }
                    Err(error) => return Err(error),
                }
            }
            Some(Contents::Uncached(_)) => return Err(local("fill", nix::libc::EINVAL)),
        };
        self.answer(FromAgent::Filled { request, complete }, None).await;
        Ok(())
    }

    /// Reads a range of an uncached file from its source.
    async fn read(&self, request: u64, handle: u64, offset: u64, length: u32) -> Result<(), EngineError> {
        let Some(open) = self.open_file(handle) else { return self.reply_lost(request).await };
        let Some(Contents::Uncached(reader)) = &open.contents else { return Err(local("read", nix::libc::EINVAL)) };
        let length = u64::from(length.min(MAX_READ_BYTES));
        let data = self.retry(|| reader.read(offset, length)).await?;
        self.send_contents(request, &data).await
    }

    /// Sends the data of a read to the process, in a memfd.
    async fn send_contents(&self, request: u64, data: &[u8]) -> Result<(), EngineError> {
        let io_error = |source| EngineError::Io { op: "pass on", file: "contents".to_owned(), source };
        let memory = memfd_create("contents", MFdFlags::MFD_CLOEXEC).map_err(|error| io_error(error.into()))?;
        let mut file = File::from(memory);
        file.write_all(data).map_err(io_error)?;
        let length = u32::try_from(data.len()).unwrap_or(MAX_READ_BYTES);
        self.answer(FromAgent::Contents { request, length }, Some(&file)).await;
        Ok(())
    }

    /// Replies `Lost`: the agent has no usable cache file or open handle for the request. Never fails.
    async fn reply_lost(&self, request: u64) -> Result<(), EngineError> {
        self.answer(FromAgent::Lost { request }, None).await;
        Ok(())
    }

    async fn answer(&self, message: FromAgent, file: Option<&File>) {
        // Only log a failure, because the receive loop detects a broken connection.
        if let Err(error) = wire::send(&self.socket, &message, file).await {
            tracing::debug!(%error, "failed to send an answer to a mount process");
        }
    }
}
