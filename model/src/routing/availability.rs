//! ⑧ Which Storages, copies and sources can be read at present.
//!
//! The leader has agents run a health check on each Storage and on its copies in turn ([`choose_checker`],
//! [`record_health_check`]). The dataset controller then passes a Storage's outage on to the copies in that Storage,
//! and to the sources on the same server.
//!
//! Invariant: an outage does not change a copy's state, so the copy counts again as soon as the outage ends.

use std::collections::BTreeMap;

use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::data::dataset::{CopyState, Dataset, DatasetCopy, DatasetStatus};
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::fleet::cluster::{Cluster, ClusterState};
use fluvial_kinds::kinds::parts::outage::Outage;
use fluvial_kinds::sources::loans::Access;
use jiff::{SignedDuration, Timestamp};

use crate::endpoint::mount_endpoints;
use crate::routing::{route, sites};
use crate::tenancy::{detached, lending};

/// How old a copy's `seenTime` may get before a successful health check updates it. Each update is a write to the
/// store.
const SEEN_PRECISION: SignedDuration = SignedDuration::from_hours(1);

/// A dataset whose scheduled scans are further apart than this gets no extra scan when its cluster is unreachable.
///
/// Such a gap means that the dataset's CopyRule covers thousands of datasets or has a long interval.
const PACED_SCANS: SignedDuration = SignedDuration::from_mins(11);

/// Which agent can run a Storage's health check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HealthChecker<'a> {
    /// The agent of this cluster runs the check.
    Agent(&'a str),
    /// The Storage's agent is connected, but needs an upgrade or lacks the cloud identity.
    Unable,
    /// No agent can reach the Storage. The values are the reason and message of the resulting outage.
    Nobody(Reason, String),
}

/// Chooses the agent for a Storage's health check: the Storage's own agent or, for a bucket whose cluster is not Ready,
/// another agent that reaches the bucket.
pub fn choose_checker<'a>(storage: &'a Storage, clusters: &'a BTreeMap<String, Cluster>) -> HealthChecker<'a> {
    let own_cluster = &storage.spec.cluster;
    let endpoint = sites::endpoint_of(storage);
    let can_check = |cluster: &Cluster| lending::refusal_in(cluster, endpoint.as_slice(), Access::Read).is_none();
    let Some(cluster) = clusters.get(own_cluster).filter(|cluster| cluster.metadata.deletion_timestamp.is_none())
    else {
        let name = &storage.metadata.name;
        let bucket_advice = format!("; give it another with `fluvial storage set {name} --cluster CLUSTER`");
        let advice = if storage.is_local() { "" } else { &bucket_advice };
        return HealthChecker::Nobody(Reason::ClusterRemoved, format!("its cluster {own_cluster} was removed{advice}"));
    };
    // Any agent can open a bucket, unless its Secrets are stored in one particular cluster.
    let is_reachable_by_all = !storage.is_local()
        && endpoint.iter().flat_map(|endpoint| endpoint.secrets.values()).all(|secret| secret.cluster.is_empty());
    let is_ready = |cluster: &Cluster| cluster.state() == ClusterState::Ready;
    let needs_other_agent = is_reachable_by_all && !is_ready(cluster);
    match clusters.iter().find(|(_, other)| needs_other_agent && is_ready(other) && can_check(other)) {
        Some((other, _)) => HealthChecker::Agent(other),
        None if cluster.state() == ClusterState::NeedsUpgrade => HealthChecker::Unable,
        None if !route::is_available(cluster) => {
            HealthChecker::Nobody(Reason::NoAgent, format!("its cluster {own_cluster} is {}", cluster.state().as_str()))
        }
        None if can_check(cluster) => HealthChecker::Agent(own_cluster),
        None => HealthChecker::Unable,
    }
}

/// Whether the hub itself seems to be cut off: most Storages, and at least two, have no connected agent. That is more
/// likely than a failure of all those Storages.
pub fn is_cut_off(storages: &BTreeMap<String, Storage>) -> bool {
    let unseen =
        storages.values().filter_map(Storage::outage).filter(|outage| outage.reason == Reason::NoAgent).count();
    unseen >= 2 && unseen * 2 > storages.len()
}

/// Records whether a health check that started at `check_start` has found files of the copy at `uri`. Returns whether
/// the dataset's status changed.
pub fn record_health_check(
    dataset: &mut Dataset,
    storage: &str,
    uri: &str,
    has_files: bool,
    check_start: Timestamp,
) -> bool {
    let is_checked_copy = |copy: &DatasetCopy| copy.storage == storage && copy.uri == uri;
    // If the dataset is empty and this copy is its source, the copy is rightly empty and must not count as missing.
    let is_emptied = |status: &DatasetStatus| {
        status.files == 0 && status.homes.iter().any(|copy| is_checked_copy(copy) && dataset.has_source_in(copy))
    };
    let has_files = has_files || dataset.status.as_ref().is_some_and(is_emptied);
    let Some(copy) = dataset.status.iter_mut().flat_map(|status| &mut status.homes).find(|copy| is_checked_copy(copy))
    else {
        return false;
    };
    // The result is ignored for a copy that is not expected to have files, and if a pass is running or has verified the
    // copy since the check began.
    let should_have_files = copy.state == CopyState::Ready && copy.files > 0;
    let is_result_outdated = copy.keeping.pass.is_some() || copy.verified_time >= check_start;
    if !should_have_files || is_result_outdated {
        return false;
    }
    // Record a new outage if the files are gone. If they are there, end that outage and refresh `seenTime`.
    let was_missing = copy.outage.as_ref().is_some_and(|outage| outage.is_missing());
    if !has_files && !was_missing {
        let message = format!("Storage {storage} answers, and has no file of it");
        copy.outage = Some(Box::new(Outage { reason: Reason::Missing, message, since: check_start }));
        return true;
    }
    let needs_update =
        has_files && (was_missing || is_stale(copy.seen_time.unwrap_or(copy.verified_time), check_start));
    if needs_update {
        copy.outage.take_if(|outage| outage.is_missing());
        copy.seen_time = Some(check_start);
    }
    needs_update
}

/// Whether a copy's `seenTime` is old enough to be updated.
pub fn is_stale(seen: Timestamp, now: Timestamp) -> bool {
    now.duration_since(seen).abs() > SEEN_PRECISION
}

/// Brings the outages of a dataset's copies and sources up to date, and requests a scan if it is unclear whether the
/// sources still answer.
pub(crate) fn reconcile(
    dataset: &Dataset,
    status: &mut DatasetStatus,
    storages: &BTreeMap<String, Storage>,
    clusters: &BTreeMap<String, Cluster>,
    now: Timestamp,
) {
    // Each copy takes over its Storage's outage, except a copy whose files were found to be missing.
    for copy in status.homes.iter_mut().filter(|copy| !copy.outage.as_ref().is_some_and(|outage| outage.is_missing())) {
        let outage = storages.get(&copy.storage).and_then(Storage::outage);
        copy.claim.has_returned |= copy.outage.is_some() && outage.is_none() && copy.claim.changed_at > 0;
        copy.outage = outage.map(|outage| Box::new(Outage::unreachable(&outage.message, outage.since)));
    }
    let outage_start = status.source_outage.as_ref().map_or(now, |outage| outage.since);
    let why = source_outage(dataset, status, storages, clusters);
    status.source_outage = why.map(|message| Box::new(Outage::unreachable(message, outage_start)));

    // If the cluster that scanned the sources is gone or unreachable, their bucket may have failed too. A scan by
    // another cluster shows whether it has.
    let scanning_cluster = status.source_cluster.as_ref().map(|name| clusters.get(name));
    let is_scanner_away = scanning_cluster
        .is_some_and(|cluster| cluster.is_none_or(|cluster| cluster.state() == ClusterState::Unreachable));
    // When rules cover very many datasets, each dataset waits for its scheduled scan instead.
    let next_and_last_scan =
        status.protection.as_ref().and_then(|protection| protection.scan_time).zip(status.scanned_time);
    let awaits_scheduled_scan = next_and_last_scan.is_some_and(|(next, last)| next.duration_since(last) > PACED_SCANS);
    if is_scanner_away && !awaits_scheduled_scan && status.source_outage.is_none() && !status.homes.is_empty() {
        request_scan(status);
    }
}

/// Requests a scan of the sources, unless a request is already open or the last scan has failed.
pub(crate) fn request_scan(status: &mut DatasetStatus) {
    if status.is_scanned() && !status.scan.has_open_request() {
        status.scan.request();
    }
}

/// Why a dataset's sources are unreachable, as far as the states of clusters, Storages and copies show. `None` if no
/// outage is known to affect them.
fn source_outage(
    dataset: &Dataset,
    status: &DatasetStatus,
    storages: &BTreeMap<String, Storage>,
    clusters: &BTreeMap<String, Cluster>,
) -> Option<String> {
    let source_cluster = status.source_cluster.as_ref()?;
    if let Some(why) = detached::refusal(dataset) {
        return Some(why);
    }

    // Return early if nothing is down, or if a cache engine is the dataset's source.
    let cluster = clusters.get(source_cluster);
    let is_cluster_away = !cluster.is_some_and(route::is_connected);
    let has_storage_outage = || storages.values().any(|storage| storage.outage().is_some());
    let has_copy_in_outage = status.homes.iter().any(|copy| copy.outage.is_some());
    if !(is_cluster_away || has_copy_in_outage || has_storage_outage())
        || status.engines.iter().any(|engine| engine.source)
    {
        return None;
    }

    // A source that lies in a copy shares that copy's outage.
    let copy_with_source = status.homes.iter().find(|copy| copy.outage.is_some() && dataset.has_source_in(copy));
    if let Some(outage) = copy_with_source.and_then(|copy| copy.outage.as_ref()) {
        return Some(outage.message.clone());
    }

    // Local sources are unreachable exactly when their cluster is.
    let endpoints = mount_endpoints(dataset);
    if endpoints.iter().any(|endpoint| endpoint.uri.is_local()) {
        let state =
            cluster.map_or_else(|| "was removed".to_owned(), |cluster| format!("is {}", cluster.state().as_str()));
        return is_cluster_away.then(|| format!("its cluster {source_cluster} {state}"));
    }

    // Remote sources count as down if a Storage on their server is down, unless a scan has succeeded since.
    storages.values().find_map(|storage| {
        let outage = storage.outage().filter(|outage| outage.reason == Reason::Unreachable)?;
        let down_endpoint = sites::endpoint_of(storage)?;
        // A provider's default endpoint stands for many servers, so without an explicit endpoint only the same bucket
        // counts.
        let is_on_that_server = |source: &crate::protocol::desired::Endpoint| {
            sites::is_same_server(source, &down_endpoint)
                && (!down_endpoint.server().is_empty() || source.uri.authority() == down_endpoint.uri.authority())
        };
        let was_listed_since = status.is_scanned() && status.scanned_time > Some(outage.since);
        (endpoints.iter().any(is_on_that_server) && !was_listed_since)
            .then(|| format!("its server, which is that of Storage {}, does not answer", storage.metadata.name))
    })
}
