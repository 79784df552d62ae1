//! `fluvial hub`: creates and runs hubs, and saves and restores snapshots. The other subcommands are in [`hubs`].

mod pod;
mod serve;
pub(crate) mod snapshot;

use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::{Context as _, Result, ensure};
use clap::Subcommand;
use fluvial_certs::identity::TrustDomain;
use fluvial_client::args::join_token;
use fluvial_client::commands::fleet::hubs;
use fluvial_hub::run::{self, InitOptions, JoinOptions};
use fluvial_hub_fleet::data_dir::DataDirectory;
use secrecy::SecretString;

use super::hub_store::StoreArgs;
use crate::admin_kubeconfig;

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
        /// With false, a new fleet gets the AccessGrant "open", which lets every namespace use every place. Default:
        /// true.
        #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
        separate_teams: Option<bool>,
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
    /// Issue an administrator's kubeconfig from a hub's data directory, for example after the last one has expired.
    ///
    /// It needs no kubeconfig, and the hub may be running. It lasts a year, and that hub renews the file.
    Kubeconfig {
        #[arg(long)]
        data_dir: PathBuf,
        /// Where to write it.
        #[arg(short, long)]
        file: PathBuf,
        /// The hub's address in it. Default: the one that this hub advertises.
        #[arg(long, value_name = "https://HOST:PORT")]
        server: Option<String>,
    },
    /// Run a hub that `init` or `join` created, until SIGINT or SIGTERM.
    Run(serve::Options),
    /// Run a hub as a pod of the hubs' Helm chart. It creates or joins the fleet by itself.
    Pod(Box<pod::Options>),
    #[command(flatten)]
    Client(hubs::Command),
    /// Back up and restore the hubs' state.
    #[command(subcommand)]
    Snapshot(snapshot::Command),
}

/// Runs a subcommand of `fluvial hub`. `init` and `join` only prepare a data directory, from which `run` then starts
/// the hub.
pub(crate) async fn run(kubeconfig: Option<PathBuf>, command: Command) -> Result<()> {
    match command {
        Command::Init { data_dir, listen, kubeconfig, advertise, trust_domain, separate_teams, store } => {
            let separate_teams = separate_teams.unwrap_or(true);
            let etcd = store.etcd()?;
            let trust_domain = TrustDomain::new(&trust_domain).context("reading --trust-domain")?;
            let options =
                InitOptions { data_dir: data_dir.clone(), listen, advertise, trust_domain, etcd, separate_teams };
            let report = run::init(options)?;
            let url = format!("https://{}", report.record.advertise);
            admin_kubeconfig::write(&data_dir, &url, &kubeconfig)?;
            fluvial_client::eprintln_or_drop!(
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
            fluvial_client::eprintln_or_drop!(
                "hub {} is ready to join; start it: fluvial hub run --data-dir {}",
                record.node_id,
                data_dir.display()
            );
            Ok(())
        }
        Command::Kubeconfig { data_dir, file, server } => {
            let record = DataDirectory::new(&data_dir).record()?;
            let url = server.unwrap_or_else(|| format!("https://{}", record.advertise));
            ensure!(url.starts_with("https://"), "--server {url}: expected https://HOST:PORT");
            admin_kubeconfig::write(&data_dir, &url, &file)?;
            fluvial_client::eprintln_or_drop!("wrote {}: user \"admin\" at {url}, for a year", file.display());
            Ok(())
        }
        Command::Run(options) => serve::run(options).await,
        Command::Pod(options) => Box::pin(pod::run(*options)).await,
        Command::Client(command) => hubs::run(kubeconfig, command).await,
        Command::Snapshot(command) => snapshot::run(kubeconfig, command).await,
    }
}
