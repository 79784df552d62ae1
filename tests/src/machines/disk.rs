//! A per-test disk: ext4 on a loop device, which can be filled, made read-only or have its power cut.
//!
//! A power cut is the file system's shutdown ioctl without a journal flush: unsynced data is lost, synced data
//! survives, and every later call fails.

use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use crate::wait::wait_for;

/// How long to wait for the disk to become unused.
const UNMOUNT_DEADLINE: Duration = Duration::from_secs(30);
/// `FS_IOC_SHUTDOWN` with `FS_SHUTDOWN_FLAGS_NOLOGFLUSH`.
const CUT: &str =
    r#"open(my $f, "<", $ARGV[0]) or die $!; my $how = pack("L", 2); ioctl($f, 0x8004587d, $how) or die $!"#;

/// A mounted disk, removed on drop.
#[derive(Debug)]
pub struct Disk {
    image: PathBuf,
    /// Where it is mounted.
    pub directory: PathBuf,
}

#[track_caller]
fn run(command: &mut Command) {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
}

impl Disk {
    /// Creates an empty disk of the given size in MiB, backed by the file `image`.
    #[track_caller]
    pub fn new(image: PathBuf, directory: PathBuf, mib: u64) -> Self {
        let file = File::create(&image).expect("failed to create a disk image");
        file.set_len(mib << 20).expect("failed to create a disk image");
        run(Command::new("mkfs.ext4").args(["-q", "-F", "-m", "0"]).arg(&image));
        std::fs::create_dir_all(&directory).expect("failed to create a directory");
        run(Command::new("mount").args(["--bind", "--make-shared"]).args([&directory, &directory]));
        let disk = Self { image, directory };
        disk.mount();
        let _ = std::fs::remove_dir(disk.directory.join("lost+found"));
        disk
    }

    /// Mounts the disk on its directory. That directory is a shared mount, so an unmount reaches other mount namespaces
    /// too. A mount left there would keep the file system alive after a power cut.
    #[track_caller]
    fn mount(&self) {
        run(Command::new("mount").args(["-o", "loop"]).args([&self.image, &self.directory]));
    }

    /// Fills the disk with a ballast file, leaving `mib` MiB free.
    #[track_caller]
    pub fn leave(&self, mib: u64) {
        let ballast = File::create(self.ballast()).expect("failed to create a file");
        let size = nix::libc::off_t::try_from(self.free_mib().saturating_sub(mib) << 20)
            .expect("the ballast size fits in an offset");
        let none = nix::fcntl::FallocateFlags::empty();
        nix::fcntl::fallocate(&ballast, none, 0, size).expect("failed to allocate the disk's free space");
    }

    fn ballast(&self) -> PathBuf {
        self.directory.join("ballast")
    }

    /// Removes the ballast file.
    #[track_caller]
    pub fn make_room(&self) {
        std::fs::remove_file(self.ballast()).expect("failed to remove the ballast file");
    }

    /// Blocks all writes and syncs until [`Disk::thaw`].
    #[track_caller]
    pub fn freeze(&self) {
        run(Command::new("fsfreeze").arg("-f").arg(&self.directory));
    }

    /// Resumes writes.
    #[track_caller]
    pub fn thaw(&self) {
        run(Command::new("fsfreeze").arg("-u").arg(&self.directory));
    }

    /// Fills the disk completely with a ballast file.
    #[track_caller]
    pub fn fill(&self) {
        let mut ballast = File::create(self.ballast()).expect("failed to create a file");
        for size in [1 << 20, 4096] {
            let piece = vec![1; size];
            while ballast.write_all(&piece).is_ok() {}
        }
    }

    /// Remounts the disk read-only or read-write.
    #[track_caller]
    pub fn set_read_only(&self, read_only: bool) {
        let options = if read_only { "remount,ro" } else { "remount,rw" };
        // The kernel refuses the remount as long as a file is open for writing, so retry.
        wait_for(UNMOUNT_DEADLINE, "the disk to be remounted", || {
            let output =
                Command::new("mount").args(["-o", options]).arg(&self.directory).output().expect("failed to run mount");
            if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
        });
    }

    /// Simulates a power cut: unsynced data is lost.
    #[track_caller]
    pub fn cut_power(&self) {
        run(Command::new("perl").args(["-e", CUT]).arg(&self.directory));
    }

    /// Remounts the disk once no files are open on it.
    #[track_caller]
    pub fn start_again(&self) {
        self.start_again_without(|| ());
    }

    /// Like `start_again`, but calls `end` to kill the processes that use the disk. `end` is called repeatedly, since
    /// new processes may be starting.
    #[track_caller]
    pub fn start_again_without(&self, end: impl Fn()) {
        wait_for(UNMOUNT_DEADLINE, "the disk to be no longer in use", || {
            end();
            let output = Command::new("umount").arg(&self.directory).output().expect("failed to run umount");
            if output.status.success() {
                Ok(())
            } else {
                Err(format!("{} {}", String::from_utf8_lossy(&output.stderr), self.use_of()))
            }
        });
        wait_for(UNMOUNT_DEADLINE, "the disk to be unmounted everywhere else", || {
            let output =
                Command::new("losetup").arg("--associated").arg(&self.image).output().expect("failed to run losetup");
            if output.stdout.is_empty() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stdout).into_owned()) }
        });
        self.mount();
    }

    /// Describes disk usage: directories, and unlinked files that are still open.
    pub fn use_of(&self) -> String {
        let du =
            Command::new("du").args(["-m", "--max-depth=2"]).arg(&self.directory).output().expect("failed to run du");
        let mut text = format!("{} MiB free\n{}", self.free_mib(), String::from_utf8_lossy(&du.stdout));
        for process in std::fs::read_dir("/proc").expect("failed to list processes").flatten() {
            let Ok(files) = std::fs::read_dir(process.path().join("fd")) else { continue };
            let targets = files.flatten().filter_map(|file| std::fs::read_link(file.path()).ok());
            let ours: Vec<PathBuf> = targets.filter(|target| target.starts_with(&self.directory)).collect();
            let nameless = ours.iter().filter(|target| target.to_string_lossy().ends_with("(deleted)")).count();
            if !ours.is_empty() {
                let command = std::fs::read(process.path().join("cmdline")).unwrap_or_default();
                let command = String::from_utf8_lossy(&command).replace('\0', " ");
                let number = process.file_name();
                text += &format!("{number:?} has {} files open, {nameless} of them unlinked: {command}\n", ours.len());
            }
        }
        text
    }

    /// The free space in MiB.
    fn free_mib(&self) -> u64 {
        let found = nix::sys::statvfs::statvfs(&self.directory).expect("the disk should be mounted");
        (found.blocks_available() * found.fragment_size()) >> 20
    }

    /// MiB used outside named files: file system overhead, and unlinked open files.
    pub fn nameless_mib(&self) -> u64 {
        // A deleted file's blocks are freed only once the deletion is synced.
        let directory = File::open(&self.directory).expect("the disk should be mounted");
        nix::unistd::syncfs(directory).expect("failed to sync the disk");
        let found = nix::sys::statvfs::statvfs(&self.directory).expect("the disk should be mounted");
        let used = ((found.blocks() - found.blocks_free()) * found.fragment_size()) >> 20;
        let du = Command::new("du").args(["-sm"]).arg(&self.directory).output().expect("failed to run du");
        let named = String::from_utf8_lossy(&du.stdout).split('\t').next().and_then(|text| text.parse().ok());
        used.saturating_sub(named.expect("du should print a number"))
    }

    /// The disk's directory as a string.
    pub fn text(&self) -> &str {
        Path::to_str(&self.directory).expect("a UTF-8 path")
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // A failed test may have left the disk frozen, which would block writers from exiting.
        let _ = Command::new("fsfreeze").arg("-u").arg(&self.directory).stderr(std::process::Stdio::null()).status();
        // Unmount the disk and the bind mount beneath it.
        for _ in 0..2 {
            let _ = Command::new("umount").arg("-l").arg(&self.directory).stderr(std::process::Stdio::null()).status();
        }
    }
}
