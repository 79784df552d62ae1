//! ③⑧ Assigns the work that watches a dataset's sources for changes, and records the changes that arrive through
//! notification queues.

use fluvial_kinds::kinds::data::dataset::DatasetStatus;
use fluvial_kinds::kinds::fleet::cluster::ClusterState;
use fluvial_kinds::meta::ConditionStatus;

use super::scanners;
use crate::datasets::dataset_controller::context::{Inputs, Plan, WorkById, condition, report};
use crate::datasets::dataset_controller::{changes, hold};
use crate::datasets::watchers::Watchers;
use crate::protocol::desired::Work;
use crate::protocol::report::Report;

/// The condition of a dataset whose sources name a queue.
use fluvial_kinds::kinds::data::dataset::QUEUE_READABLE as CONDITION;

const fn watchers<'a>(inputs: &Inputs<'a>, dataset_status: &'a DatasetStatus) -> Watchers<'a> {
    Watchers { dataset: inputs.dataset, dataset_status, storages: inputs.storages, clusters: inputs.clusters }
}

/// Assigns work to a cluster, unless the cluster is unknown or leaving.
fn assign(inputs: &Inputs<'_>, next: &mut Plan, cluster: String, work: Work) {
    if inputs.clusters.get(&cluster).is_some_and(|cluster| cluster.state() != ClusterState::Leaving) {
        next.assignments.insert((cluster, WorkById(work)));
    }
}

/// Assigns the reading of the sources' notification queues to the cluster that would scan the sources, and records the
/// reported paths.
pub(crate) fn read_queues(inputs: &Inputs<'_>, next: &mut Plan) {
    let status = &mut next.status;
    let Some(work) = watchers(inputs, status).queues() else {
        status.conditions.retain(|condition| condition.kind != CONDITION);
        status.scan.queue_cursor.clear();
        return;
    };
    let Some(last_scanner) = status.source_cluster.clone() else { return };
    // An agent that needs an upgrade goes on reading the queues, so a second reader would get only some notifications.
    let stays = inputs.clusters.get(&last_scanner).is_some_and(|cluster| cluster.state() == ClusterState::NeedsUpgrade);
    let next_scanner = || scanners::in_order(inputs, &work.sources).ok()?.into_iter().next();
    let cluster = if stays { last_scanner } else { next_scanner().unwrap_or(last_scanner) };
    let work = Work::Watch(work);
    if let Some(Report::Watch(report)) = report(inputs, &cluster, &work) {
        let paths = report.read(&mut status.scan.queue_cursor);
        if !paths.is_empty() {
            changes::record_paths(status, &paths);
        }
        let (condition_status, reason, message) = match &report.problem {
            None => (ConditionStatus::True, "Receiving", format!("{cluster} receives the notifications")),
            Some(problem) => {
                (ConditionStatus::False, problem.reason.as_str(), format!("{cluster}: {}", problem.message))
            }
        };
        condition(inputs, status, CONDITION, condition_status, reason, &message);
    }
    assign(inputs, next, cluster, work);
}

/// Assigns the folder watches and the polls that the dataset's followers need.
pub(crate) fn plan(inputs: &Inputs<'_>, next: &mut Plan) {
    let watchers = watchers(inputs, &next.status);
    let mut wanted = Vec::new();
    for follower in inputs.followers.iter().filter(|follower| hold::is_active(follower)) {
        wanted.extend(watchers.folders());
        wanted.extend(follower.status.as_ref().and_then(|status| watchers.polls(follower, status)).unwrap_or_default());
    }
    for (cluster, work) in wanted {
        assign(inputs, next, cluster, Work::Watch(work));
    }
}
