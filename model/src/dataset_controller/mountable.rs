//! ③ Which of a dataset's mounts can be assigned to their clusters.

use super::context::Inputs;
use crate::kinds::{Cluster, ClusterState, DatasetMount};

/// The platform whose members mount by themselves; on Kubernetes pods ask for volumes.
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
