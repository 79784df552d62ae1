//! Location tables for short-circuit reads, in which a local program opens cached files by itself.
//!
//! All readers of a version share one table, so that a worker process starts without listing the dataset again.

use std::convert::Infallible;
use std::fs::File;
use std::sync::Arc;
use std::time::Duration;

use fluvial_base::manifest::hash::Root;
use fluvial_engine::engine::{Engine, EngineError};
use fluvial_model::routing::reads::DatasetVersion;
use quick_cache::sync::Cache;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// How many datasets have their table kept in memory.
const TABLES: usize = 32;
/// A table is reused for this multiple of the time that it took to build, and for at least [`MIN_LIFETIME`].
const LIFETIME_FACTOR: u32 = 100;
const MIN_LIFETIME: Duration = Duration::from_secs(30);

struct Table {
    root: Root,
    file: Arc<File>,
    expires: Instant,
}

/// The latest table of each dataset, by its uid.
pub(super) struct LocationTables(Cache<String, Arc<Mutex<Option<Table>>>>);

impl LocationTables {
    pub(super) fn new() -> Self {
        Self(Cache::new(TABLES))
    }

    /// Returns a recent table of the version, building one if necessary. Concurrent readers wait for the same table.
    pub(super) async fn get(&self, engine: &dyn Engine, version: &DatasetVersion) -> Result<Arc<File>, EngineError> {
        let uid = &version.dataset.uid;
        let root = version.root;
        let Ok(slot) = self.0.get_or_insert_with(uid, || Ok::<_, Infallible>(Arc::default()));
        let mut slot = slot.lock().await;
        let started = Instant::now();
        if let Some(table) = slot.as_ref().filter(|table| table.root == root && started < table.expires) {
            return Ok(table.file.clone());
        }
        let file = Arc::new(engine.locations(uid, root).await?);
        let expires = started + MIN_LIFETIME.max(started.elapsed() * LIFETIME_FACTOR);
        *slot = Some(Table { root, file: file.clone(), expires });
        Ok(file)
    }
}
