//! The FUSE device: mounting, the INIT handshake, and takeover from a dead process.
//!
//! The kernel sends INIT only once. A successor replays the recorded request to its session over a stand-in socket.
//! Once the session has replied, the device replaces the socket under the same descriptor number, which the session
//! does not notice. The first process does the same, and forwards the reply to the kernel.
//!
//! Requires root or `CAP_SYS_ADMIN`.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use fluvial_base::owner::Owner;
use fluvial_stores::access::mount_table::{MountLine, mounted_below};
use fuser::{Config, Filesystem, Session, SessionACL};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sys::socket::sockopt::ReceiveTimeout;
use nix::sys::socket::{AddressFamily, SockFlag, SockType, socketpair};
use nix::sys::time::TimeVal;

/// Maximum size of a kernel read request.
pub const MAX_READ_BYTES: u32 = 1 << 20;
use crate::raw;

const DEVICE: &str = "/dev/fuse";
/// The file system's type, as mount tables show it.
pub const FS_TYPE: &str = "fuse.fluvial";
/// Buffer size for INIT, larger than any kernel sends.
const MAX_INIT: usize = 64 << 10;
/// The number of threads that answer the kernel's requests.
const THREADS: usize = 4;
/// The mount's kernel readahead, which is also what one page fault reads. The cache fetches further ahead of a stream.
const READ_AHEAD_KIB: u32 = 256;
/// Timeout for the session's INIT reply, which is normally immediate.
const EXCHANGE_SECONDS: i64 = 10;

/// A mount's FUSE device and recorded INIT request.
pub struct Device {
    /// The open `/dev/fuse` descriptor.
    pub file: File,
    /// The kernel's INIT request.
    pub init: Vec<u8>,
    /// Whether the kernel is still waiting for the reply to INIT.
    fresh: bool,
}

/// A mount's access mode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Read-only, subject to file permissions.
    Read,
    /// Read-write, subject to file permissions.
    Write,
    /// Read-write without permission checks. Access to the mount is controlled elsewhere.
    WriteForAll,
}

impl Device {
    /// Mounts a FUSE file system at a directory, and reads the kernel's INIT request. `serve` answers it later.
    /// With `only_for`, the kernel refuses every other user, including root.
    ///
    /// # Errors
    /// When the directory cannot be mounted on.
    pub fn mount(directory: &Path, source: &str, access: Access, only_for: Option<Owner>) -> io::Result<Self> {
        let file = mount_fuse(directory, source, FS_TYPE, access, only_for)?;
        let mut init = vec![0; MAX_INIT];
        let length = match nix::unistd::read(&file, &mut init) {
            Ok(length) => length,
            Err(error) => {
                unmount(directory)?;
                return Err(error.into());
            }
        };
        init.truncate(length);
        Ok(Self { file, init, fresh: true })
    }

    /// Takes over the device of a mount that another process served, with the requests that it left unanswered.
    ///
    /// # Errors
    /// If the kernel can neither resend nor end those requests.
    pub fn inherit(file: OwnedFd, init: Vec<u8>) -> io::Result<Self> {
        let inherited = Self { file: file.into(), init, fresh: false };
        let Err(error) = inherited.resend() else { return Ok(inherited) };
        tracing::warn!(%error, "the kernel cannot resend the previous process's requests, so they fail");
        // Their callers would wait for ever. The kernel ends them when the descriptor that they were read from is
        // closed, which happens as soon as the agent has been given this new one.
        let file = OpenOptions::new().read(true).write(true).open(DEVICE)?;
        raw::join_connection(&file, &inherited.file)?;
        Ok(Self { file, ..inherited })
    }

    /// Completes the INIT handshake, and returns a session that serves `fs`.
    pub fn serve<F: Filesystem>(&self, fs: F) -> io::Result<Session<F>> {
        // The kernel sends INIT only once, so replay the recorded request to the new session over a socket pair.
        let (ours, theirs) = socketpair(AddressFamily::Unix, SockType::SeqPacket, None, SockFlag::SOCK_CLOEXEC)?;
        nix::sys::socket::setsockopt(&ours, ReceiveTimeout, &TimeVal::new(EXCHANGE_SECONDS, 0))?;
        nix::unistd::write(&ours, &self.init)?;
        let mut config = Config::default();
        config.acl = SessionACL::All;
        config.n_threads = Some(THREADS);
        // No per-thread descriptors: the kernel aborts requests read from a closed descriptor and would not resend them
        // to a successor. The agent keeps this one open.
        config.clone_fd = false;
        let session = Session::from_fd(fs, theirs, SessionACL::All, config)?;

        // Forward the session's reply if the kernel still waits for it. Then put the device in the socket's place.
        let mut answer = vec![0; MAX_INIT];
        let length = nix::unistd::read(&ours, &mut answer)?;
        if self.fresh {
            nix::unistd::write(&self.file, &answer[..length])?;
        }
        raw::replace_fd(&self.file, session.as_fd().as_raw_fd())?;
        Ok(session)
    }

    /// Asks the kernel to resend requests that the previous process left unanswered. Needs Linux 6.9.
    fn resend(&self) -> io::Result<()> {
        const HEADER_BYTES: u32 = 16;
        const NOTIFY_RESEND: i32 = 7;
        // A notification is a bare reply header: its length, the notification's code in the error field, and request id
        // 0.
        let mut message = Vec::with_capacity(HEADER_BYTES as usize);
        message.extend(HEADER_BYTES.to_ne_bytes());
        message.extend(NOTIFY_RESEND.to_ne_bytes());
        message.extend(0_u64.to_ne_bytes());
        nix::unistd::write(&self.file, &message)?;
        Ok(())
    }
}

/// Mounts a FUSE file system, and returns its device.
pub(crate) fn mount_fuse(
    directory: &Path,
    source: &str,
    fs_type: &str,
    access: Access,
    only_for: Option<Owner>,
) -> io::Result<File> {
    let file = OpenOptions::new().read(true).write(true).open(DEVICE)?;
    let Owner { uid, gid } = only_for.unwrap_or_else(own_user);
    let others = if only_for.is_some() { "" } else { ",allow_other" };
    let permissions = if access == Access::WriteForAll { "" } else { ",default_permissions" };
    let options = format!(
        "fd={},rootmode=40755,user_id={uid},group_id={gid}{others}{permissions},max_read={MAX_READ_BYTES}",
        file.as_raw_fd()
    );
    let read_only = if access == Access::Read { MsFlags::MS_RDONLY } else { MsFlags::empty() };
    let flags = read_only | MsFlags::MS_NODEV | MsFlags::MS_NOSUID | MsFlags::MS_NOATIME;
    mount(Some(source), directory, Some(fs_type), flags, Some(options.as_str()))?;
    Ok(file)
}

/// The user and group of this process.
pub fn own_user() -> Owner {
    Owner { uid: nix::unistd::getuid().as_raw(), gid: nix::unistd::getgid().as_raw() }
}

/// Checks that this process and its children may mount.
///
/// # Errors
/// With what is missing and how to provide it.
pub fn check_privileges() -> io::Result<()> {
    if lacks_sys_admin(&std::fs::read_to_string("/proc/self/status").unwrap_or_default()) {
        let user = nix::unistd::geteuid();
        let message = format!(
            "the agent runs as user {user} without CAP_SYS_ADMIN and cannot mount: run it as root, or read with \
             `fluvial dataset cp` or `fluvial dataset s3`"
        );
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, message));
    }
    match OpenOptions::new().read(true).write(true).open(DEVICE) {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied) => {
            let message = format!("the agent cannot open {DEVICE}: {error}; load the fuse module and allow the device");
            Err(io::Error::new(error.kind(), message))
        }
        _ => Ok(()),
    }
}

/// Whether a process's `status` in `/proc` shows that it does not have `CAP_SYS_ADMIN`.
fn lacks_sys_admin(status: &str) -> bool {
    const CAP_SYS_ADMIN: u64 = 1 << 21;
    let effective = status.lines().find_map(|line| line.strip_prefix("CapEff:"));
    effective.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).is_some_and(|mask| mask & CAP_SYS_ADMIN == 0)
}

/// Lazily unmounts a directory. Open files stay usable until closed.
///
/// # Errors
/// If it is not a mount point, or permission is denied.
pub fn unmount(directory: &Path) -> io::Result<()> {
    Ok(umount2(directory, MntFlags::MNT_DETACH)?)
}

/// Lazily unmounts the topmost mount at a directory if it `matches`.
///
/// Even if two callers race, neither unmounts a mount that lies beneath the matching one.
///
/// # Errors
/// If the mount table cannot be read, or permission is denied.
pub fn unmount_if(directory: &Path, matches: impl Fn(&MountLine) -> bool) -> io::Result<()> {
    let is_there = || mounted_at(directory).map(|line| line.as_ref().is_some_and(&matches));
    if !is_there()? {
        return Ok(());
    }
    // The descriptor refers to exactly the mount that is on top now, and opening with `O_PATH` sends no request to the
    // mount's process.
    let top = OpenOptions::new().read(true).custom_flags(nix::libc::O_PATH).open(directory)?;
    // Check again, because another caller may have unmounted the matching mount before it was opened.
    if !is_there()? {
        return Ok(());
    }
    match unmount(Path::new(&format!("/proc/self/fd/{}", top.as_raw_fd()))) {
        // Another caller has already unmounted it.
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => Ok(()),
        unmounted => unmounted,
    }
}

/// Bind-mounts `directory` at `to`.
///
/// # Errors
/// If either is missing, or permission is denied.
pub fn bind(directory: &Path, to: &Path) -> io::Result<()> {
    Ok(mount(Some(directory), to, None::<&str>, MsFlags::MS_BIND, None::<&str>)?)
}

/// Makes a bind mount read-only.
///
/// # Errors
/// If it is not a mount point, or permission is denied.
pub fn make_read_only(directory: &Path) -> io::Result<()> {
    let flags = MsFlags::MS_BIND | MsFlags::MS_REMOUNT | MsFlags::MS_RDONLY | MsFlags::MS_NODEV | MsFlags::MS_NOSUID;
    Ok(mount(None::<&str>, directory, None::<&str>, flags, None::<&str>)?)
}

/// The topmost mount at a directory.
pub fn mounted_at(directory: &Path) -> io::Result<Option<MountLine>> {
    Ok(mounted_below(directory)?.into_iter().rfind(|line| line.directory == directory))
}

/// Resolves symlinks to get the path as it appears in the mount table.
///
/// # Errors
/// If the parent is missing or inaccessible.
pub fn mount_point(directory: &Path) -> io::Result<PathBuf> {
    let (Some(parent), Some(name)) = (directory.parent(), directory.file_name()) else {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "the directory path has no final component"));
    };
    let resolved = parent.canonicalize()?.join(name);
    // Check the mount table first: a mount point is not a symlink, and `stat` on one blocks on its process.
    if mounted_at(&resolved)?.is_none() && std::fs::symlink_metadata(&resolved).is_ok_and(|found| found.is_symlink()) {
        return resolved.canonicalize();
    }
    Ok(resolved)
}

/// The sorted, comma-separated device numbers of the mounts that [`mounted_below`] lists. The result changes when a
/// file system that is still open is replaced.
pub fn devices_below(directory: &Path) -> io::Result<String> {
    let mut devices: Vec<_> = mounted_below(directory)?.into_iter().map(|line| line.device).collect();
    // Sort, because the mount table's order differs between mount namespaces.
    devices.sort();
    Ok(devices.join(","))
}

/// Lets the kernel read ahead further than its default. Best effort: without it reads are slower, not wrong.
pub fn raise_read_ahead(directory: &Path) {
    let raise = || {
        let Some(line) = mounted_at(directory)? else { return Err(io::ErrorKind::NotFound.into()) };
        std::fs::write(format!("/sys/class/bdi/{}/read_ahead_kb", line.device), READ_AHEAD_KIB.to_string())
    };
    if let Err(error) = raise() {
        tracing::info!(%error, "cannot raise kernel readahead");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mounting_needs_cap_sys_admin() {
        for (mask, lacks) in [("0000000000000000", true), ("00000000a80425fb", true), ("000001ffffffffff", false)] {
            assert_eq!(lacks_sys_admin(&format!("CapPrm:\t0\nCapEff:\t{mask}\n")), lacks, "{mask}");
        }
        assert!(!lacks_sys_admin(""), "without /proc the mount is tried");
    }
}
