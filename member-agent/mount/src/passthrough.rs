//! Whether the kernel reads complete files directly.
//!
//! Invariant: if the kernel refuses passthrough for a file, that file is read through the process, but the next file is
//! offered again. The next file may be on another tier, or the kernel's shortage may be over.

use std::io;

use fuser::{InitFlags, KernelConfig};
use serde::{Deserialize, Serialize};

/// How complete files are read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mode {
    /// The kernel reads directly from the cache file.
    Passthrough,
    /// Reads go through the mount process. The string says why passthrough is not used.
    Daemon(String),
    /// The mount is writable, so files are read and written at the write target.
    ReadWrite,
}

/// What the kernel's answers so far show about its support for passthrough.
#[derive(Default)]
pub(crate) struct Passthrough {
    /// Why passthrough is unavailable on this kernel.
    unsupported: Option<&'static str>,
    /// Why the kernel refused passthrough for the last file.
    refusal: Option<io::Error>,
    warned: bool,
}

impl Passthrough {
    /// Requests passthrough in the FUSE handshake, and records the reason if the kernel lacks it. A stacking depth of 1
    /// leaves room for an overlay file system above the mount.
    pub(crate) fn negotiate(&mut self, config: &mut KernelConfig) {
        if config.add_capabilities(InitFlags::FUSE_PASSTHROUGH).is_err() {
            self.unsupported = Some("the kernel does not support FUSE passthrough");
        } else if config.set_max_stack_depth(1).is_err() {
            self.unsupported = Some("the kernel does not allow stacking a file system below this one");
        }
    }

    /// How complete files are read, judging by the kernel's capabilities and its answer to the last registration.
    pub(crate) fn mode(&self) -> Mode {
        match (self.unsupported, &self.refusal) {
            (Some(reason), _) => Mode::Daemon(reason.to_owned()),
            (None, Some(error)) => Mode::Daemon(format!("the kernel refused a cache file: {error}")),
            (None, None) => Mode::Passthrough,
        }
    }

    /// Calls `register` to register a file for passthrough. Returns `None` if the kernel lacks passthrough or refuses
    /// this file. Only the first refusal is logged.
    pub(crate) fn register<T>(&mut self, register: impl FnOnce() -> io::Result<T>) -> Option<T> {
        if self.unsupported.is_some() {
            return None;
        }
        self.refusal = None;
        match register() {
            Ok(registered) => Some(registered),
            Err(error) => {
                if !std::mem::replace(&mut self.warned, true) {
                    tracing::warn!(%error, "the kernel refused a file for passthrough; such files are read through this process");
                }
                self.refusal = Some(error);
                None
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_file_does_not_turn_passthrough_off() {
        let mut passthrough = Passthrough::default();
        assert_eq!(passthrough.register::<u32>(|| Err(io::ErrorKind::OutOfMemory.into())), None);
        assert!(matches!(passthrough.mode(), Mode::Daemon(_)));
        assert_eq!(passthrough.register(|| Ok(7)), Some(7));
        assert_eq!(passthrough.mode(), Mode::Passthrough);
    }
}
