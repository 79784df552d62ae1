//! Where the parts of a partial file came from.

use std::collections::BTreeSet;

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
}
