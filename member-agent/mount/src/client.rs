//! The mount process's client, which requests file contents from the agent.
//!
//! An agent restart (upgrade or crash) only delays reads: requests wait for the next connection, and incomplete files
//! are reopened on it. Complete files are read directly, with or without an agent.

pub(crate) mod early;
pub mod objects;

use std::any::Any;
use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use bytes::Bytes;
use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::manifest::hash::Root;
use fluvial_base::manifest::path::RelativePath;
use fluvial_engine::CachedFile;
use fluvial_engine::byte_ranges::ByteRanges;
use fluvial_macros::dyn_async;
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};
use tokio_seqpacket::UnixSeqpacket;

use crate::device::MAX_READ_BYTES;
use crate::files::{Contents, EarlyEntry, Files, Opened, ReadAt, read_file};
use crate::tree::Versions;
use crate::wire::{self, Failure, FromAgent, FromMount, OpenedAs, Received};

/// How long a read waits for a disconnected agent to come back.
const AGENT_TIMEOUT: Duration = Duration::from_secs(300);
/// How long an open waits for the agent to locate cached files. After the timeout, the open continues without the
/// locations.
const LOCATE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long an open waits for the mount to learn of the version that the cache has switched to.
const SWITCH_TIMEOUT: Duration = Duration::from_secs(5);
const SWITCH_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The most ranges of one open file that are remembered as cached. The agent is asked again for the others.
const MAX_KNOWN_RANGES: usize = 4096;

/// A reply from the agent.
enum Answer {
    Opened { handle: u64, opened: OpenedAs, file: Option<OwnedFd> },
    Filled { complete: bool },
    Lost,
    Found(Option<EarlyEntry>),
    Located(Vec<Option<CachedFile>>),
    Contents { length: u32, file: Option<OwnedFd> },
    Failed(Failure),
}

/// A connection to the agent. Handles are scoped to one connection.
#[derive(Clone)]
struct Link {
    socket: Arc<UnixSeqpacket>,
    number: u64,
}

impl Link {
    /// Sends a message that has no reply.
    async fn notify(&self, message: &FromMount) {
        if let Err(error) = wire::send(&self.socket, message, None::<&File>).await {
            tracing::debug!(%error, "cannot notify the agent");
        }
    }
}

/// The client for requests to the agent.
pub struct Client {
    runtime: Handle,
    versions: Arc<Versions>,
    link: watch::Sender<Option<Link>>,
    /// Set once the process has stopped connecting to the agent.
    abandoned: AtomicBool,
    pending: Mutex<HashMap<u64, oneshot::Sender<Answer>>>,
    requests: AtomicU64,
    links: AtomicU64,
    /// The open complete files, including those inherited from a previous mount process.
    complete: Mutex<BTreeMap<u64, Weak<Complete>>>,
}

impl Client {
    /// Creates a disconnected client. Background messages are sent on `runtime`.
    pub fn new(runtime: Handle, versions: Arc<Versions>) -> Self {
        Self {
            runtime,
            versions,
            link: watch::Sender::new(None),
            abandoned: AtomicBool::new(false),
            pending: Mutex::default(),
            requests: AtomicU64::new(1),
            links: AtomicU64::new(1),
            complete: Mutex::default(),
        }
    }

    /// Starts to use a new connection to the agent, and asks that agent in the background to protect the open files
    /// from eviction.
    pub fn connected(self: &Arc<Self>, socket: Arc<UnixSeqpacket>) {
        let number = self.links.fetch_add(1, Ordering::Relaxed);
        let link = Link { socket, number };
        self.link.send_replace(Some(link.clone()));
        let client = self.clone();
        self.runtime.spawn(async move { client.repin_complete(&link).await });
    }

    fn complete(&self) -> MutexGuard<'_, BTreeMap<u64, Weak<Complete>>> {
        self.complete.locked()
    }

    /// Asks the agent on a new connection to protect each open, fully cached file from eviction.
    async fn repin_complete(&self, link: &Link) {
        let open: Vec<Arc<Complete>> = self.complete().values().filter_map(Weak::upgrade).collect();
        for complete in open {
            if complete.handle().is_none_or(|id| id.link != link.number) {
                complete.pin(link).await;
            }
        }
    }

    /// Registers an open, fully cached file, so that it is protected from eviction again after a reconnect. `handle` is
    /// the agent's handle that protects it now, if any.
    fn track_complete(self: &Arc<Self>, root: Root, path: RelativePath, handle: Option<HandleId>) -> Arc<Complete> {
        let number = self.requests.fetch_add(1, Ordering::Relaxed);
        let complete = Arc::new(Complete { client: self.clone(), number, root, path, handle: Mutex::new(handle) });
        self.complete().insert(number, Arc::downgrade(&complete));
        complete
    }

    /// Tells the agent to close a handle. Does nothing if the handle's connection is gone, because that closed all its
    /// handles.
    fn close(&self, HandleId { link: number, handle }: HandleId) {
        let link = self.link.borrow().clone().filter(|link| link.number == number);
        if let Some(link) = link {
            self.runtime.spawn(async move { link.notify(&FromMount::Close { handle }).await });
        }
    }

    /// Drops the connection. Pending requests retry on the next one.
    pub fn disconnected(&self) {
        self.link.send_replace(None);
        self.pending().clear();
    }

    /// Fails all requests that need an agent, now and later.
    pub fn abandon(&self) {
        self.abandoned.store(true, Ordering::SeqCst);
        self.disconnected();
    }

    fn pending(&self) -> MutexGuard<'_, HashMap<u64, oneshot::Sender<Answer>>> {
        self.pending.locked()
    }

    /// Delivers a message from the agent to the request that waits for it, and returns `None`. A message that is not a
    /// reply is returned to the caller.
    pub fn answered(&self, received: Received<FromAgent>) -> Option<FromAgent> {
        let Received { message, file } = received;
        let (request, answer) = match message {
            FromAgent::Opened { request, handle, opened } => (request, Answer::Opened { handle, opened, file }),
            FromAgent::Filled { request, complete } => (request, Answer::Filled { complete }),
            FromAgent::Located { request, files } => (request, Answer::Located(files)),
            FromAgent::Found { request, entry } => (request, Answer::Found(entry)),
            FromAgent::Lost { request } => (request, Answer::Lost),
            FromAgent::Contents { request, length } => (request, Answer::Contents { length, file }),
            FromAgent::Failed { request, failure } => (request, Answer::Failed(failure)),
            other => return Some(other),
        };
        if let Some(waiting) = self.pending().remove(&request) {
            // The waiter may have been dropped.
            let _ = waiting.send(answer);
        }
        None
    }

    /// Waits for a connection to the agent. Fails with `EIO` after `AGENT_TIMEOUT`, or if the client has given up on
    /// the agent.
    async fn link(&self) -> io::Result<Link> {
        let mut link = self.link.subscribe();
        let is_decided = |link: &Option<Link>| link.is_some() || self.abandoned.load(Ordering::SeqCst);
        let found = tokio::time::timeout(AGENT_TIMEOUT, link.wait_for(is_decided)).await;
        found.ok().and_then(|link| link.ok()?.clone()).ok_or_else(|| io::Error::from_raw_os_error(nix::libc::EIO))
    }

    /// Sends a request and waits for its answer; `None` if the connection broke before it came.
    async fn ask(&self, link: &Link, message: impl FnOnce(u64) -> FromMount) -> io::Result<Option<Answer>> {
        let request = self.requests.fetch_add(1, Ordering::Relaxed);
        let (sender, answer) = oneshot::channel();
        self.pending().insert(request, sender);
        if let Err(error) = wire::send(&link.socket, &message(request), None::<&File>).await {
            self.pending().remove(&request);
            // An overlong path is a permanent error; anything else means the connection broke.
            return if error.kind() == io::ErrorKind::InvalidInput { Err(error) } else { Ok(None) };
        }
        // The connection may have broken before the request was registered.
        if self.link.borrow().as_ref().is_none_or(|current| current.number != link.number) {
            self.pending().remove(&request);
            return Ok(None);
        }
        match answer.await {
            Ok(Answer::Failed(failure)) => {
                tracing::warn!(errno = failure.errno, "{}", failure.message);
                Err(io::Error::from_raw_os_error(failure.errno))
            }
            Ok(answer) => Ok(Some(answer)),
            Err(_) => Ok(None),
        }
    }

    /// Opens a file of a version. If the cache has switched to a newer version in which the file is unchanged, opens it
    /// in that version instead.
    async fn open(&self, mut root: Root, path: &RelativePath) -> io::Result<AgentFileHandle> {
        loop {
            let error = match self.open_in(root, path).await {
                Err(error) if error.raw_os_error() == Some(nix::libc::ESTALE) => error,
                opened => return opened,
            };
            // `ESTALE` means that the cache has switched versions. Wait until this mount has switched too.
            let switched = async {
                while self.versions.current().is_some_and(|(_, tree)| tree.root == root) {
                    tokio::time::sleep(SWITCH_POLL_INTERVAL).await;
                }
            };
            let has_switched = tokio::time::timeout(SWITCH_TIMEOUT, switched).await.is_ok();
            root = match self.versions.root_with_same_file(root, path) {
                Some(newer_root) if has_switched => newer_root,
                _ => return Err(error),
            };
        }
    }

    /// Asks the agent to open a file of exactly this version. If the connection breaks, asks again on the next one.
    async fn open_in(&self, root: Root, path: &RelativePath) -> io::Result<AgentFileHandle> {
        loop {
            let link = self.link().await?;
            let path = path.clone();
            match self.ask(&link, |request| FromMount::Open { request, root, path }).await? {
                Some(Answer::Opened { handle, opened, file }) => {
                    let file = file.map(|file| Arc::new(File::from(file)));
                    let link = link.number;
                    let complete = opened == OpenedAs::Complete;
                    return Ok(AgentFileHandle {
                        link,
                        handle,
                        opened,
                        file,
                        present: ByteRanges::default(),
                        complete,
                    });
                }
                Some(_) => return Err(io::ErrorKind::InvalidData.into()),
                // Yield, so that the disconnect can propagate.
                None => tokio::task::yield_now().await,
            }
        }
    }
}

/// Identifies a file that the agent has open. A handle is valid only on the connection that issued it.
#[derive(Clone, Copy, PartialEq, Eq)]
struct HandleId {
    /// The number of the connection.
    link: u64,
    handle: u64,
}

/// A file that the agent has open.
struct AgentFileHandle {
    link: u64,
    handle: u64,
    opened: OpenedAs,
    file: Option<Arc<File>>,
    /// The bytes that are known to be in the cache file.
    present: ByteRanges,
    complete: bool,
}

impl AgentFileHandle {
    fn id(&self) -> HandleId {
        HandleId { link: self.link, handle: self.handle }
    }

    /// Whether the bytes `offset..end` are known to be in the cache file.
    fn has(&self, offset: u64, end: u64) -> bool {
        self.complete || self.present.contains(&(offset..end))
    }

    /// Records that the bytes `offset..end` are in the cache file.
    fn mark_present(&mut self, offset: u64, end: u64) {
        if self.present.count() >= MAX_KNOWN_RANGES {
            self.present = ByteRanges::default();
        }
        self.present.insert(offset..end);
    }
}

/// A file that is not complete, read through the agent.
struct Remote {
    client: Arc<Client>,
    root: Root,
    path: RelativePath,
    size: u64,
    held: Mutex<AgentFileHandle>,
    /// Serializes reopening.
    opening: tokio::sync::Mutex<()>,
}

/// An agent's handle for an open file, and the cache file that the agent sent with it.
struct RemoteHandle {
    link: Link,
    number: u64,
    file: Option<Arc<File>>,
}

impl Remote {
    fn agent_handle(&self) -> MutexGuard<'_, AgentFileHandle> {
        self.held.locked()
    }

    /// Returns the cache file if it already contains the range. Needs no agent.
    fn cached_file(&self, offset: u64, end: u64) -> Option<Arc<File>> {
        let held = self.agent_handle();
        if held.has(offset, end) { held.file.clone() } else { None }
    }

    /// Returns a handle on the current connection. Reopens the file after a reconnect, or if the agent invalidated the
    /// handle `lost`.
    async fn handle(&self, lost: Option<HandleId>) -> io::Result<RemoteHandle> {
        let _guard = self.opening.lock().await;
        loop {
            let link = self.client.link().await?;
            let (id, file) = {
                let held = self.agent_handle();
                (held.id(), held.file.clone())
            };
            if id.link == link.number && lost != Some(id) {
                return Ok(RemoteHandle { link, number: id.handle, file });
            }
            let opened = self.client.open(self.root, &self.path).await?;
            self.client.close(id);
            *self.agent_handle() = opened;
        }
    }

    /// Makes sure that `offset..end` is in the cache file, asking the agent if needed, and returns that file. Returns
    /// `None` if there is no cache file, so that an uncached read is needed.
    ///
    /// With `confirm`, the agent is asked even if the range has arrived, unless the file has been verified.
    async fn fill(&self, offset: u64, end: u64, confirm: bool) -> io::Result<Option<Arc<File>>> {
        let cached_file = || {
            let file = self.cached_file(offset, end)?;
            let needs_confirmation = confirm && !self.agent_handle().complete;
            if needs_confirmation { None } else { Some(file) }
        };
        let mut lost_handle = None;
        loop {
            if let Some(file) = cached_file() {
                return Ok(Some(file));
            }
            let handle = self.handle(lost_handle).await?;
            let Some(file) = handle.file else { return Ok(None) };
            // The file may be complete after reopening.
            if let Some(file) = cached_file() {
                return Ok(Some(file));
            }
            let handle_number = handle.number;
            let length = end - offset;
            let fill = |request| FromMount::Fill { request, handle: handle_number, offset, length };
            match self.client.ask(&handle.link, fill).await? {
                Some(Answer::Filled { complete }) => {
                    let mut current_handle = self.agent_handle();
                    if (current_handle.link, current_handle.handle) == (handle.link.number, handle_number) {
                        current_handle.mark_present(offset, end);
                        current_handle.complete |= complete;
                    }
                    return Ok(Some(file));
                }
                // After a lost handle or a broken connection (`None`), the next round reopens the file.
                Some(Answer::Lost) => lost_handle = Some(HandleId { link: handle.link.number, handle: handle_number }),
                Some(_) => return Err(io::ErrorKind::InvalidData.into()),
                None => {}
            }
        }
    }

    /// Reads a range through the agent, for a file that is not being cached. Returns `None` if reopening has produced a
    /// cache file, from which the caller must then read.
    async fn read_uncached(&self, offset: u64, length: u32) -> io::Result<Option<Bytes>> {
        let mut lost_handle = None;
        loop {
            let handle = self.handle(lost_handle).await?;
            if handle.file.is_some() {
                return Ok(None);
            }
            let handle_number = handle.number;
            let read_request = |request| FromMount::Read { request, handle: handle_number, offset, length };
            match self.client.ask(&handle.link, read_request).await? {
                Some(Answer::Contents { length, file: Some(file) }) => {
                    return Ok(Some(read_file(&File::from(file), 0, length)?.into()));
                }
                Some(Answer::Lost) => lost_handle = Some(HandleId { link: handle.link.number, handle: handle_number }),
                Some(_) => return Err(io::ErrorKind::InvalidData.into()),
                None => {}
            }
        }
    }
}

#[dyn_async]
impl ReadAt for Arc<Remote> {
    async fn read_at(&self, offset: u64, length: u32) -> io::Result<Bytes> {
        let end = offset.saturating_add(u64::from(length.min(MAX_READ_BYTES))).min(self.size);
        if end <= offset {
            return Ok(Bytes::new());
        }
        let length = u32::try_from(end - offset).unwrap_or(MAX_READ_BYTES);
        // A file's digest is checked only once it is complete. The read of its last bytes waits for that check, so that
        // it can fail if earlier reads returned wrong data.
        let confirm = end == self.size && self.client.link.borrow().is_some();
        loop {
            if let Some(file) = self.fill(offset, end, confirm).await? {
                // This read is fast, because the agent has just written the range and it is still in the page cache.
                return Ok(read_file(&file, offset, length)?.into());
            }
            if let Some(contents) = self.read_uncached(offset, length).await? {
                return Ok(contents);
            }
        }
    }
}

/// An open, fully cached file. The agent must protect it from eviction, also after the agent restarts.
struct Complete {
    client: Arc<Client>,
    number: u64,
    root: Root,
    path: RelativePath,
    /// The connection number and handle that pin the file.
    handle: Mutex<Option<HandleId>>,
}

impl Complete {
    fn handle(&self) -> Option<HandleId> {
        *self.handle.locked()
    }

    /// Asks the agent on `link` to protect the file from eviction, and closes the handle that did so before.
    async fn pin(&self, link: &Link) {
        let keep = |request| FromMount::Keep { request, root: self.root, path: self.path.clone() };
        match self.client.ask(link, keep).await {
            Ok(Some(Answer::Opened { handle, .. })) => {
                let earlier = self.handle.locked().replace(HandleId { link: link.number, handle });
                earlier.into_iter().for_each(|handle| self.client.close(handle));
            }
            // The file was evicted or its version superseded, but its data stays readable until closed. After a
            // disconnect, the next connection retries.
            other => {
                tracing::debug!(path = self.path.as_str(), kept = other.is_ok(), "the file is not kept in the cache")
            }
        }
    }
}

impl Drop for Complete {
    fn drop(&mut self) {
        self.client.complete().remove(&self.number);
        if let Some(handle) = self.handle() {
            self.client.close(handle);
        }
    }
}

/// Tells the agent, when dropped, that an incomplete file was closed.
struct Lease(Arc<Remote>);

impl Drop for Lease {
    fn drop(&mut self) {
        let handle = self.0.agent_handle().id();
        self.0.client.close(handle);
    }
}

/// Provides file contents through the client. File sizes come from the manifest tree.
pub struct RemoteFiles(pub Arc<Client>);

#[dyn_async]
impl Files for RemoteFiles {
    fn is_connected(&self) -> bool {
        self.0.link.borrow().is_some()
    }

    fn keep(&self, root: Root, path: RelativePath) -> Box<dyn Any + Send + Sync> {
        let complete = self.0.track_complete(root, path, None);
        if let Some(link) = self.0.link.borrow().clone() {
            let complete = complete.clone();
            self.0.runtime.spawn(async move { complete.pin(&link).await });
        }
        Box::new(complete)
    }

    /// Asks the agent where files are cached. Returns an empty list if it is disconnected, too slow, or fails.
    async fn locate(&self, root: Root, paths: Vec<RelativePath>, opened: bool) -> Vec<Option<CachedFile>> {
        let link = self.0.link.borrow().clone();
        let Some(link) = link else { return Vec::new() };
        let answer = self.0.ask(&link, |request| FromMount::Locate { request, root, paths, opened });
        match tokio::time::timeout(LOCATE_TIMEOUT, answer).await {
            Ok(Ok(Some(Answer::Located(files)))) => files,
            _ => Vec::new(),
        }
    }

    async fn open(&self, root: Root, path: &RelativePath, size: u64) -> io::Result<Opened> {
        let client = self.0.clone();
        let handle = client.open(root, path).await?;
        if let (OpenedAs::Complete, Some(file)) = (handle.opened, &handle.file) {
            let complete = client.track_complete(root, path.clone(), Some(handle.id()));
            return Ok(Opened { contents: Contents::Complete(file.clone()), lease: Some(Box::new(complete)) });
        }
        let remote = Arc::new(Remote {
            client: client.clone(),
            root,
            path: path.clone(),
            size,
            held: Mutex::new(handle),
            opening: tokio::sync::Mutex::default(),
        });
        let lease = Lease(remote.clone());
        Ok(Opened { contents: Contents::Partial(Arc::new(remote)), lease: Some(Box::new(lease)) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn cached_parts_are_tracked() {
        let mut held = AgentFileHandle {
            link: 1,
            handle: 1,
            opened: OpenedAs::Filling,
            file: None,
            present: ByteRanges::default(),
            complete: false,
        };
        held.mark_present(70 * MIB, 72 * MIB);
        assert!(held.has(70 * MIB, 72 * MIB) && held.has(71 * MIB + 5, 71 * MIB + 6));
        assert!(!held.has(69 * MIB, 71 * MIB) && !held.has(71 * MIB, 72 * MIB + 1));
        held.mark_present(0, 4096);
        assert!(held.has(0, 4096) && !held.has(4096, 8192), "the rest of a part may be a hole");
    }

    // Promise: mounts/source-outage
    #[tokio::test(start_paused = true)]
    async fn a_reader_waits_five_minutes_for_its_agent_and_then_gets_eio() {
        let client = Client::new(Handle::current(), Arc::default());
        let started = tokio::time::Instant::now();
        let ended = tokio::time::timeout(Duration::from_secs(330), client.link()).await.expect("the wait should end");
        assert_eq!(ended.err().and_then(|error| error.raw_os_error()), Some(nix::libc::EIO));
        assert!(started.elapsed() >= Duration::from_secs(300), "{:?}", started.elapsed());
    }
}
