//! Installs the CRDs and `fluvial multicluster`, and reads and writes Kueue's objects.

use std::fs;
use std::path::Path;
use std::process::Command;

use fluvial_tests::bed::{bed_bin, fluvial_bin};
use fluvial_tests::federation::{Api, DEADLINE, Federation, Process, stdout_of};
use fluvial_tests::kubernetes::{Cluster, deployed};
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;
use serde::Deserialize as _;
use serde_json::{Value, json};

pub const KUEUE: &str = "kueue.x-k8s.io/v1beta2";
const SINCE: &str = "2026-01-01T00:00:00Z";

/// One cluster that is both the member `k` and the management cluster.
pub struct Bed {
    pub multicluster: Option<Process>,
    pub federation: Federation,
    pub cluster: Cluster,
}

impl Drop for Bed {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}\n{}", self.federation.log("member-k"), self.federation.log("multicluster"));
        }
    }
}

#[track_caller]
pub fn apply_server_side(cluster: &Api, yaml: &str, flags: &[&str]) {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(file.path(), yaml).unwrap();
    // The server checks the fields. kubectl would fetch the OpenAPI document for that, which Kueue's CRDs make very large.
    let path = file.path().to_str().unwrap();
    let apply = ["apply", "--server-side", "--force-conflicts", "--validate=false", "--filename", path];
    cluster.kubectl(&[&apply[..], flags].concat()).unwrap();
}

/// Installs the CRDs that a program of the test bed prints.
pub fn define(cluster: &Api, program: &str) {
    let definitions = stdout_of(Command::new(bed_bin(program)).output().unwrap()).unwrap();
    apply_server_side(cluster, &definitions, &["--request-timeout=2m"]);
    wait_for(DEADLINE, "the CRDs", || cluster.kubectl(&["wait", "--for=condition=Established", "crd", "--all"]));
}

/// Creates a hub dataset of two directories with 1 MiB each.
pub fn upload(minio: &Minio, hub: &Api, name: &str) {
    minio.create_bucket(name);
    for (seed, key) in [(1, "train/a"), (2, "test/a")] {
        minio.put_object(name, key, &tree::bytes(seed + name.len() as u64 * 2, 1 << 20));
    }
    hub.s3_dataset(name, name, minio);
}

/// Writes a kubeconfig of a service account, and returns its path.
pub fn kubeconfig_of(cluster: &Api, namespace: &str, account: &str, folder: &Path) -> String {
    let token = cluster.kubectl(&["create", "token", account, "--namespace", namespace]).unwrap();
    let mut config: Value = serde_json::from_slice(&fs::read(&cluster.kubeconfig).unwrap()).unwrap();
    config["users"][0]["user"] = json!({ "token": token.trim() });
    let path = folder.join(format!("{account}.kubeconfig"));
    fs::write(&path, config.to_string()).unwrap();
    path.display().to_string()
}

/// Installs the chart `deploy/multicluster` with these values. Returns its container's arguments, and the path of the
/// kubeconfig with which it reaches the hub.
pub fn install_chart(cluster: &Api, federation: &Federation, values: &str) -> (Vec<String>, String) {
    let hub = &federation.api;
    let kubeconfig = federation.folder().join("hub.kubeconfig").display().to_string();
    if !Path::new(&kubeconfig).exists() {
        hub.kubectl(&["apply", "--filename", &deployed("multicluster/hub-roles.yaml")]).unwrap();
        hub.fluvial(&["user", "create", "multicluster", "--file", &kubeconfig]).unwrap();
        for task in ["dispatch", "place", "publish-profiles", "import-profiles"] {
            let role = format!("--clusterrole=fluvial:{task}");
            hub.kubectl(&["create", "clusterrolebinding", task, &role, "--user=multicluster"]).unwrap();
        }
    }
    let mut helm = Command::new(bed_bin("helm"));
    helm.args(["template", "multicluster", &deployed("multicluster"), "--namespace=management"]);
    let manifest = stdout_of(helm.args(["--set=interval=1s", "--set", values]).output().unwrap()).unwrap();
    let namespace = "{apiVersion: v1, kind: Namespace, metadata: {name: management}}";
    apply_server_side(cluster, &format!("{namespace}\n{manifest}"), &[]);
    let mut objects = serde_yaml_ng::Deserializer::from_str(&manifest).map(|one| Value::deserialize(one).unwrap());
    let arguments = objects.find_map(|object| object.pointer("/spec/template/spec/containers/0/args").cloned());
    (serde_json::from_value(arguments.unwrap()).unwrap(), kubeconfig)
}

/// Installs the chart `deploy/multicluster`, and runs its program outside the cluster with the chart's arguments and
/// service account.
pub fn multicluster(cluster: &Api, federation: &Federation, values: &str) -> Process {
    let (arguments, hub) = install_chart(cluster, federation, values);
    let mut command = Command::new(fluvial_bin());
    command.args(arguments.iter().map(|argument| argument.replace("/hub/kubeconfig", &hub)));
    command.args(["--cluster-kubeconfig", &kubeconfig_of(cluster, "management", "multicluster", federation.folder())]);
    Process::start(&mut command, &federation.folder().join("multicluster.log"))
}

/// The object at an API path, or null.
pub fn object(api: &Api, path: &str) -> Value {
    api.read(path).map_or(Value::Null, |text| serde_json::from_str(&text).unwrap())
}

/// Waits until `good` accepts the object at an API path. A missing object is passed to it as null.
#[track_caller]
pub fn until(api: &Api, path: &str, good: impl Fn(&Value) -> bool) -> Value {
    wait_for(DEADLINE, path, || {
        let found = object(api, path);
        if good(&found) { Ok(found) } else { Err(format!("{} {}", found["metadata"]["labels"], found["status"])) }
    })
}

pub fn kueue(kind: &str, name: &str, spec: &Value) -> Value {
    json!({ "apiVersion": KUEUE, "kind": kind, "metadata": { "name": name }, "spec": spec })
}

#[track_caller]
pub fn create(api: &Api, objects: &[Value]) {
    apply_server_side(api, &json!({ "apiVersion": "v1", "kind": "List", "items": objects }).to_string(), &[]);
}

pub fn workload_path(name: &str) -> String {
    format!("/apis/{KUEUE}/namespaces/default/workloads/{name}")
}

pub fn condition(kind: &str) -> Value {
    json!({ "type": kind, "status": "True", "reason": "Test", "message": "", "lastTransitionTime": SINCE })
}

/// A Workload whose pod mounts these claims, each written `NAME` or `NAME/SUBPATH`.
pub fn workload(name: &str, claims: &[&str], annotations: &Value) -> Value {
    let mut mounts = Vec::new();
    let mut volumes = Vec::new();
    for (number, claim) in claims.iter().enumerate() {
        let (claim, path) = claim.split_once('/').unwrap_or((claim, ""));
        let name = format!("v{number}");
        mounts.push(json!({ "name": name, "mountPath": format!("/{name}"), "subPath": path }));
        volumes.push(json!({ "name": name, "persistentVolumeClaim": { "claimName": claim } }));
    }
    let pod = json!({ "containers": [{ "name": "main", "volumeMounts": mounts }], "volumes": volumes });
    let template = json!({ "metadata": { "annotations": annotations }, "spec": pod });
    kueue("Workload", name, &json!({ "podSets": [{ "name": "main", "count": 1, "template": template }] }))
}

/// Builds the status of a Kueue Workload that has reserved quota after this many retries, and waits for the admission
/// check `check`.
pub fn reserved(check: &str, retries: u32) -> Value {
    json!({
        "conditions": [condition("QuotaReserved")],
        "admission": { "clusterQueue": "queue", "podSetAssignments": [{ "name": "main" }] },
        "admissionChecks": [{ "name": check, "state": "Pending", "message": "", "retryCount": retries, "lastTransitionTime": SINCE }],
    })
}

/// Writes the status of Workloads as Kueue does.
#[track_caller]
pub fn set_status(cluster: &Api, names: &[&str], status: &Value) {
    let one = |name: &&str| json!({ "apiVersion": KUEUE, "kind": "Workload", "metadata": { "name": name }, "status": status });
    let list = json!({ "apiVersion": "v1", "kind": "List", "items": names.iter().map(one).collect::<Vec<_>>() });
    apply_server_side(cluster, &list.to_string(), &["--subresource=status", "--field-manager=kueue-admission"]);
}

/// Waits until a Workload's first check has this state, and a message with this text. Returns the check.
#[track_caller]
pub fn until_check(cluster: &Api, name: &str, state: &str, text: &str) -> Value {
    let check = |workload: &Value| workload["status"]["admissionChecks"][0].clone();
    let is_there = |check: Value| check["state"] == state && check["message"].to_string().contains(text);
    check(&until(cluster, &workload_path(name), |workload| is_there(check(workload))))
}

/// Waits for an event of a Workload with this reason, and this text in its message.
#[track_caller]
pub fn until_event(cluster: &Api, name: &str, reason: &str, text: &str) {
    let path = format!("/api/v1/namespaces/default/events?fieldSelector=involvedObject.name={name},reason={reason}");
    wait_for(DEADLINE, &format!("an event {reason} with \"{text}\""), || {
        let events = object(cluster, &path)["items"].as_array().cloned().unwrap_or_default();
        let messages: Vec<String> = events.iter().map(|event| event["message"].to_string()).collect();
        if messages.iter().any(|message| message.contains(text)) { Ok(()) } else { Err(messages) }
    });
}

/// The DataLoads of the namespace `default`.
pub fn loads(cluster: &Api) -> Vec<Value> {
    object(cluster, "/apis/data.fluid.io/v1alpha1/namespaces/default/dataloads")["items"].as_array().unwrap().clone()
}
