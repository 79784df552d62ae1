//! Where the parts of a partial file came from.

use std::collections::BTreeSet;
use std::fs::File;
use std::ops::Range;
use std::sync::Arc;

/// Consecutive parts of a partial file, with what is needed to serve them to a peer.
pub(in crate::nodecache) struct PresentParts {
    pub(in crate::nodecache) file: Arc<File>,
    /// The hash that each part had when it arrived.
    pub(in crate::nodecache) hashes: Vec<blake3::Hash>,
    /// Their source version, if the file has no digest.
    pub(in crate::nodecache) tag: Option<String>,
}

/// Where a file's parts came from; kept while its download is suspended.
#[derive(Default)]
pub(in crate::nodecache) struct Provenance {
    /// Each part's hash on arrival, if peers may request it.
    pub(in crate::nodecache) hashes: Vec<Option<blake3::Hash>>,
    /// The parts that have been checked against the file's digest since they were written.
    pub(in crate::nodecache) checked: BTreeSet<usize>,
    /// The peers that supplied parts.
    pub(in crate::nodecache) suppliers: BTreeSet<String>,
    /// Whether peers are no longer asked, because a download had the wrong digest.
    pub(in crate::nodecache) source_only: bool,
    /// Whether some parts predate a restart, so that their origin is unknown.
    pub(in crate::nodecache) earlier: bool,
    /// Whether this run has found the download's source version to match the manifest, and no read has said otherwise.
    pub(in crate::nodecache) is_tag_confirmed: bool,
}

impl Provenance {
    /// The provenance of a file whose parts were fetched before a restart.
    pub(in crate::nodecache) fn earlier() -> Self {
        Self { earlier: true, ..Self::default() }
    }

    /// The hashes of these parts, if all are known.
    pub(in crate::nodecache) fn hashes_of(&self, parts: Range<usize>) -> Option<Vec<blake3::Hash>> {
        self.hashes.get(parts)?.iter().copied().collect()
    }
}
