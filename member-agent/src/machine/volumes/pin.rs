//! ⑥ The version of a volume that is named `NAME@REF`, or whose pods keep the version with which they started.

use fluvial_base::manifest::hash::Root;
use fluvial_model::protocol::desired::CacheWork;
use serde::{Deserialize, Serialize};

/// A reference to a version, and the root that it stood for when the volume was staged.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Pin {
    /// Empty for the version that was current when a pod started.
    pub reference: String,
    pub root: Root,
    /// The number of such a version, by which the hub is asked to keep it assigned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub number: Option<u64>,
}

impl Pin {
    /// Resolves a reference. `None` if no Placement or job has brought that version to the cluster.
    pub(super) fn new(work: &CacheWork, reference: &str) -> Option<Self> {
        Some(Self { reference: reference.to_owned(), root: work.version(reference)?.root.parse().ok()?, number: None })
    }

    /// The cluster's current version, for a pod that starts now.
    pub(super) fn current(work: &CacheWork) -> Option<Self> {
        Some(Self { reference: String::new(), root: work.root.parse().ok()?, number: work.current_version })
    }

    /// If the reference now stands for another version, as after a tag has moved, returns that version's root hash.
    pub(super) fn moved_to(&self, work: &CacheWork) -> Option<Root> {
        let placed = work.version(&self.reference)?;
        let own = self.root.to_string();
        if placed.root == own || placed.aliases.contains(&own) { None } else { placed.root.parse().ok() }
    }
}
