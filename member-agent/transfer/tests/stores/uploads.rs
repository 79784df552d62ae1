//! What uploads to every object store cost and leave behind: with damage, outages, pauses, kills and lost responses.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Barrier, Mutex};

use fluvial_stores::access::location::Location;
use fluvial_stores::backend::Attributes;
use fluvial_stores::backend::uploads::{UNRECORDED_COPY, UNRECORDED_UPLOAD};
use fluvial_stores::error::TransferError;
use fluvial_transfer::copy::{CopyJob, copy, discard};
use fluvial_transfer::scan::ScanHistory;
use tokio_util::sync::CancellationToken;

use crate::contract::{file, path};
use crate::support::azurite::{ACCOUNT, Azurite, CONTAINER, KEY};
use crate::support::gcs::Gcs;
use crate::support::oss::Oss;
use crate::support::proxy::{Act, ProxiedRequest, Proxy};
use crate::support::recorded::lock;
use crate::support::sas::account_token;
use crate::support::*;

const PART: u64 = 8 << 20;
/// The size of the source's only file: three parts.
const SIZE: u64 = 2 * PART + 100;

enum Store {
    S3(Minio),
    Azure(Azurite),
    Gcs(Gcs),
    Oss(Oss),
}

impl Store {
    /// Returns the location of `prefix` in this store, reached through a proxy that applies `rule`.
    fn behind(&self, prefix: &str, rule: impl Fn(&ProxiedRequest) -> Act + Send + Sync + 'static) -> Location {
        let proxy = |port| Proxy::start(port, rule).port;
        match self {
            Self::S3(it) => it.location_at(proxy(it.port), prefix),
            Self::Azure(it) => it.location_at(proxy(it.port), prefix),
            Self::Gcs(it) => it.location_at(proxy(it.port), prefix),
            Self::Oss(it) => it.location_at(proxy(it.port), prefix),
        }
    }

    /// Like `behind`, but the proxy also refuses all downloads, so that nothing can be read back.
    fn write_only(&self, prefix: &str, rule: impl Fn(&ProxiedRequest) -> Act + Send + Sync + 'static) -> Location {
        self.behind(prefix, move |asked| if asked.is_download() { refuse() } else { rule(asked) })
    }

    async fn unfinished_uploads(&self) -> usize {
        match self {
            Self::Gcs(Gcs { contents, .. }) | Self::Oss(Oss { contents, .. }) => lock(contents).unfinished_uploads(),
            Self::S3(minio) => {
                let keys = std::fs::read_dir(minio.data.path().join(".minio.sys/multipart")).unwrap();
                keys.flatten().flat_map(|key| std::fs::read_dir(key.path())).flatten().count()
            }
            Self::Azure(Azurite { port, .. }) => {
                let count = async |include: &str| {
                    let query = format!("restype=container&comp=list{include}&{}", account_token(ACCOUNT, KEY));
                    let list = reqwest::get(format!("http://127.0.0.1:{port}/{ACCOUNT}/{CONTAINER}?{query}")).await;
                    list.unwrap().text().await.unwrap().matches("<Blob>").count()
                };
                count("&include=uncommittedblobs").await - count("").await
            }
        }
    }
}

fn refuse() -> Act {
    Act::Answer("403 Forbidden".into())
}

fn upload(bench: &Bench, target: &Location, streams: usize) -> CopyJob {
    CopyJob { streams, part_size: PART, ..job(&target.uri, local(&bench.path("source")), target.clone()) }
}

async fn holds(store: Store) {
    let bench = Bench::new();
    write(&bench.path("source"), "large", &bytes(1, SIZE as usize), 0o640, 1);
    parts_go_up_together_and_are_copied_by_the_store(&store, &bench).await;
    an_outage_costs_no_second_read(&store, &bench).await;
    a_stopped_copy_sends_only_the_missing_parts(&store, &bench).await;
    an_abandoned_copy_leaves_no_upload(&store, &bench).await;
    damaged_bodies_are_sent_again(&store, &bench).await;
    a_rescan_asks_only_about_new_objects(&store, &bench).await;
    if !matches!(store, Store::Azure(_)) {
        uploads_without_a_known_id_are_found(&store, &bench).await;
    }
    assert_eq!(store.unfinished_uploads().await, 0);
}

async fn parts_go_up_together_and_are_copied_by_the_store(store: &Store, bench: &Bench) {
    let all_three = Barrier::new(3);
    let parts = AtomicUsize::new(0);
    let first = store.write_only("together", move |asked| {
        if asked.is_part() && parts.fetch_add(1, SeqCst) < 3 {
            all_three.wait();
        }
        Act::Pass
    });
    let root = copy(upload(bench, &first, 3), bench.context()).await.unwrap().root;
    let second = Location { uri: format!("{}-again", first.uri), ..first.clone() };
    let inside = CopyJob { source_root: Some(root), ..job("inside", first, second) };
    assert_eq!(copy(inside, bench.context()).await.unwrap().bytes_server_side, SIZE);
}

async fn an_outage_costs_no_second_read(store: &Store, bench: &Bench) {
    let context = bench.context();
    let progress = context.progress.subscribe();
    let is_over = AtomicBool::new(false);
    // The outage lasts until a request has run out of attempts and the progress says so.
    let target = store.write_only("outage", move |asked| {
        is_over.fetch_or(progress.borrow().outage.is_some(), SeqCst);
        if asked.is_part() && !is_over.load(SeqCst) { Act::Answer("502 Bad Gateway".into()) } else { Act::Pass }
    });
    assert_eq!(copy(upload(bench, &target, 1), context).await.unwrap().bytes_copied, SIZE);
}

async fn a_stopped_copy_sends_only_the_missing_parts(store: &Store, bench: &Bench) {
    let context = bench.context();
    let cancel = context.cancel.clone();
    let parts = AtomicUsize::new(0);
    let pausing = store.write_only("paused", move |asked| {
        if asked.is_part() && parts.fetch_add(1, SeqCst) == 1 {
            cancel.cancel();
        }
        Act::Pass
    });
    let paused = copy(upload(bench, &pausing, 1), context).await;
    assert!(matches!(paused, Err(TransferError::Cancelled { .. })), "{paused:?}");

    // The store completes the upload, but the copy ends before it learns that.
    let parts = AtomicUsize::new(0);
    let completions = AtomicUsize::new(0);
    let failing = store.write_only("paused", move |asked| {
        let completes = asked.method == "POST" || asked.target.ends_with("comp=blocklist");
        match completes.then(|| completions.fetch_add(1, SeqCst)) {
            Some(0) => Act::Lose,
            Some(_) => refuse(),
            None if asked.is_part() && parts.fetch_add(1, SeqCst) > 0 => refuse(),
            None => Act::Pass,
        }
    });
    copy(upload(bench, &failing, 1), bench.context()).await.unwrap_err();
    let resumed = copy(upload(bench, &store.write_only("paused", |_| Act::Pass), 1), bench.context()).await.unwrap();
    assert_eq!((resumed.parts_reused, resumed.bytes_copied), (3, 0));
}

async fn an_abandoned_copy_leaves_no_upload(store: &Store, bench: &Bench) {
    let parts = AtomicUsize::new(0);
    let rule = move |asked: &ProxiedRequest| {
        if asked.is_part() && parts.fetch_add(1, SeqCst) > 0 { refuse() } else { Act::Pass }
    };
    let target = store.write_only("abandoned", rule);
    copy(upload(bench, &target, 1), bench.context()).await.unwrap_err();
    assert_eq!(store.unfinished_uploads().await, 1);
    discard(&target.uri, &permit(&target).await, &bench.journal()).await.unwrap();
    assert_eq!(store.unfinished_uploads().await, 0);
}

async fn damaged_bodies_are_sent_again(store: &Store, bench: &Bench) {
    write(&bench.path("source"), "small", b"hello", 0o644, 1);
    write(&bench.path("source"), "zero", b"", 0o644, 1);
    std::os::unix::fs::symlink("hello", bench.path("source/link")).unwrap();
    let seen = Mutex::new(BTreeSet::new());
    let target = store.write_only("damaged", move |asked| match seen.lock().unwrap().insert(asked.target.clone()) {
        true if asked.is_part() => Act::DamageRequest,
        true if asked.target.ends_with("small") || asked.target.ends_with("link") => Act::Swap("hello", "jello"),
        _ => Act::Pass,
    });
    copy(upload(bench, &target, 3), bench.context()).await.unwrap();
    let back = job("back", store.behind("damaged", |_| Act::Pass), local(&bench.path("back")));
    copy(back, bench.context()).await.unwrap();
    assert_same(&bench.path("source"), &bench.path("back"));
}

async fn a_rescan_asks_only_about_new_objects(store: &Store, bench: &Bench) {
    let requests = Arc::new(AtomicUsize::new(0));
    let counted = requests.clone();
    let source = store.behind("damaged", move |_| {
        counted.fetch_add(1, SeqCst);
        Act::Pass
    });
    let mounts = [at_root(source.clone())[0].open().unwrap()];
    let blocks = bench.blocks();
    let scan = async || {
        requests.store(0, SeqCst);
        let history = ScanHistory { listing: Some(blocks.scan_listing("source").unwrap()), ..ScanHistory::default() };
        fluvial_transfer::scan::scan(&mounts, &blocks, history, CancellationToken::new()).await.unwrap();
        requests.load(SeqCst)
    };
    scan().await;
    assert_eq!(scan().await, 1);
    source.open().unwrap().put(&path("new"), &file(1), &Attributes::default(), "1".into()).await.unwrap();
    assert!(scan().await <= 2, "one listing, and one request for the new object unless the listing describes it");
}

async fn uploads_without_a_known_id_are_found(store: &Store, bench: &Bench) {
    for (prefix, is_repeated) in [("lost", true), ("killed", false)] {
        let begun = AtomicUsize::new(0);
        let target = store.write_only(prefix, move |asked| {
            let begins = asked.method == "POST" && asked.target.contains("?uploads");
            match begins.then(|| begun.fetch_add(1, SeqCst)) {
                Some(0) => Act::Lose,
                Some(_) if !is_repeated => refuse(),
                _ => Act::Pass,
            }
        });
        assert_eq!(copy(upload(bench, &target, 3), bench.context()).await.is_ok(), is_repeated);
        assert_eq!(store.unfinished_uploads().await, usize::from(!is_repeated));
        discard(&target.uri, &permit(&target).await, &bench.journal()).await.unwrap();
        assert_eq!(store.unfinished_uploads().await, 0);
    }

    // Cleaning up an unrecorded upload leaves other keys' uploads alone. It aborts an upload that has parts only if
    // that upload may belong to an unrecorded server-side copy.
    let backend = store.behind("others", |_| Act::Pass).open().unwrap();
    let theirs = backend.begin(&path("ab"), &file(1), &Attributes::default()).await.unwrap();
    backend.put_part(&path("ab"), &theirs, 0, 0, "1".into()).await.unwrap();
    for (name, placeholder, left) in
        [("a", UNRECORDED_COPY, 1), ("ab", UNRECORDED_UPLOAD, 1), ("ab", UNRECORDED_COPY, 0)]
    {
        backend.abort(&path(name), placeholder).await.unwrap();
        assert_eq!(store.unfinished_uploads().await, left);
    }
}

// If an S3 store refuses conditional writes to an unchanged object, Fluvial writes without a condition. A transfer
// times out after 30 s without progress, or up to 158 s for large uploads. Its total time has no limit.
#[tokio::test(flavor = "multi_thread")]
async fn s3_uploads_are_verified_resumed_and_cleaned_up() {
    Box::pin(holds(Store::S3(Minio::start()))).await;
}

// The blocks of an abandoned upload that would have replaced a blob stay for a week, because Azure cannot discard them
// separately.
#[tokio::test(flavor = "multi_thread")]
async fn azure_uploads_are_verified_resumed_and_cleaned_up() {
    Box::pin(holds(Store::Azure(Azurite::start()))).await;
}

// The parts of a large file are uploaded in parallel, and after a restart only the missing ones. A changed file is
// detected by its generation on GCS, and by its ETag on OSS.
#[tokio::test(flavor = "multi_thread")]
async fn gcs_uploads_are_verified_resumed_and_cleaned_up() {
    Box::pin(holds(Store::Gcs(Gcs::start()))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn oss_uploads_are_verified_resumed_and_cleaned_up() {
    Box::pin(holds(Store::Oss(Oss::start(Some("cn-hangzhou"))))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outage_of_the_source_ends_a_run_whose_files_wait_for_streams() {
    let store = Store::Oss(Oss::start(None));
    let bench = Bench::new();
    let source =
        store.behind("x", |asked| if asked.is_download() { Act::Answer("502 Bad Gateway".into()) } else { Act::Pass });
    for name in ["a", "b"] {
        source
            .open()
            .unwrap()
            .put(&path(name), &file(3 << 20), &Attributes::default(), bytes(1, 3 << 20).into())
            .await
            .unwrap();
    }
    let job = CopyJob { streams: 1, ..job("1", source, local(&bench.path("target"))) };
    assert!(copy(job, bench.context()).await.unwrap_err().is_transient());
}
