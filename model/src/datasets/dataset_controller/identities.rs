//! ③ Reports which of a dataset's caches and mounts need a cloud identity that their cluster does not lend them.

use fluvial_base::cache::CachePhase;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::data::datasetmount::DatasetMountPhase;
use fluvial_kinds::sources::loans::Access;

use super::context::{Inputs, Plan, WorkById};
use crate::protocol::desired::Work;
use crate::tenancy::lending;

/// Marks the caches and mounts that lack the identity as failed, and unassigns the mounts. A cache stays assigned,
/// because its assignment is how an agent whose pods still read the cache learns that the identity was withdrawn.
pub(super) fn explain(inputs: &Inputs<'_>, next: &mut Plan) {
    // Fail each cache that cannot read its sources. Collect its mounts, and the mounts that cannot use their targets.
    let mut refused_mounts = Vec::new();
    for (cluster, WorkById(work)) in &next.assignments {
        let refusal = |endpoints, access| {
            lending::refusal(inputs.clusters, cluster, endpoints, access).map(|why| format!("IdentityNotLent: {why}"))
        };
        match work {
            Work::Cache(cache) if !cache.served_by_fluid => {
                let Some(why) = refusal(&cache.sources, Access::Read) else { continue };
                let index = next.cache_locations.binary_search_by(|location| location.spec.cluster.cmp(cluster));
                if let Some(status) = index.ok().and_then(|index| next.cache_locations[index].status.as_mut()) {
                    status.phase = CachePhase::Failed.as_str().to_owned();
                    status.message = why.clone();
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
            status.phase = DatasetMountPhase::Failed;
            status.reason = Reason::Unset;
            status.message = why;
        }
    }
}
