//! ③ Which of a dataset's mounts can be assigned to their clusters.

use super::context::Inputs;
use crate::kinds::{Cluster, ClusterState, DatasetMount, DatasetMountPhase};

/// The platform whose agents serve DatasetMounts; on Kubernetes, pods use volumes instead.
const PLATFORM: &str = "host";

/// The mounts that are not being deleted and whose cluster can mount.
pub(super) fn live<'a>(inputs: &Inputs<'a>) -> impl Iterator<Item = &'a DatasetMount> {
    let clusters = inputs.clusters;
    inputs.mounts.iter().copied().filter(move |mount| {
        mount.metadata.deletion_timestamp.is_none() && clusters.get(&mount.spec.cluster).is_some_and(can_mount)
    })
}

pub(super) fn can_mount(cluster: &Cluster) -> bool {
    cluster.state() != ClusterState::Leaving
        && cluster.status.as_ref().is_none_or(|status| status.platform.is_empty() || status.platform == PLATFORM)
}

/// Whether `first` wins a conflict with `second`. A working mount always wins and a failed one always loses; otherwise
/// the older one wins.
pub(super) fn takes_precedence(first: &DatasetMount, second: &DatasetMount) -> bool {
    let rank = |mount: &DatasetMount| {
        let phase = mount.status.as_ref().map(|status| status.phase).unwrap_or_default();
        let (is_mounted, has_failed) = (phase == DatasetMountPhase::Mounted, phase == DatasetMountPhase::Failed);
        (!is_mounted, has_failed, mount.metadata.creation_timestamp, mount.metadata.uid.clone())
    };
    rank(first) < rank(second)
}
