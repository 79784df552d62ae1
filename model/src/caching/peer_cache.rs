//! ⑤ Cache sharing within a cluster: which nodes cache a dataset, and which node fetches each range from the source for
//! the others.
//!
//! Files are split into ranges of [`RANGE_BYTES`]; a smaller file is one range. A range's owner is chosen by weighted
//! rendezvous hashing over the live nodes (Thaler and Ravishankar 1998; weights by Schindelhauer and Schomaker 2005:
//! each node scores -w / ln h, where h is the hash of its name and the range, and the highest score wins). This needs
//! no coordination, and a node that joins or leaves moves only the ranges that it gains or loses.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use fluvial_base::cache::RANGE_BYTES;
use serde::{Deserialize, Serialize};

use crate::protocol::desired::{CacheWork, WorkerNodes};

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
    /// The datasets' node constraints that this node does not satisfy ([`WorkerNodes::rule`]).
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unmet: BTreeSet<String>,
    /// The uid of the dataset that has this node exclusively, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub only: Option<String>,
    /// For a PVC exporter pod: the directories that it exports to the nodes, as `NAMESPACE/CLAIM/DIR`.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub claims: BTreeSet<String>,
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
}

impl WorkerRequirements {
    /// The requirements in a cache assignment.
    pub fn of(work: &CacheWork) -> Self {
        Self {
            replicas: work.replicas.map(|replicas| usize::try_from(replicas).unwrap_or(usize::MAX)),
            exclusive: work.worker_nodes.as_ref().is_some_and(|nodes| nodes.exclusive),
            named: work.external.as_ref().map(|external| external.workers.clone()),
            ..Self::on(work.worker_nodes.as_ref())
        }
    }

    /// The requirements that select every node which satisfies the constraints `nodes`, with no limit on their number.
    pub fn on(nodes: Option<&WorkerNodes>) -> Self {
        Self { rule: nodes.map(WorkerNodes::rule), ..Self::default() }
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

/// The hash key for assigning a file's ranges: its digest if known, otherwise a hash of dataset, version and path. It
/// is the same on every node.
pub fn file_key(digest: Option<&[u8; 32]>, uid: &str, root: &str, path: &str) -> [u8; 32] {
    match digest {
        Some(digest) => *digest,
        None => *blake3::hash(format!("{uid}\0{root}\0{path}").as_bytes()).as_bytes(),
    }
}

/// The owner of the range that contains `offset`; `None` if no node has capacity.
pub fn owner<'a>(nodes: &'a [Node], file: &[u8; 32], offset: u64) -> Option<&'a Node> {
    let with_score = |node: &'a Node| (score(&node.name, node.capacity_bytes, file, offset / RANGE_BYTES), node);
    nodes.iter().filter(|node| node.capacity_bytes > 0).map(with_score).max_by(compare_scores).map(|(_, node)| node)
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
    let mut scored: Vec<_> = eligible.map(|node| (score(&node.name, 1, key.as_bytes(), 0), node)).collect();
    scored.sort_by(|one, other| compare_scores(other, one));
    scored.into_iter().take(replicas).map(|(_, node)| node).collect()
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
        exclusive: false,
        rule: requirements.rule.clone(),
        named: None,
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

/// A node's weighted rendezvous hashing score for one range of a file. The node with the highest score owns the range.
#[allow(clippy::cast_precision_loss, reason = "the weight and the hash are used as fractions")]
fn score(node_name: &str, weight: u64, file_key: &[u8; 32], range_index: u64) -> f64 {
    let mut hasher = blake3::Hasher::new_keyed(file_key);
    hasher.update(&range_index.to_le_bytes());
    hasher.update(node_name.as_bytes());
    let hash = hasher.finalize();
    let mut hash_prefix = [0; 8];
    hash_prefix.copy_from_slice(&hash.as_bytes()[..8]);
    // 53 bits of the hash, plus a half, give a fraction strictly between 0 and 1.
    let fraction = ((u64::from_le_bytes(hash_prefix) >> 11) as f64 + 0.5) / (1u64 << 53) as f64;
    -(weight as f64) / fraction.ln()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn node(name: &str, capacity_bytes: u64) -> Node {
        Node { name: name.to_owned(), address: format!("{name}:1"), capacity_bytes, ..Node::default() }
    }

    fn owners(nodes: &[Node], files: u64) -> BTreeMap<(u64, u64), String> {
        let ranges = (0..files).flat_map(|file| (0..2).map(move |range| (file, range)));
        let owner = |(file, range): (u64, u64)| {
            let key = file_key(None, "uid", "root", &file.to_string());
            owner(nodes, &key, range * RANGE_BYTES).unwrap().name.clone()
        };
        ranges.map(|at| (at, owner(at))).collect()
    }

    #[test]
    fn a_range_has_one_owner_and_a_file_several() {
        let nodes = [node("a", 1), node("b", 1), node("c", 1)];
        let key = file_key(Some(&[7; 32]), "", "", "");
        let at = |offset| owner(&nodes, &key, offset).unwrap();
        assert_eq!(at(0), at(RANGE_BYTES - 1));
        assert!((0..32).any(|range| at(range * RANGE_BYTES) != at(0)));
        assert_eq!(owner(&[], &key, 0), None);
        assert_eq!(owner(&[node("a", 0)], &key, 0), None, "a node without capacity owns nothing");
        let reversed: Vec<_> = nodes.iter().rev().cloned().collect();
        assert_eq!(owner(&reversed, &key, 0), owner(&nodes, &key, 0));
    }

    // With `placement: Exclusive`, the workers keep no other dataset.
    // A runtime's `replicas` is the number of nodes that cache the dataset.
    #[test]
    fn workers_respect_node_constraints_and_exclusivity() {
        let mut nodes = ["a", "b", "c", "d"].map(|name| node(name, 1));
        nodes[3].unmet.insert("gpu".into());
        let requirements = |replicas, rule: Option<&str>, exclusive| WorkerRequirements {
            named: None,
            replicas,
            rule: rule.map(str::to_owned),
            exclusive,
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
        #[test]
        fn joining_or_leaving_node_moves_only_its_own_ranges(
            capacities in proptest::collection::vec(1u64..1_000_000, 2..8), gone in 0usize..8,
        ) {
            let nodes: Vec<_> = capacities.iter().enumerate().map(|(n, bytes)| node(&format!("n{n}"), *bytes)).collect();
            let gone = &nodes[gone % nodes.len()].name;
            let rest: Vec<_> = nodes.iter().filter(|node| node.name != *gone).cloned().collect();
            let with = owners(&nodes, 200);
            let without = owners(&rest, 200);
            for (range, owner) in &with {
                prop_assert!(owner == gone || without[range] == *owner, "{range:?}: {owner} → {}", without[range]);
            }
        }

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

        #[test]
        fn ownership_is_proportional_to_capacity(capacities in proptest::collection::vec(1u64..10, 2..6)) {
            let nodes: Vec<_> =
                capacities.iter().enumerate().map(|(n, part)| node(&format!("n{n}"), part << 30)).collect();
            let files = 2000;
            let mut held: BTreeMap<String, f64> = BTreeMap::new();
            owners(&nodes, files).into_values().for_each(|owner| *held.entry(owner).or_default() += 1.0);
            let all: u64 = capacities.iter().sum();
            for (node, part) in nodes.iter().zip(&capacities) {
                let fair = 2.0 * files as f64 * *part as f64 / all as f64;
                let found = held.get(&node.name).copied().unwrap_or_default();
                // Six standard deviations of a binomial draw.
                prop_assert!((found - fair).abs() < 6.0 * fair.sqrt() + 1.0, "{}: {found}, fair {fair}", node.name);
            }
        }
    }
}
