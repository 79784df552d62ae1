//! Server-side copies.

use std::sync::{Arc, Mutex};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use fluvial_base::copies::copy_options::CopyOptions;
use fluvial_stores::access::location::Location;
use fluvial_transfer::copy::{CopyJob, CopyReport, Mode, Verify, copy};

use crate::support::proxy::{Act, ProxiedRequest, Proxy};
use crate::support::*;

/// The requests that a proxy observed during a copy from one prefix of a store to another.
struct Seen {
    report: CopyReport,
    gets: usize,
    copies: usize,
}

/// Puts the test tree in a store, copies it to another prefix through a proxy that applies `rule`, and verifies the
/// result.
async fn copied(
    minio: &Minio,
    rooted: bool,
    verify: Verify,
    rule: impl Fn(&ProxiedRequest) -> Act + Send + Sync + 'static,
) -> Seen {
    let bench = Bench::new();
    make_tree(&bench.path("source"));
    let home = copy(job("1", local(&bench.path("source")), minio.location("home")), bench.context()).await.unwrap();
    let copies = Arc::new(Mutex::new(0));
    let count = copies.clone();
    let proxy = Proxy::start(minio.port, move |asked| {
        *count.lock().unwrap() += usize::from(asked.has("x-amz-copy-source"));
        rule(asked)
    });
    let from = minio.location_at(proxy.port, "home");
    let to = minio.location_at(proxy.port, "other");
    let inside = CopyJob { source_root: rooted.then_some(home.root), verify, ..job("2", from, to) };
    let report = copy(inside, bench.context()).await.unwrap();
    assert_eq!((report.root, report.totals), (home.root, home.totals));
    let gets = proxy.count("GET");
    copy(job("3", minio.location("other"), local(&bench.path("back"))), bench.context()).await.unwrap();
    assert_same(&bench.path("source"), &bench.path("back"));
    for prefix in ["home", "other"] {
        fluvial_transfer::remove::remove_tree(&permit(&minio.location(prefix)).await).await.unwrap();
    }
    let copies = *copies.lock().unwrap();
    Seen { report, gets, copies }
}

/// The number of regular files in the test tree.
const FILES: usize = 54;

#[tokio::test(flavor = "multi_thread")]
async fn copy_within_one_store_is_server_side() {
    let minio = Minio::start();
    let seen = copied(&minio, true, Verify::Checksum, |_| Act::Pass).await;
    // Only the tags of the two links are read.
    assert_eq!((seen.gets, seen.copies), (2, FILES));
    assert_eq!(seen.report.bytes_server_side, seen.report.totals.bytes);
    // With `ReadBack`, everything is still read back.
    let seen = copied(&minio, true, Verify::ReadBack, |_| Act::Pass).await;
    assert!(seen.gets > FILES, "{}", seen.gets);
    assert_eq!(seen.copies, FILES);
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_falls_back_without_server_side_copy_or_checksums() {
    let minio = Minio::start();
    let seen = copied(&minio, true, Verify::Checksum, |asked| {
        if asked.has("x-amz-copy-source") { Act::Answer("501 Not Implemented".into()) } else { Act::Pass }
    })
    .await;
    assert_eq!(seen.report.bytes_server_side, 0);
    assert!(seen.copies < FILES, "{} were tried", seen.copies);
    let seen = copied(&minio, true, Verify::Checksum, |asked| {
        let quiet = asked.method == "HEAD";
        if !quiet {
            return Act::Pass;
        }
        Act::EditAnswer(Box::new(|line| {
            (!line.to_ascii_lowercase().starts_with("x-amz-checksum")).then(|| line.to_owned())
        }))
    })
    .await;
    assert_eq!(seen.report.bytes_server_side, seen.report.totals.bytes);
    assert!(seen.gets > FILES, "every copy is read back: {}", seen.gets);
}

#[tokio::test(flavor = "multi_thread")]
async fn files_without_digest_are_not_copied_server_side() {
    let minio = Minio::start();
    let seen = copied(&minio, false, Verify::Checksum, |_| Act::Pass).await;
    assert_eq!((seen.copies, seen.report.bytes_server_side), (0, 0));
}

fn server_side(source: &Location, target: &Location, previous: Option<&CopyReport>) -> CopyJob {
    let options = CopyOptions { server_side: true, ..CopyOptions::default() };
    CopyJob { options, ..mirror(source, target, previous) }
}

/// Uploads the folder `source` of a bench to the prefix of that name.
async fn upload(bench: &Bench, minio: &Minio) {
    let job = CopyJob { id: "upload".into(), ..mirror(&local(&bench.path("source")), &minio.location("source"), None) };
    copy(job, bench.context()).await.unwrap();
}

// On S3, the proof is an ETag that is an MD5, or a CRC-64/NVME, which objects under KMS or a customer's key need. GCS
// and OSS have a CRC of the object.
//
// The plan and the result show how many bytes take each route.
// Promise: sync/server-side
#[tokio::test(flavor = "multi_thread")]
async fn a_mirror_downloads_only_what_the_store_cannot_prove() {
    let minio = Minio::start();
    let bench = Bench::new();
    make_tree(&bench.path("source"));
    write(&bench.path("source"), "in parts", &bytes(1, 17 << 20), 0o600, 1);
    upload(&bench, &minio).await;
    for (prefix, hides_checksums) in [("proven", false), ("unproven", true)] {
        let proxy = Proxy::start(minio.port, move |asked| {
            if !hides_checksums || asked.method != "HEAD" {
                return Act::Pass;
            }
            // Answer as for objects that are encrypted with KMS and were uploaded without a checksum.
            Act::EditAnswer(Box::new(|line| match line.to_ascii_lowercase() {
                name if name.starts_with("x-amz-checksum") => None,
                name if name.starts_with("accept-ranges") => Some("x-amz-server-side-encryption: aws:kms".to_owned()),
                _ => Some(line.to_owned()),
            }))
        });
        let from = minio.location_at(proxy.port, "source");
        let to = minio.location_at(proxy.port, prefix);
        let report =
            copy(CopyJob { id: prefix.into(), ..server_side(&from, &to, None) }, bench.context()).await.unwrap();
        let inside = if hides_checksums { 0 } else { report.totals.bytes };
        assert_eq!((report.changes.server_side, report.lacks_digests), (inside, !hides_checksums));

        let check = CopyJob::new(format!("check {prefix}"), Vec::new(), to);
        let check = CopyJob { mode: Mode::Check, source_root: Some(report.root), verify: Verify::ReadBack, ..check };
        assert!(copy(CopyJob { reports_failures: true, ..check }, bench.context()).await.unwrap().is_complete());
        let back = format!("back from {prefix}");
        copy(job(&back, minio.location(prefix), local(&bench.path(&back))), bench.context()).await.unwrap();
        assert_same(&bench.path("source"), &bench.path(&back));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn renames_are_no_losses_and_a_rewrite_of_the_same_size_and_time_gets_a_digest() {
    let minio = Minio::start();
    let bench = Bench::new();
    let folder = bench.path("source");
    let from = minio.location("source");
    let to = minio.location("mirror");
    ["a", "b", "c"].into_iter().for_each(|name| write(&folder, name, name.as_bytes(), 0o644, 1));
    upload(&bench, &minio).await;
    let first = copy(server_side(&from, &to, None), bench.context()).await.unwrap();
    assert_eq!(Some(first.root), first.listed_root);

    ["a", "b"].into_iter().for_each(|name| std::fs::rename(folder.join(name), folder.join(name.repeat(2))).unwrap());
    upload(&bench, &minio).await;
    let renamed = copy(server_side(&from, &to, Some(&first)), bench.context()).await.unwrap();
    assert_eq!((renamed.changes.renamed, renamed.changes.removed, renamed.stopped_by), (2, 0, None));

    write(&folder, "c", b"C", 0o644, 1);
    upload(&bench, &minio).await;
    let rewritten = copy(server_side(&from, &to, Some(&renamed)), bench.context()).await.unwrap();
    assert!(rewritten.has_rewrites && rewritten.root != renamed.root && rewritten.listed_root == renamed.listed_root);

    let job = CopyJob { verify: Verify::ReadBack, ..server_side(&from, &to, Some(&rewritten)) };
    let read = copy(job, bench.context()).await.unwrap();
    assert!(!read.lacks_digests && !read.has_rewrites && read.changes.bytes == 0, "{read:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_crc_proves_a_copy_whose_parts_have_opaque_etags() {
    let minio = Minio::start();
    let bench = Bench::new();
    write(&bench.path("source"), "large", &bytes(1, 17 << 20), 0o600, 1);
    upload(&bench, &minio).await;
    // As on AWS with KMS, the ETag of a part is no MD5, and a copy has a CRC, which MinIO does not compute.
    let crc = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc64Nvme, &bytes(1, 17 << 20));
    let proxy = Proxy::start(minio.port, move |asked| {
        if asked.has("x-amz-copy-source-range") {
            return Act::Reply(200, format!("<CopyPartResult><ETag>{}</ETag></CopyPartResult>", "5".repeat(32)));
        }
        if !asked.has("x-amz-copy-source") {
            return Act::Pass;
        }
        let header = format!("x-amz-checksum-crc64nvme: {}", BASE64_STANDARD.encode(crc.to_be_bytes()));
        Act::EditAnswer(Box::new(move |line| {
            Some(if line.starts_with("HTTP/") { format!("{line}\r\n{header}") } else { line.to_owned() })
        }))
    });
    let job = server_side(&minio.location_at(proxy.port, "source"), &minio.location_at(proxy.port, "kms"), None);
    let report = copy(job, bench.context()).await.unwrap();
    assert_eq!(report.changes.server_side, 17 << 20);
    assert!(proxy.count("PUT /bucket/kms/large?") > 0, "no part was copied");
}
