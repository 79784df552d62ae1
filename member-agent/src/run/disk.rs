//! Opens what the agent keeps in its data directory: its identity, ledger, manifests, journal and cache.

use std::sync::Arc;
use std::time::Duration;

use fluvial_base::cache::NodeUsage;
use fluvial_certs::identity::TrustDomain;
use fluvial_certs::reload::Reloadable;
use fluvial_certs::tls::ALPN_H2;
use fluvial_engine::Peers;
use fluvial_engine::nodecache::{NodeCache, NodeCacheConfig};
use fluvial_model::caching::peer_cache::Node;
use fluvial_stores::error::TransferError;
use fluvial_transfer::ranges::RangeChecker;
use fluvial_transfer::records::blocks::BlockStore;
use fluvial_transfer::records::checked_database::is_damage;
use fluvial_transfer::records::journal::Journal;
use tokio::sync::watch;
use tokio::time::Instant;

use super::config::{AgentConfig, StartError};
use crate::machine::platform::host;
use crate::network::denied::Denials;
use crate::network::dial::Dialler;
use crate::peers::peer_cache::Sharing;
use crate::state::blocks::HubLink;
use crate::state::identity::{AgentFile, DataDir};
use crate::state::ledger::{self, Ledger, SecretStorage};
use crate::state::workers::Workers;

/// How long startup waits for the previous agent to release the directory lock.
const LOCK_WAIT: Duration = Duration::from_secs(5);

const ZONE: &str = "topology.kubernetes.io/zone";
const REGION: &str = "topology.kubernetes.io/region";

/// The agent's opened stores and credentials.
pub(super) struct Opened {
    pub dir: DataDir,
    pub agent: AgentFile,
    pub credentials: Arc<Reloadable>,
    pub denied: Denials,
    pub dialler: Dialler,
    pub ledger: Ledger,
    pub blocks: BlockStore,
    pub checker: RangeChecker,
    pub journal: Journal,
    pub node: NodeUsage,
    pub cache: Arc<NodeCache>,
    pub workers: Arc<Workers>,
    pub share: Arc<Sharing>,
}

/// Opens the agent's identity, ledger, block store, journal and cache from its data directory. `sharing` provides the
/// list of the cluster's nodes.
pub(super) fn open(
    config: AgentConfig,
    sharing: watch::Receiver<Vec<Node>>,
    link: HubLink,
) -> Result<Opened, StartError> {
    let check_interval = config.cache_check_interval.unwrap_or(fluvial_engine::nodecache::CHECK_INTERVAL);
    let AgentConfig { data_dir, hubs, memory, tiers, without_cache, node_name, labels, in_pod, kubernetes, .. } =
        config;
    let dir = DataDir::open(&data_dir).map_err(StartError::Identity)?;
    let agent = dir.agent().map_err(StartError::Identity)?;
    let mut agent = agent.ok_or_else(|| StartError::NotJoined { dir: data_dir.display().to_string() })?;
    // Put the configured hubs first in the list, without duplicates.
    agent.hubs.retain(|stored_hub| !hubs.contains(stored_hub));
    agent.hubs = [hubs, agent.hubs].concat();
    crate::state::own_files::protect_data_dir(&data_dir);
    let in_pod = in_pod || kubernetes.is_some_and(|platform| platform.installed);
    let secret_storage = if in_pod { SecretStorage::of_pod() } else { SecretStorage::Disk };
    let ledger = open_ledger(&dir, &secret_storage)?;
    // After a new join, forget the position in the previous hubs' assignment stream.
    dir.take_join(|| ledger.forget_epoch()).map_err(StartError::Ledger)?;
    let bundle = dir.bundle().map_err(StartError::Identity)?;
    dir.add_checksum();
    let credentials = Arc::new(Reloadable::new(bundle, &[ALPN_H2]).map_err(StartError::Tls)?);
    let denials = Denials::open(&data_dir).map_err(StartError::Denied)?;
    let blocks = BlockStore::open(data_dir.join("blocks")).map_err(StartError::Stores)?;
    blocks.clear_scratch();
    crate::state::headers::delete_earlier_caches(&blocks);
    // This migration needs no format number: it finds its work by the files that are left.
    blocks.move_files().map_err(StartError::Stores)?;
    let journal = open_journal(&dir)?;
    // Describe this node, and open its cache.
    let label = |name: &str| labels.get(name).cloned().unwrap_or_default();
    let node = NodeUsage {
        node: agent.node.clone().or(node_name).map_or_else(host::node_name, Ok).map_err(StartError::Platform)?,
        zone: label(ZONE),
        region: label(REGION),
        media: Vec::new(),
    };
    let tiers = if without_cache { Ok(Vec::new()) } else { host::tiers(&tiers, &data_dir) };
    let tiers = tiers.map_err(StartError::Platform)?;
    let trust_domain = TrustDomain::new(agent.trust_domain.clone()).map_err(StartError::TrustDomain)?;
    let dialler = Dialler::new(credentials.clone(), trust_domain, denials.clone());
    let workers = Arc::new(Workers::new(&node.node, sharing));
    let share = Arc::new(Sharing::new(&agent.cluster, dialler.clone(), workers.clone()));
    let peers = Some(share.clone() as Arc<dyn Peers>);
    let checker = RangeChecker::new(&blocks, Some(Arc::new(link)));
    let cache_config = NodeCacheConfig {
        index: data_dir.join("cache.db"),
        tiers,
        node: node.clone(),
        blocks: blocks.clone(),
        checker: checker.clone(),
        peers,
        in_flight: memory.in_flight(),
        check_interval,
    };
    let cache = Arc::new(NodeCache::open(cache_config).map_err(StartError::Engine)?);
    Ok(Opened {
        dir,
        agent,
        credentials,
        denied: denials,
        dialler,
        ledger,
        blocks,
        checker,
        journal,
        node,
        cache,
        workers,
        share,
    })
}

/// Opens the journal. A damaged journal stops the agent instead of being reset, so that a person checks the disks
/// first.
///
/// Only the journal knows which folders were on mounted disks. Without it, the folder of an unmounted disk looks like a
/// source whose files were deleted.
fn open_journal(dir: &DataDir) -> Result<Journal, StartError> {
    Journal::open(dir.path().join("journal.db")).map_err(|error| match error {
        TransferError::Journal { file, source, .. } if is_damage(&source) => {
            StartError::DamagedJournal { file, problem: source }
        }
        error => StartError::Stores(error),
    })
}

/// Opens the ledger, waiting for its lock: a just-dropped agent holds it until its last call returns.
fn open_ledger(dir: &DataDir, secrets: &SecretStorage) -> Result<Ledger, StartError> {
    let deadline = Instant::now() + LOCK_WAIT;
    loop {
        match Ledger::open_with(dir.path(), secrets) {
            Err(ledger::Error::Locked { .. }) if Instant::now() < deadline => {
                std::thread::sleep(Duration::from_millis(20));
            }
            opened => return opened.map_err(StartError::Ledger),
        }
    }
}
