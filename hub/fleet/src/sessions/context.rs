//! ④⑦ The state that all sessions of a hub share.

use std::sync::Arc;

use fluvial_certs::revocation::DenyList;
use fluvial_hub_core::liveness::Liveness;
use fluvial_hub_core::objects::Objects;
use fluvial_kinds::kinds::fleet::cluster::HubRelay;
use fluvial_proto::v1;
use tokio::sync::watch;
use tonic::Status;

use super::rates::Rates;
use super::secrets::SecretChanges;
use crate::blocks::Blocks;
use crate::enrol::issuer::Issuer;
use crate::peers::Peers;
use crate::session_registry::Registry;

/// A message to an agent, boxed because a channel preallocates 32 slots.
pub(super) type Outgoing = Box<Result<v1::HubMessage, Status>>;

/// What all sessions of a hub share.
#[derive(Clone)]
pub struct SessionContext {
    pub objects: Objects,
    pub liveness: Arc<Liveness>,
    pub registry: Arc<Registry>,
    pub secrets: SecretChanges,
    pub rates: Rates,
    pub blocks: Blocks,
    pub peers: Arc<Peers>,
    pub issuer: Issuer,
    /// What this hub offers to agents that cannot reach each other; `None` if it relays nothing.
    pub relay: Option<HubRelay>,
    /// The certificate deny list, also sent to agents.
    pub denied: Arc<DenyList>,
    /// Changes whenever `denied` does.
    pub denied_changed: watch::Receiver<u64>,
    /// Whether this hub was restored and has not caught up: see [`crate::recovery`].
    pub recovering: watch::Receiver<bool>,
}
