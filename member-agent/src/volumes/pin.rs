//! ⑥ The version of a volume that is named `NAME@REF`.

use fluvial_model::desired::CacheWork;
use fluvial_model::manifest::Root;
use serde::{Deserialize, Serialize};

/// A reference, and what it named when the volume was staged.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Pin {
    pub reference: String,
    pub root: Root,
}

impl Pin {
    /// `None` if no Placement or job has brought the version to the cluster.
    pub(super) fn new(work: &CacheWork, reference: &str) -> Option<Self> {
        Some(Self { reference: reference.to_owned(), root: work.version(reference)?.root.parse().ok()? })
    }
}
