//! ② Keeps this hub's file index in step with the datasets' current versions.
//!
//! The indexer follows the store's history in the background, so it never delays a write. A pass indexes only the
//! newest version of each changed dataset, so no backlog builds up when versions arrive faster than they are indexed.

use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use fluvial_raft::CatalogReader;
use futures::future::BoxFuture;
use rusqlite::Connection;

use super::heads::{self, DatasetName};
use super::index::{FileIndex, datasets_at, is_damage};
use super::index_writer::{self, IndexError, IndexWriter};
use crate::catalog::query::lock;

const INTERVAL: Duration = Duration::from_secs(1);
/// The pause after an error, and between attempts to index versions whose blocks are missing.
const RETRY: Duration = Duration::from_secs(30);
/// After a slow attempt to index versions whose blocks are missing, the pause is this many times the attempt's
/// duration.
const PAUSE_FACTOR: u32 = 20;

/// Ends the running pass when the task is dropped.
#[derive(Default)]
struct StopOnDrop(Arc<AtomicBool>);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Keeps the index up to date until the returned future is dropped.
pub fn run_indexer(index: Arc<FileIndex>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let (stop, mut indexer) = (StopOnDrop::default(), Indexer::new(index));
        loop {
            tokio::time::sleep(INTERVAL).await;
            let stopped = Arc::clone(&stop.0);
            let pass = fluvial_runtime::spawn_blocking(move || (indexer.pass(&stopped), indexer));
            let Ok((outcome, returned)) = pass.await else { return };
            indexer = returned;
            if let Err(error) = outcome {
                tracing::warn!(
                    error = &error as &dyn std::error::Error,
                    "cannot update the file index; searches read manifests meanwhile"
                );
                tokio::time::sleep(RETRY).await;
            }
        }
    })
}

pub(super) struct Indexer {
    index: Arc<FileIndex>,
    db: Option<Connection>,
    next_retry: Instant,
}

impl Indexer {
    pub fn new(index: Arc<FileIndex>) -> Self {
        Self { index, db: None, next_retry: Instant::now() + RETRY }
    }

    /// Brings the index up to date with the catalog. Rebuilds an index that is damaged or has another format.
    pub fn pass(&mut self, stopped: &AtomicBool) -> Result<(), IndexError> {
        if !self.index.is_damaged.swap(false, Ordering::Relaxed) && self.index.path.exists() {
            match self.update(stopped) {
                Err(IndexError::Format(_)) => {}
                Err(IndexError::Database(error)) if is_damage(&error) => {
                    tracing::warn!(%error, "the file index is damaged and will be rebuilt");
                }
                outcome => return outcome,
            }
        }
        self.db = None;
        *lock(&self.index.position) = None;
        for suffix in ["", "-wal"] {
            let mut path = self.index.path.clone().into_os_string();
            path.push(suffix);
            match std::fs::remove_file(path) {
                Err(error) if error.kind() != ErrorKind::NotFound => return Err(error.into()),
                _ => {}
            }
        }
        self.update(stopped)
    }

    fn update(&mut self, stopped: &AtomicBool) -> Result<(), IndexError> {
        let db = self.db.take().map_or_else(|| index_writer::open(&self.index), Ok)?;
        let path = self.index.source.path();
        let catalog = CatalogReader::open(&path)?;
        let revision = catalog.revision()?;
        let changed = self.index.revision_in(&path).map_or(Ok(None), |since| heads::changed(&catalog, since))?;
        let mut writer = IndexWriter::begin(&db, &self.index, stopped)?;
        let started = Instant::now();
        let is_retry = changed.is_none() || started >= self.next_retry;
        if let Some(mut names) = changed {
            if is_retry {
                names.extend(datasets_at(&db, None)?);
            }
            refresh(&catalog, &mut writer, &names)?;
        } else {
            refresh_all(&catalog, &db, &mut writer)?;
        }
        writer.commit()?;
        if is_retry {
            self.next_retry = Instant::now() + (started.elapsed() * PAUSE_FACTOR).clamp(RETRY, RETRY * PAUSE_FACTOR);
        }
        *lock(&self.index.position) = Some((path, revision));
        self.db = Some(db);
        Ok(())
    }
}

fn refresh(catalog: &CatalogReader, writer: &mut IndexWriter<'_>, names: &[DatasetName]) -> Result<(), IndexError> {
    for name in names {
        writer.set_head(name, heads::get(catalog, name)?.and_then(|head| head.root).as_deref())?;
    }
    Ok(())
}

/// Compares every dataset with the index. Needed at startup, and when the store's history does not reach back to the
/// index's position.
fn refresh_all(catalog: &CatalogReader, db: &Connection, writer: &mut IndexWriter<'_>) -> Result<(), IndexError> {
    let mut page = heads::after(catalog, &DatasetName::default())?;
    while let Some(last) = page.last() {
        page.iter().try_for_each(|head| writer.set_head(&head.name, head.root.as_deref()))?;
        page = heads::after(catalog, &last.name)?;
    }
    let mut deleted = Vec::new();
    for name in db.prepare("SELECT namespace, dataset FROM heads")?.query_map([], |row| DatasetName::try_from(row))? {
        let name = name?;
        if heads::get(catalog, &name)?.is_none() {
            deleted.push(name);
        }
    }
    refresh(catalog, writer, &deleted)?;
    writer.remove_unused()
}
