//! Mount work: maintains local mounts and forwards the status of other nodes' mounts.

use std::path::{Path, PathBuf};

use fluvial_base::manifest::DIRECTORY_MODE;
use fluvial_base::owner::Owner;
use fluvial_base::reporting::problem::Problem;
use fluvial_base::reporting::reason::Reason;
use fluvial_base::usage::Consumer;
use fluvial_model::protocol::desired::{JOB_MOUNTS, MountWork};
use fluvial_model::protocol::report::{MountReport, Report};
use fluvial_mount::device;
use fluvial_mount::files::EarlyTop;
use fluvial_mount::serve::{EarlySources, MountContent};
use fluvial_mount::tree::ShownVersion;

use super::early_mount;
use crate::machine::engines::Engines;
use crate::machine::mounts::{self, DesiredMount};
use crate::reconciler::folders;
use crate::reconciler::report::{self, WorkError, blocking};
use crate::reconciler::work::tasks::MountTasks;
use crate::state::ledger::Secrets;
use crate::state::{blocks, locate};

/// Fails permanently if this agent lacks the privileges to mount.
pub(crate) fn check_privileges(work: &MountWork) -> Result<(), WorkError> {
    device::check_privileges().map_err(|error| {
        let is_for_job = Path::new(&work.directory).starts_with(JOB_MOUNTS);
        let context = if is_for_job { "a job on a host reads through a mount, but " } else { "" };
        let message = format!("{context}{error}");
        WorkError::permanent(Reason::CannotMount, message)
    })
}

/// The one user who may enter a mount, or `None` if all may. Nobody but the job can reach a job's mount.
pub(super) fn only_user(work: &MountWork) -> Option<Owner> {
    let is_private = !work.allow_other && !Path::new(&work.directory).starts_with(JOB_MOUNTS);
    is_private.then(|| work.owner.or(work.caller).unwrap_or_else(device::own_user))
}

/// The mode that closes a mount's top directory to all but the mount's `owner`, if that user owns the directory. It
/// takes the place of the kernel's check of the user, which would also refuse the root who has mounted for the owner.
fn closed_top_mode(work: &MountWork) -> Option<u32> {
    let shows_owner = match &work.write_targets[..] {
        [] => true,
        [only] => only.path.is_empty() && !only.uri.is_folder(),
        _ => false,
    };
    (shows_owner && work.owner.is_some() && only_user(work).is_some())
        .then(|| work.top_mode.unwrap_or(DIRECTORY_MODE) & !0o077)
}

/// Why the user who created the mount may not use its directory, or `None` if the user may.
async fn refusal(work: &MountWork) -> Result<Option<Problem>, WorkError> {
    if work.folder_access.is_unrestricted() {
        return Ok(None);
    }
    let access = work.folder_access.clone();
    let directory = PathBuf::from(&work.directory);
    blocking(move || folders::check_users_mount_point(&access, &directory).err()).await
}

impl MountTasks {
    /// Checks and resolves the mount's directory. If the mount's user may no longer use the directory, the mount is
    /// removed.
    pub(crate) async fn mount_point(&self, work: &MountWork) -> Result<PathBuf, WorkError> {
        if let Some(problem) = refusal(work).await? {
            self.unmount(work).await?;
            return Err(WorkError::Problem(problem));
        }
        // Check the path before resolving it too, because resolving creates its parent directories.
        folders::check_mount_point(Path::new(&work.directory)).map_err(WorkError::Problem)?;
        let directory = mounts::resolve(Path::new(&work.directory)).await?;
        folders::check_mount_point(&directory).map_err(WorkError::Problem)?;
        Ok(directory)
    }

    /// Removes a mount from this machine.
    pub(crate) async fn unmount(&self, work: &MountWork) -> Result<(), WorkError> {
        let directory = match mounts::resolve_existing(Path::new(&work.directory)).await {
            // A directory that is refused may be anything, so no error about it counts.
            Err(_) if refusal(work).await?.is_some() => return Ok(()),
            resolved => resolved?,
        };
        Engines::unbind_socket(&work.dataset.uid, &directory)
            .map_err(|error| WorkError::new(Reason::Internal, &error, true))?;
        Ok(self.mounts.remove_mount(&work.mount, &directory, &mounts::source(&work.dataset, &work.mount)).await?)
    }

    /// Maintains a mount and reports status changes until cancelled.
    pub(crate) async fn mount(
        &self,
        id: &str,
        generation: u64,
        work: &MountWork,
        secrets: &Secrets,
    ) -> Result<Report, WorkError> {
        check_privileges(work)?;
        let directory = self.mount_point(work).await?;
        self.restore_placeholder(id, work).await?;
        let closed_top_mode = closed_top_mode(work);
        // A read-only mount shows one version of the dataset. A writable mount works directly on the sources.
        let content = if !work.sources.is_empty() {
            Box::pin(self.early_content(work, secrets)).await?
        } else if work.write_targets.is_empty() {
            let root = work.root.parse()?;
            blocks::pull(&self.core.link, &self.core.blocks, root).await?;
            // A job's unprivileged user must be able to enter the mount, so the top directory's own mode is not
            // applied. Nobody but the job can reach that mount.
            let is_for_job = work.top_mode.is_some() && mounts::is_job_mount(&work.directory).await?;
            match self.mounts.shown(&work.mount) {
                // Keep a pinned version exactly as it is shown: even a new mode of the top directory would replace all
                // inodes.
                Some(MountContent::Version(shown)) if work.pinned && shown.root == root => MountContent::Version(shown),
                _ => MountContent::Version(ShownVersion {
                    root,
                    top_mode: if is_for_job { None } else { closed_top_mode.or(work.top_mode) },
                    owner: work.owner,
                }),
            }
        } else {
            let mut targets = locate::write_targets(&work.write_targets, &work.read_only_paths, secrets)?;
            for target in &mut targets {
                target.hold = work.hold.clone();
                target.owner = work.owner;
                target.top_mode = closed_top_mode;
            }
            // The job's unprivileged user must be able to use the mount. A folder's own permissions decide that, but a
            // bucket has none, so its mount is opened to all users.
            let has_folder_target = work.write_targets.iter().any(|target| target.uri.is_folder());
            let is_open_to_all = !has_folder_target && mounts::is_job_mount(&work.directory).await?;
            MountContent::WriteTargets { targets, staging: self.mounts.staging(&work.mount), for_all: is_open_to_all }
        };
        // Hand the mount to its supervisor, and publish every change of its state.
        let desired_mount = DesiredMount {
            volume: None,
            only_for: only_user(work).filter(|_| closed_top_mode.is_none()),
            id: work.mount.clone(),
            uid: work.dataset.uid.clone(),
            source: mounts::source(&work.dataset, &work.mount),
            directory,
            content,
            has_placeholder: mounts::needs_placeholder(Path::new(&work.directory)),
            consumer: Consumer::new(&work.dataset, &work.reader),
        };
        let mut mount_state = self.mounts.set_desired(&desired_mount);
        loop {
            let current_state = mount_state.borrow_and_update().clone();
            self.core.publish(id, generation, Report::Mount(report::mount(&work.root, &current_state))).await?;
            if mount_state.changed().await.is_err() {
                return Err(WorkError::Cancelled);
            }
        }
    }

    /// Waits until a mount may begin without a version, and returns what it shows until there is one.
    async fn early_content(&self, work: &MountWork, secrets: &Secrets) -> Result<MountContent, WorkError> {
        let sources = self.core.open_sources(&work.dataset, &work.sources, secrets)?;
        let top_mode = early_mount::until_mountable(&sources).await;
        let mode = closed_top_mode(&MountWork { top_mode, ..work.clone() }).or(top_mode);
        let top = EarlyTop { mode, owner: work.owner };
        Ok(MountContent::Early(EarlySources::new(work.dataset.name.clone(), sources, top)))
    }

    /// Covers the directory with a placeholder if it was mounted before the machine restarted. The mount's engine or
    /// source may take a while, and programs must not use the bare directory meanwhile.
    pub(crate) async fn restore_placeholder(&self, id: &str, work: &MountWork) -> Result<(), WorkError> {
        let last = self.core.ledger.last_report(id).map(|stored| stored.report);
        if matches!(last, Some(Report::Mount(MountReport { mounted: true, .. }))) {
            let directory = mounts::resolve(Path::new(&work.directory)).await?;
            self.mounts.cover(&work.mount, &directory, &mounts::source(&work.dataset, &work.mount)).await?;
        }
        Ok(())
    }

    /// Stops serving a mount, and leaves a placeholder that keeps programs out of its directory.
    pub(crate) async fn pause_mount(&self, id: &str, generation: u64, work: &MountWork) -> Result<(), WorkError> {
        if !self.is_elsewhere(work) && device::check_privileges().is_ok() {
            if refusal(work).await?.is_some() {
                self.unmount(work).await?;
            } else {
                let directory = mounts::resolve(Path::new(&work.directory)).await?;
                self.mounts.suspend(&work.mount, &directory, &mounts::source(&work.dataset, &work.mount)).await?;
            }
        }
        Ok(self.core.publish(id, generation, Report::Mount(MountReport::default())).await?)
    }

    /// Whether the mount belongs on another node of this cluster.
    pub(crate) fn is_elsewhere(&self, work: &MountWork) -> bool {
        self.core.env.is_cluster_agent && !work.node.is_empty() && work.node != self.core.env.node
    }

    /// Publishes the status of a mount that runs on another node, until cancelled. If the node has sent no report, the
    /// status says whether it is disconnected or needs an upgrade.
    pub(crate) async fn mount_elsewhere(
        &self,
        id: &str,
        generation: u64,
        work: &MountWork,
    ) -> Result<Report, WorkError> {
        let nodes = &self.core.env.nodes;
        let mut node_changes = nodes.changed();
        loop {
            node_changes.borrow_and_update();
            let disconnected_report = || {
                let message = format!("node \"{}\" has no session with its cluster's agent", work.node);
                let problem = Problem { reason: Reason::NodeAway, message, retrying: true };
                MountReport { root: work.root.clone(), problem: Some(problem), ..MountReport::default() }
            };
            let report = match nodes.last_report(&work.node, id, generation) {
                Some(node_report @ Report::Mount(_)) => node_report,
                _ if nodes.is_connected(&work.node) => {
                    let problem = nodes.needs_upgrade(|node| node == work.node);
                    Report::Mount(MountReport { root: work.root.clone(), problem, ..MountReport::default() })
                }
                _ => Report::Mount(disconnected_report()),
            };
            self.core.publish(id, generation, report).await?;
            if node_changes.changed().await.is_err() {
                return Err(WorkError::Cancelled);
            }
        }
    }
}
