//! ⑧ Which Storages, copies and sources can be read at present.
//!
//! The leader has agents look at each Storage and at its copies in turn ([`judge`], [`record_look`]). The dataset controller passes
//! an outage on to the copies in that Storage, and to the sources on its server.
//!
//! Invariant: an absence changes no copy's state, so a place counts again when it is back.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};

use crate::endpoint::mount_endpoints;
use crate::kinds::{Absence, Cluster, ClusterState, Dataset, DatasetStatus, Home, HomeState, Storage};
use crate::lending::Access;
use crate::{features, lending, route, sites};

/// The reason of an outage if no agent that reaches the Storage is connected. The hub itself may be the one that is cut off.
pub const NO_AGENT: &str = "NoAgent";
const CLUSTER_REMOVED: &str = "ClusterRemoved";
/// How old a copy's `seenTime` may get before a look is worth a write to the store.
const SEEN_PRECISION: SignedDuration = SignedDuration::from_hours(1);

/// A rule leaves a longer pause between two scans only if it has thousands of datasets, or was told to.
const PACED_SCANS: SignedDuration = SignedDuration::from_mins(11);

/// Who can tell whether a Storage answers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Witness<'a> {
    /// The agent of this cluster is to look.
    Agent(&'a str),
    /// Its agent is connected, and too old to look or not allowed to.
    Unable,
    /// The reason and message of its outage.
    Nobody(&'static str, String),
}

/// Chooses the Storage's own agent or, for a bucket whose cluster is away, another that reaches it.
#[must_use]
pub fn judge<'a>(storage: &'a Storage, clusters: &'a BTreeMap<String, Cluster>) -> Witness<'a> {
    let (own, endpoint) = (&storage.spec.cluster, sites::endpoint_of(storage));
    let can_look = |cluster: &Cluster| {
        features::supports(cluster, features::LOOKS)
            && lending::refusal_in(cluster, endpoint.as_slice(), Access::Read).is_none()
    };
    let Some(cluster) = clusters.get(own).filter(|cluster| cluster.metadata.deletion_timestamp.is_none()) else {
        let name = &storage.metadata.name;
        let advice = format!("; give it another with `fluvial storage set {name} --cluster CLUSTER`");
        let advice = if storage.is_local() { "" } else { &advice };
        return Witness::Nobody(CLUSTER_REMOVED, format!("its cluster {own} was removed{advice}"));
    };
    let is_open =
        !storage.is_local() && endpoint.iter().flat_map(|it| it.secrets.values()).all(|it| it.cluster.is_empty());
    let is_ready = |cluster: &Cluster| cluster.state() == ClusterState::Ready;
    let needs_other = is_open && !is_ready(cluster);
    match clusters.iter().find(|(_, other)| needs_other && is_ready(other) && can_look(other)) {
        Some((other, _)) => Witness::Agent(other),
        None if !route::is_available(cluster) => {
            Witness::Nobody(NO_AGENT, format!("its cluster {own} is {}", cluster.state().as_str()))
        }
        None if can_look(cluster) => Witness::Agent(own),
        None => Witness::Unable,
    }
}

/// Whether most Storages are out of the hub's sight, which more likely says something about the hub.
#[must_use]
pub fn is_cut_off(storages: &BTreeMap<String, Storage>) -> bool {
    let unseen = storages.values().filter_map(Storage::outage).filter(|outage| outage.reason == NO_AGENT).count();
    unseen >= 2 && unseen * 2 > storages.len()
}

/// Records whether a look that began at `began` has found files of a copy. Returns whether that changed anything.
pub fn record_look(dataset: &mut Dataset, (storage, uri): (&str, &str), is_there: bool, began: Timestamp) -> bool {
    let is_it = |home: &Home| home.storage == storage && home.uri == uri;
    // A copy that is the source may have been emptied on purpose.
    let is_emptied = |status: &DatasetStatus| {
        status.files == 0 && status.homes.iter().any(|it| is_it(it) && dataset.has_source_in(it))
    };
    let is_there = is_there || dataset.status.as_ref().is_some_and(is_emptied);
    let Some(home) = dataset.status.iter_mut().flat_map(|status| &mut status.homes).find(|home| is_it(home)) else {
        return false;
    };
    // A pass knows better.
    if home.state != HomeState::Ready || home.files == 0 || home.keeping.pass.is_some() || home.verified_time >= began {
        return false;
    }
    let was_missing = home.absence.as_ref().is_some_and(|absence| absence.is_missing());
    if !is_there && !was_missing {
        let message = format!("Storage {storage} answers, and has no file of it");
        home.absence = Some(Box::new(Absence { reason: Absence::MISSING.to_owned(), message, since: began }));
        return true;
    }
    let is_news = is_there && (was_missing || is_stale(home.seen_time.unwrap_or(home.verified_time), began));
    if is_news {
        home.absence.take_if(|absence| absence.is_missing());
        home.seen_time = Some(began);
    }
    is_news
}

/// Whether a copy that was last seen at `seen` is due for a new date.
#[must_use]
pub fn is_stale(seen: Timestamp, now: Timestamp) -> bool {
    now.duration_since(seen).abs() > SEEN_PRECISION
}

/// Brings the absences of a dataset's copies and sources up to date.
pub(crate) fn reconcile(
    dataset: &Dataset,
    status: &mut DatasetStatus,
    storages: &BTreeMap<String, Storage>,
    clusters: &BTreeMap<String, Cluster>,
    now: Timestamp,
) {
    for home in status.homes.iter_mut().filter(|home| !home.absence.as_ref().is_some_and(|it| it.is_missing())) {
        let outage = storages.get(&home.storage).and_then(Storage::outage);
        home.claim.has_returned |= home.absence.is_some() && outage.is_none() && home.claim.changed_at > 0;
        home.absence = outage.map(|outage| Box::new(Absence::unreachable(&outage.message, outage.since)));
    }
    let since = status.source_absence.as_ref().map_or(now, |absence| absence.since);
    let why = source_outage(dataset, status, storages, clusters);
    status.source_absence = why.map(|message| Box::new(Absence::unreachable(message, since)));

    // A bucket may have gone with the cluster that listed it. Another cluster finds out.
    let lister = status.source_cluster.as_ref().map(|name| clusters.get(name));
    let is_doubtful = lister.is_some_and(|cluster| cluster.is_none_or(|it| it.state() == ClusterState::Unreachable));
    // With very many datasets under rules, each waits for its turn.
    let turn = status.protection.as_ref().and_then(|it| it.scan_time).zip(status.scanned_time);
    let is_paced = turn.is_some_and(|(next, last)| next.duration_since(last) > PACED_SCANS);
    if is_doubtful && !is_paced && status.source_absence.is_none() && !status.homes.is_empty() {
        request_scan(status);
    }
}

/// Has the sources listed, unless that is under way or has failed.
pub(crate) fn request_scan(status: &mut DatasetStatus) {
    status.scans_requested += u64::from(status.is_scanned() && status.scans_answered >= status.scans_requested);
}

fn source_outage(
    dataset: &Dataset,
    status: &DatasetStatus,
    storages: &BTreeMap<String, Storage>,
    clusters: &BTreeMap<String, Cluster>,
) -> Option<String> {
    let name = status.source_cluster.as_ref()?;
    let cluster = clusters.get(name);
    let is_away = !cluster.is_some_and(route::is_available);
    let has_outage = || storages.values().any(|storage| storage.outage().is_some());
    let has_absent_home = status.homes.iter().any(|home| home.absence.is_some());
    if !(is_away || has_absent_home || has_outage()) || status.engines.iter().any(|engine| engine.source) {
        return None;
    }
    let around = status.homes.iter().find(|home| home.absence.is_some() && dataset.has_source_in(home));
    if let Some(absence) = around.and_then(|home| home.absence.as_ref()) {
        return Some(absence.message.clone());
    }
    let endpoints = mount_endpoints(dataset);
    if endpoints.iter().any(|endpoint| endpoint.uri.is_local()) {
        let state = cluster.map_or_else(|| "was removed".to_owned(), |it| format!("is {}", it.state().as_str()));
        return is_away.then(|| format!("its cluster {name} {state}"));
    }
    storages.values().find_map(|storage| {
        let outage = storage.outage().filter(|outage| outage.reason == Absence::UNREACHABLE)?;
        let down = sites::endpoint_of(storage)?;
        // Without an address, a provider has many servers.
        let is_there = |source: &crate::desired::Endpoint| {
            sites::is_same_server(source, &down)
                && (!down.server().is_empty() || source.uri.authority() == down.uri.authority())
        };
        let was_listed_since = status.is_scanned() && status.scanned_time > Some(outage.since);
        (endpoints.iter().any(is_there) && !was_listed_since)
            .then(|| format!("its server, which is that of Storage {}, does not answer", storage.metadata.name))
    })
}
