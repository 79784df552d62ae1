//! Reads a dataset through its engine's mount on this node.
//!
//! Invariant: if the engine's mount is gone, its empty mount point is never mistaken for an empty dataset.

use std::time::Duration;

use bytes::Bytes;
use fluvial_base::manifest::Entry;
use fluvial_base::manifest::path::RelativePath;
use fluvial_macros::dyn_async;
use fluvial_mount::device;
use fluvial_stores::access::location::Access;
use fluvial_stores::backend::local::LocalBackend;
use fluvial_stores::backend::readonly::Source;
use fluvial_stores::backend::{Detail, Found, LISTING_QUEUE, Reader as _, Tag};
use fluvial_stores::error::TransferError;
use tokio::sync::mpsc;

use super::registry::{Engines, Serving};

const NAME: &str = "the dataset's engine";
/// How often a call is tried while the engine's client, which serves the mount, keeps stopping.
const ATTEMPTS: usize = 10;
/// The delay between attempts, which lets the supervisor notice that the client has stopped.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// A source that reads a dataset through the mount of its external cache engine.
pub struct EngineBackend {
    pub engines: Engines,
    /// The dataset's uid.
    pub uid: String,
}

fn unreachable(why: String) -> TransferError {
    TransferError::Unreachable { op: "read from", backend: NAME.to_owned(), why }
}

/// Fails if the engine's mount is dead, or has been replaced since `serving` was read.
pub(super) async fn check_mounted(serving: &Serving) -> Result<(), TransferError> {
    let Serving { directory, devices, .. } = serving.clone();
    let is_alive = move || {
        nix::sys::statvfs::statvfs(&directory).err() != Some(nix::errno::Errno::ENOTCONN)
            && device::devices_below(&directory).is_ok_and(|now| !now.is_empty() && now == devices)
    };
    let is_alive = fluvial_runtime::spawn_blocking(is_alive).await.unwrap_or(false);
    if is_alive { Ok(()) } else { Err(unreachable("its client has stopped".to_owned())) }
}

/// Replaces a file's tag with its size and modification time. The usual tag has the inode number, which FUSE programs
/// make up and change.
fn with_stable_tag(found: Found) -> Found {
    let Entry::File(file) = &found.entry else { return found };
    Found { tag: Tag(format!("{}-{}", file.size, file.mtime_ns)), ..found }
}

impl EngineBackend {
    /// Makes a call on the engine's mount. If the call fails and the mount has died meanwhile, waits for the engine and
    /// tries again, up to `ATTEMPTS` times.
    async fn call<T, F: Future<Output = Result<T, TransferError>> + Send>(
        &self,
        call: impl Fn(LocalBackend) -> F + Send + Sync,
    ) -> Result<T, TransferError> {
        let mut attachment = self.engines.attach(&self.uid);
        for _ in 0..ATTEMPTS {
            let serving = attachment.ready().await.map_err(unreachable)?;
            let error = match call(LocalBackend::new(serving.directory.clone())).await {
                Ok(answer) => return Ok(answer),
                Err(error) => error,
            };
            if check_mounted(&serving).await.is_ok() {
                return Err(error);
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
        Err(unreachable("its client keeps stopping".to_owned()))
    }
}

#[dyn_async]
impl Source for EngineBackend {
    fn name(&self) -> &str {
        NAME
    }

    async fn probe(&self) -> Result<(), TransferError> {
        self.call(|mount| async move { mount.probe(Access::Read).await }).await
    }

    /// Lists the engine's mount. The mount is checked before and after, so that a dead one is not listed as empty.
    async fn list(&self, detail: Detail, found: mpsc::Sender<Found>) -> Result<(), TransferError> {
        let mut attachment = self.engines.attach(&self.uid);
        let serving = attachment.ready().await.map_err(unreachable)?;
        check_mounted(&serving).await?;
        let (sender, mut entries) = mpsc::channel(LISTING_QUEUE);
        let forward = async move {
            while let Some(entry) = entries.recv().await
                && found.send(with_stable_tag(entry)).await.is_ok()
            {}
        };
        let mount = LocalBackend::new(serving.directory.clone());
        let (listed, ()) = tokio::join!(mount.list(detail, sender), forward);
        check_mounted(&serving).await.and(listed)
    }

    async fn stat(&self, path: &RelativePath) -> Result<Found, TransferError> {
        self.call(|mount| async move { mount.stat(path).await }).await.map(with_stable_tag)
    }

    async fn read(
        &self,
        path: &RelativePath,
        tag: Option<&Tag>,
        offset: u64,
        length: u64,
    ) -> Result<Bytes, TransferError> {
        let data = self.call(|mount| async move { mount.read(path, None, offset, length).await }).await?;
        match tag {
            Some(tag) if self.stat(path).await?.tag != *tag => {
                Err(TransferError::Changed { backend: NAME.to_owned(), path: path.to_string() })
            }
            _ => Ok(data),
        }
    }
}
