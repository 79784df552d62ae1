//! Serves ranges to the cluster's other nodes as their owner, who fetches what is missing.

use std::io;
use std::sync::Arc;

use futures::FutureExt as _;

use super::filler::Filler;
use super::open::{OpenedObject, Opener, open_as};
use crate::engine::{Contents, EngineError};
use crate::nodecache::blocking::blocking;
use crate::nodecache::config::RANGE_BYTES;
use crate::nodecache::fetching::cluster::{self, Role};
use crate::nodecache::fetching::partial::{Partial, Purpose};
use crate::nodecache::fetching::peer_cache::{Served, SharedRange};
use crate::nodecache::held;
use crate::nodecache::state::Shared;

/// The error for corrupt cached data, which makes the peer look elsewhere.
fn damaged(path: &str) -> EngineError {
    let source = io::Error::new(io::ErrorKind::InvalidData, "the cached data is corrupt");
    EngineError::Io { op: "share", file: path.to_owned(), source }
}

/// Refuses a request for more than one range, which bounds its memory.
pub(in crate::nodecache) fn check_length(request: &SharedRange) -> Result<(), EngineError> {
    if request.length <= RANGE_BYTES {
        return Ok(());
    }
    let source = io::Error::from(io::ErrorKind::InvalidInput);
    Err(EngineError::Io { op: "share", file: request.path.to_string(), source })
}

/// Fails if the request names another source version than `tag`.
fn check_tag(request: &SharedRange, tag: Option<&str>) -> Result<(), EngineError> {
    if request.accepts(tag) {
        return Ok(());
    }
    let (dataset, path) = (request.uid.clone(), request.path.to_string());
    Err(EngineError::SourceDiffers { dataset, path, why: "the nodes have different versions of it" })
}

/// Reads a range for another node, and checks cached data against its hashes. What is missing comes from a node that
/// has it, or else from the source. Fails if the nodes have different source versions of the file.
pub(in crate::nodecache) async fn serve(shared: &Arc<Shared>, request: SharedRange) -> Result<Served, EngineError> {
    check_length(&request)?;
    let opened = open_as(shared, &request.uid, request.root, &request.path, Opener::Peer).boxed().await?;
    let OpenedObject { object, origin, file } = opened;
    let offset = request.offset.min(file.size);
    let length = request.length.min(file.size - offset);
    let Some(origin) = origin else {
        let (shared, path) = (shared.clone(), request.path.to_string());
        let served = blocking("share", move || {
            let _lease = file.lease;
            let data = file.checked.ok_or_else(|| damaged(&path))?.read(offset, length)?;
            let tag = shared.store.lock().index.tag_of(&object)?;
            Ok(Served { data, tag })
        });
        let served = served.await?;
        return check_tag(&request, served.tag.as_deref()).map(|()| served);
    };
    check_tag(&request, origin.tag().as_deref())?;
    let partial = match &file.contents {
        Contents::Filling(_, filling) => filling.as_any().downcast_ref::<Filler>().map(|filler| filler.partial.clone()),
        Contents::Complete(_) | Contents::Uncached(_) => None,
    };
    let data = match partial.filter(|_| length > 0) {
        Some(partial) => fill_and_read(partial, offset, length).boxed().await?.data,
        None => {
            cluster::read_uncached(shared.fetch.clone(), origin.clone(), offset, length, Role::Owner).boxed().await?
        }
    };
    let tag = origin.proven_tag();
    check_tag(&request, tag.as_deref()).map(|()| Served { data, tag })
}

async fn fill_and_read(partial: Arc<Partial>, offset: u64, length: u64) -> Result<Served, EngineError> {
    partial.fill_for_peer(offset, length).await?;
    partial.check(offset, length, Purpose::Peer).await?;
    blocking("share", move || {
        let (file, bytes) = (&partial.origin.file, offset..offset + length);
        let present = partial.present_parts(held::parts_of(&bytes));
        present.and_then(|present| held::read_parts(present, file.bytes, &bytes)).ok_or_else(|| {
            // Mark the range as missing, so that the next read fetches it again.
            partial.mark_missing(offset, length);
            damaged(&file.path)
        })
    })
    .await
}
