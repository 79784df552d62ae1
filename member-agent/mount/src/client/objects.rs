//! Reads a bucket's unchanged objects from the agent's cache, for a writable mount.
//!
//! Nothing here waits for an agent or opens a file again. After any failure, the mount reads from the store.

use std::fs::File;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use fluvial_base::manifest::path::RelativePath;
use fluvial_macros::dyn_async;

use super::{Answer, Client, HandleId, Link};
use crate::files::{ObjectCache, ReadAt, read_file};
use crate::wire::{FromMount, OpenedAs};

/// The cache of the agent that the client is connected to.
pub struct RemoteObjects(pub Arc<Client>);

struct CachedObject {
    client: Arc<Client>,
    link: Link,
    handle: u64,
    file: File,
    is_complete: AtomicBool,
}

#[dyn_async]
impl ObjectCache for RemoteObjects {
    /// Asks the agent for its cached copy of an object. Returns `None` if no agent is connected, the agent lacks the
    /// object, or the request fails.
    async fn open(&self, path: RelativePath, size: u64, tag: &str) -> Option<Arc<dyn ReadAt>> {
        let client = self.0.clone();
        let link = client.link.borrow().clone()?;
        let request = |request| FromMount::OpenObject { request, path, size, tag: tag.to_owned() };
        let Answer::Opened { handle, opened, file } = client.ask(&link, request).await.ok()?? else { return None };
        let is_complete = AtomicBool::new(opened == OpenedAs::Complete);
        Some(Arc::new(CachedObject { client, link, handle, file: file?.into(), is_complete }))
    }
}

#[dyn_async]
impl ReadAt for CachedObject {
    async fn read_at(&self, offset: u64, length: u32) -> io::Result<Bytes> {
        if !self.is_complete.load(Ordering::Acquire) {
            let fill = |request| FromMount::Fill { request, handle: self.handle, offset, length: length.into() };
            let Some(Answer::Filled { complete }) = self.client.ask(&self.link, fill).await? else {
                return Err(io::ErrorKind::BrokenPipe.into());
            };
            self.is_complete.fetch_or(complete, Ordering::AcqRel);
        }
        Ok(read_file(&self.file, offset, length)?.into())
    }
}

impl Drop for CachedObject {
    fn drop(&mut self) {
        self.client.close(HandleId { link: self.link.number, handle: self.handle });
    }
}
