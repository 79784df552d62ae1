//! ⑤ Computes a pod's node affinity from where its datasets are cached. Pure.
//!
//! Nodes are weighted by their share of the pod's bytes: one with all of them weighs four times as much as one with a
//! quarter. The profile sets the weight of data in the same zone.
//!
//! Invariants: the pod's own constraints are never loosened. Kubernetes ORs selector terms and ANDs within a term, so
//! each requirement is added to every term. A second call replaces the preferences of the first, and repeats no
//! requirement.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use fluvial_base::manifest::hash::short_hash;
use serde_json::{Value, json};

use super::profile::{NODE, Profile};
use crate::node_selector::Labels;

/// The label that tells machines apart.
const HOSTNAME: &str = "kubernetes.io/hostname";
/// The number of distinct weights into which nodes are grouped by their share of a pod's data.
const STEPS: i64 = 4;
/// The maximum number of label values in a rule, which take about 20 KiB of a pod's spec. The values with the most
/// cached bytes are kept.
const MAX_VALUES: usize = 500;
/// The annotation that lists the affinity that was added to a pod: a hash of each preference, and the name of each
/// required dataset.
const ADDED: &str = "fluvial.io/added-affinity";
const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";
pub(crate) const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";

/// A dataset that a pod reads.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Data {
    pub name: String,
    pub bytes: u64,
    /// Cached bytes by node name.
    pub held: BTreeMap<String, u64>,
    /// Whether the pod may run only where some of the dataset is cached.
    pub required: bool,
}

/// The mutated pod, and warnings for its creator.
#[derive(Debug, Clone, PartialEq)]
pub struct Placed {
    pub pod: Value,
    pub warnings: Vec<String>,
}

/// Adds preferred or required affinity for nodes near the pod's data.
pub fn place(pod: &Value, data: &[Data], profile: &Profile, labels: impl Fn(&str) -> Option<Labels>) -> Placed {
    let mut placed = Placed { pod: pod.clone(), warnings: Vec::new() };
    let keys: Vec<&str> = profile.preferred.iter().map(|tier| tier.name.as_str()).collect();
    let mut levels = keys.iter().copied().chain(profile.required.iter().map(String::as_str));
    let earlier = pod["metadata"]["annotations"][ADDED].as_str();
    if earlier.is_none() && levels.any(|name| constrains_label(pod, key(name))) {
        // Leave alone a pod that sets its own locality constraints.
        return placed;
    }
    let mut added: BTreeSet<String> = earlier.unwrap_or_default().split_terminator(',').map(str::to_owned).collect();
    let preferences = placed.pod.pointer_mut(&format!("/spec/affinity/nodeAffinity/{PREFERRED}"));
    if let Some(preferences) = preferences.and_then(Value::as_array_mut) {
        preferences.retain(|rule| !added.remove(&hash_of(rule)));
    }
    let node_labels: BTreeMap<&str, Labels> =
        data.iter().flat_map(|data| data.held.keys()).filter_map(|node| Some((node.as_str(), labels(node)?))).collect();
    // How many bytes of a dataset are cached under each value of a node label, such as in each zone. Several nodes may
    // hold the same files, so a sum is capped at the dataset's size.
    let bytes_by_label_value = |data: &Data, name: &str| {
        let mut bytes_by_value: BTreeMap<String, u64> = BTreeMap::new();
        for (node, bytes) in data.held.iter().filter(|(_, bytes)| **bytes > 0) {
            if let Some(value) = node_labels.get(node.as_str()).and_then(|labels| labels.get(key(name))) {
                let sum = bytes_by_value.entry(value.clone()).or_default();
                *sum = (*sum + bytes).min(data.bytes);
            }
        }
        bytes_by_value
    };

    // Add preferred affinity for each locality level of the profile, such as node or zone.
    let total_bytes: u64 = data.iter().map(|data| data.bytes).sum();
    let mut preferred_rules = Vec::new();
    for tier in &profile.preferred {
        let mut bytes: BTreeMap<String, u64> = BTreeMap::new();
        for (value, cached_bytes) in data.iter().flat_map(|data| bytes_by_label_value(data, &tier.name)) {
            *bytes.entry(value).or_default() += cached_bytes;
        }
        // Values that hold a similar share of the data share one rule, whose weight grows with that share.
        let mut values_by_step: BTreeMap<i64, Vec<String>> = BTreeMap::new();
        for (value, cached_bytes) in largest(bytes) {
            values_by_step.entry(step(cached_bytes, total_bytes)).or_default().push(value);
        }
        for (step, mut values) in values_by_step.into_iter().rev() {
            values.sort_unstable();
            let weight = (i64::from(tier.weight) * step / STEPS).max(1);
            let rule = json!({ "key": key(&tier.name), "operator": "In", "values": values });
            preferred_rules.push(json!({ "weight": weight, "preference": { "matchExpressions": [rule] } }));
        }
    }
    added.extend(preferred_rules.iter().map(hash_of));
    if !preferred_rules.is_empty() {
        extend(&mut placed.pod["spec"]["affinity"]["nodeAffinity"][PREFERRED], preferred_rules);
    }

    // Add required affinity for the datasets for which the pod demands it.
    let mut required_rules = Vec::new();
    let was_required = |data: &Data| earlier.is_some_and(|names| names.split(',').any(|name| name == data.name));
    for data in data.iter().filter(|data| data.required && !was_required(data)) {
        for name in &profile.required {
            let mut values: Vec<String> =
                largest(bytes_by_label_value(data, name)).into_iter().map(|(value, _)| value).collect();
            values.sort_unstable();
            // No node could meet a requirement without values, and the pod would never start.
            if values.is_empty() {
                let why = format!("no node has cached any of dataset {} yet: the pod may run anywhere", data.name);
                placed.warnings.push(why);
            } else {
                required_rules.push(json!({ "key": key(name), "operator": "In", "values": values }));
                added.insert(data.name.clone());
            }
        }
    }
    if !required_rules.is_empty() {
        require(&mut placed.pod["spec"]["affinity"]["nodeAffinity"][REQUIRED], &required_rules);
    }
    if !added.is_empty() {
        placed.pod["metadata"]["annotations"][ADDED] = Vec::from_iter(added).join(",").into();
    }
    placed
}

/// Identifies a preference, whatever the order of its fields.
fn hash_of(rule: &Value) -> String {
    let expression = &rule["preference"]["matchExpressions"][0];
    short_hash(&format!("{} {} {}", rule["weight"], expression["key"], expression["values"]), 8)
}

/// The node label that a locality level in the profile stands for. The name is the label itself, except that the node
/// level uses the hostname label.
fn key(name: &str) -> &str {
    if name == NODE { HOSTNAME } else { name }
}

/// The weight bucket for the fraction `held / total`, from 1 to [`STEPS`].
fn step(held: u64, total: u64) -> i64 {
    let part = i128::from(held) * i128::from(STEPS) / i128::from(total.max(1));
    i64::try_from(part).unwrap_or(STEPS).clamp(1, STEPS)
}

/// The [`MAX_VALUES`] label values with the most bytes.
fn largest(bytes: BTreeMap<String, u64>) -> Vec<(String, u64)> {
    let mut all: Vec<_> = bytes.into_iter().collect();
    all.sort_by_key(|(_, bytes)| Reverse(*bytes));
    all.truncate(MAX_VALUES);
    all
}

/// Whether the pod's node selector or affinity uses this label.
fn constrains_label(pod: &Value, key: &str) -> bool {
    let selects = pod.pointer("/spec/nodeSelector").is_some_and(|selector| selector.get(key).is_some());
    fn mentions(value: &Value, key: &str) -> bool {
        match value {
            Value::Object(fields) => {
                fields.get("key").is_some_and(|k| k == key) || fields.values().any(|v| mentions(v, key))
            }
            Value::Array(items) => items.iter().any(|item| mentions(item, key)),
            _ => false,
        }
    }
    selects || pod.pointer("/spec/affinity/nodeAffinity").is_some_and(|affinity| mentions(affinity, key))
}

/// Appends items to a JSON array, which is created if it is missing.
pub(super) fn extend(list: &mut Value, items: impl IntoIterator<Item = Value>) {
    let mut all = take_array(list);
    all.extend(items);
    *list = Value::Array(all);
}

fn take_array(list: &mut Value) -> Vec<Value> {
    match list.take() {
        Value::Array(items) => items,
        _ => Vec::new(),
    }
}

/// Adds requirements to a node selector, so that a node must meet them in addition to the existing ones. The terms are
/// alternatives, so each non-empty term gets all that it lacks.
pub(crate) fn require(selector: &mut Value, rules: &[Value]) {
    let mut terms = take_array(&mut selector["nodeSelectorTerms"]);
    if terms.is_empty() {
        terms.push(json!({ "matchExpressions": rules }));
    } else {
        // Skip empty terms: they match no node, and adding a requirement would make them match some.
        let has_requirements = |term: &Value| {
            let has = |field| term.get(field).and_then(Value::as_array).is_some_and(|rules| !rules.is_empty());
            has("matchExpressions") || has("matchFields")
        };
        for term in terms.iter_mut().filter(|term| has_requirements(term)) {
            let own_rules = take_array(&mut term["matchExpressions"]);
            let new_rules = rules.iter().filter(|rule| !own_rules.contains(rule));
            term["matchExpressions"] = own_rules.iter().chain(new_rules).cloned().collect();
        }
    }
    selector["nodeSelectorTerms"] = Value::Array(terms);
}

#[cfg(test)]
mod tests {
    use super::*;

    const ZONE: &str = "topology.kubernetes.io/zone";

    /// Nodes `zN`, of which the zone is the first letter.
    fn labels(node: &str) -> Option<Labels> {
        let pair = |key: &str, value: &str| (key.to_owned(), value.to_owned());
        Some([pair(HOSTNAME, node), pair(ZONE, &node[..1])].into())
    }

    fn data(name: &str, bytes: u64, held: &[(&str, u64)]) -> Data {
        let held = held.iter().map(|(node, bytes)| ((*node).to_owned(), *bytes)).collect();
        Data { name: name.into(), bytes, held, required: false }
    }

    /// Weight, label and values of each preference.
    fn preferences(pod: &Value) -> Vec<(i64, String, Vec<String>)> {
        let rules = pod.pointer(&format!("/spec/affinity/nodeAffinity/{PREFERRED}")).and_then(Value::as_array);
        let read = |rule: &Value| {
            let expression = &rule["preference"]["matchExpressions"][0];
            let values = serde_json::from_value(expression["values"].clone()).unwrap();
            (rule["weight"].as_i64().unwrap(), expression["key"].as_str().unwrap().to_owned(), values)
        };
        rules.into_iter().flatten().map(read).collect()
    }

    #[test]
    fn weights_follow_cached_bytes_per_node_and_zone() {
        let sets = [data("large", 800, &[("a1", 800), ("a2", 200), ("b1", 0)]), data("small", 8, &[("b1", 8)])];
        let placed = place(&json!({ "spec": {} }), &sets, &Profile::default(), labels);
        let expected = [
            (75, HOSTNAME, vec!["a1"]),
            (25, HOSTNAME, vec!["a2", "b1"]),
            (37, ZONE, vec!["a"]),
            (12, ZONE, vec!["b"]),
        ];
        let expected = expected.map(|(weight, key, values)| {
            (weight, key.to_owned(), values.into_iter().map(str::to_owned).collect::<Vec<_>>())
        });
        assert_eq!(preferences(&placed.pod), expected);
        assert_eq!(placed.warnings, [""; 0]);
    }

    // The webhook never relaxes a pod's scheduling requirements.
    #[test]
    fn every_required_dataset_is_required_in_every_term() {
        let mut sets = [data("one", 8, &[("a1", 8), ("a2", 1)]), data("two", 8, &[("a2", 8)])];
        sets.iter_mut().for_each(|set| set.required = true);
        let profile = Profile { preferred: Vec::new(), ..Profile::default() };
        let rule = |values: &[&str]| json!({ "key": HOSTNAME, "operator": "In", "values": values });
        let own = |key: &str| json!({ "key": key, "operator": "Exists" });
        let both = [rule(&["a1", "a2"]), rule(&["a2"])];
        let terms = |pod: &Value| pod["spec"]["affinity"]["nodeAffinity"][REQUIRED]["nodeSelectorTerms"].clone();

        let placed = place(&json!({ "spec": {} }), &sets, &profile, labels);
        assert_eq!(terms(&placed.pod), json!([{ "matchExpressions": both }]));
        let pod = json!({ "spec": { "affinity": { "nodeAffinity": { REQUIRED: { "nodeSelectorTerms": [
            { "matchExpressions": [own("gpu")] }, { "matchFields": [own("metadata.name")] }, {},
        ] } } } } });
        let [one, two] = both;
        let expected = json!([
            { "matchExpressions": [own("gpu"), one, two] },
            { "matchFields": [own("metadata.name")], "matchExpressions": [one, two] },
            {},
        ]);
        assert_eq!(terms(&place(&pod, &sets, &profile, labels).pod), expected);

        sets[1].held.clear();
        let placed = place(&json!({ "spec": {} }), &sets, &profile, labels);
        assert_eq!(terms(&placed.pod), json!([{ "matchExpressions": [one] }]));
        assert!(placed.warnings[0].contains("dataset two"), "{:?}", placed.warnings);
    }

    // A pod is admitted unchanged if the agent does not answer within two seconds, or if it already selects a node or
    // zone.
    #[test]
    fn pod_with_its_own_locality_constraints_is_unchanged() {
        let sets = [data("one", 8, &[("a1", 8)])];
        let term = json!({ "matchExpressions": [{ "key": ZONE, "operator": "In", "values": ["b"] }] });
        for spec in [
            json!({ "nodeSelector": { HOSTNAME: "b1" } }),
            json!({ "affinity": { "nodeAffinity": { REQUIRED: { "nodeSelectorTerms": [term] } } } }),
        ] {
            let pod = json!({ "spec": spec });
            assert_eq!(place(&pod, &sets, &Profile::default(), labels).pod, pod);
        }
        let pod = json!({ "spec": { "nodeSelector": { "gpu": "yes" } } });
        assert_ne!(place(&pod, &sets, &Profile::default(), labels).pod, pod);
    }

    #[test]
    fn affinity_size_is_bounded_with_many_nodes() {
        let names: Vec<_> = (0..10_000).map(|number| format!("a{number}")).collect();
        let held: Vec<_> = names.iter().map(|name| (name.as_str(), 8)).collect();
        let placed = place(&json!({ "spec": {} }), &[data("one", 8, &held)], &Profile::default(), labels);
        assert!(placed.pod.to_string().len() < 30_000);
    }

    #[test]
    fn a_dataset_that_another_webhook_adds_counts_as_if_the_pod_had_named_it() {
        let sets = [Data { required: true, ..data("small", 8, &[("b1", 8)]) }, data("large", 800, &[("a1", 800)])];
        let own =
            json!({ "weight": 1, "preference": { "matchExpressions": [{ "key": "gpu", "operator": "Exists" }] } });
        let pod = json!({ "spec": { "affinity": { "nodeAffinity": { PREFERRED: [own] } } } });
        let placed = |pod: &Value, sets: &[Data]| place(pod, sets, &Profile::default(), labels).pod;
        let at_once = placed(&pod, &sets);
        assert_eq!(at_once["spec"]["affinity"]["nodeAffinity"][PREFERRED][0], own);
        assert_eq!(placed(&placed(&pod, &sets[..1]), &sets), at_once);
        assert_eq!(placed(&at_once, &sets), at_once);
    }
}
