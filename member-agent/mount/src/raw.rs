//! All `unsafe` calls of the workspace.
#![allow(unsafe_code, reason = "see each call")]

use std::ffi::CString;
use std::fs::File;
use std::io::{self, Read as _};
use std::os::fd::{AsRawFd, FromRawFd as _, OwnedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::UnixStream;
use std::path::Path;

use fuser::{BackingId, ReplyOpen};
use nix::errno::Errno;
use nix::libc;
use nix::unistd::{ForkResult, Pid, fork};

/// Makes the FUSE session's descriptor `number` refer to `file`, and closes what it referred to before.
pub(crate) fn replace_fd(file: &File, number: i32) -> io::Result<()> {
    // SAFETY: `number` is open and owned by the live session, and the socket it refers to is no longer used. `dup3`
    // replaces it atomically, and the session keeps ownership of the descriptor.
    let descriptor = unsafe { libc::dup3(file.as_raw_fd(), number, libc::O_CLOEXEC) };
    if descriptor == number { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Lends `answer` a `BackingId` for a registered file, without ending the registration.
pub(crate) fn with_registered(reply: ReplyOpen, number: u32, answer: impl FnOnce(ReplyOpen, &BackingId)) {
    // SAFETY: the kernel issued this id on this session's device, and it stays valid while the caller holds its
    // `Registered`. `into_raw` below prevents it from being closed twice.
    let backing = unsafe { reply.wrap_backing(number) };
    answer(reply, &backing);
    backing.into_raw();
}

nix::ioctl_read!(device_clone, 229, 0, u32);

/// Makes a newly opened FUSE device serve the same mount as `mounted` (`FUSE_DEV_IOC_CLONE` in linux/fuse.h).
pub(crate) fn join_connection(new: &File, mounted: &File) -> io::Result<()> {
    let mut number = mounted.as_raw_fd().cast_unsigned();
    // SAFETY: the ioctl only reads `number`, which outlives the call. The kernel validates the descriptor.
    unsafe { device_clone(new.as_raw_fd(), &raw mut number) }?;
    Ok(())
}

nix::ioctl_write_ptr!(backing_close, 229, 2, u32);

/// Unregisters a passthrough backing file (`FUSE_DEV_IOC_BACKING_CLOSE` in linux/fuse.h). Does nothing if the file is
/// no longer registered.
pub(crate) fn unregister(device: &File, number: u32) {
    // SAFETY: the ioctl only reads `number`, which outlives the call. The kernel validates the id.
    match unsafe { backing_close(device.as_raw_fd(), &raw const number) } {
        Ok(_) | Err(Errno::ENOENT) => {}
        // This error is expected on kernels without passthrough.
        Err(error) => tracing::debug!(%error, "no passthrough registration to release"),
    }
}

/// Whether a file can be mapped with `MAP_SHARED`. Reads nothing.
pub(crate) fn can_map_shared(file: &File) -> bool {
    use nix::libc::{MAP_FAILED, MAP_SHARED, PROT_READ, mmap, munmap};
    // SAFETY: the kernel chooses an unused address, and the mapping is removed without being accessed.
    unsafe {
        let address = mmap(std::ptr::null_mut(), 1, PROT_READ, MAP_SHARED, file.as_raw_fd(), 0);
        address != MAP_FAILED && munmap(address, 1) == 0
    }
}

/// Opens a file again through a read-only mount of its own. Not even root can open the result for writing through
/// `/proc`.
///
/// # Errors
/// Without `CAP_SYS_ADMIN`, or before Linux 5.12.
pub fn reopen_on_read_only_mount(file: &File) -> io::Result<File> {
    // These values are from linux/mount.h. `READ_ONLY` is a `struct mount_attr` that sets only `MOUNT_ATTR_RDONLY`.
    const OPEN_TREE_CLONE: libc::c_int = 1;
    static READ_ONLY: [u64; 4] = [1, 0, 0, 0];
    let flags = OPEN_TREE_CLONE | libc::O_CLOEXEC | libc::AT_EMPTY_PATH;
    // SAFETY: the calls only read the empty path and the attributes, which outlive them. The first returns a new
    // descriptor that nothing else owns.
    let mount = unsafe {
        let number = Errno::result(libc::syscall(libc::SYS_open_tree, file.as_raw_fd(), c"".as_ptr(), flags))?;
        let mount = OwnedFd::from_raw_fd(number as i32);
        let attributes = READ_ONLY.as_ptr();
        let size = size_of_val(&READ_ONLY);
        Errno::result(libc::syscall(
            libc::SYS_mount_setattr,
            number,
            c"".as_ptr(),
            libc::AT_EMPTY_PATH,
            attributes,
            size,
        ))?;
        mount
    };
    File::open(format!("/proc/self/fd/{}", mount.as_raw_fd()))
}

/// The attributes of an inode that the kernel has cached.
pub(crate) struct CachedInode {
    /// `MAJOR:MINOR`, as in the mount table.
    pub device: String,
    pub number: u64,
    pub is_directory: bool,
}

/// Like `stat`, without asking the file system, which may have no process to answer.
pub(crate) fn cached_inode(path: &Path) -> io::Result<CachedInode> {
    let status = cached_status(path, libc::AT_SYMLINK_NOFOLLOW, libc::STATX_INO | libc::STATX_TYPE)?;
    Ok(CachedInode {
        device: format!("{}:{}", status.stx_dev_major, status.stx_dev_minor),
        number: status.stx_ino,
        is_directory: u32::from(status.stx_mode) & libc::S_IFMT == libc::S_IFDIR,
    })
}

/// The `MAJOR:MINOR` of the file system that a path leads to, without asking that file system.
pub(crate) fn device_of(path: &Path) -> io::Result<String> {
    // If no field is asked for, FUSE tells the device even to a user whom the mount does not let in.
    let status = cached_status(path, 0, 0)?;
    Ok(format!("{}:{}", status.stx_dev_major, status.stx_dev_minor))
}

fn cached_status(path: &Path, flags: libc::c_int, wanted_fields: libc::c_uint) -> io::Result<libc::statx> {
    let path = CString::new(path.as_os_str().as_bytes())?;
    let flags = flags | libc::AT_STATX_DONT_SYNC;
    // SAFETY: the struct consists of integers, so zeros are valid. The call reads `path` and writes `status`, which
    // outlive it.
    unsafe {
        let mut status: libc::statx = std::mem::zeroed();
        Errno::result(libc::statx(libc::AT_FDCWD, path.as_ptr(), flags, wanted_fields, &raw mut status))?;
        Ok(status)
    }
}

/// Limits malloc to one arena per CPU instead of eight. Call before spawning threads.
///
/// Large buffers are often allocated on one thread and freed on another, and each arena retains its peak size. On two
/// CPUs, the limit cut the memory of an S3 backup from 520 to 310 MiB, with no slowdown.
pub fn limit_malloc_arenas() {
    #[cfg(target_env = "gnu")]
    {
        let processors = std::thread::available_parallelism().map_or(2, std::num::NonZero::get).max(2);
        let heaps = libc::c_int::try_from(processors).unwrap_or(libc::c_int::MAX);
        // SAFETY: `mallopt` sets an allocator parameter under the allocator's lock. Failure changes nothing.
        unsafe { libc::mallopt(libc::M_ARENA_MAX, heaps) };
    }
}

/// Makes malloc give freed memory back to the system. Call before spawning threads.
///
/// By default, freeing one large buffer raises both thresholds, and each arena then keeps up to 64 MiB.
pub fn return_freed_memory() {
    #[cfg(target_env = "gnu")]
    for (parameter, bytes) in [(libc::M_MMAP_THRESHOLD, 2 << 20), (libc::M_TRIM_THRESHOLD, 4 << 20)] {
        // SAFETY: `mallopt` sets an allocator parameter under the allocator's lock. Failure changes nothing.
        unsafe { libc::mallopt(parameter, bytes) };
    }
}

/// Forks the init process of a new PID namespace. This thread must already have unshared the PID and mount namespaces.
///
/// The init process mounts `/proc` and reaps orphans. It exits when the returned socket is closed, and the kernel then
/// kills the namespace's other processes.
///
/// The new process executes no program, so it needs no file and almost no memory.
///
/// # Errors
/// If it cannot be started, or cannot mount.
pub fn fork_init() -> io::Result<(Pid, UnixStream)> {
    let (mut parent_socket, child_socket) = UnixStream::pair()?;
    // SAFETY: the child only makes system calls, on constants, its own stack and open descriptors, and never returns.
    let child = unsafe {
        match fork()? {
            ForkResult::Parent { child } => child,
            ForkResult::Child => {
                libc::close(parent_socket.as_raw_fd());
                // Ignoring SIGCHLD makes the kernel reap orphans.
                libc::signal(libc::SIGCHLD, libc::SIG_IGN);
                let proc = c"proc".as_ptr();
                let flags = libc::MS_NOSUID | libc::MS_NODEV | libc::MS_NOEXEC;
                let is_ready = libc::chdir(c"/".as_ptr()) == 0
                    && libc::mount(proc, c"/proc".as_ptr(), proc, flags, std::ptr::null()) == 0;
                // Send the result to the parent, and wait until it closes the socket.
                let errno = if is_ready { 0 } else { Errno::last_raw() };
                let _ = nix::unistd::write(&child_socket, &errno.to_ne_bytes());
                while nix::unistd::read(&child_socket, &mut [0]) == Err(Errno::EINTR) {}
                libc::_exit(0)
            }
        }
    };
    drop(child_socket);
    let mut errno = [0; 4];
    parent_socket.read_exact(&mut errno)?;
    match i32::from_ne_bytes(errno) {
        0 => Ok((child, parent_socket)),
        errno => Err(io::Error::from_raw_os_error(errno)),
    }
}

/// Brings up the loopback interface of this thread's network namespace.
///
/// # Errors
/// Without `CAP_NET_ADMIN`.
pub fn start_loopback() -> io::Result<()> {
    let socket = std::net::UdpSocket::bind((std::net::Ipv4Addr::UNSPECIFIED, 0))?;
    let mut ifr_name = [0; libc::IFNAMSIZ];
    ifr_name[..2].copy_from_slice(&[b'l' as libc::c_char, b'o' as libc::c_char]);
    let ifr_ifru = libc::__c_anonymous_ifr_ifru { ifru_flags: libc::IFF_UP as libc::c_short };
    // SAFETY: the request has the layout that this call reads, and outlives it.
    Errno::result(unsafe {
        libc::ioctl(socket.as_raw_fd(), libc::SIOCSIFFLAGS as _, &libc::ifreq { ifr_name, ifr_ifru })
    })?;
    Ok(())
}

/// Drops all Linux capabilities except `kept` for the programs that this thread starts, even if they run as root.
///
/// # Errors
/// Without `CAP_SETPCAP`.
pub fn limit_capabilities(kept: &[libc::c_ulong]) -> io::Result<()> {
    const VERSION_3: u32 = 0x2008_0522;
    for capability in (0..64).filter(|capability| !kept.contains(capability)) {
        // SAFETY: the call takes only integers. A capability that the kernel does not know gives `EINVAL`.
        match Errno::result(unsafe { libc::prctl(libc::PR_CAPBSET_DROP, capability) }) {
            Ok(_) | Err(Errno::EINVAL) => {}
            Err(error) => return Err(error.into()),
        }
    }
    // Also clear the inheritable set, through which a started program could regain the dropped capabilities.
    let mut header = [VERSION_3, 0];
    let mut sets = [[0_u32; 3]; 2];
    // SAFETY: the arrays have the layout of this version in linux/capability.h, and outlive the calls.
    unsafe {
        Errno::result(libc::syscall(libc::SYS_capget, header.as_mut_ptr(), sets.as_mut_ptr()))?;
        let sets = sets.map(|[effective, permitted, _inheritable]| [effective, permitted, 0]);
        Errno::result(libc::syscall(libc::SYS_capset, header.as_mut_ptr(), sets.as_ptr()))?;
    }
    Ok(())
}
