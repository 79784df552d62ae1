//! ③ Which of a dataset's mounts can be assigned to their clusters.

use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::datasetmount::{DatasetMount, DatasetMountPhase};
use fluvial_kinds::kinds::fleet::cluster::{Cluster, ClusterState};
use fluvial_kinds::meta::ObjectMeta;

use crate::datasets::dataset_controller::context::Inputs;

/// The platform whose agents serve DatasetMounts; on Kubernetes, pods use volumes instead.
const PLATFORM: &str = "host";

/// The mounts that are not being deleted and whose cluster can mount.
pub(crate) fn live<'a>(inputs: &Inputs<'a>) -> impl Iterator<Item = &'a DatasetMount> {
    let Inputs { clusters, dataset, .. } = *inputs;
    inputs.mounts.iter().copied().filter(move |mount| {
        mount.metadata.deletion_timestamp.is_none()
            && !is_of_earlier_dataset(mount, dataset)
            && clusters.get(&mount.spec.cluster).is_some_and(can_mount)
    })
}

/// Whether the mount is owned by a deleted dataset of the same name, and so awaits garbage collection.
pub(crate) fn is_of_earlier_dataset(mount: &DatasetMount, dataset: &Dataset) -> bool {
    let ObjectMeta { name, uid, .. } = &dataset.metadata;
    mount
        .metadata
        .owner_references
        .iter()
        .any(|owner| owner.kind == dataset.kind && owner.name == *name && owner.uid != *uid)
}

/// Whether a cluster can serve DatasetMounts: it is not leaving, and it runs on plain hosts or has not reported its
/// platform.
pub(crate) fn can_mount(cluster: &Cluster) -> bool {
    cluster.state() != ClusterState::Leaving
        && cluster.status.as_ref().is_none_or(|status| status.platform.is_empty() || status.platform == PLATFORM)
}

/// Whether the mount `first` wins over `second` when only one of them can be served. A working mount ranks highest and
/// a failed one lowest; among equals, the older one wins.
pub(crate) fn takes_precedence(first: &DatasetMount, second: &DatasetMount) -> bool {
    let rank = |mount: &DatasetMount| {
        let phase = mount.status.as_ref().map(|status| status.phase).unwrap_or_default();
        let is_mounted = phase == DatasetMountPhase::Mounted;
        let has_failed = phase == DatasetMountPhase::Failed;
        (!is_mounted, has_failed, mount.metadata.creation_timestamp, mount.metadata.uid.clone())
    };
    rank(first) < rank(second)
}
