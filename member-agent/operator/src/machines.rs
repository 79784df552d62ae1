//! ⑤ Decides from node labels and taints which nodes may cache which datasets.
//!
//! Datasets use the same scheduling rules as pods. The agent receives the rules that each node fails ([`unmet`], pure)
//! and picks workers among the eligible nodes.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use fluvial_model::desired::WorkerNodes;
use futures::StreamExt as _;
use k8s_openapi::api::core::v1::{Node, Taint};
use kube::ResourceExt as _;
use serde_json::{Map, Value};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::context::Context;
use crate::informer::{ChangeStream, Informer, debounce};
use crate::node_selector::{Labels, TERMS, selects};

/// Debounce delay.
const DEBOUNCE: Duration = Duration::from_millis(500);
/// The prefix of transient taints, such as a drain. They are ignored because the node's cache is still valid when it
/// returns.
const TRANSIENT_TAINT_PREFIX: &str = "node.kubernetes.io/";

/// Keeps the agent informed, for as long as it is polled.
pub(crate) async fn follow(context: Arc<Context>, machines: Informer<Node>, touched: ChangeStream<Node>) {
    let changed = Notify::new();
    let watch = touched.for_each(|_| {
        changed.notify_one();
        std::future::ready(())
    });
    let reconcile = async {
        if !machines.wait_for_sync().await {
            return;
        }
        let mut updates = context.dataset_states.subscribe();
        loop {
            let started = Instant::now();
            let dataset_states = updates.borrow_and_update().clone().unwrap_or_default();
            let caches = dataset_states.values().filter_map(|dataset_state| dataset_state.cache.as_ref());
            let engines = dataset_states.values().filter_map(|dataset_state| dataset_state.engine_nodes.as_ref());
            let rules = caches
                .filter_map(|cache| cache.worker_nodes.as_ref())
                .chain(engines)
                .map(|nodes| (nodes.rule(), nodes));
            let rules: BTreeMap<String, &WorkerNodes> = rules.collect();
            let all = machines.state();
            // Every machine has an entry, so that the agent can tell a deleted node from one that is cut off.
            let eligible = all.iter().map(|machine| (machine.name_any(), BTreeSet::new()));
            context.agent.record_unmet(eligible.chain(unmet(&rules, &all)).collect());
            // Debounce: ten thousand nodes each update their status every few minutes.
            tokio::time::sleep(debounce(started, DEBOUNCE)).await;
            tokio::select! {
                () = changed.notified() => {}
                // The context owns the sender, so the channel cannot close.
                Ok(()) = updates.changed() => {}
            }
        }
    };
    tokio::join!(watch, reconcile);
}

/// By machine, the rules that it does not meet.
fn unmet(rules: &BTreeMap<String, &WorkerNodes>, machines: &[Arc<Node>]) -> HashMap<String, BTreeSet<String>> {
    let lacks = |machine: &Arc<Node>| {
        let taints = machine.spec.as_ref().and_then(|spec| spec.taints.as_deref()).unwrap_or_default();
        let broken = rules.iter().filter(|(_, nodes)| !meets(&machine.name_any(), machine.labels(), taints, nodes));
        let broken: BTreeSet<String> = broken.map(|(rule, _)| rule.clone()).collect();
        (!broken.is_empty()).then(|| (machine.name_any(), broken))
    };
    machines.iter().filter_map(lacks).collect()
}

fn meets(machine: &str, labels: &Labels, taints: &[Taint], asked: &WorkerNodes) -> bool {
    let tolerated = |taint: &Taint| asked.tolerations.iter().any(|toleration| tolerates(&toleration.0, taint));
    let keeps_off =
        |taint: &&Taint| taint.effect != "PreferNoSchedule" && !taint.key.starts_with(TRANSIENT_TAINT_PREFIX);
    taints.iter().filter(keeps_off).all(tolerated)
        && selects(asked.required.as_ref().and_then(|selector| selector.0.get(TERMS)), machine, labels)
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
    use fluvial_model::kinds::embedded::{NodeSelector, Toleration};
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
