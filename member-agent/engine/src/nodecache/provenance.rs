//! Where the parts of a partial file came from.

use std::collections::BTreeSet;

/// Where a file's parts came from; kept while its download is suspended.
#[derive(Default)]
pub(super) struct Provenance {
    /// Each part's hash on arrival, if peers may request it.
    pub(super) hashes: Vec<Option<blake3::Hash>>,
    /// The peers that supplied parts.
    pub(super) suppliers: BTreeSet<String>,
    /// A peer sent wrong bytes, so only the source is used from now on.
    pub(super) source_only: bool,
    /// Some parts predate a restart, so their origin is unknown.
    pub(super) earlier: bool,
}

impl Provenance {
    /// The provenance of a file whose parts were fetched before a restart.
    pub(super) fn earlier() -> Self {
        Self { earlier: true, ..Self::default() }
    }
}
