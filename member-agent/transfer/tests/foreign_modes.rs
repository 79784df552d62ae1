//! Modes, times and links that rclone and s3fs have stored in objects' metadata.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use fluvial_base::copies::file_report::FileReason;
use fluvial_base::manifest::path::RelativePath;
use fluvial_transfer::copy::copy;

use crate::support::*;

// Both tools store the metadata `mode`. A `.rclonelink` object stays a file, and is reported. `fluvial-mode` is `none`
// if the source states no mode, or if `mode` has it. If the two differ, a right needs both. In a folder, the default
// modes lose the bits of the umask. `dataset cp` gives the owner all rights to a directory. Stores other than S3 keep
// the modes of directories only in the manifest, so exports lose them.
#[tokio::test(flavor = "multi_thread")]
async fn modes_and_links_of_rclone_and_s3fs_survive_a_move_and_a_download() {
    let minio = Minio::start();
    let bench = Bench::new();
    for (key, mode) in [
        ("rclone", "100600"),
        ("setuid", "104755"),
        ("s3fs", "33152"),
        ("link", "41471"),
        ("other.rclonelink", "120777"),
    ] {
        let mode = format!("x-amz-meta-mode: {mode}");
        let headers = [mode.as_str(), "x-amz-meta-mtime: 5.25"];
        minio.request("PUT", &format!("{BUCKET}/old/{key}"), &headers, "../outside");
    }
    for (key, own, other) in [("narrowed", "777", "33152"), ("widened", "600", "33279")] {
        let (own, other) = (format!("x-amz-meta-fluvial-mode: {own}"), format!("x-amz-meta-mode: {other}"));
        let headers = [own.as_str(), other.as_str(), "x-amz-meta-mtime: 5.25"];
        minio.request("PUT", &format!("{BUCKET}/old/{key}"), &headers, "secret");
    }
    let (old, new) = (minio.location("old"), minio.location("new"));
    copy(job("move", old.clone(), new.clone()), bench.context()).await.unwrap();
    let moved_link = new.open().unwrap().attributes(&RelativePath::parse("link").unwrap()).await.unwrap();
    assert_eq!(moved_link.metadata["mode"], "41471");
    let moved = minio.request("HEAD", &format!("{BUCKET}/new/s3fs"), &[], "");
    assert!(moved.contains("x-amz-meta-fluvial-mode: none") && moved.contains("x-amz-meta-mode: 33152"), "{moved}");

    for (name, source) in [("first", old), ("second", new)] {
        let folder = bench.path(name);
        let agent = Bench::new();
        let report = copy(mirror(&source, &local(&folder), None), agent.context()).await.unwrap();
        for (file, mode) in
            [("rclone", 0o600), ("setuid", 0o755), ("s3fs", 0o600), ("narrowed", 0o600), ("widened", 0o600)]
        {
            let found = fs::metadata(folder.join(file)).unwrap();
            assert_eq!((found.mode() & 0o7777, found.mtime(), found.mtime_nsec()), (mode, 5, 250_000_000), "{file}");
        }
        assert_eq!(fs::read_link(folder.join("link")).unwrap(), Path::new("../outside"));
        assert_eq!(fs::metadata(folder.join("other.rclonelink")).unwrap().mode() & 0o111, 0);
        let mut named: Vec<_> = report.files.causes.iter().map(|cause| cause.example.as_str()).collect();
        named.sort_unstable();
        assert_eq!(named, ["other.rclonelink", "setuid"]);
        assert_eq!(report.files.count(FileReason::MetadataDropped), 2);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_object_with_the_mode_of_rclone_is_taken_over_but_not_taken_for_fluvials() {
    let minio = Minio::start();
    let bench = Bench::new();
    write(&bench.path("source"), "private", b"1", 0o600, 1);
    minio.request("PUT", &format!("{BUCKET}/copy/private"), &["x-amz-meta-mode: 100600"], "1");
    let bucket = minio.location("copy");
    let report = copy(mirror(&local(&bench.path("source")), &bucket, None), bench.context()).await.unwrap();
    assert_eq!(report.files.count(FileReason::MetadataDropped), 0);
    assert_eq!(bucket.open().unwrap().written_as(&RelativePath::parse("private").unwrap()).await.unwrap(), None);
}
