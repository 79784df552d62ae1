//! `fluvial member`: join a cluster, run its agent, take over from Fluid, and generate Kubernetes manifests, CRDs and
//! the image.

mod adopt;
mod cluster;
mod image;
mod install;
mod manifest;
pub mod metrics;
mod namespace_roles;
pub mod parse;
mod s3;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use clap::{Args, Subcommand};
use fluvial_client::args::{bytes, duration};
use fluvial_client::output;
use fluvial_client::signals::shutdown_signal;
use fluvial_member_agent::MemoryLimit;
use fluvial_member_agent::machine::platform::host::TierConfig;
use fluvial_member_agent::network::join::{JoinConfig, Registration, register};
use fluvial_member_agent::run::{Agent, AgentConfig};
use fluvial_member_agent::uplink::UplinkState;
use futures::future::LocalBoxFuture;
use secrecy::SecretString;

pub(super) use self::parse::{label, tier};
use super::kubernetes;
use crate::engines::EngineOptions;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Join this machine or a Kubernetes cluster to the fleet, with a token from `fluvial token create`.
    Join {
        /// What joins: this machine, or the Kubernetes cluster that --kubeconfig names.
        #[arg(long, value_enum, default_value_t)]
        platform: kubernetes::Kind,
        #[command(flatten)]
        manifest: manifest::Options,
        /// The agent's data directory, for --platform host.
        #[arg(long)]
        data_dir: Option<PathBuf>,
        /// How long to wait for approval, or for a Kubernetes cluster to join.
        #[arg(long, default_value = "5m", value_parser = duration)]
        timeout: Duration,
    },
    /// Print the manifest that installs a member into Kubernetes, for `kubectl apply --server-side`.
    Manifest(manifest::Options),
    /// Print the Roles by which namespaces let the agent read their Secrets and job logs, for `kubectl apply`.
    Grants(namespace_roles::Options),
    /// Take over the Datasets, claims and finalizers of a Kubernetes cluster from which Fluid was uninstalled.
    Adopt(adopt::Options),
    /// Write a container image of this program.
    Image(image::Options),
    /// Run the agent of a cluster that has joined, until SIGINT or SIGTERM.
    Run {
        #[arg(long)]
        data_dir: PathBuf,
        /// A hub to try besides those that the agent knows, such as one that was restored at a new address.
        #[arg(long = "hub", value_name = "https://HOST:PORT", value_parser = hub_address)]
        hubs: Vec<String>,
        /// A cache tier: MEM, SSD or HDD, its directory and its size; list the fastest first. Default: one SSD tier in
        /// the data directory. Above HIGH percent, files cached on demand are evicted down to LOW percent (default
        /// 95-90).
        #[arg(long = "tier", value_name = "MEDIUM=DIR[:BYTES[:HIGH-LOW]]", value_parser = tier)]
        tiers: Vec<TierConfig>,
        /// Leave caching to the other nodes of the cluster.
        #[arg(long, conflicts_with = "tiers")]
        no_cache: bool,
        /// How often each cached file is read again in the background, to find damage.
        #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "7d")]
        check_cache_every: Duration,
        /// Disk space for the pending uploads of each writable mount, such as 50Gi. A larger file must be written in
        /// order.
        #[arg(long, value_name = "BYTES", value_parser = bytes, default_value = "10Gi")]
        staging: u64,
        /// The agent's memory limit, at least 192Mi. It excludes mount processes, and a backup repository's index and
        /// key.
        #[arg(long, value_name = "BYTES", value_parser = memory, default_value = "640Mi")]
        memory: MemoryLimit,
        /// The node's name. Default: the host name.
        #[arg(long)]
        node_name: Option<String>,
        /// A label of the node, such as topology.kubernetes.io/zone=a.
        #[arg(long = "node-label", value_name = "KEY=VALUE", value_parser = label)]
        node_labels: Vec<(String, String)>,
        /// Listen address for this cluster's nodes, and for other agents that relay reads through this one.
        #[arg(long, value_name = "IP:PORT", value_parser = fluvial_client::args::listen_address)]
        listen: Option<SocketAddr>,
        /// The HOST:PORT that others connect to. Default: the --listen address.
        #[arg(long, value_name = "HOST:PORT", requires = "listen", value_parser = fluvial_client::args::advertised_address)]
        advertise: Option<String>,
        /// The HOST:PORT at which the agents of other clusters reach the --listen port, such as a load balancer.
        /// Default: the --advertise address.
        #[arg(long, value_name = "HOST:PORT", env = "FLUVIAL_PUBLIC_ADDRESS", requires = "listen", value_parser = parse::public_address)]
        public_address: Option<String>,
        /// The user, by name or ID, that jobs run as on this machine.
        #[arg(long, value_name = "USER", value_parser = user, default_value = "65534")]
        process_user: (u32, u32),
        #[command(flatten)]
        volumes: Volumes,
        #[command(flatten)]
        metrics: Box<metrics::MetricsOptions>,
        #[command(flatten)]
        s3: Box<s3::S3Options>,
        #[command(flatten)]
        kubernetes: Box<kubernetes::Options>,
    },
    /// Print the CustomResourceDefinitions, for `kubectl apply --server-side`.
    Crds {
        /// Write one file per CRD to this directory instead.
        #[arg(long, value_name = "DIR")]
        output: Option<PathBuf>,
    },
}

/// Options for providing datasets on this machine.
#[derive(Debug, Args)]
pub struct Volumes {
    /// Serve the CSI driver on this socket.
    #[arg(long, value_name = "unix:///PATH", value_parser = socket)]
    pub(super) csi_endpoint: Option<PathBuf>,
    /// Register the CSI driver with the kubelet in this directory, such as /var/lib/kubelet; also the default place of
    /// the socket.
    #[arg(long, value_name = "DIR")]
    pub(super) kubelet: Option<PathBuf>,
    /// Run mount processes in their own cgroup below this directory (/sys/fs/cgroup), so that they outlive this
    /// container.
    #[arg(long, value_name = "DIR")]
    pub(super) control_groups: Option<PathBuf>,
    /// Allow local sources only below this directory.
    #[arg(long, value_name = "DIR")]
    pub(super) local: Option<PathBuf>,
    #[command(flatten)]
    engines: EngineOptions,
}

impl Volumes {
    /// An agent configuration with these options.
    pub(super) fn config(self) -> Result<AgentConfig> {
        let Self { csi_endpoint: csi, kubelet, control_groups, local: folder, engines } = self;
        Ok(AgentConfig { csi, kubelet, control_groups, folder, engines: engines.config()?, ..AgentConfig::default() })
    }
}

/// Parses `unix:///PATH`, or a plain absolute path.
pub(super) fn socket(text: &str) -> Result<PathBuf, String> {
    let path = text.strip_prefix("unix://").unwrap_or(text);
    if path.starts_with('/') {
        Ok(path.into())
    } else {
        Err(format!("invalid socket address \"{text}\": write unix:///PATH"))
    }
}

pub(super) fn hub_address(text: &str) -> Result<String, String> {
    fluvial_member_agent::network::connect::address(text).map_err(|error| error.to_string())
}

pub(super) fn memory(text: &str) -> Result<MemoryLimit, String> {
    MemoryLimit::new(bytes(text)?)
        .ok_or_else(|| format!("memory limit \"{text}\" is too low: an agent needs at least 192Mi"))
}

/// Resolves a user name or id to its uid and gid.
fn user(text: &str) -> Result<(u32, u32), String> {
    fluvial_member_agent::machine::processes::user(text).map_err(|error| error.to_string())
}

/// Runs the command. The future is boxed so that it is compiled in this crate and not in the caller's.
pub fn run(
    kubeconfig: Option<PathBuf>,
    command: Command,
    build_sbom: image::BuildSbom,
) -> LocalBoxFuture<'static, Result<()>> {
    Box::pin(dispatch(kubeconfig, command, build_sbom))
}

/// Runs a subcommand of `fluvial member`.
async fn dispatch(kubeconfig: Option<PathBuf>, command: Command, build_sbom: image::BuildSbom) -> Result<()> {
    match command {
        Command::Join { platform: kubernetes::Kind::Kubernetes, manifest, data_dir, timeout } => {
            if data_dir.is_some() {
                bail!(
                    "--data-dir applies only to a machine: on Kubernetes, the agent's state is stored in the cluster"
                );
            }
            install::join(kubeconfig, manifest, timeout).await
        }
        // A plain machine joins from this process, and keeps its identity in the data directory.
        Command::Join { manifest, data_dir, timeout, .. } => {
            let manifest::Options { hub, token, cluster, .. } = manifest;
            let data_dir = data_dir.context("--data-dir DIR is required: the directory for the agent's files")?;
            let data_dir_text = data_dir.display().to_string();
            let token = SecretString::from(token);
            let config = JoinConfig { hub, token, data_dir, cluster, node: None };
            let registration = Registration { timeout: Some(timeout), ..Registration::default() };
            let membership =
                register(config, registration, |reason| fluvial_client::eprintln_or_drop!("waiting: {reason}")).await?;
            fluvial_client::eprintln_or_drop!(
                "cluster \"{}\" has joined; start it: fluvial member run --data-dir {data_dir_text}",
                membership.cluster
            );
            Ok(())
        }
        Command::Manifest(options) => output::print(&options.render()?),
        Command::Grants(options) => Box::pin(options.print(kubeconfig)).await,
        Command::Adopt(options) => Box::pin(options.run(kubeconfig)).await,
        Command::Image(options) => options.write(build_sbom),
        Command::Run {
            data_dir,
            hubs,
            tiers,
            no_cache: without_cache,
            check_cache_every,
            staging,
            memory,
            node_name,
            node_labels,
            listen,
            advertise,
            public_address,
            process_user,
            volumes,
            metrics,
            s3,
            kubernetes,
        } => {
            // Convert the options to the configuration of an agent, and run that agent until it is stopped.
            let labels = node_labels.into_iter().collect();
            let staging_bytes = Some(staging);
            let kubernetes = kubernetes.platform()?;
            if let Some(platform) = &kubernetes {
                // Joining may wait days for approval. Listen for signals meanwhile, because the first process of a
                // container has no default handlers.
                tokio::select! {
                    identified = Box::pin(platform.identify(&data_dir)) => identified?,
                    () = shutdown_signal()? => return Ok(()),
                }
            }
            let process_user = Some(process_user);
            let base_config = AgentConfig {
                hubs,
                memory,
                without_cache,
                cache_check_interval: Some(check_cache_every),
                public_address,
                kubernetes,
                process_user,
                metrics: metrics.config(),
                reads: s3.config(),
                ..volumes.config()?
            };
            serve(AgentConfig { data_dir, tiers, staging_bytes, node_name, labels, listen, advertise, ..base_config })
                .await
        }
        Command::Crds { output } => write_crds(output.as_deref()),
    }
}

/// Prints the CRDs, or writes one file for each into `folder`.
fn write_crds(folder: Option<&Path>) -> Result<()> {
    let files = fluvial_operator::crd::files()?;
    let Some(folder) = folder else {
        let documents: Vec<String> = files.into_iter().map(|file| file.yaml).collect();
        return output::print(&documents.join("---\n"));
    };
    std::fs::create_dir_all(folder).with_context(|| format!("making {}", folder.display()))?;
    for file in files {
        let path = folder.join(&file.name);
        std::fs::write(&path, file.yaml).with_context(|| format!("writing {}", path.display()))?;
    }
    Ok(())
}

/// Runs the agent until SIGINT or SIGTERM, and logs each change of its connection to the hub. Fails if the agent exits
/// by itself.
pub(super) async fn serve(config: AgentConfig) -> Result<()> {
    let mut stop = std::pin::pin!(shutdown_signal()?);
    let agent = Agent::start(config).await?;
    let mut state = agent.state();
    let cluster = format!("cluster \"{}\"", agent.cluster());
    let (who, peer) = match agent.node() {
        Some(node) => (format!("node \"{node}\" of {cluster}"), "the cluster's agent"),
        None => (cluster, "hub"),
    };
    let refuser = if agent.node().is_some() { peer } else { "the hub" };
    let outcome = loop {
        match &*state.borrow_and_update() {
            UplinkState::Connecting | UplinkState::Stopped => {}
            UplinkState::Connected { hub } => tracing::info!("{who} is connected to {peer} {hub}"),
            UplinkState::NeedsUpgrade { message } => {
                tracing::warn!("{who} gets no new work: {message}")
            }
            UplinkState::Conflict { message } | UplinkState::Revoked { message } => {
                tracing::error!("{who}: {refuser} refuses this agent: {message}");
            }
        }
        tokio::select! {
            () = &mut stop => {
                tracing::info!("the agent of {who} is shutting down");
                break Ok(());
            }
            changed = state.changed() => if changed.is_err() {
                break Err(anyhow!("the agent of {who} exited unexpectedly"));
            },
        }
    };
    agent.shutdown().await;
    outcome
}

#[cfg(test)]
mod tests {
    use fluvial_engine::nodecache::Watermarks;

    use super::*;

    #[test]
    fn a_socket_is_a_path_with_or_without_its_scheme() {
        assert_eq!(socket("unix:///run/csi.sock"), socket("/run/csi.sock"));
        for bad in ["", "unix://csi.sock", "tcp://127.0.0.1:1"] {
            assert!(socket(bad).unwrap_err().contains("unix:///PATH"), "{bad}");
        }
    }

    #[test]
    fn tiers_are_read_with_their_size() {
        let expected = |medium: &str, dir: &str, quota_bytes| TierConfig {
            medium: medium.into(),
            dir: dir.into(),
            quota_bytes,
            watermarks: Watermarks::default(),
        };
        assert_eq!(tier("SSD=/cache"), Ok(expected("SSD", "/cache", None)));
        assert_eq!(tier("MEM=/dev/shm/f:512Mi"), Ok(expected("MEM", "/dev/shm/f", Some(512 << 20))));
        assert_eq!(tier("HDD=d:500G"), Ok(expected("HDD", "d", Some(500_000_000_000))));
        assert_eq!(tier("HDD=d:1"), Ok(expected("HDD", "d", Some(1))));
        let marked =
            TierConfig { watermarks: Watermarks { high: 80, low: 60 }, ..expected("SSD", "/c", Some(1 << 30)) };
        assert_eq!(tier("SSD=/c:1Gi:80-60"), Ok(marked));
        for bad in ["SSD=/c:1Gi:60-80", "SSD=/c:1Gi:80-", "SSD=/c:1Gi:101-60", "SSD=/c:1Gi:80-0"] {
            assert!(tier(bad).unwrap_err().contains("its watermarks"), "{bad}");
        }
        for bad in ["", "SSD", "TAPE=/t", "SSD=", "SSD=:1", "SSD=/c:", "SSD=/c:0", "SSD=/c:1,5Gi", "SSD=/c:99999999Ti"]
        {
            assert!(tier(bad).unwrap_err().starts_with(&format!("\"{bad}\" is not a valid tier")), "{bad}");
        }
    }
}
