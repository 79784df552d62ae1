//! The handles to the agent's state that most of its components need.

use fluvial_transfer::BlockStore;

use crate::blocks::HubLink;
use crate::ledger::Ledger;

/// Where the agent keeps assignments and manifests. Clones share the same stores.
#[derive(Clone)]
pub struct Stores {
    pub ledger: Ledger,
    pub blocks: BlockStore,
    /// Exchanges manifest blocks with the hub.
    pub link: HubLink,
}
