//! Large files on a writable mount of a bucket.

use std::collections::BTreeSet;
use std::fs::{self, File, Permissions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, PermissionsExt as _};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use fluvial_tests::federation::{DEADLINE, Federation};
use fluvial_tests::machines::proxy::Proxy;
use fluvial_tests::mount::Mounted;
use fluvial_tests::servers::memory_s3::{MemoryS3, Verdict};
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::steps::s3_options_at;
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;
use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
use nix::libc;
use nix::unistd::close;

const MIB: usize = 1 << 20;

/// Mounts the bucket `data` of the store with these options, on an agent that stages 24 MiB: three parts.
fn mount_bucket(options: &[String]) -> (Federation, Mounted) {
    let mut federation = Federation::start(1, &[]);
    federation.member_arguments = vec!["--staging".to_owned(), "24Mi".to_owned()];
    federation.add_member("m");
    federation.api.wait_until("cluster", "m", "/status/state", |state| state == "Ready");
    let create = ["dataset", "create", "set", "--access-mode", "ReadWriteMany", "--wait", "--mount", "s3://data"];
    federation.api.fluvial_with(&create, options).unwrap();
    let mount = Mounted::new(&federation.api, "set", federation.folder().join("mount"));
    (federation, mount)
}

/// Contents in which no two parts are equal.
fn contents(mebibytes: usize) -> Vec<u8> {
    let mut data = tree::bytes(1, MIB + 3).repeat(mebibytes);
    data.truncate(mebibytes * MIB);
    data
}

#[track_caller]
fn errno(done: io::Result<()>) -> i32 {
    done.unwrap_err().raw_os_error().unwrap()
}

/// A mounted bucket of MinIO, behind a proxy that counts. It has the object `last`.
struct Bed {
    mount: Mounted,
    federation: Federation,
    proxy: Proxy,
    minio: Minio,
}

impl Bed {
    fn start() -> Self {
        let minio = Minio::start();
        minio.create_bucket("data");
        minio.put_object("data", "last", b"old");
        let proxy = Proxy::start(&minio.endpoint);
        let (federation, mount) = mount_bucket(&s3_options_at(&minio, &proxy.endpoint));
        Self { mount, federation, proxy, minio }
    }

    /// Creates a file, writes `data` in order, and waits until two parts have gone out. Returns the open file and the
    /// bytes that were uploaded until then.
    fn write(&self, name: &str, data: &[u8]) -> (File, u64) {
        self.proxy.take_uploaded();
        let mut file = File::create(self.mount.directory.join(name)).unwrap();
        file.write_all(data).unwrap();
        let mut uploaded = 0;
        wait_for(DEADLINE, "two parts", || {
            uploaded += self.proxy.take_uploaded();
            if uploaded >= 16 << 20 { Ok(()) } else { Err(uploaded) }
        });
        (file, uploaded)
    }

    #[track_caller]
    fn assert_stored(&self, key: &str, data: &[u8]) {
        assert!(self.minio.get_object("data", key) == data, "{key} has other contents");
    }

    /// Waits until the store has no unfinished upload, and unmounts.
    fn end(self) {
        wait_for(DEADLINE, "unfinished uploads to be aborted", || {
            let left = self.minio.uploads();
            if left.is_empty() { Ok(()) } else { Err(left) }
        });
        self.mount.end(&self.federation.api);
    }
}

// Limits of uploads:
// - A file over 8 MiB may get the time at which its upload began, up to an hour before its last write. If a program
//   sets its mode or time during the upload, the store then copies the object once.
// - A file that does not fit the staging area can have 1,015 GiB, and on Cloudflare R2 31 GiB, unless `ftruncate` sets
//   its size first. Its writer needs 16 MiB of staging, and beyond 31 GiB up to 520 MiB.
// - A mount's uploads take up to 256 MiB of memory, or more for a file of over 140 GiB: four of its parts, of up to
//   525 MiB each.
//
// When a file is uploaded:
// - Closing a duplicate descriptor also uploads the file, as when a child process exits. A file that is still empty, or
//   was truncated to replace an object, waits for the process that opened it, if the mount process can see that
//   process.
// - Renaming a file that is not uploaded yet blocks its directory during the upload.
// Promise: writable-mounts/early-upload
// Promise: writable-mounts/atomic-upload
#[test]
fn a_file_of_four_times_the_staging_is_uploaded_while_it_is_written() {
    let bed = Bed::start();
    let mut data = contents(96);
    let (file, _) = bed.write("last", &data);
    data[..6].copy_from_slice(b"header");
    file.write_all_at(b"header", 0).unwrap();
    bed.assert_stored("last", b"old");
    close(file).unwrap();
    bed.assert_stored("last", &data);

    // No byte is sent twice, and the close sends only the last part.
    let data = contents(20);
    let (file, before_close) = bed.write("small", &data);
    close(file).unwrap();
    assert_eq!([before_close >> 20, bed.proxy.take_uploaded() >> 20], [16, 4]);
    bed.assert_stored("small", &data);
    bed.end();
}

// Promise: writable-mounts/early-upload
#[test]
fn a_file_that_fits_the_staging_may_change_in_any_way_after_its_parts_were_sent() {
    let bed = Bed::start();
    let at = |name: &str| bed.mount.directory.join(name);
    let data = contents(20);

    let (file, _) = bed.write("patched", &data);
    let mut patched = data.clone();
    for offset in [9 * MIB, 0, 16 * MIB - 2, 9 * MIB + 1, 19 * MIB] {
        patched[offset..offset + 5].copy_from_slice(b"patch");
        file.write_all_at(b"patch", offset as u64).unwrap();
    }
    assert!(fs::read(at("patched")).unwrap() == patched);
    close(file).unwrap();
    bed.assert_stored("patched", &patched);

    for kept in [0, 5, 8 * MIB, 10 * MIB + 5] {
        let (file, _) = bed.write("cut", &data);
        file.set_len(kept as u64).unwrap();
        file.set_len(18 << 20).unwrap();
        close(file).unwrap();
        bed.assert_stored("cut", &[&data[..kept], &vec![0; 18 * MIB - kept][..]].concat());
    }

    // As `cp -p` does.
    let (file, _) = bed.write("dated", &data);
    file.set_permissions(Permissions::from_mode(0o600)).unwrap();
    file.set_modified(SystemTime::UNIX_EPOCH + Duration::from_secs(1000)).unwrap();
    close(file).unwrap();
    let [mode, time] = bed.minio.headers("data/dated", ["x-amz-meta-fluvial-mode", "x-amz-meta-mtime"]);
    assert_eq!((mode.as_str(), time.parse::<f64>()), ("600", Ok(1000.0)));
    bed.assert_stored("dated", &data);

    fs::create_dir(at("tmp")).unwrap();
    for (name, from, to) in [("first", "first", "renamed"), ("tmp/file", "tmp", "step")] {
        let (mut file, _) = bed.write(name, &data);
        fs::rename(at(from), at(to)).unwrap();
        file.write_all(b"end").unwrap();
        close(file).unwrap();
        bed.assert_stored(&name.replace(from, to), &[&data[..], b"end"].concat());
    }

    let (file, _) = bed.write("unlinked", &data);
    fs::remove_file(at("unlinked")).unwrap();
    close(file).unwrap();
    let keys = bed.minio.keys("data");
    assert!(!keys.iter().any(|key| ["first", "tmp/file", "unlinked"].contains(&key.as_str())), "{keys:?}");
    bed.end();
}

// Promise: writable-mounts/staging-limit
#[test]
fn a_freed_part_cannot_be_read_or_changed_until_the_file_is_stored() {
    let bed = Bed::start();
    let at = |name: &str| bed.mount.directory.join(name);
    let mut data = contents(64);

    let (file, _) = bed.write("last", &data[..40 * MIB]);
    assert!(fs::read(at("last")).is_err());
    assert_eq!(errno((8..40_u64).try_for_each(|mebibyte| file.write_all_at(b"x", mebibyte << 20))), libc::ESPIPE);
    assert_eq!(close(file), Err(nix::errno::Errno::ESPIPE));
    bed.assert_stored("last", b"old");

    // The rename of the file itself stores it, as a sync does.
    fs::create_dir(at("tmp")).unwrap();
    let (mut file, _) = bed.write("tmp/file", &data[..40 * MIB]);
    assert_eq!(errno(fs::rename(at("tmp"), at("step"))), libc::EBUSY);
    fs::rename(at("tmp/file"), at("last")).unwrap();
    file.write_all(&data[40 * MIB..]).unwrap();
    file.sync_all().unwrap();
    data[9 * MIB] ^= 1;
    file.write_all_at(&data[9 * MIB..=9 * MIB], 9 << 20).unwrap();
    close(file).unwrap();
    bed.assert_stored("last", &data);
    assert!(!at("tmp/file").exists());
    bed.end();
}

// Promise: writable-mounts/staging-limit
// Promise: writable-mounts/posix
#[test]
fn an_unlinked_file_keeps_what_is_staged_and_refuses_its_freed_parts() {
    let bed = Bed::start();
    let path = bed.mount.directory.join("scratch");
    // Three of the five parts stay staged.
    let data = contents(40);
    let (writer, _) = bed.write("scratch", &data);
    let reader = File::open(&path).unwrap();
    fs::remove_file(&path).unwrap();
    writer.sync_all().unwrap();
    posix_fadvise(&reader, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED).unwrap();

    let is_readable = |part: usize| {
        let offset = (8 * part + 2) * MIB;
        let mut read = [0; 4096];
        let is_read = reader.read_exact_at(&mut read, offset as u64).is_ok();
        assert!(!is_read || read[..] == data[offset..offset + 4096], "part {part} has other contents");
        is_read
    };
    // The parts are sent at once, so any of those in the middle may be the one that is still staged.
    assert_eq!([0, 4].map(is_readable), [true, true]);
    assert_eq!((1..4).filter(|part| is_readable(*part)).count(), 1);
    assert_eq!(errno(writer.write_all_at(b"x", 40 << 20)), libc::ENOSPC);
    drop((reader, writer));
    assert!(!bed.minio.keys("data").iter().any(|key| key == "scratch"));
    bed.end();
}

// Promise: writable-mounts/early-upload
#[test]
fn a_writer_waits_for_a_slow_store_and_a_close_makes_up_for_refused_parts() {
    // What the store does with parts, and whether it has seen a third one.
    let gate = Arc::new(Mutex::new((Verdict::Hold, false)));
    let shared = gate.clone();
    let s3 = MemoryS3::start_with_gate(move |request| {
        let query = request.uri.query().unwrap_or_default();
        let mut gate = shared.lock().unwrap();
        gate.1 |= query.contains("partNumber=3");
        if query.contains("partNumber=") { gate.0 } else { Verdict::Pass }
    });
    let set = |verdict: Verdict| gate.lock().unwrap().0 = verdict;
    s3.put_object("data", "last", b"old");
    let (federation, mount) = mount_bucket(&MemoryS3::options(&s3.endpoint()));
    let data = contents(40);

    let mut file = File::create(mount.directory.join("last")).unwrap();
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| file.write_all(&data));
        // The third part is sent when the writer asks for more than the staging has.
        wait_for(DEADLINE, "three parts at once", || if gate.lock().unwrap().1 { Ok(()) } else { Err(()) });
        let is_waiting = !writer.is_finished();
        set(Verdict::Pass);
        writer.join().unwrap().unwrap();
        assert!(is_waiting);
    });
    close(file).unwrap();
    assert!(s3.get_object("data", "last").unwrap() == data);

    set(Verdict::Deny);
    let mut file = File::create(mount.directory.join("last")).unwrap();
    file.write_all(&data[..12 * MIB]).unwrap();
    wait_for(DEADLINE, "the upload to fail", || {
        let log = federation.log("member-m");
        if log.contains("a multipart upload has failed") { Ok(()) } else { Err(log) }
    });
    set(Verdict::Pass);
    close(file).unwrap();
    assert!(s3.get_object("data", "last").unwrap() == data[..12 * MIB]);
    wait_for(DEADLINE, "the failed upload to be aborted", || {
        let (_, uploads) = s3.count_objects_and_uploads("data");
        if uploads == 0 { Ok(()) } else { Err(uploads) }
    });
    mount.end(&federation.api);
}

// If another machine replaces a file after its copy, the new one keeps the old name, and the rename fails with EBUSY.
//
// A rename searches at most 100,000 entries for symlinks.
// Promise: writable-mounts/rename
#[test]
fn a_file_of_more_than_5_gib_is_renamed_alone_and_with_its_directory() {
    let s3 = MemoryS3::start();
    s3.allow_copies();
    s3.put_object("data", "step/last", b"old");
    let (federation, mount) = mount_bucket(&MemoryS3::options(&s3.endpoint()));
    let at = |name: &str| mount.directory.join(name);
    // The block's length divides no part, so a part from a wrong offset has wrong bytes.
    let block = tree::bytes(1, 1_000_003);
    let size = block.len() * 5400;
    s3.put_repeated("data", "step/last.tmp", &block, 5400);
    s3.set_metadata("data", "step/last.tmp", "x-amz-meta-mtime", "1000");

    fs::set_permissions(at("step/last.tmp"), Permissions::from_mode(0o600)).unwrap();
    fs::rename(at("step/last.tmp"), at("step/last")).unwrap();
    fs::rename(at("step"), at("done")).unwrap();

    let found = at("done/last").metadata().unwrap();
    assert_eq!((found.len(), found.mode() & 0o777, found.mtime()), (size as u64, 0o600, 1000));
    for start in (0..size).step_by(block.len() * 100).chain([size - block.len()]) {
        assert!(s3.get_range("data", "done/last", start..start + block.len()).unwrap() == block, "at {start}");
    }
    assert!(!at("step").exists() && !at("done/last.tmp").exists());
    assert_eq!(s3.count_objects_and_uploads("data").1, 0);
    mount.end(&federation.api);
}

/// When another machine replaces the source of a rename.
#[derive(Debug, Clone, Copy)]
enum Moment {
    BeforeCopy,
    AfterCopy,
    DuringDelete,
}

/// Holds back a rename of the object whose key ends with `name`.
struct Race {
    name: String,
    moment: Moment,
    has_copied: bool,
    is_held: bool,
}

// A store without conditional deletes, such as MinIO, still loses a write that arrives between a rename's last check
// and its delete. Others may see a renamed directory in part under both names. After a crash, one of the two is
// complete.
// Promise: writable-mounts/rename
#[test]
fn a_rename_loses_nothing_that_another_machine_writes_to_its_source() {
    let race = Arc::new(Mutex::new(None::<Race>));
    let deleted = Arc::new(Mutex::new(Vec::<String>::new()));
    let (gate_race, gate_deleted) = (race.clone(), deleted.clone());
    let s3 = MemoryS3::start_with_gate(move |request| {
        let is_delete = request.method == "DELETE";
        gate_deleted.lock().unwrap().extend(is_delete.then(|| request.uri.path().to_owned()));
        let mut race = gate_race.lock().unwrap();
        let Some(race) = race.as_mut() else { return Verdict::Pass };
        let source = request.headers.get("x-amz-copy-source");
        let is_copy = source.is_some_and(|source| source.as_bytes().ends_with(race.name.as_bytes()));
        let is_about_source = request.uri.path().ends_with(&race.name);
        let is_held = match race.moment {
            Moment::BeforeCopy => is_copy,
            Moment::AfterCopy => is_about_source && race.has_copied,
            Moment::DuringDelete => is_about_source && is_delete,
        };
        race.has_copied |= is_copy;
        race.is_held |= is_held;
        if is_held { Verdict::Hold } else { Verdict::Pass }
    });
    s3.allow_copies();
    s3.put_object("data", "last", b"old");
    let (federation, mount) = mount_bucket(&MemoryS3::options(&s3.endpoint()));
    let at = |name: &str| mount.directory.join(name);
    let rename = |from: &str, to: &str, key: &str, moment: Moment| {
        let name = key.rsplit('/').next().unwrap().to_owned();
        *race.lock().unwrap() = Some(Race { name, moment, has_copied: false, is_held: false });
        let (from, to) = (at(from), at(to));
        let renaming = std::thread::spawn(move || fs::rename(from, to));
        wait_for(DEADLINE, "the rename to be held", || {
            if race.lock().unwrap().as_ref().unwrap().is_held { Ok(()) } else { Err(moment) }
        });
        s3.put_object("data", key, b"new");
        *race.lock().unwrap() = None;
        renaming.join().unwrap()
    };
    let stored = |key: &str| s3.get_object("data", key).map(|data| String::from_utf8(data.to_vec()).unwrap());

    // The kernel tries again and moves the new object. The open file must not take that for its own.
    s3.put_object("data", "open.tmp", b"old");
    let file = File::open(at("open.tmp")).unwrap();
    rename("open.tmp", "open", "open.tmp", Moment::BeforeCopy).unwrap();
    assert_eq!((stored("open.tmp"), stored("open").as_deref()), (None, Some("new")));
    let mut read = [0; 3];
    assert!(file.read_exact_at(&mut read, 0).is_err() || read == *b"old");
    drop(file);

    for (from, to, key, moment) in [
        ("one.tmp", "one.done", "one.tmp", Moment::AfterCopy),
        ("two.tmp", "two.done", "two.tmp", Moment::DuringDelete),
        ("step", "done", "step/shard", Moment::DuringDelete),
    ] {
        s3.put_object("data", key, b"old");
        assert_eq!(errno(rename(from, to, key, moment)), libc::EBUSY, "{key}");
        assert_eq!([key, key.replace(from, to).as_str()].map(|key| stored(key).unwrap()), ["new", "old"]);
    }
    // A store that ignores the condition of a delete would have lost this one.
    assert!(!deleted.lock().unwrap().iter().any(|path| path.ends_with("one.tmp")));
    mount.end(&federation.api);
}

// A file on S3 that is read in order is fetched up to 64 MiB ahead, in parallel requests of 8 MiB. A mount takes up to
// 256 MiB of memory for that.
#[test]
fn a_file_that_is_read_in_order_is_fetched_ahead_in_large_parallel_requests() {
    // The first and last MiB of the requests for the checkpoint.
    let requested = Arc::new(Mutex::new(BTreeSet::<(usize, usize)>::new()));
    let shared = requested.clone();
    let s3 = MemoryS3::start_with_gate(move |request| {
        let range = request.headers.get("range").filter(|_| request.uri.path().ends_with("/checkpoint"));
        let Some(range) = range else { return Verdict::Pass };
        let (first, last) = range.to_str().unwrap().trim_start_matches("bytes=").split_once('-').unwrap();
        let [first, last] = [first, last].map(|offset| offset.parse::<usize>().unwrap() / MIB);
        let mut requested = shared.lock().unwrap();
        requested.insert((first, last));
        // The first request beyond 16 MiB is answered only once a second one is in flight.
        if first >= 16 && requested.range((16, 0)..).count() < 2 { Verdict::Hold } else { Verdict::Pass }
    });
    s3.put_object("data", "last", b"old");
    let (federation, mount) = mount_bucket(&MemoryS3::options(&s3.endpoint()));
    // No version has this object, so the agent's cache cannot serve it.
    let data = contents(128);
    s3.put_object("data", "checkpoint", &data);
    s3.take_requests();

    let mut file = File::open(mount.directory.join("checkpoint")).unwrap();
    let mut read = vec![0; data.len()];
    file.read_exact(&mut read[..40 * MIB]).unwrap();
    // This mount has 32 MiB for readahead, and the kernel reads a little ahead too.
    let (_, furthest) = *requested.lock().unwrap().last().unwrap();
    assert!(furthest < 80, "{furthest}");
    file.read_exact(&mut read[40 * MIB..]).unwrap();

    assert!(read == data);
    let requests = s3.take_requests().get;
    assert!(requests <= 32, "{requests} requests: {:?}", requested.lock().unwrap());
    drop(file);
    mount.end(&federation.api);
}
