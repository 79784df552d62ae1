//! A storage backend wrapper that passes each call to a test's hook. It offers no optimizations that skip reads, so the
//! hook sees all contents and every write is read back.

use std::any::Any;
use std::fs::File as FsFile;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use fluvial_base::copies::file_report::ReportedFile;
use fluvial_base::manifest::hash::Digest;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::{Entry, File};
use fluvial_base::storage::backends::Capabilities;
use fluvial_macros::dyn_async;
use fluvial_stores::access::location::Access;
use fluvial_stores::backend::bucket::Bucket;
use fluvial_stores::backend::owners::Owners;
use fluvial_stores::backend::relay::Relay;
use fluvial_stores::backend::{
    Attributes, Detail, Download, Found, PartLimits, Reader, StorageBackend, Tag, TargetState, Written,
};
use fluvial_stores::error::TransferError;
use tokio::sync::mpsc;

type Result<T> = std::result::Result<T, TransferError>;

/// A backend call, as the hook sees it. The numbers are byte offsets.
#[derive(Debug, Clone, Copy)]
pub enum Call<'a> {
    List,
    Read(&'a RelativePath, u64),
    Put(&'a RelativePath),
    Wrote(&'a RelativePath, u64),
    Remove(&'a RelativePath),
}

pub struct Hooked {
    pub reader: Arc<dyn Reader>,
    pub writer: Arc<dyn StorageBackend>,
    /// Is called with each backend call, and returns whether that call may proceed.
    pub hook: Box<dyn Fn(Call<'_>) -> bool + Send + Sync>,
    /// Is called at the start of each read. If it returns true, the read hangs forever.
    pub hangs: Box<dyn Fn() -> bool + Send + Sync>,
    /// A listing waits after this many entries, until the function returns true.
    pub listing_waits: Option<(usize, Box<dyn Fn() -> bool + Send + Sync>)>,
    /// How many upload completions are preceded by a stray part, as if an abandoned earlier run had sent it late.
    pub late_parts: AtomicUsize,
}

impl Hooked {
    pub fn new(inner: Arc<dyn StorageBackend>, hook: impl Fn(Call<'_>) -> bool + Send + Sync + 'static) -> Self {
        Self {
            reader: inner.clone(),
            writer: inner,
            hook: Box::new(hook),
            hangs: Box::new(|| false),
            listing_waits: None,
            late_parts: AtomicUsize::new(0),
        }
    }

    fn ask(&self, call: Call<'_>) -> Result<()> {
        let refused =
            || TransferError::BadEntry { backend: "test".into(), name: format!("{call:?}"), why: "refused".into() };
        (self.hook)(call).then_some(()).ok_or_else(refused)
    }
}

#[dyn_async]
impl Reader for Hooked {
    fn name(&self) -> &str {
        self.reader.name()
    }
    fn capabilities(&self) -> Capabilities {
        self.reader.capabilities()
    }
    async fn probe(&self, access: Access) -> Result<()> {
        self.reader.probe(access).await
    }
    async fn list(&self, detail: Detail, found: mpsc::Sender<Found>) -> Result<()> {
        self.ask(Call::List)?;
        let Some((first, may_go_on)) = &self.listing_waits else { return self.reader.list(detail, found).await };
        let (sender, mut listed) = mpsc::channel(1);
        let forward = async move {
            let mut count = 0;
            while let Some(entry) = listed.recv().await {
                count += 1;
                let deadline = Instant::now() + Duration::from_secs(60);
                while count == *first && !may_go_on() {
                    assert!(Instant::now() < deadline, "the listing has waited for a minute");
                    tokio::time::sleep(Duration::from_millis(5)).await;
                }
                if found.send(entry).await.is_err() {
                    return;
                }
            }
        };
        tokio::join!(self.reader.list(detail, sender), forward).0
    }
    async fn list_prefixes(&self, _: &[&str], _: mpsc::Sender<Found>) -> Result<bool> {
        Ok(false)
    }
    fn take_skipped(&self) -> Vec<ReportedFile> {
        self.reader.take_skipped()
    }
    async fn stat(&self, path: &RelativePath) -> Result<Found> {
        self.reader.stat(path).await
    }
    async fn describe(&self, path: &RelativePath) -> Result<Found> {
        self.reader.describe(path).await
    }
    async fn directory_mode(&self, path: &RelativePath) -> Result<Option<u32>> {
        self.reader.directory_mode(path).await
    }
    async fn attributes(&self, path: &RelativePath) -> Result<Attributes> {
        self.reader.attributes(path).await
    }
    async fn read(&self, path: &RelativePath, tag: Option<&Tag>, offset: u64, length: u64) -> Result<Bytes> {
        self.ask(Call::Read(path, offset))?;
        if (self.hangs)() {
            std::future::pending::<()>().await;
        }
        self.reader.read(path, tag, offset, length).await
    }
    async fn download(&self, path: &RelativePath, tag: Option<&Tag>, offset: u64, length: u64) -> Result<Download> {
        self.read(path, tag, offset, length).await.map(Download::from)
    }
    async fn fetch(&self, path: &RelativePath, size: u64) -> Result<(Found, Bytes)> {
        let found = self.stat(path).await?;
        let data = self.read(path, Some(&found.tag), 0, size).await?;
        Ok((found, data))
    }
    async fn read_listed(&self, path: &RelativePath, tag: &Tag, size: u64) -> Result<(Entry, Attributes, Bytes)> {
        let found = self.stat(path).await?;
        if found.tag != *tag {
            return Err(TransferError::Changed { backend: self.name().to_owned(), path: path.to_string() });
        }
        Ok((found.entry, self.attributes(path).await?, self.read(path, Some(tag), 0, size).await?))
    }
    async fn remote_digest(&self, path: &RelativePath, tag: &Tag, size: u64) -> Result<Option<Digest>> {
        self.reader.remote_digest(path, tag, size).await
    }
    async fn open_local(&self, _: &RelativePath) -> Result<Option<(FsFile, File)>> {
        Ok(None)
    }
    fn as_any(&self) -> Option<&dyn Any> {
        None
    }
    fn as_owners(&self) -> Option<&dyn Owners> {
        self.reader.as_owners()
    }
    fn as_relay(&self) -> Option<&dyn Relay> {
        self.reader.as_relay()
    }
    fn as_bucket(&self) -> Option<&dyn Bucket> {
        self.reader.as_bucket()
    }
}

#[dyn_async]
impl StorageBackend for Hooked {
    async fn set_directory_mode(&self, path: &RelativePath, mode: u32) -> Result<()> {
        self.writer.set_directory_mode(path, mode).await
    }
    async fn written_as(&self, path: &RelativePath) -> Result<Option<File>> {
        self.writer.written_as(path).await
    }
    fn dropped_attributes(&self, attributes: &Attributes) -> Option<String> {
        self.writer.dropped_attributes(attributes)
    }
    fn refuses_name(&self, path: &RelativePath) -> Option<String> {
        self.writer.refuses_name(path)
    }
    fn part_limits(&self) -> PartLimits {
        self.writer.part_limits()
    }
    async fn put(&self, path: &RelativePath, file: &File, attributes: &Attributes, data: Bytes) -> Result<Written> {
        self.ask(Call::Put(path))?;
        let tag = self.writer.put(path, file, attributes, data).await?.tag;
        self.ask(Call::Wrote(path, 0)).map(|()| Written { tag, checked: false })
    }
    fn copies_from(&self, _: &dyn Reader) -> bool {
        false
    }
    async fn copy_server_side(
        &self,
        _: &RelativePath,
        _: &File,
        _: &dyn Reader,
        _: &RelativePath,
        _: &Tag,
    ) -> Result<Option<Written>> {
        Ok(None)
    }
    async fn hard_link(&self, _: &RelativePath, _: &dyn Reader, _: &Found) -> Result<bool> {
        Ok(false)
    }
    async fn rename(
        &self,
        _: &RelativePath,
        _: &Tag,
        _: &RelativePath,
        _: &File,
        _: &Attributes,
    ) -> Result<Option<Written>> {
        Ok(None)
    }
    async fn set_mode_and_time(&self, path: &RelativePath, tag: &Tag, file: &File) -> Result<Tag> {
        self.writer.set_mode_and_time(path, tag, file).await
    }
    async fn begin(&self, path: &RelativePath, file: &File, attributes: &Attributes) -> Result<String> {
        self.writer.begin(path, file, attributes).await
    }
    async fn can_continue(&self, path: &RelativePath, upload: &str) -> Result<bool> {
        self.writer.can_continue(path, upload).await
    }
    async fn put_part(
        &self,
        path: &RelativePath,
        upload: &str,
        number: u32,
        offset: u64,
        data: Bytes,
    ) -> Result<String> {
        let receipt = self.writer.put_part(path, upload, number, offset, data).await?;
        self.ask(Call::Wrote(path, offset)).map(|()| receipt)
    }
    async fn complete(&self, path: &RelativePath, upload: &str, file: &File, receipts: &[String]) -> Result<Written> {
        if self.late_parts.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1)).is_ok() {
            self.writer.put_part(path, upload, 0, 0, Bytes::from(vec![7; 5 << 20])).await?;
        }
        Ok(Written { checked: false, ..self.writer.complete(path, upload, file, receipts).await? })
    }
    async fn abort(&self, path: &RelativePath, upload: &str) -> Result<()> {
        self.writer.abort(path, upload).await
    }
    async fn make_directory(&self, path: &RelativePath, empty: bool) -> Result<()> {
        self.writer.make_directory(path, empty).await
    }
    async fn make_symlink(&self, path: &RelativePath, target: &str) -> Result<Written> {
        self.writer.make_symlink(path, target).await
    }
    async fn sync(&self, paths: &[RelativePath]) -> Result<()> {
        self.writer.sync(paths).await
    }
    async fn remove(&self, path: &RelativePath) -> Result<()> {
        self.ask(Call::Remove(path))?;
        self.writer.remove(path).await
    }
    async fn remove_leftovers(&self) -> Result<()> {
        self.writer.remove_leftovers().await
    }
    async fn remove_all(&self) -> Result<()> {
        self.writer.remove_all().await
    }
    async fn target_state(&self) -> Result<TargetState> {
        self.writer.target_state().await
    }
    async fn wait_for_pending_calls(&self) -> Result<()> {
        self.writer.wait_for_pending_calls().await
    }
    async fn commit(&self) -> Result<()> {
        self.writer.commit().await
    }
}
