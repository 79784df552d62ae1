//! A team with only kubectl serves models from a bucket, in pods that get their volume from another webhook.

mod kserve;

use fluvial_tests::federation::DEADLINE;
use fluvial_tests::kubernetes::reader::with_claim;
use fluvial_tests::kubernetes::{Cluster, Injector, Installation};
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::wait::wait_for;
use serde_json::{Value, json};

use super::install::dataset;

// The scan for a missing `subPath` is repeated after 30 s, and then at doubling intervals of up to an hour. Such scans
// of one dataset are at least 10 s apart.
//
// A claim that another webhook adds to a pod, as KServe's does, is treated like one in the pod's manifest.
//
// To find such claims, the webhook also sees the pods without claims in each namespace that has a Dataset, or in all if
// more than 500 have one. `kube-system` and the agent's namespace are left out.
// Promise: kubernetes/new-paths
// Promise: kubernetes/pinned-pods
#[test]
fn models_are_served_with_kubectl_alone() {
    let bed = Installation::prepare();
    let cluster = &bed.cluster;
    bed.join("k").unwrap();
    let store = Minio::start_at(&cluster.network.address(0));
    store.create_bucket("data");
    store.put_object("data", "v1/weights", b"one");
    let _injector = Injector::start(cluster);
    cluster.apply(&dataset("models", &store)).unwrap();
    bed.grant(&["default"]);
    until_reason(cluster, "models", "Served");

    added_volumes_are_like_any_other(cluster);
    a_new_sub_path_is_found_and_a_mistyped_one_is_named(cluster, &store);
    pods_keep_the_version_that_they_started_with(&bed, &store);
    only_a_pods_model_is_loaded_first(cluster, &store);
}

/// A pod without a claim, to which the other webhook adds `model`, written `CLAIM.SUBPATH`.
fn server(name: &str, model: &str) -> Value {
    let mut pod = with_claim(name, "", "trap exit TERM; while sleep 0.2; do :; done");
    pod["metadata"]["labels"] = json!({ Injector::LABEL: model });
    pod["spec"]["volumes"] = json!([]);
    pod["spec"]["containers"][0]["volumeMounts"] = json!([]);
    pod["spec"]["terminationGracePeriodSeconds"] = json!(30);
    pod
}

/// The pod as the webhooks would change it.
fn admitted(cluster: &Cluster, pod: &Value) -> Result<Value, String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), pod.to_string()).unwrap();
    let path = file.path().to_str().unwrap();
    let output = cluster.kubectl(&["create", "--dry-run=server", "--output=json", "--filename", path])?;
    Ok(serde_json::from_str(&output).unwrap())
}

#[track_caller]
fn until_reason(cluster: &Cluster, dataset: &str, reason: &str) -> Value {
    cluster.wait_until("dataset", dataset, "/status/conditions/0/reason", |now| now == reason)
}

/// Waits until a pod runs, and returns a file of its model.
#[track_caller]
fn read(cluster: &Cluster, pod: &str, file: &str) -> String {
    cluster.wait_until("pod", pod, "/status/phase", |phase| phase == "Running");
    cluster.kubectl(&["exec", pod, "--container=main", "--", "cat", &format!("/mnt/models/{file}")]).unwrap()
}

/// The webhook fails open after 2 s, so a stall of this machine would admit pods unchanged.
fn extend_webhook_timeout(cluster: &Cluster) {
    let patient = json!([{ "op": "replace", "path": "/webhooks/0/timeoutSeconds", "value": 30 }]).to_string();
    cluster.kubectl(&["patch", "mutatingwebhookconfiguration", "fluvial-pods", "--type=json", "-p", &patient]).unwrap();
}

fn added_volumes_are_like_any_other(cluster: &Cluster) {
    let served_by = |pod: &Value| pod["metadata"]["annotations"]["fluvial.io/served-by"].clone();
    wait_for(DEADLINE, "both webhooks to see a pod without claims", || {
        let pod = admitted(cluster, &server("plain", "models.v1"))?;
        if served_by(&pod) == "the agent of its machine" { Ok(()) } else { Err(pod.to_string()) }
    });
    extend_webhook_timeout(cluster);

    // This pod has a claim of its own too, so it gets one sidecar in each call of the webhook.
    let mut sidecars = server("sidecars", "models.v1");
    sidecars["metadata"]["labels"]["serverless.fluid.io/inject"] = json!("true");
    sidecars["spec"]["volumes"] = json!([{ "name": "own", "persistentVolumeClaim": { "claimName": "models" } }]);
    sidecars["spec"]["containers"][0]["volumeMounts"] = json!([{ "name": "own", "mountPath": "/own" }]);
    let mut download = server("download", "models.v1");
    download["metadata"]["annotations"] = json!({ "fluvial.io/download": "true" });
    for (name, pod, readers) in [("sidecars", sidecars, 2), ("download", download, 1)] {
        cluster.create(&pod.to_string()).unwrap();
        let spec = cluster.get("pod", name).unwrap()["spec"].take();
        assert_eq!(spec["initContainers"].as_array().map(Vec::len), Some(readers), "{spec}");
        assert_eq!(read(cluster, name, "weights"), "one");
    }
    let own = cluster.kubectl(&["exec", "sidecars", "--container=main", "--", "cat", "/own/v1/weights"]);
    assert_eq!(own.unwrap(), "one");
    cluster.kubectl(&["delete", "pod", "sidecars", "download", "--wait=false"]).unwrap();
}

fn a_new_sub_path_is_found_and_a_mistyped_one_is_named(cluster: &Cluster, store: &Minio) {
    store.put_object("data", "v2/weights", b"second");
    cluster.create(&server("new", "models.v2").to_string()).unwrap();
    cluster.create(&server("typo", "models.w2").to_string()).unwrap();
    assert_eq!(read(cluster, "new", "weights"), "second");
    cluster.wait_until("dataset", "models", "/status/conditions/0", |ready| {
        let message = ready["message"].as_str().unwrap_or_default();
        ready["reason"] == "SubPathMissing" && message.starts_with("pod typo waits for the subPath \"w2\"")
    });
    cluster.kubectl(&["delete", "pod", "new", "typo", "--wait=false"]).unwrap();
    until_reason(cluster, "models", "Served");
}

fn pods_keep_the_version_that_they_started_with(bed: &Installation, store: &Minio) {
    let cluster = &bed.cluster;
    let until_pinned = |count: usize| {
        bed.federation.api.wait_until("dataset", "models", "/status/versions", |versions| {
            versions.as_array().unwrap().iter().filter(|version| version["inUse"] == true).count() == count
        });
    };
    let publish = |weights: &str| {
        store.put_object("data", "v1/weights", weights.as_bytes());
        let request = format!("fluvial.io/rescan-requested={weights}");
        cluster.kubectl(&["annotate", "--overwrite", "dataset", "models", &request]).unwrap();
        wait_for(DEADLINE, "the pod without a pin to follow", || {
            let read = cluster.kubectl(&["exec", "follows", "--", "cat", "/mnt/models/weights"])?;
            if read == weights { Ok(()) } else { Err(read) }
        });
    };
    cluster.create(&server("follows", "models.v1").to_string()).unwrap();
    assert_eq!(read(cluster, "follows", "weights"), "one");
    store.put_object("data", "v1/late", b"opened late");
    store.put_object("data", "v1/lost", b"overwritten before it is opened");
    publish("first");

    cluster.kubectl(&["annotate", "dataset", "models", "fluvial.io/pin-version=true"]).unwrap();
    cluster.wait_until("persistentvolume", "default-models", "/spec/mountOptions/0", Value::is_string);
    a_sidecar_is_refused_for_pinned_pods(cluster);
    cluster.create(&server("old", "models.v1").to_string()).unwrap();
    assert_eq!(read(cluster, "old", "weights"), "first");
    until_pinned(1);
    store.put_object("data", "v1/lost", b"overwritten");
    publish("the second");
    cluster.create(&server("young", "models.v1").to_string()).unwrap();
    assert_eq!(read(cluster, "young", "weights"), "the second");
    until_pinned(2);

    // The pin outlasts the node's agent, and a file that has not changed can still be opened.
    for action in [&["restart"][..], &["status", "--timeout=90s"]] {
        cluster
            .kubectl(&[&["rollout"], action, &["daemonset/fluvial-node", "--namespace", bed.namespace]].concat())
            .unwrap();
    }
    assert_eq!([read(cluster, "old", "weights"), read(cluster, "old", "late")], ["first", "opened late"]);

    // A file that nobody has any more fails instead of showing the other version, and the Dataset names the node.
    cluster.kubectl(&["exec", "old", "--", "cat", "/mnt/models/lost"]).unwrap_err();
    cluster.wait_until("dataset", "models", "/status", |status| {
        let share = &status["nodes"]["shares"][0];
        let message = status["conditions"][0]["message"].as_str().unwrap_or_default();
        share["node"] == "one" && share["reason"].is_string() && message.ends_with("(on node one)")
    });
    cluster.kubectl(&["delete", "pod", "old", "--wait=false"]).unwrap();
    until_pinned(1);
    assert_eq!(read(cluster, "young", "weights"), "the second");
    cluster.kubectl(&["delete", "pod", "young", "follows", "--wait=false"]).unwrap();
}

fn a_sidecar_is_refused_for_pinned_pods(cluster: &Cluster) {
    let mut pod = server("sidecar", "models.v1");
    pod["metadata"]["labels"]["serverless.fluid.io/inject"] = json!("true");
    wait_for(DEADLINE, "a pod with a sidecar to be refused", || match admitted(cluster, &pod) {
        Err(refusal) if refusal.contains("annotate the pod fluvial.io/download=true") => Ok(()),
        other => Err(other),
    });
    pod["metadata"]["annotations"] = json!({ "fluvial.io/download": "true" });
    assert_eq!(admitted(cluster, &pod).unwrap()["spec"]["initContainers"][0]["args"][1], "download");
}

/// The pod's model is also new in the source, so the pod must be pinned and loaded at the version after the scan.
fn only_a_pods_model_is_loaded_first(cluster: &Cluster, store: &Minio) {
    store.put_object("data", "zoo/a/weights", &[b'a'; 1024]);
    let settings =
        r#"{"name":"zoo","labels":{"fluvial.io/load-first":"disk"},"annotations":{"fluvial.io/pin-version":"true"}}"#;
    let manifest = dataset("zoo", store).replace("s3://data/", "s3://data/zoo").replace(r#"{"name":"zoo"}"#, settings);
    cluster.apply(&manifest).unwrap();
    until_reason(cluster, "zoo", "Served");
    store.put_object("data", "zoo/b/weights", &[b'b'; 2048]);
    cluster.create(&server("warm", "zoo.b").to_string()).unwrap();
    cluster.wait_until("pod", "warm", "/status/phase", |phase| phase == "Running");
    let share = json!([{ "node": "one", "cached": "2.00KiB", "cachedPercentage": "66.6%" }]);
    cluster.wait_until("dataset", "zoo", "/status/nodes/shares", |shares| *shares == share);
    assert_eq!(read(cluster, "warm", "weights"), "b".repeat(2048));
    cluster.kubectl(&["delete", "pod", "warm"]).unwrap();
}
