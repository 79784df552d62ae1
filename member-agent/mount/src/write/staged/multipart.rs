//! A multipart upload of a staged file, which may begin while the file is still being written.
//!
//! Each upload has a thread. It begins the upload, sends the queued parts, and in the end aborts the upload unless it
//! was completed. A close sends the remaining parts itself, and completes it.
//!
//! The thread reads the local file without the file's locks. So whoever changes the file must report that *afterwards*:
//! a part that was read during the change then gets no receipt.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::sync::{Arc, Condvar, Mutex, MutexGuard};

use fluvial_base::helpers::poison::{IgnorePoison as _, Locked as _};
use fluvial_base::manifest::File as FileEntry;
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::backend::uploads::UNRECORDED_UPLOAD;
use fluvial_stores::backend::{Attributes, StorageBackend, Tag};
use fluvial_stores::error::TransferError;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use nix::libc;
use tokio::sync::Notify;

use super::chunks::{CHUNK_BYTES, Chunks};
use super::parts::{Cause, Layout, MAX_PARTS, Parts};
use super::snapshot::Snapshot;
use crate::write::backend::errno;
use crate::write::bucket::Bucket;
use crate::write::upload_records::UploadRecord;

/// How many parts the thread, or a close, sends at once. The staging area limits the memory of all uploads together.
const CONCURRENT_PARTS: usize = 16;

/// A multipart upload. Dropping it aborts it in the background, unless it was completed.
pub(super) struct Multipart(Arc<Shared>);

struct Shared {
    bucket: Arc<Bucket>,
    path: RelativePath,
    /// The object's mode and time, which the store fixes when the upload begins.
    entry: FileEntry,
    layout: Layout,
    state: Mutex<State>,
    /// Wakes the upload's thread.
    has_work: Notify,
    /// Wakes a close that waits for the upload's thread.
    progressed: Condvar,
}

#[derive(Default)]
struct State {
    /// The store's id of the upload, once it has begun.
    id: Option<String>,
    parts: Parts,
    /// The errno with which the thread has failed. It sends no more parts then.
    failure: Option<i32>,
    is_complete: bool,
    is_dropped: bool,
}

/// Why an upload can never be completed, although a new one might be.
#[derive(Debug, thiserror::Error)]
#[error("the upload is lost: {0}")]
struct LostUpload(String);

pub(super) fn is_lost(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|cause| cause.is::<LostUpload>())
}

/// Keeps the retries of a call from taking a lost upload for an outage, which they would wait out.
fn unless_lost<T>(outcome: Result<T, TransferError>) -> Result<io::Result<T>, TransferError> {
    match outcome {
        Err(error) if error.lost_part() => {
            tracing::warn!(error = &error as &dyn std::error::Error, "the store lost or refused an upload's parts");
            Ok(Err(io::Error::other(LostUpload(error.to_string()))))
        }
        outcome => outcome.map(Ok),
    }
}

impl Multipart {
    /// Begins an upload of the local `file` to `path` in the background.
    pub fn start(
        bucket: Arc<Bucket>,
        file: Arc<File>,
        path: RelativePath,
        entry: FileEntry,
        layout: Layout,
    ) -> io::Result<Self> {
        // Only parts that are wholly staged are queued, so the thread needs no base object.
        let source = Snapshot { file, chunks: Chunks::default(), from: path.clone() };
        let (state, has_work, progressed) = (Mutex::default(), Notify::new(), Condvar::new());
        let shared = Arc::new(Shared { bucket, path, entry, layout, state, has_work, progressed });
        let upload = Self(shared.clone());
        std::thread::Builder::new().name("upload".to_owned()).spawn(move || shared.run(&source))?;
        Ok(upload)
    }

    pub fn layout(&self) -> Layout {
        self.0.layout
    }

    /// The mode and time that the object gets.
    pub fn entry(&self) -> FileEntry {
        self.0.entry
    }

    /// The errno with which the upload's beginning or one of the queued parts has failed.
    pub fn failure(&self) -> Option<i32> {
        self.0.state().failure
    }

    /// Has a part sent in the background. It must be wholly staged, and lie within the file.
    pub fn queue(&self, part: u64, cause: Cause) {
        self.0.update(|state| {
            if state.failure.is_none() {
                state.parts.queue(part, cause);
            }
        });
    }

    /// Records that a chunk was written.
    pub fn changed(&self, chunk: u64) {
        self.0.state().parts.changed(self.0.layout.part_of(chunk));
    }

    /// Records that the file was cut to `size` bytes.
    pub fn truncated(&self, size: u64) {
        let mut state = self.0.state();
        (self.0.layout.part_of(size / CHUNK_BYTES)..MAX_PARTS).for_each(|part| state.parts.changed(part));
    }

    /// Picks a part that the store has, and returns its chunks, which the caller must free. After a failure it picks
    /// none, because only a file that is still staged can be uploaded anew.
    pub fn free_part(&self) -> Option<Range<u64>> {
        let mut state = self.0.state();
        if state.failure.is_some() {
            return None;
        }
        state.parts.free().map(|part| self.0.layout.chunks(part))
    }

    /// Whether [`Self::free_part`] has a part now, or may have one soon.
    pub fn may_free(&self) -> bool {
        let state = self.0.state();
        state.failure.is_none() && state.parts.may_free()
    }

    /// Sends the parts that the store lacks of a file of `size` bytes, completes the upload, and returns the object's
    /// tag. Nothing may change the file or queue a part meanwhile. After an error, it may be called again.
    pub fn finish(&self, source: &Snapshot, size: u64) -> io::Result<Tag> {
        let shared = &*self.0;
        let count = shared.layout.count(size);
        if count > MAX_PARTS {
            tracing::warn!(path = shared.path.as_str(), size, "a file has outgrown the parts of its upload");
            return Err(io::Error::other(LostUpload(format!("{size} bytes need more than {MAX_PARTS} parts"))));
        }
        let id = {
            let state = shared.state_once(|state| state.id.is_some() || state.failure.is_some());
            state.id.clone().ok_or_else(|| errno(state.failure.unwrap_or(libc::EIO)))?
        };
        // First send the parts that the thread does not have, while it sends its own. Then send those that it gave up.
        let missing = |state: MutexGuard<'_, State>| -> Vec<u64> {
            (0..count).filter(|part| state.parts.is_missing(*part)).collect()
        };
        let first = missing(shared.state());
        let mut sent = shared.send_all(&id, source, size, first)?;
        let mut rest = missing(shared.state_once(|state| state.parts.is_idle()));
        rest.retain(|part| !sent.contains_key(part));
        sent.extend(shared.send_all(&id, source, size, rest)?);

        let receipts: Option<Vec<String>> = {
            let state = shared.state();
            (0..count).map(|part| sent.remove(&part).or_else(|| state.parts.receipt(part).cloned())).collect()
        };
        let receipts = receipts.ok_or_else(|| errno(libc::EIO))?;
        let entry = FileEntry { size, ..shared.entry };
        let completed =
            shared.bucket.call(async |store| unless_lost(store.complete(&shared.path, &id, &entry, &receipts).await));
        let tag = completed??.tag;
        shared.state().is_complete = true;
        Ok(tag)
    }
}

impl Drop for Multipart {
    fn drop(&mut self) {
        self.0.update(|state| {
            state.is_dropped = true;
            state.parts.stop();
        });
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.locked()
    }

    /// Locks the state, after waiting until `is_ready` returns true for it. The thread's calls to the store all have
    /// deadlines.
    fn state_once(&self, is_ready: impl Fn(&State) -> bool) -> MutexGuard<'_, State> {
        self.progressed.wait_while(self.state(), |state| !is_ready(state)).ignore_poison()
    }

    /// Changes the state, and wakes those who wait for it.
    fn update(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.state());
        self.has_work.notify_one();
        self.progressed.notify_all();
    }

    fn fail(&self, error: &io::Error) {
        tracing::warn!(path = self.path.as_str(), %error, "a multipart upload has failed");
        self.update(|state| {
            state.failure = Some(error.raw_os_error().unwrap_or(libc::EIO));
            state.parts.stop();
        });
    }

    /// The work of the upload's thread.
    fn run(&self, source: &Snapshot) {
        let (id, record) = match self.begin() {
            Ok(begun) => begun,
            Err(error) => return self.fail(&error),
        };
        self.update(|state| state.id = Some(id.clone()));
        let parts = stream::unfold((), |()| async move { self.next_part().await.map(|part| (part, ())) });
        let sending = parts.for_each_concurrent(CONCURRENT_PARTS, |part| self.send_queued(&id, source, part));
        self.bucket.runtime.block_on(sending);
        let is_complete = self.state().is_complete;
        if !is_complete && self.abort(&id).is_err() {
            record.keep();
        }
    }

    /// Begins the upload, and returns its id and its record on disk.
    fn begin(&self) -> io::Result<(String, UploadRecord)> {
        // The placeholder covers a crash before the id is recorded.
        let _placeholder = self.bucket.record_upload(&self.path, UNRECORDED_UPLOAD)?;
        let attributes = Attributes::default();
        let id = self.bucket.call(async |store| store.begin(&self.path, &self.entry, &attributes).await)?;
        // An error of the abort is ignored, because the error that caused it is the one to report.
        let record = self.bucket.record_upload(&self.path, &id).inspect_err(|_| drop(self.abort(&id)))?;
        Ok((id, record))
    }

    fn abort(&self, id: &str) -> io::Result<()> {
        self.bucket.call(async |store| store.abort(&self.path, id).await)
    }

    /// Waits for a queued part. Returns `None` once the upload is dropped.
    async fn next_part(&self) -> Option<u64> {
        loop {
            {
                let mut state = self.state();
                if state.is_dropped {
                    return None;
                }
                if let Some(part) = state.parts.start_next() {
                    return Some(part);
                }
            }
            self.has_work.notified().await;
        }
    }

    async fn send_queued(&self, id: &str, source: &Snapshot, part: u64) {
        let range = self.layout.bytes(part);
        let _memory = self.bucket.settings.staging.buffer(range.end - range.start).await;
        let is_wanted = self.state().parts.is_wanted(part);
        let receipt = if is_wanted {
            self.send(id, source, part, range).await.inspect_err(|error| self.fail(error)).ok()
        } else {
            None
        };
        self.update(|state| state.parts.end(part, receipt));
    }

    /// Sends these parts of a file of `size` bytes, and returns their receipts. They are not kept for a later close,
    /// because the last part may still grow.
    fn send_all(&self, id: &str, source: &Snapshot, size: u64, parts: Vec<u64>) -> io::Result<BTreeMap<u64, String>> {
        let sending = stream::iter(parts).map(|part| async move {
            let Range { start, end } = self.layout.bytes(part);
            let end = end.min(size);
            let _memory = self.bucket.settings.staging.buffer(end - start).await;
            self.send(id, source, part, start..end).await.map(|receipt| (part, receipt))
        });
        self.bucket.runtime.block_on(sending.buffer_unordered(CONCURRENT_PARTS).try_collect())
    }

    /// Sends a range of the file as a part, and returns its receipt.
    async fn send(&self, id: &str, source: &Snapshot, part: u64, range: Range<u64>) -> io::Result<String> {
        let sending = self.bucket.with_retries(async |store| {
            let data = source.gather(store, range.clone()).await?;
            unless_lost(store.put_part(&self.path, id, part as u32, range.start, data).await)
        });
        sending.await?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lost_upload_counts_as_lost() {
        let (backend, path, code) = (String::new(), String::new(), "NoSuchUpload".to_owned());
        let refusal = TransferError::Server { op: "write", backend, path, status: 404, code };
        assert!(is_lost(&unless_lost::<()>(Err(refusal)).unwrap().unwrap_err()));
        assert!(!is_lost(&io::Error::other("a record cannot be written")));
        assert!(!is_lost(&errno(libc::EIO)));
    }
}
