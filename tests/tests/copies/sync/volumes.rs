//! Tests a cutover while a pod writes to the dataset through a volume.

use fluvial_proto::csi::volume_capability::access_mode::Mode;
use fluvial_proto::csi::volume_capability::{AccessMode, AccessType, MountVolume};
use fluvial_proto::csi::{
    NodePublishVolumeRequest, NodeStageVolumeRequest, NodeUnpublishVolumeRequest, NodeUnstageVolumeRequest,
    VolumeCapability,
};
use fluvial_tests::federation::Federation;
use fluvial_tests::mount::{HomeKind, writable_dataset};
use fluvial_tests::servers::minio::Minio;
use serde_json::Value;

use super::run;
use super::writers::write_during;
use crate::reading::volumes::driver;

// A cutover waits until no mount or pod volume has a file open for writing, and then blocks all changes. It names what
// it waits for, and does not switch while a node does not answer.
// A cutover fails if a mount could not reach the new source, or a pod volume could no longer write.
#[tokio::test(flavor = "multi_thread")]
async fn cutover_holds_pod_volumes_and_waits_for_a_node_that_is_away() {
    let minio = Minio::start();
    let mut federation = Federation::start(1, &[]);
    let api = &federation.api.clone();
    let folder = federation.folder().to_owned();
    federation.member_arguments = vec!["--listen=127.0.0.1:0".to_owned()];
    federation.add_member("a");
    api.wait_until("cluster", "a", "/status/address", |address| {
        address.as_str().is_some_and(|address| !address.is_empty())
    });
    federation.node_arguments = vec![format!("--csi-endpoint=unix://{}/csi.sock", folder.display())];
    federation.add_node("a", "n1");
    federation.node_arguments.clear();
    federation.add_node("a", "n2");
    api.wait_until("cluster", "a", "/status/nodes/2", Value::is_object);
    writable_dataset(api, HomeKind::Bucket, "ReadWriteMany", &folder, Some(&minio));
    run(api, "placement create near --dataset set --cluster a --wait", 0, "");
    minio.create_bucket("data");
    api.s3_storage("cloud", "a", "data", &minio);
    api.path_storage("disk", "a", &folder.join("disk"));

    let mut node = driver(folder.join("csi.sock")).await;
    let id = || "default/set".to_owned();
    let path = |name: &str| folder.join(name).display().to_string();
    let volume_capability = Some(VolumeCapability {
        access_type: Some(AccessType::Mount(MountVolume::default())),
        access_mode: Some(AccessMode { mode: Mode::MultiNodeMultiWriter.into() }),
    });
    let stage = NodeStageVolumeRequest {
        volume_id: id(),
        staging_target_path: path("staged"),
        volume_capability: volume_capability.clone(),
    };
    node.node_stage_volume(stage).await.unwrap();
    let publish = NodePublishVolumeRequest {
        volume_id: id(),
        staging_target_path: path("staged"),
        target_path: path("pod"),
        volume_capability,
        readonly: false,
    };
    node.node_publish_volume(publish).await.unwrap();
    api.wait_until("dataset", "set", "/status/writesNoticed", Value::is_string);

    run(api, "cutover set --to disk", 1, "would become read-only");
    federation.kill_node("n2");
    run(api, "cutover set --to cloud --deadline 10s", 1, "waited for the pod volumes on node n2");
    federation.run_node("n2");
    let written = write_during(api, "cutover set --to cloud", &folder.join("pod/log"));
    assert!(minio.get_object("data", "set/log") == written.as_bytes());

    node.node_unpublish_volume(NodeUnpublishVolumeRequest { volume_id: id(), target_path: path("pod") }).await.unwrap();
    let unstage = NodeUnstageVolumeRequest { volume_id: id(), staging_target_path: path("staged") };
    node.node_unstage_volume(unstage).await.unwrap();
}
