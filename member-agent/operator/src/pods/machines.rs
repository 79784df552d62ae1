//! ⑤ Decides from node labels and taints which nodes may cache which datasets.
//!
//! Datasets use the same scheduling rules as pods. The agent receives the rules that each node fails ([`unmet`], pure)
//! and picks workers among the eligible nodes. A `local://` source is on the nodes that its Dataset's `nodeAffinity`
//! requires.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::manifest::hash::short_hash;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::parts::embedded::Toleration;
use fluvial_kinds::uri::Uri;
use fluvial_model::protocol::desired::WorkerNodes;
use futures::StreamExt as _;
use k8s_openapi::api::core::v1::{Node, Taint};
use kube::ResourceExt as _;
use serde_json::{Map, Value};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::context::{Context, read};
use crate::informer::{ChangeStream, Informer, debounce};
use crate::node_selector::{Labels, TERMS, selects};

/// The minimum pause between evaluations of the rules, which lets a burst of changes be handled together.
const DEBOUNCE: Duration = Duration::from_millis(500);
/// The prefix of transient taints, such as a drain. They are ignored because the node's cache is still valid when it
/// returns.
const TRANSIENT_TAINT_PREFIX: &str = "node.kubernetes.io/";

/// The name of the rule that a node meets if it has no taints, apart from transient ones.
pub const UNTAINTED: &str = "untainted";

/// The name of the rule that a node meets if it has this host directory of a dataset. `dataset` is the dataset's name
/// on the hub.
pub fn folder_rule(namespace: &str, dataset: &str, folder: &Uri) -> String {
    short_hash(&format!("{namespace}/{dataset} {}", folder.path().trim_matches('/')), 16)
}

impl Context {
    /// Returns a named rule for each of a Dataset's host directories, which says that the directory is on the nodes
    /// that the Dataset's `nodeAffinity` requires.
    ///
    /// A rule's name includes the dataset's name on the hub. Until that is known, there are rules for both names that
    /// the hub may choose.
    fn folder_rules_of(&self, dataset: &Dataset) -> Vec<(String, WorkerNodes)> {
        let meta = &dataset.metadata;
        let spec = &dataset.spec;
        let Some(required) = spec.node_affinity.as_ref().and_then(|affinity| affinity.required.clone()) else {
            return Vec::new();
        };
        let everything = Toleration(Map::from_iter([("operator".to_owned(), "Exists".into())]));
        let nodes = WorkerNodes { required: Some(required), tolerations: vec![everything], exclusive: false };
        let names = match self.hub_name_of(&meta.namespace, &meta.name) {
            Some(name) => vec![name],
            None => vec![meta.name.clone(), format!("{}-{}", meta.name, self.agent.engines().cluster)],
        };
        let folders = spec.mounts.iter().filter_map(|mount| Uri::parse(&mount.mount_point).ok()).filter(Uri::is_folder);
        let rules = folders
            .flat_map(|folder| Vec::from_iter(names.iter().map(|name| folder_rule(&meta.namespace, name, &folder))));
        rules.map(|rule| (rule, nodes.clone())).collect()
    }

    /// Whether the agent knows which nodes have a Dataset's host directories. If it does not, or if old rules may have
    /// become obsolete, this triggers a new evaluation of the rules.
    pub(crate) fn are_folders_located(&self, dataset: &Dataset) -> bool {
        let rules = self.folder_rules_of(dataset);
        let evaluated = self.folder_rules.locked();
        let are_known = rules.iter().all(|(rule, nodes)| evaluated.get(rule) == Some(&nodes.rule()));
        if !are_known || (rules.is_empty() && !evaluated.is_empty()) {
            self.folders_changed.notify_one();
        }
        are_known
    }
}

/// Reports to the agent which rules each node fails, whenever nodes or datasets change. Runs for as long as it is
/// polled.
pub(crate) async fn follow(context: Arc<Context>, machines: Informer<Node>, node_changes: ChangeStream<Node>) {
    let wake_signal = Notify::new();
    let watch = node_changes.for_each(|_| {
        wake_signal.notify_one();
        std::future::ready(())
    });
    let reconcile = async {
        if !machines.wait_for_sync().await || !context.datasets.wait_for_sync().await {
            return;
        }
        let mut updates = context.dataset_states.subscribe();
        loop {
            let started = Instant::now();
            let dataset_states = updates.borrow_and_update().clone().unwrap_or_default();
            // Collect the rules: those for the workers of caches and engines, those for host directories, and the rule
            // for untainted nodes.
            let caches = dataset_states.values().filter_map(|dataset_state| dataset_state.cache.as_ref());
            let engines = dataset_states.values().filter_map(|dataset_state| dataset_state.engine_nodes.as_ref());
            let rules = caches
                .filter_map(|cache| cache.worker_nodes.as_ref())
                .chain(engines)
                .map(|nodes| (nodes.rule(), nodes));
            let datasets_with_affinity =
                context.datasets.state().into_iter().filter(|object| object.data["spec"].get("nodeAffinity").is_some());
            let folder_rules: Vec<_> = datasets_with_affinity
                .filter_map(|object| read(&object).ok())
                .flat_map(|dataset| context.folder_rules_of(&dataset))
                .collect();
            let untainted_nodes = WorkerNodes::default();
            let other_rules = folder_rules
                .iter()
                .map(|(rule, nodes)| (rule.clone(), nodes))
                .chain([(UNTAINTED.to_owned(), &untainted_nodes)]);
            let rules: BTreeMap<String, &WorkerNodes> = rules.chain(other_rules).collect();
            let all_nodes = machines.state();
            // Report every node, even one that fails no rule, so that the agent can tell a deleted node from a
            // disconnected one.
            let nodes_without_failures = all_nodes.iter().map(|machine| (machine.name_any(), BTreeSet::new()));
            context.agent.record_unmet(nodes_without_failures.chain(unmet(&rules, &all_nodes)).collect());
            let located_folders = folder_rules.iter().map(|(rule, nodes)| (rule.clone(), nodes.rule())).collect();
            *context.folder_rules.locked() = located_folders;
            // Pause between passes, because in a large cluster some node's status changes all the time.
            tokio::time::sleep(debounce(started, DEBOUNCE)).await;
            tokio::select! {
                () = wake_signal.notified() => {}
                () = context.folders_changed.notified() => {}
                // The context owns the sender, so the channel cannot close.
                Ok(()) = updates.changed() => {}
            }
        }
    };
    tokio::join!(watch, reconcile);
}

/// For each node that fails any of the rules, the names of the rules that it fails.
fn unmet(rules: &BTreeMap<String, &WorkerNodes>, machines: &[Arc<Node>]) -> HashMap<String, BTreeSet<String>> {
    let lacks = |machine: &Arc<Node>| {
        let taints = machine.spec.as_ref().and_then(|spec| spec.taints.as_deref()).unwrap_or_default();
        let broken = rules.iter().filter(|(_, nodes)| !meets(&machine.name_any(), machine.labels(), taints, nodes));
        let broken: BTreeSet<String> = broken.map(|(rule, _)| rule.clone()).collect();
        (!broken.is_empty()).then(|| (machine.name_any(), broken))
    };
    machines.iter().filter_map(lacks).collect()
}

/// Whether a node is eligible under these rules: it matches their selector, and they tolerate each of its taints that
/// is neither transient nor a mere preference.
fn meets(machine: &str, labels: &Labels, taints: &[Taint], rules: &WorkerNodes) -> bool {
    let tolerated = |taint: &Taint| rules.tolerations.iter().any(|toleration| tolerates(&toleration.0, taint));
    let keeps_off =
        |taint: &&Taint| taint.effect != "PreferNoSchedule" && !taint.key.starts_with(TRANSIENT_TAINT_PREFIX);
    taints.iter().filter(keeps_off).all(tolerated)
        && selects(rules.required.as_ref().and_then(|selector| selector.0.get(TERMS)), machine, labels)
}

/// Whether a toleration matches a taint.
fn tolerates(toleration: &Map<String, Value>, taint: &Taint) -> bool {
    let value_of = |field| toleration.get(field).and_then(Value::as_str).unwrap_or_default();
    let is_any_or = |field, desired: &str| value_of(field).is_empty() || value_of(field) == desired;
    let same_value =
        value_of("operator") == "Exists" || value_of("value") == taint.value.as_deref().unwrap_or_default();
    is_any_or("effect", &taint.effect) && is_any_or("key", &taint.key) && same_value
}

#[cfg(test)]
mod tests {
    use fluvial_kinds::kinds::parts::embedded::NodeSelector;
    use serde_json::json;

    use super::*;

    fn constraints(terms: Option<Value>, tolerations: &[Value]) -> WorkerNodes {
        let fields = |value: &Value| value.as_object().unwrap().clone();
        WorkerNodes {
            required: terms.map(|terms| NodeSelector(fields(&json!({ "nodeSelectorTerms": terms })))),
            tolerations: tolerations.iter().map(|toleration| Toleration(fields(toleration))).collect(),
            exclusive: false,
        }
    }

    #[test]
    fn nodes_are_matched_by_pod_scheduling_rules() {
        let machine = |name: &str, labels: Value, taints: Value| -> Arc<Node> {
            let node = json!({ "metadata": { "name": name, "labels": labels }, "spec": { "taints": taints } });
            Arc::new(serde_json::from_value(node).unwrap())
        };
        let taint = |key: &str, value: &str, effect: &str| json!([{ "key": key, "value": value, "effect": effect }]);
        let machines = [
            machine("plain", json!({ "disk": "hdd" }), json!([])),
            machine("fast", json!({ "disk": "ssd" }), json!([])),
            machine("gpu", json!({ "disk": "ssd" }), taint("gpu", "a100", "NoSchedule")),
            machine("drained", json!({}), taint("node.kubernetes.io/unschedulable", "", "NoSchedule")),
            machine("busy", json!({}), taint("busy", "", "PreferNoSchedule")),
        ];
        let ssd = || Some(json!([{ "matchExpressions": [{ "key": "disk", "operator": "In", "values": ["ssd"] }] }]));
        for (nodes, without) in [
            (constraints(None, &[]), vec!["gpu"]),
            (constraints(None, &[json!({ "operator": "Exists" })]), vec![]),
            (constraints(None, &[json!({ "key": "gpu", "value": "a100" })]), vec![]),
            (constraints(None, &[json!({ "key": "gpu", "value": "h100" })]), vec!["gpu"]),
            (constraints(None, &[json!({ "key": "gpu", "operator": "Exists", "effect": "NoExecute" })]), vec!["gpu"]),
            (constraints(ssd(), &[]), vec!["busy", "drained", "gpu", "plain"]),
            (constraints(ssd(), &[json!({ "key": "gpu", "operator": "Exists" })]), vec!["busy", "drained", "plain"]),
        ] {
            let found = unmet(&BTreeMap::from([(nodes.rule(), &nodes)]), &machines);
            assert!(found.values().all(|rules| rules.iter().eq([&nodes.rule()])));
            let found: BTreeSet<_> = found.keys().map(String::as_str).collect();
            assert_eq!(found, without.into_iter().collect(), "{nodes:?}");
        }
    }
}
