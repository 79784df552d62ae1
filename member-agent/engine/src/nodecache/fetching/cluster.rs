//! Gets a range from the cluster's caches, so that the source sends only what none of them has.
//!
//! Of a version that does not fit one node, each keeps the ranges that it owns, whoever has asked for them.
//!
//! A reader waits for an owner with a permit of its own kind. An owner asks for cached bytes with the permit of the
//! source request that this may save. It never waits for a reader's permit, because other nodes' readers may be waiting
//! for the parts that it has claimed. So no two nodes wait for each other's permits.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use fluvial_base::cache::split_by_owner;
use fluvial_base::manifest::hash::Digest;
use fluvial_base::pool::{Pool, RangeKey};
use futures::{FutureExt as _, TryFutureExt as _};
use tokio::sync::OwnedSemaphorePermit;

use super::context::FetchContext;
use super::origin::Origin;
use super::peer_cache::{FromPeer, Search, Served};
use crate::engine::EngineError;
use crate::nodecache::blocking::blocking;

/// The supplier of bytes from this node's share, which may be blamed like any other.
const THIS_NODE: &str = "this node";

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
    context.tally.received(origin.file_of().uid, length);
    Some(sent)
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
    let from_here = |data: Bytes| FromPeer { node: THIS_NODE.to_owned(), served: Served { data, tag: None } };
    if role == Role::Reader {
        let permit = || context.asked.clone().acquire_owned().map_err(|_| EngineError::Stopped { op: "read" });
        if context.store.has_ranges()
            && origin.file_of().is_split()
            && let Some(data) = read_kept(context, origin, offset, length).await?
        {
            return Ok(Some((from_here(data), permit().await?)));
        }
        if let Some((peers, range)) = context.peers.as_ref().zip(origin.shared(offset, length))
            && peers.is_owned_by_another(&range)
        {
            let permit = permit().await?;
            if let Some(sent) = peers.read(&range).await.and_then(|sent| accept(context, origin, length, sent)) {
                return Ok(Some((sent, permit)));
            }
        }
    }
    let spread = {
        let (context, origin) = (context.clone(), origin.clone());
        blocking("read", move || Ok(context.spread(origin.file_of().uid, origin.file_of().root))).await?
    };
    if let Some(pool) = spread {
        let range = origin.file_of().range_at(offset);
        let permit = context.memory.acquire(range.end - range.start).await?;
        let data = read_share(context, origin, offset, length, pool).boxed().await?;
        return Ok(Some((from_here(data), permit)));
    }
    let permit = context.memory.acquire(length).await?;
    Ok(ask_holders(context, origin, offset, length, Search::Likely).await.map(|sent| (sent, permit)))
}

/// Reads bytes from the object of their range, if this node has it.
async fn read_kept(
    context: &FetchContext,
    origin: &Arc<Origin>,
    offset: u64,
    length: u64,
) -> Result<Option<Bytes>, EngineError> {
    let (store, origin) = (context.store.clone(), origin.clone());
    blocking("read", move || {
        let kept = store.read_range(origin.file_of(), offset, length)?;
        Ok(kept.filter(|(_, tag)| origin.adopt(tag.as_deref())).map(|(data, _)| data))
    })
    .await
}

/// Reads bytes as their owner in `pool`. If there is room, their whole range is fetched and kept. The caller has the
/// permit for its memory.
async fn read_share(
    context: &FetchContext,
    origin: &Arc<Origin>,
    offset: u64,
    length: u64,
    pool: Pool,
) -> Result<Bytes, EngineError> {
    let file = origin.file_of();
    let turn = context.turn(RangeKey::new(file.uid, file.path, offset)).await;
    if let Some(data) = read_kept(context, origin, offset, length).await? {
        return Ok(data);
    }
    let (store, owned) = (context.store.clone(), origin.clone());
    let reserve = move || {
        let file = owned.file_of();
        store.reserve_range(file, offset, &pool, store.missed(file.uid, file.root, 0)?, None)
    };
    // A reader needs no cache, so it does not fail with it.
    let Ok(Some(reservation)) = blocking("read", reserve).await else {
        drop(turn);
        return fetch_as_owner(context, origin, offset, length).boxed().await;
    };
    let range = file.range_at(offset);
    let data = fetch_as_owner(context, origin, range.start, range.end - range.start).boxed().await?;
    let (contents, tag) = (data.clone(), origin.proven_tag());
    if let Err(error) = blocking("write", move || reservation.keep_data(&contents, tag.as_deref())).await {
        tracing::debug!(error = &error as &dyn std::error::Error, "cannot keep a range");
    }
    let wanted = (offset - range.start) as usize..(offset + length - range.start) as usize;
    Ok(if wanted.len() == data.len() { data } else { Bytes::copy_from_slice(&data[wanted]) })
}

/// Whether a holder's bytes match their range hashes, as far as there are any. A holder also sends the parts of a
/// download that it has not verified yet.
async fn matches_hashes(origin: &Origin, offset: u64, sent: &FromPeer) -> bool {
    let is_download = true;
    let Some(file) = origin.to_check(&sent.node, is_download) else { return true };
    let (data, range) = (sent.served.data.clone(), offset..offset + sent.served.data.len() as u64);
    let read = move |from: u64, length: u64| {
        let start = from.checked_sub(offset).filter(|start| start + length <= data.len() as u64);
        std::future::ready(start.map(|start| data.slice(start as usize..(start + length) as usize)).ok_or(()))
    };
    origin.checker.read(&file, range, read).boxed().await != Ok(None)
}

/// Reads bytes from a node that has them, or else from the source. They are checked if their hashes are known, and a
/// whole file is compared with its digest.
pub(in crate::nodecache) async fn fetch_as_owner(
    context: &FetchContext,
    origin: &Origin,
    offset: u64,
    length: u64,
) -> Result<Bytes, EngineError> {
    let digest = origin.file.digest.filter(|_| length == origin.file.bytes);
    let is_intact = |data: &[u8]| digest.is_none_or(|digest| digest == Digest::of(data));
    let from_holder = |search: Search| async move {
        let sent = ask_holders(context, origin, offset, length, search).await?;
        (is_intact(&sent.served.data) && matches_hashes(origin, offset, &sent).await).then_some(sent.served.data)
    };
    if let Some(data) = from_holder(Search::Likely).boxed().await {
        return Ok(data);
    }
    match origin.read_checked(offset, length).await {
        Ok(data) => {
            context.source_bytes.fetch_add(length, Ordering::Relaxed);
            if is_intact(&data) { Ok(data) } else { Err(origin.mismatch()) }
        }
        Err(error) if is_lost(&error) => from_holder(Search::Thorough).boxed().await.ok_or(error),
        Err(error) => Err(error),
    }
}

/// Whether the source has failed to deliver bytes, and a retry would not help.
fn is_lost(error: &EngineError) -> bool {
    !error.is_transient() && error.is_unreadable_source()
}

/// Searches the cluster for bytes that the source has lost. Returns `error` unless a node has them.
pub(super) async fn rescue(
    context: &FetchContext,
    origin: &Origin,
    offset: u64,
    length: u64,
    error: EngineError,
) -> Result<FromPeer, EngineError> {
    if !is_lost(&error) {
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
