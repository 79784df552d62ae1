//! ⑤ The state that all parts of the cache share, and blocking access to it.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use fluvial_base::cache::NodeUsage;
use fluvial_base::helpers::poison::Locked as _;
use fluvial_transfer::records::blocks::BlockStore;
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinHandle;

use super::blocking::blocking;
use super::fetching::context::FetchContext;
use super::fetching::origin::DatasetVersion;
use super::fetching::partial::Partials;
use super::fetching::permits::BytePermits;
use super::policy::readers::{AllReaders, Readers};
use super::storing::checksums::Checksums;
use super::storing::store::{self, Store};
use crate::engine::{EngineError, Filling};

pub(super) struct Shared {
    pub(super) node: NodeUsage,
    pub(super) blocks: BlockStore,
    pub(super) store: Arc<Store>,
    pub(super) fetch: Arc<FetchContext>,
    /// Permits for readahead buffers of uncached files.
    pub(super) pieces: Arc<Semaphore>,
    pub(super) partials: Arc<Partials>,
    pub(super) stopped: watch::Sender<bool>,
    pub(super) maintenance: MaintenanceTask,
    pub(super) readers: Mutex<AllReaders>,
    /// The handles that stand for clients which stream in ranged requests, by object.
    pub(super) streams: Mutex<HashMap<String, Weak<dyn Filling>>>,
    /// Limits the whole files that are prefetched at a time, by their weight in a load.
    pub(super) prefetched_files: BytePermits,
    /// Limits the tasks that prefetch ranges of files.
    pub(super) plans: Arc<Semaphore>,
    /// Limits the files that readers have named and that wait to be prefetched.
    pub(super) named_files: Arc<Semaphore>,
    /// Held while the fetches of one list of named files are started, so that lists keep their order.
    pub(super) named_turn: tokio::sync::Mutex<()>,
    /// The checksums of the files that were read last, by object.
    pub(super) checksums: Cache<String, Arc<Checksums>, ByBlocks>,
    pub(super) check_interval: Duration,
    pub(super) started: Instant,
    /// The uids of the datasets of which a Placement or a load has not fitted this node.
    pub(super) oversized: Mutex<HashSet<String>>,
}

/// Weighs checksums by their approximate size in bytes.
#[derive(Clone)]
pub(super) struct ByBlocks;

impl Weighter<String, Arc<Checksums>> for ByBlocks {
    fn weight(&self, _: &String, checksums: &Arc<Checksums>) -> u64 {
        // Four bytes for each block's checksum, plus an estimate for the entry itself.
        256 + 4 * checksums.blocks.len() as u64
    }
}

/// The handle of the background maintenance task.
#[derive(Default)]
pub(super) struct MaintenanceTask(pub(super) Mutex<Option<JoinHandle<()>>>);

/// Calls `call` with what the policy knows about the readers of a version.
pub(super) fn with_readers<T>(shared: &Shared, of: &DatasetVersion, call: impl FnOnce(&mut Readers) -> T) -> T {
    call(shared.readers.locked().of(&of.uid, of.root, store::now()))
}

/// Runs `call` on a blocking thread with the store's lock held, which gives it access to the index.
pub(super) async fn with_index<T: Send + 'static>(
    shared: &Arc<Shared>,
    op: &'static str,
    call: impl FnOnce(&mut store::Inner) -> Result<T, EngineError> + Send + 'static,
) -> Result<T, EngineError> {
    let shared = shared.clone();
    blocking(op, move || call(&mut shared.store.lock())).await
}
