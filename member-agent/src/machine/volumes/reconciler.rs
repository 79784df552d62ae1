//! The task that keeps one staged volume mounted at the version that is assigned to the cluster's cache.

use std::sync::Arc;
use std::time::Duration;

use fluvial_base::reporting::causes::chain;
use fluvial_base::usage::Consumer;
use fluvial_mount::serve::MountContent;
use fluvial_mount::tree::ShownVersion;
use fluvial_mount::wire::PodVolume;
use tokio::sync::watch;

use super::backing::Backing;
use super::{RETRY_DELAY, Shared, Staged, Volume, VolumeStatus, Volumes};
use crate::machine::engines::Attachment;
use crate::machine::mounts::{DesiredMount, MountState};
use crate::state::{blocks, locate};

impl Volumes {
    /// Spawns a task that keeps the volume at the cache's assigned version.
    pub(super) fn follow(&self, volume: Volume) -> watch::Receiver<VolumeStatus> {
        // List a writable volume before its task starts, so that a request to stop writing waits for its confirmation.
        if volume.writable {
            self.shared.holds.send_modify(|holds| drop(holds.insert(volume.dataset.cache_id(), None)));
        }
        let (sender, volume_status) = watch::channel(VolumeStatus::default());
        let cancel = self.shared.cancel.child_token();
        let follower = VolumeReconciler { shared: self.shared.clone(), volume: volume.clone(), volume_status: sender };
        let ended = cancel.clone();
        let staged = Staged {
            volume,
            volume_status: volume_status.clone(),
            lease: Arc::default(),
            _following: cancel.drop_guard(),
        };
        self.shared.staged().insert(staged.volume.directory.clone(), staged);
        self.shared.changed.send_replace(());
        self.shared.tasks.spawn(async move { ended.run_until_cancelled(follower.run()).await });
        volume_status
    }
}

/// Reconciles one volume.
struct VolumeReconciler {
    shared: Arc<Shared>,
    volume: Volume,
    volume_status: watch::Sender<VolumeStatus>,
}

/// A mount's content and status.
type MountView = Option<(MountContent, watch::Receiver<MountState>)>;

impl VolumeReconciler {
    /// Updates the mount whenever the ledger or the engine changes, and again after a failure. In between, it publishes
    /// the mount's state.
    async fn run(self) {
        let mut ledger_changes = self.shared.ledger.changes();
        let mut view = None;
        let Volume { dataset, backing, .. } = &self.volume;
        let mut engine = (*backing != Backing::Native).then(|| self.shared.engines.attach(&dataset.uid));
        loop {
            ledger_changes.borrow_and_update();
            let retry_delay = match self.update(&mut view, engine.as_mut()).await {
                Ok(()) => None,
                Err(problem) => {
                    tracing::warn!(dataset = self.volume.dataset(), "a volume is waiting: {problem}");
                    self.volume_status.send_modify(|state| state.problem = problem);
                    Some(RETRY_DELAY)
                }
            };
            loop {
                tokio::select! {
                    _ = ledger_changes.changed() => break,
                    () = after(retry_delay) => break,
                    Some(Ok(())) = async { Some(engine.as_mut()?.state.changed().await) } => break,
                    mount_state = next_change(&mut view) => self.publish(mount_state),
                }
            }
        }
    }

    /// Makes the mount show what the volume should: its external engine, its pinned version, the writable sources, or
    /// the cache's assigned version.
    ///
    /// If there is nothing new to show, as for an unassigned dataset, the mount is left as it is.
    async fn update(&self, view: &mut MountView, engine: Option<&mut Attachment>) -> Result<(), String> {
        let Volume { dataset, mount, directory, writable, backing, pin, .. } = &self.volume;
        // A volume that an external engine serves directly follows that engine's state.
        let serving = engine.map(|engine| engine.state.borrow_and_update().serving.clone());
        match (backing, serving) {
            (Backing::Forwarded | Backing::Socket, Some(Err(problem))) => {
                *view = None;
                self.volume_status.send_replace(VolumeStatus { mounted: false, problem });
                return Ok(());
            }
            (Backing::Socket, _) => {
                let _staged = self.keep_staged().await;
                self.shared.engines.bind_socket(&dataset.uid, directory).map_err(|error| chain(&error))?;
                self.volume_status.send_replace(VolumeStatus { mounted: true, problem: String::new() });
                return Ok(());
            }
            (Backing::Forwarded, Some(Ok(serving))) => {
                let targets = vec![serving.write_target(!writable)];
                let staging = self.shared.mounts.staging(mount);
                return self.apply(view, MountContent::WriteTargets { targets, staging, for_all: true }).await;
            }
            _ => {}
        }

        // A pinned volume stays at its version.
        let cache_assignment = self.shared.cache_work(dataset);
        let owner = cache_assignment.as_ref().and_then(|(work, _)| work.owner);
        let content_of_version = |root| MountContent::Version(ShownVersion { root, top_mode: None, owner });
        if let Some(pin) = pin {
            return self.apply(view, content_of_version(pin.root)).await;
        }

        // A writable volume shows the sources, if it may use their cloud identities. Any other volume shows the current
        // version.
        let Some((work, secrets)) = cache_assignment else { return Ok(()) };
        let may_use_identities = work
            .write_targets
            .iter()
            .all(|target| target.identity_refusal(target.mount_access(&work.read_only_paths)).is_none());
        let content = if *writable && may_use_identities && !work.write_targets.is_empty() {
            if Backing::of(&work, true) == Backing::Forwarded {
                // An external engine now serves the dataset. Leave the mount as it is, so that running pods keep
                // writing to the sources.
                return Ok(());
            }
            if secrets.are_lost() {
                return Err("the node waits for the cluster's agent to send the dataset's keys again".to_owned());
            }
            let mut targets = locate::write_targets(&work.write_targets, &work.read_only_paths, &secrets)
                .map_err(|error| chain(&error))?;
            targets.iter_mut().for_each(|target| target.hold.clone_from(&work.hold));
            // The mount is open to all users, because only the pods that may use the PVC can reach it.
            MountContent::WriteTargets { targets, staging: self.shared.mounts.staging(mount), for_all: true }
        } else if work.only_pinned {
            return Ok(());
        } else {
            content_of_version(work.root.parse().map_err(|error| chain(&error))?)
        };
        self.apply(view, content).await
    }

    /// Makes the volume's mount show `content`, unless it already does. The manifest of a version is pulled first.
    async fn apply(&self, view: &mut MountView, content: MountContent) -> Result<(), String> {
        let Volume { dataset, mount, .. } = &self.volume;
        if view.as_ref().is_some_and(|(now, _)| *now == content) {
            return Ok(());
        }
        if let MountContent::Version(ShownVersion { root, .. }) = content {
            blocks::pull(&self.shared.link, &self.shared.blocks, root).await.map_err(|error| chain(&error))?;
        }
        let _staged = self.keep_staged().await;
        let mut state = self.shared.mounts.set_desired(&DesiredMount {
            id: mount.clone(),
            uid: dataset.uid.clone(),
            source: self.volume.source(),
            directory: self.volume.directory.clone(),
            content: content.clone(),
            has_placeholder: false,
            only_for: None,
            consumer: Consumer::new(dataset, ""),
            volume: Some(PodVolume { fs_group: self.volume.fs_group }),
        });
        state.mark_changed();
        *view = Some((content, state));
        Ok(())
    }

    /// Blocks unstaging while the guard is held, so that this task does not mount again what unstaging removes. If the
    /// volume has been unstaged already, this task is cancelled, and the call never returns.
    async fn keep_staged(&self) -> tokio::sync::MutexGuard<'_, ()> {
        let guard = self.shared.staging_lock.lock().await;
        if !self.shared.has_mount(&self.volume.mount) {
            drop(guard);
            return std::future::pending().await;
        }
        guard
    }

    /// Publishes the mount's state to its watchers: the latest failed read, whether pods have written, the confirmed
    /// hold (request to stop writing), and the volume's status.
    fn publish(&self, state: MountState) {
        self.shared.failed_reads.send_if_modified(|failed_reads| {
            let previous_failure = match state.slot.failed_read.clone() {
                Some(failure) => failed_reads.insert(self.volume.failure_key(), failure),
                None => failed_reads.remove(&self.volume.failure_key()),
            };
            previous_failure != state.slot.failed_read
        });
        let written = state.slot.written;
        if self.volume.writable && !written.is_empty() {
            self.shared.written.send_if_modified(|written_by_cache| {
                let previously_written = written_by_cache.insert(self.volume.dataset.cache_id(), written.clone());
                previously_written.as_ref() != Some(&written)
            });
        }
        self.shared.holds.send_if_modified(|holds| {
            if !self.volume.writable {
                return false;
            }
            let Some(confirmed_hold) = holds.get_mut(&self.volume.dataset.cache_id()) else { return false };
            let previous_hold = std::mem::replace(confirmed_hold, state.slot.held.clone());
            previous_hold != state.slot.held
        });
        let new_status = VolumeStatus { mounted: state.slot.serving, problem: state.problem.unwrap_or_default() };
        self.volume_status.send_if_modified(|status| std::mem::replace(status, new_status) != *status);
    }
}

/// Sleeps for `pause`, or forever if it is `None`.
async fn after(pause: Option<Duration>) {
    match pause {
        Some(pause) => tokio::time::sleep(pause).await,
        None => std::future::pending().await,
    }
}

/// Waits for the mount's next status change.
async fn next_change(view: &mut MountView) -> MountState {
    if let Some((_, state)) = view
        && state.changed().await.is_ok()
    {
        return state.borrow_and_update().clone();
    }
    // There is no mount yet, or it was removed, so no change will come.
    std::future::pending().await
}
