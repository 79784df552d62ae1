//! Keeps the planner's view of AccessGrants current, and replans everything when the grants change.

use std::sync::Arc;

use fluvial_kinds::meta::ObjectMeta;
use fluvial_model::tenancy::residency::Boundary;

use super::InformerCache;

impl InformerCache {
    /// Applies a write, or a deletion if `value` is `None`, to the cached AccessGrants, and notes whether everything
    /// must be planned again. Call it for every key; it ignores unrelated ones.
    pub(super) fn update_grants(&mut self, key: &str, value: Option<&[u8]>) {
        let grants = Arc::make_mut(&mut self.registry.grants);
        let was_open = grants.is_open();
        let namespace_count = grants.namespaces.len();
        let has_changed = grants.apply(key, value);
        // No plan is affected while the AccessGrant `open` allows everything.
        let stays_open = was_open && grants.is_open();
        // Creating or deleting a namespace affects no plan either, because the namespace is empty then.
        let has_same_namespaces = grants.namespaces.len() == namespace_count;
        if has_changed && !stays_open && has_same_namespaces {
            self.have_grants_changed = true;
        }
    }

    /// Enqueues everything if a grant, or a label that a grant may select by, has changed since the last round.
    pub(crate) fn enqueue_for_grants(&mut self) {
        if self.have_grants_changed {
            self.enqueue_all();
        }
    }

    /// Returns the limits that the AccessGrants set on the clusters, folders and Storages that `object` may use.
    pub(crate) fn boundary<'a>(&'a self, object: &'a ObjectMeta) -> Boundary<'a> {
        Boundary::of(&self.registry.grants, &self.clusters, object)
    }
}
