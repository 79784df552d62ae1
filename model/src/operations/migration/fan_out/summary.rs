//! ⑧ Sums up the statuses of a migration's targets into the status of the whole migration.

use fluvial_kinds::kinds::operations::datamigrate::{MigratePlan, TargetStatus};
use fluvial_kinds::kinds::parts::operation::Progress;

use super::super::context::State;
use super::tree::has_failed;
use crate::routing::bandwidth;

/// A target's plan, if it counts towards the migration's totals. The plan of a target that failed before it copied any
/// bytes does not.
pub(super) fn counted_plan(target: &TargetStatus) -> Option<&MigratePlan> {
    if has_failed(target) && target.progress.bytes_done == 0 { None } else { target.plan.as_ref() }
}

/// Adds up the plans of all targets into one. Its cost is unknown if that of any counted target is.
pub(super) fn plan(state: &State<'_>, targets: &[TargetStatus]) -> MigratePlan {
    let plans = || targets.iter().filter_map(counted_plan);
    let join_distinct = |field: fn(&MigratePlan) -> &String| distinct(plans().map(field)).join(",");
    let legs: Vec<_> = plans().flat_map(|plan| plan.legs.clone()).collect();
    let forecast = bandwidth::forecast(state.inputs.links, state.inputs.clusters, &legs);
    MigratePlan {
        route: "fan-out".to_owned(),
        to_uri: join_distinct(|plan| &plan.to_uri),
        to_cluster: join_distinct(|plan| &plan.to_cluster),
        bytes: plans().map(|plan| plan.bytes).sum(),
        files: plans().map(|plan| plan.files).sum(),
        seconds: forecast.seconds,
        cost: plans().try_fold(0.0, |sum, plan| Some(sum + plan.cost?)),
        unpriced: distinct(plans().flat_map(|plan| &plan.unpriced)),
        legs,
        requests: plans().flat_map(|plan| plan.requests.clone()).collect(),
        archived: plans().filter_map(|plan| plan.archived).reduce(|sum, more| sum + more),
        stays_behind: distinct(plans().flat_map(|plan| &plan.stays_behind)),
        reasons: forecast.reasons,
        ..MigratePlan::default()
    }
}

/// Sorts the texts and removes duplicates.
fn distinct<'a>(texts: impl Iterator<Item = &'a String>) -> Vec<String> {
    std::collections::BTreeSet::from_iter(texts).into_iter().cloned().collect()
}

/// Adds up the progress of all targets. Only unfinished ones count towards the rate.
pub(super) fn progress(targets: &[TargetStatus]) -> Progress {
    let mut sum = Progress::default();
    for TargetStatus { progress, phase, .. } in targets {
        sum.files_done += progress.files_done;
        sum.files_total += progress.files_total;
        sum.bytes_done += progress.bytes_done;
        sum.bytes_total += progress.bytes_total;
        sum.bytes_per_second += if phase.is_final() { 0.0 } else { progress.bytes_per_second };
        sum.bottleneck = sum.bottleneck.or(progress.bottleneck);
        sum.nodes = sum.nodes.max(progress.nodes);
    }
    sum
}

/// One line with the state of each target, separated by ` | `.
pub(super) fn message<'a>(targets: impl IntoIterator<Item = &'a TargetStatus>) -> String {
    let line = |target: &TargetStatus| {
        let TargetStatus { storage, phase, reason, message, .. } = target;
        if has_failed(target) {
            format!("{storage}: {}: {reason}: {message}", phase.as_str())
        } else if let Some(upstream) = &target.after
            && target.operation.is_none()
        {
            format!("{storage}: waits for the copy in {upstream}")
        } else if message.is_empty() {
            format!("{storage}: {}", phase.as_str())
        } else {
            format!("{storage}: {message}")
        }
    };
    targets.into_iter().map(line).collect::<Vec<_>>().join(" | ")
}
