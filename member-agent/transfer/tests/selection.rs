//! Which entries a source lists: patterns, followed links, nested sources, unreadable files and ACLs.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::Path;
use std::sync::Arc;

use fluvial_base::copies::file_report::FileReason;
use fluvial_base::manifest::Entry;
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::access::location::Location;
use fluvial_stores::backend::Reader;
use fluvial_stores::error::TransferError;
use fluvial_transfer::copy::copy;
use nix::unistd::{Uid, setfsuid};
use tokio::sync::mpsc;

use crate::support::azurite::Azurite;
use crate::support::web::{ServerCapabilities, serve};
use crate::support::*;

fn words(text: &str) -> Vec<String> {
    text.split_whitespace().map(str::to_owned).collect()
}

fn make(root: &Path, files: &str) {
    words(files).iter().for_each(|name| write(root, name, name.as_bytes(), 0o644, 1));
}

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
}

pub fn filtered(location: &Location, include: &str, exclude: &str) -> Location {
    let mut location = location.clone();
    location.selection.filter.include = words(include);
    location.selection.filter.exclude = words(exclude);
    location
}

fn open(source: &Location) -> Arc<dyn Reader> {
    at_root(source.clone())[0].open().unwrap().backend
}

#[derive(Debug, Default)]
struct Seen {
    files: Vec<String>,
    /// The listed directories, each as `PATH:MODE`.
    directories: Vec<String>,
    skipped: Vec<(String, FileReason)>,
}

async fn list(source: &Location) -> Result<Seen, TransferError> {
    let backend = open(source);
    let (sender, mut receiver) = mpsc::channel(1000);
    let mut seen = Seen::default();
    backend.list(backend.source_detail(), sender).await?;
    while let Some(found) = receiver.recv().await {
        match found.entry {
            Entry::Directory { mode } => seen.directories.push(format!("{}:{mode:o}", found.path)),
            _ => seen.files.push(found.path.to_string()),
        }
    }
    seen.skipped = backend.take_skipped().into_iter().map(|file| (file.path, file.reason)).collect();
    seen.files.sort();
    seen.directories.sort();
    seen.skipped.sort();
    Ok(seen)
}

fn all(reason: FileReason, paths: &str) -> Vec<(String, FileReason)> {
    words(paths).into_iter().map(|path| (path, reason)).collect()
}

// The source at the dataset's root `/` may have other sources placed inside it. If it has files at the path of another
// source, the scan fails until you exclude them.
// Promise: datasets/filters
#[tokio::test(flavor = "multi_thread")]
async fn patterns_select_the_same_files_on_every_backend() {
    let bench = Bench::new();
    let minio = Minio::start();
    let azurite = Azurite::start();
    let root = bench.path("source");
    make(&root, "a.pq b.tmp keep.tmp logs/keep.tmp train/c.pq train/d.tmp train/logs x/train/e");
    let web = Location::new(serve(&root, ServerCapabilities { etags: true, ranges: true }));
    let stores = [minio.location("set"), azurite.location("set")];
    for (id, store) in ["s3", "azure"].into_iter().zip(&stores) {
        copy(job(id, local(&root), store.clone()), bench.context()).await.unwrap();
    }
    for source in stores.into_iter().chain([local(&root), web]) {
        for (include, exclude, expected) in [
            ("", "*.tmp !keep.tmp logs/", "a.pq keep.tmp train/c.pq train/logs x/train/e"),
            ("*.pq", "", "a.pq train/c.pq"),
            ("*.pq", "train", "a.pq"),
            ("/train/ !*.tmp", "", "train/c.pq train/logs"),
            ("**/train/*", "*.{pq,tmp}", "train/logs x/train/e"),
            ("nothing", "", ""),
        ] {
            let seen = list(&filtered(&source, include, exclude)).await.unwrap();
            assert_eq!((seen.files, seen.skipped), (words(expected), vec![]), "{source:?} +{include} -{exclude}");
        }
        for (other, collision) in [("logs", "logs/keep.tmp"), ("a.pq/below", "a.pq")] {
            let mut top = source.clone();
            top.selection.nested = words(other);
            let error = list(&top).await.unwrap_err().to_string();
            assert!(error.contains(collision) && error.contains("collides"), "{error}");
            list(&filtered(&top, "", collision)).await.unwrap();
        }
    }
}

#[tokio::test]
async fn include_keeps_only_the_directories_that_it_needs_with_their_modes() {
    let bench = Bench::new();
    make(&bench.path("s"), "a/b/c.pq a/other/d");
    set_mode(&bench.path("s/a"), 0o700);
    set_mode(&bench.path("s/a/b"), 0o750);
    symlink("../../../outside", bench.path("s/a/link")).unwrap();
    let seen = list(&filtered(&local(&bench.path("s")), "*.pq", "")).await.unwrap();
    assert_eq!((seen.directories, seen.skipped), (words("a/b:750 a:700"), vec![]));
}

// With `followLinks`, the dataset has the target of each link in its place, even if the target is outside the source.
// Dangling links and loops are left out. A link cannot lead out of the host directory that the cluster allows.
#[tokio::test]
async fn followed_links_end_at_loops_and_at_their_boundary() {
    let bench = Bench::new();
    make(&bench.path("."), "repo/blobs/1 repo/shared/f repo/snapshot/own private");
    for (link, target) in [
        ("snapshot/model", "../blobs/1"),
        ("snapshot/dir", "../shared"),
        ("snapshot/again", "../shared"),
        ("shared/back", "../snapshot"),
        ("snapshot/up", ".."),
        ("snapshot/self", "self"),
        ("snapshot/dangling", "../blobs/2"),
    ] {
        symlink(target, bench.path("repo").join(link)).unwrap();
    }
    let mut source = local(&bench.path("repo/snapshot"));
    source.selection.filter.follow_links = true;
    source.selection.link_boundary = Some(bench.path("repo"));
    let seen = list(&source).await.unwrap();
    assert_eq!(seen.files, words("again/f dir/f model own"));
    assert_eq!(seen.skipped, all(FileReason::Unsupported, "again/back dangling dir/back self up"));
    let backend = open(&source);
    let path = |text| RelativePath::parse(text).unwrap();
    assert_eq!(backend.fetch(&path("dir/f"), 99).await.unwrap().1, "repo/shared/f");
    let single = Location { uri: format!("{}/model", source.uri), ..source.clone() };
    assert_eq!(list(&single).await.unwrap().files, ["model"]);

    symlink("../../private", bench.path("repo/snapshot/out")).unwrap();
    for error in [
        list(&source).await.unwrap_err(),
        backend.stat(&path("out")).await.unwrap_err(),
        backend.read(&path("out"), None, 0, 99).await.unwrap_err(),
    ] {
        assert!(fluvial_base::reporting::causes::chain(&error).contains("leads outside"), "{error}");
    }
}

#[test]
fn unreadable_entries_are_named_exactly_unless_they_are_excluded() {
    let bench = Bench::new();
    make(&bench.path("s"), "closed/a names-only/b open sé\"cret");
    for (path, mode) in [(".", 0o755), ("s", 0o755), ("s/closed", 0), ("s/names-only", 0o444), ("s/sé\"cret", 0)] {
        set_mode(&bench.path(path), mode);
    }
    // Root may read everything, so the walk's threads give that up. For other users this does nothing.
    let as_nobody = || _ = setfsuid(Uid::from_raw(65_534));
    let runtime = tokio::runtime::Builder::new_current_thread().on_thread_start(as_nobody).build().unwrap();
    let mut source = local(&bench.path("s"));
    let bad = "closed names-only sé\"cret";

    let seen = runtime.block_on(list(&source)).unwrap();
    assert_eq!((seen.files, seen.directories), (words("open sé\"cret"), words("closed:0 names-only:444")));
    assert_eq!(seen.skipped, all(FileReason::Unreadable, bad));
    assert_eq!(runtime.block_on(list(&filtered(&source, "", bad))).unwrap().skipped, []);
    source.options.insert("skip_unsupported".into(), "true".into());
    let seen = runtime.block_on(list(&source)).unwrap();
    assert_eq!(
        (seen.files, seen.directories, seen.skipped),
        (words("open"), vec![], all(FileReason::Unsupported, bad))
    );
    source.uri += "/closed";
    assert!(matches!(runtime.block_on(list(&source)), Err(TransferError::Denied { .. })));
    ["s/closed", "s/names-only"].into_iter().for_each(|path| set_mode(&bench.path(path), 0o755));
}

/// Sets `user::rwx user:1234:rwx group::GROUP mask::rwx other::---`.
fn set_acl(path: &Path, kind: &str, group: u16) {
    let mut acl = 2_u32.to_le_bytes().to_vec();
    for (tag, rights) in [(1_u16, 7), (2, 7), (4, group), (16, 7), (32, 0)] {
        acl.extend([tag, rights, 1234, 0].into_iter().flat_map(u16::to_le_bytes));
    }
    xattr::set(path, format!("system.posix_acl_{kind}"), &acl).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_acls_mask_does_not_become_the_groups_rights() {
    let bench = Bench::new();
    make(&bench.path("s"), "dir/file");
    for (path, group) in [("s", 1), ("s/dir", 5), ("s/dir/file", 4)] {
        set_acl(&bench.path(path), "access", group);
    }
    // The copy inherits the default ACL of its parent directory, and must still pass verification.
    fs::create_dir(bench.path("storage")).unwrap();
    set_acl(&bench.path("storage"), "default", 0);
    let mut home = local(&bench.path("storage/t"));
    copy(job("1", local(&bench.path("s")), home.clone()), bench.context()).await.unwrap();
    let mode = |path| fs::metadata(bench.path("storage/t").join(path)).unwrap().permissions().mode() & 0o777;
    assert_eq!([".", "dir", "dir/file"].map(mode), [0o710, 0o750, 0o740]);
    home.selection.is_folder_copy = true;
    assert_eq!(list(&home).await.unwrap().directories, ["dir:750"]);
}
