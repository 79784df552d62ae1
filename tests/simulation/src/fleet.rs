//! Initial state of hubs and agents: one CA, certificates and data directories.
//!
//! Deliberately absent: join tokens. Hubs are added through the store's membership calls, and agents are given
//! certificates.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use fluvial_certs::authority::{Authority, LEAF_LIFETIME};
use fluvial_certs::identity::TrustDomain;
use fluvial_hub_core::vault::{DataKey, Vault};
use fluvial_hub_fleet::data_dir::{DataDirectory, HubRecord};
use fluvial_member_agent::state::identity::{AgentFile, DataDir};
use jiff::Timestamp;

use crate::network;

const DOMAIN: &str = "simulated";

/// The fleet's secrets.
pub struct Fleet {
    authority: Authority,
    data_key: DataKey,
    /// Encrypts and decrypts Secrets.
    pub vault: Arc<Vault>,
    root: PathBuf,
}

impl Fleet {
    /// A new fleet with its hubs' data directories below `root`.
    pub fn new(root: &Path) -> Self {
        let domain = TrustDomain::new(DOMAIN).expect("the trust domain is valid");
        let authority = Authority::generate(domain, Timestamp::now()).expect("an authority");
        let data_key = DataKey::new([7; _]);
        let vault = Arc::new(Vault::new(&data_key));
        Self { authority, data_key, vault, root: root.to_owned() }
    }

    /// Creates the data directory of hub `id`. Its store is on the simulated disk `disk`, which may fail. Its other
    /// files are outside that disk and never fail.
    pub fn hub(&self, id: u64, disk: &Path) -> PathBuf {
        let path = self.root.join(format!("home-{id}"));
        let home = DataDirectory::new(&path);
        if !home.exists() {
            home.prepare().expect("failed to create the hub's data directory");
            home.write_authority(&self.authority, &self.authority.cert_pem()).expect("failed to write the CA");
            home.write_data_key(&self.data_key).expect("failed to write the data key");
            let record = HubRecord {
                node_id: id,
                cluster_id: DOMAIN.into(),
                listen: network::address(id),
                advertise: network::name(id),
                first: false,
                separate_teams: false,
                etcd: None,
            };
            home.write_record(&record).expect("failed to write the hub record");
        }
        let _ = std::fs::remove_file(home.store());
        symlink(disk, home.store()).expect("failed to link the store directory");
        path
    }

    /// Makes `dir` the data directory of the agent of `cluster`, which knows these hubs.
    pub fn join(&self, dir: &Path, cluster: &str, hubs: Vec<String>) {
        let agent = AgentFile {
            cluster: cluster.to_owned(),
            trust_domain: DOMAIN.into(),
            hubs,
            instance: format!("{cluster}-installed"),
            node: None,
            member: None,
            reads: None,
            claims_of: None,
        };
        let dir = DataDir::open(dir).expect("failed to open the data directory");
        let key = dir.key().expect("a key");
        let leaf = self.authority.issue_for_key(&key, &agent.identity(), &[], Timestamp::now(), LEAF_LIFETIME);
        let leaf = leaf.expect("a certificate");
        dir.set_certificate(&agent, &leaf.cert_pem, &self.authority.cert_pem())
            .expect("failed to write the certificate");
        dir.set_agent(&agent).expect("failed to write the agent's identity");
    }
}
