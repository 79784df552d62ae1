//! All `unsafe` calls of the workspace.
#![allow(unsafe_code, reason = "see each call")]

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;

use fuser::{BackingId, ReplyOpen};

/// Duplicates `file` onto the session's descriptor `number`.
///
/// # Errors
/// If `dup3` fails.
pub(crate) fn replace_fd(file: &File, number: i32) -> io::Result<()> {
    // SAFETY: `number` is open and owned by the live session, and the socket it refers to is no longer used. `dup3`
    // replaces it atomically, and the session keeps ownership of the descriptor.
    let made = unsafe { nix::libc::dup3(file.as_raw_fd(), number, nix::libc::O_CLOEXEC) };
    if made == number { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Lends `answer` a `BackingId` for a registered file, without ending the registration.
pub(crate) fn with_registered(reply: ReplyOpen, number: u32, answer: impl FnOnce(ReplyOpen, &BackingId)) {
    // SAFETY: the kernel issued this id on this session's device, and it stays valid while the caller holds its
    // `Registered`. `into_raw` below prevents it from being closed twice.
    let backing = unsafe { reply.wrap_backing(number) };
    answer(reply, &backing);
    backing.into_raw();
}

nix::ioctl_write_ptr!(backing_close, 229, 2, u32);

/// Ends the registration of a file for passthrough (`FUSE_DEV_IOC_BACKING_CLOSE` of linux/fuse.h); one that has ended
/// already is left alone.
pub(crate) fn unregister(device: &File, number: u32) {
    // SAFETY: the ioctl only reads `number`, which outlives the call. The kernel validates the id.
    match unsafe { backing_close(device.as_raw_fd(), &raw const number) } {
        Ok(_) | Err(nix::errno::Errno::ENOENT) => {}
        // Expected on kernels without passthrough.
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

/// Limits malloc to one arena per CPU instead of eight. Multi-MiB buffers are freed on other threads than allocated
/// them, and each arena retains its peak size. Call before spawning threads. On two CPUs this cut an S3 backup from 520
/// to 310 MiB, with no slowdown.
pub fn limit_malloc_arenas() {
    #[cfg(target_env = "gnu")]
    {
        let processors = std::thread::available_parallelism().map_or(2, std::num::NonZero::get).max(2);
        let heaps = nix::libc::c_int::try_from(processors).unwrap_or(nix::libc::c_int::MAX);
        // SAFETY: `mallopt` sets an allocator parameter under the allocator's lock. Failure changes nothing.
        unsafe { nix::libc::mallopt(nix::libc::M_ARENA_MAX, heaps) };
    }
}
