//! ⑥ The mounts of pods that keep the version with which they started. The pods that started with one version share a
//! mount, which is removed when the last of them has ended.

use std::path::Path;
use std::sync::Arc;

use fluvial_base::reporting::causes::chain;
use fluvial_model::protocol::report::PodPins;
use fluvial_stores::access::mount_table::{MountLine, mounted_below};

use super::{Error, Volume, Volumes};
use crate::machine::mounts;

impl Volumes {
    /// The versions that this machine's pods keep.
    pub(crate) fn pod_pins(&self) -> PodPins {
        let mut pins = PodPins::new();
        for staged in self.shared.staged().values() {
            if let Some(number) = staged.volume.pin.as_ref().and_then(|pin| pin.number) {
                pins.entry(staged.volume.dataset.uid.clone()).or_default().insert(number);
            }
        }
        pins
    }

    /// Whether a pod's mount keeps the version with which the pod started.
    pub(crate) fn is_pod_pin(&self, mount: &MountLine) -> bool {
        self.shared.staged().values().any(|staged| staged.volume.is_pod_pin() && staged.volume.source() == mount.source)
    }

    /// Removes the pinned mounts that no pod has any more. A failure is only logged, and the next call tries again.
    pub(crate) async fn release_pod_pins(&self) {
        if !self.pod_pins_without_lease().is_empty()
            && let Err(error) = self.remove_unused_pod_pins().await
        {
            tracing::warn!(error = chain(&error), "cannot remove the mount of a version that no pod uses");
        }
    }

    /// The pinned mounts that are not about to be given to a pod.
    fn pod_pins_without_lease(&self) -> Vec<Volume> {
        let staged = self.shared.staged();
        let idle = staged.values().filter(|staged| staged.volume.is_pod_pin() && Arc::strong_count(&staged.lease) == 1);
        idle.map(|staged| staged.volume.clone()).collect()
    }

    async fn remove_unused_pod_pins(&self) -> Result<(), Error> {
        // Leases are given only under this lock, so the table below has every pod of these volumes.
        let _guard = self.shared.staging_lock.lock().await;
        let volumes = self.pod_pins_without_lease();
        let table =
            fluvial_runtime::spawn_blocking(|| mounted_below(Path::new("/"))).await.map_err(|_| Error::Ending)?;
        let table = table.map_err(|source| mounts::Error::Directory { directory: "/".to_owned(), source })?;
        for volume in volumes {
            let source = volume.source();
            let name = volume.directory.file_name();
            if !table.iter().any(|mount| mount.source == source && mount.directory.file_name() != name) {
                self.remove_mount(&volume).await?;
                let _ = std::fs::remove_dir(&volume.directory);
                self.persist_staged(None).await?;
            }
        }
        Ok(())
    }
}
