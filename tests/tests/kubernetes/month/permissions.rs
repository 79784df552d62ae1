//! Who may read a volume's files, and pods and users without privileges.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt as _, chown};

use fluvial_tests::kubernetes::reader::with_claim;
use fluvial_tests::kubernetes::{Installation, Node};
use fluvial_tests::wait::wait_for;
use serde_json::{Value, json};

use super::workloads::resources;
use super::{LONG, dataset, until_bound};

const SCRIPT: &str = "cat /data/private/file";

/// A pod of this user that Pod Security's `restricted` admits.
fn restricted(name: &str, claim: &str, user: u32) -> Value {
    let mut pod = with_claim(name, claim, SCRIPT);
    pod["spec"]["securityContext"] = json!({
        "runAsUser": user, "runAsGroup": user, "runAsNonRoot": true, "seccompProfile": { "type": "RuntimeDefault" },
    });
    let container = &mut pod["spec"]["containers"][0];
    container["securityContext"] = json!({ "allowPrivilegeEscalation": false, "capabilities": { "drop": ["ALL"] } });
    container["resources"] = resources();
    pod
}

/// Runs a pod to its end, and returns the output of its main container.
fn output_of(bed: &Installation, pod: &Value) -> String {
    let name = pod["metadata"]["name"].as_str().unwrap();
    bed.cluster.create(&pod.to_string()).unwrap();
    bed.cluster.wait_long(LONG, "pod", name, "/status/phase", |phase| phase == "Succeeded" || phase == "Failed");
    bed.cluster.kubectl(&["logs", name, "--container=main"]).unwrap()
}

/// Makes `private/file` in a node's folder, which only user 1000 and group 2000 may read.
pub fn make_private_file(node: &Node, folder: &str) {
    let private = node.path(folder).join("private");
    fs::create_dir_all(&private).unwrap();
    fs::write(private.join("file"), "private text").unwrap();
    for (path, mode) in [(private.join("file"), 0o640), (private, 0o770)] {
        chown(&path, Some(1000), Some(2000)).unwrap();
        fs::set_permissions(&path, Permissions::from_mode(mode)).unwrap();
    }
}

pub fn a_folder_of_one_node_is_read_by_its_owner_and_by_an_fs_group(bed: &Installation, two: &Node) {
    let folder = "/var/lib/fluvial/local/own";
    make_private_file(two, folder);
    // Node `one`, which sorts first, has the same folder but empty. The dataset must still be read from node `two`.
    fs::create_dir_all(bed.node.path(folder)).unwrap();
    let term =
        json!({ "matchExpressions": [{ "key": "kubernetes.io/hostname", "operator": "In", "values": ["two"] }] });
    let spec = json!({
        "nodeAffinity": { "required": { "nodeSelectorTerms": [term] } }, "owner": { "uid": 1000, "gid": 2000, "user": "ann", "group": "ml" },
    });
    bed.cluster.apply(&dataset("own", json!({ "mountPoint": format!("local://{folder}") }), spec)).unwrap();
    until_bound(&bed.cluster, "own");

    assert_eq!(output_of(bed, &restricted("owner", "own", 1000)), "private text");
    let refused = output_of(bed, &restricted("stranger", "own", 3000));
    assert!(refused.contains("Permission denied"), "{refused}");
    let mut grouped = restricted("grouped", "own", 3000);
    grouped["spec"]["securityContext"]["fsGroup"] = 4000.into();
    grouped["spec"]["nodeName"] = "one".into();
    assert_eq!(output_of(bed, &grouped), "private text");
}

pub fn a_pod_without_privileges_downloads_its_dataset(bed: &Installation) {
    let mut pod = restricted("downloads", "own", 3000);
    pod["metadata"]["annotations"] = json!({ "fluvial.io/download": "true" });
    assert_eq!(output_of(bed, &pod), "private text");
    let spec = bed.cluster.get("pod", "downloads").unwrap()["spec"].take();
    let downloader = spec["initContainers"][0]["name"].as_str().unwrap();
    let log = bed.cluster.kubectl(&["logs", "downloads", "--container", downloader]).unwrap();
    assert!(log.contains("downloaded 1 file ("), "{log}");
    let volumes = spec["volumes"].to_string();
    assert!(!volumes.contains("persistentVolumeClaim"), "{volumes}");
}

pub fn a_namespaces_roles_cover_its_datasets(bed: &Installation) {
    let may = |user: &str, verb: &str, what: &str| bed.cluster.kubectl(&["auth", "can-i", verb, what, "--as", user]);
    for role in ["view", "edit", "admin"] {
        bed.cluster.kubectl(&["create", "rolebinding", role, "--clusterrole", role, "--user", role]).unwrap();
        wait_for(LONG, "the role to apply", || may(role, "list", "dataloads"));
        assert_eq!(may(role, "create", "datasets").is_ok(), role != "view");
        assert!(may(role, "create", "thinruntimeprofiles").is_err());
    }
}
