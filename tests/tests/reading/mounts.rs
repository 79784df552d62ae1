//! Mounts, end to end: what a program sees in a mounted directory when the processes behind it fail.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read, Seek, SeekFrom};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use fluvial_simulation::random::Random;
use fluvial_tests::federation::{Api, DEADLINE, Federation, Up};
use fluvial_tests::mount::{Mounted, Signal, kill, mount_processes, peak, signal, wait_for_mount_processes_to_exit};
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;

/// Waits until the only DatasetMount's status satisfies `good`, and returns it.
#[track_caller]
fn wait_for_mount_status(api: &Api, what: &str, good: impl Fn(&serde_json::Value) -> bool) -> serde_json::Value {
    wait_for(DEADLINE, what, || {
        let all = api.read("/apis/fluvial.io/v1alpha1/namespaces/default/datasetmounts")?;
        let all: serde_json::Value = serde_json::from_str(&all).map_err(|error| error.to_string())?;
        let status = all["items"][0]["status"].clone();
        if good(&status) { Ok(status) } else { Err(status.to_string()) }
    })
}

/// Reads a file again and again, at many places, through handles old and new, and stops at the first wrong byte or
/// error.
struct Readers {
    stop: Arc<AtomicBool>,
    rounds: Arc<AtomicU64>,
    threads: Vec<std::thread::JoinHandle<()>>,
}

impl Readers {
    fn start(file: &Path, contents: &Arc<Vec<u8>>, count: u64) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let rounds = Arc::new(AtomicU64::new(0));
        let thread = |number: u64| {
            let stop = stop.clone();
            let rounds = rounds.clone();
            let contents = contents.clone();
            let file = file.to_owned();
            std::thread::spawn(move || {
                let kept = File::open(&file).unwrap_or_else(|error| panic!("reader {number} opens: {error}"));
                let mut random = Random::new(number * 2_654_435_761 + 1);
                while !stop.load(Ordering::Relaxed) {
                    let offset = random.below(contents.len() as u64 - 70_000);
                    let mut buffer = vec![0; 65_537];
                    let mut anew = None;
                    let from = if random.below(2) == 0 {
                        &kept
                    } else {
                        let opened = File::open(&file);
                        anew.insert(
                            opened.unwrap_or_else(|error| panic!("reader {number} failed to reopen the file: {error}")),
                        )
                    };
                    from.read_exact_at(&mut buffer, offset)
                        .unwrap_or_else(|error| panic!("reader {number} at {offset}: {error}"));
                    let at = usize::try_from(offset).unwrap();
                    assert!(buffer == contents[at..at + buffer.len()], "reader {number} sees wrong bytes at {offset}");
                    rounds.fetch_add(1, Ordering::Relaxed);
                }
            })
        };
        let threads = (0..count).map(thread).collect();
        Self { stop, rounds, threads }
    }

    /// Waits for `more` further correct reads.
    #[track_caller]
    fn wait_for_reads(&self, more: u64) {
        let aim = self.rounds.load(Ordering::Relaxed) + more;
        wait_for(DEADLINE, "the readers to make progress", || {
            let now = self.rounds.load(Ordering::Relaxed);
            assert!(!self.threads.iter().any(std::thread::JoinHandle::is_finished), "a reader has failed");
            if now >= aim { Ok(()) } else { Err(now) }
        });
    }

    fn end(self) {
        self.stop.store(true, Ordering::Relaxed);
        for thread in self.threads {
            thread.join().expect("a reader saw an error or wrong bytes");
        }
    }
}

// Nobody can write through a read-only mount, even if root remounts it as writable.
// Promise: mounts/unmount
#[test]
fn mount_matches_its_source_and_unmount_cleans_up() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = up.folder().join("source");
    tree::make(&source, 11, 300, 40_000);
    fs::create_dir_all(source.join("deep/er/directory")).unwrap();
    fs::write(source.join("deep/er/directory/a name with spaces, ü and \n"), "x").unwrap();
    fs::write(source.join("empty"), "").unwrap();
    std::os::unix::fs::symlink("deep/er", source.join("link")).unwrap();
    api.path_dataset("set", &source);

    let mount = Mounted::new(api, "set", up.folder().join("mounts/set"));

    assert_eq!(tree::difference(&source, &mount.directory), "");
    let before = source.join("empty").metadata().unwrap();
    let after = mount.directory.join("empty").metadata().unwrap();
    assert_eq!((before.mtime(), before.mode()), (after.mtime(), after.mode()));
    let inode = |path: &str| mount.directory.join(path).symlink_metadata().unwrap().ino();
    assert_eq!(inode("deep/er"), mount.directory.join("link").metadata().unwrap().ino());
    let refused = fs::write(mount.directory.join("new"), "x").unwrap_err();
    assert_eq!(refused.raw_os_error(), Some(30), "read-only: {refused}");
    assert!(fs::read(mount.directory.join("no such file")).is_err());
    let mode = wait_for_mount_status(api, "the mount mode", |status| status["phase"] == "Mounted");
    assert_eq!(mode["mode"], "passthrough", "{mode}");
    // Everything was read, so the cache reports every byte.
    let cache = api.wait_until("cachelocation", "set.a", "/status/phase", |phase| phase == "Ready");
    assert_eq!(cache["status"]["cachedBytes"], cache["status"]["totalBytes"], "{cache}");
    let rows = api.query("select dataset, directory, phase, mode from mounts").unwrap();
    assert_eq!(rows[0]["directory"], mount.directory.to_str().unwrap(), "{rows}");

    let open = File::open(mount.directory.join("deep/er/directory/a name with spaces, ü and \n")).unwrap();
    api.fluvial(&["unmount", mount.directory.to_str().unwrap()]).unwrap();
    assert!(!mount.is_mounted());
    assert_eq!(fs::read_dir(&mount.directory).unwrap().count(), 0);
    let mut text = String::new();
    (&open).read_to_string(&mut text).unwrap();
    assert_eq!(text, "x", "an open file should stay readable");
    drop(open);
    wait_for_mount_processes_to_exit(up.folder());
}

// Promise: mounts/unmount
#[test]
fn lookalike_names_stay_distinct_and_unsupported_entries_are_reported() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = up.folder().join("source");
    fs::create_dir(&source).unwrap();
    // These names include some that differ only in case or Unicode normalization. Each must remain a separate file.
    for name in ["name", "Name", "NAME", "caf\u{e9}", "cafe\u{301}", "K", "\u{212a}", "..a", " ", "-rf"] {
        fs::write(source.join(name), name.escape_unicode().to_string()).unwrap();
    }
    api.path_dataset("set", &source);
    let mount = Mounted::new(api, "set", up.folder().join("mount"));
    assert_eq!(tree::difference(&source, &mount.directory), "");
    assert_eq!(fs::read_dir(&mount.directory).unwrap().count(), 10);
    let attributes = Command::new("python3")
        .args(["-c", "import os, sys; print(os.listxattr(sys.argv[1]))"])
        .arg(mount.directory.join("name"))
        .output()
        .unwrap();
    let output =
        String::from_utf8_lossy(&attributes.stdout).into_owned() + &String::from_utf8_lossy(&attributes.stderr);
    assert!(output.starts_with("[]") || output.contains("not supported"), "{output}");

    // The mount is busy: a process has it as its working directory.
    let mut inside = Command::new("sleep").arg("60").current_dir(&mount.directory).spawn().unwrap();
    api.fluvial(&["unmount", mount.directory.to_str().unwrap()]).unwrap();
    assert!(!mount.is_mounted());
    inside.kill().unwrap();
    inside.wait().unwrap();

    let odd = up.folder().join("odd");
    fs::create_dir(&odd).unwrap();
    fs::write(odd.join("file"), "x").unwrap();
    assert!(Command::new("mkfifo").arg(odd.join("pipe")).status().unwrap().success());
    let refused = api
        .fluvial(&["dataset", "create", "odd", "--mount", odd.to_str().unwrap(), "--wait", "--timeout", "30s"])
        .unwrap_err();
    assert!(refused.contains("pipe"), "the error should name the unsupported entry: {refused}");
}

// Promise: mounts/source-changed
#[test]
fn a_source_that_is_changed_in_mid_read_is_an_error_and_never_two_versions() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = up.folder().join("source");
    fs::create_dir(&source).unwrap();
    let before = vec![b'1'; 40 << 20];
    let after = vec![b'2'; 40 << 20];
    fs::write(source.join("overwritten"), &before).unwrap();
    fs::write(source.join("truncated"), &before).unwrap();
    api.path_dataset("set", &source);
    let mount = Mounted::new(api, "set", up.folder().join("mount"));
    let mut first = vec![0; 4096];
    let open = ["overwritten", "truncated"].map(|name| {
        let file = File::open(mount.directory.join(name)).unwrap();
        file.read_exact_at(&mut first, 0).unwrap();
        assert!(first.iter().all(|byte| *byte == b'1'));
        (name, file)
    });

    fs::write(source.join("overwritten"), &after).unwrap();
    File::options().write(true).open(source.join("truncated")).unwrap().set_len(20 << 20).unwrap();

    for (name, file) in open {
        let mut failed = 0;
        for piece in 0..40 {
            let mut buffer = vec![0; 1 << 20];
            match file.read_exact_at(&mut buffer, piece << 20) {
                Ok(()) => assert!(buffer.iter().all(|byte| *byte == b'1'), "{name}: wrong bytes in piece {piece}"),
                Err(error) => {
                    assert_eq!(error.raw_os_error(), Some(5), "{error}");
                    failed += 1;
                }
            }
        }
        assert!(failed > 0, "{name}: reads of uncached ranges should fail");
        let again = fs::read(mount.directory.join(name)).unwrap_err();
        assert_eq!(again.raw_os_error(), Some(5), "{again}");
    }
    api.fluvial(&["dataset", "rescan", "set"]).unwrap();
    wait_for(DEADLINE, "the source's current contents", || {
        let found = tree::difference(&source, &mount.directory);
        if found.is_empty() { Ok(()) } else { Err(found) }
    });
    api.fluvial(&["unmount", mount.directory.to_str().unwrap()]).unwrap();
}

#[test]
fn a_mount_in_the_foreground_ends_with_its_command() {
    let up = Up::start(1, &["a"]);
    let source = up.folder().join("source");
    tree::make(&source, 3, 5, 1000);
    up.api.path_dataset("set", &source);
    let directory = up.folder().join("mount");
    let mut command = up.api.command();
    command.args(["mount", "set", directory.to_str().unwrap()]).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let mount = Mounted { directory };
    let mut line = String::new();
    BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
    assert!(line.contains("is mounted at"), "{line}");
    let mut notes = BufReader::new(child.stderr.take().unwrap()).lines();
    let note = notes.next().unwrap().unwrap();
    assert!(note.starts_with("it is read-only: the dataset's access mode is ReadOnlyMany"), "{note}");
    assert_eq!(tree::difference(&source, &mount.directory), "");

    let pid = child.id().to_string();
    assert!(Command::new("kill").args(["-INT", &pid]).status().unwrap().success());

    assert!(child.wait().unwrap().success());
    assert!(!mount.is_mounted());
}

// A mount is refused if its directory is not empty, or if another mount uses it.
#[test]
fn failed_mount_reports_why_and_shadows_no_files() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = up.folder().join("source");
    let full = up.folder().join("full");
    tree::make(&source, 3, 5, 1000);
    api.path_dataset("set", &source);
    fs::create_dir(&full).unwrap();
    fs::write(full.join("mine"), "x").unwrap();

    let refused = api.fluvial(&["mount", "set", full.to_str().unwrap(), "--detach", "--timeout", "3s"]).unwrap_err();
    assert!(refused.contains("is not empty"), "{refused}");
    assert_eq!(fs::read_to_string(full.join("mine")).unwrap(), "x");
    let taken = Mounted { directory: up.folder().join("taken") };
    fs::create_dir(&taken.directory).unwrap();
    assert!(Command::new("mount").args(["-t", "tmpfs", "tmpfs"]).arg(&taken.directory).status().unwrap().success());
    let shown = taken.directory.to_str().unwrap();
    let refused = api.fluvial(&["mount", "set", shown, "--detach", "--timeout", "3s"]).unwrap_err();
    assert!(refused.contains("is already a mount of tmpfs") && taken.is_mounted(), "{refused}");
    let refused = api.fluvial(&["mount", "none", "/nowhere/x", "--detach", "--timeout", "3s"]).unwrap_err();
    assert!(refused.contains("no dataset \"none\""), "{refused}");
    let refused = api
        .apply(
            "{apiVersion: fluvial.io/v1alpha1, kind: DatasetMount, metadata: {name: m}, spec: {dataset: set, cluster: a, \
             directory: relative/path}}",
        )
        .unwrap_err();
    assert!(refused.contains("spec.directory") && refused.contains("absolute path"), "{refused}");

    let mount = Mounted::new(api, "set", up.folder().join("mount"));
    let second = format!(
        "{{apiVersion: fluvial.io/v1alpha1, kind: DatasetMount, metadata: {{name: z}}, spec: {{dataset: set, cluster: a, \
         directory: {}/}}}}",
        mount.directory.display()
    );
    api.apply(&second).unwrap();
    let message = api.wait_until("datasetmount", "z", "/status/phase", |phase| phase == "Failed");
    assert!(message["status"]["message"].as_str().unwrap().contains("already uses this directory"), "{message}");
    api.fluvial(&["unmount", "z"]).unwrap();
    assert_eq!(tree::difference(&source, &mount.directory), "", "the first mount should be unaffected");
    api.fluvial(&["unmount", mount.directory.to_str().unwrap()]).unwrap();
    let refused = api.fluvial(&["unmount", "/no/such/place"]).unwrap_err();
    assert!(refused.contains("nothing is mounted"), "{refused}");
}

// When the mount process crashes or is replaced, a file that has been open for over 200 versions fails with ESTALE.
// Promise: mounts/process-crash
#[test]
fn readers_do_not_notice_when_the_mount_process_is_killed() {
    let minio = Minio::start();
    minio.create_bucket("data");
    let contents = Arc::new(tree::bytes(5, 40 << 20));
    minio.put_object("data", "large", &contents);
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    api.s3_dataset("set", "data", &minio);
    let mount = Mounted::new(api, "set", up.folder().join("mount"));
    // The first kills hit while the file is being cached, the last during passthrough.
    let readers = Readers::start(&mount.directory.join("large"), &contents, 4);
    let mut last = 0;
    for round in 0..8 {
        readers.wait_for_reads(if round < 4 { 5 } else { 300 });
        let status = wait_for_mount_status(api, "another process", |status| {
            status["phase"] == "Mounted" && status["process"].as_u64().is_some_and(|pid| pid != last)
        });
        last = status["process"].as_u64().unwrap();
        kill(u32::try_from(last).unwrap());
    }
    readers.wait_for_reads(300);
    readers.end();
    assert!(fs::read(mount.directory.join("large")).unwrap() == *contents);
    api.fluvial(&["unmount", mount.directory.to_str().unwrap()]).unwrap();
}

// Promise: mounts/source-outage
#[test]
fn readers_wait_for_an_agent_that_was_killed_and_its_successor_finds_the_mount() {
    let minio = Minio::start();
    minio.create_bucket("data");
    let contents = Arc::new(tree::bytes(6, 30 << 20));
    minio.put_object("data", "large", &contents);
    minio.put_object("data", "other", b"other");
    let mut federation = Federation::start(1, &["m"]);
    federation.api.s3_dataset("set", "data", &minio);
    let mount = Mounted::new(&federation.api, "set", federation.folder().join("mount"));
    let readers = Readers::start(&mount.directory.join("large"), &contents, 3);
    readers.wait_for_reads(3);
    let process =
        wait_for_mount_status(&federation.api, "its process", |status| status["process"].is_u64())["process"].clone();

    for _ in 0..2 {
        federation.kill_member("m");
        federation.run_member("m");
        readers.wait_for_reads(50);
    }

    assert_eq!(fs::read(mount.directory.join("other")).unwrap(), b"other");
    readers.end();
    let now =
        wait_for_mount_status(&federation.api, "its process", |status| status["phase"] == "Mounted")["process"].clone();
    assert_eq!(now, process, "the mount process should not be replaced");
    federation.api.fluvial(&["unmount", mount.directory.to_str().unwrap()]).unwrap();
    assert!(!mount.is_mounted());
}

#[test]
fn mount_process_that_reconnects_late_is_not_replaced() {
    let mut federation = Federation::start(1, &["m"]);
    let source = federation.folder().join("source");
    let contents = Arc::new(tree::bytes(7, 3 << 20));
    fs::create_dir(&source).unwrap();
    fs::write(source.join("file"), &*contents).unwrap();
    federation.api.path_dataset("set", &source);
    let mount = Mounted::new(&federation.api, "set", federation.folder().join("mount"));
    let readers = Readers::start(&mount.directory.join("file"), &contents, 3);
    readers.wait_for_reads(10);
    let process = mount_processes(federation.folder());
    federation.kill_member("m");
    signal(process[0], Signal::SIGSTOP);

    federation.run_member("m");
    let late = wait_for_mount_status(&federation.api, "an error message", |status| {
        status["message"].as_str().is_some_and(|why| !why.is_empty())
    });
    signal(process[0], Signal::SIGCONT);

    assert_eq!(late["message"], "Mount: its process is running, but has not reconnected to the agent");
    wait_for_mount_status(&federation.api, "it again", |status| {
        status["phase"] == "Mounted" && status["process"] == process[0]
    });
    readers.wait_for_reads(50);
    readers.end();
    assert_eq!(mount_processes(federation.folder()), process);
    federation.api.fluvial(&["unmount", mount.directory.to_str().unwrap()]).unwrap();
}

// Promise: mounts/source-outage
#[test]
fn readers_wait_for_a_source_that_hangs() {
    let minio = Minio::start();
    minio.create_bucket("data");
    let contents = Arc::new(tree::bytes(8, 60 << 20));
    minio.put_object("data", "large", &contents);
    let up = Up::start(1, &["a"]);
    up.api.s3_dataset("set", "data", &minio);
    let mount = Mounted::new(&up.api, "set", up.folder().join("mount"));
    let file = mount.directory.join("large");
    let mut begin = vec![0; 4096];
    File::open(&file).unwrap().read_exact_at(&mut begin, 0).unwrap();
    assert!(begin == contents[..4096]);
    minio.hang();
    let reader = std::thread::spawn(move || fs::read(file));
    wait_for(DEADLINE, "the reader to be stuck in a read", || {
        // The reader consumes the readahead, then blocks instead of failing.
        assert!(!reader.is_finished(), "the reader should block");
        let waits = fs::read_dir("/proc/self/task").unwrap().flatten().any(|task| {
            let state = fs::read_to_string(task.path().join("stack")).unwrap_or_default();
            state.contains("fuse") || state.contains("folio_wait")
        });
        if waits { Ok(()) } else { Err("it does not wait") }
    });
    minio.resume();
    assert!(reader.join().unwrap().unwrap() == *contents);
    up.api.fluvial(&["unmount", mount.directory.to_str().unwrap()]).unwrap();
}

// Promise: mounts/one-version
#[test]
fn new_version_appears_atomically_and_open_files_keep_the_old() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = up.folder().join("source");
    fs::create_dir_all(source.join("dir")).unwrap();
    for (name, text) in [("changed", "old"), ("dir/dropped", "gone soon"), ("dir/kept", "the same")] {
        fs::write(source.join(name), text).unwrap();
    }
    api.path_dataset("set", &source);
    let mount = Mounted::new(api, "set", up.folder().join("mount"));
    assert_eq!(tree::difference(&source, &mount.directory), "");
    let mut open = File::open(mount.directory.join("changed")).unwrap();
    let kept = mount.directory.join("dir/kept").metadata().unwrap();

    fs::remove_file(source.join("dir/dropped")).unwrap();
    fs::write(source.join("changed"), "new and longer").unwrap();
    fs::write(source.join("dir/new"), "was not there").unwrap();
    // A spec change triggers a rescan.
    let uri = format!("file://{}", source.display());
    let patch = format!(r#"{{"spec":{{"mounts":[{{"mountPoint":"{uri}","name":"again","path":"/"}}]}}}}"#);
    api.kubectl(&["patch", "dataset", "set", "--type", "merge", "-p", &patch]).unwrap();

    wait_for(DEADLINE, "the new version", || {
        let found = tree::difference(&source, &mount.directory);
        if found.is_empty() { Ok(()) } else { Err(found) }
    });
    let mut text = String::new();
    open.read_to_string(&mut text).unwrap();
    assert_eq!(text, "old");
    assert_eq!(kept.len(), mount.directory.join("dir/kept").metadata().unwrap().len());
    // The mount serves the new version before its agent reports it.
    wait_for_mount_status(api, "the new root", |status| {
        status["phase"] == "Mounted" && status["root"] == api.get("dataset", "set").unwrap()["status"]["root"]
    });
    drop(open);
    api.fluvial(&["unmount", mount.directory.to_str().unwrap()]).unwrap();
}

// A new version does not disturb the readers of files that it leaves unchanged. A directory that a program holds, such
// as its working directory, follows the dataset.
//
// An unchanged file may get another inode number when its directory is listed again.
#[test]
fn a_new_version_disturbs_no_reader_of_unchanged_files() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = up.folder().join("source");
    fs::create_dir_all(source.join("train")).unwrap();
    for name in ["read", "unread", "changed"] {
        fs::write(source.join("train").join(name), name).unwrap();
    }
    api.path_dataset("set", &source);
    let mount = Mounted::new(api, "set", up.folder().join("mount"));
    // Keep the directory open, like a process that has it as its working directory.
    let train = File::open(mount.directory.join("train")).unwrap();
    let held = PathBuf::from(format!("/proc/self/fd/{}", std::os::fd::AsRawFd::as_raw_fd(&train)));
    let read = |name: &str| fs::read_to_string(held.join(name)).unwrap();
    let inode = |name: &str| held.join(name).metadata().unwrap().ino();
    let before = (read("read"), read("changed"), inode("read"), inode("unread"));

    fs::write(source.join("train/changed"), "anew").unwrap();
    fs::write(source.join("README"), "").unwrap();
    api.run("dataset rescan set --wait");
    wait_for(DEADLINE, "the new version", || fs::metadata(mount.directory.join("README")));
    assert_eq!(["read", "unread", "changed"].map(read), ["read", "unread", "anew"]);
    assert_eq!((inode("read"), inode("unread")), (before.2, before.3));
    assert_eq!(fs::read_link(&held).unwrap(), mount.directory.join("train"));

    let remount = Command::new("mount").args(["-i", "-o", "remount,rw"]).arg(&mount.directory).status();
    assert!(remount.unwrap().success());
    assert_eq!(fs::write(held.join("read"), "other").unwrap_err().raw_os_error(), Some(nix::libc::EROFS));
    drop(train);
    mount.end(api);
}

// Promise: mounts/one-version
#[test]
fn listing_of_the_top_directory_continues_in_its_version() {
    let up = Up::start(1, &["a"]);
    let source = up.folder().join("source");
    fs::create_dir(&source).unwrap();
    // Create many more directory entries than the C library reads in one call.
    let names: Vec<String> = (0..1000).map(|number| format!("{number:0200}")).collect();
    names.iter().for_each(|name| fs::write(source.join(name), "").unwrap());
    up.api.path_dataset("set", &source);
    let mount = Mounted::new(&up.api, "set", up.folder().join("mount"));
    let list =
        || fs::read_dir(&mount.directory).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let mut listing = list();
    let first = listing.next();

    names[..10].iter().chain(&names[990..]).for_each(|name| fs::remove_file(source.join(name)).unwrap());
    up.api.fluvial(&["dataset", "rescan", "set"]).unwrap();
    wait_for(DEADLINE, "the new version", || Some(list().count()).filter(|count| *count == 980).ok_or("the old one"));

    assert!(first.into_iter().chain(listing).eq(names.clone()));
    assert!(list().eq(names[10..990].to_vec()) && !mount.directory.join(&names[999]).exists());
    up.api.fluvial(&["unmount", mount.directory.to_str().unwrap()]).unwrap();
}

#[test]
fn mount_of_a_shared_dataset_ends_with_that_dataset() {
    let up = Up::start_open(1, &["a"]);
    let api = &up.api;
    let source = up.folder().join("source");
    tree::make(&source, 1, 3, 100);
    api.path_dataset("set", &source);
    let ann = Api { kubeconfig: up.folder().join("ann") };
    api.fluvial(&["user", "create", "ann", "-f", ann.kubeconfig.to_str().unwrap()]).unwrap();
    api.fluvial(&["dataset", "share", "set", "--with", "ann"]).unwrap();
    let mount = Mounted::by(&ann, "set", "a", up.folder().join("mount"));
    assert_eq!(tree::difference(&source, &mount.directory), "");

    api.fluvial(&["delete", "dataset", "set"]).unwrap();
    api.path_dataset("set", &source);

    assert!(ann.fluvial(&["dataset", "ls", "set"]).unwrap_err().contains("forbidden"));
    // Garbage collection may have deleted the DatasetMount already.
    wait_for_mount_status(api, "the mount to end", |status| status.is_null() || status["phase"] == "Failed");
    wait_for_mount_processes_to_exit(up.folder());
}

// Promise: mounts/process-crash
#[test]
fn mount_is_restored_after_both_process_and_agent_die() {
    let mut federation = Federation::start(1, &["m"]);
    let source = federation.folder().join("source");
    tree::make(&source, 9, 20, 2000);
    federation.api.path_dataset("set", &source);
    let mount = Mounted::new(&federation.api, "set", federation.folder().join("mount"));
    federation.kill_member("m");
    mount_processes(federation.folder()).into_iter().for_each(kill);
    assert!(fs::read_dir(&mount.directory).is_err(), "no process serves the mount");

    federation.run_member("m");

    let since = Instant::now();
    wait_for(DEADLINE, "the mount to come back", || {
        let found = tree::difference(&source, &mount.directory);
        if found.is_empty() { Ok(()) } else { Err(found) }
    });
    eprintln!("the mount came back after {:?}", since.elapsed());
    federation.api.fluvial(&["unmount", mount.directory.to_str().unwrap()]).unwrap();
}

#[test]
fn unmount_finds_the_directory_while_its_agent_is_away() {
    let mut federation = Federation::start(1, &["m"]);
    let source = federation.folder().join("source");
    tree::make(&source, 9, 2, 100);
    federation.api.path_dataset("set", &source);
    let mount = Mounted::new(&federation.api, "set", federation.folder().join("mount"));
    federation.kill_member("m");
    federation.api.wait_until("cluster", "m", "/status/state", |state| state != "Ready");

    let waited = federation.api.fluvial(&["unmount", mount.directory.to_str().unwrap(), "--timeout", "1s"]);

    assert!(waited.as_ref().is_err_and(|error| error.contains("its agent may be disconnected")), "{waited:?}");
    federation.run_member("m");
    wait_for(DEADLINE, "the agent to unmount it", || if mount.is_mounted() { Err("mounted") } else { Ok(()) });
}

#[test]
fn a_directory_of_a_hundred_thousand_files_is_listed() {
    let up = Up::start(1, &["a"]);
    let source = up.folder().join("source");
    fs::create_dir_all(source.join("many")).unwrap();
    for number in 0..100_000 {
        File::create(source.join(format!("many/{number:06}"))).unwrap();
    }
    up.api.path_dataset("set", &source);
    let mount = Mounted::new(&up.api, "set", up.folder().join("mount"));
    let since = Instant::now();
    let mut names: Vec<_> =
        fs::read_dir(mount.directory.join("many")).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    eprintln!("listed in {:?}", since.elapsed());
    names.sort();
    assert_eq!(names.len(), 100_000);
    assert!(names.iter().enumerate().all(|(number, name)| *name == *format!("{number:06}")));
    // Open a file from the middle of the directory.
    let mut file = File::open(mount.directory.join("many/050000")).unwrap();
    assert_eq!(file.seek(SeekFrom::End(0)).unwrap(), 0);
    up.api.fluvial(&["unmount", mount.directory.to_str().unwrap()]).unwrap();
}

/// How many files the large dataset has, a thousand per directory, unless `FLUVIAL_FILES` is set. A million files take
/// about two and a half minutes.
const FILES: u32 = 200_000;
/// Peak memory allowed per process, regardless of the file count.
const PEAK: u64 = 64 << 20;

/// A process's peak memory without its mapped files. More of the program's pages are mapped just after it was built,
/// which would distort the result.
fn peak_of_data(pid: u32) -> u64 {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let mapped = status.lines().find_map(|line| line.strip_prefix("RssFile:")).unwrap();
    let kibibytes: u64 = mapped.trim_end_matches("kB").trim().parse().unwrap();
    peak(pid).saturating_sub(kibibytes << 10)
}

#[test]
fn many_files_are_found_by_name_and_cost_no_memory() {
    let files = std::env::var("FLUVIAL_FILES").ok().and_then(|text| text.parse().ok()).unwrap_or(FILES);
    let mut federation = Federation::start(1, &[]);
    federation.add_member("m");
    // Use tmpfs: creating and deleting the files is not under test.
    let source = tempfile::tempdir_in("/dev/shm").unwrap();
    let source = source.path();
    for number in 0..files {
        let directory = source.join(format!("{:04}", number / 1000));
        if number % 1000 == 0 {
            fs::create_dir_all(&directory).unwrap();
        }
        let file = File::create(directory.join(format!("{number:07}"))).unwrap();
        if number % 20_011 == 7 {
            file.write_all_at(&number.to_le_bytes(), 0).unwrap();
        }
    }
    let api = &federation.api;
    let uri = format!("file://{}", source.to_str().unwrap());
    let since = Instant::now();
    api.fluvial(&["dataset", "create", "set", "--mount", &uri, "--wait", "--timeout", "170s"]).unwrap();
    eprintln!("scanned in {:?}", since.elapsed());
    let since = Instant::now();
    let mount = Mounted::new(api, "set", federation.folder().join("mount"));
    eprintln!("mounted in {:?}", since.elapsed());

    let since = Instant::now();
    let listed: usize = fs::read_dir(&mount.directory)
        .unwrap()
        .map(|directory| fs::read_dir(directory.unwrap().path()).unwrap().count())
        .sum();
    eprintln!("listed in {:?}", since.elapsed());
    assert_eq!(listed, usize::try_from(files).unwrap());
    let since = Instant::now();
    for number in (7..files).step_by(20_011) {
        let file = mount.directory.join(format!("{:04}/{number:07}", number / 1000));
        assert_eq!(fs::read(file).unwrap(), number.to_le_bytes());
    }
    eprintln!("reads took {:?}", since.elapsed());
    let agent = peak_of_data(federation.member_process("m"));
    let serving: Vec<u64> = mount_processes(federation.folder()).into_iter().map(peak_of_data).collect();
    eprintln!("peak memory: agent {} MiB, mount {} MiB", agent >> 20, serving[0] >> 20);
    assert!(agent < PEAK, "the agent's memory peaked at {agent} bytes");
    assert!(serving.iter().all(|bytes| *bytes < PEAK), "the mount process's memory peaked at {serving:?} bytes");
    api.fluvial(&["unmount", mount.directory.to_str().unwrap()]).unwrap();
}
