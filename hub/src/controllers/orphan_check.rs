//! ⑧ Notices that somebody has removed the files of an orphaned copy, and deletes the copy's record.
//!
//! Invariant: a record is deleted only if an agent has read the Storage and found no file at the copy's path.

use std::collections::HashMap;

use fluvial_base::copies::storage_check::CheckedCopy;
use fluvial_base::store::{KeyValue, Txn};
use fluvial_hub_core::status::ApiError;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::status::orphan::{Orphan, prefix_of};
use fluvial_model::routing::availability::{HealthChecker, choose_checker};
use fluvial_raft::store::{Consistency, ListRequest};
use futures::future::BoxFuture;
use tokio::time::Instant;

use super::health_check::{MAX_FILES, pace};
use super::storage_loop::StorageController;
use crate::routes::RoutesState;
use crate::routes::health::{look_for, path_in, relevant_clusters};

/// What the leader remembers between the checks of one Storage's orphans.
pub(super) struct OrphanCheck {
    last: Instant,
    /// The key of the last record that was checked, if more follow.
    cursor: Option<String>,
    /// A file that an earlier check found in each copy, by the copy's path. The agent tries that file first.
    files: HashMap<String, String>,
}

impl StorageController for OrphanCheck {
    /// The Storage's uid.
    type Key = String;

    const CONCURRENCY: usize = 8;

    /// Selects the reachable Storages that hold copies of deleted datasets.
    fn selects(storage: &Storage) -> bool {
        storage.status.as_ref().is_some_and(|status| status.orphaned_bytes > 0 && status.outage.is_none())
    }

    fn key(storage: &Storage) -> Self::Key {
        storage.metadata.uid.clone()
    }

    fn new(_storage: &Storage, now: Instant) -> Self {
        Self { last: now, cursor: None, files: HashMap::new() }
    }

    fn due_time(&mut self, storage: &Storage, _now: Instant) -> Instant {
        self.last + pace(storage).pause
    }

    fn check<'a>(&'a mut self, state: &'a RoutesState, storage: &'a Storage) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            if let Err(error) = Box::pin(self.check_next(state, storage)).await {
                tracing::debug!(storage = storage.metadata.name, %error, "cannot check a Storage's orphaned copies");
            }
            self.last = Instant::now();
        })
    }
}

impl OrphanCheck {
    /// Checks the next batch of orphaned copies, whose datasets were deleted. An agent looks for a file in each copy,
    /// and the record of a copy without files is deleted.
    async fn check_next(&mut self, state: &RoutesState, storage: &Storage) -> Result<(), ApiError> {
        let clusters = relevant_clusters(state, storage).await?;
        let HealthChecker::Agent(cluster) = choose_checker(storage, &clusters) else { return Ok(()) };
        let request = ListRequest {
            prefix: prefix_of(&storage.metadata.name),
            after: self.cursor.take(),
            limit: Some(pace(storage).copies),
            consistency: Consistency::Stale,
            ..ListRequest::default()
        };
        let page = state.objects.store.list(request).await?;
        self.cursor = if page.more { page.items.last().map(|kv| kv.key.clone()) } else { None };
        let with_copy = |record: KeyValue| {
            let path = path_in(storage, &Orphan::from_bytes(&record.value)?.uri)?;
            Some((record, CheckedCopy { file: self.files.get(&path).cloned(), path, totals: None }))
        };
        let (records, copies): (Vec<_>, Vec<_>) = page.items.into_iter().filter_map(with_copy).unzip();
        let answer = look_for(state, cluster, storage, &copies).await?;
        let checked_copies = answer.map_err(|error| ApiError::NotNow { message: error.to_string() })?;
        if self.files.len() > MAX_FILES {
            self.files.clear();
        }
        for (record, CheckedCopy { path, file, .. }) in records.into_iter().zip(checked_copies) {
            if let Some(file) = file {
                self.files.insert(path, file);
            } else {
                state.objects.store.txn(Txn::delete(record.key, record.mod_revision)).await?;
            }
        }
        Ok(())
    }
}
