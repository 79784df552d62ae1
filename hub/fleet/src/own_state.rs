//! A hub's description of its own state and machine, for `fluvial hub members`, `fluvial doctor` and the metrics.

use std::path::PathBuf;
use std::sync::Arc;

use fluvial_base::reporting::health::Disk;
use fluvial_certs::identity::TrustDomain;
use fluvial_certs::reload::Reloadable;
use fluvial_diagnostics::machine;
use fluvial_proto::v1;
use fluvial_raft::store::Store;

use crate::blocks::Blocks;

#[derive(Clone)]
pub struct OwnState {
    pub store: Arc<dyn Store>,
    pub blocks: Blocks,
    pub data_dir: PathBuf,
    pub credentials: Arc<Reloadable>,
    pub trust_domain: TrustDomain,
}

impl OwnState {
    /// This hub's version, revision and readiness, with measurements of its machine as JSON.
    pub async fn describe(&self) -> v1::HubState {
        let is_ready = self.store.failure().is_none() && self.store.confirmed_leadership().await.leader.is_some();
        let serves_mounts = false;
        let mut machine = machine::measure("", std::slice::from_ref(&self.data_dir), serves_mounts).await;
        machine.room = self.store.space().room();
        machine.lost_manifests = self.blocks.lost_manifests();
        let leaf = self.credentials.current().bundle.verified(&self.trust_domain);
        machine.certificate = leaf.ok().map(|leaf| (leaf.lifetime_start(), leaf.not_after));
        let version = machine.version.clone();
        let machine = serde_json::json!(machine).to_string().into();
        v1::HubState { version, revision: self.store.revision().0, is_ready, machine }
    }

    /// Measures the disk that holds the hub's data directory.
    pub async fn disk(&self) -> Option<Disk> {
        machine::disk(&self.data_dir).await
    }
}
