//! Wrong passwords, damaged files, locks, sources that change, disks that are full: clear errors, and nothing is lost.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use fluvial_backup::{BackupError, Repository, Retention, Save, save};
use fluvial_stores::error::TransferError;
use tokio_util::sync::CancellationToken;

use crate::support::{Bench, PASSWORD, files_below, make_tree, noise};

#[tokio::test]
async fn wrong_password_has_a_specific_error() {
    let bench = Bench::new().await;
    let mut job = bench.job(&bench.path("source"));
    job.repository.password = "wrong".into();
    let error = save(job, &bench.blocks, Arc::default(), CancellationToken::new()).await.unwrap_err();
    assert!(matches!(error, BackupError::WrongPassword { .. }), "{error}");
    assert!(!error.to_string().contains(PASSWORD) && !error.is_transient());
    assert!(!bench.create().await, "the repository already exists");
}

// A repository check finds missing packs. With `--read-data`, it also finds damaged bytes.
// Promise: backups/verified-restore
#[tokio::test]
async fn corrupt_pack_is_found_by_read_data_check() {
    let bench = Bench::new().await;
    make_tree(&bench.path("source"));
    bench.save(&bench.path("source")).await.unwrap();
    let sound = bench.with_repository(|repository| repository.check(true)).await.unwrap();
    assert_eq!(sound.problems, [""; 0]);
    let packs = files_below(&bench.path("repository/data"));
    let pack = packs.iter().max_by_key(|pack| fs::metadata(pack).unwrap().len()).unwrap();
    let mut bytes = fs::read(pack).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(pack, bytes).unwrap();
    let structure = bench.with_repository(|repository| repository.check(false)).await.unwrap();
    assert_eq!(structure.problems, [""; 0], "only reading the data detects the corruption");
    let data = bench.with_repository(|repository| repository.check(true)).await.unwrap();
    let is_plain = |problems: &[String]| {
        !problems.is_empty() && problems.iter().all(|problem| !problem.contains('\n') && !problem.contains("rustic"))
    };
    assert!(is_plain(&data.problems), "{data:?}");
    let error = bench.restore("restored", "latest", &[]).await.unwrap_err();
    assert!(matches!(&error, BackupError::Damaged { what, .. } if what.contains("cannot be restored")), "{error}");
    assert!(!bench.path("restored").exists(), "corrupt data must never be restored");

    fs::remove_file(pack).unwrap();
    let missing = bench.with_repository(|repository| repository.check(false)).await.unwrap();
    assert!(is_plain(&missing.problems), "{missing:?}");
}

// Fluvial and restic respect each other's locks. A backup takes a shared lock, and pruning takes an exclusive one and
// says who blocks it.
#[tokio::test]
async fn restic_locks_are_respected_until_restic_removes_them() {
    let bench = Bench::new().await;
    fs::write(bench.path("source/f"), noise(1, 1000)).unwrap();
    let locks = || files_below(&bench.path("repository/locks"));
    // Start a real restic backup that waits for its standard input, so that it keeps holding its repository lock.
    let mut restic = std::process::Command::new("restic")
        .args(["--no-cache", "--repo", bench.path("repository").to_str().unwrap(), "backup", "--stdin"])
        .env("RESTIC_PASSWORD", PASSWORD)
        .stdin(std::process::Stdio::piped())
        .stdout(std::process::Stdio::null())
        .spawn()
        .unwrap();
    let deadline = std::time::Instant::now() + Duration::from_secs(60);
    // restic writes the lock under a temporary name, which locks nothing, and then renames it to its SHA-256.
    while !locks().iter().any(|lock| lock.file_name().is_some_and(|name| name.len() == 64)) {
        assert!(std::time::Instant::now() < deadline, "restic did not take a lock");
        std::thread::sleep(Duration::from_millis(20));
    }
    let retention = Retention { last: Some(1), ..Retention::default() };
    let asked = retention.clone();
    let error = bench.with_repository(move |repository| repository.prune(&asked, None)).await.unwrap_err();
    assert!(matches!(&error, BackupError::Locked { .. }) && error.is_transient(), "{error}");
    assert!(error.to_string().contains(&restic.id().to_string()), "{error}");
    bench.save(&bench.path("source")).await.unwrap();
    assert_eq!(locks().len(), 1, "a backup takes a shared lock and removes it afterwards");
    // The lock of a killed restic looks like that of one which runs in a container with this host's name.
    restic.kill().unwrap();
    restic.wait().unwrap();
    bench.save(&bench.path("source")).await.unwrap();
    let error = bench.with_repository(|repository| repository.prune(&Retention::default(), None)).await.unwrap_err();
    assert!(error.to_string().contains("restic unlock") && locks().len() == 1, "{error}");
    bench.restic(&["unlock"]).unwrap();
    bench.with_repository(move |repository| repository.prune(&retention, None)).await.unwrap();
    assert!(locks().is_empty());
}

// Fluvial and restic respect each other's locks.
#[tokio::test]
async fn restic_respects_our_locks() {
    let bench = Bench::new().await;
    fs::write(bench.path("source/f"), noise(1, 1000)).unwrap();
    let source = bench.path("source").display().to_string();
    let target = bench.target();
    let handle = tokio::runtime::Handle::current();
    let hold = move |exclusive: bool, work: Box<dyn FnOnce() + Send>| {
        Repository::open(&target, &handle, CancellationToken::new())?.locked(exclusive, work)
    };
    let theirs = {
        let repository = bench.path("repository");
        let source = source.clone();
        move || crate::support::restic(&repository, PASSWORD, &["backup", &source])
    };
    let (answer, answered) = std::sync::mpsc::channel();
    let asked = theirs.clone();
    let work = Box::new(move || answer.send(asked()).unwrap());
    tokio::task::spawn_blocking(move || hold(true, work)).await.unwrap().unwrap();
    let refused = answered.recv().unwrap().unwrap_err();
    assert!(refused.contains("locked exclusively"), "{refused}");
    theirs().unwrap();
}

#[tokio::test]
async fn a_source_that_cannot_be_read_leaves_no_snapshot() {
    let bench = Bench::new().await;
    let source = bench.path("source");
    fs::write(source.join("f"), noise(1, 1000)).unwrap();
    let special = std::process::Command::new("mkfifo").arg(source.join("fifo")).status().unwrap();
    assert!(special.success());
    let error = bench.save(&source).await.unwrap_err();
    assert!(matches!(&error, BackupError::Transfer(TransferError::BadEntry { name, .. }) if name == "fifo"), "{error}");
    assert_eq!(bench.with_repository(|repository| repository.snapshots()).await.unwrap().1, 0);
}

// Promise: backups/atomic-snapshot
#[tokio::test]
async fn cancelled_backup_leaves_no_snapshot_or_lock_and_can_be_retried() {
    let bench = Bench::new().await;
    let source = bench.path("source");
    for number in 0..40 {
        fs::write(source.join(format!("f{number}")), noise(number, 4 << 20)).unwrap();
    }
    let cancel = CancellationToken::new();
    let meter = Arc::new(fluvial_backup::Meter::default());
    let running = tokio::spawn({
        let job = bench.job(&source);
        let blocks = bench.blocks.clone();
        let meter = meter.clone();
        let cancel = cancel.clone();
        async move { save(job, &blocks, meter, cancel).await }
    });
    while meter.now()[0] < 5 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    cancel.cancel();
    let error = running.await.unwrap().unwrap_err();
    assert!(matches!(error, BackupError::Transfer(TransferError::Cancelled { .. })), "{error}");
    assert!(files_below(&bench.path("repository/locks")).is_empty());
    assert_eq!(bench.with_repository(|repository| repository.snapshots()).await.unwrap().1, 0);
    let saved = bench.save(&source).await.unwrap();
    assert_eq!(saved.totals.files, 40);
    bench.restic(&["check", "--read-data"]).unwrap();
}

#[tokio::test]
async fn unexpectedly_empty_source_leaves_no_snapshot_and_no_listing() {
    let bench = Bench::new().await;
    let job = Save { expects_files: true, ..bench.job(&bench.path("source")) };
    let error = save(job, &bench.blocks, Arc::default(), CancellationToken::new()).await.unwrap_err();
    assert!(matches!(error, BackupError::SourceEmpty) && !error.is_transient(), "{error}");
    assert_eq!(bench.with_repository(|repository| repository.snapshots()).await.unwrap().1, 0);
    bench.save(&bench.path("missing")).await.unwrap_err();
    assert_eq!(fs::read_dir(bench.blocks.directory().join("scratch")).unwrap().count(), 0);
}

// An incomplete snapshot displaces neither the last complete snapshot nor a fuller incomplete one since then. Retention
// forgets nothing if a pack is missing from a snapshot that would remain, or if the backup's `--check` failed.
#[tokio::test]
async fn retention_forgets_nothing_if_a_snapshot_that_stays_lacks_data() {
    let bench = Bench::new().await;
    for size in [10, 1 << 20] {
        fs::write(bench.path("source/f"), noise(1, size)).unwrap();
        bench.save(&bench.path("source")).await.unwrap();
    }
    let packs = files_below(&bench.path("repository/data"));
    fs::remove_file(packs.iter().max_by_key(|pack| pack.metadata().unwrap().len()).unwrap()).unwrap();
    let retention = Retention { last: Some(1), ..Retention::default() };
    bench.with_repository(move |repository| repository.prune(&retention, None)).await.unwrap_err();
    assert_eq!(files_below(&bench.path("repository/snapshots")).len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_exclusive_lock_keeps_out_a_shared_one() {
    let bench = Bench::new().await;
    let nested = bench.with_repository(|repository| repository.locked(true, || repository.locked(false, || ())));
    assert!(matches!(nested.await.unwrap(), Err(BackupError::Locked { .. })));
}

// Promise: backups/retention
#[tokio::test(flavor = "multi_thread")]
async fn retention_counts_each_dataset_by_itself_and_forgets_nothing_without_a_policy() {
    let bench = Bench::new().await;
    fs::write(bench.path("source/f"), "text").unwrap();
    let mut ids = Vec::new();
    for name in ["rare", "busy", "busy"] {
        let mut job = bench.job(&bench.path("source"));
        job.dataset.name = name.into();
        ids.push(save(job, &bench.blocks, Arc::default(), CancellationToken::new()).await.unwrap().snapshot.id);
    }
    assert_eq!(bench.with_repository(|open| open.prune(&Retention::default(), None)).await.unwrap(), 0);
    let retention = Retention { last: Some(1), ..Retention::default() };
    let kept = bench.with_repository(move |open| open.prune(&retention, None).and_then(|_| open.snapshots()));
    let kept = kept.await.unwrap().0;
    assert_eq!(kept.iter().map(|snapshot| &snapshot.id).collect::<Vec<_>>(), [&ids[2], &ids[0]]);
}

// A backup or a restore that needs a pack which is missing or cut short fails as `Corrupt`, and names the pack. The
// backup writes no snapshot.
#[tokio::test]
async fn a_lost_pack_fails_backups_and_restores_until_the_index_is_repaired() {
    let bench = Bench::new().await;
    let source = bench.path("source");
    fs::write(source.join("f"), noise(1, 1 << 20)).unwrap();
    bench.save(&source).await.unwrap();
    let packs = files_below(&bench.path("repository/data"));
    let pack = packs.iter().max_by_key(|pack| pack.metadata().unwrap().len()).unwrap();
    let is_reported = |error: BackupError, fault: &str| {
        assert!(matches!(&error, BackupError::Damaged { what, .. } if what.contains(fault)), "{error}");
    };
    fs::File::options().write(true).open(pack).unwrap().set_len(1000).unwrap();
    is_reported(bench.save(&source).await.unwrap_err(), "is cut short");
    fs::remove_file(pack).unwrap();
    is_reported(bench.save(&source).await.unwrap_err(), "is missing");
    is_reported(bench.restore("early", "latest", &[]).await.unwrap_err(), "is missing");
    assert_eq!(files_below(&bench.path("repository/snapshots")).len(), 1);
    let problems = bench.with_repository(|open| open.check(true)).await.unwrap().problems;
    let pack_id = &pack.file_name().unwrap().to_str().unwrap()[..8];
    assert!(problems.iter().any(|problem| problem.contains(pack_id)), "{problems:?}");

    // `rebuild-index` is the older name of `repair index`, and works in every release of restic.
    bench.restic(&["rebuild-index"]).unwrap();
    bench.save(&source).await.unwrap();
    bench.restore("restored", "latest", &[]).await.unwrap();
    assert!(fs::read(bench.path("restored/f")).unwrap() == noise(1, 1 << 20));
}

#[tokio::test]
async fn a_prune_removes_the_unfinished_pack_of_a_killed_backup() {
    let bench = Bench::new().await;
    fs::create_dir_all(bench.path("repository/data/aa")).unwrap();
    let unfinished = bench.path(&format!("repository/data/aa/{}-tmp-17e8ee4c", "a".repeat(64)));
    let foreign = bench.path("repository/data/aa/aa-tmp-notes");
    for file in [&unfinished, &foreign] {
        fs::write(file, "text").unwrap();
    }
    bench.with_repository(|open| open.prune(&Retention::default(), None)).await.unwrap();
    assert_eq!([unfinished.exists(), foreign.exists()], [false, true]);
}

// A snapshot file that cannot be read stops neither backups nor the restore of another snapshot by its id. A restore of
// `latest` fails and names the file, since that may be the latest one. Nothing is pruned until the file is put back or
// removed.
#[tokio::test]
async fn a_damaged_snapshot_file_is_named_and_blocks_neither_backups_nor_other_snapshots() {
    let bench = Bench::new().await;
    let source = bench.path("source");
    fs::write(source.join("f"), "text").unwrap();
    let damaged = bench.save(&source).await.unwrap().snapshot.id;
    fs::write(bench.path(&format!("repository/snapshots/{damaged}")), "").unwrap();
    let sound = bench.save(&source).await.unwrap().snapshot.id;
    bench.restore("by-id", &sound, &[]).await.unwrap();
    let latest = bench.restore("latest", "latest", &[]).await.unwrap_err();
    assert!(latest.to_string().contains(&damaged), "{latest}");
    bench.with_repository(|open| open.prune(&Retention::default(), None)).await.unwrap_err();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prune_that_has_lost_its_lock_deletes_nothing() {
    let bench = Bench::new().await;
    for seed in 0..2 {
        fs::write(bench.path("source/f"), noise(seed, 1 << 20)).unwrap();
        bench.save(&bench.path("source")).await.unwrap();
    }
    let before = files_below(&bench.path("repository"));
    // Hold the prune where it reads the index, after it has taken its lock.
    let index = files_below(&bench.path("repository/index")).remove(0);
    let mut holder = std::process::Command::new("python3")
        .args(["-c", HOLD_UNTIL_UNLOCKED])
        .args([index, bench.path("repository")])
        .env("RESTIC_PASSWORD", PASSWORD)
        .stdout(std::process::Stdio::piped())
        .spawn()
        .unwrap();
    std::io::Read::read_exact(holder.stdout.as_mut().unwrap(), &mut [0]).unwrap();
    let retention = Retention { last: Some(1), ..Retention::default() };
    let error = bench.with_repository(move |repository| repository.prune(&retention, None)).await.unwrap_err();
    assert!(holder.wait().unwrap().success());
    assert!(matches!(error, BackupError::LockLost { .. }), "{error}");
    assert_eq!(files_below(&bench.path("repository")), before);
}

/// Takes a lease on a file, which makes the next process that opens it wait, and meanwhile has restic remove all locks.
const HOLD_UNTIL_UNLOCKED: &str = r#"
import fcntl, os, signal, subprocess, sys
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGIO])
fcntl.fcntl(os.open(sys.argv[1], os.O_RDWR), fcntl.F_SETLEASE, fcntl.F_WRLCK)
print(flush=True)
assert signal.sigtimedwait([signal.SIGIO], 120)
subprocess.run(["restic", "-q", "--no-cache", "-r", sys.argv[2], "unlock", "--remove-all"], check=True)
"#;
