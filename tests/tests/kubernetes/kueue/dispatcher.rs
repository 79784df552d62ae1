//! The MultiKueue dispatcher, with the workers `cold`, `warm` and `k`.

use fluvial_tests::federation::Api;
use serde_json::{Value, json};

use super::common::{
    Bed, KUEUE, apply_server_side, condition, create, kueue, multicluster, object, reserved, set_status, until,
    until_event, workload, workload_path,
};

#[track_caller]
fn until_nominated(cluster: &Api, name: &str, expected: &[&str]) -> Value {
    until(cluster, &workload_path(name), |workload| workload["status"]["nominatedClusterNames"] == json!(expected))
}

// The dispatcher nominates the worker cluster that ranks best for all of a Workload's datasets, and needs a hub for
// that. The ranking counts a `subPath` as the whole dataset.
//
// The dispatcher's pod needs no restart for a new kubeconfig. Outside a cluster, `fluvial multicluster --dispatch
// --cluster-kubeconfig FILE` runs it.
//
// With `dispatcher.place`, a nominated cluster that lacks the claim gets an on-demand Placement named `kueue-…`, which
// expires after 7 idle days.
//
// A claim `NAME` or `NAME.REF` stands for the dataset `NAME` in the job's namespace, on the hub or in the worker
// cluster. Claims with other names, such as that of a `dataset://` reference, are not recognised. A job without a
// recognised claim is offered to all clusters at once, up to Kueue's limit of 20.
pub fn run(bed: &mut Bed, values: &str) {
    let cluster = &Api::clone(&bed.cluster);
    let hub = &bed.federation.api.clone();
    let none = &json!({});
    // `k` has cached everything, but is no active worker.
    hub.fluvial(&["placement", "create", "warm", "--dataset=images", "--cluster=warm", "--path=train", "--wait"])
        .unwrap();
    hub.wait_until("cluster", "cold", "/status/state", |state| state == "Ready");
    let source = json!({ "clusterSource": { "kubeConfig": { "location": "unused", "locationType": "Secret" } } });
    let mut renamed = kueue("MultiKueueCluster", "second", &source);
    renamed["metadata"]["labels"] = json!({ "fluvial.io/cluster": "cold" });
    let parameters = json!({ "apiGroup": "kueue.x-k8s.io", "kind": "MultiKueueConfig", "name": "workers" });
    let objects = [
        renamed,
        kueue("MultiKueueCluster", "warm", &source),
        kueue("MultiKueueCluster", "k", &source),
        kueue("MultiKueueConfig", "workers", &json!({ "clusters": ["k", "second", "warm"] })),
        kueue(
            "AdmissionCheck",
            "multi",
            &json!({ "controllerName": "kueue.x-k8s.io/multikueue", "parameters": parameters }),
        ),
        workload("train", &["images", "scratch"], none),
        workload("compute", &["scratch"], none),
        workload("picky", &["images"], &json!({ "fluvial.io/cluster-selector": "gpu=yes" })),
        workload("patient", &["images"], none),
        workload("late", &["images"], none),
        workload("no-claims", &[], none),
        workload("unplaced", &["texts.v1"], none),
    ];
    create(cluster, &objects);
    for name in ["warm", "second"] {
        let status = json!({ "conditions": [condition("Active")] });
        let active =
            json!({ "apiVersion": KUEUE, "kind": "MultiKueueCluster", "metadata": { "name": name }, "status": status });
        apply_server_side(cluster, &active.to_string(), &["--subresource=status"]);
    }

    let mut status = reserved("multi", 0);
    set_status(cluster, &["train", "compute", "picky", "patient"], &status);
    assert_eq!(until_nominated(cluster, "train", &["warm"])["status"]["admission"]["clusterQueue"], "queue");
    until_event(cluster, "train", "Nominated", "warm (images: reads the rest from");
    until_nominated(cluster, "compute", &["second", "warm"]);
    until_nominated(cluster, "patient", &["warm"]);
    // The CRD refuses to set `clusterName` unless the same write removes the nomination.
    status["clusterName"] = json!("warm");
    set_status(cluster, &["train"], &status);

    until_event(cluster, "picky", "NotNominated", "its labels do not match the selector");
    hub.kubectl(&["label", "cluster", "cold", "gpu=yes"]).unwrap();
    until_nominated(cluster, "picky", &["second"]);
    hub.wait_until("cachelocation", "images.cold", "/status/phase", |phase| phase == "OnDemand");

    bed.multicluster = None;
    let values = values.replace("widenAfter=1h", "widenAfter=1s").replace("place=true", "place=false");
    bed.multicluster = Some(multicluster(cluster, &bed.federation, &values));
    let explained = hub.fluvial(&["schedule", "explain", "images", "--output=json"]).unwrap();
    let explained: Vec<Value> = serde_json::from_str(&explained).unwrap();
    assert_eq!(explained.iter().map(|one| &one["cluster"]).collect::<Vec<_>>(), ["k", "warm", "cold"]);
    until_nominated(cluster, "patient", &["warm", "second"]);
    set_status(cluster, &["unplaced"], &reserved("multi", 0));
    until_event(cluster, "unplaced", "NotNominated", "texts.v1: it has no Placement there");
    hub.kubectl(&["patch", "cluster", "warm", "--type=merge", r#"--patch={"spec":{"drain":true}}"#]).unwrap();
    until_nominated(cluster, "patient", &["second"]);
    assert_eq!(object(cluster, &workload_path("train"))["status"]["nominatedClusterNames"], Value::Null);

    bed.federation.kill_hub(1);
    set_status(cluster, &["late", "no-claims"], &reserved("multi", 0));
    until_event(cluster, "late", "NotNominated", "cannot be reached");
    until_nominated(cluster, "no-claims", &["second", "warm"]);
    assert_eq!(object(cluster, &workload_path("patient"))["status"]["nominatedClusterNames"], json!(["second"]));
    bed.federation.run_hub(1);
    until_nominated(cluster, "late", &["second"]);
}
