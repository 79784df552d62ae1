//! A platform team's month, with Helm and kubectl: Fluvial shares a namespace that has a quota, and pods read and write throughout.
//!
//! The month begins with the chart of a released commit. With `FLUVIAL_EARLIER_BIN`, it also begins with that binary.

mod causes;
mod permissions;
mod workloads;

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use fluvial_tests::bed::{bed_bin, repo_root};
use fluvial_tests::federation::stdout_of;
use fluvial_tests::kubernetes::{BUSYBOX, Cluster, IMAGE, Installation, Node, deployed, image_of};
use fluvial_tests::machines::line::{Line, Shape};
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;
use serde_json::{Value, json};

use self::workloads::Workloads;

/// Timeout for pods to start or stop.
const LONG: Duration = Duration::from_secs(150);
const RELEASE: &str = "19e4f861";
const EARLIER_IMAGE: &str = "docker.io/local/fluvial:0";
const PLATFORM: &str = "--namespace=platform";
/// The objects of an unrelated application that shares Fluvial's namespace.
const OTHER_APPLICATION: [&str; 4] = ["pod/shop", "secret/shop", "persistentvolumeclaim/shop", "resourcequota/team"];
const MIRROR_BYTES: usize = 24 << 20;

// - When the pod of the cluster's agent is replaced, its syncs do not copy their files again.
// - A `subPath` that names a directory shows each new version, and works again after the mount process has been
//   replaced.
// Writers are not affected when the agent crashes, or its pod is replaced.
//
// A download can check only the sizes and times of a version without digests, and gives up after five versions. A
// sidecar loses a pinned version with its Placement, and with `load-first` it loads the whole dataset. After the
// cluster's agent was replaced, new sidecars and downloads need a hub.
//
// After a Secret has changed, running caches and mounts switch to the new key within about 30 s, even for files that
// are open.
// Promise: kubernetes/volume-id
// Promise: kubernetes/secrets
#[test]
fn pods_read_and_write_through_a_platform_teams_month() {
    let mut bed = Installation::prepare();
    bed.namespace = "platform";
    let two = bed.add_node("two");
    let store = Minio::start_at(&bed.cluster.network.address(0));
    let others = share_the_namespace(&bed.cluster);

    // Everything starts on node one, so that the drain of node two can be watched by pods that stay.
    bed.cluster.kubectl(&["cordon", "two"]).unwrap();
    let has_earlier_binary = install_the_release(&bed, &two);
    let mut workloads = Workloads::start_plain(&bed, &store);

    helm(&bed, &["upgrade", "fluvial", &deployed("chart"), "--reuse-values", &format!("--set=image={IMAGE}")]);
    if has_earlier_binary {
        // The earlier release's mount process for the writers lost its network when the agent's pod was replaced. That
        // process is therefore replaced too, and the writers need to recover.
        workloads.recover("the first upgrade");
    }
    workloads.add_the_demanding_ones();
    workloads.go_on("the upgrade");

    let settings = ["--set=env[0].name=TEAM,env[0].value=ml", "--set=networkPolicy=true"];
    helm(&bed, &[&["upgrade", "fluvial", &deployed("chart"), "--reuse-values"], &settings[..]].concat());
    workloads.go_on("a change of values");
    helm(&bed, &["rollback", "fluvial"]);
    workloads.go_on("the rollback");

    let mirror = Mirror::start(&bed, &store);
    bed.cluster.kubectl(&["uncordon", "two"]).unwrap();
    bed.cluster.kubectl(&["cordon", "one"]).unwrap();
    delete_pods(&bed, "fluvial-member");
    mirror.is_not_read_again();
    delete_pods(&bed, "fluvial-node");
    workloads.go_on("the deletion of each pod");

    workloads.add_a_deployment();
    bed.cluster.kubectl(&["uncordon", "one"]).unwrap();
    let drain = ["drain", "two", "--ignore-daemonsets", "--delete-emptydir-data", "--timeout=2m"];
    bed.cluster.kubectl(&drain).unwrap();
    until_rolled_out(&bed);
    workloads.go_on("the drain");

    let killed = bed.node.command("pkill").args(["-KILL", "-f", workloads::NODE_MOUNT_PROCESSES]).status().unwrap();
    assert!(killed.success());
    workloads.recover("the death of the mount processes");

    for node in [&bed.node, &two] {
        assert_eq!(files_with(node, &store.secret_key), "", "the key is on the disk of node {}", node.name);
    }

    helm(&bed, &["uninstall", "fluvial"]);
    install(&bed, &deployed("chart"), IMAGE);
    workloads.recover("a new installation");

    workloads.stop();
    bed.federation.api.fluvial(&["cluster", "remove", "k"]).unwrap();
    wait_for(LONG, "the agents to be removed", || {
        let ours =
            ["get", "pods,clusterroles", "--selector=app.kubernetes.io/part-of=fluvial", "--output=name", PLATFORM];
        bed.cluster.kubectl(&ours).and_then(|left| if left.is_empty() { Ok(()) } else { Err(left) })
    });
    helm(&bed, &["uninstall", "fluvial"]);
    assert_eq!(bed.cluster.get("namespace", "platform").unwrap()["status"]["phase"], "Active");
    assert_eq!(uids(&bed.cluster), others);
    assert!(bed.cluster.get("dataset", "images").is_some());
}

/// Creates the namespace `platform` with an unrelated application, and quotas that require resource limits. Returns the
/// [`uids`] of that application's objects.
fn share_the_namespace(cluster: &Cluster) -> String {
    cluster.kubectl(&["create", "namespace", "platform"]).unwrap();
    for namespace in ["platform", "default"] {
        demand_limits(cluster, namespace);
    }
    cluster.kubectl(&["create", "secret", "generic", "shop", "--from-literal=key=value", PLATFORM]).unwrap();
    let metadata = json!({ "name": "shop", "namespace": "platform" });
    let claim = json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata,
        "spec": { "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } } },
    });
    let container = json!({ "name": "main", "image": BUSYBOX, "resources": workloads::resources() });
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": { "nodeName": "one", "containers": [container] },
    });
    for object in [claim, pod] {
        wait_for(LONG, "the namespace to admit objects", || cluster.apply(&object.to_string()));
    }
    uids(cluster)
}

fn demand_limits(cluster: &Cluster, namespace: &str) {
    let hard = "--hard=limits.cpu=64,limits.memory=64Gi,requests.cpu=64,requests.memory=64Gi";
    cluster.kubectl(&["create", "quota", "team", hard, "--namespace", namespace]).unwrap();
}

/// Returns the uids and deletion timestamps of the objects in `OTHER_APPLICATION`.
fn uids(cluster: &Cluster) -> String {
    let output = "--output=jsonpath={.items[*].metadata.uid} {.items[*].metadata.deletionTimestamp}";
    cluster.kubectl(&[&["get", PLATFORM, output], &OTHER_APPLICATION[..]].concat()).unwrap()
}

#[track_caller]
fn helm(bed: &Installation, arguments: &[&str]) {
    let mut helm = Command::new(bed_bin("helm"));
    helm.args(arguments).args([PLATFORM, "--wait", "--timeout=3m", "--kubeconfig"]).arg(&bed.cluster.kubeconfig);
    stdout_of(helm.output().unwrap()).unwrap();
    if arguments[0] != "uninstall" {
        until_rolled_out(bed);
    }
}

fn install(bed: &Installation, chart: &str, image: &str) {
    let hub = &bed.federation.urls[0];
    let token = bed.federation.token(&["--cluster", "k"]);
    let values = format!("--set-string=hub={hub},token={token},image={image},limits.cpu=2,limits.memory=1Gi");
    helm(bed, &["install", "fluvial", chart, &values]);
}

/// Installs the chart of [`RELEASE`], and returns whether it runs an earlier binary.
fn install_the_release(bed: &Installation, two: &Node) -> bool {
    let folder = bed.federation.folder().join("release");
    fs::create_dir(&folder).unwrap();
    let extract = format!("git archive {RELEASE} deploy/chart deploy/crds | tar -xC \"$0\"");
    stdout_of(Command::new("sh").args(["-c", &extract]).arg(&folder).current_dir(repo_root()).output().unwrap())
        .unwrap();
    let chart = folder.join("deploy/chart").display().to_string();
    if let Some(binary) = std::env::var_os("FLUVIAL_EARLIER_BIN") {
        let archive = image_of(Path::new(&binary), EARLIER_IMAGE, &folder);
        for node in [&bed.node, two] {
            node.load(&archive);
        }
        install(bed, &chart, EARLIER_IMAGE);
        return true;
    }
    install(bed, &chart, IMAGE);
    // Imitate the agent of the earlier release, which overwrote Helm's `managed-by` label on the webhook.
    let webhook = json!({
        "apiVersion": "admissionregistration.k8s.io/v1", "kind": "MutatingWebhookConfiguration",
        "metadata": { "name": "fluvial-pods", "labels": { "app.kubernetes.io/managed-by": "fluvial" } },
    });
    let file = folder.join("webhook.json");
    fs::write(&file, webhook.to_string()).unwrap();
    let apply = ["apply", "--server-side", "--force-conflicts", "--field-manager=release", "--filename"];
    bed.cluster.kubectl(&[&apply[..], &[file.to_str().unwrap()]].concat()).unwrap();
    false
}

fn until_rolled_out(bed: &Installation) {
    for workload in ["deployment/fluvial-member", "daemonset/fluvial-node"] {
        wait_for(LONG, "the rollout", || {
            bed.cluster.kubectl(&["rollout", "status", workload, "--timeout=15s", PLATFORM])
        });
    }
    bed.federation.api.wait_long(LONG, "cluster", "k", "/status", |status| {
        status["state"] == "Ready" && status["nodes"].as_array().is_some_and(|nodes| nodes.len() == 2)
    });
}

fn delete_pods(bed: &Installation, name: &str) {
    let selector = format!("--selector=app.kubernetes.io/name={name}");
    bed.cluster.kubectl(&["delete", "pods", &selector, "--timeout=1m", PLATFORM]).unwrap();
    until_rolled_out(bed);
}

/// The files of a node's agent and of its pods' `emptyDir`s that are on disk and contain `text`.
fn files_with(node: &Node, text: &str) -> String {
    let search = r#"for folder in /var/lib/fluvial /var/lib/kubelet/pods/*/volumes/kubernetes.io~empty-dir/*; do
        [ "$(stat -fc %T "$folder")" = tmpfs ] || find "$folder" -xdev -type f -exec grep -lF -e "$0" {} +
    done"#;
    String::from_utf8(node.command("sh").args(["-c", search, text]).output().unwrap().stdout).unwrap()
}

/// A sync that the cluster's agent runs between two buckets, over a line that counts bytes.
struct Mirror<'a> {
    store: &'a Minio,
    line: Line,
}

impl<'a> Mirror<'a> {
    fn start(bed: &Installation, store: &'a Minio) -> Self {
        let server = store.endpoint.trim_start_matches("http://");
        let line = Line::start_at(&bed.cluster.network.address(0), server, Shape::new(0, 10_000));
        for bucket in ["bulk", "mirror"] {
            store.create_bucket(bucket);
        }
        store.put_object("bulk", "large", &tree::bytes(1, MIRROR_BYTES));
        let api = &bed.federation.api;
        api.s3_storage_at("mirror", "k", "mirror/k", store, &line.endpoint());
        api.s3_dataset_at("bulk", "bulk", store, &line.endpoint());
        api.fluvial(&["sync", "bulk", "--to=mirror", "--follow", "--interval=5s", "--wait", "--timeout=2m"]).unwrap();
        assert!(line.take_traffic().bytes_to_server >= MIRROR_BYTES as u64);
        Self { store, line }
    }

    fn is_not_read_again(&self) {
        self.store.put_object("bulk", "small", b"new");
        wait_for(LONG, "the new agent to follow", || {
            let keys = self.store.keys("mirror");
            if keys.iter().any(|key| key.ends_with("/small")) { Ok(()) } else { Err(keys) }
        });
        let traffic = self.line.take_traffic();
        assert!(traffic.bytes_to_client + traffic.bytes_to_server < MIRROR_BYTES as u64 / 4, "{traffic:?}");
    }
}

/// A Dataset with one mount and more fields of its spec, and its runtime.
fn dataset(name: &str, mut mount: Value, mut spec: Value) -> String {
    mount["name"] = "all".into();
    mount["path"] = "/".into();
    spec["mounts"] = json!([mount]);
    [fluid("Dataset", name, &spec), fluid("AlluxioRuntime", name, &json!({}))].join("\n---\n")
}

fn fluid(kind: &str, name: &str, spec: &Value) -> String {
    json!({ "apiVersion": "data.fluid.io/v1alpha1", "kind": kind, "metadata": { "name": name }, "spec": spec })
        .to_string()
}

fn until_bound(cluster: &Cluster, name: &str) {
    cluster.wait_long(LONG, "dataset", name, "/status/phase", |phase| phase == "Bound");
}

// - If a pod that a Dataset or DataProcess needs is refused, cannot be scheduled or lacks its image, the object's
//   status says so.
// - A pod's download needs no privileges, and never succeeds with a file whose digest is wrong. If a new version
//   explains the difference, it begins again, and leaves no file of the old one.
// - If the agent runs in a pod, `local://` and `file://` sources must lie below the directory in `--local`. They are
//   read on the nodes that the Dataset's `nodeAffinity` selects.
// - In a read-only volume, the files belong to the Dataset's `owner`, and the pod's `fsGroup` may read them.
//
// A Dataset shows `ReadsFailing` after 5 s of errors or 20 s of silence, and for a minute after a failed read. Pinned
// volumes report no errors to the hub, and writable volumes and sidecars only log them.
//
// In a bucket, files that Fluvial stored keep their modes, and everybody can read the others.
#[test]
fn volumes_honour_owners_and_statuses_name_causes() {
    let mut bed = Installation::prepare();
    let two = bed.add_node("two");
    bed.join("k").unwrap();
    demand_limits(&bed.cluster, "default");
    let enforce = |level: &str| {
        let label = format!("pod-security.kubernetes.io/enforce={level}");
        bed.cluster.kubectl(&["label", "--overwrite", "namespace", "default", &label]).unwrap();
    };

    permissions::a_folder_of_one_node_is_read_by_its_owner_and_by_an_fs_group(&bed, &two);
    enforce("restricted");
    permissions::a_pod_without_privileges_downloads_its_dataset(&bed);
    causes::of_claims(&bed);
    causes::of_processes(&bed);
    causes::of_loads(&bed);
    permissions::a_namespaces_roles_cover_its_datasets(&bed);
}
