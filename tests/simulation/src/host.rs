//! A complete hub on a simulated machine, except for the planner, which would undo the clients' assignments.

use std::sync::{Arc, Mutex};

use fluvial_base::helpers::poison::Locked as _;
use fluvial_hub::run::store::HubStore;
use fluvial_hub::run::{Hub, HubConfig, RunningHub};
use fluvial_hub_core::objects::Objects;
use fluvial_raft::node::RaftStore;
use fluvial_runtime::Listener;
use tokio::runtime::Handle;

use crate::network::Network;

/// The result of starting a hub.
type Started = Arc<Mutex<Option<Result<Arc<RunningHub>, String>>>>;

/// A simulated hub.
#[derive(Default)]
pub struct Host {
    started: Started,
    /// Whether clients may send requests to this hub.
    pub is_serving: bool,
    /// Whether the hub has left the cluster for good.
    pub gone: bool,
}

impl Host {
    /// Starts the hub. Its startup continues as virtual time advances.
    pub fn start(&mut self, id: u64, mut config: HubConfig, runtime: &Handle, network: &Network) {
        self.started = Started::default();
        self.is_serving = false;
        network.power_on(id);
        config.listener = Some(Listener::Simulated(Box::new(network.accept(id))));
        let started = Arc::clone(&self.started);
        runtime.spawn(async move {
            let hub = Hub::start(config).await.map(Arc::new);
            let hub = hub.map_err(|error| format!("{:#}", anyhow::Error::from(error)));
            *started.locked() = Some(hub);
        });
    }

    /// Drops the hub after its machine has stopped.
    pub fn stop(&mut self) {
        self.started = Started::default();
    }

    /// The hub's store and objects once the hub has started, or the reason why it could not start.
    pub fn hub(&self) -> Option<Result<(RaftStore, Objects), String>> {
        let started = self.started.locked();
        Some(started.as_ref()?.clone().and_then(|hub| match hub.store() {
            HubStore::Raft(store) => Ok((store.clone(), hub.objects().clone())),
            #[allow(unreachable_patterns, reason = "the hub may be built with another store")]
            _ => Err("the hub does not use the Raft store".into()),
        }))
    }
}
