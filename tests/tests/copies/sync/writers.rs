//! Tests cutovers while programs write to the dataset through mounts.

use std::fs::{self, File, Permissions};
use std::io::{BufRead as _, BufReader, ErrorKind, Write as _};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::Path;
use std::process::Stdio;

use fluvial_tests::federation::{Api, Up};
use fluvial_tests::mount::{HomeKind, Mounted, writable_dataset};
use fluvial_tests::servers::minio::Minio;

use super::run;

fn append(path: &Path, text: &str) {
    File::options().append(true).create(true).open(path).unwrap().write_all(text.as_bytes()).unwrap();
}

/// Appends to a file for as long as a cutover runs and once more, and returns what was acknowledged.
pub(super) fn write_during(api: &Api, cutover: &str, path: &Path) -> String {
    std::thread::scope(|scope| {
        let command = scope.spawn(|| run(api, cutover, 0, "are equal"));
        let mut written = String::new();
        loop {
            let is_last = command.is_finished();
            let line = format!("{}\n", written.len());
            append(path, &line);
            written += &line;
            if is_last {
                return written;
            }
        }
    })
}

// Writing to a file that the cutover excluded fails with EROFS.
// A writable mount fails if a source cannot be written or reached, or lies inside a copy that no cutover has made the
// source.
//
// That holds also for writes without a mount. Files that were open for reading keep reading from the old source, and
// files that the cutover excluded cannot be written (EROFS). It cannot hold programs that still write after their mount
// or Placement was deleted. While a job has a writable mount, a cutover from or to a folder fails with `BreaksMount`.
// Promise: writable-mounts/hold-end
#[test]
fn no_write_is_lost_in_cutovers_to_a_folder_and_to_a_bucket() {
    let up = Up::start(1, &["a"]);
    let minio = Minio::start();
    let api = &up.api;
    let mirror = up.folder().join("one/set");
    writable_dataset(api, HomeKind::Folder, "ReadWriteMany", up.folder(), None);
    api.path_storage("one", "a", &up.folder().join("one"));
    minio.create_bucket("data");
    api.s3_storage("cloud", "a", "data", &minio);
    run(api, "sync set --to one --wait", 0, "");
    fs::write(mirror.join("their [notes]"), "theirs").unwrap();
    let mounted = Mounted::new(api, "set", up.folder().join("mounted"));
    let at = |name: &str| mounted.directory.join(name);
    append(&at("log"), "");
    let reader = File::open(at("log")).unwrap();

    let mut written = write_during(api, "cutover set --to one", &at("log"));
    assert!([mirror.join("log"), at("log")].iter().all(|log| fs::read_to_string(log).unwrap() == written));
    assert!(written.starts_with(&std::io::read_to_string(reader).unwrap()));
    assert_eq!(fs::read_dir(at("")).unwrap().count(), 2);
    assert_eq!(fs::write(at("their [notes]"), "").unwrap_err().kind(), ErrorKind::ReadOnlyFilesystem);

    written += &write_during(api, "cutover set --to cloud", &at("log"));
    assert!(minio.get_object("data", "set/log") == written.as_bytes());

    run(api, "cutover set --undo --abandon-changes", 0, "not copied back");
    append(&at("back"), "back");
    assert!(up.folder().join("home/back").exists());
    mounted.end(api);
}

// A cutover waits until no mount or pod volume has a file open for writing, and then blocks all changes.
// Promise: writable-mounts/hold-end
#[test]
fn writers_are_given_back_when_a_cutover_does_not_finish() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    writable_dataset(api, HomeKind::Folder, "ReadWriteMany", up.folder(), None);
    api.path_storage("one", "a", &up.folder().join("one"));
    let [busy, idle] = ["busy", "idle"].map(|name| Mounted::new(api, "set", up.folder().join(name)));
    let open = File::create(busy.directory.join("open")).unwrap();
    let writes_to_source = |name: &str| {
        api.wait_until("dataset", "set", "/status", |status| status["writeHold"].is_null());
        append(&idle.directory.join(name), name);
        assert!(up.folder().join("home").join(name).exists());
    };
    run(api, "cutover set --to one --deadline 8s", 1, "/busy in cluster a (a file is open for writing");
    writes_to_source("deadline");
    for verb in ["cancel", "delete", "pause"] {
        run(api, &format!("cutover set --to one --deadline 10m --no-wait --name {verb}"), 0, "");
        api.wait_until("dataset", "set", "/status/writeHold/waitingFor", |all| all[0].is_string() && all[1].is_null());
        run(api, &format!("op {verb} {verb}"), 0, "");
        writes_to_source(verb);
    }
    drop(open);
    run(api, "op resume pause", 0, "");
    api.complete("pause");
    assert!(up.folder().join("one/set/pause").exists());
    [busy, idle].into_iter().for_each(|mounted| mounted.end(api));
}

// A cutover fails if a mount could not reach the new source, or a pod volume could no longer write.
#[test]
fn a_cutover_that_would_break_a_mount_is_refused_before_it_copies() {
    let up = Up::start(1, &["a", "b"]);
    let minio = Minio::start();
    let api = &up.api;
    writable_dataset(api, HomeKind::Bucket, "ReadOnlyMany", up.folder(), Some(&minio));
    api.path_storage("one", "a", &up.folder().join("one"));
    let mounted = Mounted::by(api, "set", "b", up.folder().join("mounted"));
    run(api, "cutover set --to one", 1, "in cluster b would stop working: the cluster does not reach");
    assert!(!up.folder().join("one/set").exists());
    mounted.end(api);
}

/// Changes something at or beside an existing file.
type Change = fn(&Path) -> std::io::Result<()>;

// A cutover waits until no mount or pod volume has a file open for writing, and then blocks all changes.
// Promise: writable-mounts/hold-end
#[test]
fn a_hold_delays_every_kind_of_change() {
    let changes: [(&str, Change); 7] = [
        ("create", |file| File::create(file.with_file_name("new")).map(drop)),
        ("append", |file| File::options().append(true).open(file).map(drop)),
        ("chmod", |file| fs::set_permissions(file, Permissions::from_mode(0o600))),
        ("mkdir", |file| fs::create_dir(file.with_file_name("new"))),
        ("symlink", |file| symlink("file", file.with_file_name("new"))),
        ("rename", |file| fs::rename(file, file.with_file_name("new"))),
        ("unlink", |file| fs::remove_file(file)),
    ];
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    writable_dataset(api, HomeKind::Folder, "ReadWriteMany", up.folder(), None);
    api.path_storage("one", "a", &up.folder().join("one"));
    let [busy, idle] = ["busy", "idle"].map(|name| Mounted::new(api, "set", up.folder().join(name)));
    // Each change has its own directory, because the kernel locks the directory of a blocked call.
    for (name, _) in changes {
        fs::create_dir(idle.directory.join(name)).unwrap();
        fs::write(idle.directory.join(name).join("file"), "").unwrap();
    }
    // The open file on the mount `busy` keeps the cutover waiting. Meanwhile the mount `idle` has confirmed that it
    // holds back writes.
    let open = File::create(busy.directory.join("open")).unwrap();
    run(api, "cutover set --to one --deadline 10m --no-wait --name held", 0, "");
    api.wait_until("dataset", "set", "/status/writeHold/waitingFor", |all| all[0].is_string() && all[1].is_null());

    let calls = changes.map(|(name, change)| {
        let file = idle.directory.join(name).join("file");
        (name, std::thread::spawn(move || change(&file)))
    });
    let mut command = api.command();
    command.args(["dataset", "cp"]).arg(up.folder().join("home/first")).arg("set:sent");
    let mut upload = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    let mut notes = BufReader::new(upload.stderr.take().unwrap()).lines();
    // Wait until the upload prints why it is waiting. That takes long enough for the other calls to have ended, if they
    // were not blocked.
    let note = notes.next().transpose().unwrap().unwrap_or_default();
    let was_sent = up.folder().join("home/sent").exists();
    let ended: Vec<&str> = calls.iter().filter(|(_, call)| call.is_finished()).map(|(name, _)| *name).collect();
    run(api, "op cancel held", 0, "");

    assert!(upload.wait().unwrap().success());
    assert!(note.contains("a cutover holds the writes") && !was_sent, "{note}");
    assert_eq!(fs::read(up.folder().join("home/sent")).unwrap(), b"first");
    assert!(ended.is_empty(), "{ended:?} did not wait");
    for (name, call) in calls {
        call.join().unwrap().expect(name);
    }
    drop(open);
    [busy, idle].into_iter().for_each(|mounted| mounted.end(api));
}
