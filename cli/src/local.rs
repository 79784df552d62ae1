//! A whole federation in this process, from one directory: hubs and host members, with the same code as when they run
//! separately.
//!
//! ```text
//! DATA_DIR/hub-1 … hub-N      one data directory per hub; the first listens on the given address, the others on free
//! ports DATA_DIR/members/NAME       one data directory per agent DATA_DIR/kubeconfig         the administrator's, for
//! `fluvial` and `kubectl`
//! ```
//! Each start reuses what exists and creates what is missing, so an interrupted start can be repeated.
//! New hubs and members join as they would over a network, with a token from the API.
//! Invariant: hubs are never removed implicitly; asking for fewer than the directory holds is refused.

mod port;
mod stored_work;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use fluvial_certs::identity::TrustDomain;
use fluvial_client::{client, objects};
use fluvial_hub::run::{self, Hub, HubConfig, InitOptions, JoinOptions, RunningHub};
use fluvial_hub_fleet::data_dir::DataDirectory;
use fluvial_kinds::decoding::names::NameRule;
use fluvial_kinds::kinds::fleet::cluster::{Cluster, ClusterState};
use fluvial_kinds::resource::Resource as _;
use fluvial_kinds::sources::lending::LOCAL_ANNOTATION;
use fluvial_member_agent::machine::engines;
use fluvial_member_agent::metrics::endpoint::Config as MetricsConfig;
use fluvial_member_agent::network::join::JoinConfig;
use fluvial_member_agent::run::{Agent, AgentConfig, Resume, RunningAgent};
use fluvial_member_agent::uplink::UplinkState;
use fluvial_raft::health::Failure;
use fluvial_stores::access::context::TransferContext;
use fluvial_stores::access::protected;
use kube::Client;
use secrecy::SecretString;
use serde_json::{Value, json};
use tokio::net::TcpListener;

use self::stored_work::StoredWork;
use crate::admin_kubeconfig;
use crate::catalog_options::CatalogOptions;

/// The timeout for hubs to become ready: log replay, an election and a margin.
const HUBS_READY: Duration = Duration::from_secs(60);
/// How long a member may take to reach a hub.
const MEMBER_READY: Duration = Duration::from_secs(30);
/// How long hubs that have joined may take to become voters.
const VOTERS_READY: Duration = Duration::from_secs(60);
/// The maximum number of hubs. More would only make each write slower.
const MAX_HUBS: usize = 7;
/// The default listen address of the first hub.
const DEFAULT_LISTEN: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 7461);
const ANY_PORT: SocketAddr = SocketAddr::new(DEFAULT_LISTEN.ip(), 0);
/// The lifetime of join tokens, which this process uses immediately.
const TOKEN_SECONDS: u64 = 60;

/// What a fleet is started for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Purpose {
    /// The user has asked for the fleet, which resumes all its work.
    #[default]
    Fleet,
    /// A command needs the fleet. The syncs that earlier commands have left unfinished are cancelled.
    Command,
    /// The fleet runs no stored work. It has a port and a kubeconfig of its own, so that no other command finds it.
    DryRun,
}

impl Purpose {
    const fn kubeconfig(self) -> &'static str {
        match self {
            Self::Fleet | Self::Command => "kubeconfig",
            Self::DryRun => "hub-1/dry-run.kubeconfig",
        }
    }
}

/// The requested federation. Unset fields keep what the data directory has.
#[derive(Debug, Default)]
pub(crate) struct FederationConfig {
    pub data_dir: PathBuf,
    pub hubs: Option<usize>,
    pub members: Option<Vec<String>>,
    pub engines: engines::Config,
    pub listen: Option<SocketAddr>,
    /// Only the first hub serves PostgreSQL clients.
    pub catalog: CatalogOptions,
    /// Where the first member by name serves metrics. Each further one takes the next port.
    pub metrics: Option<MetricsConfig>,
    /// Unless this is `Some(false)`, a new fleet begins without the AccessGrant `open`.
    pub separate_teams: Option<bool>,
    pub purpose: Purpose,
    /// Whether a single hub on the loopback interface may listen on another port than the one that it was created with.
    pub may_move: bool,
    /// Whether to report which unfinished work the fleet resumes when it starts.
    pub lists_work: bool,
}

/// The running hubs and members.
pub(crate) struct Federation {
    data_dir: PathBuf,
    hubs: Vec<RunningHub>,
    members: BTreeMap<String, RunningAgent>,
    engines: engines::Config,
    client: Client,
    metrics: BTreeMap<String, MetricsConfig>,
    /// The transfer state, which all members share because they may write to the same targets.
    transfer: TransferContext,
    purpose: Purpose,
    stored_work: StoredWork,
}

impl Federation {
    /// Starts the hubs and members in the data directory, creates missing ones, and returns when all are ready.
    ///
    /// # Errors
    /// If a component fails to start; the others are then stopped.
    pub(crate) async fn start(config: FederationConfig) -> Result<Self> {
        let names = config.members.clone().unwrap_or_else(|| member_names(&config.data_dir));
        check_names(&names)?;
        let metrics =
            config.metrics.as_ref().map(|first| metrics_ports(first, &names)).transpose()?.unwrap_or_default();
        let lists_work = config.lists_work && hub_count(&config.data_dir) > 0;
        let mut federation = Self { metrics, ..Box::pin(Self::start_hubs(config)).await? };
        if let Err(error) = Box::pin(federation.start_members(&names, lists_work)).await {
            federation.shutdown().await;
            return Err(error);
        }
        Ok(federation)
    }

    /// Starts the named members. With `lists_work`, first reviews the unfinished work, so that agents do not resume
    /// what is cancelled.
    async fn start_members(&mut self, names: &[String], lists_work: bool) -> Result<()> {
        if lists_work {
            let cancels_abandoned = self.purpose == Purpose::Command;
            let review = StoredWork::review(&self.client, cancels_abandoned);
            self.stored_work = review.await.context("listing the fleet's unfinished work")?;
        }
        for name in names {
            self.add_member(name).await?;
        }
        self.stored_work.settle(&self.client).await;
        Ok(())
    }

    /// Starts the hubs in the data directory, and creates or joins missing ones until there are as many as requested.
    /// No member is started.
    pub(crate) async fn start_hubs(config: FederationConfig) -> Result<Self> {
        let FederationConfig {
            data_dir,
            hubs: requested_hubs,
            engines,
            listen,
            mut catalog,
            separate_teams,
            purpose,
            ..
        } = config;
        let data_dir = std::path::absolute(&data_dir).with_context(|| format!("finding {}", data_dir.display()))?;
        // The fleet's own files hold its keys and state, so agents must not treat them as part of a dataset.
        let hub_dirs = (1..=MAX_HUBS).map(|number| hub_dir(&data_dir, number));
        hub_dirs
            .chain(crate::background::OWN_FILES.map(|name| data_dir.join(name)))
            .for_each(|path| protected::add(&path));
        let lineage_server = catalog.lineage_server()?;

        let existing_hubs = hub_count(&data_dir);
        let desired_hubs = requested_hubs.unwrap_or(existing_hubs.max(1));
        check_hub_options(&data_dir, existing_hubs, desired_hubs, separate_teams)?;

        // The first hub's port is bound here, because the address that it gets must be known before the hub starts.
        let listen = listen.or((purpose == Purpose::DryRun && existing_hubs == 0).then_some(ANY_PORT));
        let mut listener = None;
        let mut new_address = None;
        if existing_hubs == 0 {
            let bound_listener =
                port::listen(listen.unwrap_or(DEFAULT_LISTEN), config.may_move && listen.is_none()).await?;
            init_first_hub(&data_dir, bound_listener.local_addr()?, separate_teams.unwrap_or(true))?;
            listener = Some(bound_listener);
        } else {
            let recorded_address = DataDirectory::new(&hub_dir(&data_dir, 1)).record()?.listen;
            let wanted_address = listen.unwrap_or(recorded_address);
            // Only a single hub on the loopback interface can change its port: no other hub or machine knows its
            // address.
            let is_single_local_hub = desired_hubs == 1 && recorded_address.ip().is_loopback();
            if config.may_move && is_single_local_hub && wanted_address.ip() == recorded_address.ip() {
                let wanted_address = if purpose == Purpose::DryRun { ANY_PORT } else { wanted_address };
                let may_use_any_port = listen.is_none();
                let bound_listener = port::listen(wanted_address, may_use_any_port).await?;
                new_address = Some(bound_listener.local_addr()?).filter(|address| *address != recorded_address);
                listener = Some(bound_listener);
            } else {
                ensure!(
                    wanted_address == recorded_address,
                    "--listen {wanted_address}: the hub in {} was created for {recorded_address}: use that address",
                    data_dir.display()
                );
            }
        }

        // Start the hubs that have a data directory.
        let mut hubs = Vec::new();
        for number in 1..=existing_hubs.max(1) {
            let mut config = HubConfig::new(hub_dir(&data_dir, number));
            // Only the first hub gets the listener and the PostgreSQL address, which `take` ensures.
            config.listener = listener.take().map(Into::into);
            config.names.public_addresses.extend(new_address.map(|address| address.to_string()));
            config.only_answers = purpose == Purpose::DryRun;
            config.postgres_listen = catalog.postgres_listen.take();
            config.requests = catalog.request_limits();
            config.lineage_server.clone_from(&lineage_server);
            match Hub::start(config).await {
                Ok(hub) => hubs.push(hub),
                Err(error) => {
                    stop(hubs).await;
                    return Err(error).with_context(|| format!("starting hub {number}"));
                }
            }
        }
        // Additional hubs join through the API, so they can be added only now that the existing ones run.
        match Self::join_missing_hubs(&data_dir, &mut hubs, desired_hubs, &catalog, purpose).await {
            Ok(client) => Ok(Self {
                data_dir,
                hubs,
                members: BTreeMap::new(),
                engines,
                client,
                metrics: BTreeMap::new(),
                transfer: TransferContext::default(),
                purpose,
                stored_work: StoredWork::default(),
            }),
            Err(error) => {
                stop(hubs).await;
                Err(error)
            }
        }
    }

    /// Waits for the running hubs, and adds hubs until there are `desired_hubs` voters. Returns a client with the
    /// administrator's kubeconfig, which is first written or updated.
    async fn join_missing_hubs(
        data_dir: &Path,
        hubs: &mut Vec<RunningHub>,
        desired_hubs: usize,
        catalog: &CatalogOptions,
        purpose: Purpose,
    ) -> Result<Client> {
        wait_for_hubs(hubs).await?;
        let url = url(hubs);
        let kubeconfig = data_dir.join(purpose.kubeconfig());
        if purpose == Purpose::DryRun || !kubeconfig.exists() {
            client::write_private(&kubeconfig, &run::admin_kubeconfig(&hub_dir(data_dir, 1), &url)?)?;
        }
        // A single local hub may have changed its port, so update the address in the kubeconfig and in the members.
        if let [only_hub] = hubs.as_slice()
            && only_hub.address().ip().is_loopback()
        {
            port::repoint_kubeconfig(&kubeconfig, &url)?;
            for name in member_names(data_dir) {
                port::repoint_member(&member_dir(data_dir, &name), only_hub)?;
            }
        }
        admin_kubeconfig::renew_local(&hub_dir(data_dir, 1), &kubeconfig);
        let client = client::connect(Some(kubeconfig)).await?;
        for number in hubs.len() + 1..=desired_hubs {
            let listener = TcpListener::bind((hubs_ip(hubs), 0)).await.context("finding a port for a hub")?;
            let options = JoinOptions {
                hub_url: url.clone(),
                token: create_join_token(&client, &json!({ "hub": true, "ttlSeconds": TOKEN_SECONDS })).await?,
                data_dir: hub_dir(data_dir, number),
                listen: listener.local_addr().context("finding a port for a hub")?,
                advertise: None,
                etcd: None,
            };
            run::join(options).await.with_context(|| format!("joining hub {number}"))?;
            let mut config = HubConfig::new(hub_dir(data_dir, number));
            config.listener = Some(listener.into());
            config.requests = catalog.request_limits();
            config.lineage_server = catalog.lineage_server()?;
            hubs.push(Hub::start(config).await.with_context(|| format!("starting hub {number}"))?);
        }
        wait_for_hubs(hubs).await?;
        wait_for_voters(hubs).await?;
        Ok(client)
    }

    /// Waits until a hub has stopped because of its disk or its data.
    pub(crate) async fn failed(&self) -> Failure {
        let hubs = self.hubs.iter().map(|hub| Box::pin(hub.failed()));
        futures::future::select_all(hubs).await.0
    }

    /// Renews the administrator's kubeconfig for as long as it is polled.
    pub(crate) async fn keep_kubeconfig(&self) -> std::convert::Infallible {
        admin_kubeconfig::keep_renewed(&hub_dir(&self.data_dir, 1), Some(self.kubeconfig())).await
    }

    /// Starts the member `name`, which joins first if the folder does not hold it yet.
    ///
    /// A cluster that was removed from the hub stays removed: this prints a warning and does not start it.
    ///
    /// # Errors
    /// If it cannot join, start or reach a hub in time.
    pub(crate) async fn add_member(&mut self, name: &str) -> Result<()> {
        let data_dir = member_dir(&self.data_dir, name);
        if !data_dir.join("agent.json").exists() {
            let token =
                create_join_token(&self.client, &json!({ "cluster": name, "ttlSeconds": TOKEN_SECONDS })).await?;
            let join_config = JoinConfig {
                hub: url(&self.hubs),
                token,
                data_dir: data_dir.clone(),
                cluster: Some(name.into()),
                node: None,
            };
            fluvial_member_agent::network::join::join(join_config)
                .await
                .with_context(|| format!("letting member \"{name}\" join"))?;
        }
        let config = AgentConfig {
            data_dir: data_dir.clone(),
            node_name: Some(name.to_owned()),
            // Members in one process need to be reachable only by each other.
            listen: Some(SocketAddr::from((Ipv4Addr::LOCALHOST, 0))),
            reads: Some(fluvial_member_agent::files::reads::Config {
                listen: (Ipv4Addr::LOCALHOST, 0).into(),
                url: None,
            }),
            mounts_end: true,
            resume: match self.purpose {
                Purpose::DryRun => Resume::Never,
                Purpose::Fleet | Purpose::Command => Resume::AfterCancelling(self.stored_work.cancelled_uids.clone()),
            },
            engines: self.engines.clone(),
            metrics: self.metrics.get(name).cloned(),
            transfer: self.transfer.clone(),
            ..AgentConfig::default()
        };

        // Start the agent, and wait until a hub has accepted or refused it.
        let agent = Agent::start(config).await.with_context(|| format!("starting member \"{name}\""))?;
        let mut state = agent.state();
        let has_outcome = |state: &UplinkState| !matches!(state, UplinkState::Connecting);
        let first_outcome = tokio::time::timeout(MEMBER_READY, state.wait_for(has_outcome)).await;
        // Copy the state, because the reference holds a lock on the channel and must not be kept across an await.
        let first_outcome = first_outcome.map(|state| state.map(|state| state.clone()));
        match first_outcome {
            Ok(Ok(UplinkState::Connected { .. })) => {
                self.members.insert(name.to_owned(), agent);
                self.until_ready(name).await?;
                self.mark_local(name).await
            }
            Ok(Ok(UplinkState::Revoked { message })) => {
                agent.shutdown().await;
                fluvial_client::eprintln_or_drop!(
                    "warning: member \"{name}\" was not started: {message}; to add it back, delete {} and start \
                     again",
                    data_dir.display()
                );
                Ok(())
            }
            Ok(Ok(UplinkState::Conflict { message })) => {
                agent.shutdown().await;
                bail!("member \"{name}\": {message}")
            }
            Ok(_) => bail!("member \"{name}\" ended while it was starting"),
            Err(_) => {
                agent.shutdown().await;
                bail!("member \"{name}\" did not connect within {MEMBER_READY:?}")
            }
        }
    }

    /// Waits until the member's Cluster is `Ready` on the hub, so that it can be assigned work.
    async fn until_ready(&self, name: &str) -> Result<()> {
        let ready = |cluster: Option<Cluster>| Ok(cluster.filter(|c| c.state() == ClusterState::Ready).map(|_| ()));
        objects::until(&self.client, "", name, MEMBER_READY, "registration of the member with the hub", ready).await
    }

    /// Marks the member as running with the administrator's own cloud identity, so that the administrator needs no
    /// IdentityGrant.
    async fn mark_local(&self, name: &str) -> Result<()> {
        let patch = json!({ "metadata": { "annotations": { LOCAL_ANNOTATION: "true" } } });
        let path = objects::path(&Cluster::INFO, "", Some(name));
        let write = || client::patch(&self.client, &path, &patch);
        // Retry once after a transient failure.
        match write().await {
            Err(error) if error.is_transient() => write().await?,
            written => written?,
        };
        Ok(())
    }

    /// An API client with the administrator's rights.
    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    /// `https://HOST:PORT` of the first hub.
    pub(crate) fn url(&self) -> String {
        url(&self.hubs)
    }

    pub(crate) fn kubeconfig(&self) -> PathBuf {
        self.data_dir.join(self.purpose.kubeconfig())
    }

    /// Lines that tell the user which unfinished work was resumed or cancelled when the fleet started.
    pub(crate) fn notes(&self) -> &[String] {
        &self.stored_work.notes
    }

    pub(crate) fn hub_urls(&self) -> Vec<String> {
        self.hubs.iter().map(|hub| format!("https://{}", port::address(hub))).collect()
    }

    pub(crate) fn members(&self) -> Vec<&str> {
        self.members.keys().map(String::as_str).collect()
    }

    /// Stops the members, then the hubs. Their work resumes at the next start.
    pub(crate) async fn shutdown(self) {
        let mut ending: tokio::task::JoinSet<()> = self.members.into_values().map(RunningAgent::shutdown).collect();
        while ending.join_next().await.is_some() {}
        stop(self.hubs).await;
    }
}

async fn stop(hubs: Vec<RunningHub>) {
    for hub in hubs {
        hub.shutdown().await;
    }
}

fn hub_dir(data_dir: &Path, number: usize) -> PathBuf {
    data_dir.join(format!("hub-{number}"))
}

fn member_dir(data_dir: &Path, name: &str) -> PathBuf {
    data_dir.join("members").join(name)
}

/// Whether any member has joined the fleet in a directory.
pub(crate) fn has_members(data_dir: &Path) -> bool {
    !member_names(data_dir).is_empty()
}

/// How many hubs the folder holds; they are numbered without gaps.
fn hub_count(data_dir: &Path) -> usize {
    (1..=MAX_HUBS).take_while(|number| run::is_hub(&hub_dir(data_dir, *number))).count()
}

/// Checks `--hubs` and `--separate-teams` against the fleet that `data_dir` holds already.
fn check_hub_options(
    data_dir: &Path,
    existing_hubs: usize,
    desired_hubs: usize,
    separate_teams: Option<bool>,
) -> Result<()> {
    ensure!((1..=MAX_HUBS).contains(&desired_hubs), "--hubs {desired_hubs}: must be 1 to {MAX_HUBS}, ideally 1 or 3");
    ensure!(
        desired_hubs >= existing_hubs,
        "--hubs {desired_hubs}: {} holds {existing_hubs} hubs, all of them voters: specify at least \
         {existing_hubs}",
        data_dir.display()
    );
    let Some(separate_teams) = separate_teams.filter(|_| existing_hubs > 0) else { return Ok(()) };
    let advice = if separate_teams { "delete accessgrant open --dry-run" } else { "namespace allow" };
    ensure!(
        separate_teams == DataDirectory::new(&hub_dir(data_dir, 1)).record()?.separate_teams,
        "--separate-teams={separate_teams}: the fleet in {} was not created so: start it as before, and run `fluvial {advice}`",
        data_dir.display()
    );
    Ok(())
}

/// The members that the folder holds, sorted; none if there is no such folder.
fn member_names(data_dir: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(data_dir.join("members")).into_iter().flatten().flatten();
    let joined = entries.filter(|entry| entry.path().join("agent.json").exists());
    let mut names: Vec<String> = joined.filter_map(|entry| entry.file_name().into_string().ok()).collect();
    names.sort();
    names
}

/// Gives each member a metrics port. The ports are consecutive in alphabetical order, so that they stay the same after
/// a restart without `--members`.
fn metrics_ports(first: &MetricsConfig, names: &[String]) -> Result<BTreeMap<String, MetricsConfig>> {
    let mut configs: BTreeMap<_, _> = names.iter().map(|name| (name.clone(), first.clone())).collect();
    let ports = first.listen.port()..=u16::MAX;
    ensure!(
        first.listen.port() > 0 && ports.len() >= names.len(),
        "--metrics-listen {}: the members need {} consecutive ports from 1 to 65535",
        first.listen,
        names.len()
    );
    configs.values_mut().zip(ports).for_each(|(config, port)| config.listen.set_port(port));
    Ok(configs)
}

/// Rejects invalid and duplicate member names before anything is created.
fn check_names(names: &[String]) -> Result<()> {
    for (at, name) in names.iter().enumerate() {
        if let Some(problem) = NameRule::Dns1035Label.problem(name) {
            bail!("--members: \"{}\": {problem}", fluvial_base::helpers::text::printable(name));
        }
        ensure!(!names[..at].contains(name), "--members: \"{name}\" is named twice");
    }
    Ok(())
}

/// Creates the data directory of a new fleet's first hub.
fn init_first_hub(data_dir: &Path, listen: SocketAddr, separate_teams: bool) -> Result<()> {
    let trust_domain = TrustDomain::new("fluvial.local").context("naming the trust domain")?;
    let data_dir = hub_dir(data_dir, 1);
    run::init(InitOptions { data_dir, listen, advertise: None, trust_domain, etcd: None, separate_teams })?;
    Ok(())
}

fn url(hubs: &[RunningHub]) -> String {
    hubs.first().map(|hub| format!("https://{}", port::address(hub))).unwrap_or_default()
}

/// The IP address on which the first hub listens, which further hubs use too.
fn hubs_ip(hubs: &[RunningHub]) -> IpAddr {
    hubs.first().map_or(DEFAULT_LISTEN.ip(), |hub| hub.record().listen.ip())
}

/// Waits until every hub is ready. Fails if one stops or takes too long.
async fn wait_for_hubs(hubs: &[RunningHub]) -> Result<()> {
    for hub in hubs {
        let is_ready = tokio::select! {
            is_ready = hub.ready(HUBS_READY) => is_ready,
            failure = hub.failed() => anyhow::bail!("hub {} had to stop: {failure}", hub.record().node_id),
        };
        ensure!(is_ready, "hub {} did not answer within {HUBS_READY:?}", hub.record().node_id);
    }
    Ok(())
}

/// Waits until every hub has a vote, because only then does the fleet survive the loss of a hub.
async fn wait_for_voters(hubs: &[RunningHub]) -> Result<()> {
    const POLL_INTERVAL: Duration = Duration::from_millis(20);
    let Some(first) = hubs.first() else { return Ok(()) };
    let all = async {
        while first.voters() < hubs.len() || first.is_changing_membership() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    tokio::time::timeout(VOTERS_READY, all)
        .await
        .map_err(|_| anyhow!("only {} of {} hubs became voters within {VOTERS_READY:?}", first.voters(), hubs.len()))
}

/// Creates a join token, and retries once after a transient failure.
async fn create_join_token(client: &Client, config: &Value) -> Result<SecretString> {
    let create = || client::post(client, "/apis/fluvial.io/v1alpha1/tokens", config);
    let answer = match create().await {
        // The leader changed during the write. If that token was stored, it expires unused.
        Err(error) if error.downcast_ref().is_some_and(client::Failure::is_transient) => create().await?,
        answer => answer?,
    };
    let answer: Value = serde_json::from_str(&answer).context("reading the hub's response")?;
    let token = answer.get("token").and_then(Value::as_str).context("the hub's response has no token")?;
    Ok(SecretString::from(token))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_get_consecutive_metrics_ports_by_name() {
        let ports = |port| {
            let first = MetricsConfig { listen: SocketAddr::from(([127, 0, 0, 1], port)), token_file: None };
            let configs = metrics_ports(&first, &["b".to_owned(), "a".to_owned()]).ok()?;
            Some(["a", "b"].map(|name| configs[name].listen.port()))
        };
        assert_eq!([ports(9000), ports(0), ports(u16::MAX)], [Some([9000, 9001]), None, None]);
    }

    #[test]
    fn member_names_must_be_valid_and_unique() {
        let names = |names: &[&str]| names.iter().map(|n| (*n).to_owned()).collect::<Vec<_>>();
        assert!(check_names(&names(&["a", "b-1"])).is_ok());
        assert_eq!(check_names(&names(&["a", "a"])).unwrap_err().to_string(), "--members: \"a\" is named twice");
        for bad in ["", "A", "1a", "a/b", "..", "a\n"] {
            assert!(check_names(&names(&[bad])).unwrap_err().to_string().starts_with("--members: "), "{bad:?}");
        }
    }

    #[tokio::test]
    async fn options_that_conflict_with_the_data_directory_are_rejected_early() {
        let folder = tempfile::tempdir().unwrap();
        let start = async |hubs, listen| {
            Box::pin(Federation::start_hubs(FederationConfig {
                data_dir: folder.path().into(),
                hubs,
                listen,
                ..FederationConfig::default()
            }))
            .await
            .map(|_| ())
            .unwrap_err()
            .to_string()
        };
        assert!(start(Some(0), None).await.starts_with("--hubs 0: must be 1 to 7"));
        assert!(start(Some(8), None).await.starts_with("--hubs 8: must be 1 to 7"));
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);

        let listen = |port| SocketAddr::from(([127, 0, 0, 1], port));
        let trust_domain = TrustDomain::new("fluvial.local").unwrap();
        for number in [1, 2] {
            let options = InitOptions {
                data_dir: hub_dir(folder.path(), number),
                listen: listen(7001),
                advertise: None,
                etcd: None,
                trust_domain: trust_domain.clone(),
                separate_teams: true,
            };
            run::init(options).unwrap();
        }
        assert!(start(Some(1), None).await.contains("holds 2 hubs"));
        assert!(start(None, Some(listen(7002))).await.contains("was created for 127.0.0.1:7001"));
    }
}
