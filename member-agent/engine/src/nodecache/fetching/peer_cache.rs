//! Peer-to-peer cache sharing between the nodes of a cluster.
//!
//! On a miss, a node asks the range's owner (see [`Peers`]). An owner that lacks the range asks a few other nodes for
//! cached bytes only, so requests cannot loop, and then the source. It caches the result, so each range is fetched
//! once. A node whose owner fails does the same itself.
//!
//! Before serving a part, a node checks its hash, so a corrupt cache file is not passed on. Hashes of partial files are
//! taken on arrival; complete files have their checksums. The receiver verifies data as if it came
//! from the source, and avoids a node that sent wrong bytes for a while.

use bytes::Bytes;
use fluvial_base::manifest::hash::{Digest, Root};
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::pool::Pool;
use fluvial_macros::dyn_async;

use crate::nodecache::config::PART_BYTES;
use crate::nodecache::storing::index::held::FileOf;

/// A byte range of a file, as one node requests it from another.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SharedRange {
    /// The dataset's uid.
    pub uid: String,
    /// The version's root hash.
    pub root: Root,
    /// The file's path in the version.
    pub path: RelativePath,
    /// The file's size.
    pub size: u64,
    /// The file's modification time.
    pub mtime_ns: i64,
    /// The file's digest, if the version has digests.
    pub digest: Option<Digest>,
    /// The file's version at the source, if it is known and the file has no digest.
    pub tag: Option<String>,
    /// The offset of the first byte.
    pub offset: u64,
    /// The length; at most [`fluvial_base::cache::RANGE_BYTES`].
    pub length: u64,
}

impl SharedRange {
    pub(in crate::nodecache) fn file(&self) -> FileOf<'_> {
        let Self { root, size, mtime_ns, digest, .. } = *self;
        FileOf { uid: &self.uid, root, path: self.path.as_str(), bytes: size, mtime_ns, digest }
    }

    /// Whether bytes of the source version `tag` may answer this request. An empty tag says nothing.
    pub(in crate::nodecache) fn accepts(&self, tag: Option<&str>) -> bool {
        self.tag.as_deref().zip(tag).is_none_or(|(named, tag)| named.is_empty() || tag.is_empty() || named == tag)
    }
}

/// A node's answer to a [`SharedRange`].
#[derive(Debug, Clone)]
pub struct Served {
    /// The contents of the requested range.
    pub data: Bytes,
    /// The source version that they are from, if that is known.
    pub tag: Option<String>,
}

/// How far a node looks for a range that it lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Search {
    /// It asks the few nodes that are likely to have the range.
    Likely,
    /// The source has lost the file. So it asks more nodes, and also waits for slow ones.
    Thorough,
}

/// Data received from a peer.
#[derive(Debug, Clone)]
pub struct FromPeer {
    /// The name of the node that sent the data.
    pub node: String,
    pub served: Served,
}

/// How far a node has loaded what it is to keep of a placed version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ShareState {
    pub is_complete: bool,
    /// What it has of that.
    pub cached_bytes: u64,
}

/// The other nodes of the cluster.
#[dyn_async]
pub trait Peers: Send + Sync + 'static {
    /// Whether the cluster has any other nodes.
    fn any(&self) -> bool;

    /// The nodes that own a dataset's ranges. `None` unless another node is among them.
    fn pool(&self, uid: &str) -> Option<Pool>;

    /// Whether [`Self::read`] would ask another node for this range.
    fn is_owned_by_another(&self, range: &SharedRange) -> bool;

    /// Reads a range from the node that owns it. Returns `None` if this node is the owner, there is no owner, or the
    /// owner does not answer in time.
    async fn read(&self, range: &SharedRange) -> Option<FromPeer>;

    /// Reads a range from any node that has it cached.
    async fn find(&self, range: &SharedRange, search: Search) -> Option<FromPeer>;

    /// Asks a node about its share of a version, in the pool with this id. `None` if it does not answer, or has not
    /// prepared the version.
    async fn describe_share(&self, node: &str, uid: &str, root: Root, pool: i64) -> Option<ShareState>;

    /// Asks a node which of these ranges are in its share, pinned and on its disk. Empty if it does not answer.
    async fn are_kept(&self, node: &str, uid: &str, root: Root, pool: i64, ranges: &[String]) -> Vec<bool>;

    /// Avoids a node for a while because it sent wrong bytes.
    fn distrust(&self, node: &str);
}

/// The hashes of the parts in `data`, which must start at a part boundary.
pub(in crate::nodecache) fn hashes_of(data: &[u8]) -> impl Iterator<Item = blake3::Hash> + '_ {
    data.chunks(usize::try_from(PART_BYTES).unwrap_or(usize::MAX)).map(blake3::hash)
}
