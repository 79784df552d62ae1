//! A store with one node, for the tests of other crates. It exists only with debug assertions.
#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use fluvial_base::table::Projection;
use fluvial_macros::dyn_async;

use crate::config::Config;
use crate::node::RaftStore;
use crate::store::Store as _;
use crate::transport::{ConnectError, PeerConnector};

/// A placeholder address: a single node has no peers, so nothing listens on it or connects to it.
const ADDRESS: &str = "127.0.0.1:1";
const ELECTION_TIMEOUT: Duration = Duration::from_secs(30);

struct NoPeers;

#[dyn_async]
impl PeerConnector for NoPeers {
    async fn connect(&self, id: u64, address: &str) -> Result<tonic::transport::Channel, ConnectError> {
        Err(ConnectError { id, address: address.to_owned(), source: "there are no peers".into() })
    }
}

/// Creates a store in an empty directory, and waits until it leads.
pub async fn start(directory: &Path, projection: Projection) -> RaftStore {
    let config = Config::new(1, "test", directory, ADDRESS, projection);
    let store = RaftStore::open(config, Arc::new(NoPeers)).await.unwrap();
    store.initialize(BTreeMap::from([(1, ADDRESS.to_owned())])).await.unwrap();
    let mut leadership = store.leadership();
    tokio::time::timeout(ELECTION_TIMEOUT, leadership.wait_for(|leadership| leadership.is_self))
        .await
        .unwrap()
        .unwrap();
    store
}
