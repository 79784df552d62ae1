//! `fluvial hub pod`: a hub of the chart's StatefulSet, which forms a fleet with the others.
//!
//! The first pod creates the fleet, and running hubs keep an administrator's kubeconfig in a Secret. A pod with an
//! empty volume uses that kubeconfig to join, and replaces any earlier hub at its address.
//!
//! Invariant: a fleet is created only while the Secret is empty and no hub answers, so a lost volume never splits it.
//! The exception is the last [`survivor`] of a fleet, when an administrator asks for it.

mod survivor;

use std::convert::Infallible;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use clap::Args;
use fluvial_certs::identity::TrustDomain;
use fluvial_client::args::listen_address;
use fluvial_client::client::{self, Failure, write_private};
use fluvial_client::commands::fleet::hubs;
use fluvial_client::signals::shutdown_signal;
use fluvial_hub::run::{self, InitOptions, JoinOptions};
use fluvial_hub_fleet::data_dir::DataDirectory;
use k8s_openapi::api::core::v1::Secret;
use kube::api::Api;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};

use super::{serve, snapshot};

/// The keys of the two kubeconfigs in the Secret: one for people, and one for the pods of this cluster.
const PUBLIC: &str = "kubeconfig";
const IN_CLUSTER: &str = "in-cluster.kubeconfig";
/// The annotation on the Secret by which an administrator names a surviving pod. At its next start, that pod makes a
/// new fleet from its own volume.
const RECOVER_FROM: &str = "fluvial.io/recover-from";
/// The pause before another attempt to join, or to store the kubeconfigs.
const RETRY: Duration = Duration::from_secs(2);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(60);
/// How long storing the kubeconfigs may keep failing before a warning is logged.
const WARN_AFTER: Duration = Duration::from_secs(60);
/// The kubeconfigs last a year, and are replaced at this age.
const RENEW_AFTER: Duration = Duration::from_secs(30 * 86_400);

#[derive(Debug, Args)]
#[group(id = "pod")]
pub(crate) struct Options {
    #[arg(long, value_parser = listen_address)]
    listen: SocketAddr,
    /// This pod's HOST:PORT, for the other hubs. Its first label is the pod's name.
    #[arg(long)]
    advertise: String,
    /// The HOST:PORT of the Service of all ready hubs.
    #[arg(long)]
    service: String,
    /// The HOST:PORT of the headless Service of all hubs.
    #[arg(long)]
    peers: String,
    /// The Secret in the pod's namespace that holds the administrator's kubeconfig.
    #[arg(long)]
    secret: String,
    #[arg(long, default_value = "fluvial.local")]
    trust_domain: String,
    /// With false, a new fleet gets the AccessGrant "open", which lets every namespace use every place. Default: true.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    separate_teams: Option<bool>,
    /// Create the fleet from this snapshot.
    #[arg(long, value_name = "FILE", requires = "password")]
    restore: Option<PathBuf>,
    /// The password that it was saved with.
    #[arg(long, value_name = "env:NAME|file:PATH")]
    password: Option<String>,
    #[command(flatten)]
    hub: serve::Options,
}

/// This pod's settings, and a client for its Kubernetes API server.
struct Pod {
    cluster: kube::Client,
    data_dir: PathBuf,
    listen: SocketAddr,
    advertise: String,
    service: String,
    peers: String,
    secret: String,
    separate_teams: bool,
}

/// The snapshot from which the first pod creates the fleet.
struct Restore {
    file: PathBuf,
    /// `env:NAME` or `file:PATH`.
    password: String,
}

/// Creates or joins the fleet unless the pod's volume holds a hub already, retrying until that works. Then runs the
/// hub, and keeps the kubeconfigs in the Secret current.
pub(super) async fn run(options: Options) -> Result<()> {
    let Options { listen, advertise, service, peers, secret, trust_domain, restore, password, mut hub, .. } = options;
    let trust_domain = TrustDomain::new(&trust_domain).context("reading --trust-domain")?;
    let config = kube::Config::incluster().context("`hub pod` runs only in Kubernetes: use `hub run` elsewhere")?;
    let cluster = kube::Client::try_from(config).context("using the pod's service account")?;
    // The hub's certificate must cover the Service, which is also the default public address.
    hub.names.extend(service.rsplit_once(':').map(|(host, _)| host.to_owned()));
    if hub.public_addresses.is_empty() {
        hub.public_addresses.push(service.clone());
    }
    let public_address = hub.public_addresses[0].clone();
    let separate_teams = options.separate_teams.unwrap_or(true);
    let pod =
        Pod { cluster, data_dir: hub.data_dir.clone(), listen, advertise, service, peers, secret, separate_teams };
    let mut stop = std::pin::pin!(shutdown_signal()?);
    let mut last_problem = String::new();

    // Recover a fleet from this volume if an administrator has asked for that, or finish an interrupted recovery.
    if run::is_hub(&pod.data_dir)
        && let Err(error) = Box::pin(pod.recover_if_asked()).await
    {
        tracing::error!("this hub starts as it was, since no fleet could be made from it: {error:#}");
    }
    survivor::finish(&pod.data_dir)?;

    // With an empty volume, try to create or join the fleet until it works. Log a problem only when it changes.
    while !run::is_hub(&pod.data_dir) {
        let restore = restore.clone().zip(password.clone()).map(|(file, password)| Restore { file, password });
        let attempt = async {
            let outcome = pod.create_or_join(&trust_domain, restore).await;
            if let Err(problem) = outcome.map_err(|error| format!("{error:#}")) {
                if problem != last_problem {
                    tracing::warn!("this hub is not in a fleet yet: {problem}");
                    last_problem = problem;
                }
                sleep(RETRY).await;
            }
        };
        tokio::select! {
            () = &mut stop => return Ok(()),
            () = Box::pin(attempt) => {}
        }
    }
    tokio::select! {
        ended = Box::pin(serve::run(hub)) => ended,
        never = Box::pin(pod.keep_kubeconfigs(&public_address)) => match never {},
    }
}

impl Pod {
    /// The pod's name, which is the first label of its advertised address.
    fn name(&self) -> &str {
        self.advertise.split('.').next().unwrap_or_default()
    }

    async fn read_secret(&self) -> Result<Secret> {
        let secrets = Api::<Secret>::default_namespaced(self.cluster.clone());
        let secret = timeout(REQUEST_TIMEOUT, secrets.get(&self.secret)).await;
        let secret = secret.context("the API server does not answer")?;
        secret.with_context(|| format!("reading the Secret {}", self.secret))
    }

    async fn patch_secret(&self, patch: &Value) -> Result<()> {
        let path = format!("/api/v1/namespaces/{}/secrets/{}", self.cluster.default_namespace(), self.secret);
        let stored = client::patch(&self.cluster, &path, patch).await;
        stored.map(drop).with_context(|| format!("writing the Secret {}", self.secret))
    }

    /// Whether any pod of the StatefulSet accepts connections. A pod listens only once it belongs to a fleet, so an
    /// open port shows that a fleet exists.
    async fn is_any_hub_running(&self) -> bool {
        let addresses = tokio::net::lookup_host(&self.peers).await.into_iter().flatten();
        let connect = |address| timeout(REQUEST_TIMEOUT, tokio::net::TcpStream::connect(address));
        futures::future::join_all(addresses.map(connect)).await.iter().any(|outcome| matches!(outcome, Ok(Ok(_))))
    }

    /// Prepares a new fleet from this pod's volume, if the Secret's `RECOVER_FROM` annotation names this pod.
    async fn recover_if_asked(&self) -> Result<()> {
        // Ignore errors, because a hub must be able to start while the Kubernetes API server is down.
        let annotations = self.read_secret().await.ok().and_then(|secret| secret.metadata.annotations);
        if annotations.unwrap_or_default().get(RECOVER_FROM).is_none_or(|pod| pod != self.name()) {
            return Ok(());
        }
        // Clear the request first, so that it applies to this start only. If it stayed, a restart after a later power
        // cut would split the fleet.
        self.patch_secret(&json!({ "metadata": { "annotations": { RECOVER_FROM: null } } })).await?;
        ensure!(!self.is_any_hub_running().await, "another hub runs, so this is not the only survivor");
        survivor::prepare(&self.data_dir, self.listen, &self.advertise).await
    }

    /// If joining failed because no hub is reachable or ready, returns an error that says how to recover from a lost
    /// majority. Other errors are returned unchanged.
    fn explain(&self, error: anyhow::Error) -> anyhow::Error {
        let cause = match error.downcast_ref::<Failure>() {
            Some(Failure::Unreachable { why, .. }) => why.clone(),
            Some(failure) if failure.is_transient() => failure.to_string(),
            _ => return error,
        };
        anyhow!(
            "no hub is ready at {} ({cause}). If only one pod still has its volume, run `kubectl -n {} annotate secret {} \
             {RECOVER_FROM}=POD` and delete that pod, but not its claim: see \"After losing the majority\" in \
             docs/guides/deploying-hubs.md",
            self.service,
            self.cluster.default_namespace(),
            self.secret
        )
    }

    /// Makes one attempt to turn the empty volume into a hub. If no hub runs, the first pod restores the snapshot, or
    /// creates a fleet if the Secret is empty. Otherwise the pod joins.
    async fn create_or_join(&self, trust_domain: &TrustDomain, restore: Option<Restore>) -> Result<()> {
        let kubeconfig = self.read_secret().await?.data.unwrap_or_default().remove(IN_CLUSTER).map(|bytes| bytes.0);
        let is_running = self.is_any_hub_running().await;
        let is_first = self.name().ends_with("-0");
        let data_dir = self.data_dir.clone();
        let listen = self.listen;
        let advertise = Some(self.advertise.clone());
        match (kubeconfig, restore) {
            (_, Some(Restore { file, password })) if is_first && !is_running => {
                snapshot::restore(file, &password, data_dir, listen, advertise, snapshot::SETTLE).await?;
            }
            (Some(kubeconfig), _) => {
                let joined = self.join(&String::from_utf8_lossy(&kubeconfig)).await;
                joined.map_err(|error| self.explain(error))?;
            }
            (None, _) if is_first && !is_running => {
                let trust_domain = trust_domain.clone();
                let separate_teams = self.separate_teams;
                run::init(InitOptions { data_dir, listen, advertise, trust_domain, etcd: None, separate_teams })?;
                tracing::info!("created a new fleet");
            }
            (None, _) => bail!("waiting for a running hub to fill the Secret {}", self.secret),
        }
        Ok(())
    }

    /// Joins the fleet with the administrator's `kubeconfig`, after removing any earlier hub at this pod's address.
    async fn join(&self, kubeconfig: &str) -> Result<()> {
        let file = tempfile::NamedTempFile::new().context("making a temporary file")?;
        write_private(file.path(), kubeconfig)?;
        let client = client::connect(Some(file.path().to_owned())).await?;
        for hub in hubs::members(&client).await? {
            if hub["address"] == self.advertise.as_str()
                && let Some(id) = hub["id"].as_u64()
            {
                tracing::warn!(id, "this pod has lost its volume: removing the hub that it was");
                hubs::remove(&client, id, REMOVAL_TIMEOUT).await?;
            }
        }
        let answer = client::post(&client, "/apis/fluvial.io/v1alpha1/tokens", &json!({ "hub": true })).await?;
        let answer: Value = serde_json::from_str(&answer).context("reading the hub's response")?;
        let options = JoinOptions {
            hub_url: self.service.clone(),
            token: answer["token"].as_str().context("the hub's response has no token")?.into(),
            data_dir: self.data_dir.clone(),
            listen: self.listen,
            advertise: Some(self.advertise.clone()),
            etcd: None,
        };
        let joined = run::join(options).await?;
        tracing::info!(id = joined.node_id, "joined the fleet");
        Ok(())
    }

    /// Keeps the administrator's kubeconfigs in the Secret current: stores them at the start, after a rotation of the
    /// CA, and after `RENEW_AFTER`.
    async fn keep_kubeconfigs(&self, public_address: &str) -> Infallible {
        let mut last_stored = None;
        let mut failing_since = None;
        loop {
            let directory = DataDirectory::new(&self.data_dir);
            // The trusted certificates and the active CA. A change of either means that the CA was rotated.
            let trust = (directory.certificates().ok(), directory.authority().ok().map(|active| active.spki_pin()));
            let is_due = last_stored.as_ref().is_none_or(|(old_trust, stored_at): &(_, Instant)| {
                *old_trust != trust || stored_at.elapsed() > RENEW_AFTER
            });
            if is_due {
                match self.store_kubeconfigs(public_address).await {
                    Ok(()) => {
                        last_stored = Some((trust, Instant::now()));
                        failing_since = None;
                    }
                    Err(error) => {
                        // Storing fails for some seconds while a hub starts, so warn only if the failure lasts.
                        let first_failure = *failing_since.get_or_insert_with(Instant::now);
                        if first_failure.elapsed() > WARN_AFTER {
                            tracing::warn!("the administrator's kubeconfig is not stored: {error:#}");
                            failing_since = None;
                        }
                    }
                }
            }
            sleep(RETRY).await;
        }
    }

    /// Issues the administrator's kubeconfigs for the `public` address and for the Service, and writes them to the
    /// Secret.
    async fn store_kubeconfigs(&self, public: &str) -> Result<()> {
        let kubeconfig = |address: &str| run::admin_kubeconfig(&self.data_dir, &format!("https://{address}"));
        let public = kubeconfig(public)?;
        let in_cluster = kubeconfig(&self.service)?;
        // Only a hub that knows a leader may overwrite the kubeconfigs, so try the new one against this hub first.
        let file = tempfile::NamedTempFile::new().context("making a temporary file")?;
        write_private(file.path(), &in_cluster)?;
        self.check_serves(file.path()).await?;
        self.patch_secret(&json!({ "stringData": { PUBLIC: public, IN_CLUSTER: in_cluster } })).await
    }

    /// Fails unless this pod's hub accepts `kubeconfig` and knows a leader.
    async fn check_serves(&self, kubeconfig: &Path) -> Result<()> {
        let own = format!("https://127.0.0.1:{}", self.listen.port());
        let client = client::connect_to(Some(kubeconfig.to_owned()), Some(&own)).await?;
        ensure!(hubs::members(&client).await?.iter().any(|hub| hub["leader"] == true), "no leader is known");
        Ok(())
    }
}
