//! Tests that datasets with the same name never mix up their data, whether they are on the hub, in a cluster, or in a
//! later cluster.

use std::fs;

use fluvial_tests::federation::{Api, DEADLINE, Federation};
use fluvial_tests::kubernetes::{BUSYBOX, Cluster};
use fluvial_tests::wait::wait_for;
use serde_json::{Value, json};

/// Creates a folder with one file, and returns its mount point.
fn folder(federation: &Federation, name: &str) -> String {
    let path = federation.folder().join(name);
    fs::create_dir_all(&path).unwrap();
    fs::write(path.join("file"), name).unwrap();
    format!("local://{}", path.display())
}

/// Applies a Dataset and its runtime, and waits until its volume shows the hub's dataset `on_hub`.
#[track_caller]
fn apply(cluster: &Cluster, name: &str, mount_point: &str, on_hub: &str) {
    let spec = json!({ "mounts": [{ "mountPoint": mount_point, "name": "all", "path": "/" }] });
    for (kind, spec) in [("Dataset", spec), ("AlluxioRuntime", json!({ "replicas": 1 }))] {
        let object =
            json!({ "apiVersion": "data.fluid.io/v1alpha1", "kind": kind, "metadata": { "name": name }, "spec": spec });
        let file = cluster.kubeconfig.with_file_name("manifest.json");
        fs::write(&file, object.to_string()).unwrap();
        cluster.kubectl(&["apply", "--filename", file.to_str().unwrap()]).unwrap();
    }
    let handle = format!("default/{on_hub}");
    cluster.wait_until("persistentvolume", &format!("default-{name}"), "/spec/csi/volumeHandle", |now| *now == handle);
    cluster.wait_until("dataset", name, "/status/phase", |phase| phase == "Bound");
}

fn delete(cluster: &Cluster, name: &str) {
    cluster.kubectl(&["delete", "alluxioruntime,dataset", name]).unwrap();
}

fn run(api: &Api, command: &str) -> Result<String, String> {
    api.fluvial(&command.split(' ').collect::<Vec<_>>())
}

fn has_reason(conditions: &Value, reason: &str) -> bool {
    conditions.as_array().is_some_and(|all| all.iter().any(|condition| condition["reason"] == reason))
}

#[track_caller]
fn until_placement(api: &Api, name: &str, reason: &str) {
    api.wait_long(2 * DEADLINE, "placement", name, "/status/conditions", |conditions| has_reason(conditions, reason));
}

/// Starts a job on the dataset `input`, in which only an init container mounts the volume `claim`.
fn start_job(api: &Api, name: &str, claim: &str) {
    let pod = json!({
        "initContainers": [{ "name": "first", "image": BUSYBOX, "volumeMounts": [{ "name": "out", "mountPath": "/out" }] }],
        "containers": [{ "name": "main", "image": BUSYBOX }],
        "volumes": [{ "name": "out", "persistentVolumeClaim": { "claimName": claim } }],
    });
    let job = json!({
        "apiVersion": "data.fluid.io/v1alpha1", "kind": "DataProcess", "metadata": { "name": name },
        "spec": { "dataset": { "name": "input", "mountPath": "/data" }, "processor": { "job": { "podSpec": pod } } },
    });
    api.create(&job.to_string()).unwrap();
}

/// The handle of the volume that a job's pod gets for the `claim` of [`start_job`].
#[track_caller]
fn mounted_by(cluster: &Cluster, job: &str) -> String {
    let field = |kind: &str, name: &str, path: &str| {
        cluster.kubectl(&["get", kind, name, &format!("--output=jsonpath={{{path}}}")])
    };
    let path = ".spec.template.spec.volumes[0].persistentVolumeClaim.claimName";
    let claim = wait_for(DEADLINE, "the Job", || field("job", &format!("{job}-processor-job"), path));
    field("pv", &format!("default-{claim}"), ".spec.csi.volumeHandle").unwrap()
}

// - A Placement is `Ready` only while the claim of each dataset is bound. Otherwise it names the cause, and recovers
//   when that is gone.
// - In a job that is created on the hub, a volume with the name of a hub's dataset mounts that dataset, whatever the
//   cluster calls it. The job fails if another Dataset has taken the name.
// A dataset that the hub places in a cluster never replaces a Dataset or claim there. The Placement reports the
// conflict.
// A DataProcess runs as the Job `NAME-processor-job`. It is `Pending` until its datasets have a Placement or a runtime
// in the cluster.
//
// If a tag is not valid in a claim name, only the claim with the version's number exists.
//
// The hub brings the versions that its own DataProcesses need. One that is created in the cluster needs a Placement for
// the version that it names, or fails with `VersionNotPlaced`. A version's claim is deleted once no Placement or job
// needs it, and no pod names it, not even a finished one.
#[test]
fn jobs_and_placements_get_the_dataset_that_they_name_or_say_why_not() {
    let cluster = Cluster::start();
    cluster.define_kinds();
    let federation = cluster.start_hub_and_agent("k", &[]);
    let api = &federation.api;
    let place =
        |name: &str, rest: &str| run(api, &format!("placement create {name} --cluster k --wait --dataset {rest}"));
    for name in ["models", "disk", "results"] {
        run(api, &format!("dataset create {name} --mount {}", folder(&federation, name))).unwrap();
    }
    apply(&cluster, "input", &folder(&federation, "input"), "input");
    apply(&cluster, "models", &folder(&federation, "own"), "models-k");

    for (name, dataset) in [("models", "models"), ("pinned", "models@1")] {
        let refusal = place(name, dataset).unwrap_err();
        assert!(refusal.contains("another Dataset \"models\""), "{refusal}");
        until_placement(api, name, "NameTaken");
    }
    assert_eq!(cluster.get("dataset", "models.1"), None, "this claim would show the cluster's own data");
    cluster.wait_until("dataset", "models", "/status/conditions", |conditions| has_reason(conditions, "NameTaken"));
    start_job(api, "taken", "models");
    let failed = api.wait_until("dataprocess", "taken", "/status/phase", |phase| phase == "Failed");
    assert_eq!(failed["status"]["reason"], "NameTaken");
    start_job(api, "renamed", "models-k");
    assert_eq!(mounted_by(&cluster, "renamed"), "default/models-k@1#default/models.1");

    start_job(api, "early", "results");
    let asks_for_placement = |message: &Value| message.to_string().contains("--dataset results --cluster k");
    let waiting = api.wait_until("dataprocess", "early", "/status/message", asks_for_placement);
    assert_eq!(waiting["status"]["phase"], "Pending");
    place("results", "results").unwrap();
    assert_eq!(cluster.get("persistentvolumeclaim", "results").unwrap()["status"]["phase"], "Bound");
    assert_eq!(mounted_by(&cluster, "early"), "default/results@1#default/results.1");
    assert_eq!(api.get("dataprocess", "early").unwrap()["status"]["inputs"][1]["dataset"], "results");

    let claim = "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: disk}, \
                 spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}";
    cluster.create(claim).unwrap();
    let refusal = place("disk", "disk").unwrap_err();
    assert!(refusal.contains("another claim is called \"disk\""), "{refusal}");
    cluster.kubectl(&["delete", "pvc", "disk"]).unwrap();

    run(api, "namespace create team").unwrap();
    run(api, &format!("dataset create far -n team --mount {}", folder(&federation, "far"))).unwrap();
    let refusal = place("far", "far -n team").unwrap_err();
    assert!(refusal.contains("kubectl create namespace team"), "{refusal}");
    cluster.kubectl(&["create", "namespace", "team"]).unwrap();
    api.kubectl(&["wait", "--for=condition=Ready", "placement/far", "--namespace=team", "--timeout=60s"]).unwrap();
    until_placement(api, "disk", "Cached");

    // The name conflict also arises in the opposite order, when the cluster's own Dataset is created after the
    // Placement.
    apply(&cluster, "disk", &folder(&federation, "later"), "disk-k");
    until_placement(api, "disk", "NameTaken");
    delete(&cluster, "disk");
    until_placement(api, "disk", "Cached");
}

/// Removes the cluster `k` and its agent's state, and returns the command's warnings.
fn remove(federation: &mut Federation) -> String {
    let removed = federation.api.command().args(["cluster", "remove", "k"]).output().unwrap();
    assert!(removed.status.success(), "{removed:?}");
    federation.kill_member("k");
    fs::remove_dir_all(federation.member_dir("k")).unwrap();
    String::from_utf8(removed.stderr).unwrap()
}

// - A registered dataset has the label `fluvial.io/cluster`.
// - A dataset that the hub has kept returns to its Dataset when that is applied again, or when its cluster joins again.
//   It does not pass to another cluster, even one with the old name, or to other mount points if it has copies. To hand
//   it over, set its annotation `fluvial.io/origin` to `CLUSTER/NAME` before you apply the Dataset there.
// A dataset that the hub has kept returns only to the same Dataset of the same cluster.
//
// While no cluster registers a dataset, no agent opens its claims, or sources that need a cluster's Secret or Service.
// If you give it a new source at a Service's address, remove `fluvial.io/origin`.
// Promise: kubernetes/registration
// Promise: kubernetes/source-of-truth
#[test]
fn dataset_returns_only_to_the_same_dataset_of_the_same_cluster() {
    let cluster = Cluster::start();
    cluster.define_kinds();
    let mut federation = cluster.start_hub_and_agent("k", &[]);
    for name in ["copied", "tagged", "plain"] {
        apply(&cluster, name, &folder(&federation, name), name);
    }
    let api = &federation.api;
    run(api, &format!("storage create away --cluster=k --uri file://{}/away", federation.folder().display())).unwrap();
    run(api, "sync copied --to away --wait").unwrap();
    run(api, "dataset tag tagged v1 --allow-loss").unwrap();
    let uid_once_in = |api: &Api, name: &str, cluster: Option<&str>| {
        let is_there = |metadata: &Value| metadata["labels"]["fluvial.io/cluster"].as_str() == cluster;
        api.wait_until("dataset", name, "/metadata", is_there)["metadata"]["uid"].clone()
    };
    let uids = |api: &Api, cluster| ["copied", "tagged"].map(|name| uid_once_in(api, name, cluster));
    let before = uids(api, Some("k"));

    delete(&cluster, "copied");
    uid_once_in(api, "copied", None);
    apply(&cluster, "copied", &folder(&federation, "unrelated"), "copied-k");
    delete(&cluster, "copied");
    wait_for(DEADLINE, "the deregistration", || api.get("dataset", "copied-k").map_or(Ok(()), Err));
    apply(&cluster, "copied", &folder(&federation, "copied"), "copied");
    assert_eq!(uids(api, Some("k")), before);

    let warnings = remove(&mut federation);
    assert!(warnings.contains("their files stay: default/plain\n"), "{warnings}");
    assert_eq!(uids(&federation.api, None), before);
    federation.add_member("k");
    assert_eq!(uids(&federation.api, Some("k")), before);
    run(&federation.api, "placement create v1 --dataset tagged@v1 --cluster k --wait").unwrap();

    remove(&mut federation);
    drop(cluster);
    let rebuilt = Cluster::start();
    rebuilt.define_kinds();
    federation.member_arguments[1] = format!("--cluster-kubeconfig={}", rebuilt.kubeconfig.display());
    federation.add_member("k");
    apply(&rebuilt, "copied", &folder(&federation, "copied"), "copied-k");
    assert_eq!(uids(&federation.api, None), before);
}

// If the cluster's agent is replaced while the hubs are unreachable, placed versions stay `Bound`.
// Promise: kubernetes/offline-start
#[test]
fn placed_version_stays_bound_without_a_hub_and_a_silent_cluster_is_named() {
    let cluster = Cluster::start();
    cluster.define_kinds();
    let mut federation = cluster.start_hub_and_agent("k", &[]);
    run(&federation.api, &format!("dataset create photos --wait --mount {}", folder(&federation, "photos"))).unwrap();
    run(&federation.api, "placement create first --dataset photos@1 --cluster k --wait").unwrap();
    until_placement(&federation.api, "first", "Cached");
    let before = cluster.wait_until("dataset", "photos.1", "/status/phase", |phase| phase == "Bound");

    federation.kill_member("k");
    until_placement(&federation.api, "first", "ClusterUnreachable");
    let hub = federation.leader();
    federation.kill_hub(hub);
    for file in ["ledger.db", "ledger.db-wal"] {
        fs::remove_file(federation.member_dir("k").join(file)).unwrap();
    }
    federation.run_member("k");
    // Create one more Dataset. Once it has a status, the new agent has processed all the existing ones.
    let later = "{apiVersion: data.fluid.io/v1alpha1, kind: Dataset, metadata: {name: witness}, \
                 spec: {mounts: [{mountPoint: 'dataset://default/absent'}]}}";
    cluster.create(later).unwrap();
    cluster.wait_until("dataset", "witness", "/status/phase", |phase| phase == "NotBound");
    federation.run_hub(hub);
    until_placement(&federation.api, "first", "Cached");
    let after = cluster.get("dataset", "photos.1").unwrap();
    assert_eq!(after["status"]["conditions"], before["status"]["conditions"], "it must have stayed Bound throughout");
}
