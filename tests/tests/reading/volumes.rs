//! Datasets as pod volumes: CSI conformance, and failures that readers must not notice.

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use fluvial_proto::csi::node_client::NodeClient;
use fluvial_proto::csi::volume_capability::access_mode::Mode;
use fluvial_proto::csi::volume_capability::{AccessMode, AccessType, MountVolume};
use fluvial_proto::csi::{
    NodePublishVolumeRequest, NodeStageVolumeRequest, NodeUnpublishVolumeRequest, NodeUnstageVolumeRequest,
    VolumeCapability,
};
use fluvial_tests::bed::bed_bin;
use fluvial_tests::federation::{DEADLINE, Federation};
use fluvial_tests::mount::{HomeKind, kill, mount_processes, wait_for_mount_processes_to_exit, writable_dataset};
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::net::UnixStream;
use tonic::transport::{Channel, Endpoint};
use tower::service_fn;

/// An unprivileged user.
const NOBODY: u32 = 65534;

/// The tests that csi-sanity may skip. Each is identified by the end of its message, and has the reason why the driver
/// lacks the feature.
const SKIPPED: [(&str, &str); 3] = [
    (
        " not supported",
        "a dataset is not attached, expanded, cloned, modified or snapshotted as a volume, and has no free capacity",
    ),
    ("multi writer capability", "volumes are read-only"),
    ("capacity of the volume is unknown", "a dataset has no provisioned capacity"),
];

/// Starts a cluster that caches the dataset `set` (one `file` in `source`), and returns its CSI socket.
fn start(contents: &[u8]) -> (Federation, PathBuf) {
    let mut federation = Federation::start(1, &[]);
    let socket = federation.folder().join("csi.sock");
    let source = federation.folder().join("source");
    federation.member_arguments = vec![format!("--csi-endpoint=unix://{}", socket.display())];
    federation.add_member("a");
    fs::create_dir(&source).unwrap();
    fs::write(source.join("file"), contents).unwrap();
    federation.api.path_dataset("set", &source);
    let place = ["placement", "create", "near", "--dataset", "set", "--cluster", "a"];
    federation.api.fluvial(&[&place[..], &["--wait", "--timeout", "60s"]].concat()).unwrap();
    (federation, socket)
}

#[test]
fn csi_sanity_finds_nothing_wrong_with_the_driver() {
    let (federation, socket) = start(b"x");
    let path = |name: &str| federation.folder().join(name).display().to_string();
    let parameters = path("parameters.yaml");
    let report = path("report.json");
    fs::write(&parameters, "dataset: default/set\n").unwrap();

    let run = Command::new(bed_bin("csi-sanity"))
        .arg(format!("--csi.endpoint=unix:{}", socket.display()))
        .arg(format!("--csi.testvolumeparameters={parameters}"))
        .arg(format!("--csi.mountdir={}", path("targets")))
        .arg(format!("--csi.stagingdir={}", path("staging")))
        .arg(format!("--ginkgo.json-report={report}"))
        .output()
        .unwrap();

    let output = String::from_utf8_lossy(&run.stdout).into_owned();
    assert!(run.status.success(), "{output}\n{}", federation.log("member-a"));
    let report: Value = serde_json::from_slice(&fs::read(report).unwrap()).unwrap();
    let specs = report[0]["SpecReports"].as_array().unwrap();
    let in_state = |state: &str| specs.iter().filter(|spec| spec["State"] == state).count();
    assert!(in_state("passed") > 30, "{output}");
    let skipped = specs.iter().filter(|spec| spec["State"] == "skipped");
    let text: BTreeSet<&str> = skipped.map(|spec| spec["Failure"]["Message"].as_str().unwrap_or_default()).collect();
    let unexplained: Vec<_> =
        text.iter().filter(|message| !SKIPPED.iter().any(|(known, _)| message.ends_with(known))).collect();
    assert!(unexplained.is_empty(), "skipped without a known reason: {unexplained:#?}");
    // csi-sanity asks about a volume at the nonexistent `some/path`.
    assert!(!Path::new("some").exists(), "a query must not create the path");
}

/// Connects to the CSI driver's socket, as a kubelet does.
pub(crate) async fn driver(socket: PathBuf) -> NodeClient<Channel> {
    let connect = service_fn(move |_| {
        let socket = socket.clone();
        async move { UnixStream::connect(socket).await.map(TokioIo::new) }
    });
    let channel = Endpoint::from_static("http://localhost").connect_with_connector(connect).await.unwrap();
    NodeClient::new(channel)
}

// The volume `NAMESPACE/NAME@REF` needs a Placement or job that brings that version to the cluster. Once a pod's
// Placement or dataset is gone, copies no longer keep the version, and a restarted agent fetches no more data.
// Promise: kubernetes/readers-keep-data
// Promise: kubernetes/volume-id
#[tokio::test(flavor = "multi_thread")]
async fn a_volume_outlives_its_mount_process_and_its_placement() {
    let contents = tree::bytes(1, 5 << 20);
    let (federation, socket) = start(&contents);
    let folder = federation.folder();
    let staged = folder.join("staged");
    let target = folder.join("pods/one/mount");
    let mut node = driver(socket).await;
    let volume = |id: &str| NodeStageVolumeRequest {
        volume_id: id.to_owned(),
        staging_target_path: staged.display().to_string(),
        volume_capability: Some(VolumeCapability {
            access_type: Some(AccessType::Mount(MountVolume::default())),
            access_mode: None,
        }),
    };
    let unknown = node.node_stage_volume(volume("default/other")).await.unwrap_err();
    assert!(unknown.message().contains("default/other") && unknown.message().contains("Placement"), "{unknown}");

    let request = volume("default/set");
    node.node_stage_volume(request.clone()).await.unwrap();
    let NodeStageVolumeRequest { volume_id, staging_target_path, volume_capability } = request;
    let target_path = target.display().to_string();
    let publish = NodePublishVolumeRequest {
        volume_id: volume_id.clone(),
        staging_target_path: staging_target_path.clone(),
        target_path: target_path.clone(),
        volume_capability,
        readonly: true,
    };
    node.node_publish_volume(publish.clone()).await.unwrap();
    let read = || fs::read(target.join("file")).unwrap() == contents;
    assert!(read());

    let processes = mount_processes(folder);
    assert_eq!(processes.len(), 1);
    kill(processes[0]);
    assert!(read(), "after the mount process was killed");

    federation.api.kubectl(&["delete", "dataset", "set"]).unwrap();
    fs::write(folder.join("source/new"), "").unwrap();
    federation.api.path_dataset("set", &folder.join("source"));
    // The Placement goes with its dataset.
    wait_for(DEADLINE, "the Placement to go", || {
        federation.api.fluvial(&["placement", "create", "near", "--dataset", "set", "--cluster", "a"])
    });
    federation.api.wait_until("cachelocation", "set.a", "/status/cachedFiles", |files| *files == 2);
    let second = folder.join("pods/two/mount");
    let for_second = NodePublishVolumeRequest { target_path: second.display().to_string(), ..publish.clone() };
    node.node_publish_volume(for_second.clone()).await.unwrap();
    node.node_publish_volume(publish).await.expect("a restarted kubelet publishes again");
    assert_eq!(
        [&target, &second].map(|pod| pod.join("new").exists()),
        [false, true],
        "only the new pod has the new dataset"
    );
    let unpublish = NodeUnpublishVolumeRequest { volume_id: volume_id.clone(), target_path: for_second.target_path };
    node.node_unpublish_volume(unpublish).await.unwrap();

    federation.api.kubectl(&["delete", "placement", "near"]).unwrap();
    wait_for(DEADLINE, "the hub to unassign the dataset from the cluster", || {
        match federation.api.get("cachelocation", "set.a") {
            None => Ok(()),
            Some(location) => Err(location),
        }
    });
    fs::remove_dir_all(folder.join("source")).unwrap();
    assert!(read(), "after the placement was deleted");

    node.node_unpublish_volume(NodeUnpublishVolumeRequest { volume_id: volume_id.clone(), target_path }).await.unwrap();
    assert!(!target.exists());
    node.node_unstage_volume(NodeUnstageVolumeRequest { volume_id, staging_target_path }).await.unwrap();
    Federation::until_cache_is_empty(&federation.member_dir("a"));
}

/// Runs a shell script as an unprivileged user and returns its output.
fn as_nobody(script: &str) -> String {
    let output = Command::new("sh").args(["-c", script]).uid(NOBODY).gid(NOBODY).output().unwrap();
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    assert!(output.status.success(), "{script}: {}", text(&output.stderr));
    text(&output.stdout)
}

// In a writable volume, every user may write. A pod that mounts it read-only cannot.
// If a dataset's sources change, files that are opened afterwards use the new ones, without a new mount.
// Promise: writable-mounts/process-crash
#[tokio::test(flavor = "multi_thread")]
async fn writable_volume_survives_source_changes_and_mount_process_restarts() {
    let minio = Minio::start();
    let mut federation = Federation::start(1, &[]);
    let socket = federation.folder().join("csi.sock");
    federation.member_arguments = vec![format!("--csi-endpoint=unix://{}", socket.display())];
    federation.add_member("a");
    let api = &federation.api;
    api.wait_until("cluster", "a", "/status/state", |state| state == "Ready");
    writable_dataset(api, HomeKind::Bucket, "ReadWriteMany", federation.folder(), Some(&minio));
    let place = ["placement", "create", "near", "--dataset", "set", "--cluster", "a", "--wait", "--timeout", "60s"];
    api.fluvial(&place).unwrap();

    // A directory that unprivileged users can reach.
    let pods = tempfile::tempdir().unwrap();
    fs::set_permissions(pods.path(), fs::Permissions::from_mode(0o755)).unwrap();
    let mut node = driver(socket).await;
    let access_mode = Some(AccessMode { mode: Mode::MultiNodeMultiWriter.into() });
    let access_type = Some(AccessType::Mount(MountVolume::default()));
    let request = NodeStageVolumeRequest {
        volume_id: "default/set".to_owned(),
        staging_target_path: federation.folder().join("staged").display().to_string(),
        volume_capability: Some(VolumeCapability { access_type, access_mode }),
    };
    node.node_stage_volume(request.clone()).await.unwrap();
    let target = |name: &str| pods.path().join(name).display().to_string();
    for (name, readonly) in [("reader", true), ("writer", false), ("other", false)] {
        let publish = NodePublishVolumeRequest {
            volume_id: request.volume_id.clone(),
            staging_target_path: request.staging_target_path.clone(),
            target_path: target(name),
            volume_capability: request.volume_capability.clone(),
            readonly,
        };
        node.node_publish_volume(publish).await.unwrap();
    }
    let reader = target("reader");
    let writer = target("writer");
    let other = target("other");
    as_nobody(&format!("mkdir {writer}/run && echo one > {writer}/run/result"));
    assert_eq!(minio.get_object("home", "set/run/result"), b"one\n");
    assert_eq!(as_nobody(&format!("cat {other}/run/result {reader}/first")), "one\nfirst");
    wait_for(DEADLINE, "the new version to include the writes", || {
        fs::read_to_string(format!("{reader}/run/result")).map_err(|error| error.to_string())
    });
    assert_eq!(fs::write(format!("{reader}/run/result"), "x").unwrap_err().kind(), ErrorKind::ReadOnlyFilesystem);

    // Read-only volumes have a separate mount process.
    assert_eq!(mount_processes(federation.folder()).len(), 2);
    mount_processes(federation.folder()).into_iter().for_each(kill);
    as_nobody(&format!("echo two > {writer}/run/result && cat {reader}/first"));
    assert_eq!(minio.get_object("home", "set/run/result"), b"two\n");

    minio.put_object("home", "elsewhere/first", b"moved");
    let moved = r#"[{"op":"replace","path":"/spec/mounts/0/mountPoint","value":"s3://home/elsewhere"}]"#;
    api.kubectl(&["patch", "dataset", "set", "--type=json", "--patch", moved]).unwrap();
    wait_for(DEADLINE, "pods to see the other source", || {
        let seen = [&reader, &writer].map(|at| fs::read_to_string(format!("{at}/first")).unwrap_or_default());
        if seen == ["moved", "moved"] { Ok(()) } else { Err(format!("{seen:?}")) }
    });
    as_nobody(&format!("echo three > {other}/result"));
    assert_eq!(minio.get_object("home", "elsewhere/result"), b"three\n");

    for name in ["reader", "writer", "other"] {
        let gone = NodeUnpublishVolumeRequest { volume_id: request.volume_id.clone(), target_path: target(name) };
        node.node_unpublish_volume(gone).await.unwrap();
    }
    let NodeStageVolumeRequest { volume_id, staging_target_path, .. } = request;
    node.node_unstage_volume(NodeUnstageVolumeRequest { volume_id, staging_target_path }).await.unwrap();
    assert!(!federation.folder().join("writable").exists());
    wait_for_mount_processes_to_exit(federation.folder());
}

// A Dataset with the label `fluvial.io/load-first` (`disk` or `page-cache`) is loaded before its pods start.
#[tokio::test(flavor = "multi_thread")]
async fn load_first_delays_the_volume_until_the_dataset_is_cached() {
    let (federation, socket) = start(b"x");
    let api = &federation.api;
    let source = federation.folder().join("source");
    fs::write(source.join("weights"), tree::bytes(2, 40 << 20)).unwrap();
    // Keep the new file out of the cache initially.
    api.kubectl(&["patch", "placement", "near", "--type=merge", "--patch", r#"{"spec":{"paths":["file"]}}"#]).unwrap();
    let refused = api.kubectl(&["label", "dataset", "set", "fluvial.io/load-first=soon"]).unwrap_err();
    assert!(refused.contains("must be disk or page-cache"), "{refused}");
    api.kubectl(&["label", "dataset", "set", "fluvial.io/load-first=page-cache"]).unwrap();
    api.fluvial(&["dataset", "rescan", "set"]).unwrap();
    let total = (40 << 20) + 1;
    let held = "select c.cached_bytes from cache_locations c, datasets d where c.root = d.root and d.total_bytes > 1";
    wait_for(DEADLINE, "the new version to be assigned", || match api.query(held)? {
        rows if rows == serde_json::json!([{ "cached_bytes": 1 }]) => Ok(()),
        rows => Err(rows.to_string()),
    });
    let staged = federation.folder().join("staged");
    let mut node = driver(socket).await;
    let access_type = Some(AccessType::Mount(MountVolume::default()));
    let volume = NodeStageVolumeRequest {
        volume_id: "default/set".to_owned(),
        staging_target_path: staged.display().to_string(),
        volume_capability: Some(VolumeCapability { access_type, access_mode: None }),
    };
    node.node_stage_volume(volume.clone()).await.unwrap();
    let NodeStageVolumeRequest { volume_id, staging_target_path, volume_capability } = volume;
    let target_path = federation.folder().join("pod").display().to_string();
    let publish = NodePublishVolumeRequest {
        volume_id: volume_id.clone(),
        staging_target_path: staging_target_path.clone(),
        target_path: target_path.clone(),
        volume_capability,
        readonly: true,
    };
    node.node_publish_volume(publish).await.unwrap();
    let cached = federation.member_dir("a").join("cache");
    let on_disk = Command::new("du").args(["--summarize", "--bytes"]).arg(cached).output().unwrap();
    let on_disk = String::from_utf8(on_disk.stdout).unwrap();
    let bytes: u64 = on_disk.split_whitespace().next().unwrap().parse().unwrap();
    assert!(bytes > total, "{bytes} bytes are cached of {total}");
    node.node_unpublish_volume(NodeUnpublishVolumeRequest { volume_id: volume_id.clone(), target_path }).await.unwrap();
    node.node_unstage_volume(NodeUnstageVolumeRequest { volume_id, staging_target_path }).await.unwrap();
}

// While the cluster's agent or the API server is down, a node does not know a new pod's `subPath`s. It then loads
// nothing first, and may pin a version that lacks them.
// Promise: kubernetes/offline-start
#[tokio::test(flavor = "multi_thread")]
async fn a_node_stages_a_volume_while_the_hub_and_the_clusters_agent_are_down() {
    let mut federation = Federation::start(1, &[]);
    let api = federation.api.clone();
    let socket = federation.folder().join("csi.sock");
    federation.member_arguments = vec!["--listen=127.0.0.1:0".to_owned()];
    federation.node_arguments = vec![format!("--csi-endpoint=unix://{}", socket.display())];
    federation.add_member("a");
    api.wait_until("cluster", "a", "/status/address", Value::is_string);
    federation.add_node("a", "n1");
    api.wait_until("cluster", "a", "/status/nodes/1", Value::is_object);
    let source = federation.folder().join("source");
    fs::create_dir(&source).unwrap();
    fs::write(source.join("file"), "text").unwrap();
    api.path_dataset("set", &source);
    api.run("placement create near --dataset set --cluster a --wait --timeout 60s");
    wait_for(DEADLINE, "the node to cache the dataset", || {
        let rows = api.query("select node from cache_nodes where node = 'n1' and cached_bytes > 0")?;
        if rows[0].is_object() { Ok(()) } else { Err(rows.to_string()) }
    });
    federation.kill_hub(1);
    federation.kill_member("a");

    let staged = federation.folder().join("staged");
    let mut node = driver(socket).await;
    let access_type = Some(AccessType::Mount(MountVolume::default()));
    let volume = NodeStageVolumeRequest {
        volume_id: "default/set".to_owned(),
        staging_target_path: staged.display().to_string(),
        volume_capability: Some(VolumeCapability { access_type, access_mode: None }),
    };
    node.node_stage_volume(volume.clone()).await.unwrap();
    assert_eq!(fs::read_to_string(staged.join("file")).unwrap(), "text");
    let NodeStageVolumeRequest { volume_id, staging_target_path, .. } = volume;
    node.node_unstage_volume(NodeUnstageVolumeRequest { volume_id, staging_target_path }).await.unwrap();
}
