//! Datasets whose sources are neither paths nor S3: migrated, mounted and compared.

mod remote;

use std::fs;
use std::path::Path;

use fluvial_tests::bed::closed_address;
use fluvial_tests::federation::Up;
use fluvial_tests::mount::Mounted;
use fluvial_tests::servers::hdfs::Hdfs;
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::tree;

#[test]
fn a_dataset_on_hdfs_goes_to_s3_and_to_a_path_and_is_mounted() {
    let minio = Minio::start();
    minio.create_bucket("bucket");
    let up = Up::start(1, &["onprem"]);
    let api = &up.api;
    let source = up.folder().join("source");
    tree::make(&source, 21, 120, 60_000);
    fs::write(source.join("large.bin"), tree::bytes(5, 20 << 20)).unwrap();
    let hdfs = Hdfs::start(&source, "/data/set");
    let uri = format!("webhdfs://{}/data/set", hdfs.address);
    api.fluvial(&[
        "dataset",
        "create",
        "tree",
        "--mount",
        &uri,
        "--option",
        "user_name=root",
        "--wait",
        "--timeout",
        "120s",
    ])
    .unwrap();
    api.s3_storage("s3", "onprem", "bucket/homes", &minio);
    api.path_storage("disk", "onprem", &up.folder().join("disk"));
    // No copy exists yet, so this mount reads directly from HDFS.
    let mounted = Mounted::new(api, "tree", up.folder().join("mounted"));
    assert_eq!(tree::difference(&source, &up.folder().join("mounted")), "");
    mounted.end(api);

    api.fluvial(&["migrate", "tree", "--to", "s3", "--verify", "read-back", "--wait", "--timeout", "120s"]).unwrap();
    // A copy in a Storage is preferred over the sources, so this migration reads from S3.
    api.fluvial(&["migrate", "tree", "--to", "disk", "--wait", "--timeout", "120s"]).unwrap();

    let home = api.home("tree", "disk");
    assert_eq!(tree::difference(&source, Path::new(home.strip_prefix("file://").unwrap())), "");
}

// As in Fluid, a dataset may have a source with an unsupported scheme, which Fluvial does not read. An `abfs(s)`,
// `cos`, `hf`, `obs` or `sftp` source in an external engine's syntax is passed to that engine, with a warning.
#[test]
fn read_only_sources_cannot_be_storages_and_errors_are_reported() {
    let up = Up::start(1, &["onprem"]);
    let api = &up.api;
    let (closed, _socket) = closed_address();
    let away = &format!("webhdfs://{closed}/data");
    for uri in [away, &format!("https://{closed}/homes/")] {
        let refused = api.fluvial(&["storage", "create", "st", "--uri", uri, "--cluster", "onprem"]).unwrap_err();
        assert!(refused.contains("spec.uri") && refused.contains("read-only"), "{refused}");
    }
    let refused =
        api.fluvial(&["dataset", "create", "d", "--mount", &format!("https://user:hunter2@{closed}/x")]).unwrap_err();
    assert!(refused.contains("credentials") && !refused.contains("hunter2"), "{refused}");
    api.fluvial(&["dataset", "create", "away", "--mount", away]).unwrap();
    let scanned = api.wait_until("dataset", "away", "/status/conditions", |conditions| {
        conditions.to_string().contains("cannot be reached")
    });
    assert!(scanned.to_string().contains(away.as_str()), "{scanned}");
}
