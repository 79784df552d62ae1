//! Interoperability with Debian's `restic`, in both directions.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::PermissionsExt as _;

use fluvial_backup::{BackupError, Retention};
use fluvial_base::manifest::build::TreeBuilder;
use fluvial_base::manifest::hash::Digest;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::{Entry, File};
use fluvial_stores::access::location::Location;
use fluvial_stores::error::TransferError;

use crate::support::{Bench, describe, files_below, make_tree, noise, restic};

// Promise: backups/restic
// Promise: backups/contents
#[tokio::test]
async fn restic_lists_checks_and_restores_our_backup() {
    let bench = Bench::new().await;
    make_tree(&bench.path("source"));
    let saved = bench.save(&bench.path("source")).await.unwrap();
    assert_eq!(saved.snapshot.files, 15, "files and links");
    assert!(saved.snapshot.bytes > 41 << 20 && saved.bytes_read == saved.snapshot.bytes);

    let listed = bench.restic(&["snapshots", "--json"]).unwrap();
    let listed: serde_json::Value = serde_json::from_str(&listed).unwrap();
    assert_eq!(listed[0]["id"], saved.snapshot.id.as_str());
    assert_eq!(listed[0]["paths"], serde_json::json!(["/team/bert"]));
    let tags = listed[0]["tags"].as_array().unwrap();
    assert!(tags.contains(&"fluvial".into()) && tags.contains(&"dataset:team/bert".into()), "{tags:?}");
    bench.restic(&["check", "--read-data"]).unwrap();

    let target = bench.path("by-restic");
    bench.restic(&["restore", "latest", "--target", target.to_str().unwrap()]).unwrap();
    assert_eq!(describe(&target.join("team/bert")), describe(&bench.path("source")));
    let entry = fs::read(target.join("team/bert.fluvial/dataset.json")).unwrap();
    let entry: serde_json::Value = serde_json::from_slice(&entry).unwrap();
    assert_eq!(entry["root"], saved.root.to_string());
    assert_eq!(entry["catalog"]["kind"], "Dataset");
    assert_eq!(fs::metadata(target.join("team/bert.fluvial/digests")).unwrap().len(), 10 * 32);
}

#[tokio::test]
async fn backup_is_restored_fully_or_partially() {
    let bench = Bench::new().await;
    make_tree(&bench.path("source"));
    for private in ["source", "source/deep"] {
        fs::set_permissions(bench.path(private), fs::Permissions::from_mode(0o700)).unwrap();
    }
    // An empty lock file, as an interrupted upload leaves behind.
    fs::create_dir_all(bench.path("repository/locks")).unwrap();
    fs::write(bench.path("repository/locks").join("0".repeat(64)), "").unwrap();
    let saved = bench.save(&bench.path("source")).await.unwrap();
    let restored = bench.restore("whole", "latest", &[]).await.unwrap();
    assert_eq!(restored.copy.root, saved.root, "the same manifest, digests included");
    assert_eq!(describe(&bench.path("whole")), describe(&bench.path("source")));
    assert_eq!(restored.top_mode, Some(0o700));
    let entry = restored.entry.unwrap();
    assert_eq!((entry.root, entry.dataset.name.as_str()), (saved.root.to_string(), "bert"));

    let again = bench.restore("whole", "latest", &[]).await.unwrap();
    assert_eq!(again.copy, restored.copy, "repeating a finished restore returns the same result");

    bench.restore("part", &saved.snapshot.id[..8], &["deep/a/b", "Grüße/日本語/ütf"]).await.unwrap();
    let names: Vec<_> = files_below(&bench.path("part"));
    let expected = [bench.path("part/Grüße/日本語/ütf"), bench.path("part/deep/a/b/c/d/large.bin")];
    assert_eq!(names, expected);
    for private in ["whole", "whole/deep", "part", "part/deep"] {
        assert_eq!(bench.path(private).metadata().unwrap().permissions().mode() & 0o7777, 0o700, "{private}");
    }
    assert_eq!(fs::read(&names[1]).unwrap(), noise(2, 9 << 20));

    let missing = bench.restore("missing", "latest", &["deep/z"]).await.unwrap_err();
    assert!(matches!(&missing, BackupError::NoPath { path, .. } if path == "deep/z"), "{missing}");
    let unknown = bench.restore("unknown", "0123456789", &[]).await.unwrap_err();
    assert!(matches!(unknown, BackupError::NoSnapshot { .. }), "{unknown}");
    assert!(!bench.path("missing").exists() && !bench.path("unknown").exists());
}

// Symbolic links are kept as links, and a restore writes nothing through one. Backups and restores drop setuid and
// setgid bits.
// Promise: backups/restic
#[tokio::test]
async fn restic_backup_is_restored() {
    let bench = Bench::new().await;
    make_tree(&bench.path("source"));
    let theirs = bench.path("theirs");
    restic(&theirs, "other", &["init"]).unwrap();
    restic(&theirs, "other", &["backup", bench.path("source").to_str().unwrap()]).unwrap();
    let mut job = bench.restore_job("restored", "latest", &[]);
    job.repository.location = Location::new(format!("file://{}", theirs.display()));
    job.repository.password = "other".into();
    let context = |bench: &Bench| {
        fluvial_transfer::copy::CopyContext::new(
            bench.journal.clone(),
            bench.blocks.clone(),
            tokio::sync::watch::Sender::new(fluvial_transfer::copy::Progress::default()),
            tokio_util::sync::CancellationToken::new(),
        )
    };
    let restored = fluvial_backup::restore(job.clone(), context(&bench)).await.unwrap();
    assert_eq!(describe(&bench.path("restored")), describe(&bench.path("source")));
    assert!(restored.entry.is_none() && restored.snapshot.dataset.is_none());

    // A snapshot of one file, and one of several paths.
    restic(&theirs, "other", &["backup", bench.path("source/plain.txt").to_str().unwrap()]).unwrap();
    job.id = "single".to_owned();
    job.target = Location::new(format!("file://{}", bench.path("single").display()));
    fluvial_backup::restore(job.clone(), context(&bench)).await.unwrap();
    assert_eq!(fs::read(bench.path("single/plain.txt")).unwrap(), b"hello");

    // Add a snapshot to restic's repository, and check that restic reads it.
    let mut save = bench.job(&bench.path("source"));
    save.repository = job.repository.clone();
    let meter = std::sync::Arc::default();
    fluvial_backup::save(save, &bench.blocks, meter, tokio_util::sync::CancellationToken::new()).await.unwrap();
    restic(&theirs, "other", &["check", "--read-data"]).unwrap();
}

// Another program's snapshot may have devices, fifos, sockets, and names or link targets that are not UTF-8. A restore
// leaves them out and counts them, and `fluvial op report` lists them.
#[tokio::test]
async fn what_a_dataset_cannot_hold_is_left_out_of_restics_snapshot_and_reported() {
    let bench = Bench::new().await;
    let source = bench.path("source");
    fs::write(source.join(OsStr::from_bytes(b"caf\xe9")), "text").unwrap();
    assert!(std::process::Command::new("mkfifo").arg(source.join("fifo")).status().unwrap().success());
    fs::write(source.join("shadow"), "").unwrap();
    fs::set_permissions(source.join("shadow"), fs::Permissions::from_mode(0o000)).unwrap();
    bench.restic(&["backup", source.to_str().unwrap()]).unwrap();

    let restored = bench.restore("restored", "latest", &[]).await.unwrap();
    let found: Vec<_> = fs::read_dir(bench.path("restored")).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    assert_eq!(found, ["shadow"]);
    assert_eq!(bench.path("restored/shadow").metadata().unwrap().permissions().mode() & 0o777, 0);
    assert_eq!((restored.lacks.left_out, restored.lacks.failed), (2, 0), "{:?}", restored.lacks);
}

// Promise: backups/incremental
#[tokio::test]
async fn a_second_backup_reads_and_adds_only_what_changed() {
    let bench = Bench::new().await;
    let source = bench.path("source");
    make_tree(&source);
    bench.save(&source).await.unwrap();
    let first = bench.repository_bytes();

    let unchanged = bench.save(&source).await.unwrap();
    assert_eq!(unchanged.bytes_read, 0, "nothing is read again");
    assert!(bench.repository_bytes() - first < 16_384, "{}", bench.repository_bytes() - first);

    // To test deduplication, add an exact copy of a large file, and a copy with ten bytes changed in the middle.
    fs::copy(source.join("deep/a/b/c/d/large.bin"), source.join("copy.bin")).unwrap();
    let mut large = noise(2, 9 << 20);
    large[5 << 20..(5 << 20) + 10].copy_from_slice(b"0123456789");
    let before = bench.repository_bytes();
    fs::write(source.join("edited.bin"), &large).unwrap();
    let changed = bench.save(&source).await.unwrap();
    assert_eq!(changed.bytes_read, 2 * (9 << 20));
    let added = bench.repository_bytes() - before;
    assert!((10..9 << 20).contains(&added), "{added} bytes were added: only the blob around the edit is new");
    bench.restic(&["check", "--read-data"]).unwrap();
    let restored = bench.restore("restored", "latest", &[]).await.unwrap();
    assert_eq!(restored.copy.root, changed.root);
    assert_eq!(describe(&bench.path("restored")), describe(&source));
}

#[tokio::test]
async fn manifest_detects_changes_with_same_size_and_mtime() {
    let bench = Bench::new().await;
    let home = |text: &str, name: &str| {
        let file = bench.path(name).join("f");
        fs::create_dir_all(bench.path(name)).unwrap();
        fs::write(&file, text).unwrap();
        fs::File::open(&file).unwrap().set_modified(std::time::UNIX_EPOCH + std::time::Duration::from_secs(1)).unwrap();
    };
    home("one", "a");
    home("two", "b");
    let one = bench.save(&bench.path("a")).await.unwrap();
    // Get a manifest with digests for the directory `b` by backing it up to another repository.
    let elsewhere = Bench::new().await;
    let two = elsewhere.save(&bench.path("b")).await.unwrap();
    let copy = |hash: &_| elsewhere.blocks.getter()(hash).inspect(|block| bench.blocks.put_all(&[block]).unwrap());
    assert!(fluvial_base::manifest::read::walk(two.root, copy).all(|entry| entry.is_ok()));
    let mut job = bench.job(&bench.path("b"));
    job.source_root = Some(two.root);
    let saved = fluvial_backup::save(job.clone(), &bench.blocks, Default::default(), Default::default()).await.unwrap();
    assert_eq!((saved.root, saved.bytes_read), (two.root, 3));
    assert_ne!(one.root, two.root);
    bench.restore("restored", "latest", &[]).await.unwrap();
    assert_eq!(fs::read(bench.path("restored/f")).unwrap(), b"two");

    // A source directory that differs from its manifest is rejected, and no snapshot is written.
    home("tow", "b");
    job.dataset.name = "other".to_owned();
    let refused = fluvial_backup::save(job, &bench.blocks, Default::default(), Default::default()).await.unwrap_err();
    let differs = matches!(&refused, BackupError::Transfer(TransferError::SourceDiffers { paths }) if paths.len() == 1);
    assert!(differs, "{refused}");
    let snapshots = bench.with_repository(|repository| repository.snapshots()).await.unwrap();
    assert_eq!(snapshots.1, 2);
}

// Promise: backups/retention
#[tokio::test]
async fn prune_applies_retention_and_frees_space() {
    let bench = Bench::new().await;
    let source = bench.path("source");
    for round in 0..4 {
        fs::write(source.join("f"), noise(10 + round, 4 << 20)).unwrap();
        bench.save(&source).await.unwrap();
    }
    // Let restic make more snapshots of its own than the retention policy would keep.
    for _ in 0..3 {
        bench.restic(&["backup", bench.path("blocks").to_str().unwrap()]).unwrap();
    }
    let full = bench.repository_bytes();
    let retention = Retention { last: Some(2), ..Retention::default() };
    let asked = retention.clone();
    let other = crate::support::dataset("other");
    assert_eq!(bench.with_repository(move |repository| repository.prune(&asked, Some(&other))).await.unwrap(), 0);
    let forgotten = bench.with_repository(move |repository| repository.prune(&retention, None)).await.unwrap();
    assert_eq!(forgotten, 2);
    let (snapshots, count) = bench.with_repository(|repository| repository.snapshots()).await.unwrap();
    assert_eq!((snapshots.len(), count), (5, 5), "two snapshots by Fluvial and three by restic");
    assert!(full - bench.repository_bytes() > 7 << 20, "{full} bytes became {}", bench.repository_bytes());
    bench.restic(&["check", "--read-data"]).unwrap();
    bench.restore("restored", "latest", &[]).await.unwrap();
    assert_eq!(fs::read(bench.path("restored/f")).unwrap(), noise(13, 4 << 20));
}

#[tokio::test]
async fn a_snapshot_of_a_relative_path_is_restored() {
    let bench = Bench::new().await;
    fs::write(bench.path("source/file"), "1").unwrap();
    for (id, directory, typed) in [("name", "", "source"), ("dot", "source", "."), ("file", "", "source/file")] {
        let mut restic = std::process::Command::new("restic");
        restic.args(["--no-cache", "backup", "--json", "--quiet", typed, "--repo"]).arg(bench.path("repository"));
        let output = restic
            .env("RESTIC_PASSWORD", crate::support::PASSWORD)
            .current_dir(bench.path(directory))
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        let lines = String::from_utf8(output.stdout).unwrap();
        let summary: serde_json::Value = serde_json::from_str(lines.lines().last().unwrap()).unwrap();
        bench.restore(id, summary["snapshot_id"].as_str().unwrap(), &[]).await.unwrap();
        assert_eq!(describe(&bench.path(id)), describe(&bench.path("source")), "{typed}");
    }
}

// Backups and restores drop setuid and setgid bits.
#[tokio::test]
async fn no_restore_gives_a_setuid_or_setgid_file() {
    let bench = Bench::new().await;
    let mode = |path| bench.path(path).metadata().unwrap().permissions().mode() & 0o7777;
    fs::write(bench.path("source/tool"), "1").unwrap();
    fs::set_permissions(bench.path("source/tool"), fs::Permissions::from_mode(0o6755)).unwrap();
    bench.save(&bench.path("source")).await.unwrap();
    bench.restic(&["restore", "latest", "--target", bench.path("by-restic").to_str().unwrap()]).unwrap();
    bench.restore("new", "latest", &[]).await.unwrap();
    assert_eq!([mode("by-restic/team/bert/tool"), mode("new/tool")], [0o755; 2]);

    // Imitate an older snapshot, which has the setuid and setgid bits in both its restic tree and Fluvial's manifest.
    let tool = bench.path("by-restic/team/bert/tool");
    fs::set_permissions(&tool, fs::Permissions::from_mode(0o6755)).unwrap();
    fs::File::open(&tool).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    let file = File { size: 1, mtime_ns: 0, mode: 0o6755, digest: Some(Digest::of(b"1")) };
    let mut tree = TreeBuilder::new(|_, bytes: Vec<u8>| bench.blocks.put(&bytes).map(drop));
    tree.push(&RelativePath::parse("tool").unwrap(), Entry::File(file)).unwrap();
    let root = tree.finish().unwrap().root;
    let path = bench.path("by-restic/team/bert.fluvial/dataset.json");
    let mut entry: serde_json::Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    entry["root"] = root.to_string().into();
    fs::write(path, entry.to_string()).unwrap();
    let mut restic = std::process::Command::new("restic");
    restic.args(["--no-cache", "--repo=../repository", "backup", "--tag=fluvial,dataset:team/bert", "team"]);
    restic.env("RESTIC_PASSWORD", crate::support::PASSWORD).current_dir(bench.path("by-restic"));
    assert!(restic.output().unwrap().status.success());
    assert_eq!((bench.restore("old", "latest", &[]).await.unwrap().copy.root, mode("old/tool")), (root, 0o755));
}

// Promise: backups/restic
#[tokio::test]
async fn restic_cuts_a_file_where_we_do_and_rebuilds_the_index_from_our_packs() {
    let bench = Bench::new().await;
    fs::write(bench.path("source/large"), noise(3, 24 << 20)).unwrap();
    fs::write(bench.path("source/text"), "compressible ".repeat(1000)).unwrap();
    bench.save(&bench.path("source")).await.unwrap();
    files_below(&bench.path("repository/index")).iter().for_each(|index| fs::remove_file(index).unwrap());
    bench.restic(&["rebuild-index"]).unwrap();
    bench.restore("restored", "latest", &[]).await.unwrap();
    assert_eq!(describe(&bench.path("restored")), describe(&bench.path("source")));

    let before = bench.repository_bytes();
    bench.restic(&["backup", bench.path("source").to_str().unwrap()]).unwrap();
    // Allow the repository to grow a little: about one chunk boundary in 16,000 differs from restic's, whose rolling
    // hash begins a byte later.
    assert!(bench.repository_bytes() - before < 12 << 20, "{before} bytes became {}", bench.repository_bytes());
}

// Promise: backups/restic
#[tokio::test]
async fn a_repository_without_compression_gets_none() {
    let bench = Bench::new().await;
    make_tree(&bench.path("source"));
    let old = bench.path("old");
    restic(&old, crate::support::PASSWORD, &["init", "--repository-version", "1"]).unwrap();
    let mut job = bench.job(&bench.path("source"));
    job.repository.location = Location::new(format!("file://{}", old.display()));
    fluvial_backup::save(job, &bench.blocks, Default::default(), Default::default()).await.unwrap();
    restic(&old, crate::support::PASSWORD, &["check", "--read-data"]).unwrap();
}
