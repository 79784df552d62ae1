//! Syncs to a bucket that does not exist yet.

use std::fs;

use fluvial_tests::federation::Up;
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::steps::s3_options;

use super::run;

#[test]
fn a_missing_bucket_is_created_only_on_request() {
    let minio = Minio::start();
    let up = Up::start(1, &["a"]);
    let (folder, keys) = (up.folder().join("photos"), s3_options(&minio).join(" "));
    fs::create_dir(&folder).unwrap();
    fs::write(folder.join("cat"), "meow").unwrap();
    let sync = format!("sync {} --to s3://fresh/photos {keys}", folder.display());
    run(&up.api, &sync, 1, "--create-bucket");
    // Commands that lack the flag do not name it.
    for line in [format!("{sync} --dry-run"), sync.replacen("sync", "cutover", 1)] {
        let said = run(&up.api, &line, 1, "if the name is right, create the bucket");
        assert!(!said.contains("--create-bucket"), "{said}");
    }
    // A mistake in the source creates nothing either.
    run(&up.api, &format!("sync s3://absent/photos --to s3://fresh/photos {keys} --create-bucket"), 1, "absent");
    run(&up.api, &sync, 1, "--create-bucket");

    run(&up.api, &format!("{sync} --create-bucket"), 0, "");
    assert_eq!(minio.get_object("fresh", "photos/cat"), b"meow");
    run(&up.api, &format!("{sync} --create-bucket"), 0, "up to date");
}
