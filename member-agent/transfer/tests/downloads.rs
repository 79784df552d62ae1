//! Large files that are streamed from a bucket into a directory.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use fluvial_transfer::copy::{CopyJob, CopyReport, copy};

use crate::support::proxy::{Act, Proxy};
use crate::support::*;

const KIB: usize = 1 << 10;
const PART: usize = 2048 * KIB;

/// Puts a file into the bucket's prefix `tree`, and into the directory `source`.
async fn upload(minio: &Minio, bench: &Bench, data: &[u8]) -> CopyReport {
    write(&bench.path("source"), "large", data, 0o640, 1);
    copy(job("up", local(&bench.path("source")), minio.location("tree")), bench.context()).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broken_download_continues_after_its_last_whole_chunk() {
    let minio = Minio::start();
    let bench = Bench::new();
    let size = 2 * PART + 1100 * KIB + 1;
    let uploaded = upload(&minio, &bench, &bytes(1, size)).await;
    let starts = Arc::new(Mutex::new(Vec::new()));
    let seen = starts.clone();
    let proxy = Proxy::start(minio.port, move |asked| {
        let Some(range) = asked.value("range") else { return Act::Pass };
        let start: usize = range.split(['=', '-']).nth(1).unwrap().parse().unwrap();
        seen.lock().unwrap().push(start / KIB);
        if start.is_multiple_of(PART) { Act::Truncate(700 << 10) } else { Act::Pass }
    });
    let source = minio.location_at(proxy.port, "tree");
    let new_copy = job("down", source.clone(), local(&bench.path("new")));
    for (name, job) in [("new", new_copy), ("mirror", mirror(&source, &local(&bench.path("mirror")), None))] {
        let report = copy(CopyJob { part_size: PART as u64, ..job }, bench.context()).await.unwrap();
        assert_same(&bench.path("source"), &bench.path(name));
        assert_eq!((report.root, report.bytes_copied), (uploaded.root, size as u64));
        let mut starts = std::mem::take(&mut *starts.lock().unwrap());
        starts.sort_unstable();
        assert_eq!(starts, [0, 512, 2048, 2560, 4096, 4608]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_object_that_is_replaced_while_its_download_is_broken_is_not_mixed_with_its_successor() {
    let minio = Arc::new(Minio::start());
    let bench = Bench::new();
    upload(&minio, &bench, &bytes(1, 2 * PART)).await;
    let successor: &[u8] = bytes(2, 2 * PART).leak();
    // The proxy outlives the test, so it must not keep the server running.
    let store = Arc::downgrade(&minio);
    let runtime = tokio::runtime::Handle::current();
    let is_replaced = AtomicBool::new(false);
    let proxy = Proxy::start(minio.port, move |asked| match asked.value("range").as_deref() {
        Some("bytes=2097152-4194303") => Act::Truncate(700 << 10),
        Some("bytes=2621440-4194303") if !is_replaced.swap(true, Ordering::SeqCst) => {
            runtime.block_on(store.upgrade().unwrap().put("tree/large", successor));
            Act::Pass
        }
        _ => Act::Pass,
    });
    let job = job("down", minio.location_at(proxy.port, "tree"), local(&bench.path("target")));
    copy(CopyJob { part_size: PART as u64, streams: 1, ..job }, bench.context()).await.unwrap();
    assert!(fs::read(bench.path("target/large")).unwrap() == successor);
}

#[tokio::test(flavor = "multi_thread")]
async fn zeros_become_holes() {
    let minio = Minio::start();
    let bench = Bench::new();
    let uploaded = upload(&minio, &bench, &[bytes(1, 5000), vec![0; 2 * PART], bytes(2, 3)].concat()).await;
    let report =
        copy(job("down", minio.location("tree"), local(&bench.path("target"))), bench.context()).await.unwrap();
    assert_eq!(report.root, uploaded.root);
    assert_same(&bench.path("source"), &bench.path("target"));
    assert!(fs::metadata(bench.path("target/large")).unwrap().blocks() * 512 < PART as u64 / 2);
}
