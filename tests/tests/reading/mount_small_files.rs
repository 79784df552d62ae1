//! Small cached files, which a mount opens without asking its agent.

use std::fs::{self, File};
use std::io::Read as _;

use fluvial_tests::federation::{DEADLINE, Federation};
use fluvial_tests::mount::{Mounted, kill, mount_processes};
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;
use serde_json::json;

const FILES: u64 = 40;
const BYTES: usize = 1000;

/// A mount of cached files, of which only the first has been read.
fn mount_cached_files() -> (Federation, Mounted) {
    let federation = Federation::start(1, &["a"]);
    let api = &federation.api;
    let source = federation.folder().join("source");
    fs::create_dir(&source).unwrap();
    for number in 0..FILES {
        fs::write(source.join(number.to_string()), tree::bytes(number, BYTES)).unwrap();
    }
    api.path_dataset("set", &source);
    let mount = Mounted::new(api, "set", federation.folder().join("mount"));
    api.fluvial(&["load", "set", "--wait", "--timeout=60s"]).unwrap();
    read(&mount, 0);
    (federation, mount)
}

#[track_caller]
fn read(mount: &Mounted, number: u64) {
    assert!(fs::read(mount.directory.join(number.to_string())).unwrap() == tree::bytes(number, BYTES), "file {number}");
}

// A mount opens cached files of up to 1 MiB without asking its agent.
#[test]
fn cached_files_are_opened_without_the_agent_and_counted() {
    let (mut federation, mount) = mount_cached_files();

    federation.kill_member("a");
    (1..FILES).for_each(|number| read(&mount, number));
    federation.run_member("a");

    wait_for(DEADLINE, "the usage", || {
        let rows = federation.api.query("select sum(opens) opens, sum(bytes_read) bytes from usage")?;
        if rows == json!([{ "opens": FILES, "bytes": FILES * BYTES as u64 }]) { Ok(()) } else { Err(rows.to_string()) }
    });
    mount.end(&federation.api);
}

// A cached file that something has written to is verified before it is opened.
// Promise: mounts/background-check
#[test]
fn cached_files_that_were_written_to_are_fetched_again_when_they_are_opened() {
    let (federation, mount) = mount_cached_files();
    let mut overwritten = 0;
    for directory in fs::read_dir(federation.member_dir("a").join("cache/objects")).unwrap().flatten() {
        for file in fs::read_dir(directory.path()).unwrap().flatten() {
            fs::write(file.path(), [0; BYTES]).unwrap();
            overwritten += 1;
        }
    }
    assert_eq!(overwritten, FILES);

    // The first file is left out, because the mount may not have seen its close yet.
    (1..FILES).for_each(|number| read(&mount, number));
    mount.end(&federation.api);
}

// The agent knows up to four places, and reads from another cloud may cost money. A passthrough read from a failing
// disk returns EIO. Before Linux 6.9, a crash or upgrade of the mount process fails the calls that it had not answered.
// Promise: mounts/process-crash
#[test]
fn located_files_survive_eviction_a_new_version_and_a_takeover() {
    let (federation, mount) = mount_cached_files();
    let api = &federation.api;
    let source = federation.folder().join("source");
    let mut open = File::open(mount.directory.join("7")).unwrap();

    // Find the cache's `objects` directory through the mount process's descriptors, since cached files are in
    // `objects/XX`.
    let descriptors = fs::read_dir(format!("/proc/{}/fd", mount_processes(federation.folder())[0])).unwrap();
    let mut files = descriptors.flatten().filter_map(|entry| fs::read_link(entry.path()).ok());
    let objects =
        files.find_map(|file| file.ancestors().find(|ancestor| ancestor.ends_with("objects")).map(ToOwned::to_owned));
    for directory in fs::read_dir(objects.unwrap()).unwrap().flatten() {
        fs::read_dir(directory.path()).unwrap().flatten().for_each(|file| fs::remove_file(file.path()).unwrap());
    }
    (0..FILES).for_each(|number| read(&mount, number));

    // Remove the first file, so that every other file has a different index in the new version's manifest.
    fs::remove_file(source.join("0")).unwrap();
    fs::write(source.join("7"), "changed").unwrap();
    api.fluvial(&["dataset", "rescan", "set"]).unwrap();
    wait_for(DEADLINE, "the new version", || {
        let found = tree::difference(&source, &mount.directory);
        if found.is_empty() { Ok(()) } else { Err(found) }
    });
    let inherited = File::open(mount.directory.join("9")).unwrap();

    mount_processes(federation.folder()).into_iter().for_each(kill);
    assert_eq!(tree::difference(&source, &mount.directory), "");
    let mut old = Vec::new();
    open.read_to_end(&mut old).unwrap();
    assert!(old == tree::bytes(7, BYTES));
    drop((open, inherited));
    mount.end(api);
}
