//! The Storages that a background loop of the leader works on.

use fluvial_model::kinds::Storage;
use fluvial_model::store::Revision;
use fluvial_raft::Consistency;

use super::state::ViewsState;

/// The Storages that pass a filter, as of one revision of the store.
pub(super) struct StorageCache {
    filter: fn(&Storage) -> bool,
    revision: Option<Revision>,
    storages: Vec<Storage>,
}

impl StorageCache {
    pub(super) fn new(filter: fn(&Storage) -> bool) -> Self {
        Self { filter, revision: None, storages: Vec::new() }
    }

    /// Lists them again if the store has changed. `None` if this hub does not lead, or the listing fails.
    pub(super) async fn if_leader(&mut self, state: &ViewsState) -> Option<&[Storage]> {
        if !state.objects.store.leadership().borrow().is_self {
            return None;
        }
        let revision = Some(state.objects.store.revision());
        if self.revision != revision {
            let all = state.objects.list::<Storage>(Consistency::Stale).await.ok()?;
            self.storages = all.into_iter().map(|stored| stored.object).filter(self.filter).collect();
            self.revision = revision;
        }
        Some(&self.storages)
    }
}
