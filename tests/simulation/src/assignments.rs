//! Replaces the planner: one client per cluster creates, updates and removes assignments through any hub, with
//! conditional transactions like the planner's.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use fluvial_base::cache::DatasetKey;
use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::store::{Op, Revision, Txn, TxnOutcome};
use fluvial_hub_core::vault::Vault;
use fluvial_kinds::kinds::core::Secret;
use fluvial_kinds::kinds::parts::source::SecretKeySelector;
use fluvial_kinds::resource::Resource as _;
use fluvial_kinds::uri::Uri;
use fluvial_model::protocol::desired::{CacheWork, Endpoint, Work, assignment_key, assignments_prefix};
use fluvial_model::protocol::report::report_key;
use fluvial_raft::store::{Consistency, ListRequest, Store as _, StoreError};

use crate::clients::ask;
use crate::promises::{Change, Promises, version};
use crate::shared::{ServingNode, SharedState};

/// The number of datasets that a cluster may hold.
const DATASETS: u64 = 5;
/// The name and key of the Secret that some datasets use.
pub const SECRET: (&str, &str) = ("opens", "word");

/// The assignment that caches a version of a dataset in a cluster.
pub fn work(cluster: &str, dataset: u64, version: u64) -> Work {
    let (name, key) = SECRET;
    let secret =
        SecretKeySelector { name: name.into(), key: key.into(), namespace: cluster.to_owned(), ..Default::default() };
    let source = Endpoint {
        path: String::new(),
        uri: Uri::parse("s3://bucket/").expect("a URI"),
        options: BTreeMap::new(),
        secrets: if dataset.is_multiple_of(2) {
            [("secret_access_key".to_owned(), secret)].into()
        } else {
            BTreeMap::new()
        },
        filter: Default::default(),
        is_folder_copy: false,
        keeps_links: false,
        folder_access: Default::default(),
        identity: None,
        version: None,
    };
    Work::Cache(CacheWork {
        dataset: DatasetKey { namespace: cluster.to_owned(), name: format!("d{dataset}"), uid: "u".into() },
        root: version.to_string(),
        sources: vec![source],
        ..CacheWork::default()
    })
}

/// The key of a cluster's Secret.
pub fn secret_key(cluster: &str) -> String {
    Secret::INFO.key(cluster, SECRET.0)
}

/// The client that manages one cluster's assignments.
pub struct Assigner {
    pub shared: Arc<SharedState>,
    pub vault: Arc<Vault>,
    pub cluster: String,
    pub promises: Arc<Mutex<Promises>>,
    /// The maximum interval between changes, in milliseconds.
    pub slowest: u64,
    /// Each assignment's revision and version, by id; `None` while unknown.
    pub known: Option<BTreeMap<String, (Revision, u64)>>,
}

impl Assigner {
    fn promises(&self) -> MutexGuard<'_, Promises> {
        self.promises.locked()
    }

    /// Changes assignments until the run ends.
    pub async fn run(mut self) {
        while !self.shared.stopping() {
            // The first change comes early, and some come in bursts.
            let soon = self.promises().changes.is_empty() || self.shared.below(3) == 0;
            let slowest = if soon { 10 } else { self.slowest };
            tokio::time::sleep(Duration::from_millis(1 + self.shared.below(slowest))).await;
            let Some(serving_node) = self.shared.serving_node() else { continue };
            let Some(known) = self.known.take() else {
                self.known = self.read(&serving_node).await;
                continue;
            };
            let desired = work(&self.cluster, self.shared.below(DATASETS), self.shared.value());
            let done = match (self.shared.below(12), known.get(&desired.id()).copied()) {
                (0..=1, _) => self.change_secret(&serving_node).await.map(|()| known),
                (2..=4, Some(assigned)) => self.remove(&serving_node, known, &desired.id(), assigned).await,
                (_, assigned) => self.assign(&serving_node, known, &desired, assigned).await,
            };
            self.known = done;
        }
    }

    /// Reads the current assignments and updates the checker's expectations.
    async fn read(&self, serving_node: &ServingNode) -> Option<BTreeMap<String, (Revision, u64)>> {
        let store = serving_node.store.clone();
        let cluster = self.cluster.clone();
        let reading = async move {
            let secret = store.get(&secret_key(&cluster), Consistency::Linearizable).await?;
            let prefix = assignments_prefix(&cluster);
            let listing = store.list(ListRequest { prefix, ..ListRequest::default() }).await?;
            Ok::<_, StoreError>((secret, listing))
        };
        let (secret, listing) = ask(serving_node, reading).await?.ok()?;
        let mut promises = self.promises();
        promises.written.extend(secret.map(|kv| kv.mod_revision.0));
        let mut known = BTreeMap::new();
        for kv in listing.items {
            let work: Work = serde_json::from_slice(&kv.value).ok()?;
            promises.written.insert(kv.mod_revision.0);
            promises.changes.entry(work.id()).or_default().insert(kv.mod_revision.0, Change::Assigned(version(&work)));
            known.insert(work.id(), (kv.mod_revision, version(&work)));
        }
        Some(known)
    }

    /// The revision of a committed write; `None` on a conflict or an unknown outcome.
    async fn write(&self, serving_node: &ServingNode, txn: Txn) -> Option<Revision> {
        let store = serving_node.store.clone();
        match ask(serving_node, async move { store.txn(txn).await }).await {
            Some(Ok(TxnOutcome::Committed { revision })) => Some(revision),
            _ => None,
        }
    }

    fn changed(&self, id: &str, revision: Revision, change: Change) {
        self.promises().changes.entry(id.to_owned()).or_default().insert(revision.0, change);
    }

    async fn assign(
        &self,
        serving_node: &ServingNode,
        mut known: BTreeMap<String, (Revision, u64)>,
        desired: &Work,
        assigned: Option<(Revision, u64)>,
    ) -> Option<BTreeMap<String, (Revision, u64)>> {
        let key = assignment_key(&self.cluster, &desired.id());
        let value = serde_json::to_vec(desired).expect("an assignment serializes to JSON");
        let txn = match assigned {
            Some((revision, _)) => Txn::replace(key, revision, value),
            None => Txn::create(key, value),
        };
        let revision = self.write(serving_node, txn).await?;
        self.promises().written.insert(revision.0);
        self.changed(&desired.id(), revision, Change::Assigned(version(desired)));
        self.shared.figures.count("assignments");
        known.insert(desired.id(), (revision, version(desired)));
        Some(known)
    }

    /// Removes an assignment and its report.
    async fn remove(
        &self,
        serving_node: &ServingNode,
        mut known: BTreeMap<String, (Revision, u64)>,
        id: &str,
        (revision, version): (Revision, u64),
    ) -> Option<BTreeMap<String, (Revision, u64)>> {
        self.promises().removing.insert(id.to_owned(), version);
        let mut txn = Txn::delete(assignment_key(&self.cluster, id), revision);
        txn.ops.push(Op::Delete { key: report_key(&self.cluster, id) });
        // Now and then the Secret is replaced at the same time.
        let replaced = async {
            match self.shared.below(2) {
                0 => self.change_secret(serving_node).await,
                _ => Some(()),
            }
        };
        let (removed, replaced) = tokio::join!(self.write(serving_node, txn), replaced);
        self.changed(id, removed?, Change::Removed(version));
        self.shared.figures.count("assignments taken back");
        known.remove(id);
        replaced.map(|()| known)
    }

    async fn change_secret(&self, serving_node: &ServingNode) -> Option<()> {
        let mut secret = Secret::default();
        secret.metadata.namespace = self.cluster.clone();
        secret.metadata.name = SECRET.0.to_owned();
        secret.data.insert(SECRET.1.to_owned(), STANDARD.encode(self.shared.value().to_string()));
        let key = secret_key(&self.cluster);
        let plain = serde_json::to_vec(&secret).expect("a Secret serializes to JSON");
        let value = self.vault.seal(&key, &plain).expect("failed to encrypt the Secret");
        let txn = Txn { ops: vec![Op::Put { key, value }], ..Txn::default() };
        let revision = self.write(serving_node, txn).await?;
        self.promises().written.insert(revision.0);
        self.shared.figures.count("secrets changed");
        Some(())
    }
}
