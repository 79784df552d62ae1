//! A bit changes in a cache or in a copy. Readers get the right bytes or an error that names the cause.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use fluvial_tests::federation::{DEADLINE, Federation};
use fluvial_tests::mount::Mounted;
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;

use super::client::Settings;
use super::{LARGE, cat, write};

/// The only file of the size [`LARGE`] below a directory, if there is one.
fn large_file(directory: &Path) -> Option<PathBuf> {
    let mut paths = fs::read_dir(directory).ok()?.map(|entry| entry.unwrap().path());
    paths.find_map(|path| {
        if path.is_dir() { large_file(&path) } else { (path.metadata().ok()?.len() == LARGE as u64).then_some(path) }
    })
}

/// Flips a bit as a disk would, without changing the file's time.
fn rot(directory: &Path) {
    let file = File::options().read(true).write(true).open(large_file(directory).unwrap()).unwrap();
    let time = file.metadata().unwrap().modified().unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, 5_000_000).unwrap();
    file.write_all_at(&[byte[0] ^ 1], 5_000_000).unwrap();
    file.set_modified(time).unwrap();
}

/// An agent `a` with these arguments, and the dataset `set` with the file `large`.
fn fleet(arguments: &[&str]) -> (Federation, Vec<u8>) {
    let mut federation = Federation::start(1, &[]);
    federation.member_arguments = arguments.iter().map(ToString::to_string).collect();
    federation.add_member("a");
    federation.api.wait_until("cluster", "a", "/status/state", |state| state == "Ready");
    let source = federation.folder().join("source");
    let large = tree::bytes(1, LARGE);
    write(&source, "large", &large);
    federation.api.path_dataset("set", &source);
    (federation, large)
}

#[track_caller]
fn until_repaired(objects: &Path, contents: &[u8]) {
    wait_for(DEADLINE, "the cache to fetch the file again", || {
        let found = large_file(objects).and_then(|path| fs::read(path).ok());
        if found.as_deref() == Some(contents) { Ok(()) } else { Err("damaged or missing") }
    });
}

// Promise: mounts/checked-reads
// Promise: mounts/verify-caches
#[test]
fn reads_and_verify_find_damage_in_a_cache() {
    let (federation, large) = fleet(&["--s3-listen", "127.0.0.1:0"]);
    let api = &federation.api;
    let objects = federation.member_dir("a").join("cache/objects");
    api.run("placement create near --dataset set --cluster a --wait");

    let s3 = Settings::of(api, &["set", "--cluster=a"]);
    for read in [&(|| cat(api, "set", "large")) as &dyn Fn() -> Vec<u8>, &|| s3.get("set/large").unwrap()] {
        rot(&objects);
        assert!(read() == large);
        until_repaired(&objects, &large);
    }
    assert!(federation.log("member-a").contains("a cached file is damaged"));

    assert!(api.run("verify set").contains("cache in a: intact (1 file"));
    rot(&objects);
    let output = api.command().args(["verify", "set"]).output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(
        output.status.code() == Some(1) && printed.contains("1 damaged") && printed.contains("large"),
        "{output:?}"
    );
    until_repaired(&objects, &large);
    rot(&objects);
    api.run("verify set --repair");
    assert!(fs::read(large_file(&objects).unwrap()).unwrap() == large);
}

// Promise: mounts/background-check
#[test]
fn the_background_check_repairs_what_the_kernel_reads() {
    let (federation, large) = fleet(&["--check-cache-every", "1s"]);
    let api = &federation.api;
    let objects = federation.member_dir("a").join("cache/objects");
    api.run("placement create near --dataset set --cluster a --wait");
    let mount = Mounted::new(api, "set", federation.folder().join("mount"));
    assert!(fs::read(mount.directory.join("large")).unwrap() == large);
    rot(&objects);
    until_repaired(&objects, &large);
    assert!(fs::read(mount.directory.join("large")).unwrap() == large);
    mount.end(api);
}

// Promise: mounts/wrong-digest
#[test]
fn a_damaged_copy_is_named_and_another_is_read() {
    // Damage each of the two copies in turn, because either may be the one that is read first.
    for (damaged, intact) in [("one", "two"), ("two", "one")] {
        let (federation, large) = fleet(&[]);
        let api = &federation.api;
        let folder = federation.folder();
        for storage in ["one", "two"] {
            api.path_storage(storage, "a", &folder.join(storage));
            api.run(&format!("sync set --to {storage} --wait"));
        }
        api.run("dataset tag set v1");
        fs::remove_dir_all(folder.join("source")).unwrap();
        let target = folder.join("downloaded");
        let download = || api.fluvial(&["dataset", "cp", "set@v1:large", target.to_str().unwrap(), "--force"]);
        rot(&folder.join(damaged));
        download().unwrap();
        assert!(fs::read(&target).unwrap() == large);
        let mount = Mounted::new(api, "set@v1", folder.join("mount"));
        let read = || fs::read(mount.directory.join("large"));
        assert!(read().or_else(|_| read()).unwrap() == large, "a read gives the right bytes or an error");
        mount.end(api);
        wait_for(DEADLINE, "the cache to go", || large_file(&federation.member_dir("a")).map_or(Ok(()), Err));

        rot(&folder.join(intact));
        let refusal = download().unwrap_err();
        assert!(refusal.contains("copy in one") && refusal.contains("fluvial verify --repair"), "{refusal}");
    }
}
