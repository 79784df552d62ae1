//! Server-side copies.

use std::sync::{Arc, Mutex};

use fluvial_transfer::{CopyJob, CopyReport, Verify, copy};

use crate::support::proxy::{Act, ProxiedRequest, Proxy};
use crate::support::*;

/// The requests observed while copying a home to another prefix of its store.
struct Seen {
    report: CopyReport,
    gets: usize,
    copies: usize,
}

/// Creates a home in a store, copies it to another prefix through a proxy that applies `rule`, and verifies the result.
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
    let (from, to) = (minio.location_at(proxy.port, "home"), minio.location_at(proxy.port, "other"));
    let inside = CopyJob { source_root: rooted.then_some(home.root), verify, ..job("2", from, to) };
    let report = copy(inside, bench.context()).await.unwrap();
    assert_eq!((report.root, report.totals), (home.root, home.totals));
    let gets = proxy.count("GET");
    copy(job("3", minio.location("other"), local(&bench.path("back"))), bench.context()).await.unwrap();
    assert_same(&bench.path("source"), &bench.path("back"));
    for prefix in ["home", "other"] {
        fluvial_transfer::remove_tree(&permit(&minio.location(prefix)).await).await.unwrap();
    }
    let copies = *copies.lock().unwrap();
    Seen { report, gets, copies }
}

/// The tree's file and symlink counts. Symlinks are always read.
const FILES: usize = 54;

#[tokio::test(flavor = "multi_thread")]
async fn copy_within_one_store_is_server_side() {
    let minio = Minio::start();
    let seen = copied(&minio, true, Verify::Checksum, |_| Act::Pass).await;
    assert_eq!((seen.gets, seen.copies), (0, FILES));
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
