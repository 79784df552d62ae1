//! One object that a store refuses or cannot serve fails alone, and an error that concerns all objects ends the pass.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use fluvial_base::copies::copy_options::CopyOptions;
use fluvial_base::copies::file_report::FileReason;
use fluvial_stores::access::location::{Access, Location};
use fluvial_stores::backend::Attributes;
use fluvial_stores::error::TransferError;
use fluvial_stores::open::probe;
use fluvial_transfer::copy::{CopyJob, CopyReport, copy};

use super::error;
use crate::contract::{file, path};
use crate::support::proxy::{Act, ProxiedRequest, Proxy};
use crate::support::*;

async fn put(location: &Location, name: &str, attributes: &Attributes, data: Vec<u8>) {
    let backend = location.open_in_place().unwrap();
    backend.put(&path(name), &file(data.len() as u64), attributes, data.into()).await.unwrap();
}

async fn sync(source: &Location, target: &Location) -> Result<CopyReport, TransferError> {
    copy(mirror(source, target, None), Bench::new().context()).await
}

fn changes_object(asked: &ProxiedRequest) -> bool {
    asked.object() && matches!(asked.method.as_str(), "PUT" | "POST" | "DELETE")
}

// If a store refuses to read, write or remove one object, the pass reports that object and copies the others. This
// holds for any cause, such as a lock, a storage class, an encoding or an error code that Fluvial does not know. After
// a refused object, the pass ends early only if the store also refuses a listing of the source or a new object at the
// target, or if the cause is the account, the clock or an option.
#[tokio::test(flavor = "multi_thread")]
async fn a_write_that_is_refused_with_any_code_fails_only_its_file() {
    let minio = Minio::start();
    let bench = Bench::new();
    write(&bench.path("source"), "bad-small", b"1", 0o644, 1);
    write(&bench.path("source"), "bad-large", &bytes(1, 9 << 20), 0o644, 1);
    write(&bench.path("source"), "good", b"2", 0o644, 1);
    for (status, code, expected) in [
        (409, "ObjectLockedByBucketPolicy", "legal hold"),
        (409, "BlobImmutableDueToLegalHold", "legal hold"),
        (409, "BlobImmutableDueToPolicy", "legal hold"),
        (403, "RetentionPolicyNotMet", "legal hold"),
        (412, "LeaseIdMissing", "lease"),
        (400, "UnheardOf", "UnheardOf"),
        (403, "UnheardOf", "UnheardOf"),
        (405, "MethodNotAllowed", "read-only"),
        (409, "InvalidBlobType", "InvalidBlobType"),
        (501, "NotImplemented", "NotImplemented"),
    ] {
        // The upload in parts begins, but can be neither completed nor aborted.
        let proxy = Proxy::start(minio.port, move |asked| {
            let is_last_step = !asked.is_part() && !asked.target.ends_with("?uploads");
            let is_refused = changes_object(asked) && asked.target.contains("/bad-") && is_last_step;
            if is_refused { error(status, code) } else { Act::Pass }
        });
        let target = minio.location_at(proxy.port, &format!("{status}-{code}"));
        let report = sync(&local(&bench.path("source")), &target).await.unwrap();
        assert_eq!((report.changes.added, report.files.count(FileReason::Refused)), (1, 2), "{code}");
        assert!(report.files.line().contains(expected), "{}", report.files.line());
    }
}

// After a refused object, the pass ends early only if the store also refuses a listing of the source or a new object at
// the target, or if the cause is the account, the clock or an option.
#[tokio::test(flavor = "multi_thread")]
async fn a_target_that_refuses_every_write_ends_the_pass() {
    let minio = Minio::start();
    let bench = Bench::new();
    (0..200).for_each(|number| write(&bench.path("source"), &format!("file-{number}"), b"1", 0o644, 1));
    for (status, code) in [(400, "UnheardOf"), (403, "AllAccessDisabled"), (403, "AccessDenied")] {
        let proxy =
            Proxy::start(minio.port, move |asked| if changes_object(asked) { error(status, code) } else { Act::Pass });
        let refused = sync(&local(&bench.path("source")), &minio.location_at(proxy.port, "copy")).await.unwrap_err();
        assert!(refused.to_string().contains(code), "{refused}");
        assert!(proxy.count("PUT /bucket/copy/file-") < 100, "{code}");
    }
}

// Promise: sync/no-delete
#[tokio::test(flavor = "multi_thread")]
async fn a_bucket_that_only_takes_new_objects_gets_them_in_every_pass() {
    let denial = |message| format!(r#"{{"error":{{"message":"{message}","errors":[{{"reason":"forbidden"}}]}}}}"#);
    for (status, body, expected) in [
        (403, denial("It does not have storage.objects.delete access."), "only with the permission"),
        (403, denial("The object is under active Temporary hold."), "legal hold"),
        (403, denial("No."), "denied"),
        (409, "<Error><Code>BlobImmutableDueToLegalHold</Code></Error>".to_owned(), "legal hold"),
        (409, "<Error><Code>UnheardOf</Code></Error>".to_owned(), "UnheardOf"),
    ] {
        let gcs = gcs::Gcs::start();
        let contents = gcs.contents.clone();
        let proxy = Proxy::start(gcs.port, move |asked| {
            let target = recorded::decoded(&asked.target);
            let exists = contents.lock().unwrap().objects.keys().any(|key| target.ends_with(key));
            if changes_object(asked) && exists { Act::Reply(status, body.clone()) } else { Act::Pass }
        });
        let bench = Bench::new();
        let source = local(&bench.path("source"));
        let target = gcs.location_at(proxy.port, "copy");
        // Probe twice: the first probe object cannot be removed, so the second probe finds it still in the bucket.
        for _ in 0..2 {
            let refused = probe(&target, Access::Write).await.unwrap_err().to_string();
            assert!(refused.starts_with("remove "), "{refused}");
        }
        write(&bench.path("source"), "changed", b"old", 0o644, 1);
        let first = copy(mirror(&source, &target, None), bench.context()).await.unwrap();
        write(&bench.path("source"), "changed", b"newer", 0o644, 2);
        write(&bench.path("source"), "new", b"new", 0o644, 2);
        let second = copy(mirror(&source, &target, Some(&first)), bench.context()).await.unwrap();
        assert_eq!((second.changes.added, second.files.failed), (1, 1));
        assert!(second.files.line().contains(expected), "{}", second.files.line());
    }
}

// If a store refuses to read, write or remove one object, the pass reports that object and copies the others.
#[tokio::test(flavor = "multi_thread")]
async fn a_read_that_fails_for_one_object_fails_only_its_file() {
    let minio = Minio::start();
    minio.put("source/bad", b"1").await;
    minio.put("source/good", b"2").await;
    for (status, code) in [(403, "UnheardOf"), (501, "NotImplemented"), (500, "InternalError")] {
        let proxy =
            Proxy::start(
                minio.port,
                move |asked| {
                    if asked.target.ends_with("/bad") { error(status, code) } else { Act::Pass }
                },
            );
        let report = sync(&minio.location_at(proxy.port, "source"), &minio.location(code)).await.unwrap();
        assert_eq!((report.changes.added, report.files.count(FileReason::Unreadable)), (1, 1), "{code}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_that_stops_answering_ends_the_pass() {
    let minio = Minio::start();
    minio.put("source/a", b"1").await;
    minio.put("source/b", b"2").await;
    let is_disabled = Arc::new(AtomicBool::new(false));
    let disabled = Proxy::start(minio.port, move |asked| {
        is_disabled.fetch_or(asked.is_download(), Ordering::Relaxed);
        if is_disabled.load(Ordering::Relaxed) { error(403, "AllAccessDisabled") } else { Act::Pass }
    });
    let refused = sync(&minio.location_at(disabled.port, "source"), &minio.location("copy")).await.unwrap_err();
    assert!(refused.to_string().contains("AllAccessDisabled"), "{refused}");

    let failing =
        Proxy::start(minio.port, |asked| if asked.is_download() { error(500, "InternalError") } else { Act::Pass });
    let outage = sync(&minio.location_at(failing.port, "source"), &minio.location("copy")).await.unwrap_err();
    assert!(outage.is_transient(), "{outage}");
}

// If a store refuses to read, write or remove one object, the pass reports that object and copies the others.
//
// An object with `Content-Encoding: gzip` is copied compressed, and fails if the store insists on decompressing it. GCS
// does so if the content type is a compressed format too, unless `Cache-Control` has `no-transform`.
#[tokio::test(flavor = "multi_thread")]
async fn objects_that_gcs_decompresses_are_named_when_written_and_fail_alone_when_read() {
    let minio = Minio::start();
    let gcs = gcs::Gcs::start();
    let twice = Attributes {
        content_type: Some("application/gzip".into()),
        content_encoding: Some("gzip".into()),
        ..Attributes::default()
    };
    let protected = Attributes { cache_control: Some("no-transform".into()), ..twice.clone() };
    let source = minio.location("source");
    // The decompressed contents are longer than the first object, as long as the second, and shorter than the others.
    for size in [3, 8, 100, 3 << 20] {
        put(&source, &format!("twice-{size}"), &twice, bytes(1, size)).await;
    }
    put(&source, "protected", &protected, bytes(2, 3)).await;
    let in_gcs = gcs.location_at(gcs.port, "copy");
    let there = sync(&source, &in_gcs).await.unwrap();

    let bench = Bench::new();
    let back = sync(&in_gcs, &local(&bench.path("back"))).await.unwrap();
    assert_eq!((back.changes.added, back.files.count(FileReason::Unreadable)), (1, 4));
    assert!(back.files.line().contains("no-transform"), "{}", back.files.line());
    assert_eq!((there.changes.added, there.files.count(FileReason::MetadataDropped)), (5, 4));
}

#[tokio::test(flavor = "multi_thread")]
async fn tags_are_copied_from_a_store_that_counts_them_only_with_the_contents() {
    let minio = Minio::start();
    let tagged = Attributes { tags: [("team".to_owned(), "ml".to_owned())].into(), ..Attributes::default() };
    put(&minio.location("source"), "large", &tagged, bytes(1, 9 << 20)).await;
    let proxy = Proxy::start(minio.port, |asked| match asked.method.as_str() {
        "HEAD" => Act::EditAnswer(Box::new(|line| {
            (!line.to_ascii_lowercase().starts_with("x-amz-tagging")).then(|| line.to_owned())
        })),
        _ => Act::Pass,
    });
    for server_side in [false, true] {
        let target = minio.location_at(proxy.port, &format!("copy-{server_side}"));
        let options = CopyOptions { server_side, ..CopyOptions::default() };
        let job = CopyJob { options, ..mirror(&minio.location_at(proxy.port, "source"), &target, None) };
        assert!(copy(job, Bench::new().context()).await.unwrap().is_complete());
        let copied = minio.location(&format!("copy-{server_side}")).open().unwrap();
        assert_eq!(copied.attributes(&path("large")).await.unwrap().tags, tagged.tags);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_default_content_type_of_s3_is_kept() {
    let minio = Minio::start();
    minio.request("PUT", "bucket/source/a", &["content-type: binary/octet-stream"], "1");
    sync(&minio.location("source"), &minio.location("copy")).await.unwrap();
    assert!(minio.request("HEAD", "bucket/copy/a", &[], "").contains("content-type: binary/octet-stream"));
}

// For Cloudflare R2, Fluvial uses `auto` in place of an AWS region.
#[tokio::test(flavor = "multi_thread")]
async fn a_store_that_refuses_the_region_as_r2_does_is_asked_with_auto() {
    let minio = Minio::start();
    let r2 = Proxy::start(minio.port, |asked| {
        if asked.head.contains("/auto/s3/") { Act::Pass } else { error(400, "InvalidRegionName") }
    });
    let mut location = minio.location_at(r2.port, "x");
    location.options.insert("region".into(), "eu-west-1".into());
    probe(&location, Access::Write).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_endpoint_that_ends_with_the_bucket_is_not_taken_for_an_empty_prefix() {
    let minio = Minio::start();
    let azurite = azurite::Azurite::start();
    for (mut location, bucket) in [(minio.location("x"), BUCKET), (azurite.location("x"), azurite::CONTAINER)] {
        let server = location.options["endpoint"].clone();
        location.options.insert("endpoint".into(), format!("{server}/{bucket}"));
        let refused = fluvial_transfer::inspect::ends::target(&location).await.unwrap_err().to_string();
        assert!(refused.ends_with(&format!("includes the name of the bucket; use {server}")), "{refused}");
    }
}
