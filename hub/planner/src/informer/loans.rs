//! Keeps the planner's view of lent cloud identities current, and replans what a change may affect.

use std::sync::Arc;

use fluvial_model::tenancy::lending;

use super::InformerCache;

impl InformerCache {
    /// Recomputes the locations for which each cluster's cloud identity may be used, and replans if they have changed.
    ///
    /// Call it after a change of an IdentityGrant, a Storage, a repository or a cluster's annotation.
    pub(super) fn refresh_loans(&mut self) {
        let repositories = self.repositories.values().map(|at| &at.value);
        let loans = lending::loans(self.grants.values(), self.storages.values(), repositories, self.clusters.values());
        if loans != *self.loans {
            self.loans = Arc::new(loans);
            self.clusters.values_mut().for_each(|cluster| lending::attach(&self.loans, cluster));
            self.enqueue_for_storage();
        }
    }
}
