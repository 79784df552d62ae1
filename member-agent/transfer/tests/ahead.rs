//! Tests a mirror's first pass, which starts writing files while it still lists the source. The sources here are
//! directories; the system tests cover buckets and relays.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use fluvial_base::copies::file_report::FileReason;
use fluvial_base::copies::transfer::{Changes, MirrorRules};
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::error::TransferError;
use fluvial_stores::open::OpenMount;
use fluvial_transfer::copy::{CopyContext, CopyJob, CopyReport, Mode, copy, copy_between};
use fluvial_transfer::records::journal::Journal;

use crate::support::hooked::{Call, Hooked};
use crate::support::*;

/// The number of entries after which these tests pause the source's listing. It lies in the listing's second page.
const WAITS_AT: usize = 1100;
const FILES: usize = 1200;

/// Fills a directory with more than one page of files.
fn fill(directory: &Path) {
    for number in 0..FILES {
        write(directory, &format!("{number:04}"), number.to_string().as_bytes(), 0o644, 1);
    }
}

/// Runs a copy whose source listing pauses after `WAITS_AT` entries until `may_go_on` returns true. `hook` sees each
/// call to the source.
async fn run(
    job: CopyJob,
    context: CopyContext,
    may_go_on: impl Fn() -> bool + Send + Sync + 'static,
    hook: impl Fn(Call<'_>) -> bool + Send + Sync + 'static,
) -> Result<CopyReport, TransferError> {
    let source = Hooked::new(job.sources[0].location.open().unwrap(), hook);
    let backend = Arc::new(Hooked { listing_waits: Some((WAITS_AT, Box::new(may_go_on))), ..source });
    let target = job.open_target().unwrap();
    copy_between(job, context, vec![OpenMount { path: RelativePath::root(), backend }], target).await
}

/// Returns a predicate that is true once the copy that runs with `context` has finished `files` files.
fn has_done(context: &CopyContext, files: u64) -> impl Fn() -> bool + Send + Sync + use<> {
    let progress = context.progress.subscribe();
    move || progress.borrow().files_done >= files
}

fn first_pass(bench: &Bench, target: &str) -> CopyJob {
    mirror(&local(&bench.path("source")), &local(&bench.path(target)), None)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_source_is_listed_once_and_the_result_is_that_of_a_pass_that_lists_first() {
    let bench = Bench::new();
    let source = bench.path("source");
    make_tree(&source);
    fill(&source.join("private/bulk"));
    fs::set_permissions(source.join("private"), fs::Permissions::from_mode(0o750)).unwrap();
    for (name, mode) in [("mirror", first_pass(&bench, "").mode), ("new", Mode::Create)] {
        let job = |target: &str| CopyJob { mode, names_changes: true, ..first_pass(&bench, target) };
        let limited = CopyJob { max_bytes: Some(u64::MAX), ..job(&format!("{name}-limited")) };
        let usual = copy(limited, bench.context()).await.unwrap();

        let context = bench.context();
        let progress = context.progress.subscribe();
        let listings = Arc::new(AtomicUsize::new(0));
        let counted = listings.clone();
        let hook = move |call: Call<'_>| {
            counted.fetch_add(usize::from(matches!(call, Call::List)), Ordering::SeqCst);
            true
        };
        let report = run(job(name), context.clone(), has_done(&context, 900), hook).await.unwrap();
        assert_eq!(CopyReport { times: None, ..report }, usual);
        assert_eq!(listings.load(Ordering::SeqCst), 1);
        assert_same(&source, &bench.path(name));
        let last = progress.borrow().clone();
        assert_eq!((last.files_done, last.bytes_done), (last.files_total, last.bytes_total));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_has_its_mode_before_its_files_and_a_table_has_no_commit_before_the_plan() {
    let bench = Bench::new();
    let table = bench.path("source/table");
    // A walk lists the files of a directory before those of its subdirectories, so the marker is in the first page.
    fill(&table.join("data"));
    write(&table, "_SUCCESS", b"", 0o644, 1);
    fs::set_permissions(&table, fs::Permissions::from_mode(0o750)).unwrap();
    let context = bench.context();
    let has_begun = has_done(&context, 900);
    let at_target = bench.path("copy/table");
    let may_go_on = move || {
        let has_begun = has_begun();
        if has_begun {
            assert_eq!(at_target.metadata().unwrap().mode() & 0o777, 0o750);
            assert!(!at_target.join("_SUCCESS").exists());
        }
        has_begun
    };
    let report = run(first_pass(&bench, "copy"), context, may_go_on, |_| true).await.unwrap();
    assert!(report.is_complete(), "{report:?}");
    assert_same(&bench.path("source"), &bench.path("copy"));
}

/// The names of the finished files in a directory.
fn names(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.map(|entry| entry.file_name().into_string().unwrap()).filter(|name| !name.starts_with('.')).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn files_that_a_table_changes_during_the_listing_are_taken_back() {
    let bench = Bench::new();
    let output = bench.path("source/output");
    fill(&output);
    write(&output, "_SUCCESS", b"", 0o644, 1);
    let context = bench.context();
    let has_begun = has_done(&context, 900);
    let at_target = bench.path("copy/output");
    let has_changed = AtomicBool::new(false);
    let may_go_on = move || {
        if has_begun() && !has_changed.swap(true, Ordering::SeqCst) {
            let written = names(&at_target);
            fs::remove_file(output.join(&written[0])).unwrap();
            write(&output, &written[1], b"another version", 0o644, 2);
        }
        has_changed.load(Ordering::SeqCst)
    };
    let report = run(first_pass(&bench, "copy"), context, may_go_on, |_| true).await.unwrap();
    assert_same(&bench.path("source"), &bench.path("copy"));
    let Changes { added, changed, removed, .. } = report.changes;
    assert_eq!((added, changed, removed), (FILES as u64, 0, 0));
    assert!(report.account.unwrap().adds_up() && report.files.line().is_empty(), "{report:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_that_changes_or_vanishes_before_it_is_read_is_left_to_the_plan() {
    let bench = Bench::new();
    let source = bench.path("source");
    fill(&source);
    let context = bench.context();
    let touched = Mutex::new(Vec::new());
    let hook = move |call: Call<'_>| {
        let mut touched = touched.lock().unwrap();
        match call {
            Call::Read(path, _) if touched.is_empty() => {
                fs::remove_file(source.join(path.as_str())).unwrap();
                touched.push(path.clone());
            }
            Call::Read(path, _) if touched.len() == 1 && touched[0] != *path => {
                write(&source, path.as_str(), b"another version", 0o644, 2);
                touched.push(path.clone());
            }
            _ => {}
        }
        true
    };
    let report = run(first_pass(&bench, "copy"), context.clone(), has_done(&context, 900), hook).await.unwrap();
    assert_same(&bench.path("source"), &bench.path("copy"));
    assert_eq!((report.changes.added, report.files.count(FileReason::Vanished)), (FILES as u64 - 1, 1));
}

/// Starts a first pass to the directory `copy`, and interrupts it after it has written the first page of the listing.
/// Returns the job.
async fn interrupt(bench: &Bench) -> CopyJob {
    fill(&bench.path("source"));
    let context = bench.context();
    let has_begun = has_done(&context, 1000);
    let cancel = context.cancel.clone();
    let never = move || {
        if has_begun() {
            cancel.cancel();
        }
        false
    };
    let job = CopyJob { operation: "move".into(), ..first_pass(bench, "copy") };
    let stopped = run(job.clone(), context, never, |_| true).await;
    assert!(matches!(stopped, Err(TransferError::Cancelled { .. })), "{stopped:?}");
    job
}

#[tokio::test(flavor = "multi_thread")]
async fn the_directories_of_an_interrupted_upload_are_the_copys_own() {
    let (bench, minio) = (Bench::new(), Minio::start());
    fill(&bench.path("source/a"));
    let context = bench.context();
    let (has_begun, cancel) = (has_done(&context, 100), context.cancel.clone());
    let never = move || {
        if has_begun() {
            cancel.cancel();
        }
        false
    };
    let job = mirror(&local(&bench.path("source")), &minio.location("copy"), None);
    run(job.clone(), context, never, |_| true).await.unwrap_err();

    fs::remove_dir_all(bench.path("source/a")).unwrap();
    write(&bench.path("source"), "a", b"now a file", 0o644, 1);
    let report = copy(job, bench.context()).await.unwrap();
    assert_eq!((report.files.failed, report.changes.added, report.foreign), (0, 1, Vec::new()));
}

/// Returns the name of a source file that has not been copied to the target yet.
fn unwritten(bench: &Bench) -> String {
    names(&bench.path("source")).into_iter().find(|name| !bench.path("copy").join(name).exists()).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_resumed_pass_writes_while_it_lists_and_ends_with_what_the_source_has_by_then() {
    let bench = Bench::new();
    let job = interrupt(&bench).await;
    let source = bench.path("source");
    let written = names(&bench.path("copy"));
    fs::remove_file(source.join(&written[0])).unwrap();
    write(&source, &written[1], b"another version", 0o644, 2);
    // Delete 30 copied files from the target, so that the next pass has files to write from its listing's first page.
    written[2..32].iter().for_each(|name| fs::remove_file(bench.path("copy").join(name)).unwrap());
    write(&bench.path("copy"), &unwritten(&bench), b"somebody else's", 0o644, 3);

    let context = bench.context();
    let reads = Arc::new(AtomicUsize::new(0));
    let counted = reads.clone();
    let hook = move |call: Call<'_>| {
        counted.fetch_add(usize::from(matches!(call, Call::Read(..))), Ordering::SeqCst);
        true
    };
    let report = run(job, context.clone(), has_done(&context, 5), hook).await.unwrap();
    assert_same(&source, &bench.path("copy"));
    assert_eq!((report.changes.removed, report.changes.replaced_foreign), (1, 1), "{report:?}");
    assert!(reads.load(Ordering::SeqCst) < FILES / 2, "the finished files are not read again");
}

// Promise: sync/takeover
#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_written_before_the_plan_under_a_limit_or_beside_other_files() {
    let bench = Bench::new();
    let resumed = interrupt(&bench).await;
    let theirs = unwritten(&bench);
    for target in ["copy", "used"] {
        write(&bench.path(target), &theirs, b"somebody else's", 0o644, 3);
    }
    let mode = Mode::Mirror { previous: None, rules: MirrorRules { keep_foreign: true, ..MirrorRules::unlimited() } };
    let written = names(&bench.path("copy"));
    let ours = written.iter().filter(|name| **name != theirs);
    ours.take(10).for_each(|name| fs::remove_file(bench.path("copy").join(name)).unwrap());
    for (target, job) in [
        ("copy", CopyJob { mode, ..resumed }),
        ("used", CopyJob { mode, ..first_pass(&bench, "used") }),
        ("limited", CopyJob { max_bytes: Some(5), ..first_pass(&bench, "limited") }),
    ] {
        let before = names(&bench.path(target)).len();
        // No write is expected, so there is no event to wait for. Instead the listing stalls long enough for a wrong
        // write to happen.
        let polls = AtomicUsize::new(0);
        let may_go_on = move || polls.fetch_add(1, Ordering::SeqCst) > 100;
        let report = run(job, bench.context(), may_go_on, |_| true).await.unwrap();
        assert!(report.stopped_by.is_some(), "{target}: {report:?}");
        assert_eq!(names(&bench.path(target)).len(), before, "{target}");
    }
}

fn with_default_limit(job: CopyJob) -> CopyJob {
    CopyJob { mode: Mode::Mirror { previous: None, rules: MirrorRules::default() }, ..job }
}

// Promise: sync/max-delete
#[tokio::test(flavor = "multi_thread")]
async fn a_resumed_pass_changes_nothing_if_the_source_has_other_files_now() {
    let bench = Bench::new();
    let job = with_default_limit(interrupt(&bench).await);
    let written = names(&bench.path("copy"));
    fs::remove_dir_all(bench.path("source")).unwrap();
    for number in 0..FILES {
        write(&bench.path("source"), &format!("other-{number}"), b"no renamed file", 0o644, 2);
    }
    for _ in 0..2 {
        let polls = AtomicUsize::new(0);
        let may_go_on = move || polls.fetch_add(1, Ordering::SeqCst) > 100;
        let report = run(job.clone(), bench.context(), may_go_on, |_| true).await.unwrap();
        assert!(report.stopped_by.is_some(), "{report:?}");
        assert_eq!(names(&bench.path("copy")), written);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn files_that_a_kill_has_left_unrecorded_count_as_the_copys() {
    let bench = Bench::new();
    let job = with_default_limit(interrupt(&bench).await);
    let written = names(&bench.path("copy"));
    // Save a copy of the journal as a kill before the first recorded file would leave it: with only the intents to
    // write.
    let unrecorded = bench.path("unrecorded.sqlite");
    for suffix in ["", "-wal"] {
        fs::copy(bench.path(&format!("journal.sqlite{suffix}")), bench.path(&format!("unrecorded.sqlite{suffix}")))
            .unwrap();
    }
    let forget = "INSERT OR IGNORE INTO intents SELECT job, key FROM files; DELETE FROM files; DELETE FROM runs";
    rusqlite::Connection::open(&unrecorded).unwrap().execute_batch(forget).unwrap();
    fs::remove_file(bench.path("source").join(&written[0])).unwrap();
    written[1..11].iter().for_each(|name| fs::remove_file(bench.path("copy").join(name)).unwrap());

    let context = CopyContext { journal: Journal::open(unrecorded).unwrap(), ..bench.context() };
    let report = run(job, context.clone(), has_done(&context, 5), |_| true).await.unwrap();
    assert_eq!((report.stopped_by, report.changes.removed), (None, 1), "{report:?}");
    assert_same(&bench.path("source"), &bench.path("copy"));
}
