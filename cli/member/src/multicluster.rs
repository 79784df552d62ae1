//! `fluvial multicluster`: a client of both the hub and a management cluster. It is MultiKueue's external dispatcher
//! (`dispatcher`), and exchanges ClusterProfiles (`profiles`).
//!
//! The command keeps no state, and survives outages of the hub and of the management cluster. It connects to the hub
//! anew for each pass, so a renewed kubeconfig needs no restart.

mod dispatcher;
mod profiles;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::{ArgGroup, Args};
use fluvial_client::args::duration;
use fluvial_client::{client, signals};
use futures::FutureExt as _;
use kube::Config;

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("tasks").args(["dispatch", "publish_profiles", "import_profiles"]).multiple(true).required(true)))]
pub struct Arguments {
    /// The kubeconfig of the management cluster. Default: the pod's service account.
    #[arg(long, value_name = "FILE")]
    cluster_kubeconfig: Option<PathBuf>,
    #[command(flatten)]
    dispatcher: dispatcher::Options,
    #[command(flatten)]
    profiles: profiles::Options,
    /// How often profiles are compared, and waiting Workloads ranked again.
    #[arg(long, default_value = "10s", value_parser = duration)]
    interval: Duration,
}

/// Runs the MultiKueue dispatcher and the exchange of ClusterProfiles, whichever are enabled, until SIGINT or SIGTERM.
///
/// # Errors
/// If a kubeconfig is missing, or the management cluster's cannot be used.
pub async fn run(kubeconfig: Option<PathBuf>, arguments: Arguments) -> Result<()> {
    let Arguments { cluster_kubeconfig, dispatcher, profiles, interval } = arguments;
    let hub_kubeconfig = client::kubeconfig(kubeconfig)?;
    let config = match cluster_kubeconfig {
        Some(path) => {
            let reading_context = || format!("reading {}", path.display());
            let file = fluvial_kube::read_kubeconfig(&path).with_context(reading_context)?;
            fluvial_kube::config(&file).with_context(reading_context)?
        }
        None => Config::incluster().context("outside a pod, name the management cluster with --cluster-kubeconfig")?,
    };
    let management_client = fluvial_kube::client(config).context("creating a client for the management cluster")?;
    let stopped = signals::shutdown_signal()?;
    let tasks = futures::future::join(
        dispatcher::run(&dispatcher, &hub_kubeconfig, &management_client, interval).boxed_local(),
        profiles::run(&profiles, &hub_kubeconfig, &management_client, interval).boxed_local(),
    );
    tokio::select! {
        () = stopped => {}
        _ = tasks => {}
    }
    Ok(())
}
