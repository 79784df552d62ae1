//! A mounted dataset of one test, and the processes behind it.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

pub use nix::sys::signal::Signal;

use crate::federation::{Api, DEADLINE};
use crate::servers::minio::Minio;
use crate::steps::{file_uri, s3_options};
use crate::wait::wait_for;

/// A test's mount, unmounted on drop.
#[derive(Debug)]
pub struct Mounted {
    pub directory: PathBuf,
}

impl Mounted {
    /// Mounts a dataset.
    #[track_caller]
    pub fn new(api: &Api, dataset: &str, directory: PathBuf) -> Self {
        Self::with(api, dataset, directory, &[])
    }

    /// Mounts a dataset with extra `fluvial mount` arguments.
    #[track_caller]
    pub fn with(api: &Api, dataset: &str, directory: PathBuf, arguments: &[&str]) -> Self {
        let text = directory.to_str().expect("a UTF-8 path");
        api.fluvial(&[&["mount", dataset, text, "--detach"], arguments].concat()).expect("failed to mount the dataset");
        Self { directory }
    }

    /// Mounts a dataset on a specific member.
    #[track_caller]
    pub fn by(api: &Api, dataset: &str, member: &str, directory: PathBuf) -> Self {
        let text = directory.to_str().expect("a UTF-8 path");
        api.fluvial(&["mount", dataset, text, "--cluster", member, "--detach"]).expect("failed to mount the dataset");
        Self { directory }
    }

    /// The mount that a revision of a model points at, in the directory of a `mount --models`.
    #[track_caller]
    pub fn snapshot(cache: &Path, model: &str, revision: &str) -> Self {
        let folder = cache.join(format!("models--{}", model.replace('/', "--")));
        let commit = fs::read_to_string(folder.join("refs").join(revision)).expect("failed to read the revision");
        Self { directory: folder.join("snapshots").join(commit) }
    }

    /// Unmounts gracefully.
    #[track_caller]
    pub fn end(self, api: &Api) {
        api.fluvial(&["unmount", self.directory.to_str().expect("a UTF-8 path")])
            .expect("failed to unmount the dataset");
        assert!(!self.is_mounted());
    }

    /// Waits until creating a file fails in this way.
    #[track_caller]
    pub fn until_writes_fail(&self, kind: std::io::ErrorKind) {
        wait_for(DEADLINE, "writes to fail", || match fs::write(self.directory.join("probe"), "") {
            Err(error) if error.kind() == kind => Ok(()),
            other => Err(other),
        });
    }

    /// Whether the directory is a mount now.
    pub fn is_mounted(&self) -> bool {
        let table = fs::read_to_string("/proc/self/mountinfo").expect("failed to read mountinfo");
        table.lines().any(|line| line.split(' ').nth(4) == self.directory.to_str())
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        // Only needed after a test failure. Force the unmount, or blocked readers would hang the test.
        for _layer in ["mount", "guard"] {
            if self.is_mounted() {
                let _ = Command::new("umount").args(["-f", "-l"]).arg(&self.directory).status();
            }
        }
    }
}

/// Waits until no process serves a mount for the agents below a folder.
#[track_caller]
pub fn wait_for_mount_processes_to_exit(folder: &Path) {
    wait_for(DEADLINE, "the mount processes to exit", || {
        let left = mount_processes(folder);
        if left.is_empty() { Ok(()) } else { Err(left) }
    });
}

/// Processes that serve mounts for agents below a folder.
pub fn mount_processes(folder: &Path) -> Vec<u32> {
    let folder = folder.to_str().expect("a UTF-8 path");
    let mut found = Vec::new();
    for entry in fs::read_dir("/proc").expect("failed to list processes").flatten() {
        let Some(pid) = entry.file_name().to_str().and_then(|name| name.parse().ok()) else { continue };
        let command = fs::read(entry.path().join("cmdline")).unwrap_or_default();
        let command = String::from_utf8_lossy(&command).into_owned();
        if command.contains("serve-mount") && command.contains(folder) {
            found.push(pid);
        }
    }
    found
}

/// Sends SIGKILL, ignoring a process that has already exited.
pub fn kill(pid: u32) {
    signal(pid, Signal::SIGKILL);
}

/// Signals a process if it exists. Avoids spawning `kill`: the child would close inherited descriptors, which the file
/// system sees as a `close`.
pub fn signal(pid: u32, signal: Signal) {
    let pid = i32::try_from(pid).expect("the process id fits in i32");
    let _ = nix::sys::signal::kill(nix::unistd::Pid::from_raw(pid), signal);
}

/// The largest resident set that a process ever had, in bytes.
pub fn peak(pid: u32) -> u64 {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).expect("the process should be running");
    let line = status.lines().find(|line| line.starts_with("VmHWM:")).expect("the process status should have VmHWM");
    line.split_whitespace().nth(1).and_then(|kib| kib.parse::<u64>().ok()).expect("the value should be a number of KiB")
        << 10
}

/// The kind of source of a dataset that is written through mounts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HomeKind {
    /// A folder.
    Folder,
    /// A prefix of a bucket.
    Bucket,
}

/// Creates the dataset `set` with the access mode `mode`, on a new source that has one file, `first`.
#[track_caller]
pub fn writable_dataset(api: &Api, kind: HomeKind, mode: &str, folder: &Path, minio: Option<&Minio>) {
    let create = ["dataset", "create", "set", "--access-mode", mode, "--wait", "--timeout", "60s", "--mount"];
    let made = match kind {
        HomeKind::Folder => {
            let home = folder.join("home");
            fs::create_dir(&home).expect("failed to create a directory");
            fs::write(home.join("first"), "first").expect("failed to write a file");
            api.fluvial(&[&create[..], &[&file_uri(&home)]].concat())
        }
        HomeKind::Bucket => {
            let minio = minio.expect("a bucket requires MinIO");
            minio.create_bucket("home");
            minio.put_object("home", "set/first", b"first");
            api.fluvial_with(&[&create[..], &["s3://home/set"]].concat(), &s3_options(minio))
        }
    };
    made.expect("failed to create the dataset");
}
