//! A cluster moves from Fluid to Fluvial, and an installation of an earlier release keeps its access when it is upgraded.
//!
//! Fluid itself does not run. The test creates its objects, with the names, finalizers and owners that its controllers
//! and charts give them.

use std::process::Command;

use fluvial_tests::bed::bed_bin;
use fluvial_tests::federation::{DEADLINE, stdout_of};
use fluvial_tests::kubernetes::reader::with_claim;
use fluvial_tests::kubernetes::{Cluster, deployed};
use fluvial_tests::wait::wait_for;
use serde_json::{Value, json};

const FLUIDS: &str = "datasets,alluxioruntimes,thinruntimes,dataloads,pv,pvc,statefulsets,cronjobs,jobs,nodes";

// `fluvial member adopt` changes nothing while Fluid is running, or while a running pod uses one of its volumes. It
// keeps the Datasets, runtimes and operations that users wrote.
//
// Namespaces that refer to a Dataset are added to its `fluvial.io/shared-with`.
//
// A claim requests 1Gi, but `kubectl get pvc` still shows the volume's 100Pi.
#[test]
fn a_cluster_leaves_fluid_and_an_upgrade_keeps_its_access() {
    let cluster = Cluster::start();
    leaves_fluid(&cluster);
    upgrades_keep_their_access(&cluster);
}

#[track_caller]
fn kubectl(cluster: &Cluster, line: &str) -> String {
    cluster.kubectl(&line.split(' ').collect::<Vec<_>>()).unwrap()
}

#[track_caller]
fn patch_status(cluster: &Cluster, object: &str, status: &Value) {
    let patch = json!({ "status": status });
    kubectl(cluster, &format!("patch {object} --subresource=status --type=merge --field-manager=manager -p {patch}"));
}

/// The exit status and standard output of `member adopt`.
fn adopt(cluster: &Cluster, options: &[&str]) -> (bool, String) {
    let output = cluster.command().args(["member", "adopt"]).args(options).output().unwrap();
    (output.status.success(), String::from_utf8(output.stdout).unwrap() + &String::from_utf8(output.stderr).unwrap())
}

/// Makes the Dataset CRD look like the one that Fluid installs, which lacks Fluvial's label and status fields.
fn define_datasets_as_fluid(cluster: &Cluster) {
    kubectl(cluster, "label crd datasets.data.fluid.io app.kubernetes.io/part-of-");
    let status = "/spec/versions/0/schema/openAPIV3Schema/properties/status";
    let remove = |field| json!({ "op": "remove", "path": format!("{status}/{field}") });
    let patch = Value::from_iter(["properties/root", "x-kubernetes-preserve-unknown-fields"].map(remove));
    kubectl(cluster, &format!("patch crd datasets.data.fluid.io --type=json -p {patch}"));
}

fn create_fluids_objects(cluster: &Cluster) {
    cluster.define_kinds();
    define_datasets_as_fluid(cluster);
    let folder = cluster.kubeconfig.with_file_name("source");
    std::fs::create_dir(&folder).unwrap();
    std::fs::write(folder.join("poem"), "Tyger").unwrap();
    cluster.create(&include_str!("fluid/users.yaml").replace("FOLDER", folder.to_str().unwrap())).unwrap();

    let mut made = include_str!("fluid/fluids.yaml").to_owned();
    for (word, object) in [
        ("RUNTIME_UID", "alluxioruntime/set"),
        ("VIEW_UID", "dataset/view --namespace=team"),
        ("DONE_UID", "dataload/done"),
        ("NIGHTLY_UID", "dataload/nightly"),
    ] {
        made = made.replace(word, &kubectl(cluster, &format!("get {object} --output=jsonpath={{.metadata.uid}}")));
    }
    cluster.create(&made).unwrap();
    let bound = json!({ "phase": "Bound", "conditions": [], "hcfs": { "endpoint": "alluxio://set-master-0" } });
    for object in ["dataset/set", "dataset/view --namespace=team"] {
        patch_status(cluster, object, &bound);
    }
    for object in ["dataload/done", "dataload/nightly"] {
        patch_status(cluster, object, &json!({ "phase": "Complete", "duration": "1s", "conditions": [] }));
    }
    for name in ["running", "ended"] {
        let mut pod = with_claim(name, "set", "true");
        pod["spec"]["nodeName"] = "worker".into();
        wait_for(DEADLINE, "a pod to be admitted", || cluster.create(&pod.to_string()));
    }
    patch_status(cluster, "pod/ended", &json!({ "phase": "Succeeded" }));
    cluster.wait_until("pvc", "set", "/status/phase", |phase| phase == "Bound");
}

fn leaves_fluid(cluster: &Cluster) {
    create_fluids_objects(cluster);
    let columns = "--output=custom-columns=:metadata.uid,:metadata.finalizers,:metadata.deletionTimestamp,:status.hcfs";
    let all = || kubectl(cluster, &format!("get {FLUIDS} --all-namespaces {columns}"));
    let before = all();

    let (succeeded, plan) = adopt(cluster, &["--check"]);
    for line in [
        "BLOCKS  Deployment fluid-system/dataset-controller: Fluid still runs",
        "BLOCKS  Pod default/running: it uses Fluid's claim set",
        "BLOCKS  Dataset default/hadoop: nothing can serve it",
        "change  CustomResourceDefinition datasets.data.fluid.io",
        "delete  PersistentVolumeClaim default/set",
        "delete  PersistentVolume default-set",
        "keep    PersistentVolume by-hand: it stays",
        "delete  StatefulSet default/set-worker: deleted: it belongs to AlluxioRuntime set",
        "delete  CronJob default/nightly-loader-job",
        "delete  ThinRuntime team/view",
        "change  DataLoad default/done: it has ended, and does not run again; Fluid's finalizer is released",
        "change  AlluxioRuntime default/set: kept (fields without effect: fuse.image)",
        "change  Dataset default/set: alluxio serves it if that is enabled, and otherwise the native cache",
        "change  Node worker",
        "3 objects block the takeover",
    ] {
        assert!(!succeeded && plan.contains(line), "{line}\n{plan}");
    }
    assert!(!adopt(cluster, &["--allow-unserved"]).0);
    assert_eq!(all(), before);

    kubectl(cluster, "delete pod running --force");
    kubectl(cluster, "delete deployment dataset-controller --namespace=fluid-system");
    let (succeeded, plan) = adopt(cluster, &[]);
    assert!(!succeeded && plan.contains("1 object blocks") && plan.contains("--allow-unserved"), "{plan}");
    assert!(adopt(cluster, &["--check", "--allow-unserved"]).0);
    assert_eq!(all(), before);
    let (succeeded, plan) = adopt(cluster, &["--allow-unserved"]);
    assert!(succeeded, "{plan}");
    assert!(!all().contains("controller-finalizer"), "{}", all());
    assert_eq!(cluster.get("dataset", "set").unwrap()["metadata"]["finalizers"], json!(["example.com/keep"]));
    assert_eq!(cluster.get("node", "worker").unwrap()["metadata"]["labels"], json!({ "disk": "ssd" }));
    let left = kubectl(cluster, "get pods,statefulsets,cronjobs,jobs,thinruntimes,pvc --all-namespaces --output=name");
    assert_eq!(left, "pod/ended\njob.batch/done-loader-job\n");

    let federation = cluster.start_hub_and_agent("k", &[]);
    let has_reason = |all: &Value, reason: &str| {
        all.as_array().is_some_and(|all| all.iter().any(|condition| condition["reason"] == reason))
    };
    let set = cluster.wait_until("dataset", "set", "/status/conditions", |all| has_reason(all, "Served"));
    assert!(set["status"]["root"].is_string() && set["status"]["hcfs"].is_null(), "{set}");
    let volume = cluster.get("pvc", "set").unwrap()["spec"]["volumeName"].clone();
    assert_eq!(cluster.get("pv", volume.as_str().unwrap()).unwrap()["spec"]["csi"]["driver"], "csi.fluvial.io");
    kubectl(cluster, "wait dataset/view --namespace=team --for=condition=Ready --timeout=60s");
    wait_for(DEADLINE, "only the recurring load to reach the hub", || {
        let loads = federation.api.kubectl(&["get", "dataloads", "--output=name"])?;
        assert!(!loads.contains("/done"), "{loads}");
        if loads.contains("/nightly") { Ok(()) } else { Err(loads) }
    });
    let (succeeded, plan) = adopt(cluster, &["--allow-unserved"]);
    assert!(succeeded && plan.contains("nothing of Fluid is left"), "{plan}");

    // For a Dataset of Fluid that `member adopt` has not handled, the agent says what to do about the claim, and
    // removes Fluid's finalizer when the Dataset is deleted.
    let folder = cluster.kubeconfig.with_file_name("source");
    cluster.create(&include_str!("fluid/late.yaml").replace("FOLDER", folder.to_str().unwrap())).unwrap();
    cluster.wait_until("dataset", "late", "/status/conditions", |all| all.to_string().contains("delete Fluid's claim"));
    kubectl(cluster, "delete dataset late --timeout=60s");

    // The agent also writes statuses in a cluster that still has Fluid's own CRD.
    define_datasets_as_fluid(cluster);
    cluster.wait_until("dataset", "set", "/status", |status| status["root"].is_null());
    kubectl(cluster, "delete alluxioruntime set --timeout=60s");
    cluster.wait_until("dataset", "set", "/status/conditions", |all| has_reason(all, "NoRuntime"));
}

fn upgrades_keep_their_access(cluster: &Cluster) {
    let until_it_reads = |expected: bool| {
        let agent = "--as=system:serviceaccount:agent:fluvial-member";
        wait_for(DEADLINE, "the agent's permissions to change", || {
            let may = cluster.kubectl(&["auth", "can-i", "get", "secrets", "--namespace=kube-system", agent]).is_ok();
            if may == expected { Ok(()) } else { Err(may) }
        });
    };
    let helm = |values: &str| {
        let mut helm = Command::new(bed_bin("helm"));
        helm.args(["upgrade", "--install", "fluvial", &deployed("chart"), "--namespace=agent", "--create-namespace"]);
        helm.args(["--skip-crds", "--reset-values", "--set", values, "--kubeconfig"]).arg(&cluster.kubeconfig);
        stdout_of(helm.output().unwrap()).unwrap()
    };
    assert!(helm("hub=h").contains("reads only the Secrets that a namespace grants"));
    until_it_reads(false);
    // Install with `readAllSecrets`, which creates the role binding that earlier releases had.
    helm("hub=h,readAllSecrets=true");
    assert!(helm("hub=h").contains("may read every Secret"));
    let manifest = cluster.fluvial(&["member", "manifest", "--hub=h", "--token=t", "--namespace=agent"]).unwrap();
    assert!(!manifest.contains("kind: ClusterRole, name: fluvial-member"), "applying it leaves the old binding alone");
    assert!(cluster.get("clusterrolebinding", "fluvial-member").is_some());
    until_it_reads(true);
    kubectl(cluster, "delete clusterrolebinding,clusterrole fluvial-member");
    assert!(helm("hub=h").contains("reads only"));
    until_it_reads(false);
}
