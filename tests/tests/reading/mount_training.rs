//! What a training run needs of a writable mount of a bucket: safe checkpoints, a cache, and files of its own.

use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use fluvial_tests::federation::{DEADLINE, Federation};
use fluvial_tests::machines::proxy::{Fault, Plan, Proxy};
use fluvial_tests::mount::Mounted;
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::steps::s3_options_at;
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;
use nix::libc;

const MIB: usize = 1 << 20;

/// The dataset `set` in a bucket behind a proxy, and an agent that stages 16 MiB.
struct Bed {
    federation: Federation,
    proxy: Proxy,
    minio: Minio,
}

impl Bed {
    fn with(objects: &[(&str, &[u8])]) -> Self {
        let minio = Minio::start();
        minio.create_bucket("data");
        objects.iter().for_each(|(key, contents)| minio.put_object("data", key, contents));
        let proxy = Proxy::start(&minio.endpoint);
        let mut federation = Federation::start(1, &[]);
        federation.member_arguments = vec!["--staging".to_owned(), "16Mi".to_owned()];
        federation.add_member("m");
        federation.api.wait_until("cluster", "m", "/status/state", |state| state == "Ready");
        let create = ["dataset", "create", "set", "--access-mode", "ReadWriteMany", "--wait", "--mount", "s3://data"];
        federation.api.fluvial_with(&create, &s3_options_at(&minio, &proxy.endpoint)).unwrap();
        Self { federation, proxy, minio }
    }

    fn mount(&self, arguments: &[&str]) -> Mounted {
        Mounted::with(&self.federation.api, "set", self.federation.folder().join("mount"), arguments)
    }
}

fn shell(directory: &Path, script: &str) -> Command {
    let mut command = Command::new("sh");
    command.args(["-ec", script]).current_dir(directory);
    command
}

// On S3, a file is never stored once a write to it has failed. Its path shows what was stored before.
// Promise: writable-mounts/staging-limit
#[test]
fn reads_leave_room_for_writes_and_a_failed_write_replaces_nothing() {
    let shard = tree::bytes(1, 12 * MIB);
    let bed = Bed::with(&[("last.ckpt", b"good")]);
    let mount = bed.mount(&[]);
    let at = |name: &str| mount.directory.join(name);

    let read = |name: &str| {
        // The object is new and in no version of the dataset, so it is read from the bucket and not from the cache.
        bed.minio.put_object("data", name, &shard);
        let file = File::open(at(name)).unwrap();
        let mut contents = vec![0; shard.len()];
        file.read_exact_at(&mut contents, 0).unwrap();
        assert!(contents == shard);
        file
    };
    let shards = ["0.tar", "1.tar"].map(read);
    let good = tree::bytes(2, 14 * MIB);
    fs::write(at("last.ckpt"), &good).unwrap();

    // An unlinked file is never uploaded. This one leaves less room than a part needs.
    let mut scratch = File::create(at("scratch")).unwrap();
    fs::remove_file(at("scratch")).unwrap();
    scratch.write_all(&vec![1; 10 * MIB]).unwrap();
    let mut file = File::create(at("last.ckpt")).unwrap();
    assert_eq!(file.write_all(&vec![1; 20 * MIB]).unwrap_err().raw_os_error(), Some(libc::ENOSPC));
    assert_eq!(file.sync_all().unwrap_err().raw_os_error(), Some(libc::ENOSPC));
    assert!(fs::read(at("last.ckpt")).unwrap() == good);
    drop(file);
    for writer in ["head -c 20000000 /dev/zero", "(echo first; /bin/true; head -c 20000000 /dev/zero)"] {
        assert!(!shell(&mount.directory, &format!("{writer} > last.ckpt")).output().unwrap().status.success());
        assert!(bed.minio.get_object("data", "last.ckpt") == good, "{writer}");
    }
    assert!(shell(&mount.directory, ": > last.ckpt").status().unwrap().success());
    assert_eq!(bed.minio.get_object("data", "last.ckpt"), b"");
    drop((shards, scratch));
    mount.end(&bed.federation.api);
}

// An upload that waits for the store does not delay the use of other files.
// While a bucket answers with server errors, calls wait.
#[test]
fn an_upload_that_waits_for_the_store_delays_only_its_own_file() {
    let bed = Bed::with(&[("run/other", b"other")]);
    let mount = bed.mount(&[]);
    let at = |name: &str| mount.directory.join(name);
    // The upload of an appended file must first download the object's first chunk. The proxy fails that download, so
    // the upload stalls.
    let contents = tree::bytes(1, 3 * MIB);
    bed.minio.put_object("data", "run/log", &contents);
    let mut log = File::options().read(true).append(true).open(at("run/log")).unwrap();
    log.write_all(b"end").unwrap();
    let other = File::open(at("run/other")).unwrap();
    other.read_exact_at(&mut [0; 5], 0).unwrap();
    bed.proxy.set(Some(Plan { fault: Fault::Status(503), every: 1 }));

    std::thread::scope(|scope| {
        let upload = scope.spawn(|| log.sync_all());
        wait_for(DEADLINE, "the upload to outlast the retries of a request", || {
            let log = bed.federation.log("member-m");
            if log.contains("a call waits for the source") { Ok(()) } else { Err(log) }
        });
        assert_eq!(log.metadata().unwrap().len(), contents.len() as u64 + 3);
        assert_eq!(fs::read_dir(at("run")).unwrap().count(), 2);
        assert_eq!(fs::read(at("run/other")).unwrap(), b"other");
        fs::create_dir(at("new")).unwrap();
        fs::write(at("new/file"), "new").unwrap();
        fs::rename(at("new"), at("renamed")).unwrap();
        assert!(!upload.is_finished());
        bed.proxy.set(None);
        upload.join().unwrap().unwrap();
    });
    assert!(bed.minio.get_object("data", "run/log") == [&contents[..], b"end"].concat());
    drop((log, other));
    mount.end(&bed.federation.api);
}

// A mount whose sources are all buckets reads unchanged objects from the dataset's cache.
#[test]
fn unchanged_objects_are_read_from_the_cache() {
    let files = [("small", tree::bytes(1, 5000)), ("large", tree::bytes(2, 9 * MIB))];
    let bed = Bed::with(&files.each_ref().map(|(name, contents)| (*name, &contents[..])));
    let api = &bed.federation.api;
    let mount = bed.mount(&[]);
    api.wait_until("cachelocation", "set.m", "/status/phase", |phase| phase == "OnDemand");
    let epoch = || {
        files.iter().for_each(|(name, contents)| assert!(fs::read(mount.directory.join(name)).unwrap() == *contents))
    };
    epoch();
    bed.proxy.take_bytes();
    epoch();
    assert!(bed.proxy.take_bytes() < 5000);

    for (name, contents) in &files {
        let path = mount.directory.join(name);
        let other = tree::bytes(3, contents.len());
        let time = path.metadata().unwrap().modified().unwrap();
        let mut file = File::create(&path).unwrap();
        file.write_all(&other).unwrap();
        file.set_modified(time).unwrap();
        drop(file);
        assert!(fs::read(&path).unwrap() == other, "{name} has its old size and time, but other contents");
    }
    mount.end(api);
}

// A bucket keeps modes and times, but no owners: `chown` succeeds without effect, and `fluvial mount --owner` names the
// owner of all files, as in a read-only mount.
// Promise: writable-mounts/rename
#[test]
fn an_owner_without_root_writes_and_renames_directories() {
    let bed = Bed::with(&[("lib/first.py", b"")]);
    let mount = bed.mount(&["--owner", "65534:65534"]);
    let time = || mount.directory.join("lib").metadata().unwrap().modified().unwrap();
    let before = time();
    let script = "mkdir -p tmp/a; echo 1 > tmp/a/f; echo 2 >> tmp/a/f; chmod 600 tmp/a/f; mv tmp step; : > lib/new.py";
    // The user enters the directory through a descriptor, since the directories above it are root's own.
    let top = File::open(&mount.directory).unwrap();
    let inside = PathBuf::from(format!("/proc/self/fd/{}", std::os::fd::AsRawFd::as_raw_fd(&top)));
    let output = shell(&inside, script).uid(65534).gid(65534).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    assert_eq!(bed.minio.get_object("data", "step/a/f"), b"1\n2\n");
    assert_eq!(mount.directory.join("step/a/f").metadata().unwrap().uid(), 65534);
    assert!(time() > before, "Python's importer needs a directory's time to change");

    (0..1001).for_each(|number| bed.minio.put_object("data", &format!("many/{number}"), b""));
    let moved = fs::rename(mount.directory.join("many"), mount.directory.join("moved"));
    assert_eq!(moved.unwrap_err().raw_os_error(), Some(libc::EXDEV));
    assert!(!mount.directory.join("moved").exists());
    drop(top);
    mount.end(&bed.federation.api);
}
