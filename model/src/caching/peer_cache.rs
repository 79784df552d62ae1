//! ⑤ Cache sharing within a cluster: which nodes cache a dataset, and which are asked for a range that its owner
//! lacks. [`fluvial_base::pool`] chooses the owners.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use fluvial_base::pool::{Member, RangeKey};
use serde::{Deserialize, Serialize};

use crate::protocol::desired::{CacheWork, WorkerNodes};

/// How many nodes are asked for a range in the order of their scores, before the source is.
const RANKED_HOLDERS: usize = 4;

/// A node that shares its cache.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// The node's name in the cluster.
    pub name: String,
    /// The address on which the node listens, as `HOST:PORT`.
    pub address: String,
    /// The cache capacity, used as the node's weight. A node with zero capacity owns nothing.
    pub capacity_bytes: u64,
    /// Whether this is the agent that represents the cluster to the hub.
    #[serde(rename = "leads")]
    pub is_cluster_agent: bool,
    /// Whether the node is about to stop. It owns nothing, but still serves what it has.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_draining: bool,
    /// The datasets' node constraints that this node does not satisfy ([`WorkerNodes::rule`]).
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unmet: BTreeSet<String>,
    /// The uid of the dataset that has this node exclusively, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub only: Option<String>,
    /// For a PVC exporter pod: the directories that it exports to the nodes, as `NAMESPACE/CLAIM/DIR`.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub claims: BTreeSet<String>,
    /// The uids of the datasets of which this node had the most, and at least half a version, when a node last joined.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub holds: BTreeSet<String>,
}

/// A dataset's requirements for its cache nodes. By default, all nodes with capacity are used.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WorkerRequirements {
    /// The number of nodes; all eligible ones if unset.
    pub replicas: Option<usize>,
    /// The hash of the constraints that the nodes must satisfy.
    pub rule: Option<String>,
    /// Whether the nodes must cache no other dataset.
    pub exclusive: bool,
    /// The names of the worker nodes, if an external engine has chosen them.
    pub named: Option<Vec<String>>,
    /// The most bytes that the dataset may take on each node.
    pub quota_bytes: Option<u64>,
}

impl WorkerRequirements {
    /// The requirements in a cache assignment.
    pub fn of(work: &CacheWork) -> Self {
        Self {
            replicas: work.replicas.map(|replicas| usize::try_from(replicas).unwrap_or(usize::MAX)),
            exclusive: work.worker_nodes.as_ref().is_some_and(|nodes| nodes.exclusive),
            named: work.external.as_ref().map(|external| external.workers.clone()),
            quota_bytes: work.quota_bytes,
            ..Self::on(work.worker_nodes.as_ref())
        }
    }

    /// The requirements that select every node which satisfies the constraints `nodes`, with no limit on their number.
    pub fn on(nodes: Option<&WorkerNodes>) -> Self {
        Self { rule: nodes.map(WorkerNodes::rule), ..Self::default() }
    }

    /// A node as a member of the dataset's pool.
    pub fn member(&self, node: &Node) -> Member {
        Member::new(&node.name, node.capacity_bytes, self.quota_bytes)
    }

    /// Whether a node may keep the dataset with this uid.
    fn admits(&self, node: &Node, uid: &str) -> bool {
        if let Some(named) = &self.named {
            return named.contains(&node.name);
        }
        let is_free = match &node.only {
            Some(only) => only == uid,
            None => !self.exclusive,
        };
        node.capacity_bytes > 0 && is_free && self.rule.as_ref().is_none_or(|rule| !node.unmet.contains(rule))
    }
}

/// The nodes that may keep the dataset with this uid.
pub fn candidates<'a>(
    nodes: &'a [Node],
    uid: &str,
    requirements: &WorkerRequirements,
) -> impl Iterator<Item = &'a Node> {
    nodes.iter().filter(move |node| requirements.admits(node, uid))
}

/// The nodes that cache a dataset: the `replicas` eligible nodes with the highest scores, highest first. Adding a
/// replica keeps the others, and a lost node is replaced by one other. Weights are equal, because free space changes as
/// caches fill and a dataset should not move.
pub fn workers<'a>(nodes: &'a [Node], uid: &str, requirements: &WorkerRequirements) -> Vec<&'a Node> {
    let eligible = candidates(nodes, uid, requirements);
    let Some(replicas) = requirements.replicas else { return eligible.collect() };
    let key = blake3::hash(uid.as_bytes());
    let mut scored: Vec<_> = eligible.map(|node| (score(&node.name, key.as_bytes()), node)).collect();
    scored.sort_by(|one, other| compare_scores(other, one));
    scored.into_iter().take(replicas).map(|(_, node)| node).collect()
}

/// The nodes that `is_usable` accepts, in the order in which they are asked for a range that its owner lacks, and how
/// many of them are likely to have it.
///
/// Workers and former workers come first, by their scores, which puts the range's earlier owners in front. After many
/// nodes have joined at once, these may all be new. So the node that held most of the dataset is likely too.
pub fn holders<'a>(
    nodes: &'a [Node],
    uid: &str,
    requirements: &WorkerRequirements,
    range: RangeKey,
    is_usable: impl Fn(&Node) -> bool,
) -> (Vec<&'a Node>, usize) {
    let replicas = requirements.replicas.map(|replicas| replicas.saturating_mul(2));
    let wider = WorkerRequirements { replicas, ..requirements.clone() };
    let near: BTreeSet<&str> = workers(nodes, uid, &wider).into_iter().map(|node| node.name.as_str()).collect();
    let rank = |node: &'a Node| (near.contains(node.name.as_str()), requirements.member(node).score(range), node);
    let mut ranked: Vec<_> = nodes.iter().filter(|node| is_usable(node)).map(rank).collect();
    ranked.sort_by(|one, other| other.0.cmp(&one.0).then(other.1.total_cmp(&one.1)));
    let mut ranked: Vec<&Node> = ranked.into_iter().map(|(.., node)| node).collect();
    let mut likely = ranked.len().min(RANKED_HOLDERS);
    if let Some(position) = ranked[likely..].iter().position(|node| node.holds.contains(uid)) {
        ranked.swap(likely, likely + position);
        likely += 1;
    }
    (ranked, likely)
}

/// Reserves nodes for the datasets that need nodes of their own, by setting each node's `only` to a dataset's uid.
/// `before` is the previous list of nodes, and `by_dataset` is keyed by uid.
pub fn assign_exclusive_nodes(nodes: &mut [Node], before: &[Node], by_dataset: &BTreeMap<String, WorkerRequirements>) {
    let previous_owners: BTreeMap<&str, &str> =
        before.iter().filter_map(|node| Some((node.name.as_str(), node.only.as_deref()?))).collect();
    // First, each dataset gets back the nodes that it had, so that its cache does not move.
    for uid in previous_owners.values().copied().collect::<BTreeSet<_>>() {
        if let Some(requirements) = by_dataset.get(uid).filter(|requirements| requirements.exclusive) {
            assign_nodes(nodes, uid, requirements, |node| previous_owners.get(node.name.as_str()) == Some(&uid));
        }
    }
    // Then the datasets take the free nodes that they still need, in uid order.
    for (uid, requirements) in by_dataset.iter().filter(|(_, requirements)| requirements.exclusive) {
        if nodes.iter().all(|node| node.only.is_some()) {
            return;
        }
        assign_nodes(nodes, uid, requirements, |_| true);
    }
}

/// Assigns free, eligible nodes to a dataset up to its replica count.
fn assign_nodes(nodes: &mut [Node], uid: &str, requirements: &WorkerRequirements, is_allowed: impl Fn(&Node) -> bool) {
    let assigned_count = nodes.iter().filter(|node| node.only.as_deref() == Some(uid)).count();
    let missing_replicas = requirements.replicas.map(|replicas| replicas.saturating_sub(assigned_count));
    let free_nodes: Vec<Node> = nodes.iter().filter(|node| node.only.is_none() && is_allowed(node)).cloned().collect();
    let requirements = WorkerRequirements {
        replicas: missing_replicas,
        rule: requirements.rule.clone(),
        ..WorkerRequirements::default()
    };
    let chosen_names: BTreeSet<&str> =
        workers(&free_nodes, uid, &requirements).into_iter().map(|node| node.name.as_str()).collect();
    nodes
        .iter_mut()
        .filter(|node| chosen_names.contains(node.name.as_str()))
        .for_each(|node| node.only = Some(uid.to_owned()));
}

/// Orders nodes by score. Ties are broken by name, so that the order of the list does not matter.
fn compare_scores((score_a, a): &(f64, &Node), (score_b, b): &(f64, &Node)) -> Ordering {
    score_a.total_cmp(score_b).then_with(|| a.name.cmp(&b.name))
}

/// A node's rendezvous hashing score for a dataset. Changing it would move the datasets of existing clusters.
#[allow(clippy::cast_precision_loss, reason = "the hash is used as a fraction")]
fn score(node_name: &str, dataset_key: &[u8; 32]) -> f64 {
    let mut hasher = blake3::Hasher::new_keyed(dataset_key);
    hasher.update(&[0; 8]);
    hasher.update(node_name.as_bytes());
    let hash = hasher.finalize();
    let mut hash_prefix = [0; 8];
    hash_prefix.copy_from_slice(&hash.as_bytes()[..8]);
    // 53 bits of the hash, plus a half, give a fraction strictly between 0 and 1.
    let fraction = ((u64::from_le_bytes(hash_prefix) >> 11) as f64 + 0.5) / (1u64 << 53) as f64;
    -1.0 / fraction.ln()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn node(name: &str, capacity_bytes: u64) -> Node {
        Node { name: name.to_owned(), address: format!("{name}:1"), capacity_bytes, ..Node::default() }
    }

    #[test]
    fn few_of_a_thousand_nodes_are_asked_and_the_earlier_owner_first() {
        let mut nodes: Vec<Node> = (0..1000).map(|number| node(&format!("n{number}"), 1)).collect();
        nodes[500].holds.insert("uid".into());
        let requirements = WorkerRequirements::default();
        let members = nodes.iter().map(|node| requirements.member(node)).collect();
        let pool = fluvial_base::pool::Pool::new(members, "n0", None);
        for file in 0..20 {
            let range = RangeKey::new("uid", &file.to_string(), 0);
            let owner = pool.owner(range, |_| true).unwrap();
            let (ranked, likely) = holders(&nodes, "uid", &requirements, range, |node| node.name != owner);
            assert!(likely <= RANKED_HOLDERS + 1 && ranked.len() == 999);
            assert_eq!(Some(ranked[0].name.as_str()), pool.owner(range, |name| name != owner));
            assert!(owner == "n500" || ranked[..likely].contains(&&nodes[500]));
        }
    }

    // With `placement: Exclusive`, the workers keep no other dataset.
    // A runtime's `replicas` is the number of nodes that cache the dataset.
    #[test]
    fn workers_respect_node_constraints_and_exclusivity() {
        let mut nodes = ["a", "b", "c", "d"].map(|name| node(name, 1));
        nodes[3].unmet.insert("gpu".into());
        let requirements = |replicas, rule: Option<&str>, exclusive| WorkerRequirements {
            replicas,
            rule: rule.map(str::to_owned),
            exclusive,
            ..WorkerRequirements::default()
        };
        let kept = |nodes: &[Node], uid: &str, requirements: &WorkerRequirements| -> BTreeSet<String> {
            workers(nodes, uid, requirements).into_iter().map(|node| node.name.clone()).collect()
        };
        let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<BTreeSet<_>>();
        assert_eq!(kept(&nodes, "set", &requirements(None, Some("gpu"), false)), names(&["a", "b", "c"]));
        assert_eq!(kept(&nodes, "set", &requirements(Some(9), Some("gpu"), false)), names(&["a", "b", "c"]));
        assert_eq!(kept(&nodes, "set", &requirements(Some(9), Some("ssd"), false)), names(&["a", "b", "c", "d"]));

        let alone = requirements(Some(2), Some("gpu"), true);
        assert_eq!(kept(&nodes, "one", &alone), names(&[]), "none was given to it yet");
        let by_dataset = [("one", alone.clone()), ("two", alone.clone()), ("set", requirements(Some(1), None, false))];
        let mut by_dataset: BTreeMap<_, _> =
            by_dataset.map(|(uid, requirements)| (uid.to_owned(), requirements)).into();
        assign_exclusive_nodes(&mut nodes, &[], &by_dataset);
        let [one, two] = ["one", "two"].map(|uid| kept(&nodes, uid, &alone));
        assert_eq!((one.len(), two.len()), (2, 1), "the first gets its request, the second the remainder");
        assert!(one.is_disjoint(&two));
        assert_eq!(kept(&nodes, "set", &WorkerRequirements::default()), names(&["d"]), "others keep off");

        by_dataset.insert("a newcomer".into(), alone.clone());
        let mut next = nodes.clone().map(|node| Node { only: None, ..node });
        assign_exclusive_nodes(&mut next, &nodes, &by_dataset);
        assert_eq!(next, nodes, "existing assignments are kept");
    }

    proptest! {
        // A lost worker is replaced, and the others stay.
        #[test]
        fn workers_stay_when_others_come_or_go(
            capacities in proptest::collection::vec(1u64..1_000_000, 2..8), gone in 0usize..8, replicas in 1usize..6,
        ) {
            let nodes: Vec<_> = capacities.iter().enumerate().map(|(n, bytes)| node(&format!("n{n}"), *bytes)).collect();
            let names = |nodes: &[Node], replicas| -> Vec<String> {
                let requirements = WorkerRequirements { replicas: Some(replicas), ..WorkerRequirements::default() };
                workers(nodes, "uid", &requirements).into_iter().map(|node| node.name.clone()).collect()
            };
            let all = names(&nodes, nodes.len());
            prop_assert_eq!(all.len(), nodes.len());
            prop_assert_eq!(&names(&nodes, replicas)[..], &all[..replicas.min(all.len())]);
            let gone = gone % nodes.len();
            let rest: Vec<_> = nodes.iter().enumerate().filter(|(n, _)| *n != gone).map(|(_, node)| node.clone()).collect();
            let left: Vec<_> = all.into_iter().filter(|name| *name != nodes[gone].name).take(replicas).collect();
            prop_assert_eq!(names(&rest, replicas), left);
        }
    }
}
