//! Answers the hub's request for the preview of a file. The bytes come from the nearest place, as those of any read do.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::manifest::Entry;
use fluvial_base::manifest::hash::Digest;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::reporting::problem::Problem;
use fluvial_contents::{Preview, Sources};
use fluvial_macros::dyn_async;
use fluvial_proto::v1::ReadFile;
use fluvial_stores::backend::readonly::{ReadOnly, Source};
use fluvial_stores::backend::{Detail, Found, Tag};
use fluvial_stores::error::TransferError;
use fluvial_stores::open::OpenMount;
use tokio::sync::{Semaphore, mpsc};
use tokio_util::sync::CancellationToken;

use super::error::ReadError;
use super::files::{Files, Reader};

/// Shorter than the hub's timeout, so that the cause is reported.
const TIMEOUT: Duration = Duration::from_secs(25);
/// Limits the previews that are decoded at a time, and with that their memory.
static DECODING: Semaphore = Semaphore::const_new(4);

impl Files {
    /// Returns the JSON of a [`Preview`]. A file that cannot be decoded has one too, which says why. The request fails
    /// only if the bytes cannot be read, so that the hub asks another agent.
    pub(crate) async fn preview_file(self: &Arc<Self>, request: ReadFile) -> Result<Bytes, Problem> {
        let preview = tokio::time::timeout(TIMEOUT, Box::pin(self.preview(request)))
            .await
            .unwrap_or_else(|_| Err(ReadError::unavailable(format!("the preview was not ready within {TIMEOUT:?}"))));
        Ok(serde_json::json!(preview.map_err(ReadError::into_problem)?).to_string().into())
    }

    async fn preview(self: &Arc<Self>, request: ReadFile) -> Result<Preview, ReadError> {
        let view = self.view(&request.version, &request.sources, &request.fallbacks, request.secrets)?;
        let (path, file) = view.stat(&request.path).await?;
        let reader = Box::pin(view.open(path.clone(), file)).await;

        // Read the beginning before waiting for a turn, so that a stalled store takes none. The hub marks the preview
        // of a small file as a download, which is checked by its digest instead of its time.
        let length = if reader.is_download { file.size } else { file.size.min(Preview::BLOCK_BYTES) };
        let start = Box::pin(reader.read(0..length)).await?;
        if length == file.size && file.digest.is_some_and(|digest| digest != Digest::of(&start)) {
            reader.avoid_places();
            return Err(ReadError::mismatch(&path));
        }
        let turn = DECODING.acquire().await;

        let backend = Arc::new(ReadOnly(OneFile { reader, start, failure: Mutex::new(None) }));
        let cancel = CancellationToken::new();
        let _cancel_on_drop = cancel.clone().drop_guard();
        let mount = OpenMount { path: RelativePath::root(), backend: backend.clone() };
        let sources = Sources::new(vec![mount], Preview::BUDGET, cancel);
        let preview = fluvial_runtime::spawn_blocking(move || {
            let _turn = turn;
            fluvial_contents::preview(&sources, &path, file)
        });
        let preview = preview.await.map_err(|_| ReadError::unavailable("the agent is shutting down".to_owned()))?;
        backend.0.failure.locked().take().map_or(Ok(preview), Err)
    }
}

/// An open file as a store, which is what the readers of formats take.
struct OneFile {
    reader: Reader,
    /// The first bytes of the file.
    start: Bytes,
    /// Why the first read that failed did so. The readers of formats keep only the text of an error.
    failure: Mutex<Option<ReadError>>,
}

impl OneFile {
    fn missing(&self) -> TransferError {
        TransferError::NotFound { op: "preview", backend: String::new(), path: self.reader.path.as_str().to_owned() }
    }
}

#[dyn_async]
impl Source for OneFile {
    fn name(&self) -> &str {
        self.reader.path.as_str()
    }

    async fn stat(&self, path: &RelativePath) -> Result<Found, TransferError> {
        Ok(Found { path: path.clone(), entry: Entry::File(self.reader.file), tag: Tag(String::new()) })
    }

    async fn read(&self, _: &RelativePath, _: Option<&Tag>, offset: u64, length: u64) -> Result<Bytes, TransferError> {
        let end = offset.saturating_add(length).min(self.reader.file.size);
        if offset <= end && end <= self.start.len() as u64 {
            return Ok(self.start.slice(offset as usize..end as usize));
        }
        Box::pin(self.reader.read(offset..end)).await.map_err(|error| {
            self.failure.locked().get_or_insert(error);
            self.missing()
        })
    }

    async fn probe(&self) -> Result<(), TransferError> {
        Ok(())
    }

    async fn list(&self, _: Detail, _: mpsc::Sender<Found>) -> Result<(), TransferError> {
        Err(self.missing())
    }
}
