//! Mounts of datasets that an external engine serves directly.
//!
//! Applications use a mount of Fluvial's, which forwards their calls to the engine's mount. When the engine's client
//! restarts, Fluvial's mount stays in place and switches to the new client.

use fluvial_base::usage::Consumer;
use fluvial_model::engines::definition::Access;
use fluvial_model::protocol::desired::MountWork;
use fluvial_model::protocol::report::{MountReport, Report};
use fluvial_mount::placeholder;
use fluvial_mount::serve::MountContent;

use super::engine::not_ready;
use crate::machine::mounts::{self, DesiredMount};
use crate::reconciler::report;
use crate::reconciler::work::WorkError;
use crate::reconciler::work::tasks::MountTasks;

impl MountTasks {
    /// Mounts a dataset that an external engine serves, and reports status changes until cancelled.
    pub(crate) async fn mount_engine(&self, id: &str, generation: u64, work: &MountWork) -> Result<Report, WorkError> {
        super::mount::check_privileges(work)?;
        let engines = &self.core.env.engines;
        let uid = &work.dataset.uid;
        let directory = self.mount_point(work).await?;
        // A job runs as an unprivileged user, so its mount is opened to all users. Nobody but the job can reach that
        // mount.
        let is_open_to_all = mounts::is_job_mount(&work.directory).await?;
        self.restore_placeholder(id, work).await?;
        let source = mounts::source(&work.dataset, &work.mount);
        let read_only = !work.read_only_paths.is_empty();
        let mut attachment = engines.attach(uid);
        let mut applied_serving = None;
        let mut mount_state = None;
        let mut last_report = None;
        loop {
            let serving = attachment.state.borrow_and_update().serving.clone();
            // When the engine starts serving, or serves in a new way, point the directory at its socket or its mount.
            if let Some(serving) = serving.as_ref().ok().filter(|serving| applied_serving.as_ref() != Some(*serving)) {
                if serving.access == Access::Socket {
                    let directory_error =
                        |source| mounts::Error::Directory { directory: work.directory.clone(), source };
                    self.mounts.cover(&work.mount, &directory, &source).await?;
                    placeholder::take_over(&directory, &source).map_err(directory_error)?;
                    engines.bind_socket(uid, &directory).map_err(directory_error)?;
                } else {
                    let targets = vec![serving.write_target(read_only)];
                    let staging = self.mounts.staging(&work.mount);
                    mount_state = Some(self.mounts.set_desired(&DesiredMount {
                        volume: None,
                        only_for: super::mount::only_user(work),
                        id: work.mount.clone(),
                        uid: uid.clone(),
                        source: source.clone(),
                        directory: directory.clone(),
                        content: MountContent::WriteTargets { targets, staging, for_all: is_open_to_all },
                        has_placeholder: mounts::needs_placeholder(&directory),
                        consumer: Consumer::new(&work.dataset, &work.reader),
                    }));
                }
                applied_serving = Some(serving.clone());
            }
            // Publish the status if it has changed. An engine that serves a socket has no mount process to ask.
            let mut report = match &mut mount_state {
                Some(state) => {
                    MountReport { writable: !read_only, ..report::mount(&work.root, &state.borrow_and_update()) }
                }
                None => MountReport { mounted: applied_serving.is_some(), writable: true, ..MountReport::default() },
            };
            report.problem = serving.err().map(not_ready).or(report.problem);
            if last_report.as_ref() != Some(&report) {
                self.core.publish(id, generation, Report::Mount(report.clone())).await?;
                last_report = Some(report);
            }
            // Wait for a change of the engine, or of the mount if there is one.
            let changed = tokio::select! {
                changed = attachment.state.changed() => changed,
                Some(changed) = async { Some(mount_state.as_mut()?.changed().await) } => changed,
            };
            changed.map_err(|_| WorkError::Cancelled)?;
        }
    }
}
