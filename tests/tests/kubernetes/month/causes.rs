//! The status of an object names what keeps it from working. The namespace is `restricted`, and its quota demands limits.

use fluvial_tests::kubernetes::Installation;
use serde_json::{Value, json};

use super::permissions::make_private_file;
use super::workloads::resources;
use super::{LONG, dataset, fluid};

/// Waits until an object has this phase, and its status has all these texts.
#[track_caller]
fn until_status(bed: &Installation, (kind, name): (&str, &str), phase: &str, texts: &[&str]) {
    bed.cluster.wait_long(LONG, kind, name, "/status", |status| {
        status["phase"] == phase && texts.iter().all(|text| status.to_string().contains(text))
    });
}

pub fn of_claims(bed: &Installation) {
    let cluster = &bed.cluster;
    let claimed = ("dataset", "claimed");
    let with = |spec: Value| cluster.apply(&dataset("claimed", json!({ "mountPoint": "pvc://disk" }), spec)).unwrap();
    with(json!({}));
    until_status(bed, claimed, "NotBound", &["SourceClaimMissing", r#"no claim \"disk\""#]);

    let mode = json!(["ReadWriteOnce"]);
    let size = json!({ "storage": "1Gi" });
    let claim = json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": { "name": "disk" },
        "spec": { "accessModes": mode, "resources": { "requests": size }, "storageClassName": "" },
    });
    cluster.create(&claim.to_string()).unwrap();
    until_status(bed, claimed, "NotBound", &["ExporterNotReady", "cannot be scheduled"]);

    make_private_file(&bed.node, "/var/lib/disk");
    let term =
        json!({ "matchExpressions": [{ "key": "kubernetes.io/hostname", "operator": "In", "values": ["one"] }] });
    let volume = json!({
        "apiVersion": "v1", "kind": "PersistentVolume", "metadata": { "name": "disk" },
        "spec": {
            "accessModes": mode, "capacity": size, "storageClassName": "", "local": { "path": "/var/lib/disk" },
            "nodeAffinity": { "required": { "nodeSelectorTerms": [term] } },
        },
    });
    cluster.create(&volume.to_string()).unwrap();
    until_status(bed, claimed, "Failed", &["FilesUnreadable", "private", "spec.owner"]);

    let owner = json!({ "uid": 1000, "gid": 2000, "user": "ann", "group": "ml" });
    with(json!({ "owner": owner }));
    until_status(bed, claimed, "Bound", &["Served"]);
    with(json!({ "owner": owner, "accessModes": ["ReadWriteMany"] }));
    until_status(bed, claimed, "Bound", &["delete the claim"]);

    let about =
        ["get", "events", "--field-selector=involvedObject.kind=Dataset,reason=SourceClaimMissing", "--output=name"];
    assert_eq!(cluster.kubectl(&about).unwrap().lines().count(), 1);
}

pub fn of_processes(bed: &Installation) {
    let process = |name: &str, processor: Value| {
        let dataset = json!({ "name": "own", "namespace": "default", "mountPath": "/data" });
        bed.cluster
            .create(&fluid("DataProcess", name, &json!({ "dataset": dataset, "processor": processor })))
            .unwrap();
    };
    let script = |image: &str| json!({ "script": { "source": "cat /data/private/file", "image": image, "imageTag": "1", "command": ["sh"] } });
    process("admitted", script("docker.io/local/busybox"));
    let mut absent = script("docker.io/local/absent");
    absent["script"]["imagePullPolicy"] = "Never".into();
    process("absent", absent);
    let container = json!({ "name": "main", "image": "docker.io/local/busybox:1", "resources": resources() });
    process("refused", json!({ "job": { "podSpec": { "restartPolicy": "Never", "containers": [container] } } }));

    until_status(bed, ("dataprocess", "admitted"), "Complete", &[]);
    until_status(bed, ("dataprocess", "absent"), "Pending", &["ImageUnavailable", "local/absent:1"]);
    until_status(bed, ("dataprocess", "refused"), "Pending", &["PodRefused", "violates PodSecurity"]);
}

pub fn of_loads(bed: &Installation) {
    let reference = json!({ "mounts": [{ "mountPoint": "dataset://default/own", "name": "all", "path": "/" }] });
    bed.cluster.create(&fluid("Dataset", "alias", &reference)).unwrap();
    bed.cluster.create(&dataset("refused", json!({ "mountPoint": "ceph://pool" }), json!({}))).unwrap();
    for name in ["alias", "refused"] {
        let spec = json!({ "dataset": { "name": name, "namespace": "default" } });
        bed.cluster.create(&fluid("DataLoad", name, &spec)).unwrap();
    }
    until_status(bed, ("dataload", "alias"), "Complete", &[]);
    until_status(bed, ("dataload", "refused"), "Pending", &["ceph"]);
}
