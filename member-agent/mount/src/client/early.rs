//! Asks the agent for a dataset's files before its first version. The agent keeps no handles for them.

use std::fs::File;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use fluvial_base::manifest::path::RelativePath;
use fluvial_macros::dyn_async;

use super::{Answer, Client, SWITCH_POLL_INTERVAL, SWITCH_TIMEOUT};
use crate::device::MAX_READ_BYTES;
use crate::files::{EarlyEntry, EarlyFiles, ReadAt, read_file};
use crate::wire::FromMount;

/// The sources of a dataset, as the agent reads them.
pub(crate) struct RemoteSources(pub Arc<Client>);

/// One version of one object.
struct EarlyFile {
    client: Arc<Client>,
    path: RelativePath,
    size: u64,
    tag: String,
}

/// Sends a request, and repeats it on the next connection if this one breaks.
async fn ask(client: &Client, message: impl Fn(u64) -> FromMount + Send + Sync) -> io::Result<Answer> {
    loop {
        let link = client.link().await?;
        match client.ask(&link, &message).await? {
            Some(answer) => return Ok(answer),
            // Yield, so that the disconnect can propagate.
            None => tokio::task::yield_now().await,
        }
    }
}

#[dyn_async]
impl EarlyFiles for RemoteSources {
    async fn look_up(&self, path: &RelativePath) -> io::Result<Option<EarlyEntry>> {
        match ask(&self.0, |request| FromMount::LookUp { request, path: path.clone() }).await? {
            Answer::Found(Some(entry)) => Ok(Some(entry)),
            Answer::Found(None) => Err(io::Error::from_raw_os_error(nix::libc::ENOENT)),
            Answer::Lost => Ok(None),
            _ => Err(io::ErrorKind::InvalidData.into()),
        }
    }

    async fn until_listed(&self) -> io::Result<()> {
        ask(&self.0, |request| FromMount::AwaitVersion { request }).await?;
        // The reply may have overtaken the message with the version.
        let arrived = async {
            while self.0.versions.current().is_none() {
                tokio::time::sleep(SWITCH_POLL_INTERVAL).await;
            }
        };
        tokio::time::timeout(SWITCH_TIMEOUT, arrived).await.map_err(io::Error::other)
    }

    fn open(&self, path: RelativePath, size: u64, tag: String) -> Arc<dyn ReadAt> {
        Arc::new(EarlyFile { client: self.0.clone(), path, size, tag })
    }
}

#[dyn_async]
impl ReadAt for EarlyFile {
    async fn read_at(&self, offset: u64, length: u32) -> io::Result<Bytes> {
        let rest = u32::try_from(self.size.saturating_sub(offset)).unwrap_or(u32::MAX);
        let length = length.min(rest).min(MAX_READ_BYTES);
        if length == 0 {
            return Ok(Bytes::new());
        }
        let read =
            |request| FromMount::ReadEarly { request, path: self.path.clone(), tag: self.tag.clone(), offset, length };
        match ask(&self.client, read).await? {
            // The kernel would take a short answer for the end of the file.
            Answer::Contents { length: received, file: Some(file) } if received == length => {
                Ok(read_file(&File::from(file), 0, length)?.into())
            }
            Answer::Lost => Err(io::Error::from_raw_os_error(nix::libc::ESTALE)),
            _ => Err(io::ErrorKind::InvalidData.into()),
        }
    }
}
