//! Bootstraps a fleet: its first hub and the initial store contents.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use fluvial_base::store::Txn;
use fluvial_certs::authority::{Authority, LEAF_LIFETIME};
use fluvial_certs::identity::TrustDomain;
use fluvial_certs::pin::SpkiPin;
use fluvial_hub_core::clock::{Clock as _, SharedClock, SystemClock, fresh_uid};
use fluvial_hub_core::grants;
use fluvial_hub_core::objects::Objects;
use fluvial_hub_core::status::ApiError;
use fluvial_hub_core::vault::KEY_BYTES;
use fluvial_hub_fleet::address::advertised;
use fluvial_hub_fleet::data_dir::{DataDirectory, EtcdOptions, HubRecord};
use fluvial_hub_fleet::error::RunError;
use fluvial_hub_fleet::hub_registry::{AdmittedHub, NEXT_HUB_KEY, hub_key};
use fluvial_hub_fleet::keys::own_certificate;
use fluvial_hub_fleet::sessions::EPOCH_KEY;
use fluvial_raft::store::{Consistency, StoreError};
use thiserror::Error;
use zeroize::Zeroizing;

use crate::defaults::{ensure_defaults, ensure_roles};

/// The id of the first hub.
const FIRST_HUB: u64 = 1;
/// Retry delay: about one election.
const RETRY: Duration = Duration::from_millis(200);

/// How to set up the first hub.
#[derive(Debug, Clone)]
pub struct InitOptions {
    pub data_dir: PathBuf,
    pub listen: SocketAddr,
    /// The advertised `host:port`; defaults to the listen address.
    pub advertise: Option<String>,
    pub trust_domain: TrustDomain,
    /// The etcd that keeps the fleet's state, if it replaces the built-in Raft store.
    pub etcd: Option<EtcdOptions>,
    /// Start the fleet without the AccessGrant `open`, which grants everything to all namespaces.
    pub separate_teams: bool,
}

/// The result of setting up the first hub.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InitReport {
    pub record: HubRecord,
    /// The CA pin embedded in join tokens.
    pub pin: SpkiPin,
}

/// Sets up the first hub of a new fleet: CA, data key and identity.
///
/// # Errors
/// If the directory already holds a hub, the address is invalid, or the disk fails.
pub fn init(options: InitOptions) -> Result<InitReport, RunError> {
    let advertise = advertised(options.advertise, options.listen)?;
    let now = SystemClock.now();
    let dir = DataDirectory::new(&options.data_dir);
    dir.prepare()?;
    let authority = Authority::generate(options.trust_domain, now).map_err(RunError::Issue)?;
    dir.write_authority(&authority, &authority.cert_pem())?;
    dir.write_data_key(&Zeroizing::new(rand::random::<[u8; KEY_BYTES]>()))?;
    let record = HubRecord {
        node_id: FIRST_HUB,
        cluster_id: fresh_uid(),
        listen: options.listen,
        advertise,
        first: true,
        separate_teams: options.separate_teams,
        etcd: options.etcd,
    };
    own_certificate::issue(&dir, &authority, &authority.cert_pem(), (&record, &[]), now, LEAF_LIFETIME)?;
    dir.write_record(&record)?;
    Ok(InitReport { record, pin: authority.spki_pin() })
}

/// Why bootstrapping the store failed.
#[derive(Debug, Error)]
enum BootstrapError {
    #[error("writing the initial store keys")]
    Store(#[source] StoreError),
    #[error("writing the default objects")]
    Defaults(#[source] ApiError),
    #[error("the first hub's record is not valid JSON")]
    Encode(#[source] serde_json::Error),
}

/// Writes the initial store contents, retrying until it succeeds. Idempotent.
pub(super) async fn bootstrap_store(objects: Objects, record: HubRecord, clock: SharedClock) {
    while let Err(error) = try_fill(&objects, &record, &clock).await {
        tracing::debug!(error = &error as &dyn std::error::Error, "the store is not set up yet");
        tokio::time::sleep(RETRY).await;
    }
}

/// One attempt to write the store's initial contents: grants, the first hub's record, roles, the default namespace and
/// the epoch.
async fn try_fill(objects: &Objects, record: &HubRecord, clock: &SharedClock) -> Result<(), BootstrapError> {
    let first_hub = AdmittedHub {
        id: record.node_id,
        address: record.advertise.clone(),
        token: String::new(),
        leaving: false,
        removal_deadline: None,
    };
    let first_hub_json = serde_json::to_vec(&first_hub).map_err(BootstrapError::Encode)?;
    // Seed the grants before another hub can join, because that hub would create the AccessGrant `open`.
    grants::seed(objects, &**clock, record.separate_teams).await.map_err(BootstrapError::Defaults)?;
    // Register the first hub early, because other hubs can join as soon as the API serves. The record and the id
    // counter are created in one transaction: if the counter exists, the first hub was already registered and may have
    // left since.
    let mut registration = Txn::create(NEXT_HUB_KEY, (FIRST_HUB + 1).to_string().into_bytes());
    registration.ops.extend(Txn::create(hub_key(record.node_id), first_hub_json).ops);
    objects.store.txn(registration).await.map_err(BootstrapError::Store)?;
    ensure_roles(objects, &**clock).await.map_err(BootstrapError::Defaults)?;
    // Create the default namespace after the roles, because clients take it as the sign that the fleet is usable.
    ensure_defaults(objects, &**clock).await.map_err(BootstrapError::Defaults)?;
    // Written last: the epoch marks the bootstrap as complete.
    objects.store.txn(Txn::create(EPOCH_KEY, b"1".to_vec())).await.map_err(BootstrapError::Store)?;
    Ok(())
}

/// Writes the default roles and, in a fleet that predates AccessGrants, the AccessGrant `open`. Retries until it
/// succeeds. The first hub does this in [`bootstrap_store`] instead.
pub(super) async fn write_default_roles(objects: Objects, clock: SharedClock) {
    while let Err(error) = grants::seed(&objects, &*clock, false).await.and(ensure_roles(&objects, &*clock).await) {
        tracing::debug!(error = &error as &dyn std::error::Error, "the default roles are not written yet");
        tokio::time::sleep(RETRY).await;
    }
}

/// Whether the store is bootstrapped; `None` if it is unavailable.
pub(super) async fn is_bootstrapped(objects: &Objects) -> Option<bool> {
    let found = objects.store.get(EPOCH_KEY, Consistency::Linearizable).await;
    found.ok().map(|epoch| epoch.is_some())
}
