//! ⑥ Supervises this machine's mount processes, one per mount, and serves their requests.
//!
//! A mount process outlives the agent and reconnects to the next one. A dead process is restarted with the mount's FUSE
//! device, so readers block instead of failing and writers can reopen their files. If the device was lost too, the dead
//! mount is removed and recreated. Whenever a user's mount is away, its [`placeholder`] covers the directory.
//! A process with another protocol number is ended by [`serve::serve`], and then restarted in the same way.
//!
//! Invariants: at most one process serves a mount; a non-empty directory is never mounted over; a mount is gone when
//! [`Mounts::remove_mount`] returns.

mod launcher;

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use fluvial_base::cache::DatasetKey;
use fluvial_base::helpers::backoff::Backoff;
use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::manifest::hash::Root;
use fluvial_base::owner::Owner;
use fluvial_base::usage::Consumer;
use fluvial_engine::engine::Engine;
use fluvial_model::protocol::desired::JOB_MOUNTS;
use fluvial_mount::device::{self, FS_TYPE};
use fluvial_mount::serve::{self, MountContent, Slot, SlotState};
use fluvial_mount::wire::PodVolume;
use fluvial_mount::write::spec::StagingSpec;
use fluvial_mount::{lock_file, placeholder};
use fluvial_stores::access::mount_table::MountLine;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_seqpacket::{UnixSeqpacket, UnixSeqpacketListener};
use tokio_util::sync::CancellationToken;

pub use self::launcher::MountLauncher;

/// The directory, within the data directory, in which writable mounts stage files. Each mount has a subdirectory.
const STAGING: &str = "staging";
/// The name of the socket for mount processes, in the data directory.
const SOCKET: &str = "mounts.sock";
/// How long a live process may take to reconnect to a restarted agent before a problem is reported.
const RECONNECT_GRACE: Duration = Duration::from_secs(2);
/// Interval between liveness checks.
const LIVENESS_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Timeout for a process's hello message.
const HELLO: Duration = Duration::from_secs(20);
/// Initial restart backoff.
const INITIAL_BACKOFF: Duration = Duration::from_millis(100);
/// Maximum restart backoff.
const MAX_BACKOFF: Duration = Duration::from_secs(10);
/// Unmount timeout.
const UNMOUNT_TIMEOUT: Duration = Duration::from_secs(15);

/// The desired state of a mount.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DesiredMount {
    /// The mount's stable id.
    pub id: String,
    /// The dataset's uid.
    pub uid: String,
    /// The source name shown in mount tables.
    pub source: String,
    /// The mount point.
    pub directory: PathBuf,
    /// What the mount exposes: a version, or write targets.
    pub content: MountContent,
    /// Whether the mount needs a [`placeholder`]. Those of pods and jobs do not: they are used through bind mounts,
    /// which never show the bare directory.
    pub has_placeholder: bool,
    /// The consumer to which reads through the mount are attributed.
    pub consumer: Consumer,
    /// Set if the mount is a volume for pods.
    pub volume: Option<PodVolume>,
    /// The only user whom the kernel lets in, if it does not let in all.
    pub only_for: Option<Owner>,
}

/// A mount's status, for reports.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MountState {
    /// The status of the mount's process.
    pub slot: SlotState,
    /// Why the mount's process does not run.
    pub problem: Option<String>,
}

/// The request to stop writing (a *hold*) that each writable volume has confirmed, if any. The key is the id of the
/// dataset's cache; a dataset has at most one writable volume on a machine.
pub type VolumeHolds = BTreeMap<String, Option<String>>;

/// The latest failed read of each volume that has one, by the dataset's cache id and the mount's id.
pub type FailedReads = BTreeMap<(String, String), fluvial_base::cache::FailedRead>;

struct Entry {
    slot: Arc<Slot>,
    state: watch::Receiver<MountState>,
    cancel: CancellationToken,
}

struct Shared {
    data_dir: PathBuf,
    starter: MountLauncher,
    engine: Arc<dyn Engine>,
    staging_bytes: u64,
    entries: Mutex<HashMap<String, Entry>>,
    /// The directory and source of each mount that may have a placeholder, by id.
    placeholders: Mutex<HashMap<String, (PathBuf, String)>>,
    tasks: Mutex<JoinSet<()>>,
    /// Set by [`Mounts::unmount_all`]. Mounts that are requested afterwards are not created, and get this status.
    closed: OnceLock<watch::Sender<MountState>>,
}

/// The mount manager. Clones share state.
#[derive(Clone)]
pub struct Mounts {
    shared: Arc<Shared>,
}

impl std::fmt::Debug for Mounts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Mounts").field("mounts", &self.entries().keys().collect::<Vec<_>>()).finish()
    }
}

/// Errors from managing mounts.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("listen at {socket}")]
    Listen {
        socket: String,
        #[source]
        source: io::Error,
    },
    #[error("inspect {directory}")]
    Directory {
        directory: String,
        #[source]
        source: io::Error,
    },
    #[error("change the placeholder mount of {directory}")]
    Placeholder {
        directory: String,
        #[source]
        source: io::Error,
    },
    #[error("unmount {directory}: it is still mounted")]
    StillMounted { directory: String },
}

/// Returns a short path to the mount socket via `/proc/self/fd`, avoiding the 107-byte limit on socket paths. The path
/// is valid only while the returned directory handle stays open.
pub fn socket_in(data_dir: &Path) -> io::Result<(std::fs::File, PathBuf)> {
    use std::os::fd::AsRawFd;
    let directory = std::fs::File::open(data_dir)?;
    let path = PathBuf::from(format!("/proc/self/fd/{}/{SOCKET}", directory.as_raw_fd()));
    Ok((directory, path))
}

impl Mounts {
    /// Listens for mount processes, which are started with `starter`. A writable mount stages at most `staging_bytes`.
    pub fn open(
        data_dir: &Path,
        starter: MountLauncher,
        engine: Arc<dyn Engine>,
        staging_bytes: u64,
    ) -> Result<(Self, UnixSeqpacketListener), Error> {
        let failed = |source| Error::Listen { socket: data_dir.join(SOCKET).display().to_string(), source };
        match std::fs::remove_file(data_dir.join(SOCKET)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(failed(error)),
            _ => {}
        }
        lock_file::remove_stale(data_dir);
        if let Err(error) = starter.link_tokens(data_dir) {
            tracing::warn!(%error, "writable mounts cannot reach the tokens of this agent's cloud identity");
        }
        let (_directory, path) = socket_in(data_dir).map_err(failed)?;
        let listener = UnixSeqpacketListener::bind(path).map_err(failed)?;
        let shared = Shared {
            data_dir: data_dir.to_owned(),
            starter,
            engine,
            staging_bytes,
            entries: Mutex::default(),
            placeholders: Mutex::default(),
            tasks: Mutex::default(),
            closed: OnceLock::new(),
        };
        Ok((Self { shared: Arc::new(shared) }, listener))
    }

    fn entries(&self) -> MutexGuard<'_, HashMap<String, Entry>> {
        self.shared.entries.locked()
    }

    /// Serves mount processes until cancelled, and leaves them running. Sends `Unmount` to a process unless
    /// `is_assigned` returns true for its mount's id.
    pub async fn run(
        self,
        mut listener: UnixSeqpacketListener,
        is_assigned: impl Fn(&str) -> bool + Clone + Send + 'static,
        cancel: CancellationToken,
    ) {
        let mut connections = JoinSet::new();
        loop {
            tokio::select! {
                biased;
                () = cancel.cancelled() => break,
                Some(_) = connections.join_next() => {}
                accepted = listener.accept() => match accepted {
                    Ok(socket) => {
                        let mounts = self.clone();
                        let is_assigned = is_assigned.clone();
                        connections.spawn(async move { mounts.connection(socket, is_assigned).await });
                    }
                    Err(error) => {
                        tracing::warn!(%error, "a mount process could not connect");
                        tokio::time::sleep(INITIAL_BACKOFF).await;
                    }
                },
            }
        }
        connections.shutdown().await;
        let mut supervisors = std::mem::take(&mut *self.tasks());
        supervisors.shutdown().await;
    }

    /// Serves one connection from a mount process until it ends. A process whose mount is neither set up nor assigned
    /// is asked to unmount.
    async fn connection(&self, socket: UnixSeqpacket, is_assigned: impl Fn(&str) -> bool) {
        let hello = tokio::time::timeout(HELLO, serve::hello(&socket)).await;
        let Ok(Ok(hello)) = hello else { return };
        let id = hello.mount.clone();
        let pid = hello.pid;
        let slot = self.entries().get(&id).map(|entry| entry.slot.clone());
        let Some(slot) = slot else {
            // The process serves a mount that this agent has not set up yet. Its assignment may be about to arrive, or
            // be waiting for its manifest or engine, so wait before unmounting. If the mount is wanted, the process
            // keeps serving and connects again.
            tokio::time::sleep(RECONNECT_GRACE).await;
            let is_known = self.entries().contains_key(&id);
            if !is_known && !is_assigned(&id) {
                tracing::info!(mount = id, pid, "unmounting an unassigned mount");
                let _ = serve::request_unmount(&socket).await;
                // Wait until the process disconnects or sends a message.
                let _ = tokio::time::timeout(HELLO, serve::hello(&socket)).await;
            }
            return;
        };
        if let Err(error) = serve::serve(slot.clone(), self.shared.engine.clone(), socket, hello).await {
            tracing::warn!(%error, mount = id, pid, "lost the connection to a mount process");
        }
        // If the mount was removed while its process was still starting, the process may have created the placeholder
        // afterwards. Remove it.
        let is_removed = slot.has_placeholder && !self.placeholders().contains_key(&id);
        if is_removed && let Err(error) = change_placeholder(placeholder::remove, &slot.directory, &slot.source).await {
            tracing::warn!(error = &error as &dyn std::error::Error, "failed to remove a placeholder mount");
        }
    }

    fn placeholders(&self) -> MutexGuard<'_, HashMap<String, (PathBuf, String)>> {
        self.shared.placeholders.locked()
    }

    fn tasks(&self) -> MutexGuard<'_, JoinSet<()>> {
        self.shared.tasks.locked()
    }

    /// The directory in which a writable mount buffers files before it uploads them, and its size limit in bytes.
    pub fn staging(&self, id: &str) -> StagingSpec {
        StagingSpec { directory: self.shared.data_dir.join(STAGING).join(id), most_bytes: self.shared.staging_bytes }
    }

    /// Whether the dataset with this uid is mounted.
    pub fn show(&self, uid: &str) -> bool {
        self.entries().values().any(|entry| entry.slot.uid == uid)
    }

    /// What the read-only mount with this id shows now.
    pub(crate) fn shown(&self, id: &str) -> Option<MountContent> {
        self.entries().get(id)?.slot.shown()
    }

    /// Why a job's mount could not read a file, if that has happened. The mount is found by the last component of
    /// `directory`, which is unique and does not change when links are resolved.
    pub(crate) fn why_unreadable(&self, directory: &Path) -> Option<String> {
        let entries = self.entries();
        let entry = entries.values().find(|entry| entry.slot.directory.file_name() == directory.file_name())?;
        Some(entry.slot.state().borrow().unreadable.clone()).filter(|why| !why.is_empty())
    }

    /// The versions that mounts may still read.
    pub(crate) fn roots(&self) -> Vec<Root> {
        self.entries().values().flat_map(|entry| entry.slot.recent_roots()).collect()
    }

    /// Creates a mount or switches its version, and returns a watch on its status.
    pub fn set_desired(&self, desired: &DesiredMount) -> watch::Receiver<MountState> {
        let mut entries = self.entries();
        if let Some(not_mounted) = self.shared.closed.get() {
            return not_mounted.subscribe();
        }
        if let Some(entry) = entries.get(&desired.id) {
            // An existing mount is kept if it can switch to the desired content in place.
            if entry.slot.show(&desired.content) {
                return entry.state.clone();
            }
            // Switching between read-only and writable needs a new mount at the same path.
            lock_file::release(&self.shared.data_dir, &desired.id);
            entry.slot.remove_mount();
            entry.cancel.cancel();
        }

        // Register the new mount, and start a task that supervises its process.
        let blocks = self.shared.data_dir.join("blocks");
        let DesiredMount { id, uid, source, directory, content, has_placeholder, consumer, volume, only_for } =
            desired.clone();
        if has_placeholder {
            self.placeholders().insert(id.clone(), (directory.clone(), source.clone()));
        }
        let slot = Arc::new(Slot::new(id, uid, directory, source, blocks, content, consumer).used_with(
            has_placeholder,
            volume,
            only_for,
        ));
        let (sender, state) = watch::channel(MountState::default());
        let cancel = CancellationToken::new();
        let supervisor = MountSupervisor { shared: self.shared.clone(), slot: slot.clone(), state: sender };
        entries.insert(desired.id.clone(), Entry { slot, state: state.clone(), cancel: cancel.clone() });
        let mut tasks = self.tasks();
        // Reap the tasks of removed mounts.
        while tasks.try_join_next().is_some() {}
        tasks.spawn(async move {
            tokio::select! {
                () = cancel.cancelled() => {}
                () = supervisor.supervise() => {}
            }
        });
        state
    }

    /// Covers the directory with a placeholder, a stand-in mount in which file operations fail. It stays until the
    /// directory is mounted, or until [`Self::remove_mount`] is called.
    pub async fn cover(&self, id: &str, directory: &Path, source: &str) -> Result<(), Error> {
        if self.shared.closed.get().is_some() || !needs_placeholder(directory) {
            return Ok(());
        }
        self.placeholders().insert(id.to_owned(), (directory.to_owned(), source.to_owned()));
        change_placeholder(placeholder::place, directory, source).await
    }

    /// Unmounts, and leaves the directory covered by its placeholder.
    ///
    /// # Errors
    /// On timeout, or as [`Self::cover`].
    pub async fn suspend(&self, id: &str, directory: &Path, source: &str) -> Result<(), Error> {
        self.unmount(id, directory, source).await?;
        self.cover(id, directory, source).await
    }

    /// Unmounts, and returns once the directory is free. Open files stay usable.
    pub async fn remove_mount(&self, id: &str, directory: &Path, source: &str) -> Result<(), Error> {
        self.unmount(id, directory, source).await?;
        self.placeholders().remove(id);
        change_placeholder(placeholder::remove, directory, source).await
    }

    /// Stops supervising a mount, asks its process to unmount, and waits until the mount is gone. Unmounts it directly
    /// if the process does not respond.
    async fn unmount(&self, id: &str, directory: &Path, source: &str) -> Result<(), Error> {
        let entry = self.entries().remove(id);
        if let Some(entry) = entry {
            entry.slot.remove_mount();
            entry.cancel.cancel();
        }
        let deadline = tokio::time::Instant::now() + UNMOUNT_TIMEOUT;
        let force_after = tokio::time::Instant::now() + UNMOUNT_TIMEOUT / 3;
        while is_at(directory, source) {
            if tokio::time::Instant::now() > deadline {
                return Err(Error::StillMounted { directory: directory.display().to_string() });
            }
            // The mount's process is dead or does not answer, so unmount from here.
            if tokio::time::Instant::now() > force_after {
                let directory = directory.to_owned();
                let source = source.to_owned();
                let unmount = move || device::unmount_if(&directory, |line| is_mount_of(line, &source));
                let _ = fluvial_runtime::spawn_blocking(unmount).await;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        lock_file::release(&self.shared.data_dir, id);
        // Remove the staging directory only if it is empty. Otherwise it records a killed process's unfinished upload,
        // which the next process aborts.
        let _ = std::fs::remove_dir(self.staging(id).directory);
        // The mount point is not removed. If it was created for this mount, it stays as an empty directory.
        Ok(())
    }

    /// Unmounts everything, for a shutdown with full cleanup. Nothing is mounted afterwards.
    pub async fn unmount_all(&self) {
        self.shared.closed.get_or_init(watch::Sender::default);
        let mut all = self.placeholders().clone();
        for Entry { slot, .. } in self.entries().values() {
            all.insert(slot.id.clone(), (slot.directory.clone(), slot.source.clone()));
        }
        for (id, (directory, source)) in all {
            if let Err(error) = self.remove_mount(&id, &directory, &source).await {
                tracing::warn!(error = &error as &dyn std::error::Error, "failed to remove a mount");
            }
        }
    }
}

/// Runs calls of the file system in a blocking thread.
async fn in_thread<T: Send + 'static>(calls: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    let outcome = fluvial_runtime::spawn_blocking(calls).await;
    outcome.unwrap_or_else(|_| Err(io::Error::other("the program is shutting down")))
}

/// Runs `change`, which places or removes the placeholder of a directory, in a blocking thread.
async fn change_placeholder(
    change: fn(&Path, &str) -> io::Result<()>,
    directory: &Path,
    source: &str,
) -> Result<(), Error> {
    let owned_directory = directory.to_owned();
    let source = source.to_owned();
    let changed = in_thread(move || change(&owned_directory, &source)).await;
    changed.map_err(|source| Error::Placeholder { directory: directory.display().to_string(), source })
}

/// Whether a DatasetMount at this directory needs a [placeholder](DesiredMount::has_placeholder), which makes file
/// operations fail while the mount is away. All do, except those of jobs.
pub fn needs_placeholder(directory: &Path) -> bool {
    !directory.starts_with(JOB_MOUNTS)
}

/// The source name in mount tables: the dataset and the mount id.
pub fn source(dataset: &DatasetKey, mount: &str) -> String {
    format!("{}/{}@{mount}", dataset.namespace, dataset.name)
}

/// Whether a directory is a job's dataset mount point. If so, makes the root of job mounts owner-only.
pub async fn is_job_mount(directory: &str) -> Result<bool, Error> {
    if !Path::new(directory).starts_with(JOB_MOUNTS) {
        return Ok(false);
    }
    let restrict = || {
        std::fs::create_dir_all(JOB_MOUNTS)?;
        std::fs::set_permissions(JOB_MOUNTS, std::fs::Permissions::from_mode(0o700))
    };
    let outcome = in_thread(restrict).await;
    outcome.map(|()| true).map_err(|source| Error::Directory { directory: JOB_MOUNTS.to_owned(), source })
}

/// Creates a mount point's parent directories and returns its canonical path.
pub async fn resolve(directory: &Path) -> Result<PathBuf, Error> {
    let parent = directory.parent().map(Path::to_owned);
    let created = in_thread(move || parent.map_or(Ok(()), std::fs::create_dir_all)).await;
    created.map_err(|source| Error::Directory { directory: directory.display().to_string(), source })?;
    resolve_existing(directory).await
}

/// Like [`resolve`], but creates nothing. A path whose parent is gone is returned as it is.
pub(crate) async fn resolve_existing(directory: &Path) -> Result<PathBuf, Error> {
    let owned = directory.to_owned();
    match in_thread(move || device::mount_point(&owned)).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(directory.to_owned()),
        resolved => resolved.map_err(|source| Error::Directory { directory: directory.display().to_string(), source }),
    }
}

/// Whether `source` is mounted at `directory`. False if the mount table is unreadable.
fn is_at(directory: &Path, source: &str) -> bool {
    let line = device::mounted_at(directory).ok().flatten();
    line.is_some_and(|line| is_mount_of(&line, source))
}

fn is_mount_of(line: &MountLine, source: &str) -> bool {
    line.fs_type == FS_TYPE && line.source == source
}

/// Supervises one mount's process.
struct MountSupervisor {
    shared: Arc<Shared>,
    slot: Arc<Slot>,
    state: watch::Sender<MountState>,
}

impl MountSupervisor {
    /// Keeps the mount served: publishes the state of its process, and starts a new one with backoff whenever none
    /// runs.
    async fn supervise(self) {
        let mut slot_state = self.slot.state();
        let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF);
        loop {
            self.await_reconnect(&mut slot_state).await;
            let current_state = slot_state.borrow_and_update().clone();
            // While a process is connected, only publish its state changes.
            if let Some(process) = current_state.process {
                if current_state.serving {
                    backoff.reset();
                    self.replace_if_cut_off(process);
                }
                self.publish(current_state, None);
                if slot_state.changed().await.is_err() {
                    return;
                }
                continue;
            }

            // No process runs, so start one, and back off after it has ended.
            let mut has_served = false;
            let outcome = self.attempt(&mut slot_state, &mut has_served).await;
            // A process connects before it opens its sources and mounts, so connecting is no sign of success.
            if has_served {
                backoff.reset();
            }
            let problem = outcome.err().map(|error| error.to_string());
            self.publish(slot_state.borrow().clone(), problem);
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }

    /// Kills a mount process that has lost its network and so cannot reach its bucket. It does so only once the agent
    /// holds the FUSE device, with which a successor can take over.
    fn replace_if_cut_off(&self, process: u32) {
        if self.slot.has_device() && self.shared.starter.has_lost_network(&self.slot, process) {
            tracing::warn!(
                mount = self.slot.source,
                "restarting a writable mount that lost its network; its open files are lost"
            );
            // An error is ignored, because the process may have ended meanwhile.
            let _ = kill(Pid::from_raw(process.cast_signed()), Signal::SIGKILL);
        }
    }

    /// Waits until the mount's process is connected or dead. After an agent restart or a broken connection, a live
    /// process is not replaced, because a new one would not know its open files.
    async fn await_reconnect(&self, slot: &mut watch::Receiver<SlotState>) {
        let report_after = tokio::time::Instant::now() + RECONNECT_GRACE;
        while slot.borrow().process.is_none() {
            let problem = match lock_file::is_served(&self.shared.data_dir, &self.slot.id) {
                Ok(false) => return,
                Ok(true) => "its process is running, but has not reconnected to the agent".to_owned(),
                Err(error) => format!("cannot check whether its process is running: {error}"),
            };
            if tokio::time::Instant::now() > report_after {
                self.publish(slot.borrow().clone(), Some(problem));
            }
            let _ = tokio::time::timeout(LIVENESS_POLL_INTERVAL, slot.wait_for(|state| state.process.is_some())).await;
        }
    }

    fn publish(&self, slot: SlotState, problem: Option<String>) {
        self.state.send_if_modified(|state| std::mem::replace(state, MountState { slot, problem }) != *state);
    }

    /// Spawns a mount process and monitors it until it exits. Sets `has_served` if the process served the mount at any
    /// time.
    async fn attempt(&self, slot: &mut watch::Receiver<SlotState>, has_served: &mut bool) -> io::Result<()> {
        let slot_to_prepare = self.slot.clone();
        in_thread(move || prepare(&slot_to_prepare)).await?;
        self.slot.begin();
        let mut child = self.shared.starter.spawn(&self.shared.data_dir, &self.slot)?;
        let hello_deadline = tokio::time::sleep(HELLO);
        tokio::pin!(hello_deadline);
        let mut has_connected = false;
        loop {
            let current_state = slot.borrow_and_update().clone();
            has_connected |= current_state.process.is_some();
            *has_served |= current_state.serving;
            let problem = current_state.ended.clone().filter(|problem| !problem.is_empty());
            self.publish(current_state, problem);
            tokio::select! {
                exited = child.wait() => {
                    let status = exited?;
                    let reported_problem = slot.borrow_and_update().ended.clone().filter(|problem| !problem.is_empty());
                    return match reported_problem {
                        Some(problem) => Err(io::Error::other(problem)),
                        None if status.success() => Ok(()),
                        None => Err(io::Error::other(format!("the mount process ended: {status}"))),
                    };
                }
                changed = slot.changed() => if changed.is_err() { return Ok(()) },
                () = &mut hello_deadline, if !has_connected => {
                    child.start_kill()?;
                    child.wait().await?;
                    return Err(io::Error::new(io::ErrorKind::TimedOut, "the mount process did not send its hello message"));
                }
            }
        }
    }
}

/// Makes a mount's directory ready for a new process: deals with a dead mount or a placeholder there, or else creates
/// the directory. Fails if it holds a foreign mount or files.
fn prepare(slot: &Slot) -> io::Result<()> {
    let directory = &slot.directory;
    let directory_text = directory.display();
    match device::mounted_at(directory)? {
        Some(mount) if is_mount_of(&mount, &slot.source) => {
            // The process died. If the agent holds the FUSE device, the next process takes over. Otherwise the dead
            // mount must be removed.
            if slot.has_device() {
                return Ok(());
            }
            device::unmount_if(directory, |topmost_mount| *topmost_mount == mount)?;
            if slot.has_placeholder {
                placeholder::place(directory, &slot.source)?;
            }
        }
        Some(mount) if placeholder::is_placeholder(&mount) => {
            slot.drop_device();
            placeholder::take_over(directory, &slot.source)?;
        }
        Some(mount) => {
            let message = format!("{directory_text} is already a mount of {} ({})", mount.source, mount.fs_type);
            return Err(io::Error::new(io::ErrorKind::AlreadyExists, message));
        }
        None => slot.drop_device(),
    }

    // A placeholder can be mounted over. A bare directory must exist and be empty.
    if device::mounted_at(directory)?.as_ref().is_some_and(placeholder::is_placeholder) {
        return Ok(());
    }
    std::fs::create_dir_all(directory)
        .map_err(|error| io::Error::new(error.kind(), format!("make directory {directory_text}: {error}")))?;
    if std::fs::read_dir(directory)?.next().is_some() {
        let message = format!("{directory_text} is not empty: its contents would be hidden; move them elsewhere");
        return Err(io::Error::new(io::ErrorKind::DirectoryNotEmpty, message));
    }
    Ok(())
}
