//! ③ Says in the statuses which of a dataset's work lacks the identity of its cluster.

use super::context::{Inputs, Plan, WorkById};
use crate::desired::Work;
use crate::kinds::DatasetMountPhase;
use crate::lending::{self, Access, NOT_LENT};
use crate::report::CachePhase;

/// Fails such caches and mounts. A cache stays assigned: that is how an agent whose pods still read it learns of a withdrawal.
pub(super) fn explain(inputs: &Inputs<'_>, next: &mut Plan) {
    let mut refused_mounts = Vec::new();
    for (cluster, WorkById(work)) in &next.assignments {
        let refusal = |endpoints, access| {
            lending::refusal(inputs.clusters, cluster, endpoints, access).map(|why| format!("{NOT_LENT}: {why}"))
        };
        match work {
            Work::Cache(cache) if !cache.adopted => {
                let Some(why) = refusal(&cache.sources, Access::Read) else { continue };
                let at = next.cache_locations.binary_search_by(|location| location.spec.cluster.cmp(cluster));
                if let Some(status) = at.ok().and_then(|at| next.cache_locations[at].status.as_mut()) {
                    (status.phase, status.message) = (CachePhase::Failed.as_str().to_owned(), why.clone());
                }
                let readers = inputs.mounts.iter().filter(|mount| mount.spec.cluster == *cluster);
                refused_mounts.extend(readers.map(|mount| (mount, why.clone())));
            }
            Work::Mount(work) => {
                let why = work.write_targets.iter().find_map(|target| {
                    refusal(std::slice::from_ref(target), target.mount_access(&work.read_only_paths))
                });
                refused_mounts.extend(inputs.mounts.iter().find(|mount| mount.metadata.uid == work.mount).zip(why));
            }
            _ => {}
        }
    }
    for (mount, why) in refused_mounts {
        next.assignments.retain(|(_, work)| !matches!(&work.0, Work::Mount(work) if work.mount == mount.metadata.uid));
        if let Some(status) = next.mounts.get_mut(&mount.metadata.name) {
            (status.phase, status.message) = (DatasetMountPhase::Failed, why);
        }
    }
}
