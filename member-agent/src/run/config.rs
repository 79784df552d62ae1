//! The agent's configuration, and the reasons why an agent cannot start.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;

use fluvial_engine::engine::EngineError;
use fluvial_stores::error::TransferError;

use super::resume::Resume;
use crate::files::reads;
use crate::machine::platform::host::{self, TierConfig};
use crate::machine::platform::kubernetes::{self, Platform};
use crate::machine::{csi, engines, mounts, volumes};
use crate::metrics::endpoint;
use crate::network::denied;
use crate::network::join::PodConfig;
use crate::peers::listener;
use crate::peers::relay::serve::Claims;
use crate::state::memory::MemoryLimit;
use crate::state::{identity, ledger};

/// Default staging limit per writable mount: 10 GiB.
pub const STAGING_BYTES: u64 = 10 << 30;

/// The agent's configuration.
#[derive(Debug, Clone, Default)]
pub struct AgentConfig {
    /// The data directory, initialized by a join.
    pub data_dir: PathBuf,
    /// More hubs (`HOST:PORT`) to try, until a hub has sent the current list.
    pub hubs: Vec<String>,
    /// Staging limit per writable mount; defaults to [`STAGING_BYTES`].
    pub staging_bytes: Option<u64>,
    /// How often each cached file is verified; defaults to [`fluvial_engine::nodecache::CHECK_INTERVAL`].
    pub cache_check_interval: Option<std::time::Duration>,
    /// The memory limit.
    pub memory: MemoryLimit,
    /// Cache tiers, fastest first; if empty, one SSD tier in the data directory.
    pub tiers: Vec<TierConfig>,
    /// This machine caches nothing: the other nodes of its cluster do.
    pub without_cache: bool,
    /// The external cache engines that may run here.
    pub engines: engines::Config,
    /// The node's name; defaults to the host name.
    pub node_name: Option<String>,
    /// The node's labels, of which zone and region are reported.
    pub labels: BTreeMap<String, String>,
    /// The executable for mount processes and job supervisors; defaults to the current one.
    pub program: Option<PathBuf>,
    /// The listen address for other agents, if any.
    pub listen: Option<SocketAddr>,
    /// The advertised `HOST:PORT`; defaults to the listen address.
    pub advertise: Option<String>,
    /// The `HOST:PORT` for the agents of other clusters; defaults to `advertise`.
    pub public_address: Option<String>,
    /// The metrics endpoint, if any.
    pub metrics: Option<endpoint::Config>,
    /// The S3 endpoint, if any. It also enables the socket for local readers.
    pub reads: Option<reads::Config>,
    /// The CSI endpoint socket, if any.
    pub csi: Option<PathBuf>,
    /// The kubelet's directory, for registering the CSI driver.
    pub kubelet: Option<PathBuf>,
    /// The Kubernetes cluster whose Datasets to reconcile, if any.
    pub kubernetes: Option<Platform>,
    /// The cgroup root. If set, mount processes get their own cgroup and outlive the agent's container.
    pub control_groups: Option<PathBuf>,
    /// Restricts datasets' host directories to this root, if set.
    pub folder: Option<PathBuf>,
    /// The PVCs that this pod exports to the cluster's nodes.
    pub claims: Option<Claims>,
    /// The join configuration of a reader or PVC exporter pod.
    pub pod: Option<PodConfig>,
    /// Whether the agent runs in a pod, so that whatever it writes lands on a Kubernetes node's disks.
    pub in_pod: bool,
    /// Whether a graceful shutdown unmounts everything and interrupts all jobs. Otherwise they keep running for the
    /// next agent.
    pub mounts_end: bool,
    /// When the agent resumes the assignments in its ledger after it starts.
    pub resume: Resume,
    /// The uid and gid that DataProcess jobs run as; defaults to the agent's.
    pub process_user: Option<(u32, u32)>,
    /// The state that the agent's transfers share. Agents in one process get clones of the same context, so that each
    /// waits for the others' unfinished writes to a target.
    pub transfer: fluvial_stores::access::context::TransferContext,
}

impl AgentConfig {
    /// The data directory, followed by the directories of the cache tiers.
    pub(super) fn directories(&self) -> Vec<PathBuf> {
        let tiers = self.tiers.iter().map(|tier| tier.dir.clone());
        std::iter::once(self.data_dir.clone()).chain(tiers).collect()
    }
}

/// Why an agent cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("start agent: {dir} has not joined a cluster yet: run `fluvial member join`")]
    NotJoined { dir: String },
    #[error("start agent: read identity")]
    Identity(#[source] identity::Error),
    #[error("start agent: prepare tls")]
    Tls(#[source] fluvial_certs::tls::Error),
    #[error("start agent")]
    Ledger(#[source] ledger::Error),
    #[error("start agent: prepare node")]
    Platform(#[source] host::Error),
    #[error("start agent: open stores")]
    Stores(#[source] TransferError),
    #[error(
        "start agent: {file} is damaged ({problem}); check that the disks of all sources and Storages are mounted, and \
         then delete it, or in Kubernetes delete the pod. The next pass of each copy then compares all files again"
    )]
    DamagedJournal { file: String, problem: rusqlite::Error },
    #[error("start agent: open cache")]
    Engine(#[source] EngineError),
    #[error("start agent: find the executable to start mount processes from")]
    Program(#[source] std::io::Error),
    #[error("start agent")]
    Mounts(#[source] mounts::Error),
    #[error("start agent: resume volumes")]
    Volumes(#[source] volumes::Error),
    #[error("start agent: serve volumes")]
    Csi(#[source] csi::Error),
    #[error("start agent: reach the cluster's API server")]
    Kubernetes(#[source] kubernetes::Error),
    #[error("start agent")]
    Denied(#[source] denied::Error),
    #[error("start agent")]
    Listen(#[source] listener::Error),
    #[error("start agent")]
    Metrics(#[source] endpoint::Error),
    #[error("start agent")]
    Reads(#[source] reads::ListenError),
    #[error("start agent: serve other agents")]
    Serve(#[source] std::io::Error),
    #[error("start agent: read identity")]
    TrustDomain(#[source] fluvial_certs::identity::Error),
    #[error("start agent: the program is shutting down")]
    Ending,
}
