//! Mounts of a large bucket whose first scan has not ended.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use fluvial_tests::federation::Federation;
use fluvial_tests::mount::{Mounted, kill, mount_processes};
use fluvial_tests::servers::memory_s3::{MemoryS3, Verdict};
use fluvial_tests::tree;

/// More than fit on one page of a listing.
const SMALL_FILES: usize = 1100;
const LARGE_BYTES: usize = 3 << 20;

/// A mounted bucket that holds back every page of a listing but the first.
struct Unlisted {
    mount: Mounted,
    federation: Federation,
    store: MemoryS3,
    is_held: Arc<AtomicBool>,
}

impl Unlisted {
    fn new() -> Self {
        let is_held = Arc::new(AtomicBool::new(true));
        let holds = is_held.clone();
        let store = MemoryS3::start_with_gate(move |head| {
            let query = head.uri.query().unwrap_or_default();
            let is_later_page = query.contains("continuation-token=") || query.contains("start-after=");
            if is_later_page && holds.load(Ordering::SeqCst) { Verdict::Hold } else { Verdict::Pass }
        });
        for number in 0..SMALL_FILES {
            store.put_object("data", &format!("set/small/{number:04}"), number.to_string().as_bytes());
        }
        store.put_object("data", "set/large/one", &tree::bytes(1, LARGE_BYTES));
        store.put_object("data", "set/large/two", &tree::bytes(2, LARGE_BYTES));
        store.put_object("data", "set/logs/run.tmp", b"left out");
        let mut federation = Federation::start(1, &[]);
        federation.add_member("m");
        federation.api.wait_until("cluster", "m", "/status/state", |state| state == "Ready");
        let create = ["dataset", "create", "set", "--source", "s3://data/set", "--exclude", "*.tmp"];
        federation.api.fluvial_with(&create, &MemoryS3::options(&store.endpoint())).unwrap();
        let mount = Mounted::new(&federation.api, "set", federation.folder().join("mount"));
        Self { mount, federation, store, is_held }
    }

    /// Lets the scan end, and counts the small files, which waits for it.
    fn list(&self) -> usize {
        self.is_held.store(false, Ordering::SeqCst);
        fs::read_dir(self.mount.directory.join("small")).unwrap().count()
    }
}

fn contents(file: &File) -> std::io::Result<Vec<u8>> {
    let mut data = vec![0; LARGE_BYTES];
    file.read_exact_at(&mut data, 0).map(|()| data)
}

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
