//! ⑥ The running loads that pods wait for before they start.

use std::collections::BTreeMap;

use fluvial_base::manifest::hash::Root;
use fluvial_base::manifest::path::RelativePath;
use tokio::sync::watch;

/// The status of running loads, by dataset uid, root and paths. Finished loads are not kept, because their data may be
/// evicted before the next pod starts.
pub(super) type Loads = BTreeMap<(String, Root, Vec<RelativePath>), watch::Receiver<LoadProgress>>;

/// The progress of a pre-start load.
#[derive(Debug, Clone, Default)]
pub(super) struct LoadProgress {
    pub(super) over: bool,
    pub(super) bytes_done: u64,
    pub(super) bytes_total: u64,
}
