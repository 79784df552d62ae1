//! Scans and passes that work only on what has changed give the results of those that start from nothing, at a cost
//! that does not grow with the dataset. `FLUVIAL_SEED=N` repeats a failure; `FLUVIAL_CASES=N` runs more.

use std::fs;
use std::os::unix::fs::symlink;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use fluvial_base::copies::transfer::{Changes, MirrorRules};
use fluvial_base::manifest::hash::Root;
use fluvial_stores::access::location::Location;
use fluvial_transfer::copy::{CopyJob, CopyReport, Mode, copy};
use fluvial_transfer::kept::Keep;
use fluvial_transfer::records::blocks::BlockStore;
use fluvial_transfer::scan::{Scan, ScanHistory};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio_util::sync::CancellationToken;

use crate::mirror_model::{change, seeds};
use crate::support::*;

pub async fn rescan(blocks: &BlockStore, source: &Location, changes: Option<(Root, Vec<String>)>) -> Scan {
    let history =
        ScanHistory { listing: Some(blocks.scan_listing("source").unwrap()), changes, ..ScanHistory::default() };
    let mounts = [at_root(source.clone())[0].open().unwrap()];
    fluvial_transfer::scan::scan(&mounts, blocks, history, CancellationToken::new()).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn changed_paths_give_the_version_the_plan_and_the_report_of_a_full_pass() {
    for seed in seeds(1, 3) {
        eprintln!("FLUVIAL_SEED={seed}");
        let bench = Bench::new();
        let mut random = StdRng::seed_from_u64(seed);
        let context = bench.context();
        let root = bench.path("source");
        let mut source = local(&bench.path("source"));
        source.options.insert("skip_unsupported".into(), "true".into());
        let mirrors = ["patched", "full"].map(|name| bench.path(name));
        write(&root, "still/file", b"1", 0o644, 1);
        symlink("/outside", root.join("still/unsupported")).unwrap();
        mirrors.iter().for_each(|mirror| write(mirror, "still/theirs/file", b"theirs", 0o644, 1));
        let mut last = None::<CopyReport>;
        let mut scanned = rescan(&context.blocks, &source, None).await;
        for _ in 0..12 {
            let paths: Vec<_> = (0..random.random_range(1..5)).flat_map(|_| change(&root, &mut random)).collect();
            let prefixes: Vec<_> = paths.into_iter().map(|path| path + ["", "/."][random.random_range(0..2)]).collect();
            let [mut job, full] = mirrors.each_ref().map(|target| mirror(&source, &local(target), last.as_ref()));
            job.keeps_listings = true;
            match random.random_range(0..5) {
                0 => mirrors.iter().for_each(|mirror| drop(fs::remove_file(mirror.join("still/file")))),
                1 => {}
                _ => job.changed_prefixes.clone_from(&prefixes),
            }
            let run =
                async |job: &CopyJob, dry_run| copy(CopyJob { dry_run, ..job.clone() }, context.clone()).await.unwrap();
            if random.random_bool(0.4) {
                assert_eq!(run(&job, true).await, run(&full, true).await, "{prefixes:?}");
            }
            let found = run(&job, false).await;
            let expected = run(&full, false).await;
            // Which of several equal files is renamed and which is copied depends on timing.
            let facts = |report: &CopyReport| {
                let Changes { unchanged, previous_files, .. } = report.changes;
                (report.root, report.listed_root, report.totals, report.files.clone(), unchanged, previous_files)
            };
            assert_eq!(facts(&found), facts(&expected), "{prefixes:?}");
            assert_same(&mirrors[1], &mirrors[0]);
            scanned = rescan(&context.blocks, &source, Some((scanned.root, prefixes))).await;
            let full = scan(&at_root(source.clone()), &context.blocks, CancellationToken::new()).await.unwrap();
            assert_eq!((scanned.listed_root.unwrap_or(scanned.root), &scanned.skipped), (full.root, &full.skipped));
            assert_eq!(found.listed_root, Some(full.root));
            last = Some(found);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_notified_pass_trusts_neither_another_folder_nor_an_earlier_dry_run() {
    let bench = Bench::new();
    let context = bench.context();
    let root = bench.path("source");
    let target = bench.path("mirror");
    let job = |last: Option<&CopyReport>| mirror(&local(&root), &local(&target), last);
    let notified = async |last: Option<&CopyReport>| {
        let mode = Mode::Mirror { previous: last.map(|last| last.root), rules: MirrorRules::default() };
        let job = CopyJob { mode, keeps_listings: true, changed_prefixes: vec!["a/.".into()], ..job(last) };
        copy(job, context.clone()).await.unwrap()
    };
    ["a", "b", "c", "d"].into_iter().for_each(|name| write(&root, name, name.as_bytes(), 0o644, 1));
    let first = notified(None).await;

    fs::remove_file(root.join("b")).unwrap();
    copy(CopyJob { dry_run: true, ..job(Some(&first)) }, context.clone()).await.unwrap();
    write(&root, "b", b"b", 0o644, 1);
    let second = notified(Some(&first)).await;
    assert_same(&root, &target);

    fs::rename(&root, bench.path("unmounted")).unwrap();
    write(&root, "README", b"mount the volume here", 0o644, 1);
    assert!(notified(Some(&second)).await.stopped_by.is_some());
    assert_same(&bench.path("unmounted"), &target);
}

#[tokio::test(flavor = "multi_thread")]
async fn full_and_partial_scans_report_each_rewrite_once() {
    for is_partial in [false, true] {
        let bench = Bench::new();
        let blocks = bench.blocks();
        let root = bench.path("source");
        let source = local(&root);
        write(&root, "directory/file", b"one", 0o644, 1);
        let mut last = rescan(&blocks, &source, None).await;
        assert!(!last.has_rewrites);
        // Add a file without reporting it as changed. Only a full scan finds it, so its absence proves that a scan was
        // partial.
        write(&root, "unreported", b"", 0o644, 1);

        for (contents, mtime_ns, is_rewrite) in
            [("two", 1, true), ("two", 1, false), ("six", 1, true), ("ten", 2, false)]
        {
            // A new inode changes the file's tag even within one tick of the file system's clock.
            write(bench.directory.path(), "replacement", contents.as_bytes(), 0o644, mtime_ns);
            fs::rename(bench.path("replacement"), root.join("directory/file")).unwrap();
            let changes = is_partial.then(|| (last.root, vec!["directory/file/.".to_owned()]));
            last = rescan(&blocks, &source, changes).await;
            assert_eq!(last.totals.files, if is_partial { 1 } else { 2 });
            assert_eq!(last.has_rewrites, is_rewrite, "{contents}, partial: {is_partial}");
        }
    }
}

/// Runs `work`, and returns its result and how many read and write calls it made for blocks, listings and the journal.
fn counted<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> (T, u64) {
    let calls = Arc::new(AtomicU64::new(0));
    let sum = calls.clone();
    let add = move || {
        let counters = fs::read_to_string("/proc/thread-self/io").unwrap();
        let count = |line: &str| line.strip_prefix("sysc")?.split_once(' ')?.1.parse::<u64>().ok();
        sum.fetch_add(counters.lines().filter_map(count).sum(), Ordering::SeqCst);
    };
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).on_thread_stop(add).enable_all().build().unwrap();
    let result = runtime.block_on(runtime.spawn(work)).unwrap();
    drop(runtime);
    (result, calls.load(Ordering::SeqCst))
}

#[test]
fn one_change_costs_the_same_among_five_times_as_many_files() {
    let bench = Bench::new();
    let root = bench.path("source");
    let target = local(&bench.path("mirror"));
    let context = bench.context();
    let step = |last: Option<&(Scan, CopyReport)>, changed: Option<&str>| {
        let source = local(&root);
        let context = context.clone();
        let prefixes = Vec::from_iter(changed.map(str::to_owned));
        let changes = changed.and(last).map(|scanned| (scanned.0.root, prefixes.clone()));
        let last = last.map(|scanned| &scanned.1);
        let keep = changed.and(last).map(|last| Keep { area: kept::area_of(&target), roots: vec![last.root] });
        let job = CopyJob { changed_prefixes: prefixes, keep, ..mirror(&source, &target, last) };
        counted(async move { (rescan(&context.blocks, &source, changes).await, copy(job, context).await.unwrap()) })
    };
    let mut last = None;
    let [small, large] = [0..1100, 1100..5500].map(|numbers| {
        let files = numbers.end;
        numbers.for_each(|number| write(&root, &format!("{:02}/{number:0100}", number / 100), b"", 0o644, 1));
        write(&root, "05/edited", b"old", 0o644, 1);
        let (before, _) = step(last.as_ref(), None);
        // Measure two passes and take the cheaper one, because either may include a checkpoint of the journal.
        last = Some(before);
        let calls = [2, 3].map(|time| {
            write(&root, "05/edited", &bytes(files + time, 10), 0o644, time);
            let ((scan, report), calls) = step(last.as_ref(), Some("05/edited/."));
            assert_eq!(
                (report.changes.changed, report.changes.unchanged, report.listed_root),
                (1, files, Some(scan.root))
            );
            last = Some((scan, report));
            calls
        });
        calls[0].min(calls[1])
    });
    // The larger dataset may cost up to 150 more calls. That is half of what one more read of a whole listing would
    // cost.
    eprintln!("{small} and {large} calls");
    assert!(small > 0 && large < small + 150);
}
