//! `fluvial node`: join and run additional machines of a cluster, besides the one with the cluster's agent.

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use clap::Subcommand;
use fluvial_base::helpers::text;
use fluvial_client::args::join_token;
use fluvial_client::client;
use fluvial_client::kinds::in_path;
use fluvial_client::signals::shutdown_signal;
use fluvial_client::{objects, output};
use fluvial_kinds::display;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::resource::Resource as _;
use fluvial_member_agent::MemoryLimit;
use fluvial_member_agent::machine::engines::Launcher;
use fluvial_member_agent::machine::platform::host::TierConfig;
use fluvial_member_agent::network::join::JoinConfig;
use fluvial_member_agent::network::join::{Joins, PodConfig, join_as_pod};
use fluvial_member_agent::peers::relay::serve::Claims;
use fluvial_member_agent::run::{Agent, AgentConfig, Downloaded};
use fluvial_member_agent::state::locate;
use fluvial_mount::device::{FS_TYPE, mounted_at};
use futures::future::LocalBoxFuture;
use jiff::Timestamp;
use secrecy::SecretString;
use serde_json::json;

use super::member::metrics::MetricsOptions;
use super::member::{Volumes, hub_address, label, memory, serve, tier};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Add this machine to an existing cluster, with a token from `fluvial token create --cluster`.
    Join {
        /// A hub, https://HOST:PORT.
        #[arg(long)]
        hub: String,
        #[arg(long, env = "FLUVIAL_TOKEN", hide_env_values = true, value_parser = join_token)]
        token: String,
        #[arg(long)]
        data_dir: PathBuf,
        /// The node's name, unique in the cluster.
        #[arg(long)]
        node_name: String,
        /// Fail unless the token is for this cluster.
        #[arg(long)]
        cluster: Option<String>,
    },
    /// List the nodes that cache data, as their clusters last reported them.
    List {
        /// Only the nodes of this cluster.
        cluster: Option<String>,
        #[arg(short, long, value_enum, default_value_t)]
        output: output::Form,
    },
    /// Remove a node and revoke its certificates.
    Remove { cluster: String, node: String },
    /// Run the agent of a node that has joined, until SIGINT or SIGTERM.
    Run {
        #[arg(long)]
        data_dir: PathBuf,
        /// A hub to try besides those that the node knows, such as one that was restored at a new address.
        #[arg(long = "hub", value_name = "https://HOST:PORT", value_parser = hub_address)]
        hubs: Vec<String>,
        /// First join as a pod, with the credentials in this directory.
        #[arg(long, value_name = "DIR", requires = "node_name")]
        pod_identity: Option<PathBuf>,
        /// The node that the pod runs on.
        #[arg(long, requires = "pod_identity")]
        node_name: Option<String>,
        /// A cache tier: MEM, SSD or HDD, its directory and its size; list the fastest first. Default: one SSD tier in
        /// the data directory.
        #[arg(long = "tier", value_name = "MEDIUM=DIR[:BYTES[:HIGH-LOW]]", value_parser = tier)]
        tiers: Vec<TierConfig>,
        /// The agent's memory limit, at least 192Mi.
        #[arg(long, value_name = "BYTES", value_parser = memory, default_value = "640Mi")]
        memory: MemoryLimit,
        /// A label of the node, such as topology.kubernetes.io/zone=a.
        #[arg(long = "node-label", value_name = "KEY=VALUE", value_parser = label)]
        node_labels: Vec<(String, String)>,
        /// Listen here for the other nodes of the cluster, to share the cache with them.
        #[arg(long, value_name = "IP:PORT", value_parser = fluvial_client::args::listen_address)]
        listen: Option<SocketAddr>,
        /// The HOST:PORT that others connect to. Default: the --listen address.
        #[arg(long, value_name = "HOST:PORT", requires = "listen", value_parser = fluvial_client::args::advertised_address)]
        advertise: Option<String>,
        /// Leave cache engines to pods of the cluster's agent, which listen on this address of the node.
        #[arg(long, value_name = "IP", requires = "pod_identity")]
        engine_pods_host: Option<IpAddr>,
        #[command(flatten)]
        volumes: Box<Volumes>,
        #[command(flatten)]
        metrics: Box<MetricsOptions>,
    },
    /// Run as a sidecar that mounts a claim's dataset for its pod, until SIGTERM.
    Sidecar {
        /// The claim, in the pod's namespace.
        #[arg(long)]
        claim: String,
        /// The directory to mount on; it is created if needed.
        #[arg(long, value_name = "DIR")]
        show: PathBuf,
        /// A directory with the pod's token and the details of the cluster's agent.
        #[arg(long, value_name = "DIR")]
        pod_identity: PathBuf,
        #[arg(long)]
        data_dir: PathBuf,
        /// The cache, as for `run`.
        #[arg(long = "tier", value_name = "MEDIUM=DIR[:BYTES[:HIGH-LOW]]", value_parser = tier)]
        tiers: Vec<TierConfig>,
        /// The agent's memory limit, at least 192Mi.
        #[arg(long, value_name = "BYTES", value_parser = memory, default_value = "256Mi")]
        memory: MemoryLimit,
        /// The pod's fsGroup, which may then read every file.
        #[arg(long, value_name = "GID")]
        fs_group: Option<u32>,
    },
    /// Run as an init container that downloads a claim's dataset for its pod.
    Download {
        /// The claim, in the pod's namespace.
        #[arg(long)]
        claim: String,
        /// The directory to fill. Whatever it has is removed.
        #[arg(long, value_name = "DIR")]
        into: PathBuf,
        /// Only this file or directory of the dataset.
        #[arg(long = "path", value_name = "PATH")]
        paths: Vec<String>,
        /// A directory with the pod's token and the details of the cluster's agent.
        #[arg(long, value_name = "DIR")]
        pod_identity: PathBuf,
        /// A directory for the identity and the state of this container.
        #[arg(long)]
        data_dir: PathBuf,
    },
    /// Export this pod's PersistentVolumeClaims to the cluster's nodes, until SIGTERM.
    Claims {
        /// The directory that has one subdirectory per claim.
        #[arg(long, value_name = "DIR")]
        folder: PathBuf,
        /// A claim or directory to export.
        #[arg(long, value_name = "CLAIM[/DIR]", required = true)]
        give: Vec<String>,
        /// Let the cluster's agent write to the only exported directory.
        #[arg(long)]
        writable: bool,
        /// A directory with the pod's token and the details of the cluster's agent.
        #[arg(long, value_name = "DIR")]
        pod_identity: PathBuf,
        #[arg(long)]
        data_dir: PathBuf,
        /// The address to listen on.
        #[arg(long, value_name = "IP:PORT", value_parser = fluvial_client::args::listen_address)]
        listen: SocketAddr,
        /// The address that the nodes connect to.
        #[arg(long, value_name = "HOST:PORT", value_parser = fluvial_client::args::advertised_address)]
        advertise: String,
    },
    /// Exit with 0 if a dataset is mounted on a directory.
    Shows { folder: PathBuf },
}

/// Prints the nodes of one cluster, or of all, with the usage of their caches.
async fn list(kubeconfig: Option<PathBuf>, cluster: Option<String>, form: output::Form) -> Result<()> {
    let client = client::connect(kubeconfig).await?;
    let clusters = match cluster {
        Some(name) => vec![objects::require::<Cluster>(&client, "", &name).await?],
        None => objects::list(&client, "").await?,
    };
    let mut items = Vec::new();
    let mut rows = Vec::new();
    for cluster in &clusters {
        let name = cluster.metadata.name.as_str();
        let state = cluster.state().as_str();
        for node in cluster.status.iter().flat_map(|status| &status.nodes) {
            let mut item = json!(node);
            item["cluster"] = json!(name);
            item["clusterState"] = json!(state);
            items.push(item);
            let cached = display::human_bytes(node.media.iter().map(|medium| medium.cached_bytes).sum());
            let capacity = display::human_bytes(node.media.iter().map(|medium| medium.capacity_bytes).sum());
            let zone = if node.zone.is_empty() { "-" } else { &node.zone };
            rows.push([node.node.as_str(), name, state, zone, &cached, &capacity].map(text::plain).to_vec());
        }
    }
    if form != output::Form::Table {
        return output::value(&json!(items), form);
    }
    let headings = ["NAME", "CLUSTER", "CLUSTER-STATE", "ZONE", "CACHED", "CAPACITY"];
    let right_aligned_columns = [4, 5];
    output::print(&output::table(&headings, rows, &right_aligned_columns))
}

/// How long the hub may take to revoke a node. It is generous, because a new leader of a large fleet reads all datasets
/// first.
const REVOKE_TIMEOUT: Duration = Duration::from_secs(60);

/// Asks the hub to revoke a node's certificates, and waits until it has.
async fn remove(kubeconfig: Option<PathBuf>, cluster: &str, node: &str) -> Result<()> {
    let client = client::connect(kubeconfig).await?;
    let path = objects::path(&Cluster::INFO, "", Some(in_path("cluster", cluster)?));
    let patch = json!({ "spec": { "revokedNodes": { node: Timestamp::now() } } });
    client::patch(&client, &path, &patch).await?;
    // The hub removes the entry from the spec once it has revoked the certificates.
    let revoked = |found: Option<Cluster>| {
        Ok(found.is_none_or(|found| !found.spec.revoked_nodes.contains_key(node)).then_some(()))
    };
    objects::until(&client, "", cluster, REVOKE_TIMEOUT, &format!("revoking node \"{node}\""), revoked).await?;
    output::print(&format!(
        "node \"{node}\" of cluster \"{cluster}\" is removed: its certificates are revoked; with another token it may join again"
    ))
}

/// Joins the cluster as a pod. Returns `false` if `stop` resolves first.
async fn join_unless_stopped(pod: &PodConfig, stop: impl Future<Output = ()>) -> Result<bool> {
    tokio::select! {
        joined = join_as_pod(pod) => joined.map(|()| true).map_err(Into::into),
        () = stop => Ok(false),
    }
}

/// Runs the sidecar: keeps the dataset mounted while the pod's other containers run.
async fn run_sidecar(pod: PodConfig, folder: &Path, fs_group: Option<u32>, config: AgentConfig) -> Result<()> {
    let mut stop = std::pin::pin!(shutdown_signal()?);
    if !join_unless_stopped(&pod, &mut stop).await? {
        return Ok(());
    }
    let agent = Agent::start(config).await?;
    let staging_dir = pod.data_dir.join("staged");
    // Mount the dataset at `folder`, and keep it there until the stop signal. This future ends only on failure.
    let keep_mounted = async {
        agent.show(&staging_dir, folder, fs_group).await?;
        std::future::pending().await
    };
    let mount_result = tokio::select! {
        failed = keep_mounted => failed,
        () = &mut stop => Ok(()),
    };
    // Unmount and shut down in any case. An error from mounting takes precedence over one from unmounting.
    let unmount_result = agent.hide(folder).await;
    agent.shutdown().await;
    Ok(mount_result.and(unmount_result)?)
}

/// Runs the init container: downloads the dataset, and prints how many files arrived and how they were verified.
async fn run_download(pod: PodConfig, folder: &Path, paths: &[String]) -> Result<()> {
    let parse = |path: &String| {
        let parts: Vec<&str> = path.split('/').filter(|part| !["", "."].contains(part)).collect();
        locate::path(&parts.join("/")).with_context(|| format!("reading --path {path}"))
    };
    let paths = paths.iter().map(parse).collect::<Result<Vec<_>>>()?;
    let download = async {
        join_as_pod(&pod).await?;
        let data_dir = pod.data_dir.clone();
        let agent =
            Agent::start(AgentConfig { data_dir, pod: Some(pod), without_cache: true, ..AgentConfig::default() })
                .await?;
        let downloaded =
            agent.downloader().context("the pod has joined for no dataset")?.download(folder, &paths).await;
        agent.shutdown().await;
        anyhow::Ok(downloaded?)
    };
    let Downloaded { root, files, bytes, without_digest } = tokio::select! {
        downloaded = download => downloaded?,
        () = shutdown_signal()? => bail!("the download was stopped before it was complete"),
    };
    let size = display::human_bytes(bytes);
    let by_digest = files - without_digest;
    let files = text::count(files, "file", "files");
    output::print(&format!(
        "downloaded {files} ({size}) of version {root}: {by_digest} verified by digest, {without_digest} by size and time"
    ))
}

/// Runs the command. The future is boxed so that it is compiled in this crate and not in the caller's.
pub fn run(kubeconfig: Option<PathBuf>, command: Command) -> LocalBoxFuture<'static, Result<()>> {
    Box::pin(dispatch(kubeconfig, command))
}

/// Runs a subcommand of `fluvial node`.
async fn dispatch(kubeconfig: Option<PathBuf>, command: Command) -> Result<()> {
    match command {
        Command::Join { hub, token, data_dir, node_name, cluster } => {
            let data_dir_text = data_dir.display().to_string();
            let token = SecretString::from(token);
            let node = Some(node_name.clone());
            let membership =
                fluvial_member_agent::network::join::join(JoinConfig { hub, token, data_dir, cluster, node }).await?;
            fluvial_client::eprintln_or_drop!(
                "node \"{node_name}\" of cluster \"{}\" has joined; start it: \
                 fluvial node run --data-dir {data_dir_text}",
                membership.cluster
            );
            Ok(())
        }
        Command::List { cluster, output } => list(kubeconfig, cluster, output).await,
        Command::Remove { cluster, node } => remove(kubeconfig, &cluster, &node).await,
        Command::Run {
            data_dir,
            hubs,
            pod_identity,
            node_name,
            tiers,
            memory,
            node_labels,
            listen,
            advertise,
            engine_pods_host,
            volumes,
            metrics,
        } => {
            let in_pod = pod_identity.is_some();
            // In a pod, no `node join` has run before, so the agent joins now with the identity that the pod was given.
            if let Some((given, node)) = pod_identity.zip(node_name) {
                let pod = PodConfig { given, data_dir: data_dir.clone(), joins: Joins::Node(node) };
                if !join_unless_stopped(&pod, shutdown_signal()?).await? {
                    return Ok(());
                }
            }
            let labels = node_labels.into_iter().collect();
            let mut base_config = AgentConfig { hubs, in_pod, metrics: metrics.config(), ..volumes.config()? };
            if let Some(host) = engine_pods_host {
                base_config.engines.launcher = Launcher::Pods;
                base_config.engines.host = Some(host.to_string());
            }
            serve(AgentConfig { data_dir, tiers, memory, labels, listen, advertise, ..base_config }).await
        }
        Command::Sidecar { claim, show, pod_identity: given, data_dir, tiers, memory, fs_group } => {
            let pod = PodConfig { given, data_dir: data_dir.clone(), joins: Joins::Reader { claim } };
            // A sidecar's mounts serve only its own pod, so they end with the agent.
            let sidecar_config = AgentConfig { mounts_end: true, pod: Some(pod.clone()), ..AgentConfig::default() };
            run_sidecar(pod, &show, fs_group, AgentConfig { data_dir, tiers, memory, ..sidecar_config }).await
        }
        Command::Download { claim, into, paths, pod_identity: given, data_dir } => {
            run_download(PodConfig { given, data_dir, joins: Joins::Reader { claim } }, &into, &paths).await
        }
        Command::Claims { folder, give, writable, pod_identity: given, data_dir, listen, advertise } => {
            if writable && give.len() > 1 {
                bail!("--writable takes one --give, not {}", give.len());
            }
            let pod = PodConfig { given, data_dir: data_dir.clone(), joins: Joins::Claims };
            if !join_unless_stopped(&pod, shutdown_signal()?).await? {
                return Ok(());
            }
            let listen = Some(listen);
            let advertise = Some(advertise);
            let claims = Some(Claims { folder, given: give.into_iter().collect(), is_writable: writable });
            // An exporter only serves its claims to other agents, so it needs no cache.
            let exporter_config = AgentConfig { claims, pod: Some(pod), without_cache: true, ..AgentConfig::default() };
            serve(AgentConfig { data_dir, listen, advertise, ..exporter_config }).await
        }
        Command::Shows { folder } => match mounted_at(&folder)? {
            Some(line) if line.fs_type == FS_TYPE => Ok(()),
            _ => bail!("no dataset is mounted at {}", folder.display()),
        },
    }
}
