//! ③ Summarises, for a follower, what its watches and polls have reported.

use fluvial_base::manifest::hash::short_hash;
use fluvial_kinds::kinds::fleet::cluster::ClusterState;
use jiff::Timestamp;

use super::super::context::State;
use crate::copies::claims::Hold;
use crate::datasets::watchers::{Mirror, Watchers};
use crate::protocol::desired::WatchWork;
use crate::protocol::watch::WatchReport;

/// What a follower's folder watch and polls have reported, and whether its agents and copies are healthy.
#[derive(Default)]
pub(super) struct Observations<'a> {
    /// Whether an agent should watch any source folders.
    pub(super) has_folders: bool,
    /// Whether all sources are such watched folders.
    pub(super) has_only_folders: bool,
    /// The latest report of the folder watch.
    pub(super) folders: Option<&'a WatchReport>,
    /// A hash over the listings of all sources and mirrors. `None` unless every poll has reported a listing.
    pub(super) fingerprint: Option<String>,
    /// When the hub last heard from an agent of a source or mirror that is not Ready. `None` if all of them are Ready.
    pub(super) silent_since: Option<Timestamp>,
    /// The latest time at which the cluster of a source or mirror became `NeedsUpgrade`. `None` if none is.
    pub(super) outdated_since: Option<Timestamp>,
    /// Whether the catalog suggests that a pass would succeed and find no changes.
    pub(super) is_in_order: bool,
}

impl<'a> Observations<'a> {
    /// Collects the reports of the follower's folder watch and polls, and checks whether its agents and mirrors are
    /// healthy.
    pub(super) fn of(state: &State<'a>) -> Self {
        let inputs = state.inputs;
        let dataset_status = &state.dataset_status;
        let Some(dataset) = inputs.dataset else { return Self::default() };
        let watchers = Watchers { dataset, dataset_status, storages: inputs.storages, clusters: inputs.clusters };
        let report_of = |cluster: &str, work: &WatchWork| {
            inputs
                .watches
                .iter()
                .find(|watch| watch.cluster == cluster && watch.id.ends_with(&work.request))
                .map(|watch| watch.report)
        };
        let polls = watchers.polls(inputs.operation, &state.status);
        let poll_fingerprints: Option<String> = polls.and_then(|polls| {
            polls.iter().map(|(cluster, work)| report_of(cluster, work)?.fingerprint.as_deref()).collect()
        });
        let mirrors = watchers.mirrors(inputs.operation, &state.status);
        let agent_clusters =
            mirrors.iter().flatten().map(|mirror| mirror.executor).chain(&dataset_status.source_cluster);
        let unready_statuses = agent_clusters
            .map(|name| inputs.clusters.get(name).and_then(|cluster| cluster.status.as_ref()))
            .filter(|status| status.is_none_or(|status| status.state != ClusterState::Ready));
        let outdated_since = unready_statuses
            .clone()
            .flatten()
            .filter(|status| status.state == ClusterState::NeedsUpgrade)
            .filter_map(|status| status.state_since)
            .max();
        let silent_since =
            unready_statuses.map(|status| status.and_then(|status| status.last_seen).unwrap_or_default()).min();
        let is_current = |mirror: &Mirror<'_>| {
            dataset_status.is_current(mirror.copy) && Hold::of(mirror.copy).is_none() && !mirror.storage.spec.draining
        };
        let folder_watch = watchers.folders();
        Self {
            has_folders: folder_watch.is_some(),
            has_only_folders: folder_watch
                .as_ref()
                .is_some_and(|(_, work)| work.sources.len() == dataset.sources().len()),
            folders: folder_watch.and_then(|(cluster, work)| report_of(&cluster, &work)),
            fingerprint: poll_fingerprints.map(|poll_fingerprints| short_hash(&poll_fingerprints, 32)),
            silent_since,
            outdated_since,
            is_in_order: silent_since.is_none()
                && dataset_status.rollback.is_none()
                && state.status.operation.problem.is_none()
                && mirrors.is_some_and(|mirrors| mirrors.iter().all(is_current)),
        }
    }

    /// Whether all sources are folders whose changes the kernel reports.
    pub(super) fn is_watched(&self) -> bool {
        self.has_only_folders && self.folders.is_some_and(|report| report.problem.is_none())
    }
}
