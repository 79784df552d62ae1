//! The client side of a relay: a source read through another agent.

use std::time::Duration;

use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use fluvial_model::manifest::{Entry, RelativePath};
use fluvial_proto::clients::RelayServiceClient;
use fluvial_proto::v1;
use fluvial_transfer::TransferError;
use fluvial_transfer::backend::readonly::Source;
use fluvial_transfer::backend::{Detail, Found, Tag};
use tokio::sync::mpsc;
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};

use super::wire::from_wire;

/// Timeout for one response: a stat, or a 1 MiB chunk from a slow disk over a slow link.
const ANSWER: Duration = Duration::from_secs(30);
/// Timeout for the next listing page, which can be slow in a large tree.
const NEXT_PAGE: Duration = Duration::from_secs(120);

/// One source of a migration, read through another agent.
#[derive(Debug, Clone)]
pub struct RelayBackend {
    name: String,
    client: RelayServiceClient,
    operation: String,
    source: u32,
}

impl RelayBackend {
    /// Source number `source` of `operation`, with `name` for display.
    #[must_use]
    pub fn new(channel: Channel, name: String, operation: &str, source: u32) -> Self {
        Self { name, client: RelayServiceClient::new(channel), operation: operation.to_owned(), source }
    }

    fn failed(&self, op: &'static str, path: &RelativePath, status: &Status) -> TransferError {
        let (backend, path) = (self.name.clone(), path.to_string());
        match status.code() {
            Code::NotFound => TransferError::NotFound { op, backend, path },
            Code::Aborted => TransferError::Changed { backend, path },
            Code::PermissionDenied | Code::Unauthenticated => TransferError::Denied { op, backend, path },
            Code::FailedPrecondition | Code::InvalidArgument | Code::Unimplemented => {
                TransferError::Server { op, backend, path, status: 400, code: status.message().to_owned() }
            }
            _ => TransferError::Unreachable { op, backend, why: status.message().to_owned() },
        }
    }

    fn timeout_error(&self, op: &'static str, within: Duration) -> TransferError {
        TransferError::Unreachable { op, backend: self.name.clone(), why: format!("no answer within {within:?}") }
    }

    fn invalid_entry(&self, op: &'static str, path: &RelativePath) -> TransferError {
        let code = "an entry that is invalid in a dataset".to_owned();
        TransferError::Server { op, backend: self.name.clone(), path: path.to_string(), status: 400, code }
    }

    /// Waits for a call's first response, with a timeout.
    async fn call<T>(
        &self,
        op: &'static str,
        path: &RelativePath,
        call: impl Future<Output = Result<tonic::Response<T>, Status>>,
    ) -> Result<T, TransferError> {
        let answer = tokio::time::timeout(ANSWER, call).await.map_err(|_| self.timeout_error(op, ANSWER))?;
        answer.map(tonic::Response::into_inner).map_err(|status| self.failed(op, path, &status))
    }

    async fn next<T>(
        &self,
        op: &'static str,
        path: &RelativePath,
        answers: &mut Streaming<T>,
        within: Duration,
    ) -> Result<Option<T>, TransferError> {
        let next = tokio::time::timeout(within, answers.message()).await.map_err(|_| self.timeout_error(op, within))?;
        next.map_err(|status| self.failed(op, path, &status))
    }

    /// Returns up to `length` bytes, and the file's metadata if requested.
    async fn read_all(
        &self,
        path: &RelativePath,
        request: v1::RelayReadRequest,
    ) -> Result<(Option<Found>, Bytes), TransferError> {
        const OP: &str = "read";
        let length = usize::try_from(request.length).unwrap_or(usize::MAX);
        let mut client = self.client.clone();
        let mut answers = self.call(OP, path, client.read(request)).await?;
        let (mut found, mut data) = (None, BytesMut::new());
        while let Some(chunk) = self.next(OP, path, &mut answers, ANSWER).await? {
            if let Some(entry) = chunk.found {
                found = Some(from_wire(entry).ok_or_else(|| self.invalid_entry(OP, path))?);
            }
            if data.is_empty() && chunk.data.len() == length {
                return Ok((found, chunk.data));
            }
            if data.len() + chunk.data.len() > length {
                return Err(self.invalid_entry(OP, path));
            }
            if data.is_empty() {
                data.reserve(length);
            }
            data.extend_from_slice(&chunk.data);
        }
        Ok((found, data.freeze()))
    }
}

#[async_trait]
impl Source for RelayBackend {
    fn name(&self) -> &str {
        &self.name
    }

    async fn probe(&self) -> Result<(), TransferError> {
        self.stat(&RelativePath::root()).await.map(drop)
    }

    async fn list(&self, detail: Detail, found: mpsc::Sender<Found>) -> Result<(), TransferError> {
        const OP: &str = "list";
        let root = RelativePath::root();
        let tags_only = detail == Detail::Tags;
        let request = v1::RelayListRequest { operation: self.operation.clone(), source: self.source, tags_only };
        let mut client = self.client.clone();
        let mut pages = self.call(OP, &root, client.list(request)).await?;
        while let Some(page) = self.next(OP, &root, &mut pages, NEXT_PAGE).await? {
            for entry in page.entries {
                let entry = from_wire(entry).ok_or_else(|| self.invalid_entry(OP, &root))?;
                if found.send(entry).await.is_err() {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    async fn stat(&self, path: &RelativePath) -> Result<Found, TransferError> {
        const OP: &str = "stat";
        let request =
            v1::RelayStatRequest { operation: self.operation.clone(), source: self.source, path: path.to_string() };
        let mut client = self.client.clone();
        let entry = self.call(OP, path, client.stat(request)).await?;
        from_wire(entry).ok_or_else(|| self.invalid_entry(OP, path))
    }

    async fn directory_mode(&self, path: &RelativePath) -> Result<Option<u32>, TransferError> {
        match self.stat(path).await {
            Ok(Found { entry: Entry::Directory { mode }, .. }) => Ok(Some(mode)),
            Err(error) if error.is_transient() => Err(error),
            // Not every source has directories. One that cannot be read at all fails its listing.
            _ => Ok(None),
        }
    }

    async fn fetch(&self, path: &RelativePath, size: u64) -> Result<(Found, Bytes), TransferError> {
        let request = v1::RelayReadRequest {
            operation: self.operation.clone(),
            source: self.source,
            path: path.to_string(),
            length: size,
            look: true,
            ..v1::RelayReadRequest::default()
        };
        let (found, data) = self.read_all(path, request).await?;
        Ok((found.ok_or_else(|| self.invalid_entry("read", path))?, data))
    }

    async fn read(
        &self,
        path: &RelativePath,
        tag: Option<&Tag>,
        offset: u64,
        length: u64,
    ) -> Result<Bytes, TransferError> {
        let request = v1::RelayReadRequest {
            operation: self.operation.clone(),
            source: self.source,
            path: path.to_string(),
            tag: tag.map(|tag| tag.0.clone()).unwrap_or_default(),
            offset,
            length,
            look: false,
        };
        self.read_all(path, request).await.map(|(_, data)| data)
    }
}
