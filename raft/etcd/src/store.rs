//! ② The etcd-backed store: opens its components, runs its tasks and implements [`Store`].

use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use etcd_client::{GetOptions, TxnResponse};
use fluvial_base::compatibility::{PROTOCOL, mismatch};
use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::store::{KeyValue, Revision, Txn, TxnOutcome};
use fluvial_base::table::Projection;
use fluvial_macros::dyn_async;
use fluvial_raft::Space;
use fluvial_raft::consensus::membership::{Member, Role};
use fluvial_raft::health::Failure;
use fluvial_raft::replica::{Replica, ReplicaError};
use fluvial_raft::store::{
    Consistency, Leadership, ListRequest, Listing, Store, StoreError, Watch, check_key, check_txn,
};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::context::Inner;
use crate::link::Link;
use crate::meta::{self, Meta, number};
use crate::settings::{Settings, SettingsError};
use crate::wire::{Keys, Write, absent, delete, first_failed, header, key_value, put, revision, unchanged};
use crate::{follow, presence, read};

/// The number of changes that a hub keeps in its catalog's history. It matches the default of the Raft store.
const HISTORY: usize = 100_000;

/// The store's startup configuration.
#[derive(Debug, Clone)]
pub struct Config {
    pub settings: Settings,
    /// This hub's id, never reused.
    pub id: u64,
    /// The address at which other hubs reach this hub, as `HOST:PORT`.
    pub address: String,
    /// The fleet's id: a prefix that holds another fleet is refused.
    pub fleet: String,
    /// Whether this hub creates the fleet, and may claim an unused prefix.
    pub first: bool,
    /// The directory of the catalog. It is created if it is missing.
    pub data_dir: PathBuf,
    /// The SQL tables to keep up to date.
    pub projection: Projection,
    /// How long a call waits for etcd before it gives up.
    pub request: Duration,
    /// The time limit for one disk write of the catalog.
    pub disk: Duration,
}

/// The store cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error("invalid etcd settings")]
    Settings(#[from] SettingsError),
    #[error("the catalog cannot be opened")]
    Replica(#[from] ReplicaError),
    #[error("etcd cannot be used")]
    Store(#[from] StoreError),
    #[error("etcd holds fleet {found} at {prefix:?}, not {own}: use another prefix")]
    Foreign { prefix: String, own: String, found: String },
    #[error(
        "etcd holds no fleet at {prefix:?}: check the etcd endpoints and prefix; only the first hub creates a fleet"
    )]
    Missing { prefix: String },
}

/// The etcd-backed store; clones share it. Call [`EtcdStore::shutdown`] before dropping the last clone.
#[derive(Clone)]
pub struct EtcdStore {
    inner: Arc<Inner>,
    cancel: CancellationToken,
    tasks: Arc<Mutex<JoinSet<()>>>,
    presence: Arc<Mutex<Option<tokio::task::JoinHandle<()>>>>,
}

impl EtcdStore {
    /// Opens the catalog, connects to etcd, checks who owns the prefix and starts syncing.
    ///
    /// # Errors
    /// If the settings are invalid, the catalog is in use or corrupt, or etcd is unreachable, refuses access or holds
    /// another fleet under the prefix.
    pub async fn open(config: Config) -> Result<Self, OpenError> {
        let link = Link::new(config.settings.clone(), config.id)?;
        let dir = config.data_dir.clone();
        let projection = config.projection;
        let replica = tokio::task::spawn_blocking(move || Replica::open(&dir, projection, HISTORY)).await;
        let replica = replica.map_err(StoreError::storage)??;
        let (reads, queue) = read::queue();
        let inner = Arc::new(Inner {
            link,
            keys: Keys::new(&config.settings.prefix),
            replica,
            id: config.id,
            address: config.address,
            fleet: config.fleet,
            meta: watch::Sender::new(Meta::default()),
            leadership: watch::Sender::new(Leadership::default()),
            caught_up: watch::Sender::new(false),
            asked: watch::Sender::new(()),
            yields_until: watch::Sender::new(None),
            reads,
            request: config.request,
        });

        // Check the prefix's owner, and only then start the background tasks.
        claim(&inner, config.first).await?;
        let cancel = CancellationToken::new();
        let mut tasks = JoinSet::new();
        tasks.spawn(follow::run(Arc::clone(&inner)));
        let replica = inner.replica.clone();
        tasks.spawn(async move { replica.watch_stalls(config.disk).await });
        let replica = inner.replica.clone();
        tasks.spawn(async move { replica.bound_files().await });
        tasks.spawn(read::run(Arc::clone(&inner), queue));
        let presence = tokio::spawn(presence::run(Arc::clone(&inner), cancel.clone()));
        Ok(Self { inner, cancel, tasks: Arc::new(Mutex::new(tasks)), presence: Arc::new(Mutex::new(Some(presence))) })
    }

    /// The live hubs that this hub knows of. All are listed as voters, although etcd does the voting.
    pub fn members(&self) -> Vec<Member> {
        let meta = self.inner.meta.borrow();
        let leader = meta.leader.map(|leader| leader.id);
        let member = |hub: &meta::HubEntry| Member {
            id: hub.id,
            address: hub.address.clone(),
            role: Role::Voter,
            leader: leader == Some(hub.id),
        };
        meta.hubs.values().map(member).collect()
    }

    /// If a live hub has an earlier protocol than this one, says which to upgrade.
    pub fn outdated_member(&self) -> Option<String> {
        let meta = self.inner.meta.borrow();
        let hub = meta.hubs.values().find(|hub| hub.protocol < PROTOCOL)?;
        mismatch("this hub", format!("hub {}", hub.id), hub.protocol)
    }

    /// Removes a hub permanently: it loses any leadership and cannot register again.
    pub async fn remove_member(&self, id: u64) -> Result<(), StoreError> {
        let keys = &self.inner.keys;
        let leader = self.inner.meta.borrow().leader;
        // Mark the hub as removed and delete its entry. If it is the leader, also delete the leader key.
        let success = vec![put(keys.removed(id), "", 0), delete(keys.hub(id))];
        let request = Write::new(Vec::new(), success);
        self.inner.write(request, self.inner.deadline()).await?;
        let Some(leader) = leader.filter(|leader| leader.id == id) else { return Ok(()) };
        let request =
            Write::new(vec![unchanged(keys.meta("leader"), leader.created)], vec![delete(keys.meta("leader"))]);
        self.inner.write(request, self.inner.deadline()).await.map(|_| ())
    }

    /// Waits until this hub's catalog has everything that was acknowledged before the call.
    ///
    /// # Errors
    /// If etcd does not answer, or the catalog does not get there in time.
    pub async fn barrier(&self) -> Result<(), StoreError> {
        read::barrier(&self.inner).await
    }

    /// The catalog's file, for read-only connections. It changes with [`Self::catalog_generation`].
    pub fn catalog_path(&self) -> PathBuf {
        self.inner.replica.path()
    }

    /// A number that increases when the catalog file is replaced. Existing connections must then be reopened.
    pub fn catalog_generation(&self) -> u64 {
        self.inner.replica.generation()
    }

    /// Subscribes to the failure state.
    pub fn failures(&self) -> watch::Receiver<Option<Failure>> {
        self.inner.replica.failures()
    }

    /// Whether no disk write is in progress.
    pub fn disk_is_idle(&self) -> bool {
        self.inner.replica.disk_is_idle()
    }

    /// Transfers leadership to another hub, if there is one. Returns whether it finished in time or was unnecessary.
    pub async fn hand_over(&self, time_limit: Duration) -> bool {
        let inner = &self.inner;
        let is_only_hub = inner.meta.borrow().hubs.keys().all(|id| *id == inner.id);
        let Some(own_leadership) = inner.meta.borrow().leader.filter(|leader| leader.id == inner.id && !is_only_hub)
        else {
            return true;
        };
        // The other hubs campaign when the leader key disappears. This hub does not campaign until the time is up.
        let deadline = Instant::now() + time_limit;
        inner.yields_until.send_replace(Some(deadline));
        let key = inner.keys.meta("leader");
        let request = Write::new(vec![unchanged(key.clone(), own_leadership.created)], vec![delete(key)]);
        let mut meta = inner.meta.subscribe();
        let other_leader = meta.wait_for(|meta| meta.leader.is_some_and(|leader| leader.id != inner.id));
        let has_successor = match inner.write(request, deadline).await {
            Ok(_) => matches!(tokio::time::timeout_at(deadline, other_leader).await, Ok(Ok(_))),
            Err(_) => false,
        };
        inner.yields_until.send_replace(None);
        has_successor
    }

    /// Revokes the lease and stops.
    pub async fn shutdown(&self) {
        self.cancel.cancel();
        let presence = self.presence.locked().take();
        if let Some(presence) = presence
            && let Err(error) = presence.await
        {
            tracing::error!(%error, "the lease task failed");
        }
        let mut tasks = std::mem::take(&mut *self.tasks.locked());
        tasks.shutdown().await;
        self.inner.replica.close();
    }

    /// Waits for the initial catch-up with etcd, so that stale reads never go backwards across a restart.
    async fn caught_up(&self) -> Result<(), StoreError> {
        let mut caught_up = self.inner.caught_up.subscribe();
        if *caught_up.borrow() {
            return Ok(());
        }
        match tokio::time::timeout(self.inner.request, caught_up.wait_for(|caught_up| *caught_up)).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err(StoreError::unavailable("this hub has not caught up with etcd since startup")),
        }
    }
}

/// Checks that the key prefix belongs to this fleet. If the prefix is unused and this is the fleet's first hub,
/// claims it for the fleet.
async fn claim(inner: &Inner, is_first_hub: bool) -> Result<(), OpenError> {
    let key = inner.keys.meta("fleet");
    let prefix = inner.keys.prefix().to_owned();
    loop {
        let response = inner.range(&key, &GetOptions::new()).await?;
        match response.kvs().first() {
            Some(kv) if kv.value() == inner.fleet.as_bytes() => return Ok(()),
            Some(kv) => {
                let other_fleet = String::from_utf8_lossy(kv.value()).into_owned();
                return Err(OpenError::Foreign { prefix, own: inner.fleet.clone(), found: other_fleet });
            }
            None if !is_first_hub => return Err(OpenError::Missing { prefix }),
            None => {}
        }
        let request = Write::new(vec![absent(key.clone())], vec![put(key.clone(), inner.fleet.clone(), 0)]);
        match inner.write(request, inner.deadline()).await {
            // Reading again shows whether this claim or a competing one succeeded.
            Ok(_) | Err(StoreError::UnknownOutcome { .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }
}

impl EtcdStore {
    /// Builds the conflict for a transaction that etcd refused at `refused_revision`. It names the first key whose
    /// comparison failed, with the key's value at that revision.
    async fn conflict(&self, txn: &Txn, answer: &TxnResponse, refused_revision: i64) -> Result<TxnOutcome, StoreError> {
        let Some(failed_compare) = first_failed(&txn.compares, &answer.op_responses()) else {
            return Err(StoreError::unavailable("etcd refused a transaction although its comparisons are satisfied"));
        };
        let key = failed_compare.key().to_owned();
        let etcd_key = self.inner.keys.data(&key);
        let response = match self.inner.range(&etcd_key, &GetOptions::new().with_revision(refused_revision)).await {
            // The revision has been compacted in the meantime, so read the current value from etcd.
            Err(StoreError::Compacted { .. }) => self.inner.range(&etcd_key, &GetOptions::new()).await?,
            response => response?,
        };
        let current = response.kvs().first().map(|kv| key_value(&key, kv));
        Ok(TxnOutcome::Conflict { key, current })
    }
}

#[dyn_async]
impl Store for EtcdStore {
    async fn get(&self, key: &str, consistency: Consistency) -> Result<Option<KeyValue>, StoreError> {
        check_key(key)?;
        match consistency {
            Consistency::Linearizable => self.barrier().await?,
            Consistency::Stale => self.caught_up().await?,
        }
        self.inner.replica.get(key)
    }

    async fn list(&self, request: ListRequest) -> Result<Listing, StoreError> {
        match request.consistency {
            Consistency::Linearizable => self.barrier().await?,
            Consistency::Stale => self.caught_up().await?,
        }
        if request.revision.is_some_and(|revision| revision > self.revision()) {
            // The revision may exist although this hub has not applied it yet, so catch up first.
            self.barrier().await?;
        }
        self.inner.replica.list(request).await
    }

    async fn txn(&self, txn: Txn) -> Result<TxnOutcome, StoreError> {
        check_txn(&txn)?;
        // The random number gives the transaction's audit entries a key of their own.
        let answer = self.inner.write(self.inner.keys.txn(&txn, rand::random()), self.inner.deadline()).await?;
        let at = match answer.header() {
            Some(header) => header.revision(),
            None if answer.succeeded() => {
                return Err(StoreError::UnknownOutcome { reason: "the etcd response has no revision".into() });
            }
            None => 0,
        };
        if answer.succeeded() {
            return Ok(TxnOutcome::Committed { revision: revision(at) });
        }
        self.conflict(&txn, &answer, at).await
    }

    async fn watch(&self, prefix: &str, after: Revision) -> Result<Watch, StoreError> {
        self.caught_up().await?;
        if after > self.revision() {
            self.barrier().await?;
            let newest = self.revision();
            if after > newest {
                return Err(StoreError::FutureRevision { asked: after, newest });
            }
        }
        self.inner.replica.watch(prefix, after).await
    }

    /// Makes every hub compact its history before `up_to`. etcd's own history is left alone, since other clients may
    /// need it.
    async fn compact(&self, up_to: Revision) -> Result<(), StoreError> {
        let key = self.inner.keys.meta("compacted");
        loop {
            let response = self.inner.range(&key, &GetOptions::new()).await?;
            let newest = revision(header(response.header())?.revision());
            if up_to > newest {
                return Err(StoreError::FutureRevision { asked: up_to, newest });
            }
            // Raise the stored compaction point unless it is high enough, and retry if another hub has changed it.
            let stored_point = response.kvs().first();
            if stored_point.and_then(|kv| number(kv.value())).is_some_and(|point| point >= up_to.0) {
                return Ok(());
            }
            let mod_revision = stored_point.map_or(Revision(0), |kv| revision(kv.mod_revision()));
            let request =
                Write::new(vec![unchanged(key.clone(), mod_revision)], vec![put(key.clone(), up_to.0.to_string(), 0)]);
            if self.inner.write(request, self.inner.deadline()).await?.succeeded() {
                return Ok(());
            }
        }
    }

    fn revision(&self) -> Revision {
        self.inner.replica.revision()
    }

    fn leadership(&self) -> watch::Receiver<Leadership> {
        self.inner.leadership.subscribe()
    }

    fn space(&self) -> Space {
        self.inner.replica.space()
    }

    fn failure(&self) -> Option<Failure> {
        self.inner.replica.failure()
    }
}
