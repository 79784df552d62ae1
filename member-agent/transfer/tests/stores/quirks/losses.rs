//! Tests that data which a store would silently drop, or silently bill for, is reported or refused beforehand.

use fluvial_base::copies::file_report::FileReason;
use fluvial_base::copies::storage_check::Outcome;
use fluvial_stores::access::location::Location;
use fluvial_stores::backend::Attributes;
use fluvial_transfer::copy::{CopyJob, copy};

use super::error;
use crate::contract::{file, path};
use crate::support::proxy::{Act, Proxy};
use crate::support::*;

/// Starts a proxy that edits responses about objects: it adds the headers `added`, or drops those that start with
/// `removed`.
fn editing(minio: &Minio, added: &'static str, removed: &'static [&'static str]) -> Proxy {
    Proxy::start(minio.port, move |asked| match asked.object() {
        false => Act::Pass,
        true => Act::EditAnswer(Box::new(move |line| match line.to_ascii_lowercase() {
            name if removed.iter().any(|prefix| name.starts_with(prefix)) => None,
            name if name.starts_with("etag:") && !added.is_empty() => Some(format!("{line}\r\n{added}")),
            _ => Some(line.to_owned()),
        })),
    })
}

async fn dropped(source: &Location, target: &Location) -> u64 {
    let report = copy(mirror(source, target, None), Bench::new().context()).await.unwrap();
    assert!(report.is_complete(), "{report:?}");
    report.files.count(FileReason::MetadataDropped)
}

#[tokio::test(flavor = "multi_thread")]
async fn headers_and_times_that_are_not_copied_are_reported() {
    let minio = Minio::start();
    minio.put("source/a", b"1").await;
    for (number, (header, expected)) in [
        ("x-amz-meta-mtime: 1700000000.5", 0),
        ("x-amz-meta-mtime: 2026-01-01T00:00:00Z", 1),
        ("x-amz-meta-mtime: 1700000000000", 1),
        ("x-amz-website-redirect-location: /b", 1),
        ("expires: Thu, 01 Jan 2037 00:00:00 GMT", 1),
    ]
    .into_iter()
    .enumerate()
    {
        let source = minio.location_at(editing(&minio, header, &[]).port, "source");
        assert_eq!(dropped(&source, &minio.location(&format!("copy-{number}"))).await, expected, "{header}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_that_accepts_tags_and_keeps_none_is_found_out() {
    let minio = Minio::start();
    let tags = [("team".to_owned(), "ml".to_owned())].into();
    let source = minio.location("source");
    let tagged = Attributes { tags, ..Attributes::default() };
    for name in ["a", "b"] {
        source.open_in_place().unwrap().put(&path(name), &file(1), &tagged, "1".into()).await.unwrap();
    }
    assert_eq!(dropped(&source, &minio.location("keeps")).await, 0);

    let without_tags = Proxy::start(minio.port, |asked| {
        if asked.target.contains("tagging") { error(501, "NotImplemented") } else { Act::Pass }
    });
    let target = minio.location_at(without_tags.port, "drops");
    assert_eq!(dropped(&source, &target).await, 2);
    let checked = fluvial_transfer::inspect::check::check(&target).await.unwrap();
    let outcomes: Vec<_> =
        checked.calls.iter().filter(|call| call.name.ends_with("-tags")).map(|call| call.outcome).collect();
    assert_eq!(outcomes, [Outcome::Unsupported; 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_archive_that_would_have_to_be_read_back_gets_no_file() {
    let minio = Minio::start();
    let bench = Bench::new();
    write(&bench.path("source"), "a", b"1", 0o644, 1);
    let without_checksums = editing(&minio, "", &["x-amz-checksum"]);
    let mut target = minio.location_at(without_checksums.port, "cold");
    target.options.insert("storage_class".into(), "GLACIER".into());
    for dry_run in [true, false] {
        let job = CopyJob { dry_run, ..mirror(&local(&bench.path("source")), &target, None) };
        let refused = copy(job, bench.context()).await.unwrap_err().to_string();
        assert!(refused.contains("confirms no checksums"), "{refused}");
    }
    assert!(without_checksums.asked.lock().unwrap().iter().all(|line| !line.contains("cold/a")));
    let checked = fluvial_transfer::inspect::check::check(&target).await.unwrap();
    assert!(checked.calls.iter().any(|call| call.required && call.message.contains("GLACIER")), "{checked:?}");
}

// An archived Azure blob cannot be overwritten, so copying that file fails until somebody deletes the blob.
#[tokio::test(flavor = "multi_thread")]
async fn an_archived_blob_at_the_target_fails_only_its_file() {
    let minio = Minio::start();
    let bench = Bench::new();
    for name in ["archived", "other"] {
        write(&bench.path("source"), name, b"1", 0o644, 1);
    }
    let proxy = Proxy::start(minio.port, |asked| {
        if asked.method == "PUT" && asked.target.ends_with("/archived") {
            error(409, "BlobArchived")
        } else {
            Act::Pass
        }
    });
    let job = mirror(&local(&bench.path("source")), &minio.location_at(proxy.port, "copy"), None);
    let report = copy(job, bench.context()).await.unwrap();
    assert_eq!((report.changes.added, report.files.failed), (1, 1));
    assert!(report.files.line().contains("delete it at the target"), "{report:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plan_counts_the_bytes_with_a_retrieval_fee() {
    let minio = Minio::start();
    let bench = Bench::new();
    let listing = Proxy::start(minio.port, |_| {
        let object = |class| {
            format!(
                "<Contents><Key>s/{class}</Key><ETag>1</ETag><Size>7</Size><StorageClass>{class}</StorageClass></Contents>"
            )
        };
        let objects = ["GLACIER_IR", "STANDARD"].map(object).concat();
        Act::Reply(200, format!("<ListBucketResult>{objects}<IsTruncated>false</IsTruncated></ListBucketResult>"))
    });
    let job =
        CopyJob { dry_run: true, ..mirror(&minio.location_at(listing.port, "s"), &local(&bench.path("copy")), None) };
    assert_eq!(copy(job, bench.context()).await.unwrap().traffic.unwrap().retrieved, [7]);
}
