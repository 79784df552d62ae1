//! Mirrors of tables: the order of writes and removals, failures, cancelled passes, and sources that are being written.

use std::fs;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use fluvial_base::copies::transfer::MirrorRules;
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::backend::StorageBackend;
use fluvial_stores::error::TransferError;
use fluvial_stores::open::OpenMount;
use fluvial_transfer::copy::{CopyContext, CopyJob, CopyReport, Mode, copy, copy_between};

use crate::support::hooked::{Call, Hooked};
use crate::support::*;

type Outcome<T> = Result<T, TransferError>;

/// Asks a hook whether each call may go on: `list`, `read PATH`, `+PATH` for a write or `-PATH` for a removal.
fn hooked(inner: Arc<dyn StorageBackend>, hook: Arc<dyn Fn(&str) -> bool + Send + Sync>) -> Hooked {
    Hooked::new(inner, move |call| match call {
        Call::List => hook("list"),
        Call::Read(path, _) => hook(&format!("read {path}")),
        Call::Put(path) => hook(&format!("+{path}")),
        Call::Remove(path) => hook(&format!("-{path}")),
        Call::Wrote(..) => true,
    })
}

/// A source directory and its mirror.
struct Lake {
    bench: Bench,
    writes: AtomicUsize,
    /// The writes and removals of the last pass.
    steps: Mutex<Vec<String>>,
    /// How often the last pass has listed the source.
    listings: AtomicUsize,
    /// Whether passes save their listings, so that the next pass works only on what has changed.
    is_incremental: bool,
    last: Mutex<Option<CopyReport>>,
}

impl Lake {
    async fn synced(changes: &str) -> Arc<Self> {
        Self::new(changes, false).await
    }

    /// Runs a test with full passes and with incremental ones.
    async fn both_ways(changes: &str, test: impl AsyncFn(Arc<Self>)) {
        let run = async |is_incremental| test(Self::new(changes, is_incremental).await).await;
        tokio::join!(Box::pin(run(false)), Box::pin(run(true)));
    }

    async fn new(changes: &str, is_incremental: bool) -> Arc<Self> {
        let steps = Mutex::default();
        let last = Mutex::default();
        let lake =
            Arc::new(Self { bench: Bench::new(), writes: 1.into(), steps, listings: 0.into(), is_incremental, last });
        lake.change(changes);
        lake.sync().await;
        lake
    }

    /// Changes the source: `+PATH` writes a file and `-PATH` removes one. Each write has a unique size.
    fn change(&self, changes: &str) {
        let root = self.bench.path("source");
        for change in changes.split_whitespace() {
            match change.split_at(1) {
                ("+", path) => write(&root, path, &bytes(1, self.writes.fetch_add(1, Ordering::SeqCst)), 0o644, 1),
                (_, path) => fs::remove_file(root.join(path)).unwrap(),
            }
        }
    }

    fn job(&self) -> CopyJob {
        let [source, target] = ["source", "mirror"].map(|name| local(&self.bench.path(name)));
        let last = if self.is_incremental { self.last.lock().unwrap().clone() } else { None };
        CopyJob { keeps_listings: self.is_incremental, ..mirror(&source, &target, last.as_ref()) }
    }

    fn steps(&self) -> String {
        self.steps.lock().unwrap().join(" ")
    }

    /// Runs a pass. `hook` is asked before each read of the source, each listing (as `list 1`, `list 2`, ...), and each
    /// write or removal in the mirror.
    async fn run(
        self: &Arc<Self>,
        job: CopyJob,
        context: CopyContext,
        hook: impl Fn(&Self, &str) -> bool + Clone + Send + Sync + 'static,
    ) -> Outcome<CopyReport> {
        self.steps.lock().unwrap().clear();
        self.listings.store(0, Ordering::SeqCst);
        let lake = self.clone();
        let ask = hook.clone();
        let at_source = move |call: &str| match call {
            "list" => ask(&lake, &format!("list {}", lake.listings.fetch_add(1, Ordering::SeqCst) + 1)),
            call => ask(&lake, call),
        };
        let lake = self.clone();
        let at_target = move |call: &str| {
            let is_step = call.starts_with(['+', '-']);
            lake.steps.lock().unwrap().extend(is_step.then(|| call.to_owned()));
            !is_step || hook(&lake, call)
        };
        let mut backend = job.sources[0].location.open().unwrap();
        // The hooked backend cannot list single prefixes, so it is used only for passes that list the whole source.
        if job.changed_prefixes.is_empty() {
            backend = Arc::new(hooked(backend, Arc::new(at_source)));
        }
        let target = Arc::new(hooked(job.open_target().unwrap(), Arc::new(at_target)));
        let report =
            copy_between(job, context, vec![OpenMount { path: RelativePath::root(), backend }], target).await?;
        *self.last.lock().unwrap() = Some(report.clone());
        Ok(report)
    }

    /// Runs a pass during which the source changes. Each entry of `script` is a call, and the changes to make just
    /// before it.
    async fn pass(self: &Arc<Self>, script: &'static [(&'static str, &'static str)]) -> CopyReport {
        let hook = move |lake: &Self, call: &str| {
            script.iter().filter(|(at, _)| *at == call).for_each(|(_, changes)| lake.change(changes));
            true
        };
        self.run(self.job(), self.bench.context(), hook).await.unwrap()
    }

    async fn refusing(self: &Arc<Self>, refused: &'static str) -> String {
        let report = self.run(self.job(), self.bench.context(), move |_, call| call != refused).await.unwrap();
        assert!(!report.is_complete());
        self.steps()
    }

    async fn sync(self: &Arc<Self>) -> String {
        let report = self.pass(&[]).await;
        assert!(report.is_complete(), "{report:?}");
        assert_same(&self.bench.path("source"), &self.bench.path("mirror"));
        self.steps()
    }
}

// A pass lists a changed table again, so that it has the data files of every commit that it copies. Later commits wait
// for the next pass. A pass that finds no changed table lists the source once.
//
// A pass removes old commits before their data files, and keeps the data files if a commit cannot be removed.
//
// The commit files of each format, and the reader that it is tested with:
// - Delta Lake. Commit files: commits, checkpoints, checksums, compacted logs and `_last_checkpoint` in `_delta_log`.
//   Tested with: `deltalake` 1.7.
// - Iceberg. Commit files: `*.metadata.json` and `version-hint.text`. Outside a directory `metadata`, the name must
//   have the form `N-UUID`, `UUID` or `vN`. Tested with: `pyiceberg` 0.12.
// - Lance. Commit files: manifests in `_versions`, the version hint and `_refs`. Tested with: `pylance` 15.
// - Hudi. Commit files: completed instants in `.hoodie` or `.hoodie/timeline`. Tested with: no reader.
// - Icechunk. Commit files: `refs/*/ref.json` or `repo`, beside a directory `snapshots`. Tested with: no reader.
// - Marked directories (Hadoop, Spark, PyTorch). Commit files: the marker `_SUCCESS` or `.metadata`. Tested with: no
//   reader.
//
// Spark and Trino were not tried, and Iceberg's Java library 1.9 only for relocation.
// Promise: tables/commits-last
#[tokio::test(flavor = "multi_thread")]
async fn commits_arrive_after_their_data_and_leave_before_it() {
    for order in [
        "+z +_delta_log/9.json +_delta_log/9.checkpoint.parquet +_delta_log/10.json +_delta_log/10.crc +_delta_log/_last_checkpoint",
        "+t/metadata/x.avro +t/metadata/v2.metadata.json +t/metadata/00001-a.gz.metadata.json +t/metadata/version-hint.text",
        "+t/.hoodie/timeline/5.inflight +t/.hoodie/metadata/.hoodie/9.deltacommit +t/.hoodie/timeline/2_3.commit +t/.hoodie/timeline/1_4.commit",
        "+t/z +t/_versions/18446744073709551613.manifest +t/_versions/18446744073709551614.manifest +t/_refs/tags/a.json",
        "+t/snapshots/a +t/refs/branch.main/ref.json",
        "+t/snapshots/a +t/repo",
        "+t/z/__0_0.distcp +t/z/.metadata +t/_SUCCESS",
    ] {
        let lake = Lake::synced(order).await;
        assert_eq!(lake.steps(), order);
        let idle = lake.pass(&[]).await;
        assert_eq!(lake.listings.load(Ordering::SeqCst), 1, "{order}");
        assert_eq!(idle.iceberg_tables.concat(), if order.contains("avro") { "t" } else { "" });
        let reverse = order.rsplit(' ').collect::<Vec<_>>().join(" ").replace('+', "-");
        lake.change(&reverse);
        // A checkpoint is removed after its commit, so that the remaining log stays readable.
        let reverse =
            reverse.replace("9.checkpoint.parquet -_delta_log/9.json", "9.json -_delta_log/9.checkpoint.parquet");
        assert_eq!(lake.sync().await, reverse);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dataset_without_tables_is_listed_once() {
    let lake = Lake::synced("+repo +metadata/a.metadata.json +_versions/notes +refs/a/ref.json +_SUCCESS/a").await;
    assert_eq!(lake.listings.load(Ordering::SeqCst), 1);
}

// If a file of a table fails to copy or vanishes from the source, the copy of that table stays at its previous commit.
// Promise: tables/commits-last
#[tokio::test(flavor = "multi_thread")]
async fn a_table_with_a_failed_file_keeps_its_previous_commit() {
    Lake::both_ways("+t/a +t/_delta_log/0.json", async |lake| {
        lake.change("+t/b +t/_delta_log/1.json +t/_delta_log/2.json -t/a -t/_delta_log/0.json +t2/_SUCCESS");
        assert_eq!(lake.refusing("read t/b").await, "+t2/_SUCCESS");
        assert_eq!(lake.refusing("read t/_delta_log/1.json").await, "+t/b");
        let steps = lake.refusing("-t/_delta_log/0.json").await;
        assert_eq!(steps, "+t/_delta_log/1.json +t/_delta_log/2.json -t/_delta_log/0.json");
        assert_eq!(lake.sync().await, "-t/_delta_log/0.json -t/a");

        lake.change("+t/c +t/_delta_log/3.json");
        let report = lake.pass(&[("read t/c", "-t/c")]).await;
        assert!(report.files.line().contains("withheld, because \"t/c\" was not copied"), "{report:?}");
        assert_eq!(lake.steps(), "");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cancelled_pass_keeps_the_previous_commit_also_with_delete_before() {
    let lake = Lake::synced("+other +t/a +t/_versions/1.manifest").await;
    lake.change("+t/b +t/_versions/2.manifest -t/_versions/1.manifest -t/a -other");
    let mode = Mode::Mirror { previous: None, rules: MirrorRules { delete_before: true, ..MirrorRules::unlimited() } };
    let context = lake.bench.context();
    let cancel = context.cancel.clone();
    let hook = move |_: &Lake, call: &str| {
        if call == "read t/b" {
            cancel.cancel();
        }
        !cancel.is_cancelled()
    };
    let calls = fluvial_runtime::PendingCalls::default();
    let ended = calls.track(lake.run(CopyJob { mode, ..lake.job() }, context, hook)).await;
    assert!(calls.wait(std::time::Duration::from_secs(60)).await);
    assert!(!ended.is_ok_and(|report| report.is_complete()));
    assert_eq!(lake.steps(), "-other");
    assert_eq!(lake.sync().await, "+t/b +t/_versions/2.manifest -t/_versions/1.manifest -t/a");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_listing_is_not_taken_for_a_snapshot() {
    Lake::both_ways("+a +_delta_log/0.json", async |lake| {
        // The first listing misses the data of a commit.
        lake.change("+_delta_log/1.json");
        assert!(lake.pass(&[("list 2", "+b")]).await.is_complete());
        assert_eq!(lake.steps(), "+b +_delta_log/1.json");

        // The first listing misses the commits that made a vacuum possible. The second misses one of those commits, and
        // the third comes too late for another.
        lake.change("-a");
        let script = &[("list 2", "+_delta_log/3.json"), ("list 3", "+c +_delta_log/2.json +_delta_log/4.json -b")];
        assert!(lake.pass(script).await.is_complete());
        assert_eq!(lake.steps(), "+c +_delta_log/2.json +_delta_log/3.json -a");
        assert_eq!(lake.sync().await, "+_delta_log/4.json -b");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pointer_is_copied_as_it_was_before_the_data_were_listed() {
    Lake::both_ways("+snapshots/a +repo", async |lake| {
        lake.change("+snapshots/b +repo");
        let before = fs::read(lake.bench.path("source/repo")).unwrap();
        assert!(lake.pass(&[("list 2", "+repo"), ("read snapshots/b", "+snapshots/c +repo")]).await.is_complete());
        assert_eq!(fs::read(lake.bench.path("mirror/repo")).unwrap(), before);
        assert_eq!(lake.sync().await, "+snapshots/c +repo");
    })
    .await;
}

// While a marked directory in the copy has the files of two runs, it has no marker. If files are only added, the marker
// stays.
#[tokio::test(flavor = "multi_thread")]
async fn a_marker_is_absent_while_its_directory_has_the_files_of_two_runs() {
    Lake::both_ways("+t/a +t/_SUCCESS", async |lake| {
        for (changes, steps) in [
            ("+t/b +t/_SUCCESS", "+t/b +t/_SUCCESS"),
            ("+t/b +t/_SUCCESS", "-t/_SUCCESS +t/b +t/_SUCCESS"),
            ("-t/a +t/c +t/_SUCCESS", "-t/_SUCCESS +t/c -t/a +t/_SUCCESS"),
            ("-t/_SUCCESS +t/d", "-t/_SUCCESS +t/d"),
        ] {
            lake.change(changes);
            assert_eq!(lake.sync().await, steps);
        }
        lake.change("-t/b +t/_SUCCESS +other");
        assert_eq!(lake.refusing("read other").await, "");
        assert_eq!(lake.sync().await, "+other -t/b +t/_SUCCESS");
    })
    .await;
}

// Until a table's old commits are removed, a renamed file also keeps its old name. `deleteBefore` does not change this
// order.
#[tokio::test(flavor = "multi_thread")]
async fn a_renamed_file_keeps_its_old_name_until_the_commit_arrives() {
    let lake = Lake::synced("+a +_delta_log/0.json").await;
    fs::rename(lake.bench.path("source/a"), lake.bench.path("source/b")).unwrap();
    lake.change("+_delta_log/1.json");
    write(&lake.bench.path("mirror"), "_delta_log/1.json/in-the-way", b"theirs", 0o644, 1);
    let report = copy(lake.job(), lake.bench.context()).await.unwrap();
    assert_eq!((report.changes.renamed, report.bytes_copied, report.is_complete()), (1, 0, false));
    assert!(lake.bench.path("mirror/a").exists() && lake.bench.path("mirror/b").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_notification_of_a_commit_brings_its_whole_table() {
    let minio = Minio::start();
    let bench = Bench::new();
    let job = |previous| CopyJob {
        keeps_listings: true,
        ..mirror(&minio.location("lake"), &local(&bench.path("mirror")), previous)
    };
    minio.put("lake/t/_delta_log/0.json", b"0").await;
    let first = copy(job(None), bench.context()).await.unwrap();
    for key in ["lake/t/a", "lake/t/_delta_log/1.json", "lake/t2"] {
        minio.put(key, b"1").await;
    }
    let notified = CopyJob { changed_prefixes: vec!["t/_delta_log/1.json".into()], ..job(Some(&first)) };
    assert!(copy(notified, bench.context()).await.unwrap().is_complete());
    assert_eq!(
        ["t/a", "t/_delta_log/1.json", "t2"].map(|path| bench.path("mirror").join(path).exists()),
        [true, true, false]
    );
}

// Promise: tables/commits-last
#[tokio::test(flavor = "multi_thread")]
async fn a_watch_that_has_reported_one_path_of_a_table_keeps_the_order() {
    let lake = Lake::new("+t/a +t/_delta_log/0.json", true).await;
    for (changes, reported, steps) in [
        ("+unreported +t/b +t/_delta_log/1.json", "t/_delta_log/1.json/.", "+t/b +t/_delta_log/1.json"),
        ("+t/c +t/_delta_log/2.json -t/a", "t/a/.", "+t/c +t/_delta_log/2.json -t/a"),
        ("+new/a +new/_SUCCESS", "new/_SUCCESS/.", "+new/a +new/_SUCCESS"),
        ("-new/a +new/b +new/_SUCCESS", "new/b/.", "-new/_SUCCESS +new/b -new/a +new/_SUCCESS"),
    ] {
        lake.change(changes);
        let job = CopyJob { changed_prefixes: vec![reported.into()], ..lake.job() };
        assert!(lake.run(job, lake.bench.context(), |_, _| true).await.unwrap().is_complete());
        assert_eq!(lake.steps(), steps);
    }
    assert_eq!(lake.sync().await, "+unreported");
}

// If new commits continue the copy's Delta log, the log never has a gap, and a checkpoint follows its commit.
#[tokio::test(flavor = "multi_thread")]
async fn a_delta_log_is_continued_without_a_gap_and_checkpoints_follow_their_commits() {
    let lake = Lake::synced("+_delta_log/0.json").await;
    lake.change("+_delta_log/1.json +_delta_log/2.json +_delta_log/2.checkpoint.parquet +_delta_log/3.json");
    assert_eq!(
        lake.sync().await,
        "+_delta_log/1.json +_delta_log/2.json +_delta_log/3.json +_delta_log/2.checkpoint.parquet"
    );

    // The source has cleaned up commits that the mirror never had.
    lake.change("+_delta_log/8.json +_delta_log/9.json +_delta_log/9.checkpoint.parquet +_delta_log/10.json");
    assert_eq!(
        lake.sync().await,
        "+_delta_log/9.checkpoint.parquet +_delta_log/9.json +_delta_log/8.json +_delta_log/10.json"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn hudis_instants_are_ordered_as_text_and_archived_as_hudi_does_it() {
    const TIME: &str = ".hoodie/2026010100000000";
    let spelt = |steps: &str| steps.replace('T', TIME);
    let lake = Lake::synced(&spelt("+T1.commit.requested +T1.commit +T1001.commit +T2.commit +T3.commit")).await;
    assert_eq!(lake.steps(), spelt("+T1.commit.requested +T1.commit +T1001.commit +T2.commit +T3.commit"));
    let archived = spelt("-T1.commit.requested -T1.commit -T1001.commit -T2.commit");
    lake.change(&archived);
    assert_eq!(lake.sync().await, archived);
}

// `--delete-foreign` removes the foreign commits first, and then all other foreign files of the copy. Those inside
// tables count only against a `--max-delete` that the user gives.
// Promise: tables/foreign-files
#[tokio::test(flavor = "multi_thread")]
async fn a_foreign_commit_stops_its_table_and_goes_before_any_write() {
    Lake::both_ways("+t/a +t/_delta_log/0.json", async |lake| {
        for path in ["t/theirs", "t/_delta_log/1.json", "t/_delta_log/2.json", "beside"] {
            write(&lake.bench.path("mirror"), path, &[7; 99], 0o644, 1);
        }
        lake.change("+t/b +t/_delta_log/1.json +other");
        let report = lake.pass(&[]).await;
        assert_eq!((report.is_complete(), report.changes.stopped_tables, &*lake.steps()), (false, 1, "+other"));

        let rules = MirrorRules { delete_foreign: true, ..MirrorRules::default() };
        let job = CopyJob { mode: Mode::Mirror { previous: Some(report.root), rules }, ..lake.job() };
        let report = lake.run(job, lake.bench.context(), |_, _| true).await.unwrap();
        assert_eq!(lake.steps(), "-t/_delta_log/2.json +t/b +t/_delta_log/1.json -t/theirs -beside");
        assert_eq!((report.is_complete(), report.changes.removed_foreign, &report.foreign[..]), (true, 3, &[][..]));
    })
    .await;
}

// A version contains the data files of every commit in it, even if the table commits during the scan.
#[tokio::test(flavor = "multi_thread")]
async fn a_scan_has_the_data_of_each_commit_that_it_has() {
    let lake = Lake::synced("+t/a +t/_delta_log/1.json").await;
    let changed = lake.clone();
    let listings = AtomicUsize::new(0);
    let hook = move |call: &str| {
        if call == "list" {
            // Each listing has missed the data of its newest commit.
            let changes = ["", "+t/b +t/_delta_log/2.json", "+t/c +t/_delta_log/3.json"];
            changed.change(changes[listings.fetch_add(1, Ordering::SeqCst)]);
        }
        true
    };
    let backend = Arc::new(hooked(local(&lake.bench.path("source")).open().unwrap(), Arc::new(hook)));
    let mounts = [OpenMount { path: RelativePath::root(), backend }];
    let blocks = lake.bench.blocks();
    let scanned = fluvial_transfer::scan::scan(&mounts, &blocks, Default::default(), Default::default()).await.unwrap();
    let entries = fluvial_base::manifest::read::walk(scanned.root, blocks.getter()).map(Result::unwrap);
    let files: Vec<_> = entries.filter(|(_, entry)| !entry.is_directory()).map(|(path, _)| path.to_string()).collect();
    assert_eq!(files, ["t/_delta_log/1.json", "t/_delta_log/2.json", "t/a", "t/b", "t/c"]);
}

// Promise: tables/vacuum
#[tokio::test(flavor = "multi_thread")]
async fn removals_count_against_the_limit_if_the_table_loses_its_newest_commit() {
    let data = "+t/data/a.lance +t/data/b.lance +t/data/c.lance +t/data/d.lance";
    for (lost_version, is_stopped) in [(1, false), (2, true)] {
        // The test's manifests name no data files, so the data files are removed as in a vacuum. Only the loss of the
        // newest manifest makes those removals count against the deletion limit.
        let lake = Lake::synced(&format!("{data} +t/_versions/1.manifest +t/_versions/2.manifest")).await;
        lake.change(&format!("{} -t/_versions/{lost_version}.manifest", data.replace('+', "-")));
        let mode = Mode::Mirror { previous: None, rules: MirrorRules::default() };
        let report = lake.run(CopyJob { mode, ..lake.job() }, lake.bench.context(), |_, _| true).await.unwrap();
        assert_eq!(report.stopped_by.is_some(), is_stopped, "{report:?}");
        assert_eq!(lake.bench.path("mirror/t/data/a.lance").exists(), is_stopped);
    }
}
