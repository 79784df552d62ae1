//! ⑧ Records in each CacheLocation which of the claims that Placements ask for cannot be mounted by pods.

use std::collections::BTreeSet;

use super::context::{Inputs, Plan, key};
use crate::kinds::cachelocation::ClaimProblem;
use crate::protocol::report::{CacheReport, ClaimStates, Report};
use crate::reason::Reason;

pub(super) fn explain(inputs: &Inputs<'_>, next: &mut Plan) {
    for location in &mut next.cache_locations {
        let cluster = &location.spec.cluster;
        let stored = inputs.reports.get(&(cluster.clone(), key(inputs.dataset).cache_id()));
        if let Some(Report::Cache(CacheReport { claims: Some(claims), .. })) = stored.map(|stored| &stored.report)
            && let Some(status) = &mut location.status
        {
            let placed = inputs.placements.iter().filter(|(_, decision)| decision.clusters.contains(cluster));
            let mut versions: BTreeSet<&str> = placed.map(|(placement, _)| placement.spec.version.as_str()).collect();
            // The claim that follows the dataset is always included. A new Placement for it would otherwise look ready
            // until this status is written again.
            versions.insert("");
            status.claim_problems.extend(versions.into_iter().filter_map(|version| problem(claims, version)));
        }
    }
}

fn problem(claims: &ClaimStates, version: &str) -> Option<ClaimProblem> {
    let state = claims.get(version);
    let version = version.to_owned();
    let Some(checked) = state else {
        let message = "its claim is being created".to_owned();
        return Some(ClaimProblem { version, reason: Reason::ClaimPending, message, ..ClaimProblem::default() });
    };
    let problem = checked.clone()?;
    let stalled = !problem.retrying;
    Some(ClaimProblem { version, placements: Vec::new(), reason: problem.reason, message: problem.message, stalled })
}
