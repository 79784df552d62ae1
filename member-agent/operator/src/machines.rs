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

use crate::controller::Context;
use crate::follow::{Informer, Touched, rest};
use crate::webhook::affinity::Labels;

/// Debounce delay.
const GATHER: Duration = Duration::from_millis(500);
/// The prefix of transient taints, such as a drain. They are ignored because the node's cache is still valid when it
/// returns.
const PASSING: &str = "node.kubernetes.io/";

/// The field of a selector with its terms.
pub(crate) const TERMS: &str = "nodeSelectorTerms";

/// Keeps the agent informed, for as long as it is polled.
pub(crate) async fn follow(context: Arc<Context>, machines: Informer<Node>, touched: Touched<Node>) {
    let changed = Notify::new();
    let watch = touched.for_each(|_| {
        changed.notify_one();
        std::future::ready(())
    });
    let look = async {
        if !machines.wait_for_sync().await {
            return;
        }
        let mut told = context.standings.subscribe();
        loop {
            let began = Instant::now();
            let standings = told.borrow_and_update().clone().unwrap_or_default();
            let caches = standings.values().filter_map(|standing| standing.cache.as_ref());
            let engines = standings.values().filter_map(|standing| standing.engine_nodes.as_ref());
            let rules = caches
                .filter_map(|cache| cache.worker_nodes.as_ref())
                .chain(engines)
                .map(|nodes| (nodes.rule(), nodes));
            let rules: BTreeMap<String, &WorkerNodes> = rules.collect();
            context.agent.note_unmet(unmet(&rules, &machines.state()));
            // Debounce: ten thousand nodes each update their status every few minutes.
            tokio::time::sleep(rest(began, GATHER)).await;
            tokio::select! {
                () = changed.notified() => {}
                // The context owns the sender, so the channel cannot close.
                Ok(()) = told.changed() => {}
            }
        }
    };
    tokio::join!(watch, look);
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
    let keeps_off = |taint: &&Taint| taint.effect != "PreferNoSchedule" && !taint.key.starts_with(PASSING);
    taints.iter().filter(keeps_off).all(tolerated)
        && selects(asked.required.as_ref().and_then(|selector| selector.0.get(TERMS)), machine, labels)
}

/// Whether a toleration matches a taint.
fn tolerates(toleration: &Map<String, Value>, taint: &Taint) -> bool {
    let said = |field| toleration.get(field).and_then(Value::as_str).unwrap_or_default();
    let is_any_or = |field, wanted: &str| said(field).is_empty() || said(field) == wanted;
    let same_value = said("operator") == "Exists" || said("value") == taint.value.as_deref().unwrap_or_default();
    is_any_or("effect", &taint.effect) && is_any_or("key", &taint.key) && same_value
}

/// Whether any node selector term matches the node; true without a selector.
pub(crate) fn selects(terms: Option<&Value>, machine: &str, labels: &Labels) -> bool {
    terms.and_then(Value::as_array).is_none_or(|terms| terms.iter().any(|term| holds(term, machine, labels)))
}

/// Whether a term matches. An empty term matches nothing.
fn holds(term: &Value, machine: &str, labels: &Labels) -> bool {
    let rules = |field| term.get(field).and_then(Value::as_array).into_iter().flatten();
    let by_label = rules("matchExpressions").map(|rule| {
        let label = rule["key"].as_str().and_then(|key| labels.get(key));
        is_met(rule, label.map(String::as_str))
    });
    // The only field is the name.
    let mut all = by_label.chain(rules("matchFields").map(|rule| is_met(rule, Some(machine)))).peekable();
    all.peek().is_some() && all.all(|met| met)
}

fn is_met(rule: &Value, label: Option<&str>) -> bool {
    let mut values = rule["values"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let number = |text: &str| text.parse::<i64>().ok();
    match rule["operator"].as_str() {
        Some("In") => values.any(|value| Some(value) == label),
        Some("NotIn") => !values.any(|value| Some(value) == label),
        Some("Exists") => label.is_some(),
        Some("DoesNotExist") => label.is_none(),
        Some(order @ ("Gt" | "Lt")) => {
            let pair = label.and_then(number).zip(values.next().and_then(number));
            pair.is_some_and(|(label, value)| if order == "Gt" { label > value } else { label < value })
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use fluvial_model::kinds::embedded::{NodeSelector, Toleration};
    use serde_json::json;

    use super::*;

    fn asked(terms: Option<Value>, tolerations: &[Value]) -> WorkerNodes {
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
            (asked(None, &[]), vec!["gpu"]),
            (asked(None, &[json!({ "operator": "Exists" })]), vec![]),
            (asked(None, &[json!({ "key": "gpu", "value": "a100" })]), vec![]),
            (asked(None, &[json!({ "key": "gpu", "value": "h100" })]), vec!["gpu"]),
            (asked(None, &[json!({ "key": "gpu", "operator": "Exists", "effect": "NoExecute" })]), vec!["gpu"]),
            (asked(ssd(), &[]), vec!["busy", "drained", "gpu", "plain"]),
            (asked(ssd(), &[json!({ "key": "gpu", "operator": "Exists" })]), vec!["busy", "drained", "plain"]),
        ] {
            let found = unmet(&BTreeMap::from([(nodes.rule(), &nodes)]), &machines);
            assert!(found.values().all(|rules| rules.iter().eq([&nodes.rule()])));
            let found: BTreeSet<_> = found.keys().map(String::as_str).collect();
            assert_eq!(found, without.into_iter().collect(), "{nodes:?}");
        }
    }
}
