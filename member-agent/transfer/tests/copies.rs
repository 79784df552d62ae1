//! End-to-end copies between real backends.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};

use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::backend::Attributes;
use fluvial_stores::error::TransferError;
use fluvial_transfer::copy::{CopyJob, copy, discard};
use fluvial_transfer::remove::remove_tree;

use crate::support::*;

#[tokio::test(flavor = "multi_thread")]
async fn tree_round_trips_through_s3() {
    let minio = Minio::start();
    let bench = Bench::new();
    make_tree(&bench.path("source"));
    assert_round_trip(&bench, minio.location("first"), minio.location("deep/second")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_tree_is_copied() {
    let minio = Minio::start();
    let bench = Bench::new();
    fs::create_dir(bench.path("source")).unwrap();
    let there = copy(job("1", local(&bench.path("source")), minio.location("x")), bench.context()).await.unwrap();
    let back = copy(job("2", minio.location("x"), local(&bench.path("back"))), bench.context()).await.unwrap();
    assert_eq!(there.root, back.root);
    assert_same(&bench.path("source"), &bench.path("back"));
}

#[tokio::test(flavor = "multi_thread")]
async fn thousands_of_files_in_one_folder_are_copied() {
    let minio = Minio::start();
    let bench = Bench::new();
    // More than two listing pages of 1,000 entries.
    for number in 0..2_100u64 {
        write(&bench.path("source"), &format!("d/{number}"), &number.to_le_bytes(), 0o644, number);
    }
    let there = copy(job("1", local(&bench.path("source")), minio.location("x")), bench.context()).await.unwrap();
    assert_eq!((there.totals.files, there.totals.bytes), (2_100, 16_800));
    copy(job("2", minio.location("x"), local(&bench.path("back"))), bench.context()).await.unwrap();
    assert_same(&bench.path("source"), &bench.path("back"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sparse_file_stays_sparse() {
    let bench = Bench::new();
    fs::create_dir(bench.path("source")).unwrap();
    let file = fs::File::create(bench.path("source").join("sparse")).unwrap();
    std::os::unix::fs::FileExt::write_all_at(&file, b"middle", 3 << 30).unwrap();
    file.set_len(5 << 30).unwrap();
    let mut job = job("1", local(&bench.path("source")), local(&bench.path("target")));
    job.part_size = 8 << 20;
    let report = copy(job, bench.context()).await.unwrap();
    assert_eq!(report.totals.bytes, 5 << 30);
    let copied = fs::metadata(bench.path("target").join("sparse")).unwrap();
    assert_eq!(copied.len(), 5 << 30);
    assert!(copied.blocks() * 512 < 1 << 20, "{} bytes on disk", copied.blocks() * 512);
    let path = RelativePath::parse("sparse").unwrap();
    let range = local(&bench.path("target")).open().unwrap().read(&path, None, 3 << 30, 6).await.unwrap();
    assert_eq!(range, &b"middle"[..]);
}

#[tokio::test(flavor = "multi_thread")]
async fn two_mounts_become_one_tree() {
    let bench = Bench::new();
    write(&bench.path("a"), "x", b"1", 0o644, 1);
    write(&bench.path("b"), "y", b"2", 0o644, 1);
    let mut job = job("1", local(&bench.path("a")), local(&bench.path("target")));
    let mount = RelativePath::parse("sub/b").unwrap();
    job.sources
        .push(fluvial_stores::access::location::SourceMount { path: mount.clone(), location: local(&bench.path("b")) });
    copy(job.clone(), bench.context()).await.unwrap();
    let paths: Vec<_> = describe(&bench.path("target")).into_keys().map(|path| path.display().to_string()).collect();
    assert_eq!(paths, ["sub", "sub/b", "sub/b/y", "x"]);
    job.id = "2".into();
    job.target = local(&bench.path("other"));
    job.sources[1].path = RelativePath::parse("x").unwrap();
    assert!(matches!(copy(job, bench.context()).await, Err(TransferError::MountConflict { .. })));
}

// An export copies a dataset to `to.externalStorage`, which must be empty.
#[tokio::test(flavor = "multi_thread")]
async fn existing_target_is_rejected_and_preserved() {
    let minio = Minio::start();
    let bench = Bench::new();
    make_tree(&bench.path("source"));
    write(&bench.path("target"), "mine", b"1", 0o644, 1);
    let refused = copy(job("1", local(&bench.path("source")), local(&bench.path("target"))), bench.context()).await;
    assert!(matches!(refused, Err(TransferError::TargetExists { .. })), "{refused:?}");
    discard("1", &permit(&local(&bench.path("target"))).await, &bench.journal()).await.unwrap();
    assert_eq!(fs::read(bench.path("target").join("mine")).unwrap(), b"1");
    copy(job("2", local(&bench.path("target")), minio.location("x")), bench.context()).await.unwrap();
    let refused = copy(job("3", local(&bench.path("source")), minio.location("x")), bench.context()).await;
    assert!(matches!(refused, Err(TransferError::TargetExists { .. })), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn source_differing_from_its_manifest_is_rejected() {
    let bench = Bench::new();
    make_tree(&bench.path("source"));
    let root =
        copy(job("1", local(&bench.path("source")), local(&bench.path("home"))), bench.context()).await.unwrap().root;
    // Same size and mtime but different content: only the digest differs.
    let path = bench.path("home").join("plain.txt");
    let time = fs::metadata(&path).unwrap().modified().unwrap();
    fs::write(&path, b"jello").unwrap();
    fs::File::options().write(true).open(&path).unwrap().set_modified(time).unwrap();
    let mut from_home = job("2", local(&bench.path("home")), local(&bench.path("target")));
    from_home.source_root = Some(root);
    let refused = copy(from_home, bench.context()).await;
    let Err(TransferError::SourceDiffers { paths }) = refused else { panic!("{refused:?}") };
    assert_eq!(paths, [RelativePath::parse("plain.txt").unwrap()]);
    assert!(!bench.path("target").exists());
}

// A copy has the modes of the source's directories, including the top one.
#[tokio::test(flavor = "multi_thread")]
async fn directory_modes_survive_a_bucket_and_the_manifest_decides_for_a_home() {
    let minio = Minio::start();
    let bench = Bench::new();
    let modes = [("", 0o750), ("private", 0o700), ("private/frozen", 0o555), ("plain", 0o755), ("empty", 0o1777)];
    let chmod = |path: &str, mode| fs::set_permissions(bench.path(path), fs::Permissions::from_mode(mode)).unwrap();
    let modes_of =
        |tree: &str| modes.map(|(path, _)| (path, bench.path(tree).join(path).metadata().unwrap().mode() & 0o7777));
    write(&bench.path("source"), "private/frozen/file", b"1", 0o644, 1);
    for (path, mode) in modes {
        fs::create_dir_all(bench.path("source").join(path)).unwrap();
        chmod(&format!("source/{path}"), mode);
    }
    let there = copy(job("1", local(&bench.path("source")), minio.location("x")), bench.context()).await.unwrap();
    let back = copy(job("2", minio.location("x"), local(&bench.path("back"))), bench.context()).await.unwrap();
    assert_eq!((back.root, modes_of("back")), (there.root, modes));

    // Earlier releases left these directories with modes from the umask.
    chmod("back/plain", 0o775);
    chmod("back/private", 0o775);
    let from_home = job("3", local(&bench.path("back")), local(&bench.path("next")));
    let next = copy(CopyJob { source_root: Some(there.root), ..from_home }, bench.context()).await.unwrap();
    assert_eq!((next.root, modes_of("next")), (there.root, modes));
}

// Promise: migrations/incremental
#[tokio::test(flavor = "multi_thread")]
async fn the_next_copy_of_a_series_reads_only_what_changed() {
    const LARGE: u64 = 9 << 20;
    let minio = Minio::start();
    for to_s3 in [false, true] {
        let bench = Bench::new();
        let source = bench.path("source");
        let target = |id: &str| if to_s3 { minio.location(id) } else { local(&bench.path(id)) };
        let run = async |id: &str| {
            let next = CopyJob { series: Some("set".into()), ..job(id, local(&source), target(id)) };
            let report = copy(next, bench.context()).await.unwrap();
            let back = format!("back-{id}");
            let read = copy(job(&back, target(id), local(&bench.path(&back))), bench.context()).await.unwrap();
            assert_same(&source, &bench.path(&back));
            assert_eq!(read.root, report.root);
            (report.bytes_copied, report.bytes_unchanged)
        };
        write(&source, "large", &bytes(1, LARGE as usize), 0o644, 1);
        write(&source, "removed", b"1", 0o644, 1);
        write(&source, "edited", b"22", 0o644, 1);
        assert_eq!(run("1").await, (LARGE + 3, 0));

        fs::remove_file(source.join("removed")).unwrap();
        // Replace a file with one that has the same size and mtime but different contents.
        write(&source, "new", b"33", 0o644, 1);
        fs::rename(source.join("new"), source.join("edited")).unwrap();
        write(&source, "added", b"4444", 0o644, 1);
        assert_eq!(run("2").await, (6, LARGE));

        // Files that are corrupt or missing in the previous copy come from the source.
        let file = fluvial_base::manifest::File { size: 4, mtime_ns: 1, mode: 0o644, digest: None };
        target("2")
            .open()
            .unwrap()
            .put(&RelativePath::parse("added").unwrap(), &file, &Attributes::default(), "oops".into())
            .await
            .unwrap();
        assert_eq!(run("3").await, (4, LARGE + 2));
        remove_tree(&permit(&target("3")).await).await.unwrap();
        assert_eq!(run("4").await, (LARGE + 6, 0));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_file_or_one_object_is_a_tree_of_one_file() {
    let minio = Minio::start();
    let bench = Bench::new();
    write(&bench.path("source"), "model", b"weights", 0o640, 1);
    copy(job("1", local(&bench.path("source/model")), minio.location("model")), bench.context()).await.unwrap();
    for (id, key) in [("object", "model/model"), ("prefix", "model")] {
        copy(job(id, minio.location(key), local(&bench.path(id))), bench.context()).await.unwrap();
        assert_same(&bench.path("source"), &bench.path(id));
    }
}
