//! Gets a range from the cluster's caches, so that the source sends only what none of them has.
//!
//! A reader waits for an owner with a permit of its own kind. An owner asks for cached bytes with the permit of the
//! source request that this may save. So no two nodes wait for each other's permits.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use fluvial_base::cache::split_by_owner;
use tokio::sync::OwnedSemaphorePermit;

use super::context::FetchContext;
use super::origin::Origin;
use super::peer_cache::{FromPeer, Search};
use crate::engine::EngineError;

/// For whom a range is fetched.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::nodecache) enum Role {
    /// For this node, which asks the range's owner first.
    Reader,
    /// For another node, which takes this one for the owner.
    Owner,
}

/// Returns a peer's answer if it has the right length and is of the file's source version.
fn accept(context: &FetchContext, origin: &Origin, length: u64, sent: FromPeer) -> Option<FromPeer> {
    if sent.served.data.len() as u64 != length {
        tracing::warn!(node = sent.node, path = origin.file.path, "a node returned too few bytes");
        context.peers.iter().for_each(|peers| peers.distrust(&sent.node));
        return None;
    }
    if !origin.adopt(sent.served.tag.as_deref()) {
        return None;
    }
    context.peer_bytes.fetch_add(length, Ordering::Relaxed);
    Some(sent)
}

async fn ask_owner(context: &FetchContext, origin: &Origin, offset: u64, length: u64) -> Option<FromPeer> {
    let range = origin.shared(offset, length)?;
    let sent = context.peers.as_ref()?.read(&range).await?;
    accept(context, origin, length, sent)
}

async fn ask_holders(
    context: &FetchContext,
    origin: &Origin,
    offset: u64,
    length: u64,
    search: Search,
) -> Option<FromPeer> {
    let range = origin.shared(offset, length)?;
    let sent = context.peers.as_ref()?.find(&range, search).await?;
    accept(context, origin, length, sent)
}

/// Reads bytes of one owner's range, and returns them with the permit for their memory. `None` if the caller must read
/// them from the source.
pub(super) async fn read(
    context: &Arc<FetchContext>,
    origin: &Arc<Origin>,
    offset: u64,
    length: u64,
    role: Role,
) -> Result<Option<(FromPeer, OwnedSemaphorePermit)>, EngineError> {
    if role == Role::Reader {
        let permit = context.asked.clone().acquire_owned().await.map_err(|_| EngineError::Stopped { op: "read" })?;
        if let Some(sent) = ask_owner(context, origin, offset, length).await {
            return Ok(Some((sent, permit)));
        }
    }
    let permit = context.memory.acquire(length).await?;
    Ok(ask_holders(context, origin, offset, length, Search::Likely).await.map(|sent| (sent, permit)))
}

/// Searches the cluster for bytes that the source has failed to deliver, if a retry would not help. Returns `error`
/// unless a node has them.
pub(super) async fn rescue(
    context: &FetchContext,
    origin: &Origin,
    offset: u64,
    length: u64,
    error: EngineError,
) -> Result<FromPeer, EngineError> {
    if error.is_transient() || !error.is_unreadable_source() {
        return Err(error);
    }
    ask_holders(context, origin, offset, length, Search::Thorough).await.ok_or(error)
}

/// Reads bytes from the source, within the engine's memory limit. They are checked if their hashes are known.
pub(in crate::nodecache) async fn read_source(
    context: &FetchContext,
    origin: &Origin,
    offset: u64,
    length: u64,
) -> Result<Bytes, EngineError> {
    let _permit = context.memory.acquire(length).await?;
    let data = origin.read_checked(offset, length).await?;
    context.source_bytes.fetch_add(data.len() as u64, Ordering::Relaxed);
    Ok(data)
}

/// Reads any bytes of a file that has no download, from the cluster or else from the source.
pub(in crate::nodecache) async fn read_uncached(
    context: Arc<FetchContext>,
    origin: Arc<Origin>,
    offset: u64,
    length: u64,
    role: Role,
) -> Result<Bytes, EngineError> {
    let mut pieces = Vec::new();
    for piece in split_by_owner(offset..offset + length) {
        let (offset, length) = (piece.start, piece.end - piece.start);
        if let Some((sent, _permit)) = read(&context, &origin, offset, length, role).await? {
            pieces.push(sent.served.data);
            continue;
        }
        pieces.push(match read_source(&context, &origin, offset, length).await {
            Ok(data) => data,
            Err(error) => rescue(&context, &origin, offset, length, error).await?.served.data,
        });
    }
    Ok(if pieces.len() == 1 { pieces.swap_remove(0) } else { pieces.concat().into() })
}
