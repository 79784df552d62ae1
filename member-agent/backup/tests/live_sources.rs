//! Sources that are in use, have bad files, or are mirrors.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::UNIX_EPOCH;

use bytes::Bytes;
use fluvial_backup::{BackupError, Retention, Save, Saved, save};
use fluvial_base::copies::file_report::{self, ReportedFile, Summary};
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::storage::backends::Capabilities;
use fluvial_stores::access::location::Access;
use fluvial_stores::backend::readonly::{ReadOnly, Source};
use fluvial_stores::backend::{Detail, Found, Reader, Tag};
use fluvial_stores::error::TransferError;
use tokio::sync::mpsc;

use crate::support::{Bench, PASSWORD, describe, files_below, noise, restic};

/// The size in bytes of a file that is large enough to be read in two parts.
const LARGE: usize = 5 << 20;

/// A reader of a directory that calls a test's hook before each lookup, and before each read with the read's offset.
struct Hooked<H> {
    inner: Arc<dyn Reader>,
    detail: Detail,
    hook: H,
}

#[fluvial_macros::dyn_async]
impl<H: Fn(&str, Option<u64>) -> Result<(), TransferError> + Send + Sync + 'static> Source for Hooked<H> {
    fn name(&self) -> &str {
        self.inner.name()
    }

    fn capabilities(&self) -> Capabilities {
        if self.detail == Detail::Tags { Capabilities::OBJECTS } else { Capabilities::TREE }
    }

    async fn probe(&self) -> Result<(), TransferError> {
        self.inner.probe(Access::Read).await
    }

    async fn list(&self, detail: Detail, found: mpsc::Sender<Found>) -> Result<(), TransferError> {
        self.inner.list(detail, found).await
    }

    async fn stat(&self, path: &RelativePath) -> Result<Found, TransferError> {
        (self.hook)(path.as_str(), None)?;
        self.inner.stat(path).await
    }

    async fn read(&self, path: &RelativePath, tag: Option<&Tag>, at: u64, length: u64) -> Result<Bytes, TransferError> {
        (self.hook)(path.as_str(), Some(at))?;
        self.inner.read(path, tag, at, length).await
    }
}

fn hooked(
    bench: &Bench,
    detail: Detail,
    hook: impl Fn(&str, Option<u64>) -> Result<(), TransferError> + Send + Sync + 'static,
) -> Save {
    let mut job = bench.job(&bench.path("source"));
    job.sources[0].backend = Arc::new(ReadOnly(Hooked { inner: job.sources[0].backend.clone(), detail, hook }));
    job
}

async fn run(bench: &Bench, job: Save) -> Result<Saved, BackupError> {
    save(job, &bench.blocks, Arc::default(), Default::default()).await
}

async fn bench_with(names: &str) -> Bench {
    let bench = Bench::new().await;
    for (seed, name) in (0..).zip(names.split(' ')) {
        let size = if name.starts_with("large") { LARGE } else { 10 };
        fs::write(bench.path("source").join(name), noise(seed, size)).unwrap();
    }
    bench
}

fn rows(bench: &Bench, report: &Summary) -> Vec<String> {
    let rows = file_report::read(report.rows_root.parse().unwrap(), bench.blocks.getter());
    let rows = rows.map(|row| serde_json::from_str::<ReportedFile>(&row.unwrap()).unwrap());
    rows.map(|row| format!("{:?} {}", row.reason, row.path)).collect()
}

fn denied_if(is_denied: bool, path: &str) -> Result<(), TransferError> {
    if is_denied {
        Err(TransferError::Denied { op: "read", backend: "test".into(), path: path.into(), cause: String::new() })
    } else {
        Ok(())
    }
}

// A file that changes during a backup is saved whole or reported. If more than half of the files vanish, no snapshot is
// written.
#[tokio::test]
async fn files_that_change_are_saved_whole_or_reported() {
    let bench = bench_with("busy gone large-busy large-gone large-once once still").await;
    let source = bench.path("source");
    let writes = AtomicUsize::new(1);
    let reads = AtomicUsize::new(0);
    let job = hooked(&bench, Detail::Full, move |name, offset| {
        let file = source.join(name);
        let size = file.metadata().map_or(0, |found| found.len() as usize);
        match (name, offset, size) {
            ("busy", Some(_), _)
            | ("large-busy", Some(1..), _)
            | ("once", _, 10)
            | ("large-once", Some(1..), LARGE) => {
                let number = writes.fetch_add(1, Ordering::Relaxed);
                fs::write(file, noise(100 + number as u64, size + 1)).unwrap();
            }
            ("gone", _, 1..) | ("large-gone", Some(1..), _) => fs::remove_file(file).unwrap(),
            ("still", ..) => assert_eq!(reads.fetch_add(1, Ordering::Relaxed), 0, "it is read once"),
            _ => {}
        }
        Ok(())
    });
    let saved = run(&bench, job).await.unwrap();
    let expected = ["Changing busy", "Vanished gone", "Changing large-busy", "Vanished large-gone"];
    assert_eq!(rows(&bench, &saved.files), expected);
    assert_eq!(files_below(&bench.path("repository/snapshots")).len(), 1);
    assert_eq!(bench.restore("restored", &saved.snapshot.id, &[]).await.unwrap().copy.root, saved.root);
    for busy in ["source/busy", "source/large-busy"] {
        fs::remove_file(bench.path(busy)).unwrap();
    }
    assert_eq!(describe(&bench.path("restored")), describe(&bench.path("source")));
    bench.restic(&["check", "--read-data"]).unwrap();
}

#[tokio::test]
async fn source_that_mostly_vanishes_leaves_no_snapshot() {
    let bench = bench_with("a b stays").await;
    let source = bench.path("source");
    let job = hooked(&bench, Detail::Full, move |name, offset| {
        if name != "stays" && offset.is_some() {
            fs::remove_file(source.join(name)).unwrap();
        }
        Ok(())
    });
    let error = run(&bench, job).await.unwrap_err();
    assert!(
        matches!(error, BackupError::SourceVanished { vanished: 2, listed: 3 }) && !error.is_transient(),
        "{error}"
    );
    assert_eq!(bench.with_repository(|repository| repository.snapshots()).await.unwrap().1, 0);
}

// Promise: backups/atomic-snapshot
// Promise: backups/incomplete-snapshot
#[tokio::test]
async fn bad_files_are_reported_and_the_next_backup_reads_only_them() {
    let bench = bench_with("fine large no-get no-head").await;
    let job = hooked(&bench, Detail::Tags, |name, offset| {
        denied_if(matches!((name, offset), ("large", Some(1..)) | ("no-get", Some(_)) | ("no-head", None)), name)
    });
    let saved = run(&bench, job.clone()).await.unwrap();
    assert_eq!(rows(&bench, &saved.files), ["Unreadable large", "Unreadable no-get", "Unreadable no-head"]);
    // Repeat the job as a restarted agent would, with the source gone in the meantime.
    let again = run(&bench, Save { id: job.id, ..bench.job(&bench.path("gone")) }).await.unwrap();
    assert_eq!(again, Saved { bytes_read: 0, ..saved.clone() });

    assert_eq!(bench.restore("whole", "latest", &[]).await.unwrap().lacks, saved.files);
    assert_eq!(files_below(&bench.path("whole")), [bench.path("whole/fine")]);
    assert_eq!(bench.restore("part", "latest", &["fine"]).await.unwrap().lacks, Summary::default());
    let next = bench.save(&bench.path("source")).await.unwrap();
    assert_eq!((next.bytes_read, next.files), (LARGE as u64 + 20, Summary::default()));
}

#[test]
fn closed_directory_costs_nothing_of_the_rest() {
    // Root can read every file, so the runtime's threads access files as `nobody`. Without root, this has no effect.
    let as_nobody = || _ = nix::unistd::setfsuid(nix::unistd::Uid::from_raw(65_534));
    let test = async {
        let bench = bench_with("fine secret").await;
        fs::create_dir(bench.path("source/closed")).unwrap();
        for path in ["source/closed", "source/secret"] {
            fs::set_permissions(bench.path(path), fs::Permissions::from_mode(0o000)).unwrap();
        }
        let saved = bench.save(&bench.path("source")).await.unwrap();
        assert_eq!(rows(&bench, &saved.files), ["Unreadable closed", "Unreadable secret"]);
        assert_eq!(saved.totals.files, 1);
        fs::remove_dir(bench.path("source/closed")).unwrap();
    };
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().on_thread_start(as_nobody).build().unwrap();
    // Start the library's global threads, which other tests share, before any thread drops its privileges.
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let bench = bench_with("f").await;
        bench.save(&bench.path("source")).await.unwrap();
    });
    runtime.block_on(runtime.spawn(test)).unwrap();
}

// An incomplete snapshot displaces neither the last complete snapshot nor a fuller incomplete one since then.
#[tokio::test]
async fn incomplete_snapshots_displace_neither_the_last_complete_one_nor_the_fullest() {
    let bench = bench_with("a b").await;
    let mut ids = Vec::new();
    for (size, bad) in ["", "", "a", "a", "ab"].into_iter().enumerate() {
        for name in ["source/a", "source/b"] {
            fs::write(bench.path(name), noise(0, size + 1)).unwrap();
        }
        let job = hooked(&bench, Detail::Full, move |name, _| denied_if(bad.contains(name), name));
        ids.push(run(&bench, job).await.unwrap().snapshot.id);
    }
    let retention = Retention { last: Some(1), ..Retention::default() };
    let kept = bench.with_repository(move |open| open.prune(&retention, None).and_then(|_| open.snapshots()));
    let kept = kept.await.unwrap().0;
    assert_eq!(kept.iter().map(|snapshot| &snapshot.id).collect::<Vec<_>>(), [&ids[4], &ids[3], &ids[1]]);
}

// Promise: backups/incremental
#[tokio::test]
async fn file_rewritten_with_the_same_size_and_time_is_saved_again_once() {
    let bench = Bench::new().await;
    for text in ["one", "two"] {
        fs::write(bench.path("source/f"), text).unwrap();
        fs::File::open(bench.path("source/f")).unwrap().set_modified(UNIX_EPOCH).unwrap();
        assert_eq!(bench.save(&bench.path("source")).await.unwrap().bytes_read, 3);
    }
    assert_eq!(bench.save(&bench.path("source")).await.unwrap().bytes_read, 0);
    bench.restore("restored", "latest", &[]).await.unwrap();
    assert_eq!(fs::read(bench.path("restored/f")).unwrap(), b"two");
}

#[tokio::test]
async fn a_backup_holds_a_lock_while_it_reads() {
    let bench = bench_with("a").await;
    let locks = bench.path("repository/locks");
    let job = hooked(&bench, Detail::Full, move |name, _| {
        let is_locked = fs::read_dir(&locks).is_ok_and(|mut entries| entries.next().is_some());
        denied_if(!is_locked, name)
    });
    let saved = run(&bench, job).await.unwrap();
    assert_eq!((saved.bytes_read, saved.files), (10, Summary::default()));
}

// A backup checks that its lock still exists before it writes an index or its snapshot, and a prune before each
// deletion. If the lock was removed, for example while the machine slept, the work stops, and a backup begins again.
#[tokio::test(flavor = "multi_thread")]
async fn a_backup_whose_lock_is_removed_for_a_prune_writes_nothing_that_names_lost_data() {
    // The second source needs no new contents, since it has only those of a forgotten snapshot.
    for has_stored_contents in [false, true] {
        let bench = bench_with("large z").await;
        if has_stored_contents {
            let id = bench.save(&bench.path("source")).await.unwrap().snapshot.id;
            bench.restic(&["forget", &id]).unwrap();
        }
        let repository = bench.path("repository");
        let pruned = std::sync::Once::new();
        let job = hooked(&bench, Detail::Full, move |name, offset| {
            if name == "z" && offset.is_some() {
                pruned.call_once(|| {
                    restic(&repository, PASSWORD, &["unlock", "--remove-all"]).unwrap();
                    restic(&repository, PASSWORD, &["prune"]).unwrap();
                });
            }
            Ok(())
        });
        let error = run(&bench, job).await.unwrap_err();
        assert!(matches!(error, BackupError::LockLost { .. }) && error.is_transient(), "{error}");
        assert_eq!(files_below(&bench.path("repository/snapshots")).len(), 0);
        bench.save(&bench.path("source")).await.unwrap();
        bench.restic(&["check", "--read-data"]).unwrap();
    }
}

#[tokio::test]
async fn mirror_is_saved_as_its_version_describes_it() {
    let bench = bench_with("a b").await;
    let root = bench.save(&bench.path("source")).await.unwrap().root;
    fs::write(bench.path("source/foreign"), "theirs").unwrap();
    fs::File::open(bench.path("source/a")).unwrap().set_modified(UNIX_EPOCH).unwrap();
    let mut job = hooked(&bench, Detail::Tags, |name, _| denied_if(name == "foreign", name));
    job.source_root = Some(root);
    job.dataset.name = "other".into();
    let saved = run(&bench, job).await.unwrap();
    assert_eq!((saved.root, saved.bytes_read, saved.files), (root, 20, Summary::default()));
}

// A resumed backup reads the files again, but does not store again what the repository's index names, which is written
// about once a minute.
// Promise: backups/atomic-snapshot
#[tokio::test]
async fn the_attempt_after_an_outage_stores_only_what_is_missing() {
    let bench = bench_with("large later").await;
    let job = hooked(&bench, Detail::Full, |name, _| match name {
        "later" => Err(TransferError::Cancelled { op: "read" }),
        _ => Ok(()),
    });
    run(&bench, job).await.unwrap_err();
    assert_eq!(files_below(&bench.path("repository/snapshots")).len(), 0);
    let saved = bench.save(&bench.path("source")).await.unwrap();
    assert!(saved.snapshot.added_bytes < 10_000, "{saved:?}");
    bench.restic(&["check", "--read-data"]).unwrap();
}

// Promise: backups/incremental
#[tokio::test]
async fn an_unchanged_file_whose_chunks_are_lost_is_saved_again() {
    let bench = bench_with("large small").await;
    bench.save(&bench.path("source")).await.unwrap();
    // The first backup's pack, which is deleted below, also holds that snapshot's catalog files. So make a second
    // snapshot to serve as the next backup's parent.
    fs::write(bench.path("source/new"), "new").unwrap();
    bench.save(&bench.path("source")).await.unwrap();
    let packs = files_below(&bench.path("repository/data"));
    fs::remove_file(packs.iter().max_by_key(|pack| pack.metadata().unwrap().len()).unwrap()).unwrap();
    bench.restic(&["rebuild-index"]).unwrap();
    let error = bench.restore("damaged", "latest", &[]).await.unwrap_err();
    assert!(error.to_string().contains("\"large\" cannot be restored"), "{error}");

    assert_eq!(bench.save(&bench.path("source")).await.unwrap().bytes_read, LARGE as u64 + 10);
    bench.restore("restored", "latest", &[]).await.unwrap();
    assert_eq!(describe(&bench.path("restored")), describe(&bench.path("source")));
}
