//! Folders as rsync copies them: links wherever they point, modes that no source states, and exact mirrors.

use std::ffi::OsStr;
use std::fs::{self, Permissions};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use fluvial_base::copies::file_report::{self, ReportedFile};
use fluvial_base::copies::transfer::{Limit, MirrorRules};
use fluvial_stores::access::location::{Location, SourceMount};
use fluvial_stores::backend::Attributes;
use fluvial_stores::backend::local::temporary_name;
use fluvial_transfer::copy::{CopyJob, CopyReport, Mode, Verify, copy, copy_between};

use crate::contract::{file, path};
use crate::support::hooked::Hooked;
use crate::support::proxy::{Act, Proxy};
use crate::support::sshd::Sshd;
use crate::support::*;

/// A time that an SFTP server stores exactly.
const TIME: u64 = 1_700_000_000_000_000_000;

fn with_links(mut location: Location) -> Location {
    location.selection.keeps_links = true;
    location
}

async fn run(bench: &Bench, job: CopyJob) -> CopyReport {
    copy(job, bench.context()).await.unwrap()
}

fn exact(source: &Location, target: &Location, max_delete: Option<u64>) -> CopyJob {
    let rules = MirrorRules { delete_foreign: true, max_delete, ..MirrorRules::default() };
    CopyJob { mode: Mode::Mirror { previous: None, rules }, ..mirror(source, target, None) }
}

fn rows(bench: &Bench, report: &CopyReport) -> Vec<ReportedFile> {
    let root = report.files.rows_root.parse().ok();
    let rows = root.into_iter().flat_map(|root| file_report::read(root, bench.blocks().getter()));
    rows.map(|row| serde_json::from_str(&row.unwrap()).unwrap()).collect()
}

fn names(root: &Path) -> String {
    describe(root).keys().map(|path| path.display().to_string()).collect::<Vec<_>>().join(" ")
}

fn chmod(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

/// The modes of entries, in octal.
fn modes(root: &Path, paths: &str) -> String {
    let mode = |path| format!("{:o}", root.join(path).metadata().unwrap().mode() & 0o7777);
    paths.split(' ').map(mode).collect::<Vec<_>>().join(" ")
}

// Promise: sync/links
#[tokio::test(flavor = "multi_thread")]
async fn every_link_survives_a_folder_a_bucket_and_a_server() {
    let minio = Minio::start();
    let server = Sshd::start(&bed("sshd"), "");
    let disk = Bench::new();
    for middle in [local(&disk.path("middle")), minio.location("middle"), server.location("middle")] {
        let bench = Bench::new();
        let root = bench.path("source");
        write(&root, "dir/file", b"inside", 0o644, TIME);
        write(&bench.path("outside"), "secret", b"outside", 0o600, TIME);
        symlink(bench.path("outside"), root.join("absolute")).unwrap();
        symlink(root.join("dir/file"), root.join("absolute-inner")).unwrap();
        symlink("../../outside/secret", root.join("dir/outward")).unwrap();
        symlink("/no/such/file", root.join("dangling")).unwrap();
        let there = || mirror(&with_links(local(&root)), &middle, None);
        let report = run(&bench, there()).await;
        assert_eq!((report.changes.added, rows(&bench, &report)), (5, Vec::new()), "{middle:?}");
        assert_eq!(run(&bench, there()).await.changes.unchanged, 5, "{middle:?}");
        run(&bench, mirror(&with_links(middle.clone()), &local(&bench.path("back")), None)).await;
        assert_same(&root, &bench.path("back"));

        fs::remove_file(root.join("absolute")).unwrap();
        assert_eq!(run(&bench, there()).await.changes.removed, 1, "{middle:?}");
        assert_eq!(names(&bench.path("outside")), "secret");
    }
}

// A link at the target is treated like a file there, also if the source has a directory in its place.
// Promise: sync/links
#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_read_or_written_through_a_link_at_the_target() {
    let server = Sshd::start(&bed("sshd"), "");
    let disk = Bench::new();
    for (home, target) in [(disk.path(""), local(&disk.path("copy"))), (server.home(), server.location("copy"))] {
        let bench = Bench::new();
        let root = bench.path("source");
        let source = with_links(local(&root));
        let outside = home.join("outside");
        write(&outside, "file", b"outside", 0o644, TIME);
        write(&root, "stays", b"stays", 0o644, TIME);
        for name in ["own", "changed"] {
            symlink(&outside, root.join(name)).unwrap();
        }
        symlink(outside.join("file"), root.join("file")).unwrap();
        run(&bench, mirror(&source, &target, None)).await;

        // The source now has directories and a file in place of links: Fluvial's own, a changed one and a foreign one.
        fs::remove_file(home.join("copy/changed")).unwrap();
        for name in ["changed", "foreign"] {
            symlink("../outside", home.join("copy").join(name)).unwrap();
        }
        server.give_to_user(&home);
        let untouched = (describe(&outside), modes(&outside, "."));
        for name in ["own", "changed", "file"] {
            fs::remove_file(root.join(name)).unwrap();
        }
        for name in ["own", "changed", "foreign"] {
            write(&root.join(name), "file", b"INSIDE!", 0o644, TIME);
            write(&root.join(name), "new/large", &bytes(1, 3 << 20), 0o644, TIME);
            chmod(&root.join(name), 0o700);
        }
        write(&root, "file", b"INSIDE!", 0o644, TIME);
        assert!(!run(&bench, mirror(&source, &target, None)).await.is_complete(), "{target:?}");
        fs::rename(root.join("foreign"), bench.path("foreign")).unwrap();
        assert!(!run(&bench, mirror(&source, &target, None)).await.is_complete(), "{target:?}");
        assert_eq!(fs::read(home.join("copy/own/file")).unwrap(), b"INSIDE!");

        let backend = target.open_in_place().unwrap();
        let behind = path("foreign/file");
        assert!(backend.stat(&behind).await.is_err() && backend.read(&behind, None, 0, 9).await.is_err());
        assert!(backend.put(&behind, &file(1), &Attributes::default(), "1".into()).await.is_err());
        assert!(backend.set_directory_mode(&path("foreign"), 0o700).await.is_err());
        backend.remove(&behind).await.unwrap();
        target.open().unwrap().remove(&behind).await.unwrap();

        fs::rename(bench.path("foreign"), root.join("foreign")).unwrap();
        assert!(run(&bench, exact(&source, &target, None)).await.is_complete(), "{target:?}");
        assert_same(&root, &home.join("copy"));
        assert_eq!((describe(&outside), modes(&outside, ".")), untouched, "{target:?}");
    }
}

// Objects that other tools wrote, and the files of web servers, HDFS and Hugging Face, have no mode. A sync to a folder
// then leaves the mode of an existing file or directory alone. New ones get 644 or 755, less the umask. On your local
// fleet that is the umask of the `sync` command, and otherwise the agent's.
//
// A new file that has no mode at the source, such as an object that another tool wrote, gets 644 less the umask in a
// folder.
//
// A version records 644 and 755 whatever the umask. For a file with an ACL, it records the group's permissions, not the
// ACL's mask. Setuid and setgid are not set, because a written file belongs to the writing process. Between folders of
// one machine, an entry keeps its group if the group has other rights than everybody. If the agent may not set that
// group, group and others get only the rights that both had, and the entry is reported.
#[tokio::test(flavor = "multi_thread")]
async fn a_mode_that_no_source_states_changes_nothing_and_obeys_the_umask() {
    const LARGE: &[u8] = &[7; 3 << 20];
    const PATHS: &str = "keys keys/equal changed large new new/small new/large stated";
    let minio = Minio::start();
    let disk = Bench::new();
    write(&disk.path("folder"), "stated", b"text", 0o644, TIME);
    run(&disk, mirror(&local(&disk.path("folder")), &minio.location("theirs"), None)).await;
    for (key, data) in [
        ("keys/equal", &b"text"[..]),
        ("changed", b"text"),
        ("new/small", b"text"),
        ("large", LARGE),
        ("new/large", LARGE),
    ] {
        minio.put(&format!("theirs/{key}"), data).await;
    }
    // Those objects have no modes, and their copies in the bucket must have none either.
    run(&disk, mirror(&minio.location("theirs"), &minio.location("copied"), None)).await;
    for prefix in ["theirs", "copied"] {
        let bench = Bench::new();
        let proxy = Proxy::start(minio.port, |_| Act::Pass);
        let source = minio.location_at(proxy.port, prefix);
        let root = bench.path("target");
        write(&root, "keys/equal", b"text", 0o600, 1);
        write(&root, "changed", b"older text", 0o755, 1);
        write(&root, "large", b"older text", 0o660, 1);
        write(&root, "stated", b"text", 0o600, 1);
        chmod(&root.join("keys"), 0o700);
        let download = |target: &Path| CopyJob { umask: 0o027, ..mirror(&source, &local(target), None) };
        let first = run(&bench, download(&root)).await;
        assert_eq!(modes(&root, PATHS), "700 600 755 660 750 640 640 644", "{prefix}");
        let heads = |key: &str| proxy.asked.lock().unwrap().contains(&format!("HEAD /bucket/{prefix}/{key}"));
        assert!(!heads("new/small") && heads("new/large"), "a small file needs no request for its mode");

        let again = run(&bench, download(&root)).await;
        assert_eq!((again.root, again.changes.unchanged), (first.root, 6));
        assert_eq!(modes(&root, PATHS), "700 600 755 660 750 640 640 644", "{prefix}");
        // The version is that of the source, whatever modes the target has.
        assert_eq!(run(&bench, download(&bench.path("empty"))).await.root, first.root);
        assert_eq!(modes(&bench.path("empty"), ". keys keys/equal stated"), "750 750 640 644");
    }
}

// The first sync takes from an existing top directory the permissions that the source's lacks. If other users may write
// to that directory, it keeps its mode, and the report says so.
#[tokio::test(flavor = "multi_thread")]
async fn a_shared_top_directory_keeps_its_mode() {
    for (before, after, reported) in [(0o755, "700", 0), (0o775, "775", 1), (0o1777, "1777", 1)] {
        let bench = Bench::new();
        write(&bench.path("source"), "file", b"1", 0o644, 1);
        chmod(&bench.path("source"), 0o700);
        fs::create_dir(bench.path("target")).unwrap();
        chmod(&bench.path("target"), before);
        let report = run(&bench, mirror(&local(&bench.path("source")), &local(&bench.path("target")), None)).await;
        assert_eq!((modes(&bench.path("target"), ".").as_str(), rows(&bench, &report).len()), (after, reported));
    }
}

// An exact mirror keeps Fluvial's own `.fluvial-*` and `_catalog`. The default of `--max-delete` is half of all files
// at the target.
// Promise: sync/delete-foreign
#[tokio::test(flavor = "multi_thread")]
async fn an_exact_mirror_loses_what_the_source_lacks_within_the_limit() {
    let minio = Minio::start();
    let disk = Bench::new();
    for target in [local(&disk.path("mirror")), minio.location("mirror")] {
        let bench = Bench::new();
        let root = bench.path("source");
        let mut source = local(&root);
        source.selection.filter.exclude.push("*.log".to_owned());
        for name in ["stays", "edited", "touched"] {
            write(&root, name, b"ours", 0o644, 1);
        }
        run(&bench, mirror(&source, &target, None)).await;
        let backend = target.open_in_place().unwrap();
        let theirs = "edited old/deep/a logs/b logs/b.log was-file was-directory/c .fluvial-versions/claim _catalog/d";
        for (name, data) in theirs.split(' ').map(|name| (name, "theirs")).chain([("touched", "THEM")]) {
            backend.put(&path(name), &file(data.len() as u64), &Attributes::default(), data.into()).await.unwrap();
        }
        for name in ["edited", "touched"] {
            fs::remove_file(root.join(name)).unwrap();
        }
        for name in ["was-file/new", "was-directory"] {
            write(&root, name, b"new", 0o644, 1);
        }
        for limit in [None, Some(5)] {
            let stopped = run(&bench, exact(&source, &target, limit)).await;
            assert_eq!((stopped.stopped_by, stopped.changes.all_removed()), (Some(Limit::Deletions), 6), "{target:?}");
            backend.stat(&path("old/deep/a")).await.unwrap();
        }
        let done = run(&bench, exact(&source, &target, Some(6))).await;
        assert_eq!((done.is_complete(), done.changes.all_removed()), (true, 6), "{:?}", rows(&bench, &done));
        assert!(!format!("{:?}", rows(&bench, &done)).contains(".fluvial-versions"), "{target:?}");
        run(&bench, mirror(&target, &local(&bench.path("back")), None)).await;
        let expected = ".fluvial-versions .fluvial-versions/claim _catalog _catalog/d logs logs/b.log stays was-directory \
                        was-file was-file/new";
        assert_eq!(names(&bench.path("back")), expected, "{target:?}");
    }
}

// Promise: sync/delete-foreign
#[tokio::test(flavor = "multi_thread")]
async fn an_exact_mirror_loses_special_files_and_names_that_are_not_utf8() {
    // Run with few files and with many. With many, the last pass reuses the listings that the previous pass saved.
    for others in [0, 1100] {
        let bench = Bench::new();
        let root = bench.path("source");
        let copy = bench.path("copy");
        let mut source = local(&root);
        source.selection.filter.exclude.push("*.log".to_owned());
        source.options.insert("skip_unsupported".into(), "true".into());
        write(&root, "was-pipe/file", b"1", 0o644, 1);
        write(&root, "was-directory", b"1", 0o644, 1);
        (0..others).for_each(|number| write(&root, &format!("many/{number}"), b"", 0o644, 1));
        let in_copy = |name: &[u8]| copy.join(OsStr::from_bytes(name));
        for directory in [&b"old"[..], b"was-directory", b"unknown\xff"] {
            fs::create_dir_all(in_copy(directory)).unwrap();
        }
        let pipes = ["both", "old/pipe", "was-pipe", "was-directory/pipe"].map(|name| copy.join(name));
        for pipe in pipes.iter().chain([&root.join("both")]) {
            nix::unistd::mkfifo(pipe, nix::sys::stat::Mode::S_IRWXU).unwrap();
        }
        for name in [&b"caf\xe9 'a'"[..], b"old/caf\xe9", b"caf\xe9.log", b"unknown\xff/file"] {
            fs::write(in_copy(name), "theirs").unwrap();
        }
        let pass = |limit| exact(&source, &local(&copy), Some(limit));

        let plan = run(&bench, CopyJob { dry_run: true, ..pass(5) }).await;
        let stopped = run(&bench, pass(4)).await;
        assert_eq!((plan.changes.removed_foreign, stopped.stopped_by), (5, Some(Limit::Deletions)));
        assert!(pipes.iter().all(|pipe| pipe.exists()));
        let done = run(&bench, pass(5)).await;
        let Mode::Mirror { rules, .. } = pass(0).mode else { unreachable!() };
        let idle = run(&bench, CopyJob { mode: Mode::Mirror { previous: Some(done.root), rules }, ..pass(0) }).await;

        for (report, removed) in [(done, 5), (idle, 0)] {
            let account = report.account.unwrap();
            assert!(report.is_complete() && account.adds_up(), "{account:?} {:?}", rows(&bench, &report));
            assert_eq!((account.removed, account.foreign, account.left_out), (removed, 2, 1));
        }
        let mut left: Vec<_> = fs::read_dir(&copy).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        left.retain(|name| name != "many");
        left.sort();
        let expected = [&b"both"[..], b"caf\xe9.log", b"unknown\xff", b"was-directory", b"was-pipe"];
        assert_eq!(left, expected.map(OsStr::from_bytes));
        assert!(copy.join("was-pipe/file").is_file() && copy.join("was-directory").is_file());
    }
}

// Promise: sync/delete-foreign
#[tokio::test(flavor = "multi_thread")]
async fn an_empty_source_does_not_clear_somebody_elses_folder() {
    let bench = Bench::new();
    fs::create_dir(bench.path("source")).unwrap();
    write(&bench.path("target"), "theirs", b"1", 0o644, 1);
    let report = run(&bench, exact(&local(&bench.path("source")), &local(&bench.path("target")), Some(9))).await;
    assert_eq!((report.stopped_by, names(&bench.path("target")).as_str()), (Some(Limit::Deletions), "theirs"));
}

// A pass removes the temporary files of earlier passes from a folder or a claim before it writes, except those of the
// uploads that it continues. With `--no-delete`, it removes them at its end.
//
// In a directory, a file is written as `.fluvial-tmp-ID` and then renamed. Listings leave out these files, and those
// named `.fluvial-probe-ID`, which test for write access.
#[tokio::test(flavor = "multi_thread")]
async fn temporary_files_of_an_earlier_pass_go_before_the_first_write() {
    let bench = Bench::new();
    write(&bench.path("source"), "file", b"1", 0o644, 1);
    let leftover = bench.path("target").join(temporary_name());
    write(&bench.path("target"), leftover.file_name().unwrap().to_str().unwrap(), b"half", 0o600, 1);
    let job = mirror(&local(&bench.path("source")), &local(&bench.path("target")), None);
    let was_gone = Arc::new(AtomicBool::new(false));
    let seen = was_gone.clone();
    let written = bench.path("target/file");
    let target = Hooked::new(job.open_target().unwrap(), move |_| {
        seen.fetch_or(!leftover.exists() && !written.exists(), Ordering::SeqCst);
        true
    });
    let sources = job.sources.iter().map(SourceMount::open).collect::<Result<_, _>>().unwrap();
    assert!(copy_between(job, bench.context(), sources, Arc::new(target)).await.unwrap().is_complete());
    assert!(was_gone.load(Ordering::SeqCst));
}

// A sync from a folder or a claim reports each entry whose hard link, ACL or extended attributes do not move, as
// `MetadataDropped`.
#[tokio::test(flavor = "multi_thread")]
async fn hard_links_acls_and_extended_attributes_are_reported() {
    // A POSIX ACL in Linux's binary format: version 2, then entries for the owner, user 1, the group, the mask and
    // others.
    const ACL: &[u8] = b"\x02\0\0\0\x01\0\x06\0\0\0\0\0\x02\0\x04\0\x01\0\0\0\x04\0\x04\0\0\0\0\0\x10\0\x04\0\0\0\0\0\x20\0\0\0\0\0\0\0";
    let bench = Bench::new();
    let root = bench.path("source");
    for name in ["plain", "one", "linked-outside", "dir/acl", "labelled"] {
        write(&root, name, b"1", 0o644, 1);
    }
    fs::hard_link(root.join("one"), root.join("two")).unwrap();
    fs::hard_link(root.join("linked-outside"), bench.path("outside")).unwrap();
    xattr::set(root.join("dir/acl"), "system.posix_acl_access", ACL).unwrap();
    for name in ["dir", "labelled"] {
        xattr::set(root.join(name), "user.origin", b"camera").unwrap();
    }
    let mut source = local(&root);
    source.selection.reports_losses = true;
    // Run three passes. The later two have nothing to copy and the last lists only one file, but each must still report
    // what the first could not preserve.
    let mut previous = None;
    for (added, changed_prefixes) in [(6, Vec::new()), (0, Vec::new()), (0, vec!["plain".to_owned()])] {
        let job = mirror(&source, &local(&bench.path("target")), previous.as_ref());
        let report = run(&bench, CopyJob { keeps_listings: true, changed_prefixes, ..job }).await;
        previous = Some(report.clone());
        let found = rows(&bench, &report);
        let expected =
            [("dir", "extended"), ("dir/acl", "ACL"), ("labelled", "extended"), ("one", "hard"), ("two", "hard")];
        assert_eq!(
            (report.is_complete(), report.changes.added, found.len()),
            (true, added, expected.len()),
            "{found:?}"
        );
        for (row, (path, word)) in found.iter().zip(expected) {
            assert!(row.path == path && row.message.contains(word), "{row:?}");
        }
    }
}

// A file at the target that has another hard link, as in a snapshot by `cp -al`, or another owner, is replaced if it
// needs a new mode or time. So the other name keeps its own.
#[tokio::test(flavor = "multi_thread")]
async fn a_file_with_a_hard_link_at_the_target_is_replaced_for_a_new_mode() {
    let bench = Bench::new();
    let root = bench.path("source");
    let target = bench.path("mirror");
    let snapshot = bench.path("snapshot");
    fs::create_dir(&snapshot).unwrap();
    for name in ["private", "same"] {
        write(&root, name, name.as_bytes(), 0o644, TIME);
    }
    let first = run(&bench, mirror(&local(&root), &local(&target), None)).await;
    for name in ["private", "same"] {
        fs::hard_link(target.join(name), snapshot.join(name)).unwrap();
    }
    chmod(&root.join("private"), 0o600);

    let second = run(&bench, mirror(&local(&root), &local(&target), Some(&first))).await;

    assert_same(&root, &target);
    assert_eq!(modes(&snapshot, "private same"), "644 644");
    assert_eq!((second.changes.changed, target.join("same").metadata().unwrap().nlink()), (1, 2));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pass_that_reads_back_mends_a_link_that_has_become_an_object() {
    let bench = Bench::new();
    let minio = Minio::start();
    let root = bench.path("source");
    let target = minio.location("copy");
    write(&root, "1", b"file", 0o644, TIME);
    symlink("1", root.join("link")).unwrap();
    let first = run(&bench, mirror(&local(&root), &target, None)).await;
    minio.put("copy/link", b"1").await;

    run(&bench, CopyJob { verify: Verify::ReadBack, ..mirror(&local(&root), &target, Some(&first)) }).await;

    run(&bench, mirror(&target, &local(&bench.path("back")), None)).await;
    assert_same(&root, &bench.path("back"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_owners_of_an_inner_copy_are_reported_at_the_source_and_stay_at_the_target() {
    let bench = Bench::new();
    let minio = Minio::start();
    for key in ["old/homes/file", "old/homes/.fluvial-owners", "new/theirs/.fluvial-owners"] {
        minio.put(key, b"1").await;
    }

    let report = run(&bench, exact(&minio.location("old"), &minio.location("new"), Some(9))).await;

    let paths: Vec<String> = rows(&bench, &report).into_iter().map(|row| row.path).collect();
    assert_eq!(paths, ["homes/.fluvial-owners", "theirs/.fluvial-owners"]);
    let account = report.account.unwrap();
    assert!(account.adds_up() && (account.left_out, account.foreign, account.removed) == (1, 1, 0), "{account:?}");
}

// In a bucket, a foreign `a` is in the way of `a/b`, which is then reported as `Refused`.
// Promise: sync/foreign-files
#[tokio::test(flavor = "multi_thread")]
async fn an_edited_object_is_not_hidden_by_a_file_with_the_name_of_its_directory() {
    let bench = Bench::new();
    let minio = Minio::start();
    let root = bench.path("source");
    let target = minio.location("copy");
    for name in ["docs/edited", "stays", "too"] {
        write(&root, name, b"ours", 0o644, TIME);
    }
    let first = run(&bench, mirror(&local(&root), &target, None)).await;
    minio.put("copy/docs/edited", b"edit").await;
    fs::remove_dir_all(root.join("docs")).unwrap();
    write(&root, "docs", b"a file now", 0o644, TIME);

    let second = run(&bench, mirror(&local(&root), &target, Some(&first))).await;

    assert!(
        !second.is_complete() && second.files.line().contains("somebody has changed it"),
        "{}",
        second.files.line()
    );
    run(&bench, mirror(&target, &local(&bench.path("back")), None)).await;
    assert_eq!(fs::read(bench.path("back/docs/edited")).unwrap(), b"edit");
}
