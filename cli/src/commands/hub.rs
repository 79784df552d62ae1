//! `fluvial hub`: creates and runs hubs, and saves and restores snapshots. The other subcommands are in [`hubs`].

pub(crate) mod snapshot;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand};
use fluvial_certs::TrustDomain;
use fluvial_client::args::{duration, join_token};
use fluvial_client::client::write_private;
use fluvial_client::commands::hubs;
use fluvial_client::signals::shutdown_signal;
use fluvial_hub::run::{self, HubConfig, InitOptions, JoinOptions, LogLimits, RunningHub};
use secrecy::SecretString;

use super::hub_store::{StoreArgs, password};
use crate::catalog_options::CatalogOptions;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create the first hub: its data directory, a CA, and an administrator's kubeconfig.
    Init {
        #[arg(long)]
        data_dir: PathBuf,
        /// The address to listen on.
        #[arg(long)]
        listen: SocketAddr,
        /// Where to write the administrator's kubeconfig.
        #[arg(long)]
        kubeconfig: PathBuf,
        /// The HOST:PORT that others connect to. Default: the --listen address.
        #[arg(long)]
        advertise: Option<String>,
        #[arg(long, default_value = "fluvial.local")]
        trust_domain: String,
        #[command(flatten)]
        store: StoreArgs,
    },
    /// Add a hub to a fleet, with a token from `fluvial token create --hub`.
    Join {
        /// A hub of the federation, https://HOST:PORT.
        #[arg(long)]
        hub: String,
        #[arg(long, env = "FLUVIAL_TOKEN", hide_env_values = true, value_parser = join_token)]
        token: String,
        #[arg(long)]
        data_dir: PathBuf,
        #[arg(long)]
        listen: SocketAddr,
        #[arg(long)]
        advertise: Option<String>,
        #[command(flatten)]
        store: StoreArgs,
    },
    /// Run a hub that `init` or `join` created, until SIGINT or SIGTERM.
    Run {
        #[arg(long)]
        data_dir: PathBuf,
        /// Lifetime of the certificates that this hub issues; they are renewed halfway through.
        #[arg(long, default_value = "24h", value_parser = certificate_lifetime)]
        certificate_lifetime: Duration,
        /// How long after its expiry the certificate of an agent or a node is still renewed; 0 for never.
        #[arg(long, default_value = "30d", value_parser = grace_period)]
        certificate_grace_period: Duration,
        #[command(flatten)]
        catalog: CatalogOptions,
        /// Overrides the saved address or user for the same etcd.
        #[command(flatten)]
        store: StoreArgs,
        #[command(flatten)]
        log: Log,
    },
    #[command(flatten)]
    Client(hubs::Command),
    /// Back up and restore the hubs' state.
    #[command(subcommand)]
    Snapshot(snapshot::Command),
}

/// Raft log limits, for hubs with little disk and for tests. All hubs of a federation should use the same values.
#[derive(Debug, Args)]
#[command(next_help_heading = "Advanced")]
pub(crate) struct Log {
    /// Compact the Raft log after this many entries.
    #[arg(long, default_value_t = LogLimits::default().snapshot_after, value_parser = clap::value_parser!(u64).range(1..))]
    snapshot_after: u64,
    /// Entries to keep after compaction; a hub that is further behind receives a snapshot.
    #[arg(long, default_value_t = LogLimits::default().keep)]
    keep_log: u64,
}

pub(crate) async fn run(kubeconfig: Option<PathBuf>, command: Command) -> Result<()> {
    match command {
        Command::Init { data_dir, listen, kubeconfig, advertise, trust_domain, store } => {
            let etcd = store.etcd()?;
            let trust_domain = TrustDomain::new(&trust_domain).context("reading --trust-domain")?;
            let report = run::init(InitOptions { data_dir: data_dir.clone(), listen, advertise, trust_domain, etcd })?;
            let url = format!("https://{}", report.record.advertise);
            write_private(&kubeconfig, &run::admin_kubeconfig(&data_dir, &url)?)?;
            eprintln!(
                "hub {} was created for {url}; start it: fluvial hub run --data-dir {}",
                report.record.node_id,
                data_dir.display()
            );
            Ok(())
        }
        Command::Join { hub, token, data_dir, listen, advertise, store } => {
            let options = JoinOptions {
                hub_url: hub,
                token: SecretString::from(token),
                data_dir: data_dir.clone(),
                listen,
                advertise,
                etcd: store.etcd()?,
            };
            let record = run::join(options).await?;
            eprintln!(
                "hub {} is ready to join; start it: fluvial hub run --data-dir {}",
                record.node_id,
                data_dir.display()
            );
            Ok(())
        }
        Command::Run { data_dir, certificate_lifetime, certificate_grace_period, catalog, log, store } => {
            serve(data_dir, certificate_lifetime, certificate_grace_period, catalog, log, store).await
        }
        Command::Client(command) => hubs::run(kubeconfig, command).await,
        Command::Snapshot(command) => snapshot::run(kubeconfig, command).await,
    }
}

/// Parses a lifetime. It must be long enough for renewal over a slow link, and at most a year.
fn certificate_lifetime(text: &str) -> Result<Duration, String> {
    const ALLOWED: std::ops::RangeInclusive<Duration> = Duration::from_secs(10)..=Duration::from_secs(365 * 86_400);
    let lifetime = duration(text)?;
    if ALLOWED.contains(&lifetime) { Ok(lifetime) } else { Err(format!("\"{text}\" must be from 10s to 365d")) }
}

fn grace_period(text: &str) -> Result<Duration, String> {
    if matches!(text, "0" | "0s" | "0m" | "0h" | "0d") { Ok(Duration::ZERO) } else { duration(text) }
}

async fn serve(
    data_dir: PathBuf,
    certificate_lifetime: Duration,
    certificate_grace_period: Duration,
    catalog: CatalogOptions,
    log: Log,
    store: StoreArgs,
) -> Result<()> {
    let log = LogLimits { snapshot_after: log.snapshot_after, keep: log.keep_log, ..LogLimits::default() };
    let etcd = store.etcd()?;
    let lineage_server = catalog.lineage_server()?;
    let config = || HubConfig {
        certificate_lifetime,
        certificate_grace_period,
        postgres_listen: catalog.postgres_listen,
        lineage_server: lineage_server.clone(),
        log,
        etcd: etcd.clone(),
        etcd_password: password(),
        ..HubConfig::new(&data_dir)
    };
    let started = |hub: &RunningHub| eprintln!("hub {} listens on {}", hub.record().node_id, hub.address());
    Ok(run::restart::run(config, shutdown_signal()?, started).await?)
}
