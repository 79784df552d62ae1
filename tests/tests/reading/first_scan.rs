//! Mounts of a large bucket whose first scan has not ended.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};

use fluvial_tests::federation::{DEADLINE, Federation};
use fluvial_tests::mount::{Mounted, kill, mount_processes};
use fluvial_tests::servers::memory_s3::{MemoryS3, Verdict};
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;

/// More than fit on one page of a listing.
const SMALL_FILES: usize = 1100;
const LARGE_BYTES: usize = 3 << 20;

/// A mounted bucket that holds back every page of a listing but the first.
struct Unlisted {
    mount: Mounted,
    federation: Federation,
    store: MemoryS3,
    later_pages: Arc<Mutex<Verdict>>,
}

impl Unlisted {
    fn new() -> Self {
        let later_pages = Arc::new(Mutex::new(Verdict::Hold));
        let verdict = later_pages.clone();
        let store = MemoryS3::start_with_gate(move |head| {
            let query = head.uri.query().unwrap_or_default();
            let is_later_page = query.contains("continuation-token=") || query.contains("start-after=");
            if is_later_page { *verdict.lock().unwrap() } else { Verdict::Pass }
        });
        for number in 0..SMALL_FILES {
            store.put_object("data", &format!("set/small/{number:04}"), number.to_string().as_bytes());
        }
        store.put_object("data", "set/large/one", &tree::bytes(1, LARGE_BYTES));
        store.put_object("data", "set/large/two", &tree::bytes(2, LARGE_BYTES));
        store.put_object("data", "set/logs/run.tmp", b"left out");
        store.put_object("data", "set/tools/link", b"../small/0007");
        store.set_metadata("data", "set/tools/link", "x-amz-meta-fluvial-kind", "symlink");
        store.put_object("data", "set/tools/run", &tree::bytes(4, 5000));
        store.set_metadata("data", "set/tools/run", "x-amz-meta-fluvial-mode", "755");
        store.set_metadata("data", "set/tools/run", "x-amz-meta-mtime", "5.000000000");
        let mut federation = Federation::start(1, &[]);
        federation.add_member("m");
        federation.api.wait_until("cluster", "m", "/status/state", |state| state == "Ready");
        let create = ["dataset", "create", "set", "--source", "s3://data/set", "--exclude", "*.tmp"];
        federation.api.fluvial_with(&create, &MemoryS3::options(&store.endpoint())).unwrap();
        let mount = Mounted::new(&federation.api, "set", federation.folder().join("mount"));
        Self { mount, federation, store, later_pages }
    }

    /// Lets the scan end, and counts the small files, which waits for it.
    fn list(&self) -> usize {
        *self.later_pages.lock().unwrap() = Verdict::Pass;
        fs::read_dir(self.mount.directory.join("small")).unwrap().count()
    }

    /// Begins to count the small files, and checks that this waits without holding up reads.
    fn begin_listing(&self) -> JoinHandle<std::io::Result<usize>> {
        let directory = self.mount.directory.join("small");
        let listing = thread::spawn(move || fs::read_dir(directory).map(Iterator::count));
        assert!(fs::read(self.mount.directory.join("large/two")).unwrap() == tree::bytes(2, LARGE_BYTES));
        assert!(!listing.is_finished());
        listing
    }
}

fn outcome(listing: JoinHandle<std::io::Result<usize>>) -> std::io::Result<usize> {
    wait_for(DEADLINE, "the listing to end", || listing.is_finished().then_some(()).ok_or("it waits"));
    listing.join().unwrap()
}

fn contents(file: &File) -> std::io::Result<Vec<u8>> {
    let mut data = vec![0; LARGE_BYTES];
    file.read_exact_at(&mut data, 0).map(|()| data)
}

// A mount answers early for a bucket whose listing has several pages, usually over 1,000 objects, on the cluster that
// scans it. The mount itself waits for the listing's first page, and `dataset create --wait` for the version. After
// about 50,000 paths, further ones wait for the scan.
//
// A mount answers during the first scan. A file that is opened in that time is read uncached until it is closed, and
// its reads fail with EIO if the object changes.
// Promise: mounts/first-scan
#[test]
fn files_are_read_by_path_before_the_first_scan_ends() {
    let bucket = Unlisted::new();
    let top = bucket.mount.directory.clone();
    assert_eq!(fs::read(top.join("small/1099")).unwrap(), b"1099");
    for absent in ["small/none", "none", "logs/run.tmp", "logs"] {
        assert_eq!(fs::metadata(top.join(absent)).unwrap_err().kind(), ErrorKind::NotFound, "{absent}");
    }
    let early_number = fs::metadata(top.join("small/1099")).unwrap().ino();
    let directory = File::options().read(true).custom_flags(nix::libc::O_PATH).open(top.join("large")).unwrap();
    let unchanged = File::open(top.join("large/one")).unwrap();
    let replaced = File::open(top.join("large/two")).unwrap();
    bucket.store.put_object("data", "set/large/two", &tree::bytes(3, LARGE_BYTES));
    assert!(contents(&replaced).is_err(), "an open file must not show another object");

    assert_eq!(bucket.list(), SMALL_FILES);
    assert!(contents(&unchanged).unwrap() == tree::bytes(1, LARGE_BYTES));
    assert_eq!(fs::read_dir(format!("/proc/self/fd/{}", directory.as_raw_fd())).unwrap().count(), 2);
    assert_ne!(fs::metadata(top.join("small/1099")).unwrap().ino(), early_number, "the name is the version's now");
    assert_eq!(fs::read(top.join("small/1099")).unwrap(), b"1099");
    drop((directory, unchanged, replaced));
    bucket.mount.end(&bucket.federation.api);
}

// Reads of a file that was opened before the first version may fail with ESTALE after a restart of the agent or the
// mount's process.
#[test]
fn a_file_from_before_the_first_version_is_stale_once_its_mount_process_is_killed() {
    let bucket = Unlisted::new();
    let path = bucket.mount.directory.join("large/one");
    let file = File::open(&path).unwrap();
    mount_processes(bucket.federation.folder()).into_iter().for_each(kill);

    assert_eq!(bucket.list(), SMALL_FILES);
    assert!(contents(&file).is_err());
    assert!(fs::read(&path).unwrap() == tree::bytes(1, LARGE_BYTES));
    drop(file);
    bucket.mount.end(&bucket.federation.api);
}

#[test]
fn an_unchanged_object_is_read_although_the_version_lacks_its_stored_time() {
    let bucket = Unlisted::new();
    assert_eq!(bucket.list(), SMALL_FILES);
    // The upload times stay, so the version is now as if its scan had passed over these objects.
    for key in ["set/small/0007", "set/large/two"] {
        bucket.store.set_metadata("data", key, "x-amz-meta-mtime", "5.000000000");
    }
    assert_eq!(fs::read(bucket.mount.directory.join("small/0007")).unwrap(), b"7");
    assert!(fs::read(bucket.mount.directory.join("large/two")).unwrap() == tree::bytes(2, LARGE_BYTES));
    bucket.mount.end(&bucket.federation.api);
}

#[test]
fn links_and_modes_are_the_same_before_and_in_the_first_version() {
    let bucket = Unlisted::new();
    let tools = bucket.mount.directory.join("tools");
    let check = || {
        assert_eq!(fs::read_link(tools.join("link")).unwrap(), Path::new("../small/0007"));
        assert_eq!(fs::read(tools.join("link")).unwrap(), b"7");
        let program = fs::metadata(tools.join("run")).unwrap();
        assert_eq!((program.mode() & 0o111, program.mtime()), (0o111, 5));
        assert_eq!(fs::metadata(tools.join("link")).unwrap().mode() & 0o111, 0);
    };
    check();
    assert_eq!(bucket.list(), SMALL_FILES);
    check();
    bucket.mount.end(&bucket.federation.api);
}

// A wait for the first scan fails with EIO after an hour. If the scan fails for good, so does the wait, and the mount
// is `Pending` again with the cause in its status.
#[test]
fn a_waiting_listing_fails_when_the_scan_is_refused() {
    let bucket = Unlisted::new();
    let listing = bucket.begin_listing();
    *bucket.later_pages.lock().unwrap() = Verdict::Deny;
    assert!(outcome(listing).is_err());

    *bucket.later_pages.lock().unwrap() = Verdict::Pass;
    bucket.federation.api.fluvial(&["dataset", "rescan", "set"]).unwrap();
    let small = bucket.mount.directory.join("small");
    assert_eq!(wait_for(DEADLINE, "the mount to return", || fs::read_dir(&small).map(Iterator::count)), SMALL_FILES);
    bucket.mount.end(&bucket.federation.api);
}

#[test]
fn a_mount_and_its_waiting_listing_outlast_a_restart_of_the_agent_during_the_scan() {
    let mut bucket = Unlisted::new();
    let listing = bucket.begin_listing();
    bucket.federation.kill_member("m");
    bucket.federation.run_member("m");
    assert_eq!(fs::read(bucket.mount.directory.join("small/1099")).unwrap(), b"1099");

    assert_eq!(bucket.list(), SMALL_FILES);
    assert_eq!(outcome(listing).unwrap(), SMALL_FILES);
    bucket.mount.end(&bucket.federation.api);
}
