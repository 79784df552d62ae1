//! ⑤ Chooses how a pod gets its datasets: from the node agent or, on nodes without one, from a sidecar that reads
//! through other nodes. Pure.
//!
//! Invariants: a pod served by agents runs only on nodes that have one; the sidecar starts first and stops last, so
//! Jobs can complete.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::affinity::{REQUIRED, extend, require};
use crate::node_selector::{Labels, TERMS, selects};

pub use crate::agent::Sidecar;

/// Labels of the nodes that the agents' DaemonSet excludes.
pub const WITHOUT_AGENT: [(&str, &str); 3] =
    [("type", "virtual-kubelet"), ("eks.amazonaws.com/compute-type", "fargate"), ("fluvial.io/agent", "none")];
/// Fluid's pod label that requests a sidecar on any node.
const SIDECAR_LABEL: (&str, &str) = ("serverless.fluid.io/inject", "true");
/// The label of machines that refuse privileged containers: no pod reads datasets there.
const WITHOUT_MOUNTS: (&str, &str) = WITHOUT_AGENT[1];
/// The annotation that records how the pod is served, and why.
const SERVED_BY: &str = "fluvial.io/served-by";
/// The audience of the pod's service account token.
pub const AUDIENCE: &str = "fluvial.io";
/// The binary's path in the image.
const PROGRAM: &str = "/fluvial";
/// Names of the injected volumes.
pub(crate) const INJECTED_VOLUMES: &str = "fluvial-given";
const WORK: &str = "fluvial-work";
/// The start of the annotations that become files.
const FILES: &str = "agent.fluvial.io/";
/// The dataset's subdirectory in the volume. A killed container leaves its mount behind, and at the volume's root that
/// would keep the next container from mounting the volume.
const DATA: &str = "data";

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

/// How a pod gets its datasets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServedBy {
    Machine,
    /// From a sidecar, for this reason.
    Sidecar(&'static str),
}

/// Volume and claim names of the `datasets` that a container mounts. Empty for a copy of a pod that already has
/// sidecars.
pub fn mounted(pod: &Value, datasets: &BTreeSet<&str>) -> Vec<(String, String)> {
    fn all<'a>(object: &'a Value, path: &'static str) -> impl Iterator<Item = &'a Value> {
        object.pointer(path).and_then(Value::as_array).into_iter().flatten()
    }
    let containers = all(pod, "/spec/initContainers").chain(all(pod, "/spec/containers"));
    let mounts = containers.flat_map(|container| all(container, "/volumeMounts"));
    let mounts: BTreeSet<&str> = mounts.filter_map(|mount| mount["name"].as_str()).collect();
    let claimed = all(pod, "/spec/volumes").filter_map(|volume| {
        Some((volume["name"].as_str()?, volume.pointer("/persistentVolumeClaim/claimName")?.as_str()?))
    });
    let read = claimed.filter(|(volume, claim)| mounts.contains(volume) && datasets.contains(claim));
    read.map(|(volume, claim)| (volume.to_owned(), claim.to_owned())).collect()
}

/// Chooses agent or sidecar from the nodes whose labels match the pod.
pub fn choose<'a>(pod: &Value, machines: impl Iterator<Item = (&'a str, &'a Labels)>) -> ServedBy {
    let asks = pod.pointer("/metadata/labels").and_then(|labels| labels.get(SIDECAR_LABEL.0));
    if asks.is_some_and(|asks| asks == SIDECAR_LABEL.1) {
        return ServedBy::Sidecar("requested by its label");
    }
    let has = |labels: &Labels, (key, value): (&str, &str)| labels.get(key).is_some_and(|label| label == value);
    let mut without = false;
    for (_, labels) in machines.filter(|(name, labels)| !has(labels, WITHOUT_MOUNTS) && fits(pod, name, labels)) {
        if !WITHOUT_AGENT.iter().any(|label| has(labels, *label)) {
            return ServedBy::Machine;
        }
        without = true;
    }
    match without {
        true => ServedBy::Sidecar("no machine that fits the pod has an agent"),
        false => ServedBy::Machine,
    }
}

/// Restricts a pod to nodes with an agent.
pub fn require_agent_node(pod: &mut Value) {
    let rule = |(key, value): (&str, &str)| json!({ "key": key, "operator": "NotIn", "values": [value] });
    require(&mut pod["spec"]["affinity"]["nodeAffinity"][REQUIRED], &WITHOUT_AGENT.map(rule));
    pod["metadata"]["annotations"][SERVED_BY] = "the agent of its machine".into();
}

/// Injects a sidecar for each volume returned by [`mounted`]. The PVC volumes stay so that the claims count as in use,
/// but no container mounts them, so the node does not either.
pub fn add(pod: &mut Value, why: &str, read: &[(String, String)], sidecar: &Sidecar) {
    let own = |index: usize| format!("fluvial-{index}");
    for kind in ["containers", "initContainers"] {
        for container in pod["spec"][kind].as_array_mut().into_iter().flatten() {
            for mount in container["volumeMounts"].as_array_mut().into_iter().flatten() {
                if let Some(index) = read.iter().position(|(volume, _)| mount["name"] == volume.as_str()) {
                    mount["name"] = own(index).into();
                    let field = if mount["subPathExpr"].is_string() { "subPathExpr" } else { "subPath" };
                    let below = mount[field].as_str().filter(|path| !path.is_empty());
                    mount[field] = below.map_or_else(|| DATA.to_owned(), |path| format!("{DATA}/{path}")).into();
                }
            }
        }
    }
    let containers = read.iter().enumerate().map(|(index, (_, claim))| container(claim, &own(index), &sidecar.image));
    if pod["spec"]["initContainers"].is_null() {
        // The mutable indexing above inserted a null.
        pod["spec"]["initContainers"] = json!([]);
    }
    if let Some(first) = pod["spec"]["initContainers"].as_array_mut() {
        first.splice(0..0, containers);
    }

    let empty = |name: String| json!({ "name": name, "emptyDir": {} });
    let volumes = (0..read.len()).map(own).chain([WORK.to_owned()]).map(empty);
    extend(&mut pod["spec"]["volumes"], volumes.chain([sidecar.volume()]));
    for (name, value) in sidecar.annotations() {
        pod["metadata"]["annotations"][name] = value.into();
    }
    pod["metadata"]["annotations"][SERVED_BY] = format!("a container of its own: {why}").into();
}

/// The sidecar that mounts a claim's dataset in the pod volume `volume`, and has the same name.
fn container(claim: &str, volume: &str, image: &str) -> Value {
    const VOLUME: &str = "/volume";
    let data = format!("{VOLUME}/{DATA}");
    json!({
        "name": volume, "image": image, "restartPolicy": "Always",
        "args": [
            "node", "sidecar", "--claim", claim, "--show", data, "--pod-identity=/given",
            "--data-dir", format!("/work/{volume}"), "--tier", format!("SSD=/work/{volume}/cache:4Gi"),
        ],
        // The other containers start once the dataset is mounted.
        "startupProbe": {
            "exec": { "command": [PROGRAM, "node", "shows", data] },
            "periodSeconds": 1, "timeoutSeconds": 5, "failureThreshold": 600,
        },
        "resources": { "requests": { "cpu": "50m", "memory": "64Mi" } },
        // Bidirectional mount propagation requires a privileged container.
        "securityContext": { "privileged": true, "runAsUser": 0, "runAsNonRoot": false, "readOnlyRootFilesystem": true },
        "volumeMounts": [
            { "name": volume, "mountPath": VOLUME, "mountPropagation": "Bidirectional" },
            { "name": INJECTED_VOLUMES, "mountPath": "/given", "readOnly": true },
            { "name": WORK, "mountPath": "/work" },
        ],
    })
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
        let by = |spec: Value| choose(&json!({ "spec": spec }), machines.iter().map(|(name, labels)| (*name, labels)));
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
        assert!(matches!(choose(&asks, std::iter::empty()), ServedBy::Sidecar(_)));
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
        let sidecar = Sidecar { image: "fluvial:1".into(), given: BTreeMap::from([("member", "m:1".to_owned())]) };
        let datasets = BTreeSet::from(["set"]);
        let read = mounted(&pod, &datasets);
        assert_eq!(read, [("data".to_owned(), "set".to_owned())]);
        add(&mut pod, "why", &read, &sidecar);
        let spec = &pod["spec"];
        let names: Vec<_> = spec["initContainers"].as_array().unwrap().iter().map(|c| c["name"].clone()).collect();
        assert_eq!(names, ["fluvial-0", "early"]);
        assert_eq!(spec["initContainers"][0]["restartPolicy"], "Always");
        for (container, path) in [(&spec["initContainers"][1], "data/a/b"), (&spec["containers"][0], "data")] {
            let mount = &container["volumeMounts"][0];
            assert_eq!((&mount["name"], &mount["subPath"]), (&json!("fluvial-0"), &json!(path)));
        }
        assert_eq!(spec["containers"][1], before["spec"]["containers"][1]);
        let volumes = spec["volumes"].as_array().unwrap();
        assert_eq!(volumes[..2], before["spec"]["volumes"].as_array().unwrap()[..]);
        assert_eq!(volumes[2], json!({ "name": "fluvial-0", "emptyDir": {} }));
        assert_eq!(pod["metadata"]["annotations"]["agent.fluvial.io/member"], "m:1");
        assert_eq!(pod["metadata"]["annotations"][SERVED_BY], "a container of its own: why");
        assert_eq!(mounted(&pod, &datasets), []);
    }
}
