//! Directories as agents find them: volumes, missing privileges and file systems that round.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::process::Command;

use bytes::Bytes;
use fluvial_base::copies::file_report::FileReason;
use fluvial_base::manifest::File;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::reporting::causes::chain;
use fluvial_stores::backend::Attributes;
use fluvial_stores::error::TransferError;
use fluvial_transfer::copy::{copy, discard};
use fluvial_transfer::inspect::contents;
use nix::unistd::{Uid, setfsuid};
use tokio_util::sync::CancellationToken;

use crate::support::*;

/// Runs `work` with the file permissions of `nobody`, who may write in the bench's directory.
fn unprivileged<T>(bench: &Bench, work: impl Future<Output = T>) -> T {
    assert!(nix::unistd::geteuid().is_root(), "this test changes its user and needs root");
    fs::set_permissions(bench.path(""), Permissions::from_mode(0o777)).unwrap();
    // The file system's user is a property of the thread, which the threads that it starts inherit.
    setfsuid(Uid::from_raw(65534));
    let result = tokio::runtime::Runtime::new().unwrap().block_on(work);
    setfsuid(Uid::from_raw(0));
    result
}

fn path(text: &str) -> RelativePath {
    RelativePath::parse(text).unwrap()
}

#[test]
fn unreadable_lost_and_found_is_left_out_but_other_directories_are_not() {
    let bench = Bench::new();
    let source = bench.path("source");
    write(&source, "file", b"1", 0o644, 1);
    let add_closed = |name| {
        fs::create_dir(source.join(name)).unwrap();
        fs::set_permissions(source.join(name), Permissions::from_mode(0o700)).unwrap();
    };
    let scanned = || async { scan(&at_root(local(&source)), &bench.blocks(), CancellationToken::new()).await };
    add_closed("lost+found");
    let found = unprivileged(&bench, scanned()).unwrap();
    assert_eq!(found.skipped.line(), "1 left out: \"lost+found\" (only root can read it)");
    let job = job("1", local(&source), local(&bench.path("target")));
    let copied = unprivileged(&bench, async { copy(job, bench.context()).await }).unwrap();
    assert_eq!((copied.totals, found.totals.files), (found.totals, 1));

    add_closed("private");
    let found = unprivileged(&bench, scanned()).unwrap();
    assert_eq!(found.skipped.line(), "1 left out, 1 failed: \"private\" (the agent may not list it)");
}

#[test]
fn a_comparison_names_an_unreadable_directory_that_only_the_target_has() {
    let bench = Bench::new();
    let ends = ["source", "target"].map(|name| bench.path(name));
    ends.iter().for_each(|end| write(end, "file", b"1", 0o644, 1));
    write(&ends[1], "closed/theirs", b"2", 0o644, 1);
    fs::set_permissions(ends[1].join("closed"), Permissions::from_mode(0o700)).unwrap();
    let [source, target] = ends.map(|end| at_root(local(&end))[0].open().unwrap());
    let compared = async { contents::compare(&source, &target, false, &bench.blocks()).await };
    let (equal, report) = unprivileged(&bench, compared).unwrap();
    assert_eq!((equal, report.failed, report.count(FileReason::Foreign)), (1, 0, 1), "{report:?}");
}

#[tokio::test]
async fn completed_read_only_file_is_not_opened_for_writing_again() {
    let bench = Bench::new();
    let target = local(&bench.path("target")).open_target().unwrap();
    let path = path("file");
    let file = File { size: 1, mtime_ns: 1, mode: 0o444, digest: None };
    let upload = target.begin(&path, &file, &Attributes::default()).await.unwrap();
    let receipt = target.put_part(&path, &upload, 0, 0, Bytes::from_static(b"1")).await.unwrap();
    assert!(target.can_continue(&path, &upload).await.unwrap());
    target.complete(&path, &upload, &file, &[receipt]).await.unwrap();
    assert!(!target.can_continue(&path, &upload).await.unwrap());
}

#[tokio::test]
async fn entry_replaced_by_another_type_has_changed() {
    let bench = Bench::new();
    let root = bench.path("source");
    write(&root, "file", b"1", 0o644, 1);
    write(&root, "directory/file", b"1", 0o644, 1);
    let source = local(&root).open().unwrap();
    let listed = [source.stat(&path("file")).await.unwrap(), source.stat(&path("directory/file")).await.unwrap()];
    fs::remove_dir_all(&root).unwrap();
    write(&root, "directory", b"1", 0o644, 1);
    symlink("directory", root.join("file")).unwrap();
    for found in listed {
        let read = source.read(&found.path, Some(&found.tag), 0, 1).await;
        assert!(matches!(read, Err(TransferError::Changed { .. })), "{}: {read:?}", found.path);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn file_system_that_rounds_times_fails_the_first_file_and_says_so() {
    let bench = Bench::new();
    write(&bench.path("source"), "file", b"1", 0o644, 1_500_000_000);
    let image = bench.path("image");
    let disk = bench.path("disk");
    fs::create_dir(&disk).unwrap();
    let run = |command: &mut Command| {
        let output = command.output().unwrap();
        assert!(output.status.success(), "this test mounts a disk image and needs root: {output:?}");
    };
    // Inodes of 128 bytes have no room for fractions of seconds.
    run(Command::new("mkfs.ext4").args(["-q", "-I", "128"]).arg(&image).arg("8m"));
    run(Command::new("mount").args(["-o", "loop"]).arg(&image).arg(&disk));
    let copied = copy(job("1", local(&bench.path("source")), local(&disk.join("target"))), bench.context()).await;
    run(Command::new("umount").arg(&disk));
    let message = chain(&copied.unwrap_err());
    assert!(message.contains("stores the time 1970-01-01T00:00:01Z instead of 1970-01-01T00:00:01.5Z"), "{message}");
}

#[tokio::test(flavor = "multi_thread")]
async fn finished_copy_is_made_again_if_its_target_is_gone() {
    let bench = Bench::new();
    write(&bench.path("source"), "file", b"1", 0o644, 1);
    let job = job("1", local(&bench.path("source")), local(&bench.path("target")));
    let first = copy(job.clone(), bench.context()).await.unwrap();
    assert_eq!(bench.journal().verified_root("1").unwrap(), Some(first.root));
    fs::remove_dir_all(bench.path("target")).unwrap();
    copy(job, bench.context()).await.unwrap();
    assert_same(&bench.path("source"), &bench.path("target"));
}

#[tokio::test]
async fn scans_leave_no_listing_behind() {
    let bench = Bench::new();
    let source = at_root(local(&bench.path("source")));
    let blocks = bench.blocks();
    scan(&source, &blocks, CancellationToken::new()).await.unwrap_err();
    write(&bench.path("source"), "file", b"1", 0o644, 1);
    let root = scan(&source, &blocks, CancellationToken::new()).await.unwrap().root;
    let files: Vec<_> =
        describe(blocks.directory()).into_keys().filter(|path| blocks.directory().join(path).is_file()).collect();
    assert!(
        files.iter().all(|file| file.to_string_lossy().starts_with("blocks.db")) && blocks.has(&root.block()),
        "{files:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn discarded_copy_of_an_empty_tree_leaves_no_directory() {
    let bench = Bench::new();
    fs::create_dir(bench.path("source")).unwrap();
    let target = local(&bench.path("target"));
    copy(job("1", local(&bench.path("source")), target.clone()), bench.context()).await.unwrap();
    assert!(bench.path("target").is_dir());
    discard("1", &permit(&target).await, &bench.journal()).await.unwrap();
    assert!(!bench.path("target").exists());
}

// A pass removes nothing below a source directory that it cannot list.
#[test]
fn a_closed_directory_is_reported_and_its_mirror_is_kept_until_it_opens_again() {
    let bench = Bench::new();
    unprivileged(&bench, async {
        let source = local(&bench.path("source"));
        let target = local(&bench.path("mirror"));
        write(&bench.path("source"), "closed/file", b"1", 0o644, 1);
        for (mode, failed) in [(0o755, 0), (0, 1), (0o555, 0)] {
            fs::set_permissions(bench.path("source/closed"), Permissions::from_mode(mode)).unwrap();
            let report = copy(mirror(&source, &target, None), bench.context()).await.unwrap();
            assert_eq!((report.files.failed, report.totals.files), (failed, 1), "{mode:o}");
            assert_eq!(fs::read(bench.path("mirror/closed/file")).unwrap(), b"1");
        }
    });
}
