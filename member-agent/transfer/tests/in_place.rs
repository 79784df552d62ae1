//! Tests of copies into a directory that other programs use at the same time.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::Path;

use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::{Entry, File};
use fluvial_stores::access::location::Access;
use fluvial_stores::backend::{Attributes, Detail};
use fluvial_stores::error::TransferError;
use nix::unistd::{Uid, setfsuid};

use crate::contract::{file, listed, path};
use crate::support::*;

fn count(directory: &Path) -> usize {
    fs::read_dir(directory).unwrap().count()
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().mode() & 0o7777
}

#[tokio::test]
async fn upload_replaces_a_file_only_when_complete_and_survives_a_restart() {
    let bench = Bench::new();
    let root = bench.path("new/mirror");
    let a = path("a");
    let none = Attributes::default();
    let killed = local(&root).open_in_place().unwrap();
    let old = killed.put(&a, &file(3), &Attributes::default(), "old".into()).await.unwrap().tag;
    let reader = fs::File::open(root.join("a")).unwrap();
    let aborted = killed.begin(&a, &file(4), &none).await.unwrap();
    for upload in [aborted.as_str(), "a"] {
        killed.abort(&a, upload).await.unwrap();
    }
    assert_eq!(count(&root), 1);
    let upload = killed.begin(&a, &file(4), &none).await.unwrap();
    killed.put_part(&a, &upload, 0, 0, "ne".into()).await.unwrap();
    for lost in ["lost", "gone/lost"] {
        killed.begin(&path(lost), &file(4), &none).await.unwrap();
    }
    fs::write(root.join(".fluvial-probe-12-0123abcd"), "1").unwrap();

    let next = local(&root).open_in_place().unwrap();
    for backend in [&next, &local(&root).open().unwrap()] {
        let all = listed(&**backend, Detail::Full).await;
        assert_eq!((all.len(), &all[&a].tag), (2, &old));
    }
    assert!(next.can_continue(&a, &upload).await.unwrap());
    next.remove(&path("gone")).await.unwrap();
    next.remove_leftovers().await.unwrap();
    next.put_part(&a, &upload, 1, 2, "w!".into()).await.unwrap();
    let new = next.complete(&a, &upload, &file(4), &[]).await.unwrap().tag;
    assert_eq!(next.read(&a, Some(&new), 0, 9).await.unwrap(), "new!");
    assert_eq!((count(&root), std::io::read_to_string(reader).unwrap().as_str()), (1, "old"));
}

#[tokio::test]
async fn entries_of_others_are_neither_followed_nor_removed() {
    let bench = Bench::new();
    for name in ["outside/d/a", "real/file", "real/full/theirs"] {
        write(&bench.path(""), name, b"theirs", 0o644, 1);
    }
    symlink(bench.path("outside"), bench.path("real/link")).unwrap();
    symlink("real", bench.path("root")).unwrap();
    let backend = local(&bench.path("root")).open_in_place().unwrap();
    backend.set_directory_mode(&RelativePath::root(), 0o750).await.unwrap();
    let tag = backend.put(&path("ours"), &file(1), &Attributes::default(), "1".into()).await.unwrap().tag;
    let before = describe(&bench.path(""));
    for name in ["link/d/a", "file/a", "full"].map(path) {
        let refused = backend.put(&name, &file(1), &Attributes::default(), "1".into()).await;
        assert!(matches!(refused, Err(TransferError::Refused { .. })), "{refused:?}");
        backend.make_symlink(&name, "x").await.unwrap_err();
        assert_eq!(backend.rename(&path("ours"), &tag, &name, &file(1), &Attributes::default()).await.unwrap(), None);
        backend.remove(&name).await.unwrap();
    }
    for name in ["link", "link/d", "file"].map(path) {
        backend.make_directory(&name, true).await.unwrap_err();
        backend.set_directory_mode(&name, 0o700).await.unwrap_err();
    }
    assert_eq!(describe(&bench.path("")), before);
    assert_eq!(listed(&*backend, Detail::Full).await.len(), 5, "the link is listed, and nothing behind it");
    assert!(backend.take_skipped().is_empty());
}

#[test]
fn owner_writes_in_read_only_directories() {
    let bench = Bench::new();
    fs::set_permissions(bench.path(""), fs::Permissions::from_mode(0o777)).unwrap();
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    // Make the runtime's threads access files as `nobody`, since root ignores permissions. Without root, this has no
    // effect.
    runtime.enable_all().on_thread_start(|| _ = setfsuid(Uid::from_raw(65534)));
    runtime.build().unwrap().block_on(async {
        let backend = local(&bench.path("mirror")).open_in_place().unwrap();
        for directory in [path("d"), RelativePath::root()] {
            backend.make_directory(&directory, false).await.unwrap();
            backend.set_directory_mode(&directory, 0o555).await.unwrap();
        }
        backend.probe(Access::Write).await.unwrap();
        let names = ["d/a", "d/b", "d/c", "d/e/f", "d/e/g"].map(path);
        let read_only = File { mode: 0o444, ..file(1) };
        let puts =
            names.iter().map(async |name| backend.put(name, &read_only, &Attributes::default(), "1".into()).await);
        let tags = futures::future::try_join_all(puts).await.unwrap();
        backend.rename(&names[0], &tags[0].tag, &path("a"), &file(1), &Attributes::default()).await.unwrap().unwrap();
        backend.make_symlink(&names[1], "c").await.unwrap();
        backend.remove(&names[2]).await.unwrap();
        assert_eq!(count(&bench.path("mirror/d")), 2);
        for directory in [path("d"), RelativePath::root()] {
            assert_eq!(backend.directory_mode(&directory).await.unwrap(), Some(0o555));
            backend.set_directory_mode(&directory, 0o755).await.unwrap();
        }
    });
}

#[tokio::test]
async fn rename_and_adopt_keep_the_inode_and_spare_hard_links() {
    let bench = Bench::new();
    write(&bench.path("mirror"), "a", b"1", 0o600, 1);
    let inode = |name| fs::metadata(bench.path(name)).unwrap().ino();
    let backend = local(&bench.path("mirror")).open_in_place().unwrap();
    let first = inode("mirror/a");
    let a = path("a");
    let b = path("d/b");
    let none = Attributes::default();
    let stale = backend.stat(&a).await.unwrap().tag;
    let tag = backend.set_mode_and_time(&a, &stale, &file(1)).await.unwrap();
    assert_eq!(backend.stat(&a).await.unwrap().entry, Entry::File(file(1)));
    assert!(matches!(backend.set_mode_and_time(&a, &stale, &file(1)).await, Err(TransferError::Changed { .. })));
    assert_eq!(backend.rename(&a, &stale, &b, &file(1), &none).await.unwrap(), None);
    let other = File { mode: 0o644, mtime_ns: 5, ..file(1) };
    let moved = backend.rename(&a, &tag, &b, &other, &none).await.unwrap().unwrap();
    let found = backend.stat(&b).await.unwrap();
    assert_eq!((found.entry, found.tag, inode("mirror/d/b")), (Entry::File(other), moved.tag, first));
    assert!(moved.checked);

    fs::hard_link(bench.path("mirror/d/b"), bench.path("outside")).unwrap();
    let tag = backend.stat(&b).await.unwrap().tag;
    assert_eq!(backend.set_mode_and_time(&b, &tag, &other).await.unwrap(), tag);
    assert!(matches!(backend.set_mode_and_time(&b, &tag, &file(1)).await, Err(TransferError::Denied { .. })));
    assert_eq!(mode(&bench.path("outside")), 0o644);
}

#[tokio::test]
async fn no_write_sets_setuid_or_setgid() {
    let bench = Bench::new();
    let special = File { mode: 0o6755, ..file(1) };
    let none = Attributes::default();
    let home = local(&bench.path("home")).open_target();
    let mirror = local(&bench.path("mirror")).open_in_place();
    for (root, backend) in [("home", home.unwrap()), ("mirror", mirror.unwrap())] {
        let names @ [put, parts, copied, updated, renamed] =
            &["put", "parts", "copied", "adopted", "renamed"].map(path);
        let tag = backend.put(put, &special, &Attributes::default(), "1".into()).await.unwrap().tag;
        backend.copy_server_side(copied, &special, &*backend, put, &tag).await.unwrap().unwrap();
        let upload = backend.begin(parts, &special, &none).await.unwrap();
        backend.complete(parts, &upload, &special, &[]).await.unwrap();
        let tag = backend.put(updated, &file(1), &Attributes::default(), "1".into()).await.unwrap().tag;
        backend.rename(updated, &tag, renamed, &special, &none).await.unwrap().unwrap();
        let tag = backend.put(updated, &file(1), &Attributes::default(), "1".into()).await.unwrap().tag;
        backend.set_mode_and_time(updated, &tag, &special).await.unwrap();
        backend.commit().await.unwrap();
        for name in names {
            assert_eq!(mode(&bench.path(root).join(name.as_str())), 0o755, "{root}/{name}");
        }
    }
}
