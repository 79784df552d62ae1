//! Mounts, Placements and loads of `NAME@REF`, beside those that follow the dataset.

use std::fs::{self, File};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, symlink};
use std::path::{Path, PathBuf};

use fluvial_tests::federation::{Api, DEADLINE, Federation, Up};
use fluvial_tests::mount::{HomeKind, Mounted, writable_dataset};
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;
use serde_json::{Value, json};

/// The size of the large file in bytes. It exceeds 1 MiB, up to which a mount verifies a file before returning its
/// first byte.
const LARGE: usize = 3 << 20;

fn run(api: &Api, command: &str) -> Result<String, String> {
    api.fluvial(&command.split(' ').collect::<Vec<_>>())
}

fn write(source: &Path, names: &[&str], contents: impl AsRef<[u8]>) {
    for name in names {
        fs::create_dir_all(source.join(name).parent().unwrap()).unwrap();
        fs::write(source.join(name), contents.as_ref()).unwrap();
    }
}

/// Creates the dataset `set`, whose small files contain their names.
fn dataset(api: &Api, folder: &Path) -> PathBuf {
    let source = folder.join("source");
    for name in ["cached", "changed", "dir/same"] {
        write(&source, &[name], name);
    }
    write(&source, &["large"], tree::bytes(1, LARGE));
    api.path_dataset("set", &source);
    source
}

fn change(source: &Path) {
    write(source, &["cached", "changed"], "CHANGED");
    write(source, &["large"], tree::bytes(2, LARGE));
}

#[track_caller]
fn read(mount: &Mounted, name: &str) -> String {
    fs::read_to_string(mount.directory.join(name)).unwrap()
}

fn until_changed(mount: &Mounted) {
    wait_for(DEADLINE, "the new version", || match fs::read_to_string(mount.directory.join("cached")) {
        Ok(text) if text == "CHANGED" => Ok(()),
        other => Err(other),
    });
}

#[track_caller]
fn assert_first_version(mount: &Mounted) {
    for name in ["cached", "changed", "dir/same"] {
        assert_eq!(read(mount, name), name);
    }
    assert!(fs::read(mount.directory.join("large")).unwrap() == tree::bytes(1, LARGE));
}

// If no cache, copy or source has a file of the pinned version, reading it fails with EIO, and `status.unreadable`
// names the first such file.
//
// A new pinned mount fails with `NoSuchVersion` if the version is unknown, and with `VersionGone` if its files are
// neither in a copy nor unchanged at the source.
// Promise: mounts/pinned
#[test]
fn without_a_copy_a_pinned_mount_reads_cached_and_unchanged_files_only() {
    let mut fleet = Federation::start(1, &["a"]);
    let source = dataset(&fleet.api, fleet.folder());
    let following = Mounted::new(&fleet.api, "set", fleet.folder().join("following"));
    assert_eq!(read(&following, "cached"), "cached");
    let pinned = Mounted::new(&fleet.api, "set@1", fleet.folder().join("pinned"));
    change(&source);
    run(&fleet.api, "dataset rescan set").unwrap();
    until_changed(&following);
    fleet.kill_member("a");
    fleet.run_member("a");

    let api = &fleet.api;
    assert_eq!([read(&pinned, "cached"), read(&pinned, "dir/same")], ["cached", "dir/same"]);
    fs::remove_file(source.join("dir/same")).unwrap();
    assert_eq!(read(&following, "dir/same"), "dir/same", "the versions share the cached file");
    assert_eq!(read(&following, "changed"), "CHANGED");
    for name in ["large", "changed"] {
        let read = File::open(pinned.directory.join(name)).and_then(|file| file.read_at(&mut [0], 0));
        assert_eq!(read.unwrap_err().raw_os_error(), Some(nix::libc::EIO), "{name}");
    }
    wait_for(DEADLINE, "the mount to name the file", || {
        let said = api.kubectl(&["get", "datasetmounts", "-o", "jsonpath={..unreadable}"])?;
        if said.contains("\"large\" no longer matches") { Ok(()) } else { Err(said) }
    });

    assert_eq!(api.get("dataset", "set").unwrap()["status"]["versions"][0]["inUse"], true);
    pinned.end(api);
    api.wait_until("dataset", "set", "/status/versions/0", |version| version["inUse"].is_null());
    let mount = format!("mount --detach REF {}", fleet.folder().join("refused").display());
    for command in [&mount, "placement create p --wait --dataset REF", "load REF --wait"] {
        for (reference, expected) in
            [("set@", "no version after"), ("set@nope", "no version \"nope\""), ("set@1", "no copy of version 1")]
        {
            let refused = run(api, &command.replace("REF", reference)).unwrap_err();
            assert!(refused.contains(expected), "{command}: {refused}");
        }
    }
    following.end(api);
}

// Promise: clusters/placed-version
#[test]
fn a_pinned_mount_keeps_its_inodes_and_turns_to_a_copy() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = dataset(api, up.folder());
    let pinned = Mounted::new(api, "set@1", up.folder().join("pinned"));
    let inode = || fs::metadata(pinned.directory.join("dir")).unwrap().ino();
    let before = inode();
    api.path_storage("safe", "a", &up.folder().join("safe"));
    run(api, "migrate set --to safe --wait").unwrap();
    change(&source);
    run(api, "dataset rescan set").unwrap();
    let current = api.get("dataset", "set").unwrap()["status"]["root"].clone();
    run(api, "placement create new --dataset set --wait").unwrap();
    assert_eq!(api.get("cachelocation", "set.a").unwrap()["status"]["root"], current);
    fs::remove_dir_all(&source).unwrap();

    let loaded = run(api, "load set@1 --path changed --wait").unwrap();
    assert!(loaded.contains("Cached 1 file"), "{loaded}");
    let placed = run(api, "placement create old --dataset set@1 --wait").unwrap();
    assert!(placed.contains("Ready, 3.0 MiB, 4 files"), "{placed}");
    fs::remove_dir_all(up.folder().join("safe")).unwrap();
    assert_first_version(&pinned);
    assert_eq!(inode(), before);
    let held = api.get("cachelocation", "set.a").unwrap();
    let small = ["cached", "changed", "dir/same", "CHANGED", "CHANGED"].concat().len();
    assert_eq!(held["status"]["nodes"][0]["media"][0]["cachedBytes"], 2 * LARGE + small, "{held}");
    pinned.end(api);
}

// Promise: mounts/pinned
#[test]
fn a_mirror_serves_a_pinned_version_through_syncs_and_without_the_source() {
    let mut fleet = Federation::start(1, &["a"]);
    let minio = Minio::start();
    fleet.member_arguments = vec!["--listen".to_owned(), "127.0.0.1:0".to_owned()];
    fleet.add_member("b");
    fleet.api.wait_until("cluster", "b", "/status/address", |address| {
        address.as_str().is_some_and(|address| !address.is_empty())
    });
    fleet.add_node("b", "worker");
    let api = &fleet.api;
    let folder = fleet.folder();
    minio.create_bucket("mirror");
    // Put the source inside a Storage of cluster `a`, so that cluster `b` cannot read it directly.
    fs::create_dir(folder.join("local")).unwrap();
    api.path_storage("local", "a", &folder.join("local"));
    api.s3_storage("cloud", "b", "mirror/data", &minio);
    let source = dataset(api, &folder.join("local"));
    run(api, "sync set --to cloud --wait").unwrap();
    let near = Mounted::by(api, "set@1", "a", folder.join("near"));
    let open = File::open(near.directory.join("large")).unwrap();
    open.read_exact_at(&mut [0], 0).unwrap();
    change(&source);
    assert_eq!(read(&near, "changed"), "changed", "no scan has seen the change yet");
    run(api, "sync set --to cloud --wait").unwrap();
    write(&source, &["unsynced"], "");
    run(api, "dataset rescan set").unwrap();
    fs::remove_dir_all(&source).unwrap();
    assert_first_version(&near);

    let far = Mounted::with(api, "set@1", folder.join("far"), &["--cluster", "b", "--node", "worker"]);
    assert_first_version(&far);
    for version in [2, 1] {
        run(api, &format!("placement create v{version} --dataset set@{version} --cluster b --wait --timeout 60s"))
            .unwrap();
    }
    let second = Mounted::by(api, "set@2", "b", folder.join("second"));
    assert_eq!(read(&second, "changed"), "CHANGED");
    assert_first_version(&far);
    drop(open);
    for mount in [near, far, second] {
        mount.end(api);
    }
}

// `fluvial schedule explain` ranks reachable clusters first, then those with enough cache space, and then by the cost
// of the data that they still have to fetch. Other cached versions of the dataset do not count.
//
// A load follows symlinks inside the dataset. With an external engine it does not, nor does it detect missing paths or
// take a version.
// Promise: clusters/placed-paths
#[test]
fn a_load_follows_links_and_shows_in_an_on_demand_cache() {
    let up = Up::start(1, &["a", "b"]);
    let api = &up.api;
    let source = up.folder().join("source");
    write(&source, &["blobs/1", "blobs/2", "blobs/unused", "shared/3"], "12345");
    fs::create_dir(source.join("snapshot")).unwrap();
    let links = [
        ("one", "../blobs/1"),
        ("dir", "./../shared/"),
        ("../shared/two", "../blobs/2"),
        ("loop", "loop"),
        ("self", "."),
        ("dangling", "../x"),
        ("../latest", "snapshot"),
    ];
    for (name, target) in links {
        symlink(target, source.join("snapshot").join(name)).unwrap();
    }
    api.path_dataset("set", &source);
    run(api, "placement create a --dataset set --cluster a --on-demand --wait").unwrap();
    run(api, "placement create b --dataset set --cluster b --path /.fluvial-on-demand --wait").unwrap();
    for (cluster, path, bytes, fraction) in [("a", "latest/one", 5, 0.25), ("b", "latest", 15, 0.75)] {
        run(api, &format!("load set --cluster {cluster} --path {path} --wait")).unwrap();
        let held =
            api.wait_until("cachelocation", &format!("set.{cluster}"), "/status/cachedBytes", |now| *now == bytes);
        assert_eq!([&held["status"]["totalBytes"], &held["status"]["cachedFraction"]], [&json!(20), &json!(fraction)]);
    }
    let ranked: Value = serde_json::from_str(&run(api, "schedule explain set -o json").unwrap()).unwrap();
    assert_eq!([&ranked[0]["cluster"], &ranked[0]["cachedBytes"]], [&json!("b"), &json!(15)]);
    let typo = run(api, "load set --path latest/on --wait").unwrap_err();
    assert!(typo.contains("dataset \"set\" has no \"/latest/on\""), "{typo}");
}

// For a writable mount, `fluvial unmount` waits until a version contains the writes. If that wait fails, the command
// only warns.
#[test]
fn unmount_returns_when_the_written_version_is_readable() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    writable_dataset(api, HomeKind::Folder, "ReadWriteMany", up.folder(), None);
    let mount = Mounted::new(api, "set", up.folder().join("mount"));
    write(&mount.directory, &["result"], "done");
    mount.end(api);
    assert_eq!(run(api, "dataset cat set result").unwrap(), "done");
    let pinned = Mounted::new(api, "set@2", up.folder().join("pinned"));
    pinned.until_writes_fail(std::io::ErrorKind::ReadOnlyFilesystem);
    pinned.end(api);
}
