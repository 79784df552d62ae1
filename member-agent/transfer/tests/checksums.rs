//! Upload checksums: data is read back unless the store verifies them.

use std::sync::atomic::{AtomicUsize, Ordering};

use fluvial_stores::error::TransferError;
use fluvial_transfer::copy::{CopyReport, Verify, copy};

use crate::support::proxy::{Act, ProxiedRequest, Proxy};
use crate::support::*;

const SUM: &str = "x-amz-checksum-crc64nvme";

/// Copies a tree through a proxy that applies `rule`, then verifies it directly from the store. Returns the report and
/// the number of read-backs.
async fn copied(
    minio: &Minio,
    verify: Verify,
    rule: impl Fn(&ProxiedRequest) -> Act + Send + Sync + 'static,
) -> Result<(CopyReport, usize), TransferError> {
    let bench = Bench::new();
    make_tree(&bench.path("source"));
    let proxy = Proxy::start(minio.port, rule);
    let mut there = job("1", local(&bench.path("source")), minio.location_at(proxy.port, "tree"));
    there.verify = verify;
    let report = copy(there, bench.context()).await?;
    let reads = proxy.count("GET");
    assert_eq!(proxy.count("HEAD"), 0);
    copy(job("2", minio.location("tree"), local(&bench.path("back"))), bench.context()).await.unwrap();
    assert_same(&bench.path("source"), &bench.path("back"));
    Ok((report, reads))
}

/// The number of files in the test tree. `PARTS` is one more, because the largest file is uploaded in two parts.
const FILES: usize = 54;
const PARTS: usize = FILES - 1 + 2;
/// The number of symlinks in the test tree. Each is stored as an object that contains the link's target.
const LINKS: usize = 2;

fn leave_out(wanted: &'static str) -> Act {
    Act::EditAnswer(Box::new(move |line| (!line.to_ascii_lowercase().starts_with(wanted)).then(|| line.to_owned())))
}

// Fluvial relies on a store's check of uploads only if the store has rejected a deliberately wrong checksum. Otherwise,
// and with `--verify read-back`, the agent reads each file back.
#[tokio::test(flavor = "multi_thread")]
async fn verified_uploads_skip_read_back_unless_requested() {
    let minio = Minio::start();
    let (first, reads) = copied(&minio, Verify::Checksum, |_| Act::Pass).await.unwrap();
    assert_eq!(reads, 0);
    fluvial_transfer::remove::remove_tree(&permit(&minio.location("tree")).await).await.unwrap();
    let (second, reads) = copied(&minio, Verify::ReadBack, |_| Act::Pass).await.unwrap();
    assert_eq!(reads, PARTS + LINKS);
    assert_eq!((first.root, first.totals), (second.root, second.totals));
    assert_eq!(usize::try_from(first.totals.files).unwrap(), FILES + LINKS);
}

#[tokio::test(flavor = "multi_thread")]
async fn unconfirmed_uploads_are_read_back() {
    let minio = Minio::start();
    // Drop the header from every third response: confirmation is per object.
    let count = AtomicUsize::new(0);
    let (_, reads) = copied(&minio, Verify::Checksum, move |asked| {
        let third = asked.method == "PUT" && asked.has(SUM) && count.fetch_add(1, Ordering::Relaxed).is_multiple_of(3);
        if third { leave_out(SUM) } else { Act::Pass }
    })
    .await
    .unwrap();
    assert!((PARTS / 4..PARTS).contains(&reads), "{reads} reads");
}

// Fluvial relies on a store's check of uploads only if the store has rejected a deliberately wrong checksum.
#[tokio::test(flavor = "multi_thread")]
async fn store_that_only_echoes_checksums_is_detected() {
    let minio = Minio::start();
    let (_, reads) = copied(&minio, Verify::Checksum, |asked| match asked.value(SUM) {
        // Accept the deliberately wrong checksum of Fluvial's probe, like a store that echoes checksums without
        // verifying them.
        Some(sum) if asked.target.contains(".fluvial-probe-") => Act::Answer(format!("200 OK\r\n{SUM}: {sum}")),
        _ => Act::Pass,
    })
    .await
    .unwrap();
    assert_eq!(reads, PARTS + LINKS);
}

#[tokio::test(flavor = "multi_thread")]
async fn store_without_checksum_support_falls_back_to_read_back() {
    let minio = Minio::start();
    for status in ["501 Not Implemented", "400 Bad Request"] {
        let (_, reads) = copied(&minio, Verify::Checksum, move |asked| {
            let summed = asked.has(SUM) || asked.has("x-amz-checksum-algorithm");
            if summed { Act::Answer(status.to_owned()) } else { Act::Pass }
        })
        .await
        .unwrap();
        assert_eq!(reads, PARTS + LINKS, "{status}");
        fluvial_transfer::remove::remove_tree(&permit(&minio.location("tree")).await).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn corrupted_uploads_are_rejected_and_retried() {
    let minio = Minio::start();
    let damaged = std::sync::Arc::new(AtomicUsize::new(0));
    let count = damaged.clone();
    let (_, reads) = copied(&minio, Verify::Checksum, move |asked| {
        let body = asked.method == "PUT" && asked.value("content-length").is_some_and(|length| length != "0");
        // Corrupt every fifth upload. With that interval, the retry of a corrupted upload gets through intact.
        let hit = body && !asked.target.contains("probe") && count.fetch_add(1, Ordering::Relaxed).is_multiple_of(5);
        if hit { Act::DamageRequest } else { Act::Pass }
    })
    .await
    .unwrap();
    assert!(damaged.load(Ordering::Relaxed) > PARTS, "nothing was sent again");
    assert_eq!(reads, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn different_checksum_in_response_is_a_mismatch() {
    let minio = Minio::start();
    let refused = copied(&minio, Verify::Checksum, |asked| {
        if asked.method == "PUT" && asked.target.contains("plain.txt") {
            Act::EditAnswer(Box::new(|line| {
                let sum = line.to_ascii_lowercase().starts_with(SUM);
                Some(if sum { format!("{SUM}: AAAAAAAAAAE=") } else { line.to_owned() })
            }))
        } else {
            Act::Pass
        }
    })
    .await;
    let Err(TransferError::DigestMismatch { path, .. }) = refused else { panic!("{refused:?}") };
    assert_eq!(path, "plain.txt");
}

// What is compared by default, for each target:
// - S3: The CRC-64/NVME of each part and of the whole object.
// - Azure, GCS, OSS: The CRC of the whole object on GCS and OSS, and otherwise the MD5 of each request.
// - a directory on the agent's machine: The written bytes in the page cache, which must then reach the disk without an
//   error. `read-back` reads the disk.
// - any other target: The file as it is read back.
// Promise: migrations/verified-copy
#[tokio::test(flavor = "multi_thread")]
async fn corrupted_symlink_upload_is_detected() {
    let minio = Minio::start();
    // The store refuses the corrupted upload, and the link is sent again.
    let count = AtomicUsize::new(0);
    copied(&minio, Verify::Checksum, move |asked| {
        let first =
            asked.method == "PUT" && asked.target.contains("/link") && count.fetch_add(1, Ordering::Relaxed) == 0;
        if first { Act::DamageRequest } else { Act::Pass }
    })
    .await
    .unwrap();
    fluvial_transfer::remove::remove_tree(&permit(&minio.location("tree")).await).await.unwrap();
    // Without checksum support, the symlink is read back.
    let result = copied(&minio, Verify::Checksum, move |asked| {
        let summed = asked.has(SUM) || asked.has("x-amz-checksum-algorithm");
        if summed {
            Act::Answer("501 Not Implemented".to_owned())
        } else if asked.method == "GET" && asked.target.contains("/link") {
            Act::Reply(200, "../other.txt".to_owned())
        } else {
            Act::Pass
        }
    })
    .await;
    assert!(matches!(result, Err(TransferError::DigestMismatch { path, .. }) if path == "bin/link"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_back_finds_trailing_data() {
    let minio = Minio::start();
    let bench = Bench::new();
    write(&bench.path("source"), "file", b"1", 0o644, 1);
    let proxy = Proxy::start(minio.port, |asked| match asked.value("range").as_deref() {
        Some("bytes=0-1") => Act::Reply(206, "12".into()),
        _ => Act::Pass,
    });
    let mut there = job("1", local(&bench.path("source")), minio.location_at(proxy.port, "x"));
    there.verify = Verify::ReadBack;
    let copied = copy(there, bench.context()).await;
    assert!(matches!(copied, Err(TransferError::DigestMismatch { .. })), "{copied:?}");
}
