//! What the agent keeps for one mount, across its processes.

use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard};

use fluvial_base::cache::FailedRead;
use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::manifest::hash::Root;
use fluvial_base::owner::Owner;
use fluvial_base::usage::Consumer;
use tokio::sync::watch;
use tokio::time::Instant;

use super::early::EarlySources;
use super::messages::Hello;
use crate::fs::Mode;
use crate::tree::ShownVersion;
use crate::wire::{self, FromMount, NumberedVersion, PodVolume, Received};
use crate::write::spec::{StagingSpec, WriteTargetSpec};

/// What a mount exposes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MountContent {
    /// A version of the dataset, read-only.
    Version(ShownVersion),
    /// The dataset's sources, read-only, until its first version exists.
    Early(EarlySources),
    /// The dataset's sources, or an engine's mount.
    WriteTargets {
        /// The directories or buckets that receive the mount's writes.
        targets: Vec<WriteTargetSpec>,
        /// Where written files are kept on local disk until they are uploaded to a bucket.
        staging: StagingSpec,
        /// Skips permission checks for every user who can reach the mount.
        for_all: bool,
    },
}

/// The agent's state for one mount, which persists across its processes.
pub struct Slot {
    /// The mount id.
    pub id: String,
    /// The dataset's uid.
    pub uid: String,
    /// The mount point.
    pub directory: PathBuf,
    /// The source that the mount table shows for this mount.
    pub source: String,
    /// The directory of the manifest blocks.
    pub blocks: PathBuf,
    /// Whether the mount has a [placeholder](crate::placeholder) beneath it.
    pub has_placeholder: bool,
    pub(super) only_for: Option<Owner>,
    pub(super) consumer: Consumer,
    pub(super) volume: Option<PodVolume>,
    /// The versions served so far; the last is current. Empty for a writable mount, and before the first version.
    pub(super) versions: watch::Sender<Vec<NumberedVersion>>,
    /// The sources of a mount that has begun without a version. They stay for the files that were opened then.
    early: Mutex<Option<EarlySources>>,
    /// Where a writable mount writes.
    pub(super) targets: watch::Sender<Vec<WriteTargetSpec>>,
    /// For a writable mount: where files are staged, and whether all users may write.
    pub(super) writes: Option<WriteSettings>,
    /// Whether an unmount was requested.
    pub(super) unwanted: watch::Sender<bool>,
    /// The mount's status.
    pub(super) state: watch::Sender<SlotState>,
    /// The state that a new mount process needs to take over the mount.
    takeover: Mutex<TakeoverState>,
}

/// The settings of a writable mount that stay the same when its write targets change.
#[derive(Debug)]
pub(super) struct WriteSettings {
    pub(super) staging: StagingSpec,
    /// Whether permission checks are skipped for all users.
    pub(super) for_all: bool,
}

/// The state that a successor needs to take over a mount.
#[derive(Default)]
pub(super) struct TakeoverState {
    /// The open-file table.
    pub(super) table: Option<OwnedFd>,
    /// The FUSE device and its INIT request.
    pub(super) device: Option<(OwnedFd, Vec<u8>)>,
    /// The number of the version that a replaced process showed. It was not told of later ones.
    pub(super) last_shown: Option<u32>,
}

/// A mount's status.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SlotState {
    /// The pid of the connected mount process.
    pub process: Option<u32>,
    /// Whether FUSE requests are being served.
    pub serving: bool,
    /// Why a process with another protocol number has not been replaced yet. Empty otherwise.
    pub awaits_replacement: String,
    /// How complete files are read.
    pub mode: Option<Mode>,
    /// A token that changes whenever data may have been written.
    pub written: String,
    /// The first file that could not be read from the dataset's sources, and the reason.
    pub unreadable: String,
    /// A read that has failed recently or is waiting. A failure is forgotten at `failure_expires`.
    pub failed_read: Option<FailedRead>,
    pub failure_expires: Option<Instant>,
    /// The id of the last pause of writes (a hold) that the mount process has confirmed.
    pub held: Option<String>,
    /// Set once the mount is gone or has failed: the error message, or empty after a clean unmount.
    pub ended: Option<String>,
}

impl Slot {
    /// A mount that no process serves yet.
    pub fn new(
        id: String,
        uid: String,
        directory: PathBuf,
        source: String,
        blocks: PathBuf,
        content: MountContent,
        consumer: Consumer,
    ) -> Self {
        let mut early = None;
        let (versions, targets, writes) = match content {
            MountContent::Early(sources) => {
                early = Some(sources);
                (Vec::new(), Vec::new(), None)
            }
            MountContent::Version(shown) => (vec![NumberedVersion { number: 1, shown }], Vec::new(), None),
            MountContent::WriteTargets { targets, staging, for_all } => {
                (Vec::new(), targets, Some(WriteSettings { staging, for_all }))
            }
        };
        Self {
            id,
            uid,
            directory,
            source,
            blocks,
            has_placeholder: false,
            only_for: None,
            consumer,
            volume: None,
            versions: watch::Sender::new(versions),
            early: Mutex::new(early),
            targets: watch::Sender::new(targets),
            writes,
            unwanted: watch::Sender::new(false),
            state: watch::Sender::new(SlotState::default()),
            takeover: Mutex::default(),
        }
    }

    /// Sets how the mount is used. It is a volume of pods if `volume` is set, and the kernel lets in only one user if
    /// `only_for` is.
    #[must_use]
    pub fn used_with(self, has_placeholder: bool, volume: Option<PodVolume>, only_for: Option<Owner>) -> Self {
        Self { has_placeholder, only_for, volume, ..self }
    }

    /// Whether the mount process needs network access, because it writes to a bucket.
    pub fn needs_network(&self) -> bool {
        self.targets.borrow().iter().any(|target| !target.uri.starts_with("file://"))
    }

    /// Whether the mount is writable.
    pub fn is_writable(&self) -> bool {
        self.writes.is_some()
    }

    /// Switches to another version or other write targets. Returns false if that would change who may write.
    pub fn show(&self, content: &MountContent) -> bool {
        match (&self.writes, content) {
            (None, MountContent::Version(shown)) => self.show_version(*shown),
            (None, MountContent::Early(sources)) => *self.early.locked() = Some(sources.clone()),
            (Some(writes), MountContent::WriteTargets { targets, for_all, .. }) if writes.for_all == *for_all => {
                self.targets.send_if_modified(|known| {
                    let changed = known != targets;
                    known.clone_from(targets);
                    changed
                });
            }
            _ => return false,
        }
        true
    }

    /// Makes `shown` the current version under the next number, unless it is current already.
    fn show_version(&self, shown: ShownVersion) {
        self.versions.send_if_modified(|versions| {
            let last = versions.last().copied();
            let is_new = last.is_none_or(|last| last.shown != shown);
            if is_new {
                versions.push(NumberedVersion { number: last.map_or(1, |last| last.number + 1), shown });
            }
            is_new
        });
    }

    /// The root hashes of the current version and of the most recent earlier versions, to which open files and
    /// directories may still belong.
    pub fn recent_roots(&self) -> Vec<Root> {
        wire::newest(&self.versions.borrow()).iter().map(|version| version.shown.root).collect()
    }

    /// What a read-only mount shows now.
    pub fn shown(&self) -> Option<MountContent> {
        self.versions.borrow().last().map(|version| MountContent::Version(version.shown))
    }

    pub(super) fn early_sources(&self) -> Option<EarlySources> {
        self.early.locked().clone()
    }

    /// Requests an unmount.
    pub fn remove_mount(&self) {
        self.unwanted.send_replace(true);
    }

    /// Watches the mount's status.
    pub fn state(&self) -> watch::Receiver<SlotState> {
        self.state.subscribe()
    }

    /// Clears the record of how the last mount process ended. Call this before starting another process.
    pub fn begin(&self) {
        self.state.send_modify(|state| {
            let mode = state.mode.take();
            let written = std::mem::take(&mut state.written);
            *state = SlotState { mode, written, ..SlotState::default() };
        });
    }

    /// Records that a process has connected.
    pub(super) fn attach(&self, hello: &Hello, serving: bool) {
        // A reconnecting process may know versions that this restarted agent does not. Preserve their numbers.
        self.versions.send_if_modified(|versions| merge_versions(versions, &hello.versions));
        self.state.send_modify(|state| {
            state.process = Some(hello.pid);
            state.serving = serving;
            state.ended = None;
        });
    }

    /// Records that the process `pid` has disconnected.
    pub(super) fn detach(&self, pid: u32) {
        self.state.send_modify(|state| {
            if state.process == Some(pid) {
                state.process = None;
                state.serving = false;
                state.awaits_replacement.clear();
            }
        });
    }

    /// Records what a process says about itself, and returns `None`. Any other message is returned to the caller.
    pub(super) fn record(&self, Received { message, file }: Received<FromMount>) -> Option<FromMount> {
        match message {
            FromMount::OpenFiles => self.takeover().table = file,
            FromMount::Serving { init } => {
                self.takeover().device = file.map(|file| (file, init));
                self.state.send_modify(|state| state.serving = true);
            }
            FromMount::Mode(mode) => self.state.send_modify(|state| state.mode = Some(mode)),
            FromMount::Written => self.state.send_modify(|state| state.written = change_token()),
            FromMount::Held(hold) => self.state.send_modify(|state| state.held = Some(hold)),
            FromMount::Ended { problem } => {
                self.drop_device();
                self.state.send_modify(|state| (state.serving, state.ended) = (false, Some(problem)));
            }
            other => return Some(other),
        }
        None
    }

    pub(super) fn takeover(&self) -> MutexGuard<'_, TakeoverState> {
        self.takeover.locked()
    }

    /// Drops the takeover state, so the mount can no longer be taken over.
    pub fn drop_device(&self) {
        *self.takeover() = TakeoverState::default();
    }

    /// Whether the agent holds the FUSE device and other state that a new process needs to take over the mount.
    pub fn has_device(&self) -> bool {
        self.can_take_over(&self.takeover())
    }

    /// Whether takeover is possible. Writable mounts need no open-file table: their handles die with the process.
    pub(super) fn can_take_over(&self, takeover: &TakeoverState) -> bool {
        takeover.device.is_some() && (takeover.table.is_some() || self.is_writable())
    }
}

/// A change token derived from the current time.
pub(super) fn change_token() -> String {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    format!("{:x}", since.as_nanos())
}

/// Adopts the versions `known` to a reconnecting process, so that its inode numbers stay valid, and appends the agent's
/// current version if it differs. Returns whether `versions` changed.
pub(super) fn merge_versions(versions: &mut Vec<NumberedVersion>, known: &[NumberedVersion]) -> bool {
    if known.is_empty() || versions.starts_with(known) {
        return false;
    }
    let current = versions.last().copied();
    let mut merged = known.to_vec();
    merged.sort_by_key(|version| version.number);
    if let (Some(current), Some(last)) = (current, merged.last().copied())
        && last.shown != current.shown
    {
        merged.push(NumberedVersion { number: last.number + 1, ..current });
    }
    *versions = merged;
    true
}
