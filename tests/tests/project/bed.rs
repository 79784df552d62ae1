//! Checks that the test bed's servers, which other tests depend on, work.

use fluvial_tests::bed::bed_bin;
use fluvial_tests::servers::minio::Minio;
use std::process::Command;

#[test]
fn an_object_put_into_minio_is_read_back_unchanged() {
    let minio = Minio::start();
    minio.create_bucket("bed-check");
    let body: Vec<u8> = (0..=255).cycle().take(3 << 20).collect();

    minio.put_object("bed-check", "a folder/ä file.bin", &body);

    assert!(minio.get_object("bed-check", "a folder/ä file.bin") == body, "the object differs from what was put");
    assert!(minio.dir().join("bed-check").is_dir(), "the bucket is not in the server's data directory");
}

#[test]
fn two_servers_share_nothing() {
    let one = Minio::start();
    let other = Minio::start();
    assert_ne!(one.endpoint, other.endpoint);
    assert_ne!(one.secret_key, other.secret_key);
    assert_ne!(one.dir(), other.dir());
}

#[test]
fn the_beds_kubectl_is_the_pinned_version() {
    let kubectl = bed_bin("kubectl");
    // Like every test bed program, its directory is named by component and version.
    let home = std::fs::canonicalize(kubectl.parent().unwrap()).unwrap().join(std::fs::read_link(&kubectl).unwrap());
    let home = home.parent().unwrap().file_name().unwrap().to_str().unwrap();
    let pinned = home.strip_prefix("kubectl-").unwrap().trim_start_matches('v');

    let output = Command::new(kubectl).args(["version", "--client"]).output().unwrap();

    let stdout = String::from_utf8(output.stdout).unwrap();
    assert_eq!(stdout.lines().next(), Some(format!("Client Version: v{pinned}").as_str()));
}
