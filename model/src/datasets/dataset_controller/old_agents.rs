//! ③ Reports which of a dataset's work is withheld from agents that are too old to support it.

use super::context::{Inputs, Plan, WorkById, condition};
use crate::kinds::DatasetMountPhase;
use crate::kinds::dataset::scanned;
use crate::meta::ConditionStatus;
use crate::protocol::desired::Work;
use crate::protocol::features::{self};
use crate::reason::Reason;
use crate::routing::route;

/// The name of this module's condition, which appears in the dataset's status only while it is false.
const CONDITION: &str = "AgentsCompatible";
/// The most agents that the condition names. A dataset may be in thousands of clusters.
const NAMED: usize = 5;

/// Moves the clusters whose agents are too old to scan the dataset to the end of `scanners`. The order is left alone
/// for a local source whose cluster is already known.
pub(super) fn try_last(inputs: &Inputs<'_>, scanners: &mut [String]) {
    let sources = route::mount_endpoints(inputs.dataset);
    let is_known = inputs.dataset.status.as_ref().is_some_and(|status| status.source_cluster.is_some());
    let needed = features::needed_to_read(&sources);
    let is_tied_to_cluster = is_known && sources.iter().any(|source| source.uri.is_local());
    if !needed.is_empty() && !is_tied_to_cluster {
        scanners.sort_by_cached_key(|cluster| too_old(inputs, cluster, &needed).is_some());
    }
}

/// Why a cluster's agent is too old for the `needed` features, if it is.
fn too_old(inputs: &Inputs<'_>, cluster: &str, needed: &[String]) -> Option<String> {
    features::cluster_too_old(inputs.clusters.get(cluster)?, needed)
}

/// Shows in the status of the dataset, its caches and its mounts which assignments need a newer agent than their
/// cluster has.
pub(super) fn explain(inputs: &Inputs<'_>, next: &mut Plan) {
    let mut messages = Vec::new();
    for (cluster, WorkById(work)) in &next.assignments {
        let Some(why) = too_old(inputs, cluster, &features::needed(work)) else { continue };
        match work {
            Work::Scan(_) => {
                condition(
                    inputs,
                    &mut next.status,
                    scanned::CONDITION,
                    ConditionStatus::False,
                    Reason::AgentTooOld.as_str(),
                    &why,
                );
            }
            Work::Cache(_) => {
                // The cache locations are sorted by cluster.
                let index = next.cache_locations.binary_search_by(|location| location.spec.cluster.cmp(cluster));
                if let Some(status) = index.ok().and_then(|index| next.cache_locations[index].status.as_mut()) {
                    status.phase = "Pending".to_owned();
                    status.message = why.clone();
                }
            }
            Work::Mount(work) => {
                let mount = inputs.mounts.iter().find(|mount| mount.metadata.uid == work.mount);
                if let Some(status) = mount.and_then(|mount| next.mounts.get_mut(&mount.metadata.name)) {
                    status.phase = DatasetMountPhase::Pending;
                    status.message = why.clone();
                    status.reason = Reason::Unset;
                }
            }
            _ => {}
        }
        if messages.len() < NAMED && !messages.contains(&why) {
            messages.push(why);
        }
    }
    if messages.is_empty() {
        next.status.conditions.retain(|condition| condition.kind != CONDITION);
    } else {
        condition(
            inputs,
            &mut next.status,
            CONDITION,
            ConditionStatus::False,
            Reason::AgentTooOld.as_str(),
            &messages.join("; "),
        );
    }
}
