//! ③ What the reports of watches and polls tell a follower.

use jiff::Timestamp;

use super::super::context::State;
use crate::claims::Hold;
use crate::desired::WatchWork;
use crate::kinds::ClusterState;
use crate::manifest::short_hash;
use crate::watch::WatchReport;
use crate::watchers::{Mirror, Watchers};

#[derive(Default)]
pub(super) struct Outlook<'a> {
    /// Whether an agent is to watch folders, and whether they are all of the sources.
    pub(super) has_folders: bool,
    pub(super) has_only_folders: bool,
    pub(super) folders: Option<&'a WatchReport>,
    /// Of all ends, if each has been listed by its latest poll.
    pub(super) fingerprint: Option<String>,
    /// When the hub last heard from an agent at one of the ends, if that is away.
    pub(super) silent_since: Option<Timestamp>,
    /// As far as the catalog knows, a pass would succeed and find nothing.
    pub(super) is_in_order: bool,
}

impl<'a> Outlook<'a> {
    pub(super) fn of(state: &State<'a>) -> Self {
        let (inputs, known) = (state.inputs, &state.known);
        let Some(dataset) = inputs.dataset else { return Self::default() };
        let watchers = Watchers { dataset, known, storages: inputs.storages, clusters: inputs.clusters };
        let report = |cluster: &str, work: &WatchWork| {
            inputs.watches.iter().find(|(at, id, _)| *at == cluster && id.ends_with(&work.request)).map(|it| it.2)
        };
        let polls = watchers.polls(inputs.operation, &state.status);
        let hashes: Option<String> =
            polls.and_then(|polls| polls.iter().map(|(at, work)| report(at, work)?.fingerprint.as_deref()).collect());
        let mirrors = watchers.mirrors(inputs.operation, &state.status);
        let agents = mirrors.iter().flatten().map(|mirror| mirror.executor).chain(&known.source_cluster);
        let away = agents
            .map(|name| inputs.clusters.get(name).and_then(|cluster| cluster.status.as_ref()))
            .filter(|status| status.is_none_or(|status| status.state != ClusterState::Ready));
        let silent_since = away.map(|status| status.and_then(|it| it.last_seen).unwrap_or_default()).min();
        let is_current =
            |it: &Mirror<'_>| known.is_current(it.home) && Hold::of(it.home).is_none() && !it.storage.spec.draining;
        let folders = watchers.folders();
        Self {
            has_folders: folders.is_some(),
            has_only_folders: folders.as_ref().is_some_and(|(_, work)| work.sources.len() == dataset.sources().len()),
            folders: folders.and_then(|(cluster, work)| report(&cluster, &work)),
            fingerprint: hashes.map(|hashes| short_hash(&hashes, 32)),
            silent_since,
            is_in_order: silent_since.is_none()
                && known.rollback.is_none()
                && state.status.operation.problem.is_none()
                && mirrors.is_some_and(|mirrors| mirrors.iter().all(is_current)),
        }
    }

    /// Whether the kernel reports the changes of all sources.
    pub(super) fn is_watched(&self) -> bool {
        self.has_only_folders && self.folders.is_some_and(|report| report.problem.is_none())
    }
}
