//! Peer-to-peer cache sharing between the nodes of a cluster.
//!
//! On a miss, a node asks the range's owner (see [`Peers`]), and falls back to the source if there is none or it times
//! out. The owner fetches only from the source, so requests cannot loop, and caches the result, so each range is
//! fetched once.
//!
//! Before serving a part, a node checks its hash, so a corrupt cache file is not passed on. Hashes of partial files are
//! taken on arrival; complete files have their checksums. The receiver verifies data as if it came
//! from the source, and avoids a node that sent wrong bytes for a while.

use bytes::Bytes;
use fluvial_base::manifest::hash::{Digest, Root};
use fluvial_base::manifest::path::RelativePath;
use fluvial_macros::dyn_async;

use crate::nodecache::config::PART_BYTES;

/// A byte range of a file, as one node requests it from another.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SharedRange {
    /// The dataset's uid.
    pub uid: String,
    /// The version's root hash.
    pub root: Root,
    /// The file's path in the version.
    pub path: RelativePath,
    /// The file's digest, if the version has digests.
    pub digest: Option<Digest>,
    /// The file's version at the source, if it is known and the file has no digest.
    pub tag: Option<String>,
    /// The offset of the first byte.
    pub offset: u64,
    /// The length; at most [`fluvial_base::cache::RANGE_BYTES`].
    pub length: u64,
}

/// Data received from a peer.
#[derive(Debug, Clone)]
pub struct FromPeer {
    /// The name of the node that sent the data.
    pub node: String,
    /// The contents of the requested range.
    pub data: Bytes,
}

/// The other nodes of the cluster.
#[dyn_async]
pub trait Peers: Send + Sync + 'static {
    /// Whether the cluster has any other nodes.
    fn any(&self) -> bool;

    /// Reads a range from the node that owns it. Returns `None` if this node is the owner, there is no owner, or the
    /// owner does not answer in time.
    async fn read(&self, range: &SharedRange) -> Option<FromPeer>;

    /// Avoids a node for a while because it sent wrong bytes.
    fn distrust(&self, node: &str);
}

/// The hashes of the parts in `data`, which must start at a part boundary.
pub(in crate::nodecache) fn hashes_of(data: &[u8]) -> impl Iterator<Item = blake3::Hash> + '_ {
    data.chunks(usize::try_from(PART_BYTES).unwrap_or(usize::MAX)).map(blake3::hash)
}
