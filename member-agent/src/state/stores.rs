//! The handles to the agent's state that most of its components need.

use std::sync::Arc;

use fluvial_transfer::records::blocks::BlockStore;

use crate::state::blocks::HubLink;
use crate::state::ledger::Ledger;
use crate::state::usage::Meter;

/// Where the agent keeps assignments, manifests and usage. Clones share the same stores.
#[derive(Clone)]
pub struct Stores {
    pub ledger: Ledger,
    pub blocks: BlockStore,
    /// Exchanges manifest blocks with the hub.
    pub link: HubLink,
    pub meter: Arc<Meter>,
}
