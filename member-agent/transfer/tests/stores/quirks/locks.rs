//! Syncs that keep locks and storage classes, where the two ends differ in them.

use std::sync::atomic::{AtomicU32, Ordering};

use fluvial_base::copies::archive::CLASS_OF_SOURCE;
use fluvial_base::copies::copy_options::CopyOptions;
use fluvial_base::copies::file_report::FileReason;
use fluvial_stores::access::location::Location;
use fluvial_transfer::copy::{CopyJob, CopyReport, copy};

use super::error;
use crate::support::proxy::{Act, Proxy};
use crate::support::*;

const HOLD: &str = "x-amz-object-lock-legal-hold: ON";

/// A server with the bucket `locked`, which has Object Lock.
fn with_locks() -> Minio {
    let minio = Minio::start();
    minio.request("PUT", "locked", &["x-amz-bucket-object-lock-enabled: true"], "");
    minio
}

/// Returns a sync job with `--keep-locks` from the prefix `source` to `copy`. `ports` are those of the source and
/// target.
fn keeping_locks(minio: &Minio, ports: [u16; 2], previous: Option<&CopyReport>) -> CopyJob {
    let end = |port, prefix| {
        let mut location = Location { uri: format!("s3://locked/{prefix}"), ..minio.location_at(port, "") };
        location.options.insert("storage_class".into(), CLASS_OF_SOURCE.into());
        location
    };
    let options = CopyOptions { keep_locks: true, ..CopyOptions::default() };
    CopyJob { options, ..mirror(&end(ports[0], "source"), &end(ports[1], "copy"), previous) }
}

fn retain(minio: &Minio, key: &str, (mode, year): (&str, u32)) {
    let fields = format!("<Mode>{mode}</Mode><RetainUntilDate>{year}-01-01T00:00:00Z</RetainUntilDate>");
    minio.request("PUT", &format!("locked/{key}?retention="), &[], &format!("<Retention>{fields}</Retention>"));
}

// Promise: sync/locks
#[tokio::test(flavor = "multi_thread")]
async fn retentions_in_different_modes_are_merged_and_never_weakened() {
    let minio = with_locks();
    let bench = Bench::new();
    let cases = [
        ("a", ("COMPLIANCE", 2090), ("GOVERNANCE", 2095)),
        ("b", ("GOVERNANCE", 2095), ("COMPLIANCE", 2090)),
        ("c", ("COMPLIANCE", 2095), ("GOVERNANCE", 2090)),
    ];
    for (name, ..) in cases {
        minio.request("PUT", &format!("locked/source/{name}"), &[], name);
    }
    let mut report = copy(keeping_locks(&minio, [minio.port; 2], None), bench.context()).await.unwrap();
    for (name, at_source, at_target) in cases {
        retain(&minio, &format!("source/{name}"), at_source);
        retain(&minio, &format!("copy/{name}"), at_target);
    }
    for locked in [3, 0] {
        report = copy(keeping_locks(&minio, [minio.port; 2], Some(&report)), bench.context()).await.unwrap();
        assert_eq!((report.changes.locked, report.files.failed), (locked, 0), "{}", report.files.line());
        assert_eq!(report.files.count(FileReason::MetadataDropped), 2, "two copies are locked more than their sources");
    }
    for (name, ..) in cases {
        let shown = minio.request("HEAD", &format!("locked/copy/{name}"), &[], "");
        assert!(shown.contains("mode: compliance") && shown.contains("until-date: 2095-01-01"), "{name}: {shown}");
    }
}

// With `--keep-locks`, a pass reports each object whose copy is locked more than its source, as after a hold was
// released there. Old versions are not copied, so it lists each locked one as left out, under the name
// `KEY?versionId=ID`.
#[tokio::test(flavor = "multi_thread")]
async fn a_released_hold_and_a_held_version_behind_a_delete_marker_are_reported() {
    let minio = with_locks();
    let bench = Bench::new();
    minio.request("PUT", "locked/source/released", &[HOLD], "1");
    minio.request("PUT", "locked/source/deleted", &[HOLD], "2");
    minio.request("DELETE", "locked/source/deleted", &[], "");
    minio.request("PUT", "locked/source/overwritten", &[], "not locked");
    minio.request("PUT", "locked/source/overwritten", &[], "3");
    let job = |previous| keeping_locks(&minio, [minio.port; 2], previous);
    let plan = copy(CopyJob { dry_run: true, ..job(None) }, bench.context()).await.unwrap();
    let first = copy(job(None), bench.context()).await.unwrap();
    for report in [&plan, &first] {
        assert_eq!((report.files.left_out, report.files.count(FileReason::MetadataDropped)), (1, 0));
        let line = report.files.line();
        assert!(line.contains("deleted?versionId=") && line.contains("legal hold"), "{line}");
    }

    let release = |key: &str| {
        minio.request("PUT", &format!("locked/{key}?legal-hold="), &[], "<LegalHold><Status>OFF</Status></LegalHold>")
    };
    release("source/released");
    let second = copy(job(Some(&first)), bench.context()).await.unwrap();
    assert_eq!((second.files.left_out, second.files.count(FileReason::MetadataDropped)), (1, 1));
    assert!(minio.request("HEAD", "locked/copy/released", &[], "").contains("legal-hold: on"));

    release("copy/released");
    let third = copy(job(Some(&second)), bench.context()).await.unwrap();
    assert_eq!(third.files.count(FileReason::MetadataDropped), 0);
}

// With `--keep-locks`, each object is written in the storage class that it has at the source. If the target refuses
// that class, the object gets the default class and is reported, and a dry run reports the class. Without the option, a
// dry run says that locks and classes are not copied.
#[tokio::test(flavor = "multi_thread")]
async fn an_object_in_a_class_that_the_target_lacks_is_copied_and_reported() {
    let minio = with_locks();
    let reduced = "x-amz-storage-class: REDUCED_REDUNDANCY";
    minio.request("PUT", "locked/source/cold", &[reduced, HOLD, "x-amz-tagging: team=ml"], "1");
    minio.request("PUT", "locked/source/plain", &[], "2");
    // The proxy makes the source object appear to have the storage class `STANDARD_IA`, which MinIO does not support.
    let source = Proxy::start(minio.port, |asked| {
        if asked.target.contains("list-type") && asked.target.ends_with("prefix=source%2F") {
            let object = |name: &str, data: &str, class: &str| {
                let etag = hex::encode(<md5::Md5 as md5::Digest>::digest(data));
                let fields = format!("<ETag>{etag}</ETag><Size>1</Size><StorageClass>{class}</StorageClass>");
                format!("<Contents><Key>source/{name}</Key>{fields}</Contents>")
            };
            let objects = object("cold", "1", "STANDARD_IA") + &object("plain", "2", "STANDARD");
            return Act::Reply(200, format!("<ListBucketResult>{objects}</ListBucketResult>"));
        }
        Act::EditAnswer(Box::new(|line| Some(line.replace("REDUCED_REDUNDANCY", "STANDARD_IA"))))
    });
    let bench = Bench::new();
    let job = keeping_locks(&minio, [source.port, minio.port], None);
    let plan = copy(CopyJob { dry_run: true, ..job.clone() }, bench.context()).await.unwrap();
    assert!(!minio.request("GET", "locked?versions=", &[], "").contains("copy/"), "the plan has stored something");
    let report = copy(job, bench.context()).await.unwrap();
    assert_eq!((report.changes.added, report.changes.locked, report.files.failed), (2, 1, 0));
    assert_eq!([plan, report].map(|report| report.files.count(FileReason::MetadataDropped)), [1, 1]);
    assert!(minio.request("GET", "locked/copy/cold?tagging=", &[], "").contains("<key>team</key>"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_class_that_an_option_names_ends_the_pass_with_advice() {
    let minio = Minio::start();
    minio.put("source/a", b"1").await;
    let mut target = minio.location("copy");
    target.options.insert("storage_class".into(), "STANDARD_IA".into());
    let refused = copy(mirror(&minio.location("source"), &target, None), Bench::new().context()).await.unwrap_err();
    assert!(refused.to_string().contains("leave out --storage-class"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_throttled_request_for_locks_is_retried_for_longer() {
    let minio = with_locks();
    minio.request("PUT", "locked/source/a", &[HOLD], "1");
    let heads = AtomicU32::new(0);
    // Throttle six requests. That would use up the attempts for any other failure, but throttling gets more.
    let source = Proxy::start(minio.port, move |asked| {
        let is_throttled =
            asked.method == "HEAD" && asked.target.ends_with("/a") && heads.fetch_add(1, Ordering::Relaxed) < 6;
        if is_throttled { error(503, "") } else { Act::Pass }
    });
    let report = copy(keeping_locks(&minio, [source.port, minio.port], None), Bench::new().context()).await.unwrap();
    assert_eq!(report.changes.locked, 1);
}
