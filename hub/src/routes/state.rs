//! ① The state that the handlers share.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use fluvial_base::manifest::hash::BlockHash;
use fluvial_base::store::{Txn, TxnOutcome};
use fluvial_hub_api::catalog::QueryEngine;
use fluvial_hub_core::audit::AuditBuffer;
use fluvial_hub_core::objects::Objects;
use fluvial_hub_core::status::ApiError;
use fluvial_hub_fleet::blocks::Blocks;
use fluvial_hub_fleet::enrol::issuer::Issuer;
use fluvial_hub_fleet::peers::Peers;
use fluvial_hub_fleet::sessions::{Registry, SessionContext};
use fluvial_hub_fleet::snapshot::save::Saver;
use fluvial_kinds::resource::Resource;
use fluvial_raft::store::Consistency;
use fluvial_runtime::Turns;
use jiff::Timestamp;
use tokio::sync::Semaphore;

use super::allowance::Allowance;
use super::wrong_files::WrongFiles;
use crate::metrics::RequestMetrics;
use crate::own_state::OwnState;

/// The maximum number of concurrent tree reads. Each holds one of the blocking pool's 512 threads, and disks gain
/// nothing from more. One user gets half of them.
pub(crate) const MAX_TREES: usize = 16;
/// How long a tree read waits for a permit.
pub(crate) const TREE_PERMIT_TIMEOUT: Duration = Duration::from_secs(10);

/// State shared by these handlers.
#[derive(Clone)]
pub struct RoutesState {
    pub objects: Objects,
    pub issuer: Issuer,
    pub blocks: Blocks,
    pub registry: Arc<Registry>,
    pub peers: Arc<Peers>,
    /// Where this hub is reached, `host:port`.
    pub advertise: String,
    pub saver: Arc<Saver>,
    pub(crate) metrics: Arc<MetricSources>,
    pub(crate) permits: Turns,
    /// Each request's copy of the state has its own.
    pub(crate) allowance: Arc<Allowance>,
    pub(crate) catalog: Arc<QueryEngine>,
    pub(crate) audit: AuditBuffer,
    /// Allows only one export of the catalog at a time.
    pub(crate) exports: Arc<Semaphore>,
    /// One lock for each namespace, which a command on locations holds while it is planned and stored.
    pub(crate) locations: Arc<super::turns::NamespaceTurns>,
    pub(crate) wrong_files: Arc<WrongFiles>,
    pub(crate) lineage_queues: Arc<super::lineage_queues::LineageQueues>,
}

impl RoutesState {
    pub fn new(
        issuer: Issuer,
        blocks: Blocks,
        sessions: &SessionContext,
        advertise: String,
        saver: Arc<Saver>,
        metrics: Arc<MetricSources>,
        (catalog, audit): (Arc<QueryEngine>, AuditBuffer),
    ) -> Self {
        let objects = issuer.objects.clone();
        let allowance = Arc::new(Allowance::new(metrics.memory.account("")));
        Self {
            objects,
            issuer,
            blocks,
            registry: sessions.registry.clone(),
            peers: sessions.peers.clone(),
            advertise,
            saver,
            metrics,
            catalog,
            audit,
            permits: Turns::with_headroom(MAX_TREES),
            allowance,
            exports: Arc::new(Semaphore::new(1)),
            locations: Arc::default(),
            wrong_files: Arc::default(),
            lineage_queues: Arc::default(),
        }
    }

    /// Like [`Blocks::getter`], but finds no block once the request's time is over. Use it within `tree::reading`,
    /// which reports that.
    pub(crate) fn block_getter(&self) -> impl Fn(&BlockHash) -> Option<Bytes> + use<> {
        let get = self.blocks.getter();
        let allowance = Arc::clone(&self.allowance);
        move |hash: &BlockHash| allowance.check_time().ok().and_then(|()| get(hash))
    }

    /// Applies `change` to a stored object, and retries a few times on a conflict. `change` returns whether it modified
    /// the object. Returns whether a modification was stored.
    pub(crate) async fn update<R: Resource>(
        &self,
        (namespace, name): (&str, &str),
        change: impl Fn(&mut R) -> bool,
    ) -> Result<bool, ApiError> {
        const ATTEMPTS: usize = 4;
        for _ in 0..ATTEMPTS {
            let Some(stored) = self.objects.get::<R>(namespace, name, Consistency::Linearizable).await? else { break };
            let mut object = Box::new(stored.object);
            if !change(&mut object) {
                break;
            }
            let txn = Txn::replace(object.key(), stored.revision, self.objects.encode(&*object)?);
            if let TxnOutcome::Committed { .. } = self.objects.txn(txn).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// What the `/metrics` route reads, besides the state that all routes share.
pub struct MetricSources {
    pub started: Timestamp,
    pub own: OwnState,
    pub requests: RequestMetrics,
    pub memory: fluvial_base::memory::MemoryBudget,
    /// An engine separate from the API's, so that scrapes and users' queries do not wait for each other.
    pub catalog: QueryEngine,
}
