//! ⑤ Chooses how a pod gets its datasets: from the node agent or, on nodes without one, from a sidecar that reads
//! through other nodes. Pure.
//!
//! Invariants: a pod served by agents runs only on nodes that have one; the sidecar starts first and stops last, so
//! Jobs can complete.

// A sidecar reads through the cluster's other nodes, and has no credentials for the sources. The pod's annotation
// `fluvial.io/served-by` records how its datasets are served.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::affinity::{REQUIRED, extend, require};
use crate::agent::Sidecar;
use crate::chart_settings::{ChartSettings, WITHOUT_AGENT};
use crate::node_selector::{Labels, TERMS, selects};
use crate::pods::readers::{DATA, PREFIX, VOLUME, below_data, items, reader, readers};

/// Fluid's pod label that requests a sidecar on any node.
const SIDECAR_LABEL: (&str, &str) = ("serverless.fluid.io/inject", "true");
/// The label of machines that refuse privileged containers: only a download works there.
const WITHOUT_MOUNTS: (&str, &str) = WITHOUT_AGENT[1];
/// The annotation that records how the pod is served, and why.
const SERVED_BY: &str = "fluvial.io/served-by";
/// The audience of the pod's service account token.
pub const AUDIENCE: &str = "fluvial.io";
/// The binary's path in the image.
const PROGRAM: &str = "/fluvial";
/// The name of the injected volume that holds a sidecar's configuration files and token.
pub(crate) const INJECTED_VOLUMES: &str = "fluvial-given";
/// The name of the injected `emptyDir` volume that holds a sidecar's data directory and cache.
pub(super) const WORK: &str = "fluvial-work";
/// The prefix of the pod annotations that are projected as configuration files.
const FILES: &str = "agent.fluvial.io/";

impl Sidecar {
    /// The annotations of the pod from which its volume [`INJECTED_VOLUMES`] is filled.
    pub(crate) fn annotations(&self) -> impl Iterator<Item = (String, &str)> {
        self.given.iter().map(|(name, value)| (format!("{FILES}{name}"), value.as_str()))
    }

    /// The projected volume [`INJECTED_VOLUMES`]: the configuration files and the pod's token for the cluster's agent.
    pub(crate) fn volume(&self) -> Value {
        let file = |name: &&str| {
            let path = format!("metadata.annotations['{FILES}{name}']");
            json!({ "path": name, "fieldRef": { "fieldPath": path } })
        };
        let files: Vec<Value> = self.given.keys().map(file).collect();
        let token = json!({ "audience": AUDIENCE, "expirationSeconds": 3600, "path": "token" });
        let given = json!([{ "serviceAccountToken": token }, { "downwardAPI": { "items": files } }]);
        json!({ "name": INJECTED_VOLUMES, "projected": { "sources": given } })
    }
}

/// The name of a pod's volume, and the name of the claim behind it.
pub type ClaimVolume = (String, String);

/// How a pod gets its datasets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServedBy {
    Machine,
    /// From a sidecar, for this reason.
    Sidecar(&'static str),
}

/// Returns the pod's volumes that a container mounts and whose PVC is one of `datasets`.
///
/// A volume that a sidecar or a download fills already is left out, because it is an `emptyDir`.
pub fn mounted(pod: &Value, datasets: &BTreeSet<&str>) -> Vec<ClaimVolume> {
    fn array_at<'a>(object: &'a Value, path: &'static str) -> impl Iterator<Item = &'a Value> {
        object.pointer(path).and_then(Value::as_array).into_iter().flatten()
    }
    let containers = array_at(pod, "/spec/initContainers").chain(array_at(pod, "/spec/containers"));
    let mounts = containers.flat_map(|container| array_at(container, "/volumeMounts"));
    let mounts: BTreeSet<&str> = mounts.filter_map(|mount| mount["name"].as_str()).collect();
    let claim_volumes = array_at(pod, "/spec/volumes").filter_map(|volume| {
        Some((volume["name"].as_str()?, volume.pointer("/persistentVolumeClaim/claimName")?.as_str()?))
    });
    let dataset_volumes = claim_volumes.filter(|(volume, claim)| mounts.contains(volume) && datasets.contains(claim));
    dataset_volumes.map(|(volume, claim)| (volume.to_owned(), claim.to_owned())).collect()
}

/// Chooses whether a pod gets its datasets from the node agent or from a sidecar.
///
/// It gets a sidecar if its label requests one, or if only nodes without an agent fit the pod. If no node fits at all,
/// the node agent is chosen.
pub fn choose<'a>(
    pod: &Value,
    machines: impl Iterator<Item = (&'a str, &'a Labels)>,
    chart: &ChartSettings,
) -> ServedBy {
    let label = pod.pointer("/metadata/labels").and_then(|labels| labels.get(SIDECAR_LABEL.0));
    if label.is_some_and(|label| label == SIDECAR_LABEL.1) {
        return ServedBy::Sidecar("requested by its label");
    }
    let can_mount = |labels: &Labels| {
        labels.get(WITHOUT_MOUNTS.0).is_none_or(|value| value != WITHOUT_MOUNTS.1) && chart.runs_on(labels)
    };
    let node_agent = json!({ "spec": chart.node_agents() });
    let mut fits_node_without_agent = false;
    for (name, labels) in machines.filter(|(name, labels)| can_mount(labels) && fits(pod, name, labels)) {
        if fits(&node_agent, name, labels) {
            return ServedBy::Machine;
        }
        fits_node_without_agent = true;
    }
    match fits_node_without_agent {
        true => ServedBy::Sidecar("no machine that fits the pod has an agent"),
        false => ServedBy::Machine,
    }
}

/// Restricts a pod to nodes with an agent.
pub fn require_agent_node(pod: &mut Value, chart: &ChartSettings) {
    let agents = chart.node_agents();
    let selector_rules = agents["nodeSelector"].as_object().into_iter().flatten();
    let selector_rules: Vec<Value> =
        selector_rules.map(|(key, value)| json!({ "key": key, "operator": "In", "values": [value] })).collect();
    let agent_terms = items(&agents["affinity"]["nodeAffinity"][REQUIRED][TERMS]);
    let alternatives: Vec<Vec<Value>> =
        agent_terms.map(|term| items(&term["matchExpressions"]).chain(&selector_rules).cloned().collect()).collect();
    pod["metadata"]["annotations"][SERVED_BY] = "the agent of its machine".into();
    let pod_affinity = &mut pod["spec"]["affinity"]["nodeAffinity"][REQUIRED];
    let needs_agent = |term: &Value| {
        let has = |rule: &Value| items(&term["matchExpressions"]).any(|own| own == rule);
        alternatives.iter().any(|rules| rules.iter().all(has))
    };
    if pod_affinity[TERMS].as_array().is_some_and(|terms| !terms.is_empty() && terms.iter().all(needs_agent)) {
        return;
    }
    // A node must match one of the pod's terms and one of the node agents' terms, so build every combination of the
    // two.
    let mut terms = Vec::new();
    for rules in &alternatives {
        let mut combined_affinity = pod_affinity.clone();
        require(&mut combined_affinity, rules);
        terms.extend(items(&combined_affinity[TERMS]).cloned());
    }
    pod_affinity[TERMS] = terms.into();
}

/// Injects a sidecar for each volume returned by [`mounted`], which becomes an `emptyDir`. Its claim stays in the pod
/// under the sidecar's name, so that it counts as in use. No container mounts it, so the node does not either.
pub fn add(pod: &mut Value, why: &str, read: &[ClaimVolume], sidecar: &Sidecar) {
    let fs_group = pod.pointer("/spec/securityContext/fsGroup").and_then(Value::as_i64);
    let mut containers = Vec::new();
    for ((volume, claim), name) in read.iter().zip(unused_names(pod, read.len())) {
        if let Some(mut declaration) = replace_by_empty_dir(pod, volume) {
            declaration["name"] = name.as_str().into();
            extend(&mut pod["spec"]["volumes"], [declaration]);
        }
        containers.push(container(&name, claim, volume, &sidecar.image, fs_group));
    }
    inject(pod, containers, sidecar, &format!("a container of its own: {why}"));
    redirect_mounts(pod);
}

/// Points each mount of a sidecar's volume at the subdirectory that has the dataset, unless it points there already.
pub(super) fn redirect_mounts(pod: &mut Value) {
    let sidecars = readers(&pod["spec"]).filter(|reader| reader.is_sidecar);
    let volumes: Vec<Value> = sidecars.map(|reader| reader.volume.into()).collect();
    for mount in volume_mounts(pod).filter(|mount| volumes.contains(&mount["name"])) {
        let field = if mount["subPathExpr"].is_string() { "subPathExpr" } else { "subPath" };
        let redirected = match mount[field].as_str().unwrap_or_default() {
            "" => DATA.to_owned(),
            path if below_data(path).is_some() => continue,
            path => format!("{DATA}/{path}"),
        };
        mount[field] = redirected.into();
    }
}

/// `count` names for added containers, which no init container or volume of the pod has.
pub(super) fn unused_names(pod: &Value, count: usize) -> Vec<String> {
    let spec = &pod["spec"];
    let is_used =
        |name: &str| items(&spec["initContainers"]).chain(items(&spec["volumes"])).any(|own| own["name"] == name);
    (0..usize::MAX).map(|index| format!("{PREFIX}{index}")).filter(|name| !is_used(name)).take(count).collect()
}

/// Makes a pod's volume an `emptyDir`, and returns its earlier declaration.
pub(super) fn replace_by_empty_dir(pod: &mut Value, volume: &str) -> Option<Value> {
    let declarations = pod.pointer_mut("/spec/volumes")?.as_array_mut()?;
    let declaration = declarations.iter_mut().find(|declaration| declaration["name"] == volume)?;
    Some(std::mem::replace(declaration, json!({ "name": volume, "emptyDir": {} })))
}

/// The volume mounts of a pod's containers, apart from its sidecars and downloads.
pub(super) fn volume_mounts(pod: &mut Value) -> impl Iterator<Item = &mut Value> {
    let fields = pod["spec"].as_object_mut().into_iter().flatten();
    let lists = fields.filter(|(name, _)| ["containers", "initContainers"].contains(&name.as_str()));
    let containers = lists.filter_map(|(_, list)| list.as_array_mut()).flatten();
    let containers = containers.filter(|container| reader(container).is_none());
    containers.filter_map(|container| container.get_mut("volumeMounts")?.as_array_mut()).flatten()
}

/// Puts containers of Fluvial's image before a pod's other init containers, and adds what they need to join the
/// cluster's agent.
pub(super) fn inject(pod: &mut Value, mut containers: Vec<Value>, sidecar: &Sidecar, served_by: &str) {
    let spec = &mut pod["spec"];
    containers.iter_mut().for_each(|container| sidecar.settings.configure_container(container));
    containers.extend(spec["initContainers"].as_array().into_iter().flatten().cloned());
    spec["initContainers"] = containers.into();
    if !items(&spec["volumes"]).any(|volume| volume["name"] == WORK) {
        extend(&mut spec["volumes"], [json!({ "name": WORK, "emptyDir": {} }), sidecar.volume()]);
    }
    sidecar.settings.add_pull_secrets(spec);
    require(&mut spec["affinity"]["nodeAffinity"][REQUIRED], &sidecar.settings.platform_rules());
    for (name, value) in sidecar.annotations() {
        pod["metadata"]["annotations"][name] = value.into();
    }
    pod["metadata"]["annotations"][SERVED_BY] = served_by.into();
}

/// The sidecar container `name`, which mounts a claim's dataset in the pod volume `volume`.
fn container(name: &str, claim: &str, volume: &str, image: &str, fs_group: Option<i64>) -> Value {
    let data = format!("{VOLUME}/{DATA}");
    let mut container = json!({
        "name": name, "image": image, "restartPolicy": "Always",
        "args": [
            "node", "sidecar", "--claim", claim, "--show", data, "--pod-identity=/given",
            "--data-dir", format!("/work/{name}"), "--tier", format!("SSD=/work/{name}/cache:4Gi"),
        ],
        // The other containers start once the dataset is mounted.
        "startupProbe": {
            "exec": { "command": [PROGRAM, "node", "shows", data] },
            "periodSeconds": 1, "timeoutSeconds": 5, "failureThreshold": 600,
        },
        // Bidirectional mount propagation requires a privileged container.
        "securityContext": { "privileged": true, "runAsUser": 0, "runAsNonRoot": false, "readOnlyRootFilesystem": true },
        "volumeMounts": [
            { "name": volume, "mountPath": VOLUME, "mountPropagation": "Bidirectional" },
            { "name": INJECTED_VOLUMES, "mountPath": "/given", "readOnly": true },
            { "name": WORK, "mountPath": "/work" },
        ],
    });
    extend(&mut container["args"], fs_group.map(|group| format!("--fs-group={group}").into()));
    container
}

/// Whether a pod may run on a machine, as far as its labels say.
fn fits(pod: &Value, machine: &str, labels: &Labels) -> bool {
    let selector = pod.pointer("/spec/nodeSelector").and_then(Value::as_object);
    let selected = |(key, value): (&String, &Value)| labels.get(key).is_some_and(|label| value == label.as_str());
    let terms = pod.pointer(&format!("/spec/affinity/nodeAffinity/{REQUIRED}/{TERMS}"));
    selector.into_iter().flatten().all(selected) && selects(terms, machine, labels)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn labels(pairs: &[(&str, &str)]) -> Labels {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn pod_that_fits_only_agentless_nodes_gets_a_sidecar() {
        let machines = [
            ("real", labels(&[("gpu", "2"), ("zone", "a")])),
            ("virtual", labels(&[("type", "virtual-kubelet")])),
            ("unprivileged", labels(&[WITHOUT_MOUNTS])),
        ];
        let by = |spec: Value| {
            choose(
                &json!({ "spec": spec }),
                machines.iter().map(|(name, labels)| (*name, labels)),
                &ChartSettings::default(),
            )
        };
        let required =
            |term: Value| json!({ "affinity": { "nodeAffinity": { REQUIRED: { "nodeSelectorTerms": [term] } } } });
        let rule = |key: &str, operator: &str, values: &[&str]| json!({ "matchExpressions": [{ "key": key, "operator": operator, "values": values }] });
        let alone = ServedBy::Sidecar("no machine that fits the pod has an agent");
        for (spec, expected) in [
            (json!({}), ServedBy::Machine),
            (json!({ "nodeSelector": { "type": "virtual-kubelet" } }), alone),
            (json!({ "nodeSelector": { "type": "unheard-of" } }), ServedBy::Machine),
            (required(rule("type", "Exists", &[])), alone),
            (required(rule("gpu", "DoesNotExist", &[])), alone),
            (required(rule("gpu", "Gt", &["1"])), ServedBy::Machine),
            (required(rule("zone", "NotIn", &["a"])), alone),
            (required(rule("zone", "In", &["a", "b"])), ServedBy::Machine),
            (json!({ "nodeSelector": { WITHOUT_MOUNTS.0: WITHOUT_MOUNTS.1 } }), ServedBy::Machine),
            (required(json!({ "matchFields": rule("metadata.name", "In", &["virtual"])["matchExpressions"] })), alone),
        ] {
            assert_eq!(by(spec.clone()), expected, "{spec}");
        }
        let asks = json!({ "metadata": { "labels": { SIDECAR_LABEL.0: SIDECAR_LABEL.1 } } });
        assert!(matches!(choose(&asks, std::iter::empty(), &ChartSettings::default()), ServedBy::Sidecar(_)));
    }

    #[test]
    fn pods_follow_the_selector_of_the_node_agents() {
        let term = |zone: &str| json!({ "matchExpressions": [{ "key": "zone", "operator": "In", "values": [zone] }] });
        let affinity = json!({ "nodeAffinity": { REQUIRED: { TERMS: [term("a"), term("b")] } } });
        let chart = json!({ "architectures": ["amd64"], "nodeAgents": { "nodeSelector": { "pool": "gpu" }, "affinity": affinity } });
        let chart: ChartSettings = chart.to_string().parse().unwrap();
        let mut pod = json!({ "spec": {} });
        require_agent_node(&mut pod, &chart);
        for (node, has_agent, gets_sidecar) in [
            (labels(&[("pool", "gpu"), ("zone", "b")]), true, false),
            (labels(&[("pool", "gpu"), ("zone", "c")]), false, true),
            (labels(&[("zone", "a")]), false, true),
            (labels(&[("kubernetes.io/arch", "arm64")]), false, false),
        ] {
            assert_eq!(fits(&pod, "n", &node), has_agent, "{node:?}");
            let chosen = choose(&json!({}), [("n", &node)].into_iter(), &chart);
            assert_eq!(chosen != ServedBy::Machine, gets_sidecar, "{node:?}");
        }
    }

    #[test]
    fn sidecar_starts_first_and_other_containers_use_its_mount() {
        let mount = |name: &str| json!([{ "name": name, "mountPath": "/data" }]);
        let part = json!([{ "name": "data", "mountPath": "/part", "subPath": "a/b" }]);
        let mut pod = json!({ "spec": {
            "initContainers": [{ "name": "early", "volumeMounts": part }],
            "containers": [{ "name": "main", "volumeMounts": mount("data") }, { "name": "other", "volumeMounts": mount("own") }],
            "volumes": [
                { "name": "data", "persistentVolumeClaim": { "claimName": "set" } },
                { "name": "own", "persistentVolumeClaim": { "claimName": "disk" } },
            ],
        } });
        let before = pod.clone();
        let sidecar = Sidecar {
            image: "fluvial:1".into(),
            given: BTreeMap::from([("member", "m:1".to_owned())]),
            ..Sidecar::default()
        };
        let datasets = BTreeSet::from(["set"]);
        let read = mounted(&pod, &datasets);
        assert_eq!(read, [("data".to_owned(), "set".to_owned())]);
        add(&mut pod, "why", &read, &sidecar);
        let spec = &pod["spec"];
        let names: Vec<_> = spec["initContainers"].as_array().unwrap().iter().map(|c| c["name"].clone()).collect();
        assert_eq!(names, ["fluvial-0", "early"]);
        assert_eq!(spec["initContainers"][0]["restartPolicy"], "Always");
        for (container, path) in [(&spec["initContainers"][1], "fluvial-data/a/b"), (&spec["containers"][0], DATA)] {
            let mount = &container["volumeMounts"][0];
            assert_eq!((&mount["name"], &mount["subPath"]), (&json!("data"), &json!(path)));
        }
        assert_eq!(spec["containers"][1], before["spec"]["containers"][1]);
        let volumes = spec["volumes"].as_array().unwrap();
        assert_eq!(volumes[..2], [json!({ "name": "data", "emptyDir": {} }), before["spec"]["volumes"][1].clone()]);
        assert_eq!(volumes[2], json!({ "name": "fluvial-0", "persistentVolumeClaim": { "claimName": "set" } }));
        assert_eq!(pod["metadata"]["annotations"]["agent.fluvial.io/member"], "m:1");
        assert_eq!(pod["metadata"]["annotations"][SERVED_BY], "a container of its own: why");
        assert_eq!(mounted(&pod, &datasets), []);
    }
}
