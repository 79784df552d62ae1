//! Mount points, end to end: what programs find there while a mount is not served, and as it ends.

use std::fs::{self, File};
use std::io::{ErrorKind, Read as _};
use std::os::fd::AsRawFd as _;
use std::process::Command;
use std::sync::mpsc;

use fluvial_tests::federation::{DEADLINE, Federation};
use fluvial_tests::mount::{HomeKind, Mounted, kill, mount_processes, writable_dataset};
use fluvial_tests::steps::file_uri;
use fluvial_tests::wait::wait_for;
use serde_json::{Value, json};

fn mounted(mode: &str) -> (Federation, Mounted) {
    let federation = Federation::start(1, &["a"]);
    writable_dataset(&federation.api, HomeKind::Folder, mode, federation.folder(), None);
    let mount = Mounted::new(&federation.api, "set", federation.folder().join("mount"));
    (federation, mount)
}

fn patch(federation: &Federation, spec: &Value) {
    let patch = json!({ "spec": spec }).to_string();
    federation.api.kubectl(&["patch", "dataset", "set", "--type=merge", "-p", &patch]).unwrap();
}

fn restart_agent(federation: &mut Federation) {
    federation.kill_member("a");
    federation.run_member("a");
}

// The guard has the type `fuse.guard-fluvial`. A mount with neither an agent nor open files ends after a minute, unless
// it is a pod's volume.
//
// The guard is a second mount beneath the real one, so run `umount DIRECTORY` twice if no agent is running. After a
// reboot, there is no guard until the agent starts.
// Promise: mounts/guard
// Promise: writable-mounts/access-modes
#[test]
fn no_write_lands_in_the_directory_under_a_mount() {
    let (mut federation, mount) = mounted("ReadWriteMany");
    let home = federation.folder().join("home");
    let directory = mount.directory.clone();
    let (running, stopped) = mpsc::channel::<()>();
    let file = directory.join("log");
    let writer = std::thread::spawn(move || {
        while stopped.try_recv() == Err(mpsc::TryRecvError::Empty) {
            let _ = fs::write(&file, "x");
        }
    });
    let until_served = |name: &str| {
        wait_for(DEADLINE, name, || fs::write(directory.join(name), ""));
        assert!(home.join(name).exists(), "{name}");
    };
    let source = |uri: &str| json!({ "mounts": [{ "mountPoint": uri, "name": "set", "path": "/" }] });

    patch(&federation, &source("juicefs:///"));
    mount.until_writes_fail(ErrorKind::NotConnected);
    restart_agent(&mut federation);
    assert!(fs::read_dir(&directory).is_err(), "it must not look like an empty dataset");
    patch(&federation, &source(&file_uri(&home)));
    until_served("after a refusal");

    patch(&federation, &json!({ "accessModes": ["ReadOnlyMany"] }));
    mount.until_writes_fail(ErrorKind::ReadOnlyFilesystem);
    patch(&federation, &json!({ "accessModes": ["ReadWriteMany"] }));
    until_served("after a remount");

    federation.kill_member("a");
    mount_processes(federation.folder()).into_iter().for_each(kill);
    federation.run_member("a");
    until_served("after a crash");

    assert!(Command::new("umount").arg("-l").arg(&directory).status().unwrap().success());
    until_served("after umount");

    federation.api.fluvial(&["delete", "dataset", "set"]).unwrap();
    mount.until_writes_fail(ErrorKind::NotConnected);
    drop(running);
    writer.join().unwrap();
    mount.end(&federation.api);
    assert_eq!(fs::read_dir(&directory).unwrap().count(), 0);
}

#[test]
fn mount_that_is_not_served_gives_way_to_another() {
    let (federation, mount) = mounted("ReadOnlyMany");
    let api = &federation.api;
    api.fluvial(&["delete", "dataset", "set"]).unwrap();
    mount.until_writes_fail(ErrorKind::NotConnected);
    api.path_dataset("other", &federation.folder().join("home"));

    let other = Mounted::new(api, "other", mount.directory.clone());

    assert_eq!(fs::read(other.directory.join("first")).unwrap(), b"first");
    other.end(api);
}

#[test]
fn open_in_an_unmounted_directory_ends_at_once() {
    let mut federation = Federation::start(1, &["a"]);
    let source = federation.folder().join("source");
    fs::create_dir(&source).unwrap();
    fs::write(source.join("first"), "first").unwrap();
    federation.api.path_dataset("set", &source);
    let mount = Mounted::new(&federation.api, "set", federation.folder().join("mount"));
    federation.api.fluvial(&["load", "set", "--wait"]).unwrap();
    // An open directory keeps the file system alive after the unmount, like an `open` call that began just before it.
    let inside = File::open(&mount.directory).unwrap();
    let path = format!("/proc/self/fd/{}/first", inside.as_raw_fd());
    let open = |path: String| {
        let (sender, ended) = mpsc::channel();
        std::thread::spawn(move || sender.send(File::open(path).and_then(|mut file| file.read(&mut [0; 5]))));
        ended.recv_timeout(DEADLINE).expect("the open should not wait")
    };
    let directory = mount.directory.clone();
    mount.end(&federation.api);
    Federation::until_cache_is_empty(&federation.member_dir("a"));
    assert!(open(path.clone()).is_err(), "the cache went with the mount");

    let next = Mounted::new(&federation.api, "set", directory);
    federation.kill_member("a");
    assert!(open(path).is_err());
    federation.run_member("a");
    assert_eq!(fs::read(next.directory.join("first")).unwrap(), b"first");
    next.end(&federation.api);
}
