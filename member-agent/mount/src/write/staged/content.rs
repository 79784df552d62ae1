//! The state of a staged file, and what follows from it for a close.

use std::collections::HashSet;
use std::io;
use std::time::SystemTime;

use fluvial_base::manifest::path::RelativePath;

use super::chunks::Chunks;
use super::upload::Method;
use crate::write::backend::errno;

pub(super) struct Content {
    pub path: RelativePath,
    pub size: u64,
    pub mode: u32,
    pub modified: SystemTime,
    pub chunks: Chunks,
    /// The chunks that are being fetched.
    pub fetching: HashSet<u64>,
    /// Whether the file is unlinked, and so is never uploaded.
    pub is_gone: bool,
    pub has_new_data: bool,
    pub has_new_metadata: bool,
    /// Whether the file is being uploaded, which replaces its stored object.
    pub is_storing: bool,
    /// How many times this file has been stored since it was opened.
    pub stores: u64,
    /// The errno of the write that has failed.
    pub failure: Option<i32>,
}

impl Content {
    /// Whether the file still has a name, and is new or differs from its stored object.
    pub fn is_dirty(&self) -> bool {
        !self.is_gone && (self.has_new_data || self.has_new_metadata || self.chunks.base.is_none())
    }

    /// Fails with the errno of an earlier failed write, if there was one.
    pub fn check_usable(&self) -> io::Result<()> {
        self.failure.map_or(Ok(()), |number| Err(errno(number)))
    }

    /// Whether a close or sync must store the file. It is an error if a write has failed.
    pub fn needs_storing(&self) -> io::Result<bool> {
        self.check_usable()?;
        Ok(self.is_dirty())
    }

    /// Chooses how to store the file: by a server-side copy if its data is unchanged, and otherwise by an upload.
    pub fn method(&self) -> Method {
        if !self.has_new_data && self.chunks.base.is_some() { Method::Copy } else { Method::Send }
    }
}

#[cfg(test)]
mod tests {
    use fluvial_stores::backend::Tag;
    use nix::libc;

    use super::*;
    use crate::write::staged::chunks::Base;

    /// A file that was just opened as an object of this size.
    fn opened(size: u64) -> Content {
        Content {
            path: RelativePath::root(),
            size,
            mode: 0o644,
            modified: SystemTime::UNIX_EPOCH,
            chunks: Chunks::based_on(Some(Base { tag: Tag("base".into()), valid_bytes: size })),
            fetching: HashSet::new(),
            is_gone: false,
            has_new_data: false,
            has_new_metadata: false,
            is_storing: false,
            stores: 0,
            failure: None,
        }
    }

    // On S3, a file is never stored once a write to it has failed.
    #[test]
    fn a_close_stores_only_what_has_changed_and_never_a_failed_write() {
        let written = || Content { has_new_data: true, ..opened(5) };
        let touched = |size: u64| Content { has_new_metadata: true, ..opened(size) };
        for (what, content, expected) in [
            ("only read", opened(5), Ok(None)),
            ("new and empty", Content { chunks: Chunks::based_on(None), ..opened(0) }, Ok(Some(Method::Send))),
            ("written", written(), Ok(Some(Method::Send))),
            ("written and touched", Content { has_new_metadata: true, ..written() }, Ok(Some(Method::Send))),
            ("touched", touched(5), Ok(Some(Method::Copy))),
            ("touched and large", touched(6 << 30), Ok(Some(Method::Copy))),
            ("written and unlinked", Content { is_gone: true, ..written() }, Ok(None)),
            ("a write has failed", Content { failure: Some(libc::ENOSPC), ..written() }, Err(Some(libc::ENOSPC))),
            ("its first write has failed", Content { failure: Some(libc::EIO), ..opened(5) }, Err(Some(libc::EIO))),
        ] {
            let stored = content.needs_storing().map(|is_needed| is_needed.then_some(content.method()));
            assert_eq!(stored.map_err(|error| error.raw_os_error()), expected, "{what}");
        }
    }
}
