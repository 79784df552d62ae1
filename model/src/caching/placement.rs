//! ③ Placement: a pure function that selects clusters and gives a reason for each.
//!
//! Invariants: it is deterministic; passing the result back as `previous` changes nothing; a cluster that holds the
//! data keeps it while merely unresponsive, because nothing is removed on suspicion.

// Add a placement rule:
//
// Here, `exclusion` and `filter_reason` exclude clusters, `rank` prefers some, and `ranked` spreads the
// choice. A new field belongs in `ClusterChoice`, with flags for `fluvial placement` and `fluvial schedule`.
//
// - A cluster that is no longer chosen loses its cache, so exempt those in `previous` from a transient rule. Calling
//   `place` with its own result must change nothing.
// - If the rule reads another field of a Cluster's status, compare it in `put_cluster` (`hub/planner/src/informer.rs`).
//   That requeues much work, so for a field that changes often, requeue only the Placements that use the rule. For a
//   time, set `Decision::requeue_at`.
// - Rules that apply by default also decide where jobs run. `place` sees no datasets: one decision covers the whole
//   Placement.

pub mod health;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use fluvial_kinds::kinds::data::placement::ClusterChoice;
use fluvial_kinds::kinds::fleet::cluster::{CLOUD_LABEL, Cluster, ClusterState, REGION_LABEL, ZONE_LABEL};
use jiff::{SignedDuration, Timestamp};

/// The chosen clusters, sorted by name, and for every cluster the reason why it was or was not chosen.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Decision {
    pub clusters: Vec<String>,
    pub reasons: BTreeMap<String, String>,
    /// When to re-evaluate even if no input changes.
    pub requeue_at: Option<Timestamp>,
}

impl Decision {
    /// At most `max` reasons, with rejected clusters first because users ask about those. The entry `*` counts the
    /// omitted ones.
    pub fn top_reasons(&self, max: usize) -> BTreeMap<String, String> {
        if self.reasons.len() <= max {
            return self.reasons.clone();
        }
        let is_chosen = |name: &&String| self.clusters.binary_search(name).is_ok();
        let (chosen_clusters, rejected_clusters): (Vec<&String>, Vec<&String>) =
            self.reasons.keys().partition(is_chosen);
        let first_reasons = rejected_clusters
            .iter()
            .chain(&chosen_clusters)
            .take(max)
            .map(|name| ((*name).clone(), self.reasons[*name].clone()));
        let mut shown_reasons: BTreeMap<String, String> = first_reasons.collect();
        // Rejected clusters were listed first, so the chosen ones got only the entries that were left.
        let omitted_chosen =
            chosen_clusters.len() - max.saturating_sub(rejected_clusters.len()).min(chosen_clusters.len());
        let omitted_rejected = rejected_clusters.len().saturating_sub(max);
        shown_reasons.insert(
            "*".to_owned(),
            format!("{omitted_chosen} more clusters are chosen, {omitted_rejected} more are not"),
        );
        shown_reasons
    }
}

/// When an unreachable cluster is replaced.
#[derive(Debug, Clone, Copy)]
pub struct Failover {
    /// How long the cluster must be Unreachable, and how long it must be back before its cache may be dropped.
    pub after: SignedDuration,
    pub now: Timestamp,
}

impl Failover {
    /// When the grace period for the cluster's current state ends; may be in the past.
    fn grace_period_end(&self, cluster: &Cluster) -> Timestamp {
        let since = cluster.status.as_ref().and_then(|status| status.state_since);
        since.and_then(|since| since.checked_add(self.after).ok()).unwrap_or(Timestamp::MIN)
    }
}

/// Selects clusters. `previous` is the last selection. Without `failover`, an unresponsive cluster is not replaced.
///
/// With `failover`, a cluster that stays Unreachable past the grace period keeps its data, and a replacement is added.
/// If it recovers there is one cluster too many: the one that became available most recently is dropped, after the same
/// grace period.
pub fn place<'a>(
    choice: &ClusterChoice,
    clusters: impl IntoIterator<Item = &'a Cluster>,
    previous: &[String],
    failover: Option<Failover>,
) -> Decision {
    let mut decision = Decision::default();
    let previous: BTreeSet<&str> = previous.iter().map(String::as_str).collect();
    // Filter out the ineligible clusters, and record why.
    let mut candidates: Vec<&Cluster> = Vec::new();
    for cluster in clusters {
        match filter_reason(choice, cluster, &previous) {
            Some(reason) => {
                decision.reasons.insert(cluster.metadata.name.clone(), format!("not chosen: {reason}"));
            }
            None => candidates.push(cluster),
        }
    }
    let desired_count = choice.count.map_or(candidates.len(), |n| usize::try_from(n).unwrap_or(usize::MAX));
    // A cluster that has been Unreachable past the grace period keeps its cache. It is removed from `candidates`, so
    // that another cluster is chosen in addition.
    if let Some(failover) = &failover {
        candidates.retain(|cluster| {
            let is_lost =
                cluster.state() == ClusterState::Unreachable && failover.grace_period_end(cluster) <= failover.now;
            if is_lost {
                let reason = "keeps its cache, but has been Unreachable too long: another cluster takes its place";
                decision.keep(cluster, reason.to_owned());
            } else if cluster.state() == ClusterState::Unreachable {
                decision.requeue_by(failover.grace_period_end(cluster));
            }
            !is_lost
        });
    }

    // Choose the `desired_count` best-ranked candidates.
    let spread_label = spread_label(&choice.spread_by);
    let eligible_count = candidates.len();
    for (position, (cluster, domain)) in ranked(candidates, spread_label, &previous).into_iter().enumerate() {
        let has_cache = previous.contains(cluster.metadata.name.as_str());
        if position < desired_count {
            let reason = chosen_reason(cluster, spread_label, domain);
            decision.keep(cluster, reason);
            continue;
        }
        // This cluster is not needed. If it has a cache, that is dropped only once its state has lasted for the grace
        // period, so that a flapping cluster does not make caches move back and forth.
        match &failover {
            Some(failover) if has_cache && failover.grace_period_end(cluster) > failover.now => {
                decision.requeue_by(failover.grace_period_end(cluster));
                let reason = format!(
                    "keeps its cache until it has been {} for {:#}, although {desired_count} others are enough",
                    cluster.state().as_str(),
                    failover.after
                );
                decision.keep(cluster, reason);
            }
            _ => {
                let reason = format!("not chosen: eligible, but only {desired_count} of {eligible_count} are needed");
                decision.reasons.insert(cluster.metadata.name.clone(), reason);
            }
        }
    }
    decision.clusters.sort();
    decision
}

/// A cluster's sort key within its failure domain. Clusters that already have the cache come first, then Ready before
/// Suspect, then the longest in that state. The name breaks ties.
type Rank<'a> = (bool, ClusterState, Option<Timestamp>, &'a str);

/// A cluster's sort key within its failure domain; the lowest is chosen first. `previous` is the last selection.
fn rank<'a>(cluster: &'a Cluster, previous: &BTreeSet<&str>) -> Rank<'a> {
    let name = cluster.metadata.name.as_str();
    let has_cache = previous.contains(name);
    let since = if has_cache { cluster.contact_since() } else { None };
    // Waiting for an upgrade must not cost a cluster its cache.
    let state = if cluster.state() == ClusterState::NeedsUpgrade { ClusterState::Ready } else { cluster.state() };
    (!has_cache, state, since, name)
}

/// The clusters in the order in which they are chosen, each with its failure domain. The next cluster always comes from
/// the domain that has had the fewest chosen so far.
fn ranked<'a>(
    candidates: Vec<&'a Cluster>,
    spread_label: Option<&str>,
    previous_clusters: &BTreeSet<&str>,
) -> Vec<(&'a Cluster, &'a str)> {
    let mut domains: BTreeMap<&str, Vec<&Cluster>> = BTreeMap::new();
    for cluster in &candidates {
        let domain = spread_label.and_then(|label| cluster.labels().get(label)).map_or("", String::as_str);
        domains.entry(domain).or_default().push(cluster);
    }
    // A min-heap with one entry for each domain: (clusters taken from it, rank of its best remaining cluster, name).
    let mut domain_queue = BinaryHeap::new();
    for (domain, clusters) in &mut domains {
        // Sort the best one last, so that `pop` returns it.
        clusters.sort_by_cached_key(|cluster| Reverse(rank(cluster, previous_clusters)));
        domain_queue.extend(clusters.last().map(|best| Reverse((0_usize, rank(best, previous_clusters), *domain))));
    }
    let mut order = Vec::with_capacity(candidates.len());
    while let Some(Reverse((taken_count, _, domain))) = domain_queue.pop() {
        let clusters = domains.entry(domain).or_default();
        order.extend(clusters.pop().map(|cluster| (cluster, domain)));
        domain_queue
            .extend(clusters.last().map(|best| Reverse((taken_count + 1, rank(best, previous_clusters), domain))));
    }
    order
}

impl Decision {
    /// Adds a cluster to the chosen ones, with the reason.
    fn keep(&mut self, cluster: &Cluster, reason: String) {
        self.reasons.insert(cluster.metadata.name.clone(), reason);
        self.clusters.push(cluster.metadata.name.clone());
    }

    /// Ensures that the Placement is evaluated again at `at`, or earlier.
    fn requeue_by(&mut self, at: Timestamp) {
        self.requeue_at = Some(self.requeue_at.map_or(at, |requeue_at| requeue_at.min(at)));
    }
}

/// The reason that is shown for a chosen cluster, with its failure domain and any state other than Ready.
fn chosen_reason(cluster: &Cluster, label: Option<&str>, domain: &str) -> String {
    let mut reason = "chosen".to_owned();
    if let Some(label) = label {
        reason.push_str(&format!(": {label}={domain}"));
    }
    if let Some(advice) = cluster.upgrade_advice() {
        reason.push_str(&format!(", although {advice}"));
    } else if cluster.state() != ClusterState::Ready {
        reason.push_str(&format!(", although it is {}: a suspected failure removes nothing", cluster.state().as_str()));
    }
    reason
}

/// Why a cluster cannot be chosen; `None` if it can. A cluster that is not Ready stays eligible only if it is in
/// `previous`, the last selection.
fn filter_reason(choice: &ClusterChoice, cluster: &Cluster, previous: &BTreeSet<&str>) -> Option<String> {
    exclusion(choice, cluster).or_else(|| match cluster.state() {
        ClusterState::Ready => None,
        ClusterState::Suspect | ClusterState::NeedsUpgrade | ClusterState::Unreachable
            if previous.contains(cluster.metadata.name.as_str()) =>
        {
            None
        }
        _ => Some(format!("it is {}", cluster.describe_state())),
    })
}

/// Why a cluster is ineligible whatever its state, if it is.
fn exclusion(choice: &ClusterChoice, cluster: &Cluster) -> Option<String> {
    let name = &cluster.metadata.name;
    if !choice.names.is_empty() && !choice.names.contains(name) {
        return Some("it is not among the named clusters".to_owned());
    }
    if choice.selector.as_ref().is_some_and(|s| !s.matches(cluster.labels())) {
        return Some("its labels do not match the selector".to_owned());
    }
    if cluster.spec.drain || cluster.metadata.deletion_timestamp.is_some() {
        return Some("it is being drained or removed".to_owned());
    }
    let taint = cluster.spec.taints.iter().find(|t| !choice.tolerations.contains(&t.key));
    taint.map(|taint| format!("taint {} is not tolerated", taint.key))
}

/// The label key that `spreadBy` refers to.
fn spread_label(spread_by: &str) -> Option<&str> {
    match spread_by {
        "" => None,
        "cloud" => Some(CLOUD_LABEL),
        "region" => Some(REGION_LABEL),
        "zone" => Some(ZONE_LABEL),
        label => Some(label),
    }
}

#[cfg(test)]
mod tests;
