//! ⑤ A dataset's workers: the nodes that cache it for the cluster. Either all nodes, or as many as its runtime has
//! replicas.
//!
//! Every node computes the same set (`model::peer_cache`) from the cluster agent's node list. A non-worker caches
//! what it reads only while it has readers.
//!
//! Invariant: a node without a node list assumes that it is a worker.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use fluvial_base::cache::{DatasetKey, NodeUsage};
use fluvial_base::pool::{Pool, RangeKey};
use fluvial_model::caching::peer_cache::{self, Node, WorkerRequirements};
use fluvial_model::protocol::desired::{CacheWork, Endpoint};
use fluvial_operator::pods::machines::folder_rule;
use tokio::sync::watch;

/// The pause between a change of a pool and the next plan, so that nodes which join together cause only one.
const SETTLE_DELAY: Duration = Duration::from_millis(500);
/// How long a worker may be away before the others take over its share. A restart takes less.
const RESTART_WINDOW: Duration = Duration::from_secs(10);

/// The dataset placement rules that each node fails, by node.
pub type Unmet = HashMap<String, BTreeSet<String>>;

/// Returns one placement rule for each host directory among a dataset's sources. A node that fails such a rule does not
/// have that directory.
pub(crate) fn folder_rules(dataset: &DatasetKey, sources: &[Endpoint]) -> Vec<String> {
    let folders = sources.iter().filter(|source| source.uri.is_folder());
    folders.map(|source| folder_rule(&dataset.namespace, &dataset.name, &source.uri)).collect()
}

/// Maps datasets to their worker nodes.
#[derive(Debug)]
pub struct Workers {
    /// This node's name.
    own: String,
    nodes: watch::Receiver<Vec<Node>>,
    /// Non-default placement constraints, by dataset uid.
    by_dataset: watch::Sender<BTreeMap<String, WorkerRequirements>>,
    /// The rules that each node fails. The cluster agent maintains this and distributes it to the nodes. It is `None`
    /// until the operator has evaluated the nodes.
    unmet: watch::Sender<Option<Arc<Unmet>>>,
    /// The rules that a node must meet to have the folders among a dataset's sources, by dataset uid.
    folders: watch::Sender<HashMap<String, Vec<String>>>,
    /// The first worker of each external engine, by dataset uid; also maintained by the cluster agent.
    masters: watch::Sender<HashMap<String, String>>,
    /// The number of nodes whose pods have mounted each dataset, by uid; also maintained by the cluster agent.
    mounts: watch::Sender<HashMap<String, usize>>,
    /// Whether this node is about to stop.
    is_draining: watch::Sender<bool>,
}

impl Workers {
    /// Creates the mapping over a watched node list.
    pub fn new(own: &str, nodes: watch::Receiver<Vec<Node>>) -> Self {
        Self {
            own: own.to_owned(),
            nodes,
            by_dataset: watch::Sender::default(),
            unmet: watch::Sender::default(),
            folders: watch::Sender::default(),
            masters: watch::Sender::default(),
            mounts: watch::Sender::default(),
            is_draining: watch::Sender::default(),
        }
    }

    /// Takes this node out of all pools.
    pub fn drain(&self) {
        self.is_draining.send_replace(true);
    }

    /// Watches whether this node drains.
    pub fn draining(&self) -> watch::Receiver<bool> {
        self.is_draining.subscribe()
    }

    /// Records which datasets the cluster's pods have mounted. `uids` has a dataset's uid once for each node that
    /// mounts it.
    pub fn set_mounts(&self, uids: impl Iterator<Item = String>) {
        let mut counts = HashMap::new();
        uids.for_each(|uid| *counts.entry(uid).or_default() += 1);
        self.mounts.send_if_modified(|known| std::mem::replace(known, counts) != *known);
    }

    /// Watches the number of nodes that have mounted each dataset.
    pub fn mounts(&self) -> watch::Receiver<HashMap<String, usize>> {
        self.mounts.subscribe()
    }

    /// Records a dataset's placement constraints.
    pub fn set_desired(&self, cache: &CacheWork) {
        self.set_requirements(&cache.dataset.uid, WorkerRequirements::of(cache));
        let rules = folder_rules(&cache.dataset, &cache.sources);
        self.folders.send_modify(|folders| {
            folders.remove(&cache.dataset.uid);
            folders.extend((!rules.is_empty()).then(|| (cache.dataset.uid.clone(), rules)));
        });
    }

    /// Whether a node has the folders that a dataset's cache reads, if it reads any.
    fn has_folders(&self, node: &Node, uid: &str) -> bool {
        self.folders.borrow().get(uid).is_none_or(|rules| !rules.iter().any(|rule| node.unmet.contains(rule)))
    }

    /// Whether this node is known to fail one of these placement rules.
    pub fn fails_any(&self, rules: &[String]) -> bool {
        self.nodes
            .borrow()
            .iter()
            .any(|node| node.name == self.own && rules.iter().any(|rule| node.unmet.contains(rule)))
    }

    /// Forgets the dataset with this uid.
    pub fn forget(&self, uid: &str) {
        self.set_requirements(uid, WorkerRequirements::default());
        self.folders.send_modify(|folders| drop(folders.remove(uid)));
    }

    /// Sets a dataset's requirements for workers. If they change and the dataset reserves nodes exclusively, before or
    /// afterwards, the node list is published again.
    fn set_requirements(&self, uid: &str, requirements: WorkerRequirements) {
        let exclusive = requirements.exclusive || self.requirements_of(uid).exclusive;
        let changed = self.by_dataset.send_if_modified(|known| {
            if known.get(uid).unwrap_or(&WorkerRequirements::default()) == &requirements {
                return false;
            }
            if requirements == WorkerRequirements::default() {
                known.remove(uid);
            } else {
                known.insert(uid.to_owned(), requirements);
            }
            true
        });
        if changed && exclusive {
            // Trigger an update of the node list. This must not happen while `by_dataset` is locked, because `mark`
            // takes the two locks in the other order.
            self.unmet.send_modify(|_| ());
        }
    }

    /// Records the placement rules that each node fails.
    pub fn set_unmet(&self, unmet: Unmet) {
        self.unmet.send_if_modified(|known| {
            let changed = known.as_deref() != Some(&unmet);
            *known = Some(Arc::new(unmet));
            changed
        });
    }

    /// Whether the named node is known to have been deleted from Kubernetes: the operator has evaluated the nodes, and
    /// it was not among them.
    pub fn is_deleted(&self, node: &str) -> bool {
        self.unmet.borrow().as_ref().is_some_and(|known| !known.is_empty() && !known.contains_key(node))
    }

    /// Notifies when the node list needs republishing.
    pub fn subscribe_unmet(&self) -> watch::Receiver<Option<Arc<Unmet>>> {
        self.unmet.subscribe()
    }

    /// Records in each node the placement rules that it fails, and the datasets that reserve it exclusively.
    ///
    /// Earlier reservations are kept only if `is_settled`. After a restart, the first nodes to reconnect must not keep
    /// datasets that belong on nodes which reconnect later.
    pub fn mark(&self, nodes: &mut [Node], is_settled: bool) {
        let unmet = self.unmet.borrow();
        for node in nodes.iter_mut() {
            node.unmet = unmet.as_ref().and_then(|unmet| unmet.get(&node.name)).cloned().unwrap_or_default();
        }
        let before = self.nodes.borrow();
        peer_cache::assign_exclusive_nodes(nodes, if is_settled { &before } else { &[] }, &self.by_dataset.borrow());
    }

    fn requirements_of(&self, uid: &str) -> WorkerRequirements {
        self.by_dataset.borrow().get(uid).cloned().unwrap_or_default()
    }

    /// The dataset's workers among the connected nodes.
    pub fn of(&self, uid: &str) -> Vec<Node> {
        peer_cache::workers(&self.nodes.borrow(), uid, &self.requirements_of(uid)).into_iter().cloned().collect()
    }

    /// The workers that own the dataset's ranges: those that listen, have the folders that it reads, and do not drain.
    pub fn pool(&self, uid: &str) -> Pool {
        let requirements = self.requirements_of(uid);
        let nodes = self.nodes.borrow();
        let workers = peer_cache::workers(&nodes, uid, &requirements).into_iter();
        let is_draining = *self.is_draining.borrow();
        let stays = |node: &Node| !(node.is_draining || (is_draining && node.name == self.own));
        let owners = workers.filter(|node| stays(node) && !node.address.is_empty() && self.has_folders(node, uid));
        Pool::new(owners.map(|node| requirements.member(node)).collect(), &self.own, requirements.quota_bytes)
    }

    /// The other nodes to ask for a range that its owner lacks, in order, among those that `is_usable` accepts. These
    /// are the likely ones, or else the first `most`.
    pub fn holders(
        &self,
        uid: &str,
        range: RangeKey,
        most: Option<usize>,
        is_usable: impl Fn(&Node) -> bool,
    ) -> Vec<Node> {
        let requirements = self.requirements_of(uid);
        let nodes = self.nodes.borrow();
        let is_candidate = |node: &Node| self.is_other(node) && is_usable(node);
        let (ranked, likely) = peer_cache::holders(&nodes, uid, &requirements, range, is_candidate);
        ranked.into_iter().take(most.unwrap_or(likely)).cloned().collect()
    }

    /// The connected nodes that meet the requirements, in the dataset's order of preference.
    pub fn ranked(&self, uid: &str, requirements: WorkerRequirements) -> Vec<Node> {
        let all = WorkerRequirements { replicas: Some(usize::MAX), ..requirements };
        peer_cache::workers(&self.nodes.borrow(), uid, &all).into_iter().cloned().collect()
    }

    /// Records the first worker of a dataset's external engine, or forgets it.
    pub fn record_master(&self, uid: &str, node: Option<&String>) {
        self.masters.send_modify(|masters| {
            masters.remove(uid);
            masters.extend(node.map(|node| (uid.to_owned(), node.clone())));
        });
    }

    /// The first worker of a dataset's external engine, if it is connected.
    pub fn master(&self, uid: &str) -> Option<Node> {
        let name = self.masters.borrow().get(uid)?.clone();
        self.other(|node| node.name == name)
    }

    /// The number of workers for a dataset.
    pub fn count(&self, uid: &str) -> usize {
        let requirements = self.requirements_of(uid);
        let max = requirements.replicas.unwrap_or(usize::MAX);
        peer_cache::candidates(&self.nodes.borrow(), uid, &requirements).take(max).count()
    }

    /// The capacity of each worker of a dataset, out of the `usage` of all nodes.
    pub fn capacities(&self, uid: &str, usage: &[NodeUsage]) -> BTreeMap<String, u64> {
        let workers: BTreeSet<String> = self.of(uid).into_iter().map(|worker| worker.name).collect();
        let own = usage.iter().filter(|node| workers.contains(&node.node));
        own.map(|node| (node.node.clone(), node.media.iter().map(|medium| medium.capacity_bytes).sum())).collect()
    }

    /// Whether this node is a worker for the dataset.
    pub fn is_local_worker(&self, uid: &str) -> bool {
        let nodes = self.nodes.borrow();
        let requirements = self.requirements_of(uid);
        let is_own = |node: &Node| node.name == self.own;
        if let Some(named) = &requirements.named {
            return named.contains(&self.own);
        }
        // A node that is missing from the list assumes that it is a worker. An incomplete list cannot make a real
        // worker answer false: a node that ranks among the first of all nodes also does so in any subset.
        requirements.replicas != Some(0)
            && (!nodes.iter().any(is_own) || peer_cache::workers(&nodes, uid, &requirements).into_iter().any(is_own))
    }

    /// Waits until this node is a worker for the dataset, or, if `is_worker` is false, until it is not.
    pub async fn until_worker_status(&self, uid: &str, is_worker: bool) {
        let mut nodes = self.nodes.clone();
        let mut by_dataset = self.by_dataset.subscribe();
        loop {
            nodes.borrow_and_update();
            by_dataset.borrow_and_update();
            if self.is_local_worker(uid) == is_worker {
                return;
            }
            tokio::select! {
                Ok(()) = nodes.changed() => {}
                // Cannot fail: `self` owns the sender.
                Ok(()) = by_dataset.changed() => {}
            }
        }
    }

    /// Waits until a dataset's pool has changed and `matters` returns true. If a worker is gone, also gives it time to
    /// come back.
    pub async fn until_pool_changes(&self, uid: &str, matters: impl Fn() -> bool) {
        let mut nodes = self.nodes.clone();
        nodes.mark_unchanged();
        let (id, count) = (self.pool(uid).id(), self.count(uid));
        let mut has_changed = false;
        loop {
            if nodes.changed().await.is_err() {
                return std::future::pending().await;
            }
            has_changed |= self.pool(uid).id() != id;
            if has_changed {
                tokio::time::sleep(SETTLE_DELAY).await;
                if matters() {
                    break;
                }
            }
        }
        let all_are_back = async { while self.count(uid) < count && nodes.changed().await.is_ok() {} };
        let _ = tokio::time::timeout(RESTART_WINDOW, all_are_back).await;
    }

    /// Whether there are peers to read from.
    pub fn has_others(&self) -> bool {
        self.nodes.borrow().iter().any(|node| self.is_other(node))
    }

    /// Returns the first other node that has a cache, can be dialled and satisfies `good`.
    pub fn other(&self, good: impl Fn(&Node) -> bool) -> Option<Node> {
        self.nodes.borrow().iter().find(|node| self.is_other(node) && good(node)).cloned()
    }

    /// Whether a node is a peer to read from: another machine that has a cache and listens.
    fn is_other(&self, node: &Node) -> bool {
        node.name != self.own && node.capacity_bytes > 0 && !node.address.is_empty()
    }

    /// Whether the node list contains this name.
    pub fn has_node(&self, name: &str) -> bool {
        self.nodes.borrow().iter().any(|node| node.name == name)
    }

    /// The pod that exports the PVC directory `NAMESPACE/CLAIM/DIR`.
    pub fn exporter_of(&self, folder: &str) -> Option<Node> {
        self.nodes.borrow().iter().find(|node| node.claims.contains(folder)).cloned()
    }

    /// Watches the list of nodes.
    pub fn changed(&self) -> watch::Receiver<Vec<Node>> {
        self.nodes.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(name: &str) -> Node {
        Node { name: name.into(), capacity_bytes: 1, ..Node::default() }
    }

    fn some(replicas: usize) -> WorkerRequirements {
        WorkerRequirements { replicas: Some(replicas), ..WorkerRequirements::default() }
    }

    #[test]
    fn node_is_a_worker_until_it_learns_of_better_candidates() {
        let all = ["a", "b", "c"].map(node).to_vec();
        let worker = peer_cache::workers(&all, "set", &some(1))[0].name.clone();
        for own in &all {
            let nodes = watch::Sender::default();
            let workers = Workers::new(&own.name, nodes.subscribe());
            assert!(workers.is_local_worker("set"), "there is no limit");
            workers.set_requirements("set", some(1));
            assert!(workers.is_local_worker("set"), "nobody else is known");
            nodes.send_replace(all.clone());
            assert_eq!(workers.is_local_worker("set"), own.name == worker);
            assert_eq!(workers.of("set").iter().map(|node| &node.name).collect::<Vec<_>>(), [&worker]);
            workers.set_requirements("set", some(0));
            assert!(!workers.is_local_worker("set"));
            workers.forget("set");
            assert!(workers.is_local_worker("set") && workers.of("set").len() == 3);
            for requirements in [WorkerRequirements::default(), some(0), some(2), some(9)] {
                workers.set_requirements("set", requirements);
                assert_eq!(workers.count("set"), workers.of("set").len());
            }
        }
    }

    // A runtime's `replicas` is the number of nodes that cache the dataset.
    #[test]
    fn exclusive_nodes_do_not_depend_on_the_order_of_reconnecting() {
        let reserved = |order: [&str; 3], is_settled| {
            let list = watch::Sender::default();
            let workers = Workers::new("agent", list.subscribe());
            workers.set_requirements("alone", WorkerRequirements { exclusive: true, ..some(1) });
            for connected in 1..=order.len() {
                let mut nodes: Vec<Node> = order[..connected].iter().map(|name| node(name)).collect();
                workers.mark(&mut nodes, is_settled);
                list.send_replace(nodes);
            }
            workers.of("alone").remove(0).name
        };
        let orders = [["a", "b", "c"], ["c", "b", "a"]];
        assert_eq!(reserved(orders[0], false), reserved(orders[1], false));
        assert_eq!(orders.map(|order| reserved(order, true)), ["a", "c"], "later, a new node takes nothing away");
    }

    // A runtime's `replicas` is the number of nodes that cache the dataset.
    #[test]
    fn node_list_carries_placement_constraints() {
        let workers = Workers::new("a", watch::Sender::default().subscribe());
        workers.set_requirements("set", WorkerRequirements { rule: Some("gpu".into()), ..some(2) });
        workers.set_requirements("alone", WorkerRequirements { exclusive: true, ..some(1) });
        workers.set_unmet(HashMap::from([("a".to_owned(), BTreeSet::from(["gpu".to_owned()]))]));
        let mut all = ["a", "b", "c"].map(node);
        workers.mark(&mut all, true);
        let other = Workers::new("b", watch::Sender::new(all.to_vec()).subscribe());
        other.set_requirements("set", WorkerRequirements { rule: Some("gpu".into()), ..some(2) });
        let alone = all.iter().position(|node| node.only.as_deref() == Some("alone")).unwrap();
        assert_eq!(other.count("set"), if alone == 0 { 2 } else { 1 });
        assert!(other.of("set").iter().all(|node| node.name != "a" && node.name != all[alone].name));
    }

    #[tokio::test]
    async fn waiter_wakes_on_constraint_and_node_changes() {
        let all = ["a", "b"].map(node).to_vec();
        let other = all.iter().find(|node| node.name != peer_cache::workers(&all, "set", &some(1))[0].name).unwrap();
        let nodes = watch::Sender::default();
        let workers = Workers::new(&other.name, nodes.subscribe());
        workers.set_requirements("set", some(0));
        let turns = async {
            tokio::join!(workers.until_worker_status("set", true), async { workers.set_requirements("set", some(1)) });
            tokio::join!(workers.until_worker_status("set", false), async { nodes.send_replace(all.clone()) });
        };
        tokio::time::timeout(Duration::from_secs(10), turns).await.unwrap();
    }
}
