//! Lets the kernel read an engine's large files from the engine's own mount (passthrough).
//!
//! The kernel forbids mixing passthrough and cached I/O on one inode, so the first open chooses the mode until the last
//! handle is closed. A writer that opens a file with passthrough readers uses direct I/O, so its writes still reach
//! this process.

use std::fs::File;
use std::sync::{Arc, Mutex, MutexGuard};

use fluvial_base::helpers::poison::Locked as _;
use fuser::BackingId;
use nix::sys::memfd::{MFdFlags, memfd_create};

use crate::passthrough::Passthrough;
use crate::raw;

/// The size above which passthrough is used. Passthrough opens the file at the engine a second time, which for a small
/// file costs more than forwarding one read.
pub(super) const MIN_BYTES: u64 = 128 << 10;

/// Whether this type of file system tolerates a file that is opened for writing but never written.
///
/// Passthrough needs that, because the kernel also opens the backing file for a writer, whose writes still go through
/// this process. A file system that uploads on close might then store an empty file.
pub(super) fn tolerates_idle_writers(fs_type: &str) -> bool {
    // Alluxio is safe because it refuses to open a file for writing while the file has readers.
    matches!(fs_type, "fuse.juicefs" | "fuse.alluxio-fuse") || !fs_type.starts_with("fuse")
}

/// A file registered with the kernel, until this is dropped.
pub(super) struct Backing {
    device: Arc<File>,
    /// The kernel's backing id.
    pub(super) number: u32,
}

impl Drop for Backing {
    fn drop(&mut self) {
        raw::unregister(&self.device, self.number);
    }
}

/// Registers one mount's backing files with the kernel.
pub(super) struct Registrar {
    device: Arc<File>,
    passthrough: Mutex<Passthrough>,
}

impl Registrar {
    pub(super) fn new(device: File) -> Self {
        Self { device: Arc::new(device), passthrough: Mutex::default() }
    }

    pub(super) fn passthrough(&self) -> MutexGuard<'_, Passthrough> {
        self.passthrough.locked()
    }

    /// Registers a file for passthrough. Returns `None` if the kernel refuses, or if programs could then no longer map
    /// the file into memory, as with an engine that uses direct I/O.
    pub(super) fn register(&self, file: &File) -> Option<Arc<Backing>> {
        if !raw::can_map_shared(file) {
            return None;
        }
        let number = self.passthrough().register(|| BackingId::create_raw(&self.device, file))?;
        Some(Arc::new(Backing { device: self.device.clone(), number }))
    }

    /// Unregisters the backing files of earlier mount processes, which would otherwise stay open at the engine. The
    /// kernel's backing ids increase, so all inherited ids are below the next id that it issues. Call this before any
    /// file is registered.
    pub(super) fn release_inherited(&self) {
        // Register a dummy file to learn the next backing id.
        let Ok(marker) = memfd_create("marker", MFdFlags::MFD_CLOEXEC) else { return };
        let Ok(last) = BackingId::create_raw(&self.device, &marker) else { return };
        let device = self.device.clone();
        fluvial_runtime::spawn_blocking(move || (1..=last).rev().for_each(|number| raw::unregister(&device, number)));
    }
}
