//! Large files on a writable mount of a bucket.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};

use fluvial_tests::federation::Federation;
use fluvial_tests::mount::Mounted;
use fluvial_tests::servers::memory_s3::MemoryS3;
use fluvial_tests::tree;

/// Mounts the bucket `data` of the store with these options, on an agent that stages 32 MiB.
fn mount_bucket(options: &[String]) -> (Federation, Mounted) {
    let mut federation = Federation::start(1, &[]);
    federation.member_arguments = vec!["--staging".to_owned(), "32Mi".to_owned()];
    federation.add_member("m");
    federation.api.wait_until("cluster", "m", "/status/state", |state| state == "Ready");
    let create = ["dataset", "create", "set", "--access-mode", "ReadWriteMany", "--wait", "--mount", "s3://data"];
    federation.api.fluvial_with(&create, options).unwrap();
    let mount = Mounted::new(&federation.api, "set", federation.folder().join("mount"));
    (federation, mount)
}

// Promise: writable-mounts/rename
#[test]
fn a_file_of_more_than_5_gib_is_renamed_alone_and_with_its_directory() {
    let s3 = MemoryS3::start();
    s3.allow_copies();
    s3.put_object("data", "step/last", b"old");
    let (federation, mount) = mount_bucket(&MemoryS3::options(&s3.endpoint()));
    let at = |name: &str| mount.directory.join(name);
    // The block's length divides no part, so a part from a wrong offset has wrong bytes.
    let block = tree::bytes(1, 1_000_003);
    let size = block.len() * 5400;
    s3.put_repeated("data", "step/last.tmp", &block, 5400);
    s3.set_metadata("data", "step/last.tmp", "x-amz-meta-mtime", "1000");

    fs::set_permissions(at("step/last.tmp"), Permissions::from_mode(0o600)).unwrap();
    fs::rename(at("step/last.tmp"), at("step/last")).unwrap();
    fs::rename(at("step"), at("done")).unwrap();

    let found = at("done/last").metadata().unwrap();
    assert_eq!((found.len(), found.mode() & 0o777, found.mtime()), (size as u64, 0o600, 1000));
    for start in (0..size).step_by(block.len() * 100).chain([size - block.len()]) {
        assert!(s3.get_range("data", "done/last", start..start + block.len()).unwrap() == block, "at {start}");
    }
    assert!(!at("step").exists() && !at("done/last.tmp").exists());
    assert_eq!(s3.count_objects_and_uploads("data").1, 0);
    mount.end(&federation.api);
}
