//! ⑥ The sidecar agent of a reader pod on a node without an agent. It mounts one dataset into a pod volume.
//!
//! The volume is an empty directory shared by the pod's containers. The dataset is mounted on a subdirectory, which the
//! other containers get when they start. A graceful shutdown unmounts it; after a kill, the restarted sidecar removes
//! the stale mount.

use std::io;
use std::path::Path;
use std::time::Duration;

use fluvial_base::cache::DatasetKey;
use fluvial_mount::device::{self, FS_TYPE};
use tokio::time::Instant;

use super::RunningAgent;
use crate::machine::mounts;
use crate::machine::volumes::Error;

/// Timeout for the cluster agent to assign the dataset version.
const ASSIGNMENT_TIMEOUT: Duration = Duration::from_secs(60);
const RECHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Unmounts any Fluvial mounts at `folder`, and then calls `action` with that folder on a blocking thread.
async fn unmount_then(
    folder: &Path,
    action: impl FnOnce(&Path) -> io::Result<()> + Send + 'static,
) -> Result<(), Error> {
    let owned = folder.to_owned();
    let done = fluvial_runtime::spawn_blocking(move || {
        while device::mounted_at(&owned)?.is_some_and(|line| line.fs_type == FS_TYPE) {
            device::unmount(&owned)?;
        }
        action(&owned)
    });
    let failed = |source| mounts::Error::Directory { directory: folder.display().to_string(), source };
    Ok(done.await.map_err(|_| Error::Ending)?.map_err(failed)?)
}

impl RunningAgent {
    /// Mounts the pod's dataset at `staged`, a directory of the agent, and binds it to `folder` in the pod volume.
    ///
    /// # Errors
    /// If this is not a reader pod, the dataset is not assigned in time, or mounting fails.
    pub async fn show(&self, staged: &Path, folder: &Path, fs_group: Option<u32>) -> Result<(), Error> {
        let Some(DatasetKey { namespace, name, .. }) = &self.agent.reads else { return Err(Error::NoPod) };
        let dataset = (namespace.as_str(), name.as_str());
        let deadline = Instant::now() + ASSIGNMENT_TIMEOUT;
        while !self.volumes.has(dataset) && Instant::now() < deadline {
            tokio::time::sleep(RECHECK_INTERVAL).await;
        }
        self.volumes.stage_for_group(dataset, staged, fs_group).await?;
        let staged = staged.to_owned();
        let show = move |folder: &Path| {
            std::fs::create_dir_all(folder)?;
            device::bind(&staged, folder)
        };
        unmount_then(folder, show).await
    }

    /// Unmounts the dataset from the pod volume.
    pub async fn hide(&self, folder: &Path) -> Result<(), Error> {
        unmount_then(folder, |_| Ok(())).await
    }
}
