//! Uploads that set headers.

use std::fs;

use fluvial_tests::federation::Up;
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::steps::s3_options;

use super::run;

const NAMES: [&str; 3] = ["cache-control", "x-amz-meta-team", "content-type"];

// The repeat updates the objects inside the store. A cutover keeps the headers of the last sync. Nothing is compressed
// for `Content-Encoding`.
#[test]
fn headers_reach_every_object_and_a_repeat_changes_them() {
    let minio = Minio::start();
    let up = Up::start(1, &["a"]);
    let (folder, keys) = (up.folder().join("site"), s3_options(&minio).join(" "));
    minio.create_bucket("web");
    fs::create_dir(&folder).unwrap();
    fs::write(folder.join("index.html"), "hello").unwrap();
    fs::write(folder.join("large.html"), vec![b'x'; 40 << 20]).unwrap();
    let source = folder.display();
    let sync = format!("sync {source} --to s3://web/site {keys}");
    let with_age = |age: u32| {
        format!(
            "{sync} --header Cache-Control:max-age={age} --header x-amz-meta-team:web --header x-amz-tagging:use=site"
        )
    };
    let expect = |names: &[&str], cache: &str| {
        for name in names {
            assert_eq!(minio.headers(&format!("web/site/{name}"), NAMES), [cache, "web", "text/html"], "{name}");
            assert!(minio.tags("web", &format!("site/{name}")).contains("<Value>site</Value>"), "{name}");
        }
    };
    run(&up.api, &with_age(60), 0, "");
    expect(&["index.html", "large.html"], "max-age=60");
    run(&up.api, &with_age(60), 0, "2 unchanged");
    run(&up.api, &with_age(5), 0, "2 changed");
    expect(&["index.html", "large.html"], "max-age=5");

    // A file that was written without the headers gets them from the next sync that has them.
    fs::write(folder.join("late.html"), "late").unwrap();
    run(&up.api, &sync, 0, "2 unchanged");
    expect(&["index.html", "large.html"], "max-age=5");
    run(&up.api, &with_age(5), 0, "1 changed");
    expect(&["index.html", "large.html", "late.html"], "max-age=5");
    run(&up.api, &format!("verify {source} s3://web/site {keys}"), 0, "");

    run(&up.api, &format!("{sync} --header x-amz-meta-mtime:1"), 1, "cannot keep these headers");
    let disk = up.folder().join("disk");
    run(
        &up.api,
        &format!("sync {source} --to {} --header Cache-Control:no-cache", disk.display()),
        1,
        "keeps no headers",
    );
}

#[test]
fn headers_override_only_their_own_part_of_a_source_object() {
    let minio = Minio::start();
    let up = Up::start(1, &["a"]);
    let keys = s3_options(&minio).join(" ");
    minio.create_bucket("old");
    minio.create_bucket("new");
    let own = [("content-type", "video/mp4"), ("cache-control", "max-age=9"), ("x-amz-meta-team", "video")];
    minio.put_with("old/d/clip", &own, b"frames");
    let sync = format!("sync s3://old/d --to s3://new/d {keys}");
    run(&up.api, &sync, 0, "");
    run(&up.api, &format!("{sync} --header Cache-Control:no-store"), 0, "1 changed");
    assert_eq!(minio.headers("new/d/clip", NAMES), ["no-store", "video", "video/mp4"]);
    assert_eq!(minio.headers("old/d/clip", NAMES), ["max-age=9", "video", "video/mp4"]);

    // A cutover keeps the headers although it compares all metadata, and sets them on what it still copies.
    minio.put_with("old/d/late", &own, b"frames");
    run(&up.api, &format!("cutover s3://old/d --to s3://new/d {keys} --read-source"), 0, "switched");
    for name in ["new/d/clip", "new/d/late"] {
        assert_eq!(minio.headers(name, NAMES), ["no-store", "video", "video/mp4"], "{name}");
    }
}
