//! What all controllers of the planner share.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use fluvial_hub_core::clock::SharedClock;
use fluvial_hub_core::liveness::Liveness;
use fluvial_hub_core::objects::Objects;
use fluvial_hub_core::openlineage::LineageServer;
use fluvial_raft::store::{Consistency, StoreError};

/// The planner's dependencies.
#[derive(Clone)]
pub struct PlannerContext {
    pub objects: Objects,
    pub clock: SharedClock,
    pub liveness: Arc<Liveness>,
    pub lineage_server: Option<LineageServer>,
    /// Set when a write may have been lost, so that the next tick queues every object.
    pub needs_resync: Arc<AtomicBool>,
}

impl PlannerContext {
    /// Checks with a linearizable read that this hub still reaches a quorum, and so is not a cut-off former leader.
    /// Call it before a step that cannot be undone.
    pub(super) async fn still_leading(&self) -> Result<(), StoreError> {
        self.objects.store.get("/system/epoch", Consistency::Linearizable).await.map(|_| ())
    }
}
