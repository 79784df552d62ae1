//! First passes that copy while they list. The system tests interrupt the listing of a large bucket.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use fluvial_base::file_report::FileReason;
use fluvial_base::manifest::RelativePath;
use fluvial_base::transfer::MirrorRules;
use fluvial_transfer::copy::{Mode, abandon_listings};
use fluvial_transfer::{CopyJob, Location, TransferError, copy};

use crate::support::proxy::{Act, Proxy};
use crate::support::*;

fn while_listing(source: &Location, target: &Location) -> CopyJob {
    CopyJob { copies_while_listing: true, ..mirror(source, target, None) }
}

/// Uploads a tree with links, empty and private directories, and a table to the prefix `source`.
async fn upload(bench: &Bench, minio: &Minio) {
    let source = bench.path("source");
    make_tree(&source);
    for path in ["private/secret", "table/_delta_log/00000000000000000000.json", "table/part-0.parquet"] {
        write(&source, path, b"{}", 0o644, 1);
    }
    fs::set_permissions(source.join("private"), fs::Permissions::from_mode(0o700)).unwrap();
    copy(mirror(&local(&source), &minio.location("source"), None), bench.context()).await.unwrap();
}

// Promise: sync/copy-while-listing
#[tokio::test(flavor = "multi_thread")]
async fn the_result_is_that_of_a_pass_that_lists_first() {
    let (minio, bench) = (Minio::start(), Bench::new());
    upload(&bench, &minio).await;
    let source = minio.location("source");
    let buckets = [minio.location("usual"), minio.location("early")];
    let folders = [local(&bench.path("usual")), local(&bench.path("early"))];
    for [other, target] in [buckets, folders] {
        let usual = copy(mirror(&source, &other, None), bench.context()).await.unwrap();
        let report = copy(while_listing(&source, &target), bench.context()).await.unwrap();
        assert_eq!((report.root, report.changes, &report.files), (usual.root, usual.changes, &usual.files));
    }
    assert_same(&bench.path("source"), &bench.path("early"));
}

// Promise: sync/copy-while-listing
#[tokio::test(flavor = "multi_thread")]
async fn files_are_written_before_the_whole_listing_and_commits_after_it() {
    let (minio, bench) = (Minio::start(), Bench::new());
    upload(&bench, &minio).await;
    let (sender, requests) = std::sync::mpsc::channel();
    let proxy = Proxy::start(minio.port, move |asked| {
        sender.send(format!("{} {}", asked.method, asked.target)).unwrap();
        Act::Pass
    });
    let job = while_listing(&minio.location_at(proxy.port, "source"), &minio.location_at(proxy.port, "copy"));
    assert!(copy(job, bench.context()).await.unwrap().is_complete());
    let requests: Vec<String> = requests.try_iter().collect();
    let written = |name: &str| requests.iter().position(|it| it.starts_with("PUT") && it.contains(name)).unwrap();
    let whole_listing = requests.iter().rposition(|it| it.ends_with("prefix=source%2F")).unwrap();
    assert!(written("part-0") < whole_listing && whole_listing < written("00.json"), "{requests:#?}");
}

// Promise: sync/resumed-listing
#[tokio::test(flavor = "multi_thread")]
async fn a_resumed_copy_ends_with_what_the_source_has_by_then() {
    let (minio, bench) = (Minio::start(), Bench::new());
    for key in ["source/a", "source/gone", "source/slow", "source/z"] {
        minio.put(key, b"old").await;
    }
    let context = bench.context();
    let cancel = context.cancel.clone();
    let proxy = Proxy::start(minio.port, move |asked| {
        if asked.target.ends_with("source/slow") && !cancel.is_cancelled() {
            cancel.cancel();
            return Act::Answer("503 Slow Down".into());
        }
        Act::Pass
    });
    let job = while_listing(&minio.location_at(proxy.port, "source"), &minio.location("copy"));
    assert!(matches!(copy(job.clone(), context).await, Err(TransferError::Cancelled { .. })));

    minio.put("copy/slow", b"theirs").await;
    minio.put("source/a", b"changed").await;
    minio.put("source/new", b"new").await;
    let gone = RelativePath::parse("gone").unwrap();
    minio.location("source").open_in_place().unwrap().remove(&gone).await.unwrap();
    let report = copy(job, bench.context()).await.unwrap();
    assert!(report.is_complete() && report.files.count(FileReason::Foreign) == 0, "{report:?}");
    let again = copy(mirror(&minio.location("source"), &minio.location("again"), None), bench.context()).await.unwrap();
    assert_eq!((report.root, report.totals.files), (again.root, 4));
}

// Promise: sync/copy-while-listing
#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_written_early_into_a_target_with_files_or_under_a_limit() {
    let (minio, bench) = (Minio::start(), Bench::new());
    for key in ["source/a", "source/b", "used/b"] {
        minio.put(key, b"data").await;
    }
    let source = minio.location("source");
    let rules = MirrorRules { keep_foreign: true, ..Default::default() };
    let mode = Mode::Mirror { previous: None, rules };
    for job in [
        CopyJob { mode, ..while_listing(&source, &minio.location("used")) },
        CopyJob { max_bytes: Some(5), ..while_listing(&source, &minio.location("limited")) },
    ] {
        let target = job.target.open().unwrap();
        assert!(copy(job, bench.context()).await.unwrap().stopped_by.is_some());
        assert!(target.stat(&RelativePath::parse("a").unwrap()).await.is_err());
    }
}

/// Cancels a first pass from `source` to `copy` while it copies early, and returns its job.
async fn interrupted(minio: &Minio, bench: &Bench) -> (CopyJob, Proxy) {
    minio.put("source/a", b"ours").await;
    minio.put("source/b", b"ours").await;
    let context = bench.context();
    let cancel = context.cancel.clone();
    let is_resumed = Arc::new(AtomicBool::new(false));
    let may_read = is_resumed.clone();
    let proxy = Proxy::start(minio.port, move |asked| {
        let is_object = asked.target.ends_with("source/a") || asked.target.ends_with("source/b");
        if is_object && !may_read.load(Ordering::SeqCst) {
            cancel.cancel();
            return Act::Answer("503 Slow Down".into());
        }
        Act::Pass
    });
    let job = while_listing(&minio.location_at(proxy.port, "source"), &minio.location("copy"));
    assert!(matches!(copy(job.clone(), context).await, Err(TransferError::Cancelled { .. })));
    is_resumed.store(true, Ordering::SeqCst);
    (job, proxy)
}

// Promise: sync/takeover
#[tokio::test(flavor = "multi_thread")]
async fn a_resumed_copy_with_keep_foreign_writes_nothing_beside_a_foreign_file() {
    let minio = Minio::start();
    let bench = Bench::new();
    let (job, _proxy) = interrupted(&minio, &bench).await;
    // The interrupted pass may have written `a` and `b`, so only another path can be known to be foreign.
    minio.put("source/c", b"ours").await;
    minio.put("copy/c", b"theirs").await;
    let rules = MirrorRules { keep_foreign: true, ..Default::default() };
    let job = CopyJob { mode: Mode::Mirror { previous: None, rules }, ..job };
    assert!(copy(job, bench.context()).await.unwrap().stopped_by.is_some());
    assert!(minio.location("copy").open().unwrap().stat(&RelativePath::parse("a").unwrap()).await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_abandoned_copy_leaves_no_queue_and_can_be_finished() {
    let minio = Minio::start();
    let bench = Bench::new();
    let (job, _proxy) = interrupted(&minio, &bench).await;
    let journal = bench.context().journal;
    let has_queue = || {
        let mut files = fs::read_dir(journal.file().parent().unwrap()).unwrap();
        files.any(|file| file.unwrap().file_name().to_string_lossy().contains("-queue"))
    };
    assert!(has_queue());
    abandon_listings(&journal, &job.id);
    assert!(!has_queue());
    let report = copy(job, bench.context()).await.unwrap();
    assert!(report.is_complete() && report.totals.files == 2, "{report:?}");
}
