//! ② Keeps this hub's file index in step with the datasets' current versions.
//!
//! The indexer follows the store's history in the background, so it never delays a write. A pass indexes only the
//! newest version of each changed dataset, so no backlog builds up when versions arrive faster than they are indexed.
//!
//! Invariant: an index from an earlier run is used only if it matches the checksum that was written at shutdown.

use std::io::ErrorKind;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::memory::Account;
use fluvial_raft::CatalogReader;
use fluvial_raft::catalog::shutdown_checksum;
use futures::future::BoxFuture;
use rusqlite::Connection;

use super::heads::{self, DatasetName};
use super::index::{FileIndex, datasets_at, is_damage};
use super::index_error::IndexError;
use super::index_space::{IndexSpace, empty_log};
use super::index_writer::{self, IndexWriter};
use super::words;

const INTERVAL: Duration = Duration::from_secs(1);
/// The pause after an error, and between attempts to index versions whose blocks are missing.
const RETRY: Duration = Duration::from_secs(30);
/// After a slow attempt to index versions whose blocks are missing, the pause is this many times the attempt's
/// duration.
const PAUSE_FACTOR: u32 = 20;
/// How long a shutdown waits for the running pass, and then for the checksum.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// Ends the running pass when the task is dropped.
#[derive(Default)]
struct StopOnDrop(Arc<AtomicBool>);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Keeps the index up to date until `shutdown` completes, and then writes its checksum. The work draws on `memory`.
pub fn run_indexer(
    index: Arc<FileIndex>,
    memory: Account,
    mut shutdown: BoxFuture<'static, ()>,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let stop = StopOnDrop::default();
        let mut indexer = Indexer { memory, ..Indexer::new(index) };
        let mut pause = INTERVAL;
        while tokio::time::timeout(pause, &mut shutdown).await.is_err() {
            // Run one pass on a blocking thread, which returns the indexer with its outcome. A shutdown asks the pass
            // to stop, and waits a limited time for it.
            let stop_flag = Arc::clone(&stop.0);
            let mut pass = pin!(fluvial_runtime::spawn_blocking(move || (indexer.pass(&stop_flag), indexer)));
            let pass_result = tokio::select! {
                pass_result = &mut pass => pass_result,
                () = &mut shutdown => {
                    stop.0.store(true, Ordering::Relaxed);
                    let Ok(pass_result) = tokio::time::timeout(STOP_TIMEOUT, pass).await else { return };
                    pass_result
                }
            };
            let Ok((outcome, returned_indexer)) = pass_result else { return };
            indexer = returned_indexer;
            if stop.0.load(Ordering::Relaxed) {
                break;
            }
            pause = if outcome.is_ok() { INTERVAL } else { RETRY };
            if let Err(error) = outcome {
                tracing::warn!(
                    error = &error as &dyn std::error::Error,
                    "cannot update the file index; searches read manifests meanwhile"
                );
            }
        }

        // Write the checksum, so that the next run can reuse the index.
        let closing = fluvial_runtime::spawn_blocking(move || indexer.close());
        if let Ok(Ok(Err(error))) = tokio::time::timeout(STOP_TIMEOUT, closing).await {
            tracing::info!(%error, "the file index was not closed cleanly: it will be rebuilt");
        }
    })
}

pub(super) struct Indexer {
    index: Arc<FileIndex>,
    db: Option<Connection>,
    pub space: IndexSpace,
    memory: Account,
    next_retry: Instant,
}

impl Indexer {
    pub fn new(index: Arc<FileIndex>) -> Self {
        let space = IndexSpace::of(index.path.clone());
        Self { index, db: None, space, memory: Account::default(), next_retry: Instant::now() + RETRY }
    }

    /// Brings the index up to date with the catalog. Rebuilds an index that is damaged, has another format, or
    /// has no room to shrink.
    pub fn pass(&mut self, stopped: &AtomicBool) -> Result<(), IndexError> {
        // Try to update the existing index, unless it is marked as damaged, is missing, or fails its checksum.
        let was_marked_damaged = self.index.is_damaged.swap(false, Ordering::Relaxed);
        if !was_marked_damaged && self.index.path.exists() && self.verify() {
            match self.update(stopped) {
                Err(IndexError::Format(_) | IndexError::NoRoomToShrink) => {}
                Err(IndexError::Database(error)) if is_damage(&error) => {
                    tracing::warn!(%error, "the file index is damaged and will be rebuilt");
                }
                outcome => return outcome,
            }
        }
        // The index is missing or unusable: delete its files and build it again.
        self.db = None;
        self.space = IndexSpace::of(self.index.path.clone());
        *self.index.position.locked() = None;
        for suffix in ["", "-wal"] {
            let mut path = self.index.path.clone().into_os_string();
            path.push(suffix);
            match std::fs::remove_file(path) {
                Err(error) if error.kind() != ErrorKind::NotFound => return Err(error.into()),
                _ => {}
            }
        }
        self.index.is_verified.store(true, Ordering::Release);
        self.update(stopped)
    }

    /// Whether the index file may be used. The first call compares the file with the checksum that was written at the
    /// last shutdown, and records the result in `is_verified`.
    fn verify(&self) -> bool {
        let path = &self.index.path;
        let is_intact =
            self.index.is_verified.load(Ordering::Acquire) || shutdown_checksum::open(path).unwrap_or(false);
        if !is_intact {
            tracing::info!("rebuilding {}, which is normal after a crash or an upgrade", path.display());
        }
        self.index.is_verified.store(is_intact, Ordering::Release);
        is_intact
    }

    /// Writes the checksum of the index file at shutdown. Writes none if this run has not verified the file, the file
    /// is damaged, or a reader prevents the final checkpoint.
    fn close(mut self) -> Result<(), IndexError> {
        if !self.index.is_verified.load(Ordering::Acquire) || self.index.is_damaged.load(Ordering::Relaxed) {
            return Ok(());
        }
        let db = self.db.take().map_or_else(|| index_writer::open(&self.index), Ok)?;
        if empty_log(&db)? {
            shutdown_checksum::write_checksum(&self.index.path)?;
        }
        Ok(())
    }

    /// Applies the catalog's changes, and shrinks the file after deletions. A failure closes the connection.
    fn update(&mut self, stopped: &AtomicBool) -> Result<(), IndexError> {
        let db = self.db.take().map_or_else(|| index_writer::open(&self.index), Ok)?;
        let outcome = self.apply_changes(&db, stopped).and_then(|()| self.space.give_back(&db));
        if outcome.is_ok() {
            self.db = Some(db);
        } else {
            // Free the log of the failed transaction, which may have filled the disk. The first error is the one to
            // report.
            let _ = db.execute_batch("ROLLBACK");
            let _ = empty_log(&db);
        }
        outcome
    }

    /// Indexes the datasets that changed since the last pass, or all datasets if the changes are unknown. At intervals,
    /// it also retries the versions that could not be indexed.
    fn apply_changes(&mut self, db: &Connection, stopped: &AtomicBool) -> Result<(), IndexError> {
        let catalog_path = self.index.source.path();
        let catalog = CatalogReader::open(&catalog_path)?;
        let revision = catalog.revision()?;

        // `None` if the changes are unknown: the index has no position yet, or the history is too short.
        let changed_datasets =
            self.index.revision_in(&catalog_path).map_or(Ok(None), |since| heads::changed(&catalog, since))?;
        let mut writer = IndexWriter::begin(db, &self.index, &mut self.space, &self.memory, stopped)?;
        let started = Instant::now();
        let is_retry = changed_datasets.is_none() || started >= self.next_retry;
        if let Some(mut names) = changed_datasets {
            if is_retry {
                names.extend(datasets_at(db, None)?);
                names.extend(words::unread(db)?);
            }
            refresh(&catalog, &mut writer, &names)?;
        } else {
            refresh_all(&catalog, db, &mut writer)?;
        }
        writer.commit()?;
        if is_retry {
            self.next_retry = Instant::now() + (started.elapsed() * PAUSE_FACTOR).clamp(RETRY, RETRY * PAUSE_FACTOR);
        }
        *self.index.position.locked() = Some((catalog_path, revision));
        Ok(())
    }
}

/// Updates the current version and the searchable texts of these datasets in the index.
fn refresh(catalog: &CatalogReader, writer: &mut IndexWriter<'_>, names: &[DatasetName]) -> Result<(), IndexError> {
    for name in names {
        writer.set_head(name, heads::get(catalog, name)?.and_then(|head| head.root).as_deref())?;
        writer.set_texts(name, heads::dataset(catalog, name)?.as_ref())?;
    }
    Ok(())
}

/// Compares every dataset with the index. Needed at startup, and when the store's history does not reach back to the
/// index's position.
fn refresh_all(catalog: &CatalogReader, db: &Connection, writer: &mut IndexWriter<'_>) -> Result<(), IndexError> {
    let mut page = heads::after(catalog, &DatasetName::default())?;
    while let Some(last_head) = page.last() {
        for head in &page {
            writer.set_head(&head.name, head.root.as_deref())?;
            writer.set_texts(&head.name, heads::dataset(catalog, &head.name)?.as_ref())?;
        }
        page = heads::after(catalog, &last_head.name)?;
    }

    // Remove the datasets that are in the index but no longer in the catalog.
    let mut deleted_datasets = Vec::new();
    for name in db
        .prepare("SELECT namespace, dataset FROM documents UNION SELECT namespace, dataset FROM heads")?
        .query_map([], |row| DatasetName::try_from(row))?
    {
        let name = name?;
        if heads::get(catalog, &name)?.is_none() {
            deleted_datasets.push(name);
        }
    }
    refresh(catalog, writer, &deleted_datasets)?;
    let is_deleted = false;
    writer.remove_unused(is_deleted)
}
