//! Backend faults: corruption, full disks, changing sources and rejected requests.

use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::symlink;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::access::location::{Access, Location};
use fluvial_stores::backend::StorageBackend;
use fluvial_stores::error::TransferError;
use fluvial_stores::open::{OpenMount, probe};
use fluvial_transfer::copy::{CopyJob, copy, copy_between};
use fluvial_transfer::copy::{discard, discard_from_shared};
use tokio_util::sync::CancellationToken;

use crate::support::hooked::{Call, Hooked};
use crate::support::*;

type Hook = Box<dyn Fn(&RelativePath, u64) + Send + Sync>;

fn hooked(inner: Arc<dyn StorageBackend>, before_read: Hook, after_write: Hook) -> Hooked {
    Hooked::new(inner, move |call| {
        match call {
            Call::Read(path, at) => before_read(path, at),
            Call::Wrote(path, at) => after_write(path, at),
            _ => {}
        }
        true
    })
}

fn wrap(location: &Location, before_read: Hook, after_write: Hook) -> Arc<dyn StorageBackend> {
    Arc::new(hooked(location.open_target().unwrap(), before_read, after_write))
}

fn nothing() -> Hook {
    Box::new(|_, _| {})
}

fn open(location: &Location) -> Vec<OpenMount> {
    vec![OpenMount { path: RelativePath::root(), backend: location.open().unwrap() }]
}

// Promise: migrations/verified-copy
#[tokio::test(flavor = "multi_thread")]
async fn target_corruption_is_detected_and_recopied() {
    for damaged in ["plain.txt", "large/odd"] {
        let bench = Bench::new();
        make_tree(&bench.path("source"));
        let source = local(&bench.path("source"));
        let target = local(&bench.path("target"));
        let file = bench.path("target.partial").join(damaged);
        let damage: Hook = Box::new(move |path, _| {
            if path.as_str() == damaged {
                // Preserve the mtime, as disk corruption would.
                let out = fs::File::options().write(true).open(&file).unwrap();
                let time = out.metadata().unwrap().modified().unwrap();
                std::os::unix::fs::FileExt::write_all_at(&out, b"X", 2).unwrap();
                out.set_modified(time).unwrap();
            }
        });
        let job = job("1", source.clone(), target.clone());
        let refused = copy_between(job.clone(), bench.context(), open(&source), wrap(&target, nothing(), damage)).await;
        let error = refused.unwrap_err();
        // A small file may report `Changed` instead, because the write altered its version token.
        let noticed = matches!(&error, TransferError::DigestMismatch { path, .. } | TransferError::Changed { path, .. } if path == damaged);
        assert!(noticed, "{error:?}");
        assert!(!bench.path("target").exists());
        copy(job, bench.context()).await.unwrap();
        assert_same(&bench.path("source"), &bench.path("target"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_of_small_files_notices_damage_and_copies_a_changed_file_as_it_is_now() {
    let bench = Bench::new();
    let root = bench.path("source");
    let damaged = bench.path("damaged.partial/5");
    (0..20).for_each(|number| write(&root, &number.to_string(), b"listed", 0o640, number));
    let source = local(&root);
    let one_stream = |name| CopyJob { streams: 1, ..job(name, source.clone(), local(&bench.path(name))) };
    let damage: Hook = Box::new(move |path, _| {
        if path.as_str() == "5" {
            fs::write(&damaged, "LISTED").unwrap();
        }
    });
    let target = wrap(&local(&bench.path("damaged")), nothing(), damage);
    let error = copy_between(one_stream("damaged"), bench.context(), open(&source), target).await.unwrap_err();
    assert!(matches!(error, TransferError::DigestMismatch { .. } | TransferError::Changed { .. }), "{error:?}");

    // Change file `1` when the hook sees file `0`, which comes just before it in the same batch.
    let change: Hook = Box::new(move |path, _| {
        if path.as_str() == "0" {
            write(&root, "1", b"changed", 0o600, 99);
        }
    });
    let target = wrap(&local(&bench.path("target")), nothing(), change);
    let report = copy_between(one_stream("target"), bench.context(), open(&source), target).await.unwrap();
    assert_eq!((report.changes.added, report.changes.bytes, report.bytes_copied), (20, 121, 121));
    assert_same(&bench.path("source"), &bench.path("target"));
}

#[tokio::test(flavor = "multi_thread")]
async fn late_part_from_abandoned_run_retries_the_file() {
    let minio = Minio::start();
    let bench = Bench::new();
    make_tree(&bench.path("source"));
    let source = local(&bench.path("source"));
    let target = minio.location("x");
    for (late_parts, fails) in [(100, true), (1, false)] {
        let backend = hooked(target.open_target().unwrap(), nothing(), nothing());
        backend.late_parts.store(late_parts, Ordering::Relaxed);
        let backend = Arc::new(backend);
        let ctx = bench.context();
        let progress = ctx.progress.subscribe();
        let done = copy_between(job("1", source.clone(), target.clone()), ctx, open(&source), backend.clone()).await;
        assert!(backend.late_parts.load(Ordering::Relaxed) < late_parts);
        match done {
            Ok(report) => {
                assert!(!fails);
                assert_eq!(progress.borrow().bytes_done, report.totals.bytes);
            }
            Err(error) => assert!(fails && error.is_transient(), "{error:?}"),
        }
    }
    copy(job("back", target, local(&bench.path("back"))), bench.context()).await.unwrap();
    assert_same(&bench.path("source"), &bench.path("back"));
}

// Promise: migrations/verified-copy
#[tokio::test(flavor = "multi_thread")]
async fn unexpected_file_in_target_fails_verification() {
    let bench = Bench::new();
    make_tree(&bench.path("source"));
    let source = local(&bench.path("source"));
    let target = local(&bench.path("target"));
    let partial = bench.path("target.partial");
    let intrude: Hook = Box::new(move |_, _| fs::write(partial.join("extra"), b"1").unwrap());
    let job = job("1", source.clone(), target.clone());
    let refused = copy_between(job.clone(), bench.context(), open(&source), wrap(&target, nothing(), intrude)).await;
    let Err(TransferError::TargetMismatch { extra, missing, different, .. }) = refused else { panic!("{refused:?}") };
    assert_eq!((extra, missing, different), (vec![RelativePath::parse("extra").unwrap()], vec![], vec![]));
    // The next run removes the unexpected file.
    copy(job, bench.context()).await.unwrap();
    assert_same(&bench.path("source"), &bench.path("target"));
}

// Promise: migrations/source-changed
#[tokio::test(flavor = "multi_thread")]
async fn a_changed_file_is_copied_whole_and_a_new_one_is_left_to_the_next_pass() {
    let bench = Bench::new();
    make_tree(&bench.path("source"));
    let source = local(&bench.path("source"));
    let target = local(&bench.path("target"));
    let root = bench.path("source");
    let times = AtomicUsize::new(0);
    let change: Hook = Box::new(move |path, offset| {
        if path.as_str() == "large/odd" && offset == 4 << 20 && times.fetch_add(1, Ordering::SeqCst) == 0 {
            write(&root, "added", b"new", 0o644, 99);
            // Replace the file with a rename. Its other parts are being read meanwhile, and a half-written file would
            // be copied as it is.
            write(&root, "next", &bytes(9, (13 << 20) + 17), 0o644, 99);
            fs::rename(root.join("next"), root.join("large/odd")).unwrap();
        }
    });
    let backend = Arc::new(hooked(source.open().unwrap(), change, nothing()));
    let mounts = vec![OpenMount { path: RelativePath::root(), backend }];
    let job = job("1", source, target.clone());
    copy_between(job, bench.context(), mounts, target.open_target().unwrap()).await.unwrap();
    fs::remove_file(bench.path("source/added")).unwrap();
    assert_same(&bench.path("source"), &bench.path("target"));
}

#[tokio::test(flavor = "multi_thread")]
async fn constantly_changing_source_fails_naming_the_path() {
    let minio = Minio::start();
    let bench = Bench::new();
    make_tree(&bench.path("source"));
    let source = local(&bench.path("source"));
    let target = minio.location("x");
    let root = bench.path("source");
    let change: Hook = Box::new(move |path, _| {
        if path.as_str() == "plain.txt" {
            let time = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_nanos();
            write(&root, "plain.txt", b"hello", 0o644, time as u64);
        }
    });
    let backend = Arc::new(hooked(source.open().unwrap(), change, nothing()));
    let mounts = vec![OpenMount { path: RelativePath::root(), backend }];
    let refused =
        copy_between(job("1", source, target.clone()), bench.context(), mounts, target.open_target().unwrap()).await;
    let Err(TransferError::Incomplete { what }) = refused else { panic!("{refused:?}") };
    assert!(what.starts_with("1 failed: \"plain.txt\" (it changed"), "{what}");
    discard("1", &permit(&target).await, &bench.journal()).await.unwrap();
}

// Promise: migrations/source-changed
#[tokio::test(flavor = "multi_thread")]
async fn a_file_that_never_stops_growing_is_copied_if_it_is_only_appended_to() {
    use std::os::unix::fs::FileExt as _;
    for (size, has_header) in [(100, false), (3 << 20, false), (100, true), (3 << 20, true)] {
        let bench = Bench::new();
        write(&bench.path("source"), "log", &bytes(1, size), 0o644, 1);
        let source = local(&bench.path("source"));
        let target = local(&bench.path("mirror"));
        let log = std::sync::Mutex::new(fs::File::options().write(true).open(bench.path("source/log")).unwrap());
        let grow: Hook = Box::new(move |_, _| {
            let log = log.lock().unwrap();
            let length = log.metadata().unwrap().len();
            log.write_all_at(b"line\n", length).unwrap();
            if has_header {
                log.write_all_at(&length.to_le_bytes(), 0).unwrap();
            }
        });
        let backend = Arc::new(hooked(source.open().unwrap(), grow, nothing()));
        let job = mirror(&source, &target, None);
        let mounts = vec![OpenMount { path: RelativePath::root(), backend }];
        let report = copy_between(job.clone(), bench.context(), mounts, job.open_target().unwrap()).await.unwrap();
        let is_prefix =
            |copied: Vec<u8>| copied.len() > size && fs::read(bench.path("source/log")).unwrap().starts_with(&copied);
        assert_eq!(fs::read(bench.path("mirror/log")).ok().map(is_prefix), (!has_header).then_some(true));
        assert_eq!(report.is_complete(), !has_header);
        copy(job, bench.context()).await.unwrap();
        assert_same(&bench.path("source"), &bench.path("mirror"));
    }
}

// Promise: migrations/source-changed
#[tokio::test(flavor = "multi_thread")]
async fn files_may_vanish_during_a_copy_but_not_most_of_them() {
    for (vanishing, fails) in [(2, false), (6, true)] {
        let bench = Bench::new();
        let root = bench.path("source");
        (0..10).for_each(|number| write(&root, &number.to_string(), b"1", 0o644, 1));
        let source = local(&root);
        let target = local(&bench.path("target"));
        let vanish: Hook = Box::new(move |path, _| {
            if path.as_str().parse::<u64>().unwrap() < vanishing {
                fs::remove_file(root.join(path.as_str())).unwrap();
            }
        });
        let backend = Arc::new(hooked(source.open().unwrap(), vanish, nothing()));
        let mounts = vec![OpenMount { path: RelativePath::root(), backend }];
        match copy_between(job("1", source, target.clone()), bench.context(), mounts, target.open_target().unwrap())
            .await
        {
            Ok(report) => assert_eq!((fails, report.totals.files, report.files.left_out), (false, 8, 2)),
            Err(error) => assert!(fails && matches!(error, TransferError::SourceChanged { .. }), "{error:?}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn full_target_is_reported_and_copy_resumes_with_space() {
    let bench = Bench::new();
    make_tree(&bench.path("source"));
    // So many zeros leave it open whether the copy fits, so it begins.
    fs::File::create(bench.path("source/sparse")).unwrap().set_len(20 << 20).unwrap();
    let disk = bench.path("disk");
    fs::create_dir(&disk).unwrap();
    let mount = |arguments: &[&str]| {
        let done = Command::new("mount").args(arguments).arg("tmpfs").arg(&disk).status().unwrap();
        assert!(done.success(), "this test mounts a tmpfs and needs root");
    };
    mount(&["-t", "tmpfs", "-o", "size=8m"]);
    let job = job("1", local(&bench.path("source")), local(&disk.join("target")));
    let full = copy(job.clone(), bench.context()).await;
    mount(&["-o", "remount,size=64m"]);
    let finished = copy(job, bench.context()).await;
    let same = finished.is_ok().then(|| describe(&disk.join("target")));
    mount(&["-o", "remount,ro"]);
    let read_only = probe(&local(&disk.join("target")), Access::Write).await;
    assert!(Command::new("umount").arg(&disk).status().unwrap().success());
    assert!(matches!(&full, Err(TransferError::NoSpace { .. })), "{full:?}");
    assert!(finished.unwrap().bytes_reused > 0);
    assert_eq!(same.unwrap(), describe(&bench.path("source")));
    assert!(matches!(read_only, Err(TransferError::ReadOnly { .. })), "{read_only:?}");
}

// The scan of a folder fails at a name that is not UTF-8, or at a special file. Entries that the agent may not read are
// reported as `Unreadable`. The source option `skip_unsupported=true` leaves all of these out instead.
#[tokio::test(flavor = "multi_thread")]
#[allow(clippy::type_complexity)]
async fn unsupported_entries_are_rejected_with_escaped_names() {
    let cases: [(&str, &dyn Fn(&std::path::Path), &str); 3] = [
        (
            "latin",
            &|root| fs::write(root.join(std::ffi::OsStr::from_bytes(b"caf\xe9")), b"").unwrap(),
            "\"caf\\\\xe9\" cannot be part of a dataset: its name is not UTF-8",
        ),
        (
            "fifo",
            &|root| nix::unistd::mkfifo(&root.join("pipe"), nix::sys::stat::Mode::S_IRWXU).unwrap(),
            "\"pipe\" cannot be part of a dataset: it is a fifo",
        ),
        (
            "socket",
            &|root| drop(std::os::unix::net::UnixListener::bind(root.join("s")).unwrap()),
            "\"s\" cannot be part of a dataset: it is a socket",
        ),
    ];
    for (name, make, message) in cases {
        let bench = Bench::new();
        fs::create_dir(bench.path(name)).unwrap();
        make(&bench.path(name));
        let refused = scan(&at_root(local(&bench.path(name))), &bench.blocks(), CancellationToken::new()).await;
        let shown = refused.unwrap_err().to_string();
        let hint = "the option skip_unsupported=true leaves such entries out";
        assert_eq!(shown, format!("list {}: {message}; {hint}", bench.path(name).display()));

        write(&bench.path(name), "file", b"1", 0o644, 1);
        let mut source = local(&bench.path(name));
        source.options.insert("skip_unsupported".into(), "true".into());
        let found = scan(&at_root(source.clone()), &bench.blocks(), CancellationToken::new()).await.unwrap();
        assert_eq!((found.totals.files, found.skipped.left_out), (1, 1));
        copy(job("1", source, local(&bench.path("target"))), bench.context()).await.unwrap();
    }
}

// A version keeps a symlink that is absolute or points out of the tree, and nothing is read through it.
// `skip_unsupported=true` leaves such links out, unless the dataset was registered for a folder.
#[tokio::test(flavor = "multi_thread")]
async fn a_scan_keeps_links_that_leave_the_tree_unless_it_skips_them() {
    let bench = Bench::new();
    write(&bench.path("source"), "file", b"1", 0o644, 1);
    symlink("/etc/passwd", bench.path("source/absolute")).unwrap();
    symlink("../../x", bench.path("source/up")).unwrap();
    let mut source = local(&bench.path("source"));
    for (skips, files, left_out) in [("false", 3, 0), ("true", 1, 2)] {
        source.options.insert("skip_unsupported".into(), skips.into());
        let found = scan(&at_root(source.clone()), &bench.blocks(), CancellationToken::new()).await.unwrap();
        assert_eq!((found.totals.files, found.skipped.left_out), (files, left_out));
        assert_eq!(found.skipped.line().contains("--follow-links"), left_out > 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_of_another_tool_are_plain_files() {
    let minio = Minio::start();
    let bench = Bench::new();
    minio.put("x/a b/c", b"1").await;
    minio.put("x/d+e%20", b"22").await;
    let report = copy(job("1", minio.location("x"), local(&bench.path("t"))), bench.context()).await.unwrap();
    assert_eq!((report.totals.files, report.totals.dirs, report.totals.bytes), (2, 1, 3));
    assert_eq!(fs::read(bench.path("t").join("a b/c")).unwrap(), b"1");
    assert_eq!(fs::read(bench.path("t").join("d+e%20")).unwrap(), b"22");
}

#[tokio::test(flavor = "multi_thread")]
async fn probe_errors_are_specific() {
    let minio = Minio::start();
    let bench = Bench::new();
    probe(&minio.location("x"), Access::Write).await.unwrap();
    probe(&minio.location(""), Access::Read).await.unwrap();
    assert_eq!(fs::read_dir(minio.data.path().join(BUCKET)).unwrap().count(), 0);
    let absent = probe(&minio.location("x"), Access::Read).await;
    assert!(matches!(absent, Err(TransferError::NotFound { .. })), "{absent:?}");
    let mut no_bucket = minio.location("x");
    no_bucket.uri = "s3://no-such-bucket/x".into();
    let no_bucket = probe(&no_bucket, Access::Read).await;
    assert!(matches!(no_bucket, Err(TransferError::NoSuchBucket { .. })), "{no_bucket:?}");
    for (key, value) in [("secret_access_key", "wrong-secret"), ("access_key_id", "nobody")] {
        let mut refused = minio.location("x");
        refused.secrets.insert(key.into(), value.into());
        let refused = probe(&refused, Access::Read).await;
        assert!(matches!(refused, Err(TransferError::CredentialsRefused { .. })), "{refused:?}");
        assert!(!format!("{refused:?}").contains(value));
    }
    let mut unsigned = minio.location("x");
    unsigned.secrets.clear();
    let unsigned = probe(&unsigned, Access::Read).await;
    assert!(matches!(unsigned, Err(TransferError::Denied { .. })), "{unsigned:?}");
    let (closed, _reservation) = reserve_port();
    let nowhere = probe(&minio.location_at(closed, "x"), Access::Read).await;
    assert!(matches!(nowhere, Err(TransferError::Unreachable { .. })), "{nowhere:?}");
    let gone = probe(&local(&bench.path("gone")), Access::Read).await;
    assert!(matches!(gone, Err(TransferError::NotFound { .. })), "{gone:?}");
    probe(&local(&bench.path("gone/deeper")), Access::Write).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_of_another_writer_in_a_shared_target_are_kept() {
    let minio = Minio::start();
    let bench = Bench::new();
    write(&bench.path("source"), "ours", b"1", 0o644, 1);
    let source = local(&bench.path("source"));
    let target = minio.location("x");
    let job = CopyJob { shares_target: true, ..job("1", source.clone(), target.clone()) };
    // A first attempt finds the target empty and fails.
    let missing = CopyJob { sources: at_root(local(&bench.path("missing"))), ..job.clone() };
    copy(missing, bench.context()).await.unwrap_err();
    minio.put("x/directory/theirs", b"2").await;

    let failed = copy(job, bench.context()).await;
    assert!(matches!(&failed, Err(TransferError::TargetMismatch { .. })), "{failed:?}");
    let store = target.open().unwrap();
    let exists = async |path| store.stat(&RelativePath::parse(path).unwrap()).await.is_ok();
    assert_eq!([exists("ours").await, exists("directory/theirs").await], [true, true]);
    discard_from_shared("1", &permit(&target).await, &bench.journal()).await.unwrap();
    assert_eq!([exists("ours").await, exists("directory/theirs").await], [false, true]);
}

#[tokio::test(flavor = "multi_thread")]
async fn directory_that_somebody_fills_during_the_copy_is_kept() {
    let bench = Bench::new();
    write(&bench.path("source"), "ours", b"1", 0o644, 1);
    let source = local(&bench.path("source"));
    let target = local(&bench.path("target"));
    let directory = bench.path("target");
    let fill: Hook = Box::new(move |_, _| write(&directory, "theirs", b"2", 0o644, 1));
    let mounts = vec![OpenMount { path: RelativePath::root(), backend: source.open().unwrap() }];
    let job = job("1", source, target.clone());
    copy_between(job.clone(), bench.context(), mounts, wrap(&target, nothing(), fill)).await.unwrap_err();
    copy(job, bench.context()).await.expect_err("their directory is not the copy");
    discard("1", &permit(&target).await, &bench.journal()).await.unwrap();
    assert!(bench.path("target/theirs").exists() && !bench.path("target.partial").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn finished_copy_is_completed_on_a_new_server() {
    let old = Minio::start();
    let new = Minio::start();
    let bench = Bench::new();
    for name in ["a", "b"] {
        write(&bench.path("source"), name, b"1", 0o644, 1);
    }
    let to = |server: &Minio| job("1", local(&bench.path("source")), server.location("x"));
    copy(to(&old), bench.context()).await.unwrap();
    new.put("x/a", b"half").await;
    copy(to(&new), bench.context()).await.unwrap();
    copy(job("2", new.location("x"), local(&bench.path("back"))), bench.context()).await.unwrap();
    assert_same(&bench.path("source"), &bench.path("back"));
}
