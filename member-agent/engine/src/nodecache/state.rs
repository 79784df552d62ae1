//! ⑤ The state that all parts of the cache share, and blocking access to it.

use std::collections::HashMap;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use fluvial_model::kinds::NodeUsage;
use fluvial_transfer::BlockStore;
use fluvial_transfer::listing::OpenMount;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinHandle;

use super::orders::AccessOrders;
use super::partial::Partials;
use super::share::{Peers, Proofs};
use super::store::{self, Store};
use crate::engine::EngineError;

pub(super) struct Shared {
    pub(super) node: NodeUsage,
    pub(super) blocks: BlockStore,
    pub(super) store: Arc<Store>,
    /// Permits for parts in memory, and their total.
    pub(super) ranges: Arc<Semaphore>,
    pub(super) parts: u32,
    pub(super) peers: Option<Arc<dyn Peers>>,
    /// Permits for peer fetches. They are separate so that slow peers cannot block source fetches.
    pub(super) asked: Arc<Semaphore>,
    pub(super) proofs: Proofs,
    /// Permits for readahead buffers of uncached files.
    pub(super) pieces: Arc<Semaphore>,
    pub(super) partials: Partials,
    /// The sources of what was prepared since the start, by uid.
    pub(super) mounts: Mutex<HashMap<String, Arc<Vec<OpenMount>>>>,
    pub(super) stopped: watch::Sender<bool>,
    pub(super) maintenance: MaintenanceTask,
    pub(super) orders: AccessOrders,
    /// Permits for access-pattern prefetch, and their total.
    pub(super) pattern_prefetches: Semaphore,
    pub(super) prefetched: u32,
    /// Cache misses: opens of files whose fetch had not started.
    pub(super) misses: AtomicU64,
    pub(super) hits: AtomicU64,
    /// Bytes fetched from sources and from peers.
    pub(super) source_bytes: AtomicU64,
    pub(super) peer_bytes: AtomicU64,
}

/// The handle of the background maintenance task.
#[derive(Default)]
pub(super) struct MaintenanceTask(pub(super) Mutex<Option<JoinHandle<()>>>);

impl Shared {
    pub(super) fn mounts(&self) -> MutexGuard<'_, HashMap<String, Arc<Vec<OpenMount>>>> {
        self.mounts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether other nodes may ask for what is fetched.
    pub(super) fn is_shared(&self) -> bool {
        self.peers.as_ref().is_some_and(|peers| peers.any())
    }

    /// The sources of a dataset.
    pub(super) fn mounts_of(&self, uid: &str) -> Result<Arc<Vec<OpenMount>>, EngineError> {
        self.mounts().get(uid).cloned().ok_or_else(|| EngineError::NotPrepared { dataset: uid.to_owned() })
    }
}

/// Runs a call on a blocking thread; when the runtime ends it counts as stopped.
pub(super) async fn blocking<T: Send + 'static>(
    op: &'static str,
    call: impl FnOnce() -> Result<T, EngineError> + Send + 'static,
) -> Result<T, EngineError> {
    match tokio::task::spawn_blocking(call).await {
        Ok(result) => result,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        Err(_) => Err(EngineError::Stopped { op }),
    }
}

/// Runs a call on the index.
pub(super) async fn with_index<T: Send + 'static>(
    shared: &Arc<Shared>,
    op: &'static str,
    call: impl FnOnce(&mut store::Inner) -> Result<T, EngineError> + Send + 'static,
) -> Result<T, EngineError> {
    let shared = shared.clone();
    blocking(op, move || call(&mut shared.store.lock())).await
}
