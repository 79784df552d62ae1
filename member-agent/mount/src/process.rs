//! The mount process's lifecycle: connect to the agent, mount or take over, serve, and exit cleanly.
//!
//! It exits when the mount is gone: on the agent's request, after an external unmount, or when no file is open and the
//! agent has been absent for [`ORPHAN_TIMEOUT`], unless it is a volume of pods.

mod error;
mod takeover;

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use fluvial_base::compatibility::{self, PROTOCOL};
use fluvial_base::reporting::causes::chain;
use fluvial_transfer::records::blocks::BlockStore;
use fuser::Notifier;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_seqpacket::UnixSeqpacket;

pub use self::error::ProcessError;
use self::takeover::{
    InheritedDevice, MountParams, RunningSession, Served, begin_read_only, begin_writable, receive_open_files,
};
use crate::client::Client;
use crate::client::objects::RemoteObjects;
use crate::device::{self, Access, Device};
use crate::fs::Mode;
use crate::fs::probe::Probe;
use crate::invalidation::Switch;
use crate::lock_file::MountLock;
use crate::tree::{Nodes, Tree, Versions};
use crate::usage::{Counter, Spool};
use crate::wire::{self, FromAgent, FromMount, NumberedVersion, Received};
use crate::write::debounce::WriteNotifier;
use crate::write::spec::{self, Opener, StagingSpec, WriteTargetSpec};
use crate::write::targets::WriteTargets;

/// How long a mount stays up when it has neither an agent nor open files.
pub const ORPHAN_TIMEOUT: Duration = Duration::from_secs(60);
/// How long to keep trying to connect to the agent.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval for releasing closed files, and for reporting direct opens to the agent.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// The interval between usage reports to the agent.
const USAGE_INTERVAL: Duration = Duration::from_secs(1);
/// Delay between attempts to open the write targets of a cutover.
const REOPEN_INTERVAL: Duration = Duration::from_secs(2);
/// Delay between connection attempts.
const RECONNECT_PAUSE: Duration = Duration::from_millis(200);

/// A process that serves a mount.
struct Process {
    socket_path: PathBuf,
    mount: String,
    directory: PathBuf,
    /// The mount's device number, which distinguishes this mount from its placeholder and from a later mount at the
    /// same directory.
    device_number: Option<String>,
    /// Whether the process has unmounted, and now serves only the files that are still open.
    unmounted: bool,
    /// Whether the agent of the latest connection knows the mount.
    is_assigned: bool,
    spool: Arc<Spool>,
    has_placeholder: bool,
    /// Whether the mount is a volume of pods. The kubelet does not request a volume again while pods use it, so the
    /// mount must survive any outage of the agent.
    is_volume: bool,
    /// Whether the kernel may still cache names from a previous process: from a takeover until the next version switch.
    has_inherited_names: bool,
    nodes: Nodes,
    versions: Arc<Versions>,
    numbered: Vec<NumberedVersion>,
    client: Arc<Client>,
    device: Arc<Device>,
    notifier: Notifier,
    served: Served,
}

/// A list of write targets being received from the agent.
#[derive(Default)]
struct PendingWriteTargets {
    count: usize,
    specs: Vec<WriteTargetSpec>,
}

impl Served {
    fn usage(&self) -> &Arc<Counter> {
        match self {
            Self::Versions(probe) => probe.usage(),
            Self::WriteTargets(probe, ..) => probe.usage(),
        }
    }

    fn mode(&self) -> Mode {
        match self {
            Self::Versions(probe) => probe.mode(),
            Self::WriteTargets(..) => Mode::ReadWrite,
        }
    }

    fn open_files(&self) -> usize {
        match self {
            Self::Versions(probe) => probe.open_files(),
            Self::WriteTargets(probe, ..) => probe.open_files(),
        }
    }
}

/// Runs the process for `mount` until it is unmounted. `socket` is the agent's socket, in its data directory.
pub fn run(socket: PathBuf, mount: String) -> BoxFuture<'static, Result<(), ProcessError>> {
    async move {
        let data_dir = socket.parent().unwrap_or(Path::new("."));
        // Lock the mount before connecting, so that two processes never serve it.
        let lock_result = MountLock::take(data_dir, &mount).await;
        let mount_lock = lock_result.map_err(|source| ProcessError::MountLock { mount: mount.clone(), source })?;
        let is_serving = false;
        let known_versions = &[];
        let connected = connect(&socket, &mount, is_serving, known_versions).await;
        let connection =
            connected.map_err(|source| ProcessError::Agent { socket: socket.display().to_string(), source })?;
        let Received { message, file } = receive_welcome(&connection).await?;
        let FromAgent::Welcome {
            protocol: _,
            directory,
            source,
            blocks,
            versions: numbered,
            init,
            targets,
            for_all,
            has_placeholder,
            consumer,
            volume,
            only_for,
            early,
        } = message
        else {
            return Err(ProcessError::NoWelcome);
        };
        // The agent attaches the FUSE device only if this process takes over the mount from an earlier one.
        let table =
            if file.is_some() && targets.is_none() { Some(receive_open_files(&connection).await?) } else { None };
        let nodes = Nodes::new(BlockStore::open_for_reading(&blocks).map_err(ProcessError::Blocks)?);
        let versions = Arc::new(Versions::default());
        for version in &numbered {
            versions.add(version.number, Arc::new(Tree::new(version.shown, nodes.clone())));
        }
        let client = Arc::new(Client::new(tokio::runtime::Handle::current(), versions.clone()));
        let access = match targets {
            None => Access::Read,
            Some(_) if for_all => Access::WriteForAll,
            Some(_) => Access::Write,
        };
        // Start the FUSE session: writable if the agent announced write targets, and read-only otherwise.
        let params = MountParams { directory: directory.clone(), source, access, only_for, has_placeholder };
        let has_inherited_names = file.is_some();
        let inherited = file.map(|file| InheritedDevice { file, init });
        let started = if let Some((staging, count)) = targets {
            let (targets, opener) = match open_write_targets(&connection, count, &staging, &client).await {
                Ok(opened) => opened,
                Err(error) => {
                    report_startup_failure(&connection, chain(&error)).await;
                    return Err(error);
                }
            };
            begin_writable(params, inherited, targets, opener).await
        } else {
            begin_read_only(params, inherited, table, versions.clone(), client.clone(), volume, early).await
        };
        let (RunningSession { device, notifier, end, serving }, served) = match started {
            Ok(started) => started,
            Err(error) => {
                report_startup_failure(&connection, format!("mount {}: {error}", directory.display())).await;
                return Err(ProcessError::Mount { directory: directory.display().to_string(), source: error });
            }
        };
        if let Served::WriteTargets(probe, ..) = &served {
            probe.notify_by(notifier.clone());
        }
        // The mount's device number later tells this mount from others at the same directory.
        let mount_entry = device::mounted_at(&directory).ok().flatten().filter(|line| line.fs_type == device::FS_TYPE);
        let spool = Arc::new(Spool::new(data_dir, *consumer, served.usage().clone()));
        let process = Process {
            socket_path: socket,
            mount,
            directory: directory.clone(),
            device_number: mount_entry.map(|line| line.device),
            unmounted: false,
            is_assigned: true,
            spool,
            has_placeholder,
            is_volume: volume.is_some(),
            has_inherited_names,
            nodes,
            versions,
            numbered,
            client,
            device: Arc::new(device),
            notifier,
            served,
        };
        fluvial_runtime::spawn_blocking(move || device::raise_read_ahead(&directory));
        let outcome = process.serve(connection, end, mount_lock).await;
        let _ = serving.join(); // Does not block: the session has already ended.
        outcome
    }
    .boxed()
}

/// Receives the agent's first message, and checks its protocol number before it reads the rest.
async fn receive_welcome(connection: &UnixSeqpacket) -> Result<Received<FromAgent>, ProcessError> {
    let received = wire::receive::<serde_json::Value>(connection).await;
    let Received { message, file } = received.ok().flatten().ok_or(ProcessError::NoWelcome)?;
    let welcome = message.get("Welcome").ok_or(ProcessError::NoWelcome)?;
    let protocol = welcome["protocol"].as_u64().and_then(|number| u32::try_from(number).ok()).unwrap_or_default();
    if let Some(mismatch) = compatibility::mismatch("the mount process", "the agent", protocol) {
        return Err(ProcessError::Protocol(mismatch));
    }
    Ok(Received { message: serde_json::from_value(message).map_err(|_| ProcessError::NoWelcome)?, file })
}

/// Reports a startup failure to the agent. Best effort, since the exit status shows it too.
async fn report_startup_failure(connection: &UnixSeqpacket, problem: String) {
    let _ = wire::send(connection, &FromMount::Ended { problem }, None::<&File>).await;
}

/// Receives the write target specs and opens them.
async fn open_write_targets(
    connection: &UnixSeqpacket,
    count: usize,
    staging: &StagingSpec,
    client: &Arc<Client>,
) -> Result<(WriteTargets, Opener), ProcessError> {
    let mut specs: Vec<WriteTargetSpec> = Vec::new();
    while specs.len() < count {
        match wire::receive(connection).await {
            Ok(Some(Received { message: FromAgent::WriteTarget(spec), .. })) => specs.push(spec),
            _ => return Err(ProcessError::NoWelcome),
        }
    }
    spec::open(&specs, staging, Arc::new(RemoteObjects(client.clone()))).await.map_err(ProcessError::WriteTargets)
}

/// Connects to the agent and sends the hello message. Retries until `CONNECT_TIMEOUT` has passed.
async fn connect(
    socket: &Path,
    mount: &str,
    serving: bool,
    versions: &[NumberedVersion],
) -> io::Result<Arc<UnixSeqpacket>> {
    let deadline = Instant::now() + CONNECT_TIMEOUT;
    loop {
        match UnixSeqpacket::connect(socket).await {
            Ok(connection) => {
                let mount = mount.to_owned();
                let pid = std::process::id();
                let hello =
                    FromMount::Hello { mount, pid, serving, versions: wire::newest(versions), protocol: PROTOCOL };
                wire::send(&connection, &hello, None::<&File>).await?;
                return Ok(Arc::new(connection));
            }
            Err(error) if Instant::now() >= deadline => return Err(error),
            Err(_) => tokio::time::sleep(RECONNECT_PAUSE).await,
        }
    }
}

impl Process {
    /// Serves the mount until its FUSE session ends, and reconnects whenever the connection to the agent breaks.
    async fn serve(
        mut self,
        first_connection: Arc<UnixSeqpacket>,
        mut session_end: oneshot::Receiver<io::Result<()>>,
        mount_lock: MountLock,
    ) -> Result<(), ProcessError> {
        self.client.connected(first_connection.clone());
        let mut connection = Some(first_connection);
        let mut disconnected_at = Instant::now();
        let mut tasks = JoinSet::new();
        let writes = Arc::new(Notify::new());
        match self.served.clone() {
            Served::Versions(probe) => tasks.spawn(sweep(probe)),
            // Report a write at startup, in case the previous process had unreported writes.
            Served::WriteTargets(_, write_notifier, _) => tasks.spawn(forward_writes(write_notifier, writes.clone())),
        };
        tasks.spawn(spool_usage(self.served.clone(), self.spool.clone()));
        loop {
            if let Some(socket) = connection.take() {
                self.announce(&socket).await;
                let confirm = confirm_holds(self.served.clone(), &socket);
                tokio::select! {
                    session_result = &mut session_end => return self.finish(Some(&socket), session_result).await,
                    () = self.listen(&socket) => {}
                    () = confirm => {}
                    () = report_writes(&writes, &socket) => {}
                }
                self.client.disconnected();
                disconnected_at = Instant::now();
            }
            // After an unmount, stop reconnecting if this is a user's mount (one with a placeholder), and release the
            // lock for a successor. For pods and jobs, whose bind mounts still need this process, keep reconnecting
            // unless the mount is no longer assigned.
            if self.unmounted && (self.has_placeholder || !self.is_assigned) {
                drop(mount_lock);
                self.client.abandon();
                return self.finish(None, session_end.await).await;
            }
            let is_serving = true;
            let reconnect = connect(&self.socket_path, &self.mount, is_serving, &self.numbered);
            tokio::select! {
                session_result = &mut session_end => return self.finish(None, session_result).await,
                connected = reconnect => connection = connected.ok(),
            }
            // After a reconnect, the mount counts as unassigned until the agent sends its welcome message.
            self.is_assigned &= connection.is_none();
            if connection.is_none() {
                tokio::time::sleep(RECONNECT_PAUSE).await;
            }
            let is_orphan = connection.is_none() && !self.is_volume && disconnected_at.elapsed() > ORPHAN_TIMEOUT;
            if is_orphan && self.served.open_files() == 0 {
                tracing::warn!(directory = %self.directory.display(), "no agent reconnected; unmounting");
                self.remove_mount().await;
                disconnected_at = Instant::now();
            }
        }
    }

    /// Sends the agent the read mode, and the open-file table and FUSE device that a successor needs to take over.
    async fn announce(&self, socket: &UnixSeqpacket) {
        // Errors are ignored here, because the receive loop detects a broken connection.
        let _ = wire::send(socket, &FromMount::Mode(self.served.mode()), None::<&File>).await;
        let init = self.device.init.clone();
        if let Served::Versions(probe) = &self.served {
            match probe.table() {
                Ok(table) => drop(wire::send(socket, &FromMount::OpenFiles, Some(&table)).await),
                Err(error) => tracing::warn!(%error, "no other process can take the mount over"),
            }
        }
        let _ = wire::send(socket, &FromMount::Serving { init }, Some(&self.device.file)).await;
    }

    /// Handles the agent's messages until the connection breaks.
    async fn listen(&mut self, socket: &Arc<UnixSeqpacket>) {
        let mut pending = PendingWriteTargets::default();
        let mut specs_to_retry: Option<Vec<WriteTargetSpec>> = None;
        loop {
            let received = tokio::select! {
                received = wire::receive_known::<FromAgent>(socket) => received,
                () = tokio::time::sleep(REOPEN_INTERVAL), if specs_to_retry.is_some() => {
                    specs_to_retry = self.switch_write_targets(specs_to_retry.unwrap_or_default()).await;
                    continue;
                }
            };
            let received = match received {
                Ok(Some(received)) => received,
                Ok(None) => return,
                Err(error) => {
                    tracing::warn!(%error, "lost the connection to the agent");
                    return;
                }
            };
            match self.client.answered(received) {
                Some(FromAgent::Version(version)) => self.show_version(version),
                Some(FromAgent::Welcome { protocol: PROTOCOL, versions, targets, .. }) => {
                    self.client.connected(socket.clone());
                    self.is_assigned = true;
                    versions.into_iter().for_each(|version| self.show_version(version));
                    pending = PendingWriteTargets { count: targets.map_or(0, |(_, count)| count), specs: Vec::new() };
                }
                Some(FromAgent::WriteTargets(count)) => pending = PendingWriteTargets { count, specs: Vec::new() },
                Some(FromAgent::WriteTarget(spec)) => {
                    pending.specs.push(spec);
                    if pending.specs.len() == pending.count {
                        specs_to_retry = self.switch_write_targets(std::mem::take(&mut pending).specs).await;
                    }
                }
                Some(FromAgent::Unmount) => self.remove_mount().await,
                _ => {}
            }
        }
    }

    /// Switches to new write targets. Open files keep their original ones.
    ///
    /// Returns the specs for a retry if a cutover's new targets cannot be opened: writes to the old ones would be lost.
    async fn switch_write_targets(&mut self, specs: Vec<WriteTargetSpec>) -> Option<Vec<WriteTargetSpec>> {
        let Served::WriteTargets(probe, _, opener) = &mut self.served else { return None };
        let is_cutover = probe.gate().confirmed().borrow().is_some() && opener.is_elsewhere(&specs);
        // After an engine's client is replaced, new opens must not reuse files that are still open at the old client.
        let changes_engine = opener.changes_engine(&specs);
        match opener.open(&specs, &[]).await {
            Ok(targets) if is_cutover || changes_engine => {
                let probe = probe.clone();
                fluvial_runtime::spawn_blocking(move || probe.cut_over(targets)).await.ok()?;
            }
            Ok(targets) => probe.replace(targets),
            Err(error) if is_cutover => {
                tracing::error!(error = %chain(&error), "cannot open the dataset's new source; writes wait");
                probe.gate().set_hold(spec::hold(&specs).or_else(|| probe.gate().confirmed().borrow().clone()));
                return Some(specs);
            }
            Err(error) => {
                tracing::error!(error = %chain(&error), "cannot update the mount; it keeps its previous sources")
            }
        }
        probe.gate().set_hold(spec::hold(&specs));
        None
    }

    /// Makes a version current, and invalidates what it changes in the kernel.
    fn show_version(&mut self, version: NumberedVersion) {
        if self.numbered.iter().any(|known| known.number == version.number) {
            return;
        }
        let before = self.versions.current();
        let current = Arc::new(Tree::new(version.shown, self.nodes.clone()));
        self.numbered.push(version);
        self.versions.add(version.number, current.clone());
        let (Some((_, previous)), Served::Versions(probe)) = (before, self.served.clone()) else { return };
        let notifier = self.notifier.clone();
        let mount_point = self.directory.clone();
        let has_inherited_names = std::mem::take(&mut self.has_inherited_names);
        let switch = Switch { notifier, probe, mount_point, previous, current, has_inherited_names };
        // Invalidation can block on FUSE requests to this process, so use another thread.
        fluvial_runtime::spawn_blocking(move || switch.invalidate());
    }

    async fn flush_usage(&self) {
        let spool = self.spool.clone();
        let _ = fluvial_runtime::spawn_blocking(move || spool.write()).await;
    }

    /// Lazily unmounts this process's own mount, but never another mount at the same directory.
    async fn remove_mount(&mut self) {
        // Flush usage first: an agent that is shutting down sends its last report as soon as the mount is gone.
        self.flush_usage().await;
        let directory = self.directory.clone();
        let number = self.device_number.clone();
        let unmount = move || device::unmount_if(&directory, |line| Some(&line.device) == number.as_ref());
        let unmounted = fluvial_runtime::spawn_blocking(unmount).await;
        self.unmounted = matches!(unmounted, Ok(Ok(())));
        if let Ok(Err(error)) = unmounted {
            tracing::warn!(%error, directory = %self.directory.display(), "cannot unmount");
        }
    }

    /// Handles the end of the FUSE session: saves the usage counts, notifies the agent, and returns the outcome.
    async fn finish(
        &self,
        socket: Option<&UnixSeqpacket>,
        ended: Result<io::Result<()>, oneshot::error::RecvError>,
    ) -> Result<(), ProcessError> {
        self.flush_usage().await;
        let failure = match ended {
            Ok(Ok(())) => None,
            Ok(Err(error)) => Some(error),
            Err(_) => Some(io::Error::other("the session failed")),
        };
        if let Some(socket) = socket {
            let problem = failure.as_ref().map_or_else(String::new, ToString::to_string);
            let _ = wire::send(socket, &FromMount::Ended { problem }, None::<&File>).await;
        }
        match failure {
            None => Ok(()),
            Some(source) => Err(ProcessError::Mount { directory: self.directory.display().to_string(), source }),
        }
    }
}

/// Periodically passes the usage counts to the agent, until the task is aborted.
async fn spool_usage(served: Served, spool: Arc<Spool>) {
    loop {
        tokio::time::sleep(USAGE_INTERVAL).await;
        // Count the mount as used while files are open, because this process does not see reads that use passthrough or
        // the page cache.
        let is_read = match &served {
            Served::Versions(probe) => probe.open_files() > 0,
            Served::WriteTargets(probe, ..) => probe.has_passthrough_files(),
        };
        if is_read {
            served.usage().add(0, 0);
        }
        let spool = spool.clone();
        let _ = fluvial_runtime::spawn_blocking(move || spool.write_if_collected()).await;
    }
}

/// Periodically releases closed files, until aborted.
async fn sweep(probe: Probe) {
    loop {
        // An agent that is slow to take a report must not delay the next sweep.
        let _ = tokio::join!(tokio::time::sleep(SWEEP_INTERVAL), tokio::time::timeout(SWEEP_INTERVAL, probe.sweep()));
    }
}

/// Signals `written` once at the start and then after each debounced batch of writes, until the task is aborted.
async fn forward_writes(write_notifier: Arc<WriteNotifier>, written: Arc<Notify>) {
    loop {
        written.notify_one();
        write_notifier.next().await;
    }
}

/// Notifies the agent each time a pause of writes that it requested (a hold) has taken effect, until sending fails.
async fn confirm_holds(served: Served, socket: &UnixSeqpacket) {
    let Served::WriteTargets(probe, ..) = served else { return std::future::pending().await };
    let mut confirmed = probe.gate().confirmed();
    confirmed.mark_changed();
    while confirmed.changed().await.is_ok() {
        let hold = confirmed.borrow_and_update().clone();
        if let Some(hold) = hold
            && wire::send(socket, &FromMount::Held(hold), None::<&File>).await.is_err()
        {
            return;
        }
    }
}

/// Notifies the agent of writes until sending fails.
async fn report_writes(written: &Notify, socket: &UnixSeqpacket) {
    loop {
        written.notified().await;
        if let Err(error) = wire::send(socket, &FromMount::Written, None::<&File>).await {
            tracing::debug!(%error, "the writes will be reported to the next agent");
            written.notify_one();
            return;
        }
    }
}
