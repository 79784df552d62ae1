//! Interrupting copies in various ways, and resuming them.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::access::location::Location;
use fluvial_stores::error::TransferError;
use fluvial_stores::open::OpenMount;
use fluvial_transfer::copy::{CopyReport, Progress, copy, copy_between, discard};
use fluvial_transfer::records::journal::Journal;

use crate::support::hooked::Hooked;
use crate::support::proxy::{Act, Proxy};
use crate::support::*;

/// Creates the source tree of these tests: about 200 files, among them large ones that are copied in several parts.
fn make_source(bench: &Bench) -> Location {
    let root = bench.path("source");
    make_tree(&root);
    write(&root, "large/third", &bytes(3, 9 << 20), 0o644, 7);
    for number in 0..160 {
        write(&root, &format!("more/{number}"), &bytes(number, 3000), 0o644, number);
    }
    local(&root)
}

/// Counts the files and symlinks in the source directory.
fn files(bench: &Bench) -> u64 {
    describe(&bench.path("source")).values().filter(|text| *text != "directory").count() as u64
}

#[tokio::test(flavor = "multi_thread")]
async fn local_copy_survives_thirty_interruptions() {
    let bench = Bench::new();
    let source = make_source(&bench);
    let job = job("1", source, local(&bench.path("target")));
    let (report, dropped) = interrupted(&bench, &job, 40).await;
    assert!(dropped >= 3, "only {dropped} runs were dropped");
    assert_same(&bench.path("source"), &bench.path("target"));
    assert!(!bench.path("target.partial").exists());
    assert_eq!(report.totals.files, files(&bench));
}

#[tokio::test(flavor = "multi_thread")]
async fn s3_copy_survives_thirty_interruptions() {
    let minio = Minio::start();
    let bench = Bench::new();
    let source = make_source(&bench);
    let job = job("1", source, minio.location("x"));
    let (report, dropped) = interrupted(&bench, &job, 80).await;
    assert!(dropped >= 3, "only {dropped} runs were dropped");
    assert_eq!(report.totals.files, files(&bench));
    copy(crate::support::job("2", minio.location("x"), local(&bench.path("back"))), bench.context()).await.unwrap();
    assert_same(&bench.path("source"), &bench.path("back"));
}

// Local copies and copies from or to file servers use 16 streams.
// Promise: migrations/resume
#[tokio::test(flavor = "multi_thread")]
async fn resume_copies_only_the_remainder() {
    for to_s3 in [false, true] {
        let minio = to_s3.then(Minio::start);
        let bench = Bench::new();
        let source = make_source(&bench);
        let target = minio.as_ref().map_or_else(|| local(&bench.path("target")), |minio| minio.location("x"));
        let job = job("1", source, target);
        let part = if to_s3 { 8 << 20 } else { 1 << 20 };
        let ctx = bench.context();
        let mut progress = ctx.progress.subscribe();
        let calls = fluvial_runtime::PendingCalls::default();
        let run = tokio::spawn(calls.track(copy(job.clone(), ctx.clone())));
        progress.wait_for(|progress| progress.bytes_done > 12 << 20).await.unwrap();
        run.abort();
        let _ = run.await;
        assert!(calls.wait(Duration::from_secs(60)).await);
        let done = progress.borrow().bytes_done;
        let report = copy(job.clone(), bench.context()).await.unwrap();
        // The most that can be in flight, and so be copied twice: one part and eight small files for each stream.
        let in_flight = job.streams as u64 * (part + 8 * 4096);
        assert!(
            report.bytes_copied <= report.totals.bytes - done + in_flight,
            "s3 {to_s3}: {} copied again after {done} of {}",
            report.bytes_copied,
            report.totals.bytes
        );
        assert_eq!(report.bytes_copied + report.bytes_reused, report.totals.bytes);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_resumes_after_five_process_kills() {
    let minio = Minio::start();
    let bench = Bench::new();
    make_source(&bench);
    let example = example("copy");
    for (name, target) in [("s3", minio.location("x").uri), ("local", local(&bench.path("target")).uri)] {
        let start = |halt_at: Option<u64>| {
            Command::new(&example)
                .args([name, &local(&bench.path("source")).uri, &target])
                .arg(bench.path("state"))
                .arg((1 << 20).to_string())
                .args(halt_at.map(|bytes| bytes.to_string()))
                .env("AWS_ENDPOINT_URL", format!("http://127.0.0.1:{}", minio.port))
                .env("AWS_ACCESS_KEY_ID", "tester")
                .env("AWS_SECRET_ACCESS_KEY", "tester-secret")
                .stdout(Stdio::piped())
                .spawn()
                .unwrap()
        };
        for halt_at in [1, 2 << 20, 6 << 20, 11 << 20, 16 << 20] {
            let mut child = start(Some(halt_at));
            let line = BufReader::new(child.stdout.take().unwrap()).lines().next().unwrap().unwrap();
            child.kill().unwrap();
            child.wait().unwrap();
            let progress: Progress = serde_json::from_str(&line).unwrap();
            assert!(progress.bytes_done >= halt_at, "{name}: the copy was not killed midway: {line}");
            // A partial tree is never visible.
            if name == "local" {
                assert!(!bench.path("target").exists() && bench.path("target.partial").exists());
            }
        }
        let output = start(None).wait_with_output().unwrap();
        assert!(output.status.success());
        let report: CopyReport = serde_json::from_slice(&output.stdout).unwrap();
        assert_eq!(report.totals.files, files(&bench));
    }
    assert_same(&bench.path("source"), &bench.path("target"));
    copy(job("back", minio.location("x"), local(&bench.path("back"))), bench.context()).await.unwrap();
    assert_same(&bench.path("source"), &bench.path("back"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cancelled_copy_does_not_wait_for_its_source_and_is_discarded_without_a_trace() {
    let minio = Minio::start();
    for to_s3 in [false, true] {
        let bench = Bench::new();
        let source = make_source(&bench);
        let target = if to_s3 { minio.location("x") } else { local(&bench.path("target")) };
        let ctx = bench.context();
        let mut progress = ctx.progress.subscribe();
        // The source stops answering midway, so nothing but the cancellation can end the copy.
        let is_midway = |progress: &Progress| progress.bytes_done > 6 << 20;
        let seen = progress.clone();
        let hangs = Box::new(move || is_midway(&seen.borrow()));
        let backend = Arc::new(Hooked { hangs, ..Hooked::new(source.open().unwrap(), |_| true) });
        let first = job("1", source.clone(), target.clone());
        let sources = vec![OpenMount { path: RelativePath::root(), backend }];
        let mut run = tokio::spawn(copy_between(first.clone(), ctx.clone(), sources, first.open_target().unwrap()));
        tokio::select! {
            reached = progress.wait_for(is_midway) => drop(reached.unwrap()),
            ended = &mut run => panic!("the copy ended before it was cancelled: {ended:?}"),
        }
        ctx.cancel.cancel();
        let stopped = tokio::time::timeout(Duration::from_secs(60), run).await.unwrap().unwrap();
        assert!(matches!(stopped, Err(TransferError::Cancelled { .. })), "{stopped:?}");
        let journal: Journal = bench.journal();
        discard("1", &permit(&target).await, &journal).await.unwrap();
        discard("1", &permit(&target).await, &journal).await.unwrap();
        assert!(!bench.path("target").exists() && !bench.path("target.partial").exists());
        assert_eq!(fs::read_dir(minio.data.path().join(BUCKET)).unwrap().count(), 0);
        // Another job may now use the target.
        copy(job("2", source, target), bench.context()).await.unwrap();
        if to_s3 {
            fluvial_transfer::remove::remove_tree(&permit(&minio.location("x")).await).await.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_writes_do_not_appear_after_discard() {
    let minio = Minio::start();
    let bench = Bench::new();
    let source = make_source(&bench);
    // The body is fully sent by now, so the object appears even if the sender stops waiting.
    let proxy = Proxy::start(minio.port, |asked| {
        if asked.method == "PUT" {
            std::thread::sleep(Duration::from_millis(300));
        }
        Act::Pass
    });
    let target = minio.location_at(proxy.port, "x");
    let ctx = bench.context();
    let mut progress = ctx.progress.subscribe();
    let run = tokio::spawn(copy(job("1", source, target.clone()), ctx.clone()));
    progress.wait_for(|progress| progress.files_done > 20).await.unwrap();
    ctx.cancel.cancel();
    let stopped = run.await.unwrap();
    assert!(matches!(stopped, Err(TransferError::Cancelled { .. })), "{stopped:?}");
    discard("1", &permit(&target).await, &bench.journal()).await.unwrap();
    proxy.settled();
    assert_eq!(fs::read_dir(minio.data.path().join(BUCKET)).unwrap().count(), 0);
}
