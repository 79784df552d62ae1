//! Reads a version from another cluster's cache, which costs less than its sources, and from the sources whenever that
//! cache fails or is late.
//!
//! For a file with a digest, the sources are the engine's first fallback. A file without one has no fallbacks, so the
//! engine takes cache and store for one source with the store's tags: a large file is read from both under the tag that
//! the store gives, and a small one is read whole.

use std::any::Any;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fluvial_base::manifest::hash::Root;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::read::lookup;
use fluvial_base::manifest::{Entry, File};
use fluvial_base::storage::backends::Capabilities;
use fluvial_macros::dyn_async;
use fluvial_runtime::failover::{Health, first_success};
use fluvial_stores::access::location::Access;
use fluvial_stores::backend::readonly::Source;
use fluvial_stores::backend::{Detail, Found, Reader, Tag};
use fluvial_stores::error::TransferError;
use fluvial_transfer::ranges::RangeChecker;
use fluvial_transfer::ranges::served::ServedFile;
use fluvial_transfer::records::blocks::BlockStore;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::sync::mpsc;
use tokio::time::Instant;

/// For how long a new relay is tried again. Its two ends get their assignments at about the same time, so either may
/// be first.
pub(super) const CONNECT_TIME: Duration = Duration::from_secs(10);
pub(super) const CONNECT_PAUSE: Duration = Duration::from_millis(100);

/// The indexes of the two places in [`CacheFirst::health`].
const CACHE: usize = 0;
const STORE: usize = 1;

/// One source of a version, behind another cluster's cache of that version.
///
/// It does not present itself as a bucket, because the engine would expect a range to arrive part by part.
pub(super) struct CacheFirst {
    pub cache: Arc<dyn Reader>,
    pub store: Arc<dyn Reader>,
    pub health: Arc<[Health; 2]>,
    pub connect_deadline: Instant,
    pub uid: String,
    pub root: Root,
    pub blocks: BlockStore,
    /// Where the source's tree appears in the dataset, and so in the cache.
    pub directory: RelativePath,
    /// Knows which objects have been read for the version's files. `None` for a copy, whose objects may be replaced.
    pub checker: Option<RangeChecker>,
}

type Answer<'a, T> = BoxFuture<'a, Result<T, TransferError>>;

impl CacheFirst {
    /// The path in the dataset of the source's file `path`.
    fn in_dataset(&self, path: &RelativePath) -> Result<RelativePath, TransferError> {
        self.directory.join_path(path).map_err(|_| TransferError::NotFound {
            op: "read",
            backend: self.store.name().to_owned(),
            path: path.to_string(),
        })
    }

    /// The manifest's entry for a file, if it has a digest.
    fn with_digest(&self, in_dataset: &RelativePath) -> Option<File> {
        let item = lookup(self.root, in_dataset, &self.blocks.getter()).ok()??;
        let Entry::File(file) = item.entry() else { return None };
        file.digest.is_some().then_some(file)
    }

    /// Describes a file of the manifest as the store would, but with an empty tag, which says nothing.
    fn as_stored(&self, path: &RelativePath, file: &File) -> Found {
        let mtime_ns = self.store.capabilities().stored_time(file.mtime_ns);
        let file = File { size: file.size, mtime_ns, mode: file.mode, digest: None };
        Found { path: path.clone(), entry: Entry::File(file), tag: Tag(String::new()) }
    }

    /// Fails if this agent has read another object for the same file before. The engine checks that only for buckets.
    fn admit(&self, path: &RelativePath, found: &Found) -> Result<(), TransferError> {
        let (Some(checker), Entry::File(file)) = (&self.checker, &found.entry) else { return Ok(()) };
        let in_dataset = self.in_dataset(path)?;
        let served = ServedFile { uid: &self.uid, root: self.root, path: in_dataset.as_str(), size: file.size };
        if checker.served_tags().admits(served, self.store.as_ref(), &found.tag) {
            Ok(())
        } else {
            Err(TransferError::Changed { backend: self.store.name().to_owned(), path: path.to_string() })
        }
    }

    /// Makes a request to the cache, and repeats it while the relay may still be connecting.
    async fn once_connected<'a, T: Send>(
        &self,
        from_cache: &(dyn Fn() -> Answer<'a, T> + Sync),
    ) -> Result<T, TransferError> {
        loop {
            match from_cache().await {
                Err(error) if error.is_transient() && Instant::now() < self.connect_deadline => {}
                answer => return answer,
            }
            tokio::time::sleep(CONNECT_PAUSE).await;
        }
    }

    /// Returns the answer of the cache, or that of the store if the cache fails or is late. If both fail, returns the
    /// store's error.
    async fn first_answer<'a, T: Send>(
        &self,
        from_cache: &(dyn Fn() -> Answer<'a, T> + Sync),
        from_store: &(dyn Fn() -> Answer<'a, T> + Sync),
    ) -> Result<T, TransferError> {
        let attempt = move |place: usize| async move {
            if place == CACHE { self.once_connected(from_cache).await } else { from_store().await }
        };
        let on_outage = |place: usize, error: Option<&TransferError>| {
            let place = if place == CACHE { self.cache.name() } else { self.store.name() };
            let error = error.map(|error| error as &dyn Error);
            tracing::warn!(place, error, "a place failed or was late: reading from another");
        };
        let health = self.health.each_ref();
        first_success(&health, attempt, on_outage).await.map_err(|mut errors| errors.swap_remove(STORE))
    }
}

#[dyn_async]
impl Source for CacheFirst {
    fn name(&self) -> &str {
        self.store.name()
    }

    fn capabilities(&self) -> Capabilities {
        self.store.capabilities()
    }

    fn as_any(&self) -> Option<&dyn Any> {
        self.store.as_any()
    }

    async fn probe(&self) -> Result<(), TransferError> {
        self.store.probe(Access::Read).await
    }

    async fn list(&self, detail: Detail, found: mpsc::Sender<Found>) -> Result<(), TransferError> {
        self.store.list(detail, found).await
    }

    async fn stat(&self, path: &RelativePath) -> Result<Found, TransferError> {
        if let Some(file) = self.with_digest(&self.in_dataset(path)?) {
            return Ok(self.as_stored(path, &file));
        }
        let found = self.store.stat(path).await?;
        self.admit(path, &found).map(|()| found)
    }

    async fn fetch(&self, path: &RelativePath, size: u64) -> Result<(Found, Bytes), TransferError> {
        let in_dataset = &self.in_dataset(path)?;
        let from_cache = move || {
            async move {
                let (found, data) = self.cache.fetch(in_dataset, size).await?;
                let found = if let Entry::File(file) = &found.entry { self.as_stored(path, file) } else { found };
                Ok::<_, TransferError>((found, data))
            }
            .boxed()
        };
        let from_store = move || {
            async move {
                let (found, data) = self.store.fetch(path, size).await?;
                self.admit(path, &found).map(|()| (found, data))
            }
            .boxed()
        };
        self.first_answer(&from_cache, &from_store).await
    }

    async fn read(
        &self,
        path: &RelativePath,
        tag: Option<&Tag>,
        offset: u64,
        length: u64,
    ) -> Result<Bytes, TransferError> {
        let in_dataset = &self.in_dataset(path)?;
        let from_cache = move || async move { self.cache.read(in_dataset, tag, offset, length).await }.boxed();
        if self.with_digest(in_dataset).is_some() {
            return self.once_connected(&from_cache).await;
        }
        let from_store = move || async move { self.store.read(path, tag, offset, length).await }.boxed();
        self.first_answer(&from_cache, &from_store).await
    }
}
