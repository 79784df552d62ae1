//! Writable mounts, end to end: writes reach the backing folder or bucket.

use std::ffi::OsStr;
use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{Read, Seek, SeekFrom, Write};
use std::os::fd::AsRawFd as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt, PermissionsExt, symlink};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};

use fluvial_kinds::kinds::data::datasetmount::DatasetMount;
use fluvial_kinds::resource::Resource as _;
use fluvial_tests::bed::closed_address;
use fluvial_tests::federation::{Api, DEADLINE, Federation, Up};
use fluvial_tests::mount::{HomeKind, Mounted, kill, mount_processes, peak, writable_dataset};
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::steps::{file_uri, s3_options};
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;
use nix::libc;

/// An unprivileged user.
const NOBODY: u32 = 65534;

#[track_caller]
fn errno<T: std::fmt::Debug>(done: std::io::Result<T>) -> i32 {
    done.unwrap_err().raw_os_error().unwrap()
}

/// Reads a file directly from the backing store.
fn read_from_backend(kind: HomeKind, folder: &Path, minio: Option<&Minio>, path: &str) -> Option<Vec<u8>> {
    match kind {
        HomeKind::Folder => fs::read(folder.join("home").join(path)).ok(),
        HomeKind::Bucket => {
            let minio = minio.unwrap();
            let key = format!("set/{path}");
            minio.keys("home").contains(&key).then(|| minio.get_object("home", &key))
        }
    }
}

fn server(kind: HomeKind) -> Option<Minio> {
    (kind == HomeKind::Bucket).then(Minio::start)
}

/// Exercises every mount operation, checking the backing store after each.
fn everything_that_is_written_is_at_the_home(kind: HomeKind) {
    let minio = server(kind);
    let up = Up::start(1, &["a", "b"]);
    let api = &up.api;
    writable_dataset(api, kind, "ReadWriteMany", up.folder(), minio.as_ref());
    let mount = Mounted::by(api, "set", "a", up.folder().join("mount"));
    let home = |path: &str| read_from_backend(kind, up.folder(), minio.as_ref(), path);
    let at = |path: &str| mount.directory.join(path);
    assert_eq!(fs::read(at("first")).unwrap(), b"first");

    let mut file = OpenOptions::new().read(true).write(true).create_new(true).mode(0o640).open(at("new")).unwrap();
    file.write_all(b"hello").unwrap();
    file.sync_all().unwrap();
    assert_eq!(home("new").unwrap(), b"hello");
    file.write_all(b", world").unwrap();
    assert_eq!(fs::read(at("new")).unwrap(), b"hello, world", "other readers on the mount should see the write");
    drop(file);
    assert_eq!(home("new").unwrap(), b"hello, world");
    assert_eq!(at("new").metadata().unwrap().mode() & 0o7777, 0o640);
    assert_eq!(errno(OpenOptions::new().write(true).create_new(true).open(at("new"))), 17);
    OpenOptions::new().append(true).open(at("new")).unwrap().write_all(b"!").unwrap();
    assert_eq!(home("new").unwrap(), b"hello, world!");
    OpenOptions::new().write(true).open(at("new")).unwrap().set_len(5).unwrap();
    assert_eq!(home("new").unwrap(), b"hello");
    fs::write(at("new"), "anew").unwrap();
    assert_eq!(home("new").unwrap(), b"anew", "O_TRUNC");
    File::options().write(true).open(at("new")).unwrap().write_all_at(b"X", 10).unwrap();
    assert_eq!(home("new").unwrap(), b"anew\0\0\0\0\0\0X");
    fs::write(at("empty"), "").unwrap();
    assert_eq!(home("empty").unwrap(), b"");

    fs::create_dir(at("dir")).unwrap();
    assert_eq!(errno(fs::create_dir(at("dir"))), 17);
    fs::rename(at("new"), at("dir/renamed")).unwrap();
    assert_eq!((home("new"), home("dir/renamed").unwrap().len()), (None, 11));
    fs::write(at("other"), "other").unwrap();
    fs::rename(at("other"), at("dir/renamed")).unwrap();
    assert_eq!((home("other"), home("dir/renamed").unwrap()), (None, b"other".to_vec()));
    assert_eq!(errno(fs::remove_dir(at("dir"))), 39);
    let names = |path: &str| {
        let mut names: Vec<String> =
            fs::read_dir(at(path)).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    };
    assert_eq!(names(""), ["dir", "empty", "first"]);
    assert_eq!(names("dir"), ["renamed"]);

    let mut open = File::options().read(true).write(true).open(at("dir/renamed")).unwrap();
    fs::remove_file(at("dir/renamed")).unwrap();
    assert_eq!((home("dir/renamed"), at("dir").exists()), (None, true));
    open.write_all(b"OT").unwrap();
    open.seek(SeekFrom::Start(0)).unwrap();
    let mut text = String::new();
    open.read_to_string(&mut text).unwrap();
    assert_eq!((text.as_str(), open.metadata().unwrap().nlink()), ("OTher", 0));
    drop(open);
    assert_eq!(home("dir/renamed"), None);
    fs::remove_dir(at("dir")).unwrap();
    assert!(!at("dir").exists());

    symlink("first", at("link")).unwrap();
    assert_eq!(fs::read_link(at("link")).unwrap(), PathBuf::from("first"));
    assert_eq!(fs::read(at("link")).unwrap(), b"first");
    assert_eq!(errno(symlink("/etc/passwd", at("out"))), 1);
    assert_eq!(errno(symlink("../out", at("out"))), 1);
    fs::set_permissions(at("first"), Permissions::from_mode(0o751)).unwrap();
    let then = SystemTime::UNIX_EPOCH + Duration::from_nanos(1_600_000_000_123_456_789);
    File::options().write(true).open(at("first")).unwrap().set_modified(then).unwrap();
    let found = at("first").metadata().unwrap();
    assert_eq!((found.mode() & 0o7777, found.modified().unwrap(), found.len()), (0o751, then, 5));
    assert_eq!(home("first").unwrap(), b"first");
    // Set a directory's time, owner and mode, as `tar` and `cp -a` do.
    File::open(at("empty")).unwrap().set_modified(then).unwrap();
    std::os::unix::fs::chown(at("empty"), Some(1234), Some(1234)).unwrap();
    fs::set_permissions(at("empty"), Permissions::from_mode(0o700)).unwrap();
    assert_eq!(at("empty").metadata().unwrap().mode() & 0o7777, 0o700);

    assert_eq!(errno(fs::hard_link(at("first"), at("second"))), 1);
    let fifo = Command::new("mkfifo").arg(at("fifo")).stderr(Stdio::piped()).output().unwrap();
    assert!(String::from_utf8_lossy(&fifo.stderr).contains("not permitted"), "{fifo:?}");
    let set = "import os,sys\ntry: os.setxattr(sys.argv[1],'user.a',b'1')\nexcept OSError as e: print(e.errno)";
    let output = Command::new("python3").args(["-c", set]).arg(at("first")).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stdout).trim(), "95", "{output:?}");

    let reader = Mounted { directory: up.folder().join("reader") };
    let shown = reader.directory.to_str().unwrap();
    api.fluvial(&["mount", "set", shown, "--cluster", "b", "--read-only", "--detach"]).unwrap();
    fs::write(at("late"), "late").unwrap();
    wait_for(DEADLINE, "the new version to include the write", || {
        let read = fs::read(reader.directory.join("late")).map_err(|error| error.to_string())?;
        if read == b"late" { Ok(()) } else { Err(String::from_utf8_lossy(&read).into_owned()) }
    });
    assert_eq!(tree::difference(&mount.directory, &reader.directory), "");
    assert_eq!(errno(fs::write(reader.directory.join("x"), "x")), 30);
    let scanned = reader.directory.join("first").metadata().unwrap();
    assert_eq!((scanned.mode() & 0o7777, scanned.modified().unwrap()), (0o751, then));
    let modes = api.query("select mode from mounts order by mode").unwrap();
    assert_eq!(modes[1]["mode"], "read-write", "{modes}");
    reader.end(api);
    let before = api.get("dataset", "set").unwrap()["status"]["root"].clone();
    fs::remove_file(at("late")).unwrap();
    mount.end(api);
    api.wait_until("dataset", "set", "/status/root", |root| *root != before);
}

// After a write through a mount, a scan makes a new version.
// A symlink that points out of the dataset is refused, and so is a rename that would make one point out.
//
// A write outside all writable sources fails with EROFS, and a rename between sources with EXDEV. Changed sources apply
// to the files that are opened afterwards. In a folder, a mount writes in place.
// Promise: writable-mounts/durable-close
// Promise: writable-mounts/posix
#[test]
fn all_writes_reach_the_backing_folder() {
    everything_that_is_written_is_at_the_home(HomeKind::Folder);
}

// On S3, `chown` succeeds although nothing is stored, so that `tar` and `cp -a` work.
// A bucket keeps modes and times, but no owners: `chown` succeeds without effect, and `fluvial mount --owner` names the
// owner of all files, as in a read-only mount.
// Promise: writable-mounts/durable-close
// Promise: writable-mounts/posix
#[test]
fn all_writes_reach_the_backing_bucket() {
    everything_that_is_written_is_at_the_home(HomeKind::Bucket);
}

/// Checks close-to-open consistency between two mounts.
fn two_mounts_see_what_the_other_closed(kind: HomeKind) {
    let minio = server(kind);
    let up = Up::start(1, &["a", "b"]);
    writable_dataset(&up.api, kind, "ReadWriteMany", up.folder(), minio.as_ref());
    let one = Mounted::by(&up.api, "set", "a", up.folder().join("one"));
    let two = Mounted::by(&up.api, "set", "b", up.folder().join("two"));
    let mut kept = Vec::new();
    for round in 0..20_usize {
        let (writer, reader) = if round % 2 == 0 { (&one, &two) } else { (&two, &one) };
        // In every other round the new contents have the same size as the old, which the reader has just cached. The
        // reader must see the change all the same.
        let text = tree::bytes(round as u64, 100_000 + round / 2 % 2);
        let before = fs::read(reader.directory.join("file")).map(|before| before.len()).ok();
        fs::write(writer.directory.join("file"), &text).unwrap();
        assert!(fs::read(reader.directory.join("file")).unwrap() == text, "round {round}, after {before:?}");
        assert_eq!(reader.directory.join("file").metadata().unwrap().len(), text.len() as u64);
        let name = format!("moved-{round}");
        fs::rename(writer.directory.join("file"), writer.directory.join(&name)).unwrap();
        assert!(fs::read(reader.directory.join("file")).is_err(), "round {round}");
        // An open handle keeps the old contents when the other mount replaces the file.
        let open = File::open(reader.directory.join(&name)).unwrap();
        let mut all = vec![0; text.len()];
        open.read_exact_at(&mut all, 0).unwrap();
        fs::write(writer.directory.join("temporary"), "replaced").unwrap();
        fs::rename(writer.directory.join("temporary"), writer.directory.join(&name)).unwrap();
        assert_eq!(fs::read(reader.directory.join(&name)).unwrap(), b"replaced");
        let mut again = vec![0; text.len()];
        open.read_exact_at(&mut again, 0).unwrap();
        assert!(again == text, "round {round}: an open file should keep its contents");
        kept.push((open, text));
    }
    for (round, (open, text)) in kept.iter().enumerate() {
        let mut all = vec![0; text.len()];
        open.read_exact_at(&mut all, 0).unwrap();
        assert!(all == *text, "round {round}: a file that stayed open should keep its contents");
    }
    // A rename moves the current version, even while an earlier one is open.
    fs::write(one.directory.join("held"), "earlier").unwrap();
    let earlier = File::open(one.directory.join("held")).unwrap();
    earlier.read_exact_at(&mut [0; 7], 0).unwrap();
    fs::write(two.directory.join("held"), "current").unwrap();
    fs::rename(one.directory.join("held"), one.directory.join("renamed")).unwrap();
    assert_eq!(fs::read(one.directory.join("renamed")).unwrap(), b"current");
    drop((kept, earlier));
    two.end(&up.api);
    one.end(&up.api);
}

// Promise: writable-mounts/close-to-open
#[test]
fn folder_mounts_have_close_to_open_consistency() {
    two_mounts_see_what_the_other_closed(HomeKind::Folder);
}

// Jobs and pods write to a bucket whatever their user.
// Promise: writable-mounts/close-to-open
#[test]
fn bucket_mounts_have_close_to_open_consistency() {
    two_mounts_see_what_the_other_closed(HomeKind::Bucket);
}

// A file is written to the source of its path. Outside all sources, or in one with `readOnly: true`, that fails with
// EROFS. A rename between sources fails with EXDEV.
#[test]
fn each_path_belongs_to_its_source() {
    let minio = Minio::start();
    minio.create_bucket("home");
    minio.put_object("home", "x/there", b"there");
    let up = Up::start(1, &["a"]);
    let folder = up.folder().join("folder");
    let kept = up.folder().join("kept");
    for directory in [&folder, &kept] {
        fs::create_dir(directory).unwrap();
        fs::write(directory.join("there"), "there").unwrap();
    }
    let options = s3_options(&minio);
    let create = ["dataset", "create", "set", "--access-mode", "ReadWriteMany", "--wait", "--mount"];
    let one = "s3://home/x=/in/bucket".to_owned();
    let two = file_uri(&folder) + "=/in/folder";
    let three = file_uri(&kept) + "=/kept";
    up.api
        .fluvial_with(&[&create[..], &[one.as_str(), "--mount", &two, "--mount", &three]].concat(), &options)
        .unwrap();
    let mut dataset = up.api.get("dataset", "set").unwrap();
    let mounts = dataset["spec"]["mounts"].as_array_mut().unwrap();
    let kept_mount = mounts.iter_mut().find(|mount| mount["path"].as_str().unwrap().contains("kept")).unwrap();
    kept_mount["readOnly"] = true.into();
    let patch = serde_json::json!({ "spec": { "mounts": mounts } }).to_string();
    up.api.kubectl(&["patch", "dataset", "set", "--type", "merge", "-p", &patch]).unwrap();
    let mount = Mounted::new(&up.api, "set", up.folder().join("mount"));
    let at = |path: &str| mount.directory.join(path);

    fs::write(at("in/bucket/new"), "in the bucket").unwrap();
    fs::write(at("in/folder/new"), "in the folder").unwrap();
    assert_eq!(minio.get_object("home", "x/new"), b"in the bucket");
    assert_eq!(fs::read(folder.join("new")).unwrap(), b"in the folder");
    assert_eq!(fs::read(at("kept/there")).unwrap(), b"there");
    assert_eq!(errno(fs::write(at("kept/new"), "x")), 30);
    assert_eq!(errno(fs::remove_file(at("kept/there"))), 30);
    assert_eq!(errno(fs::write(at("in/new"), "x")), 30, "no source backs this path");
    assert_eq!(errno(fs::rename(at("in/bucket/new"), at("in/folder/moved"))), 18);
    assert_eq!(errno(fs::remove_dir(at("in/folder"))), 16);
    let mut names: Vec<_> = fs::read_dir(at("in")).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    names.sort();
    assert_eq!(names, ["bucket", "folder"]);
    mount.end(&up.api);
}

/// Waits until the only mount is served by a process other than `last`, and returns its pid.
#[track_caller]
fn process(folder: &Path, last: Option<u32>) -> u32 {
    wait_for(DEADLINE, "a mount process", || {
        mount_processes(folder).into_iter().find(|pid| Some(*pid) != last).ok_or("none")
    })
}

/// Errors for a handle lost with its mount process: EBADF, ESTALE or EIO.
const LOST: [i32; 3] = [9, 116, 5];

fn a_killed_process_costs_only_what_was_not_closed(kind: HomeKind) {
    let minio = server(kind);
    let up = Up::start(1, &["a"]);
    writable_dataset(&up.api, kind, "ReadWriteMany", up.folder(), minio.as_ref());
    let mount = Mounted::new(&up.api, "set", up.folder().join("mount"));
    let at = |path: &str| mount.directory.join(path);
    let closed = tree::bytes(3, 20 << 20);
    let mut last = None;
    for round in 0..3 {
        fs::write(at("closed"), &closed).unwrap();
        let open = File::options().write(true).create(true).truncate(true).open(at(&format!("open-{round}"))).unwrap();
        open.write_all_at(b"not closed", 0).unwrap();
        // Keep rewriting a file in the background, so that a write or an upload is in flight during the kill.
        let under_way = at("under-way");
        let enough = Arc::new(AtomicBool::new(false));
        let until = enough.clone();
        let writer = std::thread::spawn(move || {
            while !until.load(Ordering::Relaxed) {
                let mut file = File::create(&under_way)?;
                file.write_all(&vec![7; 30 << 20])?;
                // Sync explicitly, because dropping the file ignores `close` errors.
                file.sync_all()?;
            }
            Ok::<_, std::io::Error>(())
        });
        wait_for(DEADLINE, "the writer to start", || {
            let size = fs::metadata(at("under-way")).map_or(0, |found| found.len());
            if size > 1 << 20 { Ok(()) } else { Err(size) }
        });
        let pid = process(up.folder(), last);
        kill(pid);
        last = Some(pid);

        let since = Instant::now();
        assert!(LOST.contains(&errno(open.write_all_at(b"more", 4))));
        drop(open);
        fs::read(at("first")).unwrap();
        let back = since.elapsed();
        enough.store(true, Ordering::Relaxed);
        // The writer sees no error if the kill fell between two files.
        let failed = writer.join().unwrap().map_err(|error| error.raw_os_error().unwrap());
        assert!(failed.is_ok() || failed.is_err_and(|error| LOST.contains(&error)), "{failed:?}");
        eprintln!("round {round}: files could be opened again after {back:?}");
        assert!(back < Duration::from_secs(5), "it took {back:?}");
        assert!(fs::read(at("closed")).unwrap() == closed);
        let size = home_size(kind, up.folder(), minio.as_ref(), &format!("open-{round}"));
        assert_eq!(size, (kind == HomeKind::Folder).then_some(10), "size of a file that was written but not closed");
        if kind == HomeKind::Bucket {
            let whole = home_size(kind, up.folder(), minio.as_ref(), "under-way");
            assert!(whole.is_none_or(|size| size == 30 << 20), "{whole:?}");
        }
    }
    if let Some(minio) = &minio {
        wait_for(DEADLINE, "unfinished uploads to be aborted", || {
            let left = minio.uploads();
            if left.is_empty() { Ok(()) } else { Err(left) }
        });
    }
    mount.end(&up.api);
}

fn home_size(kind: HomeKind, folder: &Path, minio: Option<&Minio>, path: &str) -> Option<usize> {
    read_from_backend(kind, folder, minio, path).map(|contents| contents.len())
}

// After a change of the protocol number, a mount reads without the cache until nothing in it is open.
// Promise: writable-mounts/process-crash
#[test]
fn a_killed_process_loses_nothing_that_was_written_to_a_folder() {
    a_killed_process_costs_only_what_was_not_closed(HomeKind::Folder);
}

// The next write to an open file fails with EBADF, ESTALE or EIO. The next mount process aborts the unfinished uploads.
// Promise: writable-mounts/atomic-upload
// Promise: writable-mounts/process-crash
#[test]
fn killed_mount_process_leaves_no_partial_objects() {
    a_killed_process_costs_only_what_was_not_closed(HomeKind::Bucket);
}

// Writers are not affected when the agent crashes, or its pod is replaced.
// Promise: writable-mounts/atomic-upload
// Promise: writable-mounts/staging-limit
#[test]
fn writers_survive_an_agent_kill_and_staging_is_bounded() {
    let minio = Minio::start();
    let mut federation = Federation::start(1, &[]);
    federation.member_arguments = vec!["--staging".to_owned(), "64Mi".to_owned()];
    federation.add_member("m");
    federation.api.wait_until("cluster", "m", "/status/state", |state| state == "Ready");
    writable_dataset(&federation.api, HomeKind::Bucket, "ReadWriteMany", federation.folder(), Some(&minio));
    let mount = Mounted::new(&federation.api, "set", federation.folder().join("mount"));
    let at = |path: &str| mount.directory.join(path);
    let open = File::options().write(true).create_new(true).open(at("over")).unwrap();
    open.write_all_at(b"before", 0).unwrap();
    let pid = process(federation.folder(), None);
    federation.kill_member("m");
    open.write_all_at(b", after", 6).unwrap();
    drop(open);
    assert_eq!(minio.get_object("home", "set/over"), b"before, after");
    let rewritten = File::create(at("over")).unwrap();
    rewritten.write_all_at(b"half", 0).unwrap();
    assert_eq!(fs::read(at("over")).unwrap(), b"half");
    assert_eq!(minio.get_object("home", "set/over"), b"before, after", "a reader's close should store nothing");
    // After reconnecting to its agent, the mount process must still know its open files. The scan of a newly written
    // file shows that it has reconnected.
    federation.run_member("m");
    fs::write(at("reconnected"), "").unwrap();
    wait_for(DEADLINE, "a scan", || federation.api.fluvial(&["dataset", "cat", "set", "reconnected"]));
    fs::rename(at("over"), at("renamed")).unwrap();
    rewritten.write_all_at(b", done", 4).unwrap();
    drop(rewritten);
    assert_eq!(minio.get_object("home", "set/renamed"), b"half, done");
    assert!(!minio.keys("home").contains(&"set/over".to_owned()));

    let block = vec![7; 1 << 20];
    // The gaps keep every part unfinished, so none can be uploaded to make room.
    let file = File::create(at("too-large")).unwrap();
    let failed = (0..200_u64).find_map(|number| file.write_all_at(&block, number << 21).err());
    let failed = failed.expect("the write should run out of space");
    assert_eq!(failed.raw_os_error(), Some(28));
    drop(file);
    wait_for(DEADLINE, "the failed file to go", || if at("too-large").exists() { Err("it exists") } else { Ok(()) });
    // Files within the staging limit can be written repeatedly, and data staged for reads is released.
    let contents = tree::bytes(9, 48 << 20);
    for round in 0..4 {
        fs::write(at("fits"), &contents).unwrap();
        assert!(fs::read(at("fits")).unwrap() == contents, "round {round}");
    }
    // Read across chunk boundaries in an object that is larger than the staging area, so that chunks must be dropped
    // meanwhile.
    let large = [&contents[..], &contents[..20 << 20]].concat();
    minio.put_object("home", "set/large", &large);
    let file = File::open(at("large")).unwrap();
    for boundary in (1..68_usize).map(|mebibytes| mebibytes << 20) {
        let mut read = vec![0; 16 << 10];
        let from = boundary - read.len() / 2;
        file.read_exact_at(&mut read, from as u64).unwrap();
        assert!(read == large[from..from + read.len()], "wrong bytes around {boundary}");
    }
    drop(file);
    // Holes use no staging space, and the file is not held in memory.
    let sparse = File::create(at("sparse")).unwrap();
    sparse.set_len(1 << 30).unwrap();
    sparse.write_all_at(b"end", (1 << 30) - 3).unwrap();
    sparse.sync_all().unwrap();
    assert_eq!(process(federation.folder(), None), pid, "the mount process should survive");
    let peak = peak(pid) >> 20;
    assert!(peak < 160, "the mount process's memory peaked at {peak} MiB");
    drop(sparse);
    mount.end(&federation.api);
}

#[test]
fn mount_that_cannot_start_backs_off_and_recovers() {
    let federation = Federation::start(1, &["a"]);
    let api = &federation.api;
    let folder = federation.folder();
    writable_dataset(api, HomeKind::Folder, "ReadWriteMany", folder, None);
    fs::rename(folder.join("home"), folder.join("away")).unwrap();
    let mount = Mounted { directory: folder.join("mounted") };
    let started = Instant::now();
    let object = serde_json::json!({
        "apiVersion": DatasetMount::INFO.api_version(), "kind": "DatasetMount", "metadata": { "name": "set" },
        "spec": { "dataset": "set", "cluster": "a", "directory": mount.directory },
    });
    api.apply(&object.to_string()).unwrap();
    wait_for(DEADLINE, "six attempts", || {
        let log = federation.log("member-a");
        (log.matches("open the sources for writing").count() >= 6).then_some(()).ok_or(log)
    });
    // The five retry delays start at 100 ms and double, 3.1 s in all. A slow machine only takes longer.
    assert!(started.elapsed() >= Duration::from_millis(3100), "{:?}", started.elapsed());

    fs::rename(folder.join("away"), folder.join("home")).unwrap();
    assert_eq!(wait_for(DEADLINE, "the mount", || fs::read_to_string(mount.directory.join("first"))), "first");
    mount.end(api);
}

// A writable mount fails if a source cannot be written or reached, or lies inside a copy that no cutover has made the
// source.
// With `ReadWriteOnce` or `ReadWriteOncePod`, a second writable mount fails, and names the first.
// Promise: writable-mounts/access-modes
#[test]
fn rejected_writable_mount_suggests_a_fix() {
    let mut federation = Federation::start(1, &["a"]);
    let api = federation.api.clone();
    writable_dataset(&api, HomeKind::Folder, "ReadWriteOnce", federation.folder(), None);
    let first = Mounted::by(&api, "set", "a", federation.folder().join("one"));
    let refused = |api: &Api, dataset: &str, member: &str, directory: &str| {
        let directory = federation.folder().join(directory);
        let shown = directory.to_str().unwrap().to_owned();
        api.fluvial(&["mount", dataset, &shown, "--cluster", member, "--detach", "--timeout", "20s"]).unwrap_err()
    };
    let output = refused(&api, "set", "a", "two");
    assert!(output.contains("already writes to the dataset") && output.contains("ReadWriteOnce"), "{output}");
    assert!(output.contains("--read-only"), "{output}");
    let reader = Mounted { directory: federation.folder().join("two") };
    api.fluvial(&["mount", "set", reader.directory.to_str().unwrap(), "--read-only", "--detach"]).unwrap();
    reader.end(&api);
    first.end(&api);
    let again = Mounted::by(&api, "set", "a", federation.folder().join("two"));
    again.end(&api);

    let storage = federation.folder().join("storage");
    let home = federation.folder().join("storage/default");
    api.path_storage("store", "a", &storage);
    api.begin_migration("copy", "set", "store");
    api.complete("copy");
    let uri = api.home("set", "store");
    assert!(home.is_dir());
    let patch = serde_json::json!({ "spec": { "mounts": [{ "mountPoint": uri, "name": "set", "path": "/" }] } });
    api.kubectl(&["patch", "dataset", "set", "--type", "merge", "-p", &patch.to_string()]).unwrap();
    let output = refused(&api, "set", "a", "three");
    assert!(output.contains("copies are never written") && output.contains("\"store\""), "{output}");
    let yaml = "{apiVersion: data.fluid.io/v1alpha1, kind: Dataset, metadata: {name: web}, spec: {accessModes: \
        [ReadWriteMany], mounts: [{mountPoint: 'https://SERVER/x', name: x}]}}";
    let (closed, _socket) = closed_address();
    api.apply(&yaml.replace("SERVER", &closed)).unwrap();
    let output = refused(&api, "web", "a", "four");
    assert!(output.contains(&format!("https://{closed}/x cannot be written")), "{output}");
    federation.member_arguments.clear();
}

// Promise: writable-mounts/posix
#[test]
fn locks_and_appends_hold_among_the_programs_of_one_mount() {
    for kind in [HomeKind::Folder, HomeKind::Bucket] {
        let minio = server(kind);
        let up = Up::start(1, &["a"]);
        writable_dataset(&up.api, kind, "ReadWriteMany", up.folder(), minio.as_ref());
        let mount = Mounted::new(&up.api, "set", up.folder().join("mount"));
        let open = || File::options().create(true).append(true).open(mount.directory.join("log")).unwrap();

        let mut holder = open();
        holder.lock().unwrap();
        for stage in ["before the upload", "after the upload"] {
            holder.write_all(b"a").unwrap();
            let mut other = open();
            assert!(matches!(other.try_lock(), Err(fs::TryLockError::WouldBlock)), "{kind:?}, {stage}");
            other.write_all(b"b").unwrap();
            holder.sync_all().unwrap();
        }
        drop(holder);
        open().try_lock().unwrap();
        assert_eq!(read_from_backend(kind, up.folder(), minio.as_ref(), "log").unwrap(), b"abab", "{kind:?}");
        mount.end(&up.api);
    }
}

/// Whether a script succeeds in a directory when a user without privileges runs it.
fn nobody_may(directory: &Path, script: &str) -> bool {
    // The user enters the directory through a descriptor, since the directories above it are root's own.
    let top = File::open(directory).unwrap();
    let mut shell = Command::new("sh");
    shell.args(["-c", script]).current_dir(format!("/proc/self/fd/{}", top.as_raw_fd()));
    shell.uid(NOBODY).gid(NOBODY).output().unwrap().status.success()
}

// Promise: writable-mounts/posix
#[test]
fn a_writable_mount_enforces_modes() {
    for kind in [HomeKind::Folder, HomeKind::Bucket] {
        let minio = server(kind);
        let up = Up::start(1, &["a"]);
        writable_dataset(&up.api, kind, "ReadWriteMany", up.folder(), minio.as_ref());
        let mount = Mounted::with(&up.api, "set", up.folder().join("mount"), &["--allow-other"]);
        for (mode, expected) in [(0o600, [false, false]), (0o644, [true, false]), (0o666, [true, true])] {
            fs::set_permissions(mount.directory.join("first"), Permissions::from_mode(mode)).unwrap();
            let allowed = ["cat first", "echo x >> first"].map(|script| nobody_may(&mount.directory, script));
            assert_eq!(allowed, expected, "{kind:?}, mode {mode:o}");
        }
        mount.end(&up.api);
    }
}

// A mount for another machine is that of the agent's user. Pods' volumes and the mounts of jobs are open to their pods
// and jobs. A caller other than root must enter with the same user and primary group, and root is then refused too.
// Promise: mounts/private
#[test]
fn only_the_caller_or_the_owner_enters_a_mount() {
    let minio = server(HomeKind::Bucket);
    let up = Up::start(1, &["a"]);
    writable_dataset(&up.api, HomeKind::Bucket, "ReadWriteMany", up.folder(), minio.as_ref());
    let (own, foreign) = (format!("--owner={NOBODY}:{NOBODY}"), "--owner=4242:4242");
    for (arguments, may_enter) in [
        (&[][..], false),
        (&["--read-only"], false),
        (&["--read-only", "--allow-other"], true),
        (&["--read-only", foreign], false),
        (&["--read-only", &own], true),
        (&[foreign], false),
        (&[&own], true),
    ] {
        let mount = Mounted::with(&up.api, "set", up.folder().join("mount"), arguments);
        assert_eq!(fs::read(mount.directory.join("first")).unwrap(), b"first", "{arguments:?}");
        // The program fails to start if it cannot enter its directory.
        let top = File::open(&mount.directory).unwrap();
        let mut cat = Command::new("cat");
        cat.arg("first").current_dir(format!("/proc/self/fd/{}", top.as_raw_fd())).uid(NOBODY).gid(NOBODY);
        assert_eq!(cat.output().is_ok_and(|output| output.status.success()), may_enter, "{arguments:?}");
        drop(top);
        mount.end(&up.api);
    }
}

// `fluvial mount --owner` is refused for a writable mount of folders.
#[test]
fn a_folder_takes_another_owner_only_in_a_read_only_mount() {
    let up = Up::start(1, &["a"]);
    writable_dataset(&up.api, HomeKind::Folder, "ReadWriteMany", up.folder(), None);
    let owner = format!("--owner={NOBODY}:{NOBODY}");
    let writable = up.folder().join("writable");
    let refusal = up.api.fluvial(&["mount", "set", writable.to_str().unwrap(), "--detach", &owner]).unwrap_err();
    assert!(refusal.contains("in a folder, use chown"), "{refusal}");

    let mount = Mounted::with(&up.api, "set", up.folder().join("mount"), &["--read-only", &owner]);
    assert_eq!(mount.directory.join("first").metadata().unwrap().uid(), NOBODY);
    mount.end(&up.api);
}

// Promise: writable-mounts/rename
// Promise: writable-mounts/posix
#[test]
fn a_rename_in_a_folder_moves_the_file_itself_and_takes_only_utf_8_names() {
    let up = Up::start(1, &["a"]);
    writable_dataset(&up.api, HomeKind::Folder, "ReadWriteMany", up.folder(), None);
    let mount = Mounted::new(&up.api, "set", up.folder().join("mount"));
    let inode_at_source = |name: &str| up.folder().join("home").join(name).metadata().unwrap().ino();
    let before = inode_at_source("first");
    fs::rename(mount.directory.join("first"), mount.directory.join("second")).unwrap();
    assert_eq!(inode_at_source("second"), before);

    let invalid = mount.directory.join(OsStr::from_bytes(b"\xff"));
    assert_eq!(errno(fs::rename(mount.directory.join("second"), &invalid)), libc::EILSEQ);
    assert_eq!(errno(File::create(&invalid)), libc::EILSEQ);
    mount.end(&up.api);
}

// A symlink that points out of the dataset is refused, and so is a rename that would make one point out. An absolute
// target inside the mount is stored as a relative one.
#[test]
fn an_absolute_link_is_stored_as_a_relative_one_and_cannot_be_moved_to_point_out() {
    let up = Up::start(1, &["a"]);
    writable_dataset(&up.api, HomeKind::Folder, "ReadWriteMany", up.folder(), None);
    let mount = Mounted::new(&up.api, "set", up.folder().join("mount"));
    let at = |path: &str| mount.directory.join(path);
    fs::create_dir(at("run")).unwrap();
    symlink(at("first"), at("run/link")).unwrap();

    assert_eq!(errno(fs::rename(at("run/link"), at("link"))), libc::EPERM);
    assert_eq!(fs::read_link(up.folder().join("home/run/link")).unwrap(), Path::new("../first"));
    mount.end(&up.api);
}

// Promise: writable-mounts/durable-close
// Promise: writable-mounts/rename
#[test]
fn a_write_that_the_bucket_refuses_fails_the_call_and_loses_no_file() {
    let minio = Minio::start();
    minio.create_bucket("home");
    minio.put_object("home", "set/first", b"first");
    let policy = serde_json::json!({
        "Version": "2012-10-17",
        "Statement": [
            { "Effect": "Allow", "Action": ["s3:*"], "Resource": ["arn:aws:s3:::*"] },
            { "Effect": "Deny", "Action": ["s3:PutObject"], "Resource": ["arn:aws:s3:::home/set/denied*"] },
        ],
    });
    let options = minio.options_with_policy(&policy.to_string());
    let up = Up::start(1, &["a"]);
    up.api.run(&format!("dataset create set --access-mode ReadWriteMany --wait --mount s3://home/set {options}"));
    let mount = Mounted::new(&up.api, "set", up.folder().join("mount"));
    let written = |name: &str| {
        let mut file = File::create(mount.directory.join(name)).unwrap();
        file.write_all(b"x").unwrap();
        file
    };

    assert_eq!(errno(written("denied-sync").sync_all()), libc::EACCES);
    // Close the file explicitly, because dropping it would ignore the error from `close`.
    assert_eq!(nix::unistd::close(written("denied-close")), Err(nix::errno::Errno::EACCES));
    assert_eq!(errno(fs::rename(mount.directory.join("first"), mount.directory.join("denied-name"))), libc::EACCES);
    assert_eq!(minio.get_object("home", "set/first"), b"first");
    mount.end(&up.api);
}

// New keys for the same bucket also apply to open files.
#[test]
fn an_open_file_is_stored_with_a_rotated_key() {
    let mut minio = Minio::start();
    let up = Up::start(1, &["a"]);
    writable_dataset(&up.api, HomeKind::Bucket, "ReadWriteMany", up.folder(), Some(&minio));
    let mount = Mounted::new(&up.api, "set", up.folder().join("mount"));
    // Open the file before the key changes, but write to it only at the end. Each child process of the test closes an
    // inherited copy of the descriptor, which would upload any pending write.
    let mut open = File::options().append(true).open(mount.directory.join("first")).unwrap();

    minio.rotate_key();
    let secret = up.api.kubectl(&["get", "secrets", "--output=name"]).unwrap();
    let patch = serde_json::json!({ "stringData": { "secret_access_key": minio.secret_key } }).to_string();
    up.api.kubectl(&["patch", secret.trim(), "--type=merge", "--patch", &patch]).unwrap();
    wait_for(DEADLINE, "the new key to be used", || fs::write(mount.directory.join("probe"), ""));

    open.write_all(b", second").unwrap();
    open.sync_all().unwrap();
    assert_eq!(minio.get_object("home", "set/first"), b"first, second");
    drop(open);
    mount.end(&up.api);
}
