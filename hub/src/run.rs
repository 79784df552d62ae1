//! Sets up, starts and stops a hub. All its components are wired together here.
//!
//! [`init`] creates a fleet's first hub and [`join`] further ones; both only write a data directory
//! ([`fluvial_hub_fleet::data_dir`]), which [`Hub::start`] then runs. In [`members`] the leader adds and removes hubs;
//! [`restart`] restarts a hub whose disk has recovered.
//!
//! Invariants: a data directory belongs to one hub forever; several hubs may run in one process;
//! [`RunningHub::shutdown`] stops everything in dependency order.

mod elections;
mod join_fleet;
mod kubeconfig;
mod log_limits;
mod members;
mod request_limits;
pub mod restart;
mod setup;
pub mod store;
#[cfg(test)]
mod tests;

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use fluvial_base::memory::MemoryBudget;
use fluvial_certs::authority::LEAF_LIFETIME;
use fluvial_certs::listen::Authenticator;
use fluvial_certs::listen::accept::RunningServer;
use fluvial_certs::renewal::GRACE_PERIOD;
use fluvial_certs::revocation::DenyList;
use fluvial_hub_api::ApiState;
use fluvial_hub_api::catalog::{FileIndex, Limits, QueryEngine, run_indexer};
use fluvial_hub_api::namespaces::Namespaces;
use fluvial_hub_api::watches::Watches;
use fluvial_hub_core::audit::AuditBuffer;
use fluvial_hub_core::clock::{RecordClock, SharedClock, SystemClock};
use fluvial_hub_core::liveness::Liveness;
use fluvial_hub_core::objects::Objects;
use fluvial_hub_core::openlineage::LineageServer;
use fluvial_hub_core::revocations::RevocationWatcher;
use fluvial_hub_core::rights::AuthorizationCache;
use fluvial_hub_fleet::address::HubNames;
use fluvial_hub_fleet::blocks::Blocks;
use fluvial_hub_fleet::blocks::maintenance::run_maintenance;
use fluvial_hub_fleet::blocks::repair::run_repairs;
use fluvial_hub_fleet::data_dir::{DataDirectory, EtcdOptions, HubRecord};
use fluvial_hub_fleet::enrol::issuer::Issuer;
use fluvial_hub_fleet::enrol::join::Joins;
use fluvial_hub_fleet::enrol::nodes::NodeCalls;
use fluvial_hub_fleet::error::RunError;
use fluvial_hub_fleet::keys::Keys;
use fluvial_hub_fleet::keys::follower::Follower;
use fluvial_hub_fleet::keys::leader::lead;
use fluvial_hub_fleet::keys::own_certificate::OwnCertificate;
use fluvial_hub_fleet::peers::{Dialler, MAX_MESSAGE, Membership, Peers};
use fluvial_hub_fleet::recovery;
use fluvial_hub_fleet::sessions::hubs::{HubCalls, forward_heartbeats};
use fluvial_hub_fleet::sessions::{Rates, Registry, SecretChanges, SessionContext, Sessions};
use fluvial_hub_fleet::snapshot::save::Saver;
use fluvial_hub_fleet::splices::Splices;
use fluvial_hub_fleet::store_migrations::StoreFormat;
use fluvial_hub_planner as planner;
use fluvial_hub_planner::PlannerContext;
use fluvial_kinds::kinds::fleet::cluster::HubRelay;
use fluvial_proto::services::GrpcServices;
use fluvial_raft::add_peer_service;
use fluvial_raft::config::Timings;
use fluvial_raft::store::{Leadership, Store};
use fluvial_runtime::Listener;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use secrecy::SecretString;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

pub use self::log_limits::LogLimits;
pub use self::request_limits::RequestLimits;
use crate::metrics::RequestMetrics;
use crate::own_state::OwnState;
use crate::reads::ReadCalls;
use crate::routes::{self, MetricSources, RoutesState};
use crate::server::{self, Services};
use crate::{controllers, hooks};
pub use join_fleet::{JoinOptions, join};
pub use kubeconfig::admin_kubeconfig;
pub use setup::{InitOptions, InitReport, init};
use store::HubStore;

/// Grace period for in-flight requests at shutdown.
const GRACE: Duration = Duration::from_secs(5);
/// Timeout for leadership transfer at shutdown: one failed and one successful election.
const HAND_OVER: Duration = Duration::from_secs(3);

/// The default bandwidth of all relays through one hub, in bytes per second. It leaves room on a line of 1 Gbit/s.
pub const RELAY_LIMIT: u64 = 100 << 20;

/// Runtime configuration; the rest is in the data directory.
pub struct HubConfig {
    pub data_dir: PathBuf,
    /// A bound listener that overrides the address in the data directory.
    pub listener: Option<Listener>,
    pub names: HubNames,
    /// Where PostgreSQL clients are served, if at all.
    pub postgres_listen: Option<SocketAddr>,
    pub timings: Timings,
    /// Overrides the system clock.
    pub clock: Option<SharedClock>,
    /// Whether this hub runs the planner when it leads. Disabled only in tests of other components.
    pub plans: bool,
    /// Whether this hub only answers requests, as for a dry run. Its only controller then tracks which clusters are
    /// Ready.
    pub only_answers: bool,
    /// Whether this hub keeps the file index up to date. Disabled in the simulation, which has only one thread.
    pub indexes_files: bool,
    /// Receives the OpenLineage events of jobs.
    pub lineage_server: Option<LineageServer>,
    /// Log compaction settings.
    pub log: LogLimits,
    pub requests: RequestLimits,
    /// Lifetime of issued certificates, including the hub's own. Each is renewed at half its lifetime.
    pub certificate_lifetime: Duration,
    /// How long after its expiry the certificate of an agent or a node is still renewed.
    pub certificate_grace_period: Duration,
    /// What this hub offers to agents that cannot reach each other; `None` to relay nothing.
    pub relay: Option<HubRelay>,
    /// Overrides the etcd settings in the data directory.
    pub etcd: Option<EtcdOptions>,
    /// Overrides the etcd password file.
    pub etcd_password: Option<SecretString>,
}

impl HubConfig {
    pub fn new(data_dir: impl Into<PathBuf>) -> Self {
        Self {
            data_dir: data_dir.into(),
            listener: None,
            names: HubNames::default(),
            postgres_listen: None,
            timings: Timings::default(),
            clock: None,
            plans: true,
            only_answers: false,
            indexes_files: true,
            lineage_server: None,
            log: LogLimits::default(),
            requests: RequestLimits::default(),
            certificate_lifetime: LEAF_LIFETIME,
            certificate_grace_period: GRACE_PERIOD,
            relay: Some(HubRelay { bytes_per_second: Some(RELAY_LIMIT), ..HubRelay::default() }),
            etcd: None,
            etcd_password: None,
        }
    }
}

/// How long to wait for an exiting process to release the port: the kernel needs a second or two to free gigabytes.
const PORT_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval between bind attempts.
const PORT_INTERVAL: Duration = Duration::from_millis(50);

/// Starts hubs.
#[derive(Debug)]
pub struct Hub;

/// A running hub. Dropping it without a shutdown aborts its work.
pub struct RunningHub {
    record: HubRecord,
    keys: Arc<Keys>,
    store: HubStore,
    format: StoreFormat,
    objects: Objects,
    liveness: Arc<Liveness>,
    rights: AuthorizationCache,
    /// Counts the changes of the deny list; 0 until it is loaded.
    denied_changed: watch::Receiver<u64>,
    server: RunningServer,
    sessions: Sessions,
    saver: Arc<Saver>,
    audit: AuditBuffer,
    cancel: CancellationToken,
    tasks: JoinSet<()>,
}

impl Hub {
    /// Starts the hub in a data directory. The hub is serving when this returns, but a newly joined hub answers only
    /// once the leader has added it: see [`RunningHub::ready`].
    ///
    /// # Errors
    /// An invalid data directory, or a disk or network error.
    pub fn start(config: HubConfig) -> BoxFuture<'static, Result<RunningHub, RunError>> {
        async move {
            let clock = config.clock.unwrap_or_else(|| Arc::new(SystemClock));
            let lifetime = config.certificate_lifetime;
            let dir = DataDirectory::new(&config.data_dir);
            let record = dir.record()?;
            // Track the clock before anything is dated, so that a jump while the hub was stopped is noticed.
            let clock_tracking = fluvial_runtime::clock::track(&config.data_dir).boxed();
            let keys = Arc::new(Keys::open(dir.clone())?);
            let names = config.names.for_certificate();
            let certificate = Arc::new(OwnCertificate::open(
                dir.clone(),
                keys.clone(),
                record.clone(),
                names,
                clock.clone(),
                lifetime,
            )?);
            let credentials = certificate.credentials();
            // Bind the ports before opening the store, so that a port in use fails the start before Raft runs.
            let listener = match config.listener {
                Some(listener) => listener,
                None => listen(record.listen).await?.into(),
            };
            let postgres_listener = match config.postgres_listen {
                Some(address) => Some(listen(address).await?),
                None => None,
            };

            // Open the store. Its lock keeps other processes out of the directory during the migration.
            let dialler = Dialler { credentials, trust_domain: keys.trust_domain().clone() };
            let store_options = store::StoreOptions {
                etcd: config.etcd,
                password: config.etcd_password,
                timings: config.timings,
                log: config.log,
            };
            let store = HubStore::open(&dir, &record, store_options, &dialler).await?;
            dir.migrate().await?;

            // Create the components, start the server, and then start the background tasks.
            let format = StoreFormat::default();
            let foundation = Foundation { record, keys, certificate, dialler, store, format, clock };
            let components = Components::new(foundation, &dir, config.names.public_addresses, lifetime, config.relay)?;
            let serving =
                components.serve(listener, config.data_dir, config.certificate_grace_period, config.requests)?;
            let task_options = TaskOptions {
                tracking: clock_tracking,
                postgres_listener,
                plans: config.plans,
                only_answers: config.only_answers,
                indexes_files: config.indexes_files,
                lineage_server: config.lineage_server,
            };
            Ok(components.spawn_tasks(serving, task_options))
        }
        .boxed()
    }
}

/// What the components of a hub are built on: the contents of its data directory, its store and its clock.
struct Foundation {
    record: HubRecord,
    keys: Arc<Keys>,
    certificate: Arc<OwnCertificate>,
    dialler: Dialler,
    store: HubStore,
    format: StoreFormat,
    clock: SharedClock,
}

/// The components that both the server and the background tasks use.
struct Components {
    foundation: Foundation,
    context: SessionContext,
    files: Arc<FileIndex>,
    saver: Arc<Saver>,
    sessions: Sessions,
    audit: AuditBuffer,
    rights: AuthorizationCache,
    namespaces: Namespaces,
    revocations: RevocationWatcher,
    /// Updates [`SessionContext::recovering`].
    recovering_tx: watch::Sender<bool>,
}

/// The running server, and the parts of its routes that need a background task.
struct Serving {
    server: RunningServer,
    postgres: fluvial_hub_sql::postgres::Server,
    routes_state: RoutesState,
    hook_task: BoxFuture<'static, ()>,
}

/// The settings that decide which background tasks run. See [`HubConfig`].
struct TaskOptions {
    /// Notices jumps of the clock.
    tracking: BoxFuture<'static, ()>,
    postgres_listener: Option<TcpListener>,
    plans: bool,
    only_answers: bool,
    indexes_files: bool,
    lineage_server: Option<LineageServer>,
}

impl Components {
    /// Creates the components and connects them with each other. None of their background tasks runs yet.
    fn new(
        foundation: Foundation,
        dir: &DataDirectory,
        public_addresses: Vec<String>,
        lifetime: Duration,
        relay: Option<HubRelay>,
    ) -> Result<Self, RunError> {
        let Foundation { record, keys, dialler, store, clock, .. } = &foundation;
        let shared_store: Arc<dyn Store> = Arc::new(store.clone());
        let objects = Objects { store: shared_store.clone(), vault: keys.vault() };
        let membership: Arc<dyn Membership> = Arc::new(store.clone());
        let peers = Arc::new(Peers::new(record.node_id, dialler.clone(), membership, public_addresses));
        let blocks = Blocks::open(&dir.blocks()).map_err(RunError::Blocks)?;
        let registry = Arc::new(Registry::default());
        blocks.join_fleet(peers.clone(), registry.clone(), shared_store.space());
        let files = FileIndex::new(dir.file_index(), Arc::new(store.clone()), blocks.getter());
        let issuer = Issuer { keys: keys.clone(), objects: objects.clone(), clock: clock.clone(), lifetime };
        let deny_list = Arc::new(DenyList::default());
        let (revocations, denied_changed) = RevocationWatcher::new(shared_store.clone(), deny_list.clone());
        let (recovering_tx, recovering) = recovery::channel();
        let context = SessionContext {
            objects: objects.clone(),
            liveness: Arc::new(Liveness::default()),
            registry,
            secrets: SecretChanges::default(),
            rates: Rates::default(),
            blocks: blocks.clone(),
            peers,
            issuer,
            relay,
            denied: deny_list,
            denied_changed,
            recovering,
        };
        let saver = Arc::new(Saver::new(objects, blocks, keys.clone(), record.cluster_id.clone(), clock.clone()));
        let sessions = Sessions::new(context.clone());
        Ok(Self {
            foundation,
            context,
            files,
            saver,
            sessions,
            audit: AuditBuffer::new(shared_store),
            rights: AuthorizationCache::default(),
            namespaces: Namespaces::default(),
            revocations,
            recovering_tx,
        })
    }

    /// The gRPC services for agents, nodes and other hubs.
    fn grpc_router(&self, own: OwnState) -> axum::Router {
        let Self { foundation: Foundation { record, store, .. }, context, sessions, audit, rights, .. } = self;
        let joins = Joins::new(context.issuer.clone(), context.peers.clone(), record.cluster_id.clone(), audit.clone());
        let services = GrpcServices::default()
            .join_service(Box::new(joins))
            .read_service(Box::new(ReadCalls::new(context, rights.clone())))
            .node_service(Box::new(NodeCalls::new(context.issuer.clone())))
            .with_limits(MAX_MESSAGE, fluvial_proto::MAX_AGENT_MESSAGE)
            .agent_service(Box::new(sessions.clone()))
            .with_limits(MAX_MESSAGE, MAX_MESSAGE)
            .hub_service(Box::new(HubCalls::new(context.clone(), own)));
        let services = match store {
            HubStore::Raft(store) => add_peer_service(services, store),
            #[cfg(feature = "etcd")]
            HubStore::Etcd(_) => services,
        };
        services.into_routes().into_axum_router()
    }

    /// Builds the gRPC and REST routes, and starts the server on `listener`.
    fn serve(
        &self,
        listener: Listener,
        data_dir: PathBuf,
        grace_period: Duration,
        limits: RequestLimits,
    ) -> Result<Serving, RunError> {
        let Self { foundation, context, files, saver, audit, rights, namespaces, .. } = self;
        let Foundation { record, dialler: Dialler { credentials, trust_domain }, store, clock, .. } = foundation;
        let SessionContext { objects, peers, .. } = context;

        // Build the gRPC services, and the state of the REST API and the PostgreSQL port.
        let own_state = OwnState {
            store: objects.store.clone(),
            blocks: context.blocks.clone(),
            data_dir,
            credentials: credentials.clone(),
            trust_domain: trust_domain.clone(),
        };
        let grpc = self.grpc_router(own_state.clone());
        let memory = MemoryBudget::new(limits.memory_bytes);
        // User queries and metrics have separate engines, so that a scrape never waits for a user's query.
        let catalog = QueryEngine::open(Arc::new(store.clone()), limits.queries).with_files(files.clone());
        let api = api_state(objects, clock, catalog, namespaces, &memory);
        let postgres = server::postgres::server(api.clone(), rights.clone(), audit.clone());

        // Build the state of the hub's own routes, including `/metrics`.
        let requests = RequestMetrics::default();
        let metrics = MetricSources {
            started: clock.now(),
            own: own_state,
            requests: requests.clone(),
            memory: memory.clone(),
            catalog: QueryEngine::open(Arc::new(store.clone()), Limits { connections: 1, ..Limits::default() }),
        };
        let routes_state = RoutesState::new(
            context.issuer.clone(),
            context.blocks.clone(),
            context,
            peers.public_addresses().first().unwrap_or(&record.advertise).clone(),
            saver.clone(),
            Arc::new(metrics),
            (api.catalog.clone(), audit.clone()),
        );
        // Each router answers its own routes and passes on the rest: web page, hooks, the hub's own, and finally the
        // API.
        let api_router = fluvial_hub_api::router(api);
        let (rest_router, hook_task) =
            hooks::router(objects.clone(), clock.clone(), routes::router(routes_state.clone(), api_router));
        let splices = Arc::new(Splices::new(context.registry.clone(), peers.clone(), context.relay.as_ref()));
        let services = Services {
            grpc,
            rest: crate::web::router(objects.clone(), rest_router),
            requests,
            peers: peers.clone(),
            splices,
            memory,
            store_format: foundation.format.clone(),
        };

        // Start the TLS server in front of all services.
        let authenticator = Authenticator {
            credentials: credentials.clone(),
            trust_domain: trust_domain.clone(),
            denied: context.denied.clone(),
            denied_changed: context.denied_changed.clone(),
        };
        let server = server::serve(
            listener,
            authenticator,
            services,
            rights.clone(),
            audit.clone(),
            clock.clone(),
            grace_period,
        )
        .map_err(|source| RunError::Listen { address: record.listen.to_string(), source })?;
        Ok(Serving { server, postgres, routes_state, hook_task: hook_task.boxed() })
    }

    /// Starts the background tasks, which completes the start of the hub.
    fn spawn_tasks(self, serving: Serving, options: TaskOptions) -> RunningHub {
        let Self { foundation, context, files, saver, sessions, audit, rights, namespaces, revocations, .. } = self;
        let Foundation { record, keys, certificate, dialler, store, format, clock } = foundation;
        let SessionContext { objects, liveness, secrets, rates, blocks, peers, denied_changed, .. } = context;
        let Serving { server, postgres, routes_state, hook_task } = serving;
        let cancel = CancellationToken::new();
        let mut tasks = Tasks { set: JoinSet::new(), cancel: cancel.clone() };

        // Start the tasks that serve requests, and that keep this hub's caches in step with the store.
        if let Some(listener) = options.postgres_listener {
            tasks.spawn(fluvial_hub_sql::postgres::serve(listener, dialler.credentials.clone(), postgres));
        }
        tasks.spawn(options.tracking);
        let members = store.clone();
        tasks.spawn(format.clone().run(objects.store.clone(), move || members.outdated_member()));
        tasks.spawn(revocations.run());
        // No user is served before the rights are loaded, so a hub with a wrong key acknowledges nothing.
        tasks.spawn(after_key_check(keys.clone(), rights.clone().run(objects.store.clone())));
        tasks.spawn(namespaces.run(objects.store.clone()));
        tasks.spawn(hook_task);
        tasks.spawn(audit.clone().run());
        tasks.spawn(secrets.run(objects.store.clone()));
        tasks.spawn(rates.run(objects.clone(), clock.clone()));
        tasks.spawn(format.while_current(recovery::follow(objects.clone(), clock.clone(), self.recovering_tx)));
        if objects.store.space().room().is_some() {
            tasks.spawn(fluvial_hub_fleet::peer_space::follow(objects.store.space(), peers.clone()));
        }
        tasks.spawn(forward_heartbeats(liveness.clone(), peers.clone()));

        // Start the tasks that maintain the hubs themselves: membership, certificates, shared keys and manifest blocks.
        tasks.spawn(members::keep(record.node_id, store.clone(), objects.clone(), dialler, clock.clone()).boxed());
        tasks.spawn(certificate.clone().run_renewal());
        let follower = Follower {
            own: record.node_id,
            cluster: record.cluster_id.clone(),
            keys: keys.clone(),
            objects: objects.clone(),
            peers,
            certificate,
        };
        tasks.spawn(follower.run());
        tasks.spawn(format.while_current(lead(objects.clone(), clock.clone())));
        tasks.spawn(format.while_current(run_repairs(blocks.clone(), objects.clone())));
        tasks.spawn(format.while_current(run_maintenance(blocks, objects.clone())));
        if options.indexes_files {
            // The indexer watches `cancel` itself, so it bypasses the wrapper in `Tasks::spawn`.
            let memory = routes_state.metrics.memory.account("");
            tasks.set.spawn(run_indexer(files, memory, cancel.clone().cancelled_owned().boxed()));
        }
        // The fleet's first hub writes the default roles as part of the store's initial contents.
        if record.first {
            tasks.spawn(
                format.while_current(setup::bootstrap_store(objects.clone(), record.clone(), clock.clone()).boxed()),
            );
        } else {
            tasks.spawn(format.while_current(setup::write_default_roles(objects.clone(), clock.clone()).boxed()));
        }

        // Start the reports of elections, and the controllers, which act only while this hub leads.
        let planner_context = PlannerContext {
            objects: objects.clone(),
            clock: Arc::new(RecordClock(clock.clone())),
            liveness: liveness.clone(),
            lineage_server: options.lineage_server,
            needs_resync: Arc::default(),
        };
        if options.only_answers {
            tasks.spawn(format.while_current(planner::run_liveness(planner_context)));
        } else if options.plans {
            tasks.spawn(format.while_current(elections::report(store.clone(), objects.clone(), clock).boxed()));
            tasks.spawn(format.while_current(controllers::run_write_checks(routes_state.clone())));
            tasks.spawn(format.while_current(controllers::run_orphan_checks(routes_state.clone())));
            tasks.spawn(format.while_current(controllers::run_version_comparisons(routes_state.clone())));
            tasks.spawn(format.while_current(controllers::run_health_checks(routes_state)));
            tasks.spawn(format.while_current(planner::run(planner_context, cancel.clone())));
        }
        tracing::info!(id = record.node_id, address = %server.address(), "hub started");
        RunningHub {
            record,
            keys,
            store,
            format,
            objects,
            liveness,
            rights,
            denied_changed,
            server,
            sessions,
            saver,
            audit,
            cancel,
            tasks: tasks.set,
        }
    }
}

struct Tasks {
    set: JoinSet<()>,
    cancel: CancellationToken,
}

impl Tasks {
    /// Spawns a task that is dropped when the hub shuts down.
    fn spawn(&mut self, task: BoxFuture<'static, ()>) {
        let cancelled = self.cancel.clone().run_until_cancelled_owned(task);
        self.set.spawn(cancelled.map(drop).boxed());
    }
}

/// Delays `task` until this hub's key for encrypting Secrets has been accepted as the right one.
fn after_key_check(keys: Arc<Keys>, task: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        keys.accepted().await;
        task.await;
    })
}

/// Binds the port, retrying while a just-killed hub may still hold it.
async fn listen(address: SocketAddr) -> Result<TcpListener, RunError> {
    let deadline = tokio::time::Instant::now() + PORT_TIMEOUT;
    loop {
        match TcpListener::bind(address).await {
            Err(error) if error.kind() == ErrorKind::AddrInUse && tokio::time::Instant::now() < deadline => {
                tokio::time::sleep(PORT_INTERVAL).await;
            }
            bound => return bound.map_err(|source| RunError::Listen { address: address.to_string(), source }),
        }
    }
}

fn api_state(
    objects: &Objects,
    clock: &SharedClock,
    catalog: QueryEngine,
    namespaces: &Namespaces,
    memory: &MemoryBudget,
) -> ApiState {
    ApiState {
        objects: objects.clone(),
        clock: clock.clone(),
        catalog: Arc::new(catalog),
        memory: memory.account(""),
        watches: Watches::default(),
        namespaces: namespaces.clone(),
        deleted_with_dataset: Default::default(),
        check_runtimes: planner::check_runtimes,
    }
}

impl RunningHub {
    /// The listen address.
    pub fn address(&self) -> SocketAddr {
        self.server.address()
    }

    /// The hub's identity from its data directory.
    pub fn record(&self) -> &HubRecord {
        &self.record
    }

    /// Typed access to the stored objects.
    pub fn objects(&self) -> &Objects {
        &self.objects
    }

    /// This hub's replica of the store.
    pub fn store(&self) -> &HubStore {
        &self.store
    }

    /// The component that saves snapshots of this hub, for callers in the same process.
    pub fn saver(&self) -> &Arc<Saver> {
        &self.saver
    }

    /// When each cluster was last seen.
    pub fn liveness(&self) -> &Arc<Liveness> {
        &self.liveness
    }

    /// The number of voters known to this hub.
    pub fn voters(&self) -> usize {
        self.store
            .members()
            .into_iter()
            .filter(|member| member.role == fluvial_raft::consensus::membership::Role::Voter)
            .count()
    }

    /// Whether a membership change is under way. Until it ends, a quorum also needs a majority of the old voters.
    pub fn is_changing_membership(&self) -> bool {
        Membership::is_changing(&self.store)
    }

    /// Subscribes to leadership changes.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.store.leadership()
    }

    /// Waits until the hub serves linearizable reads, has synced its access rules and revocations, and the fleet is
    /// initialized. Returns false after `limit`.
    pub fn ready(&self, limit: Duration) -> BoxFuture<'_, bool> {
        async move {
            const POLL_INTERVAL: Duration = Duration::from_millis(20);
            let ready = async {
                let is_synced =
                    || self.format.is_current() && self.rights.are_known() && *self.denied_changed.borrow() > 0;
                while setup::is_bootstrapped(&self.objects).await != Some(true) || !is_synced() {
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
            };
            tokio::time::timeout(limit, ready).await.is_ok()
        }
        .boxed()
    }

    /// Transfers leadership, redirects agents, drains requests, stops all tasks and closes the store.
    pub fn shutdown(mut self) -> BoxFuture<'static, ()> {
        async move {
            tracing::info!(id = self.record.node_id, "the hub is shutting down");
            if !self.store.hand_over(HAND_OVER).await {
                tracing::warn!("no other hub took over leadership in time: the others will elect a leader");
            }
            self.sessions.shutdown().await;
            self.server.shutdown(GRACE).await;
            self.cancel.cancel();
            while let Some(ended) = self.tasks.join_next().await {
                if let Err(error) = ended {
                    tracing::error!(%error, "a hub task failed");
                }
            }
            self.audit.finish().await;
            self.store.shutdown().await;
        }
        .boxed()
    }
}

/// Whether a directory holds a hub.
pub fn is_hub(data_dir: &Path) -> bool {
    DataDirectory::new(data_dir).exists()
}
