//! ⑧ Records in each CacheLocation which of the claims that Placements ask for cannot be mounted by pods.

use std::collections::{BTreeMap, BTreeSet};

use fluvial_base::cache::{CacheReport, numbered_claim};
use fluvial_base::reporting::problem::Problem;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::fleet::cachelocation::ClaimProblem;

use crate::datasets::dataset_controller::context::{Inputs, Plan, WorkById};
use crate::protocol::desired::Work;

/// Adds to each CacheLocation the problems of the PersistentVolumeClaims that its cluster's Placements ask for.
pub(crate) fn explain(inputs: &Inputs<'_>, next: &mut Plan) {
    let caches = next.assignments.iter().filter_map(|(cluster, WorkById(work))| match work {
        Work::Cache(work) => Some((cluster, work)),
        _ => None,
    });
    let work_by_cluster: BTreeMap<_, _> = caches.collect();
    for location in &mut next.cache_locations {
        let cluster = &location.spec.cluster;
        if let Some(CacheReport { claims: Some(claims), .. }) = inputs.cache_report(cluster)
            && let Some(status) = &mut location.status
        {
            let cluster_placements =
                inputs.placements.iter().filter(|(_, decision)| decision.clusters.contains(cluster));
            let mut references: BTreeSet<&str> =
                cluster_placements.map(|(placement, _)| placement.spec.version.as_str()).collect();
            // The empty reference stands for the claim of the current version, which is always included. A new
            // Placement for that claim would otherwise look ready until this status is written again.
            references.insert("");
            // If a tag has moved, the report may still describe the previous version's claim. So look the claim up
            // together with its version number.
            let work = work_by_cluster.get(cluster);
            for reference in references {
                let pinned_version = work.and_then(|work| work.version(reference));
                let key = pinned_version
                    .map_or_else(|| reference.to_owned(), |version| numbered_claim(reference, version.number));
                status.claim_problems.extend(problem(claims.get(&key), reference));
            }
        }
    }
}

/// Why pods cannot mount a version's PersistentVolumeClaim. `state` is `None` until the agent has reported on the
/// claim, and `Some(None)` if the claim works.
fn problem(state: Option<&Option<Problem>>, version: &str) -> Option<ClaimProblem> {
    let version = version.to_owned();
    let Some(checked) = state else {
        let message = "its claim is being created".to_owned();
        return Some(ClaimProblem { version, reason: Reason::ClaimPending, message, ..ClaimProblem::default() });
    };
    let problem = checked.clone()?;
    let stalled = !problem.retrying;
    Some(ClaimProblem { version, placements: Vec::new(), reason: problem.reason, message: problem.message, stalled })
}
