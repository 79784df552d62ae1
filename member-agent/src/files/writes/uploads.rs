//! The uploads that are under way. Each is a task that puts its chunks in order, and cleans up if its writer goes away.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::reporting::problem::Problem;
use fluvial_base::reporting::reason::Reason;
use fluvial_model::datasets::writes::{CHUNKS_IN_FLIGHT, NewFile};
use tokio::sync::{Semaphore, mpsc, oneshot};

use super::target::{Draft, Target};
use crate::reconciler::report::problem;

const MAX_UPLOADS: usize = 64;
/// An upload that receives no chunk for this long is discarded.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);

struct Chunk {
    offset: u64,
    data: Bytes,
    commit: bool,
    done: oneshot::Sender<Result<(), Problem>>,
}

pub(super) struct Uploads {
    open: Mutex<HashMap<String, mpsc::Sender<Chunk>>>,
    slots: Arc<Semaphore>,
}

impl Default for Uploads {
    fn default() -> Self {
        Self { open: Mutex::default(), slots: Arc::new(Semaphore::new(MAX_UPLOADS)) }
    }
}

impl Uploads {
    /// Starts an upload. It replaces any earlier upload with the same key.
    pub(super) async fn begin(
        &self,
        key: String,
        target: Arc<dyn Target>,
        path: RelativePath,
        new_file: NewFile,
    ) -> Result<(), Problem> {
        let permit = self.slots.clone().try_acquire_owned();
        let permit =
            permit.map_err(|_| problem(Reason::Busy, format!("the agent has {MAX_UPLOADS} uploads under way")))?;
        let upload = Upload {
            draft: target.create(path, new_file).await?,
            size: new_file.size,
            written: 0,
            early: BTreeMap::new(),
        };
        let (sender, chunks) = mpsc::channel(CHUNKS_IN_FLIGHT);
        fluvial_runtime::spawn(async move {
            upload.run(chunks).await;
            drop(permit);
        });
        let mut open_uploads = self.open.locked();
        open_uploads.retain(|_, sender| !sender.is_closed());
        open_uploads.insert(key, sender);
        Ok(())
    }

    /// Passes a chunk to the task of an upload, and waits until that has accepted it. `commit` marks the last chunk.
    pub(super) async fn write(&self, key: &str, offset: u64, data: Bytes, commit: bool) -> Result<(), Problem> {
        let lost =
            || problem(Reason::UploadLost, "the agent no longer has the start of the upload; send the file again");
        let sender = self.open.locked().get(key).cloned().ok_or_else(lost)?;
        let (done, result) = oneshot::channel();
        sender.send(Chunk { offset, data, commit, done }).await.map_err(|_| lost())?;
        result.await.map_err(|_| lost())?
    }

    /// Closes the channel of an upload, which makes its task discard the unfinished file.
    pub(super) fn abort(&self, key: &str) {
        self.open.locked().remove(key);
    }
}

struct Upload {
    draft: Box<dyn Draft>,
    /// The size that the writer announced, if any.
    size: Option<u64>,
    written: u64,
    /// Chunks that arrived before the ones preceding them, by offset.
    early: BTreeMap<u64, Bytes>,
}

impl Upload {
    /// Writes chunks until one commits the file. If a chunk fails, or the writer aborts or goes silent, the file is
    /// discarded. All waiting chunks receive the failure.
    async fn run(mut self, mut chunks: mpsc::Receiver<Chunk>) {
        let mut failure = None;
        while let Ok(Some(Chunk { offset, data, commit, done: reply })) =
            tokio::time::timeout(IDLE_TIMEOUT, chunks.recv()).await
        {
            if let Err(problem) = self.take(offset, data, commit).await {
                failure = Some((reply, problem));
                break;
            }
            // The hub may have stopped waiting for this chunk, so a failed send is ignored.
            let _ = reply.send(Ok(()));
            if commit {
                return;
            }
        }
        if let Err(problem) = self.draft.discard().await {
            tracing::warn!(error = problem.message, "failed to remove an unfinished upload");
        }
        if let Some((reply, problem)) = failure {
            let waiting_replies = std::iter::from_fn(|| chunks.try_recv().ok().map(|chunk| chunk.done));
            waiting_replies.chain([reply]).for_each(|reply| drop(reply.send(Err(problem.clone()))));
        }
    }

    /// Accepts a chunk, which may arrive out of order or twice, and appends all data that is now contiguous. With
    /// `commit`, the file must then be complete, and is committed.
    async fn take(&mut self, offset: u64, data: Bytes, commit: bool) -> Result<(), Problem> {
        let end = offset.saturating_add(data.len() as u64);
        if let Some(size) = self.size.filter(|size| end > *size || (commit && end < *size)) {
            return Err(problem(Reason::Invalid, format!("{size} bytes were announced, but {end} were sent")));
        }
        self.early.insert(offset, data);
        while let Some(next_chunk) = self.early.first_entry().filter(|next_chunk| *next_chunk.key() <= self.written) {
            let (offset, data) = next_chunk.remove_entry();
            // Skip the bytes that were written already, which a repeated request sends again.
            let data = data.slice((self.written - offset).min(data.len() as u64) as usize..);
            let length = data.len() as u64;
            self.draft.append(self.written, data).await?;
            self.written += length;
        }
        let has_too_many_early_chunks = self.early.len() > CHUNKS_IN_FLIGHT;
        let is_complete = self.written == end && self.early.is_empty();
        if has_too_many_early_chunks || (commit && !is_complete) {
            return Err(problem(
                Reason::Invalid,
                format!("the upload continues at offset {}, not {offset}", self.written),
            ));
        }
        if commit { self.draft.commit(end).await } else { Ok(()) }
    }
}
