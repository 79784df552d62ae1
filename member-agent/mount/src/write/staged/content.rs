//! The state of a staged file, and what follows from it for an upload.

use std::collections::HashSet;
use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use fluvial_base::manifest::File as FileEntry;
use fluvial_base::manifest::path::RelativePath;
use nix::libc;

use super::chunks::{Base, Chunks};
use super::multipart::Multipart;
use super::parts::{Cause, Layout, MAX_PARTS};
use super::readahead::Readahead;
use super::upload::Method;
use crate::write::backend::errno;
use crate::write::bucket::{nanoseconds, system_time};

/// An object has the time at which its upload began. If the last write came at most this much later, the file takes
/// that time, which saves a copy of the object.
const MAX_TIME_ERROR: Duration = Duration::from_hours(1);

pub(super) struct Content {
    pub path: RelativePath,
    pub size: u64,
    pub mode: u32,
    pub modified: SystemTime,
    /// Whether a program has set `modified` since the last write, so that it must be stored exactly.
    pub is_time_set: bool,
    pub chunks: Chunks,
    /// The chunk of the latest write.
    pub last_chunk: u64,
    /// The upload to `path` that has begun while the file is being written.
    pub early: Option<Arc<Multipart>>,
    /// The chunks that are being fetched.
    pub fetching: HashSet<u64>,
    pub readahead: Readahead,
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

    /// Fails with `ESPIPE` if a chunk was freed, and so can be neither read nor changed.
    pub fn check_not_freed(&self, chunk: u64) -> io::Result<()> {
        if !self.chunks.is_freed(chunk) {
            return Ok(());
        }
        tracing::warn!(
            path = self.path.as_str(),
            mebibyte = chunk,
            "a program went back to data that was uploaded and has left the full staging area; give the agent a \
             --staging that holds the whole file"
        );
        Err(errno(libc::ESPIPE))
    }

    /// Sets the modification time for a change of the data.
    pub fn touch(&mut self) {
        self.modified = SystemTime::now();
        self.is_time_set = false;
    }

    pub fn entry(&self) -> FileEntry {
        FileEntry { size: self.size, mtime_ns: nanoseconds(self.modified), mode: self.mode, digest: None }
    }

    /// Whether a part can be sent before the close: it lies within the file, and all its chunks were written.
    pub fn is_finished(&self, layout: Layout, part: u64) -> bool {
        part < MAX_PARTS && layout.bytes(part).end <= self.size && self.chunks.are_written(layout.chunks(part))
    }

    /// Queues all finished parts for the early upload, except the one that is being written.
    pub fn queue_finished_parts(&self, cause: Cause) {
        let Some(early) = &self.early else { return };
        let layout = early.layout();
        let current = layout.part_of(self.last_chunk);
        let finished = (0..layout.count(self.size)).filter(|part| *part != current && self.is_finished(layout, *part));
        finished.for_each(|part| early.queue(part, cause));
    }

    /// Records that the file's data is now that of the object `base`. After an early upload, the object's mode and time
    /// may still have to be corrected.
    pub fn stored_as(&mut self, base: Base) {
        self.chunks.stored_as(base);
        self.stores += 1;
        self.has_new_data = false;
        self.has_new_metadata = self.early.take().is_some_and(|early| !self.accept_metadata(&early.entry()));
    }

    /// Whether the mode and time of the stored object can stay. If so, the file takes the object's time.
    fn accept_metadata(&mut self, stored: &FileEntry) -> bool {
        let time = system_time(stored.mtime_ns);
        let is_recent = self.modified.duration_since(time).is_ok_and(|error| error <= MAX_TIME_ERROR);
        let is_accepted = self.mode == stored.mode && !self.is_time_set && is_recent;
        if is_accepted {
            self.modified = time;
        }
        is_accepted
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

    use super::*;

    /// A file that was just opened as an object of this size.
    fn opened(size: u64) -> Content {
        Content {
            path: RelativePath::root(),
            size,
            mode: 0o644,
            modified: SystemTime::UNIX_EPOCH,
            chunks: Chunks::based_on(Some(Base { tag: Tag("base".into()), valid_bytes: size })),
            is_time_set: false,
            last_chunk: 0,
            early: None,
            fetching: HashSet::new(),
            readahead: Readahead::default(),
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

    #[test]
    fn an_early_upload_keeps_its_time_unless_that_is_far_off_or_a_program_has_set_one() {
        let begun = opened(5).entry();
        let after = |seconds| Content { modified: SystemTime::UNIX_EPOCH + Duration::from_secs(seconds), ..opened(5) };
        for (what, mut content, expected) in [
            ("written for a minute", after(60), true),
            ("written for a day", after(86_400), false),
            ("given a time", Content { is_time_set: true, ..after(60) }, false),
            ("given a mode", Content { mode: 0o600, ..after(60) }, false),
        ] {
            assert_eq!(content.accept_metadata(&begun), expected, "{what}");
            assert_eq!(content.modified == SystemTime::UNIX_EPOCH, expected, "{what}");
        }
    }
}
