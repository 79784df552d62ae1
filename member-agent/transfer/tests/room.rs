//! A copy to a folder is refused before it writes if it cannot fit, and only then.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use fluvial_stores::error::{Shortfall, TransferError};
use fluvial_transfer::copy::{CopyReport, copy};

use crate::support::*;

/// A folder `source`, and a small file system for its mirror.
struct Disk {
    bench: Bench,
    target: PathBuf,
}

impl Disk {
    fn mount(options: &str) -> Self {
        let bench = Bench::new();
        let disk = bench.path("disk");
        fs::create_dir(&disk).unwrap();
        let mounted = Command::new("mount").args(["-t", "tmpfs", "-o", options, "tmpfs"]).arg(&disk).status().unwrap();
        assert!(mounted.success(), "this test mounts a tmpfs and needs root");
        Self { bench, target: disk.join("copy") }
    }

    fn put(&self, name: &str, data: &[u8]) {
        write(&self.bench.path("source"), name, data, 0o644, 1);
    }

    async fn sync(&self, previous: Option<&CopyReport>) -> Result<CopyReport, TransferError> {
        copy(mirror(&local(&self.bench.path("source")), &local(&self.target), previous), self.bench.context()).await
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(self.bench.path("disk")).status();
    }
}

/// The room that a refusal asks for, and whether it counts inodes.
fn needed(result: Result<CopyReport, TransferError>) -> (u64, bool) {
    match result {
        Err(TransferError::NoRoom(Shortfall { needed, free, counts_inodes, .. })) if needed > free => {
            (needed, counts_inodes)
        }
        other => panic!("{other:?}"),
    }
}

// If the files clearly cannot fit a folder on ext4, XFS, FAT or tmpfs, a sync stops early and names the room that they
// need, as does a dry run. A one-time sync fails at once on a full target, and after about two minutes without progress
// on one that does not answer.
#[tokio::test(flavor = "multi_thread")]
async fn a_repeat_needs_room_only_for_what_is_new_and_writes_nothing_without_it() {
    let disk = Disk::mount("size=2m");
    disk.put("old", &bytes(1, 1 << 20));
    let first = disk.sync(None).await.unwrap();
    disk.put("a", b"small");
    disk.put("new", &bytes(2, 3 << 20));
    assert_eq!(needed(disk.sync(Some(&first)).await), ((3 << 20) + 4096, false));
    assert!(!disk.target.join("a").exists());
    disk.put("new", &bytes(2, 800 << 10));
    assert_eq!(disk.sync(Some(&first)).await.unwrap().changes.added, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn small_files_take_whole_blocks_and_inodes() {
    for (options, expected) in [("size=256k", (100 * 4096, false)), ("size=8m,nr_inodes=50", (100, true))] {
        let disk = Disk::mount(options);
        disk.put("first", b"1");
        let first = disk.sync(None).await.unwrap();
        for number in 0..100 {
            disk.put(&number.to_string(), b"1");
        }
        assert_eq!(needed(disk.sync(Some(&first)).await), expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn zeros_take_no_room() {
    let disk = Disk::mount("size=2m");
    disk.put("image", &[bytes(1, 1 << 20), vec![0; 7 << 20]].concat());
    assert_eq!(disk.sync(None).await.unwrap().changes.added, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn sparse_files_of_one_size_are_not_judged_by_one_offset() {
    let disk = Disk::mount("size=2m");
    for number in 0..64 {
        disk.put(&number.to_string(), &[vec![0; 32 << 10], bytes(number, 4096), vec![0; 28 << 10]].concat());
    }
    assert_eq!(disk.sync(None).await.unwrap().changes.added, 64);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_names_the_room_only_if_it_is_lacking() {
    let disk = Disk::mount("size=2m");
    for (size, expected) in [(3 << 20, Some(3 << 20)), (1 << 20, None)] {
        disk.put("file", &bytes(1, size));
        let mut job = mirror(&local(&disk.bench.path("source")), &local(&disk.target), None);
        job.dry_run = true;
        let plan = copy(job, disk.bench.context()).await.unwrap();
        assert_eq!(plan.shortfall.map(|shortfall| shortfall.needed), expected);
    }
    assert!(!disk.target.exists());
}
