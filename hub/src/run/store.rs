//! The hub's store backend: built-in Raft or an existing etcd (cargo feature `etcd`).
//!
//! The rest of the hub sees only the `Store` trait. This module covers what differs: membership and the location of the
//! catalog file.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use fluvial_base::store::{KeyValue, Revision, Txn, TxnOutcome};
#[cfg(feature = "etcd")]
use fluvial_etcd::store::EtcdStore;
use fluvial_hub_api::catalog::CatalogSource;
use fluvial_hub_fleet::data_dir::{DataDirectory, EtcdOptions, HubRecord};
use fluvial_hub_fleet::error::RunError;
use fluvial_hub_fleet::peers::{Dialler, Hub as HubMember, Membership};
use fluvial_kinds::catalog::PROJECTION;
use fluvial_macros::dyn_async;
use fluvial_raft::Space;
use fluvial_raft::config::{Config, Timings};
use fluvial_raft::consensus::membership::{Member, MembershipError, Role};
use fluvial_raft::health::Failure;
use fluvial_raft::node::RaftStore;
use fluvial_raft::store::{Consistency, Leadership, ListRequest, Listing, Store, StoreError, Watch};
use secrecy::SecretString;
use tokio::sync::watch;

use super::log_limits::LogLimits;

/// A hub's store. Clones refer to the same store.
#[derive(Clone)]
pub enum HubStore {
    Raft(RaftStore),
    #[cfg(feature = "etcd")]
    Etcd(EtcdStore),
}

/// The store settings that a hub is started with.
pub(super) struct StoreOptions {
    /// Overrides the etcd settings in the hub's record.
    pub etcd: Option<EtcdOptions>,
    pub password: Option<SecretString>,
    pub timings: Timings,
    pub log: LogLimits,
}

impl HubStore {
    /// Opens the hub's store: etcd if `record` has etcd settings, and otherwise Raft. Settings in `options` override
    /// the recorded ones, and are an error for a Raft hub.
    pub(super) async fn open(
        data_dir: &DataDirectory,
        record: &HubRecord,
        options: StoreOptions,
        dialler: &Dialler,
    ) -> Result<Self, RunError> {
        let StoreOptions { etcd, password, timings, log } = options;
        match (etcd, &record.etcd) {
            (Some(_), None) => Err(RunError::NotOfEtcd),
            (None, None) => open_raft(data_dir, record, timings, log, dialler).await.map(Self::Raft),
            (given, Some(recorded)) => {
                open_etcd(data_dir, record, given.unwrap_or_else(|| recorded.clone()), password, timings).await
            }
        }
    }

    fn store(&self) -> &dyn Store {
        match self {
            Self::Raft(store) => store,
            #[cfg(feature = "etcd")]
            Self::Etcd(store) => store,
        }
    }

    /// This hub's view of the membership.
    pub fn members(&self) -> Vec<Member> {
        match self {
            Self::Raft(store) => store.members(),
            #[cfg(feature = "etcd")]
            Self::Etcd(store) => store.members(),
        }
    }

    /// Says which running hub has an earlier protocol, and would misread a migrated store. Raft replicates nothing to
    /// such a hub, but etcd serves every hub.
    pub(super) fn outdated_member(&self) -> Option<String> {
        match self {
            Self::Raft(_) => None,
            #[cfg(feature = "etcd")]
            Self::Etcd(store) => store.outdated_member(),
        }
    }

    /// Whether hubs register themselves as members at startup, as with etcd. With Raft, the leader adds them.
    pub(super) fn registers_itself(&self) -> bool {
        !matches!(self, Self::Raft(_))
    }

    /// Completes a membership change that a former leader left unfinished. Returns whether there was one.
    pub async fn settle_members(&self) -> Result<bool, MembershipError> {
        match self {
            Self::Raft(store) => store.settle_members().await,
            // With etcd, each change is a single transaction.
            #[cfg(feature = "etcd")]
            Self::Etcd(_) => Ok(false),
        }
    }

    /// Adds a hub to the Raft group. Does nothing with etcd, where each hub registers itself.
    pub async fn add_member(&self, id: u64, address: &str) -> Result<(), MembershipError> {
        match self {
            Self::Raft(store) => store.add_member(id, address).await,
            #[cfg(feature = "etcd")]
            Self::Etcd(_) => Ok(()),
        }
    }

    /// Removes a member permanently.
    pub async fn remove_member(&self, id: u64) -> Result<(), MembershipError> {
        match self {
            Self::Raft(store) => store.remove_member(id).await,
            #[cfg(feature = "etcd")]
            Self::Etcd(store) => {
                let failed = |error: StoreError| MembershipError::Failed { reason: error.to_string() };
                store.remove_member(id).await.map_err(failed)
            }
        }
    }

    /// Transfers leadership if this hub leads and another can. Returns false if that takes longer than `within`.
    pub async fn hand_over(&self, within: Duration) -> bool {
        match self {
            Self::Raft(store) => store.hand_over(within).await,
            #[cfg(feature = "etcd")]
            Self::Etcd(store) => store.hand_over(within).await,
        }
    }

    /// Subscribes to failures that stop the store.
    pub fn failures(&self) -> watch::Receiver<Option<Failure>> {
        match self {
            Self::Raft(store) => store.failures(),
            #[cfg(feature = "etcd")]
            Self::Etcd(store) => store.failures(),
        }
    }

    /// Allows a hub that has started without a majority to read its own replica. Does nothing with etcd, where the hub
    /// does not hold the state.
    pub fn read_unconfirmed(&self) {
        match self {
            Self::Raft(store) => store.read_unconfirmed(),
            #[cfg(feature = "etcd")]
            Self::Etcd(_) => {}
        }
    }

    /// Whether no disk operation is outstanding.
    pub fn disk_is_idle(&self) -> bool {
        match self {
            Self::Raft(store) => store.disk_is_idle(),
            #[cfg(feature = "etcd")]
            Self::Etcd(store) => store.disk_is_idle(),
        }
    }

    /// Closes the store.
    pub async fn shutdown(&self) {
        match self {
            Self::Raft(store) => store.shutdown().await,
            #[cfg(feature = "etcd")]
            Self::Etcd(store) => store.shutdown().await,
        }
    }
}

/// Opens this hub's Raft store. On the fleet's first hub, a new store is initialized with that hub as its only member.
async fn open_raft(
    data_dir: &DataDirectory,
    record: &HubRecord,
    timings: Timings,
    log: LogLimits,
    dialler: &Dialler,
) -> Result<RaftStore, RunError> {
    let mut config = Config::new(record.node_id, &record.cluster_id, data_dir.store(), &record.advertise, PROJECTION);
    config.timings = timings;
    config.snapshot_after = log.snapshot_after;
    config.keep_log = log.keep;
    config.history = log.history;
    data_dir.check_store()?;
    let store = RaftStore::open(config, Arc::new(dialler.clone())).await.map_err(RunError::Store)?;
    data_dir.record_store()?;
    if record.first && !store.is_initialized().await.map_err(RunError::Store)? {
        let members = [(record.node_id, record.advertise.clone())].into();
        store.initialize(members).await.map_err(RunError::Store)?;
    }
    Ok(store)
}

/// Always fails, because this build lacks the cargo feature `etcd`.
#[cfg(not(feature = "etcd"))]
async fn open_etcd(
    _: &DataDirectory,
    _: &HubRecord,
    _: EtcdOptions,
    _: Option<SecretString>,
    _: Timings,
) -> Result<HubStore, RunError> {
    Err(RunError::NoEtcd)
}

/// Connects to the fleet's etcd. A client certificate needs its key, and a user needs `password` or a password file.
#[cfg(feature = "etcd")]
async fn open_etcd(
    data_dir: &DataDirectory,
    record: &HubRecord,
    options: EtcdOptions,
    password: Option<SecretString>,
    timings: Timings,
) -> Result<HubStore, RunError> {
    let identity = match (options.certificate, options.key) {
        (Some(certificate), Some(key)) => Some((certificate, key)),
        (None, None) => None,
        _ => return Err(RunError::EtcdIdentity),
    };
    let user = match (options.user, password, options.password_file) {
        (None, _, _) => None,
        (Some(user), Some(password), _) => Some((user, password)),
        (Some(user), None, Some(path)) => {
            let text = std::fs::read_to_string(&path).map_err(|source| RunError::EtcdPassword { path, source })?;
            Some((user, text.trim_end_matches(['\r', '\n']).to_owned().into()))
        }
        (Some(user), None, None) => return Err(RunError::NoEtcdPassword { user }),
    };
    let endpoints = options.endpoints;
    let ca = options.ca;
    let prefix = options.prefix;
    let config = fluvial_etcd::store::Config {
        settings: fluvial_etcd::settings::Settings { endpoints, ca, identity, user, prefix },
        id: record.node_id,
        address: record.advertise.clone(),
        fleet: record.cluster_id.clone(),
        first: record.first,
        data_dir: data_dir.replica(),
        projection: PROJECTION,
        request: timings.request,
        disk: timings.disk,
    };
    EtcdStore::open(config).await.map(HubStore::Etcd).map_err(|error| RunError::Etcd(Box::new(error)))
}

#[dyn_async]
impl Store for HubStore {
    async fn get(&self, key: &str, consistency: Consistency) -> Result<Option<KeyValue>, StoreError> {
        self.store().get(key, consistency).await
    }

    async fn list(&self, request: ListRequest) -> Result<Listing, StoreError> {
        self.store().list(request).await
    }

    async fn txn(&self, txn: Txn) -> Result<TxnOutcome, StoreError> {
        self.store().txn(txn).await
    }

    async fn watch(&self, prefix: &str, after: Revision) -> Result<Watch, StoreError> {
        self.store().watch(prefix, after).await
    }

    async fn compact(&self, up_to: Revision) -> Result<(), StoreError> {
        self.store().compact(up_to).await
    }

    fn revision(&self) -> Revision {
        self.store().revision()
    }

    fn leadership(&self) -> watch::Receiver<Leadership> {
        self.store().leadership()
    }

    async fn confirmed_leadership(&self) -> Leadership {
        self.store().confirmed_leadership().await
    }

    fn space(&self) -> Space {
        self.store().space()
    }

    fn has_outdated_peer(&self) -> bool {
        self.store().has_outdated_peer()
    }

    fn failure(&self) -> Option<Failure> {
        self.store().failure()
    }
}

impl CatalogSource for HubStore {
    fn path(&self) -> PathBuf {
        match self {
            Self::Raft(store) => store.catalog_path(),
            #[cfg(feature = "etcd")]
            Self::Etcd(store) => store.catalog_path(),
        }
    }

    fn generation(&self) -> u64 {
        match self {
            Self::Raft(store) => store.catalog_generation(),
            #[cfg(feature = "etcd")]
            Self::Etcd(store) => store.catalog_generation(),
        }
    }

    fn is_held_by_readers(&self) -> bool {
        self.space().is_held_by_readers()
    }
}

impl Membership for HubStore {
    fn hubs(&self) -> Vec<HubMember> {
        let hub = |member: Member| HubMember {
            id: member.id,
            address: member.address,
            voter: member.role == Role::Voter,
            leader: member.leader,
        };
        self.members().into_iter().map(hub).collect()
    }

    fn is_changing(&self) -> bool {
        match self {
            Self::Raft(store) => store.is_changing(),
            #[cfg(feature = "etcd")]
            Self::Etcd(_) => false,
        }
    }
}
