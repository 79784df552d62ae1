//! Tests the Kueue admission check that the agent of the member cluster `k` runs.

use std::path::Path;

use fluvial_tests::federation::Api;
use fluvial_tests::tree;
use serde_json::{Value, json};

use super::common::{
    Bed, KUEUE, create, kueue, loads, object, reserved, set_status, until, until_check, until_event, workload,
    workload_path,
};

fn until_cached(cluster: &Api, dataset: &str, part: &str) {
    cluster.wait_until("dataset", dataset, "/status/cacheStates/cachedPercentage", |now| now == part);
}

/// Builds a PVC, and a PersistentVolume for it with this volume source.
fn claim(name: &str, source: (&str, Value)) -> [Value; 2] {
    let modes = ["ReadOnlyMany"];
    let size = json!({ "storage": "1Gi" });
    let volume = json!({ "accessModes": modes, "capacity": size, source.0: source.1 });
    let claim = json!({ "accessModes": modes, "resources": { "requests": size }, "volumeName": name });
    [("PersistentVolume", volume), ("PersistentVolumeClaim", claim)]
        .map(|(kind, spec)| json!({ "apiVersion": "v1", "kind": kind, "metadata": { "name": name }, "spec": spec }))
}

/// The cluster's own Dataset `team/own`, and the reference `view` to it.
fn own_and_reference(folder: &Path) -> [Value; 4] {
    tree::make(folder, 1, 3, 1000);
    let fluids = |kind: &str, namespace: &str, name: &str, spec: Value| {
        let metadata = json!({ "namespace": namespace, "name": name });
        json!({ "apiVersion": "data.fluid.io/v1alpha1", "kind": kind, "metadata": metadata, "spec": spec })
    };
    let mounting = |point: &str| json!({ "mounts": [{ "mountPoint": point, "name": "all" }] });
    [
        json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": "team" } }),
        fluids("Dataset", "team", "own", mounting(&format!("local://{}", folder.display()))),
        fluids("AlluxioRuntime", "team", "own", json!({ "replicas": 1 })),
        fluids("Dataset", "default", "view", mounting("dataset://team/own")),
    ]
}

/// Checks that a Dataset that refers to another one loads it only if it is shared, and that a writable mount loads
/// nothing.
fn references_and_outputs(cluster: &Api, own: &Path) {
    let loads_of_team = || object(cluster, "/apis/data.fluid.io/v1alpha1/namespaces/team/dataloads")["items"].clone();
    until_check(cluster, "guest", "Retry", "view: the Dataset is not Bound: NotShared");
    assert_eq!(loads_of_team(), json!([]));
    cluster.kubectl(&["annotate", "dataset", "own", "--namespace=team", "fluvial.io/shared-with=default"]).unwrap();
    for dataset in ["view", "outputs"] {
        cluster.wait_until("dataset", dataset, "/status/phase", |phase| phase == "Bound");
    }

    // A partition that is newer than the last scan is found, and the datasets of a job are confirmed together.
    std::fs::create_dir(own.join("today")).unwrap();
    std::fs::write(own.join("today/rows"), "new").unwrap();
    create(cluster, &[workload("fresh", &["view/all/today", "images"], &json!({}))]);
    set_status(cluster, &["fresh"], &reserved("data", 0));
    until_check(cluster, "fresh", "Ready", "images: loaded by");

    set_status(cluster, &["guest", "writer"], &reserved("data", 1));
    until_check(cluster, "guest", "Ready", "view: ");
    assert_eq!(loads_of_team()[0]["spec"]["dataset"]["name"], "own");
    until_check(cluster, "writer", "Ready", "outputs: mounted for writing");

    // A dataset that is fully cached is scanned for a new partition too, and a path that is nowhere is refused.
    until_cached(cluster, "view", "100.0%");
    std::fs::create_dir(own.join("tomorrow")).unwrap();
    std::fs::write(own.join("tomorrow/rows"), "newer").unwrap();
    let known_files = cluster.get("dataset", "view").unwrap()["status"]["files"].as_u64().unwrap();
    let none = &json!({});
    create(
        cluster,
        &[workload("next", &["view/all/tomorrow"], none), workload("lost", &["images", "images/lost"], none)],
    );
    set_status(cluster, &["next", "lost"], &reserved("data", 0));
    until_check(cluster, "next", "Ready", "view: ");
    cluster.wait_until("dataset", "view", "/status/files", |now| *now == known_files + 1);
    until_check(cluster, "lost", "Rejected", "TargetNotFound");
}

/// Checks that the Workload `server`, which mounts no claim, waits until the model that it names exists and is cached.
fn named_models(cluster: &Api, folder: &Path) {
    until_check(cluster, "server", "Retry", "no Bound Dataset of this namespace holds the model acme/chat");
    tree::make(folder, 2, 3, 1000);
    let version = "data.fluid.io/v1alpha1";
    let dataset = json!({
        "apiVersion": version, "kind": "Dataset",
        "metadata": { "name": "chat", "annotations": { "fluvial.io/model": "acme/chat" } },
        "spec": { "mounts": [{ "mountPoint": format!("local://{}", folder.display()), "name": "all", "path": "/" }] },
    });
    let runtime = json!({ "apiVersion": version, "kind": "AlluxioRuntime", "metadata": { "name": "chat" }, "spec": { "replicas": 1 } });
    create(cluster, &[dataset, runtime]);
    cluster.wait_until("dataset", "chat", "/status/phase", |phase| phase == "Bound");
    set_status(cluster, &["server"], &reserved("data", 1));
    until_check(cluster, "server", "Ready", "chat: ");
    until_cached(cluster, "chat", "100.0%");
}

// For a `subPath` that the dataset lacks, the check scans the source first.
//
// The check answers `Retry`, and `Rejected` after about an hour of retries, if the claim does not exist, if its Dataset
// has failed, has no runtime or is not shared with the job's namespace, or if the load was cancelled or has failed. A
// load that fails with `NoSpace` is retried only twice. A load that makes no progress for 10 minutes gives `Retry`
// without a limit, and continues. The answer is `Rejected` at once if a `subPath` does not exist even after a new scan,
// a version does not exist, the engine cannot load it, or the job's datasets together do not fit their workers' caches.
// `Retry` queues the job again after up to 10 minutes, during which Kueue 0.17 keeps its quota reserved.
pub fn run(bed: &mut Bed) {
    let cluster = &Api::clone(&bed.cluster);
    let hub = &bed.federation.api.clone();
    let none = &json!({});
    let writable = r#"--patch={"spec":{"accessModes":["ReadWriteMany"]}}"#;
    hub.kubectl(&["patch", "dataset", "outputs", "--type=merge", writable]).unwrap();
    create(cluster, &own_and_reference(&bed.federation.folder().join("own")));
    hub.fluvial(&[
        "placement",
        "create",
        "k",
        "--dataset=images",
        "--dataset=texts",
        "--dataset=outputs",
        "--cluster=k",
        "--on-demand",
    ])
    .unwrap();
    create(cluster, &claim("scratch", ("hostPath", json!({ "path": "/scratch" }))));
    create(cluster, &claim("alias", ("csi", json!({ "driver": "csi.fluvial.io", "volumeHandle": "default/images" }))));
    let objects = [
        kueue("AdmissionCheck", "data", &json!({ "controllerName": "fluvial.io/datasets" })),
        kueue("AdmissionCheck", "foreign", &json!({ "controllerName": "example.com/other" })),
        workload("no-quota", &["texts"], none),
        workload("foreign", &["texts"], none),
        workload("missing", &["absent"], none),
        workload("hopeless", &["absent"], none),
        workload("plain", &["scratch", "texts"], &json!({ "fluvial.io/skip-load": "texts" })),
        workload("one", &["images/train", "scratch"], none),
        workload("two", &["alias/train"], none),
        workload("typo", &["images/tarin"], none),
        workload("whole", &["images"], none),
        workload("again", &["images"], none),
        workload("guest", &["view"], none),
        workload("writer", &["outputs"], none),
        workload("pinned", &["texts.v1"], none),
        workload("server", &[], &json!({ "fluvial.io/models": "acme/chat" })),
    ];
    create(cluster, &objects);
    until(cluster, &format!("/apis/{KUEUE}/admissionchecks/data"), |check| {
        check["status"]["conditions"][0]["status"] == "True"
    });
    set_status(cluster, &["no-quota"], &json!({ "admissionChecks": reserved("data", 0)["admissionChecks"] }));
    set_status(cluster, &["foreign"], &reserved("foreign", 0));
    set_status(cluster, &["missing", "plain", "guest", "server"], &reserved("data", 0));
    set_status(cluster, &["hopeless"], &reserved("data", 10));
    until_check(cluster, "plain", "Ready", "no dataset to load");
    for dataset in ["images", "texts"] {
        cluster.wait_until("dataset", dataset, "/status/phase", |phase| phase == "Bound");
    }

    // Without the hub no load runs, so both Workloads are seen to wait for the same one.
    bed.federation.kill_hub(1);
    set_status(cluster, &["one", "two"], &reserved("data", 0));
    until_check(cluster, "one", "Pending", "images: DataLoad kueue-");
    until_check(cluster, "two", "Pending", "the hub does not answer");
    let [load] = &loads(cluster)[..] else { panic!("{:?}", loads(cluster)) };
    assert_eq!(load["spec"]["target"], json!([{ "path": "/train" }]));
    let name = load["metadata"]["name"].as_str().unwrap();
    cluster.kubectl(&["patch", "dataload", name, "--type=merge", r#"--patch={"spec":{"cancel":true}}"#]).unwrap();
    bed.federation.run_hub(1);

    for name in ["one", "two"] {
        assert_eq!(until_check(cluster, name, "Retry", "was cancelled")["requeueAfterSeconds"], 15);
    }
    until_event(cluster, "one", "DatasetsNotCached", "was cancelled");
    until_check(cluster, "missing", "Retry", "absent: there is no Dataset or claim");

    set_status(cluster, &["one"], &reserved("data", 1));
    assert_eq!(until_check(cluster, "one", "Ready", "images: loaded by")["requeueAfterSeconds"], Value::Null);
    until_cached(cluster, "images", "50.0%");

    set_status(cluster, &["typo"], &reserved("data", 0));
    until_check(cluster, "typo", "Rejected", "TargetNotFound");
    until_check(cluster, "hopeless", "Rejected", "after 10 retries");

    set_status(cluster, &["whole"], &reserved("data", 0));
    until_check(cluster, "whole", "Ready", "images: ");
    until_cached(cluster, "images", "100.0%");
    let before = loads(cluster).len();
    set_status(cluster, &["again"], &reserved("data", 0));
    until_check(cluster, "again", "Ready", "images: cached");
    assert_eq!(loads(cluster).len(), before);

    references_and_outputs(cluster, &bed.federation.folder().join("own"));
    named_models(cluster, &bed.federation.folder().join("chat"));

    for name in ["no-quota", "foreign"] {
        assert_eq!(object(cluster, &workload_path(name))["status"]["admissionChecks"][0]["message"], "", "{name}");
    }
    until_cached(cluster, "texts", "0.0%");
    hub.fluvial(&["dataset", "tag", "texts", "v1", "--allow-loss"]).unwrap();
    hub.fluvial(&["placement", "create", "v1", "--dataset=texts@v1", "--cluster=k", "--on-demand"]).unwrap();
    cluster.wait_until("dataset", "texts.v1", "/status/phase", |phase| phase == "Bound");
    set_status(cluster, &["pinned"], &reserved("data", 0));
    until_check(cluster, "pinned", "Ready", "texts.v1: ");
    until_cached(cluster, "texts.v1", "100.0%");
    assert!(loads(cluster).iter().any(|load| load["spec"]["version"] == "1"));
}
