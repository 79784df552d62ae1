//! Changed objects that reach a bucket through a relay. The agent's tests have the real relay, with directories.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use fluvial_base::manifest::File;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::storage::backends::Capabilities;
use fluvial_macros::dyn_async;
use fluvial_stores::access::location::Access;
use fluvial_stores::backend::limited::Rate;
use fluvial_stores::backend::readonly::{ReadOnly, Source};
use fluvial_stores::backend::relay::{ChunkRequest, Chunks, Relay};
use fluvial_stores::backend::{Attributes, Detail, Found, StorageBackend, Tag};
use fluvial_stores::error::TransferError;
use fluvial_stores::open::OpenMount;
use fluvial_transfer::copy::copy_between;
use fluvial_transfer::hashing::chunks::read_chunks;
use tokio::sync::mpsc;

use crate::support::*;

/// A fake relay that passes calls to `backend`, and counts the bytes of file contents that would cross the network.
struct Counted {
    backend: Arc<dyn StorageBackend>,
    bytes: AtomicU64,
}

#[dyn_async]
impl Relay for Counted {
    fn limit(&self, _: Rate) {}

    fn wire_bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    async fn chunks(&self, request: &ChunkRequest) -> Result<Chunks, TransferError> {
        read_chunks(&*self.backend, request).await
    }
}

#[dyn_async]
impl Source for Counted {
    fn name(&self) -> &str {
        self.backend.name()
    }

    fn as_relay(&self) -> Option<&dyn Relay> {
        Some(self)
    }

    fn capabilities(&self) -> Capabilities {
        self.backend.capabilities()
    }

    async fn probe(&self) -> Result<(), TransferError> {
        self.backend.probe(Access::Read).await
    }

    async fn list(&self, detail: Detail, found: mpsc::Sender<Found>) -> Result<(), TransferError> {
        self.backend.list(detail, found).await
    }

    async fn stat(&self, path: &RelativePath) -> Result<Found, TransferError> {
        self.backend.stat(path).await
    }

    async fn attributes(&self, path: &RelativePath) -> Result<Attributes, TransferError> {
        self.backend.attributes(path).await
    }

    async fn read(
        &self,
        path: &RelativePath,
        tag: Option<&Tag>,
        offset: u64,
        length: u64,
    ) -> Result<Bytes, TransferError> {
        self.bytes.fetch_add(length, Ordering::Relaxed);
        self.backend.read(path, tag, offset, length).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changed_object_is_assembled_from_the_one_in_the_mirror() {
    let minio = Minio::start();
    let bench = Bench::new();
    let path = RelativePath::parse("table").unwrap();
    let from = minio.location("source");
    let to = minio.location("mirror");
    let source = Arc::new(ReadOnly(Counted { backend: from.open().unwrap(), bytes: AtomicU64::new(0) }));
    let attributes = Attributes { content_type: Some("text/csv".into()), ..Attributes::default() };
    let mut data = bytes(1, 18 << 20);
    let mut previous = None;
    for expected in [18 << 20..19 << 20, 1..512 << 10] {
        data.insert(3 << 20, 7);
        let file = File { size: data.len() as u64, mtime_ns: 1, mode: 0o644, digest: None };
        source.0.backend.put(&path, &file, &attributes, data.clone().into()).await.unwrap();
        let job = mirror(&from, &to, previous.as_ref());
        let target = job.open_target().unwrap();
        let sources = vec![OpenMount { path: RelativePath::root(), backend: source.clone() }];
        let report = copy_between(job, bench.context(), sources, target.clone()).await.unwrap();
        let crossed = source.0.bytes.swap(0, Ordering::Relaxed);
        assert!(expected.contains(&crossed) && report.changes.bytes == crossed, "{crossed}: {report:?}");
        assert!(target.read(&path, None, 0, file.size).await.unwrap() == data);
        assert_eq!(target.attributes(&path).await.unwrap(), attributes);
        previous = Some(report);
    }
}
