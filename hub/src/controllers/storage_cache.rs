//! ⑧ Caches the Storages that a controller has selected, so that they are listed only when the store has changed.

use fluvial_base::store::Revision;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_raft::store::Consistency;

use crate::routes::RoutesState;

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

    /// Returns the Storages, after listing them again if the store has changed. Returns `None` if this hub is not the
    /// leader or the listing fails.
    pub(super) async fn if_leader(&mut self, state: &RoutesState) -> Option<&[Storage]> {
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
