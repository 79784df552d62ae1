//! ④ The state that all sessions with the hubs share.

use std::sync::Arc;

use fluvial_certs::reload::Reloadable;
use fluvial_model::caching::peer_cache::Node;
use fluvial_model::protocol::report::AgentReport;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;

use super::queries::Logs;
use crate::files::reads::Files;
use crate::network::denied::Denials;
use crate::network::dial::Dialler;
use crate::network::join::PodConfig;
use crate::state::identity::{AgentFile, DataDir};
use crate::state::ledger::Ledger;
use crate::state::rates::Rates;

/// The state of the hub connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum UplinkState {
    /// No session; trying to connect.
    Connecting,
    /// A session is established.
    Connected {
        /// The hub's address.
        hub: String,
    },
    /// A session is established, but carries no work, because the other side has another protocol.
    NeedsUpgrade {
        /// Says which side to upgrade.
        message: String,
    },
    /// Another agent is active for this cluster.
    Conflict {
        /// The hub's error message.
        message: String,
    },
    /// The hubs do not accept this agent's certificate any more.
    Revoked {
        /// The hub's error message.
        message: String,
    },
    /// The agent has shut down.
    Stopped,
}

/// Everything that sessions share.
pub struct Uplink {
    pub dir: DataDir,
    pub agent: AgentFile,
    /// The join configuration of a reader or PVC exporter pod, which renews its certificate by rejoining.
    pub pod: Option<PodConfig>,
    pub ledger: Ledger,
    pub credentials: Arc<Reloadable>,
    /// Whether this machine's clock seems to lag behind the hub's: the latest certificate was not valid yet when it
    /// arrived.
    pub is_behind_hub: std::sync::atomic::AtomicBool,
    pub denied: Denials,
    pub dialler: Dialler,
    /// On a node: the cache peer list from the cluster agent.
    pub sharing: watch::Sender<Vec<Node>>,
    pub rates: Rates,
    pub channel: watch::Sender<Option<Channel>>,
    pub state: watch::Sender<UplinkState>,
    pub profile: watch::Receiver<AgentReport>,
    /// Job logs, for hub queries.
    pub logs: Logs,
    /// Reads and writes files for the hub's queries. `None` in simulated agents.
    pub files: Option<Arc<Files>>,
    pub inspector: Option<Arc<crate::peers::health::Inspector>>,
    pub cancel: CancellationToken,
}
