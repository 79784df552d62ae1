//! ⑧ Whether a Placement is ready: all that it names exists, its clusters respond, their caches are filled, and pods
//! can mount them.

use std::collections::BTreeMap;

use fluvial_base::cache::CachePhase;
use fluvial_kinds::kinds::data::placement::{Placement, PlacementStatus};
use fluvial_kinds::kinds::fleet::cachelocation::CacheLocationStatus;
use fluvial_kinds::kinds::fleet::cluster::{Cluster, ClusterState};
use fluvial_kinds::status::readiness::{Health, Readiness};
use jiff::{SignedDuration, Timestamp};

use super::Decision;

/// For this long after its creation, a Placement is not stalled by missing objects, because the same chart may still
/// create them.
const GRACE: SignedDuration = SignedDuration::from_secs(5);
/// The most datasets or clusters that one list in a status message names.
const MAX_NAMED: usize = 10;

/// The inputs for judging a Placement's readiness, besides its caches.
#[derive(Debug, Clone, Copy)]
pub struct Inputs<'a> {
    pub placement: &'a Placement,
    /// The Placement's new status.
    pub status: &'a PlacementStatus,
    pub decision: &'a Decision,
    pub clusters: &'a BTreeMap<String, Cluster>,
    /// The datasets that the Placement names and that do not exist.
    pub missing_datasets: &'a [&'a String],
    pub now: Timestamp,
}

/// The named clusters that do not exist, each with its reason.
pub fn missing_clusters<'a>(
    placement: &'a Placement,
    clusters: &'a BTreeMap<String, Cluster>,
) -> impl Iterator<Item = (String, String)> {
    let missing = placement.spec.clusters.names.iter().filter(|name| !clusters.contains_key(*name));
    missing.take(MAX_NAMED).map(|name| (name.clone(), format!("no cluster {name}")))
}

/// Whether the Placement is still in its grace period, at whose end the result of [`obstacle`] may turn into `Stalled`
/// without any other change.
pub fn is_new(placement: &Placement, now: Timestamp) -> bool {
    placement.metadata.creation_timestamp.is_some_and(|created| now.duration_since(created).abs() < GRACE)
}

/// Why a Placement is not ready, regardless of what its caches hold: it has expired, names missing objects, or has too
/// few responding clusters. `None` if none of these applies.
pub fn obstacle(inputs: &Inputs<'_>) -> Option<Readiness> {
    let Inputs { placement, status, decision, clusters, missing_datasets, now } = *inputs;
    let health_if_user_must_act = if is_new(placement, now) { Health::Reconciling } else { Health::Stalled };
    if let Some(time) = status.expired_at {
        return Some(Readiness::new(Health::Stalled, "Expired", format!("it expired at {time}")));
    }
    let dataset_problems = missing_datasets.iter().take(MAX_NAMED).map(|name| format!("no dataset {name}"));
    let missing_objects: Vec<String> =
        missing_clusters(placement, clusters).map(|(_, why)| why).chain(dataset_problems).collect();
    if !missing_objects.is_empty() {
        return Some(Readiness::new(health_if_user_must_act, "NotFound", missing_objects.join("; ")));
    }
    if status.datasets == 0 {
        return Some(Readiness::new(health_if_user_must_act, "NoDatasets", "no dataset matches the selector"));
    }

    // With enough clusters chosen, it only remains to check that they respond.
    let choice = &placement.spec.clusters;
    let is_chosen = |name: &String| decision.clusters.binary_search(name).is_ok();
    let has_enough = match choice.count {
        Some(count) => u32::try_from(decision.clusters.len()).is_ok_and(|chosen| chosen >= count),
        None if choice.selector.is_some() => !decision.clusters.is_empty(),
        None => !decision.clusters.is_empty() && choice.names.iter().all(is_chosen),
    };
    if has_enough {
        return silent_clusters(decision, clusters);
    }

    // Too few clusters are chosen, so report why the others were refused.
    let is_wanted = |name: &String| !is_chosen(name) && (choice.names.is_empty() || choice.names.contains(name));
    let refusals = || decision.reasons.iter().filter(|(name, _)| is_wanted(name));
    // A cluster that is rejected only because it is not Ready is waited for, since its agent may be about to connect.
    let is_awaited = |name: &String| {
        let is_otherwise_eligible = |cluster: &Cluster| super::exclusion(choice, cluster).is_none();
        clusters
            .get(name)
            .is_some_and(|cluster| cluster.state() != ClusterState::Ready && is_otherwise_eligible(cluster))
    };
    let health =
        if refusals().any(|(name, _)| is_awaited(name)) { Health::Reconciling } else { health_if_user_must_act };
    let summary = format!("too few clusters, {} chosen", decision.clusters.len());
    let reasons = refusals().take(MAX_NAMED).map(|(name, why)| format!("{name}: {why}"));
    Some(Readiness::new(health, "TooFewClusters", [summary].into_iter().chain(reasons).collect::<Vec<_>>().join("; ")))
}

/// A not-ready verdict that names the chosen clusters whose agents have stopped responding, so that their last reports
/// prove nothing. `None` if no chosen cluster is Unreachable.
fn silent_clusters(decision: &Decision, clusters: &BTreeMap<String, Cluster>) -> Option<Readiness> {
    let is_silent =
        |name: &&String| clusters.get(*name).is_some_and(|cluster| cluster.state() == ClusterState::Unreachable);
    let silent: Vec<&str> = decision.clusters.iter().filter(is_silent).take(MAX_NAMED).map(String::as_str).collect();
    if silent.is_empty() {
        return None;
    }
    let message = format!("no agent responds in {}, so the state of the caches there is unknown", silent.join(", "));
    Some(Readiness::new(Health::Reconciling, "ClusterUnreachable", message))
}

/// Whether `phase` alone shows that a cache of the whole dataset satisfies the Placement. Always false if the Placement
/// asks for a specific version.
pub fn is_satisfied_by(placement: &Placement, phase: CachePhase) -> bool {
    placement.spec.version.is_empty() && phase >= needed_phase(placement)
}

/// The phase that a cache must have reached to satisfy the Placement.
fn needed_phase(placement: &Placement) -> CachePhase {
    if placement.spec.is_on_demand() { CachePhase::OnDemand } else { CachePhase::Ready }
}

/// Why the cache of one dataset in one cluster does not satisfy the Placement. `status` is that of the CacheLocation.
pub fn cache_problem(
    placement: &Placement,
    dataset: &str,
    cluster: &str,
    status: Option<CacheLocationStatus>,
) -> Option<Readiness> {
    let status = status.and_then(|status| status.for_placement(placement)).unwrap_or_default();
    // A problem with the PersistentVolumeClaim is reported immediately if it is stalled, and otherwise only once the
    // cache has reached the needed phase.
    if let Some(problem) = status.claim_problem(placement)
        && (problem.stalled || CachePhase::parse(&status.phase) >= Some(needed_phase(placement)))
    {
        let health = if problem.stalled { Health::Stalled } else { Health::Reconciling };
        return Some(Readiness::new(health, problem.reason.as_str(), problem.describe(dataset, cluster)));
    }
    let (health, reason) = match CachePhase::parse(&status.phase) {
        Some(phase) if phase >= needed_phase(placement) => return None,
        Some(CachePhase::Failed) => (Health::Stalled, "CacheFailed"),
        Some(CachePhase::Partial) => (Health::Stalled, "CacheIncomplete"),
        _ => (Health::Reconciling, "Filling"),
    };
    let phase = if status.phase.is_empty() { "Pending" } else { &status.phase };
    let separator = if status.message.is_empty() { "" } else { ": " };
    Some(Readiness::new(health, reason, format!("{dataset} in {cluster} is {phase}{separator}{}", status.message)))
}

#[cfg(test)]
mod tests {
    use fluvial_kinds::resource::Resource as _;
    use serde_json::{Value, json};

    use super::*;
    use crate::caching::placement::place;

    fn judged(choice: Value, missing_datasets: &[&String], age: i64) -> Option<(Health, String)> {
        let cluster = |(name, state): (&str, &str)| {
            let cluster = json!({ "metadata": { "name": name }, "status": { "state": state } });
            (name.to_owned(), Cluster::from_value(&cluster).unwrap())
        };
        let clusters = BTreeMap::from([("a", "Ready"), ("joining", "Pending")].map(cluster));
        let placement =
            json!({ "metadata": { "creationTimestamp": Timestamp::UNIX_EPOCH }, "spec": { "clusters": choice } });
        let placement = &Placement::from_value(&placement).unwrap();
        let decision = &place(&placement.spec.clusters, clusters.values(), &[], None);
        let status = &PlacementStatus { datasets: 1, ..Default::default() };
        let now = Timestamp::from_second(age).unwrap();
        let found = obstacle(&Inputs { placement, status, decision, clusters: &clusters, missing_datasets, now });
        found.map(|found| (found.health, found.message))
    }

    #[test]
    fn placement_is_stalled_only_by_what_no_agent_can_mend() {
        let health = |choice| judged(choice, &[], 60).map(|(health, _)| health);
        assert_eq!(health(json!({ "names": ["a"] })), None);
        assert_eq!(health(json!({})), None);
        assert_eq!(health(json!({ "names": ["a", "joining"] })), Some(Health::Reconciling));
        assert_eq!(health(json!({ "count": 2 })), Some(Health::Reconciling));
        assert_eq!(health(json!({ "selector": { "matchLabels": { "no": "such" } } })), Some(Health::Stalled));
        let misspelt = |age| judged(json!({ "names": ["a", "zz"] }), &[&"x".to_owned()], age).unwrap();
        assert_eq!(misspelt(60), (Health::Stalled, "no cluster zz; no dataset x".to_owned()));
        assert_eq!(misspelt(1).0, Health::Reconciling);
    }
}
