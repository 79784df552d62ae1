//! Keeps the planner's view of AccessGrants current, and replans everything when the grants change.

use std::sync::Arc;

use fluvial_model::meta::ObjectMeta;
use fluvial_model::tenancy::residency::Boundary;

use super::InformerCache;

impl InformerCache {
    /// Applies a write or a deletion to the grants. Call it for every key.
    pub(super) fn update_grants(&mut self, key: &str, value: Option<&[u8]>) {
        let grants = Arc::make_mut(&mut self.registry.grants);
        let was_open = grants.is_open();
        let namespace_count = grants.namespaces.len();
        // Replanning is not needed while `open` allows everything, nor when a namespace is created or deleted, since it
        // is empty then.
        if grants.apply(key, value) && !(was_open && grants.is_open()) && grants.namespaces.len() == namespace_count {
            self.have_grants_changed = true;
        }
    }

    /// Enqueues everything if a grant, or a label that a grant may select by, has changed since the last round.
    pub(crate) fn enqueue_for_grants(&mut self) {
        if self.have_grants_changed {
            self.enqueue_all();
        }
    }

    /// The limits that the AccessGrants set on the places and clusters that `object` may use.
    pub(crate) fn boundary<'a>(&'a self, object: &'a ObjectMeta) -> Boundary<'a> {
        Boundary::of(&self.registry.grants, &self.clusters, object)
    }
}
