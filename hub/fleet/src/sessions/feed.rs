//! ④ The queue of assignment changes to send to an agent.
//!
//! Invariants: the queue holds ids and messages are built at send time, so a slow agent gets the latest state instead
//! of the history; `Synced` names a revision only after everything up to it was sent; an assignment's generation is the
//! highest of its own and its Secrets' revisions, so a changed Secret reaches the agents that use it.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use fluvial_base::store::{Event, KeyValue, Revision};
use fluvial_hub_core::objects::{ObjectError, Objects, Stored};
use fluvial_kinds::kinds::core::Secret;
use fluvial_kinds::resource::Resource as _;
use fluvial_model::protocol::desired::{Endpoint, Work, assignment_key, assignments_prefix, split_assignment_key};
use fluvial_model::protocol::preconditions::Preconditions;
use fluvial_proto::v1;
use fluvial_proto::v1::hub_message::Message;
use fluvial_raft::store::{Consistency, ListRequest, StoreError, Watch};
use fluvial_runtime::injected_bug;

/// A newly opened feed: its watch, initial queue and sync mode.
pub(super) struct Feed {
    pub(super) watch: Watch,
    pub(super) queue: Queue,
    /// Whether this is a full sync, because the agent's cursor was unusable.
    pub(super) full: bool,
}

/// The ids waiting to be sent to one agent.
pub(super) struct Queue {
    objects: Objects,
    cluster: String,
    /// The assignments to send: for each id, the newest revision at which it is known to have changed.
    pending: BTreeMap<String, Revision>,
    /// For each assignment id, the store keys of the Secrets that the assignment names.
    secrets: HashMap<String, BTreeSet<String>>,
    /// The assignments that are not sent because they are too large or cannot be decoded. The agent
    /// keeps its earlier version of each.
    withheld: BTreeSet<String>,
    /// The revision of the last `Synced` sent.
    synced: Option<Revision>,
    sync_pending: bool,
}

impl Feed {
    /// Opens the feed of a cluster's assignments. It resumes after `cursor`, the store revision up to which the agent
    /// is in sync, or else starts a full sync.
    ///
    /// `same_history` says that the cursor comes from the store's current epoch, so no restore has invalidated it.
    pub(super) async fn open(
        objects: &Objects,
        cluster: &str,
        same_history: bool,
        cursor: Revision,
    ) -> Result<Self, ObjectError> {
        let prefix = assignments_prefix(cluster);
        let store_error = |source| ObjectError::Store { key: prefix.clone(), source };
        let can_resume = same_history && cursor > Revision(0) && cursor <= objects.store.revision();
        if can_resume {
            // `injected_bug!` injects a fault on purpose, to check that the simulation finds it.
            let watch_after = if injected_bug!(FeedSkipsOfflineChanges) { objects.store.revision() } else { cursor };
            match objects.store.watch(&prefix, watch_after).await {
                Ok(watch) => {
                    let listing = list(objects, &prefix, Consistency::Stale).await?;
                    let mut queue = Queue::new(objects, cluster);
                    for kv in &listing.items {
                        queue.resume(kv).await?;
                    }
                    return Ok(Self { watch, queue, full: false });
                }
                // The store cannot replay the changes since the cursor, so fall back to a full sync.
                Err(StoreError::Compacted { .. } | StoreError::FutureRevision { .. }) => {}
                Err(error) => return Err(store_error(error)),
            }
        }
        // The agent drops whatever is not listed, so the list must be linearizable.
        let listing = list(objects, &prefix, Consistency::Linearizable).await?;
        let watch = objects.store.watch(&prefix, listing.revision).await.map_err(store_error)?;
        let mut queue = Queue::new(objects, cluster);
        for kv in &listing.items {
            queue.enqueue(&kv.key, kv.mod_revision);
        }
        Ok(Self { watch, queue, full: true })
    }
}

async fn list(
    objects: &Objects,
    prefix: &str,
    consistency: Consistency,
) -> Result<fluvial_raft::store::Listing, ObjectError> {
    let request = ListRequest { prefix: prefix.to_owned(), consistency, ..ListRequest::default() };
    objects.store.list(request).await.map_err(|source| ObjectError::Store { key: prefix.to_owned(), source })
}

/// An assignment's generation and resolved Secrets.
struct Resolved {
    generation: Revision,
    values: HashMap<String, String>,
    secrets: BTreeSet<String>,
}

impl Queue {
    fn new(objects: &Objects, cluster: &str) -> Self {
        Self {
            objects: objects.clone(),
            cluster: cluster.to_owned(),
            pending: BTreeMap::new(),
            secrets: HashMap::new(),
            withheld: BTreeSet::new(),
            synced: None,
            sync_pending: true,
        }
    }

    /// Tracks an assignment that the agent may already have. The assignment is sent again if its generation comes from
    /// a Secret, since the agent's cursor does not cover Secrets.
    async fn resume(&mut self, kv: &KeyValue) -> Result<(), ObjectError> {
        let Some((_, id)) = split_assignment_key(&kv.key) else { return Ok(()) };
        let Some(resolved) = resolve(&self.objects, kv).await? else { return Ok(()) };
        if resolved.generation > kv.mod_revision {
            self.pending.insert(id.to_owned(), resolved.generation);
        }
        self.track_secrets(id, resolved.secrets);
        Ok(())
    }

    /// Records which Secrets an assignment uses, so that a change to one sends the assignment again.
    fn track_secrets(&mut self, id: &str, secrets: BTreeSet<String>) {
        if secrets.is_empty() {
            self.secrets.remove(id);
        } else {
            self.secrets.insert(id.to_owned(), secrets);
        }
    }

    /// Queues the assignment with this store key, keeping the newest revision at which it changed.
    fn enqueue(&mut self, key: &str, revision: Revision) {
        if let Some((_, id)) = split_assignment_key(key) {
            let newest = self.pending.entry(id.to_owned()).or_insert(revision);
            *newest = revision.max(*newest);
        }
    }

    /// Enqueues changed assignments.
    pub(super) fn enqueue_changed(&mut self, events: &[std::sync::Arc<Event>]) {
        for event in events {
            self.enqueue(&event.key, event.revision);
        }
    }

    /// Enqueues the assignments that use this Secret, or any Secret if `key` is `None`.
    pub(super) fn enqueue_secret_users(&mut self, key: Option<&str>) {
        let names = |keys: &BTreeSet<String>| key.is_none_or(|key| keys.contains(key));
        for id in self.secrets.iter().filter(|(_, keys)| names(keys)).map(|(id, _)| id) {
            self.pending.entry(id.clone()).or_default();
        }
    }

    /// Requests another `Synced` message, which advances the agent's cursor. It is sent only once the store revision
    /// has advanced.
    pub(super) fn schedule_synced(&mut self) {
        self.sync_pending = true;
    }

    /// Whether there is something to send: a queued assignment, or a requested `Synced` message for a revision `at`
    /// that is newer than the last one sent.
    pub(super) fn has_work(&self, at: Revision) -> bool {
        !self.pending.is_empty() || (self.sync_pending && self.synced.is_none_or(|synced| synced < at))
    }

    /// Takes the next queued assignment and builds its `Assign` or `Withdraw` message. Returns `None` if that
    /// assignment is withheld.
    ///
    /// If the queue is empty, returns `Synced`, which confirms that the agent has everything up to
    /// `watch_revision`.
    pub(super) async fn next(&mut self, watch_revision: Revision) -> Result<Option<Message>, ObjectError> {
        let Some((id, revision)) = self.pending.pop_first() else {
            self.sync_pending = false;
            self.synced = Some(watch_revision);
            return Ok(Some(Message::Synced(v1::Synced {
                revision: watch_revision.0,
                kept: self.withheld.iter().cloned().collect(),
            })));
        };
        self.sync_pending = true;

        // Read the assignment's current state. If it was deleted, withdraw it.
        self.withheld.remove(&id);
        let Some((kv, resolved)) = read(&self.objects, &assignment_key(&self.cluster, &id)).await? else {
            self.secrets.remove(&id);
            return Ok(Some(Message::Withdraw(v1::Withdraw { id, generation: revision.0 })));
        };
        let Some(resolved) = resolved else {
            self.withheld.insert(id);
            return Ok(None);
        };
        self.track_secrets(&id, resolved.secrets);

        let assign =
            v1::Assign { id, generation: resolved.generation.0, work: kv.value.into(), secrets: resolved.values };
        if !assign.fits_in_a_message() {
            tracing::warn!(key = kv.key, "an assignment is not sent: with its Secrets it has more than 4 MiB");
            self.withheld.insert(assign.id);
            return Ok(None);
        }
        Ok(Some(Message::Assign(assign)))
    }
}

/// Reads an assignment and its Secrets consistently. Returns `None` if the assignment was deleted. The inner `Option`
/// is `None` if it cannot be decoded.
///
/// Without the second read, a Secret written after the assignment's deletion could give the assignment a higher
/// generation than the deletion, and the agent would ignore the deletion as stale.
async fn read(objects: &Objects, key: &str) -> Result<Option<(KeyValue, Option<Resolved>)>, ObjectError> {
    let read_assignment = async || {
        let lookup = objects.store.get(key, Consistency::Stale).await;
        lookup.map_err(|source| ObjectError::Store { key: key.to_owned(), source })
    };
    loop {
        let Some(kv) = read_assignment().await? else { return Ok(None) };
        let resolved = resolve(objects, &kv).await?;
        let is_generation_from_secret = resolved.as_ref().is_some_and(|resolved| resolved.generation > kv.mod_revision);
        if !is_generation_from_secret
            || read_assignment().await?.is_some_and(|second_read| second_read.mod_revision == kv.mod_revision)
        {
            return Ok(Some((kv, resolved)));
        }
    }
}

/// Decodes a stored assignment and reads the Secrets that it names. Its generation is the highest revision among itself
/// and those Secrets. Logs and returns `None` if it cannot be decoded.
async fn resolve(objects: &Objects, kv: &KeyValue) -> Result<Option<Resolved>, ObjectError> {
    let work = match Work::from_json(&kv.value) {
        Ok(work) => work,
        Err(error) => {
            tracing::error!(key = kv.key, %error, "a stored assignment cannot be read");
            return Ok(None);
        }
    };
    let mut resolved = Resolved { generation: kv.mod_revision, values: HashMap::new(), secrets: BTreeSet::new() };
    if matches!(&work, Work::Paused(paused) if paused.without_secrets) {
        return Ok(Some(resolved));
    }
    let mut secret_cache: HashMap<String, Option<Stored<Secret>>> = HashMap::new();
    let precondition_endpoints = work.preconditions().into_iter().flat_map(Preconditions::endpoints);
    for reference in
        work.endpoints().chain(work.fallback_endpoints()).chain(precondition_endpoints).flat_map(Endpoint::hub_secrets)
    {
        let key = Secret::INFO.key(&reference.namespace, &reference.name);
        if !secret_cache.contains_key(&key) {
            let secret = match objects.get::<Secret>(&reference.namespace, &reference.name, Consistency::Stale).await {
                // This hub has all keys, so no hub can decrypt the Secret. Treat it as missing: the agent reports that,
                // and the cluster's other work goes on.
                Err(ObjectError::Vault { .. }) if objects.vault.complete_since().is_some() => None,
                lookup => lookup?,
            };
            secret_cache.insert(key.clone(), secret);
        }
        if let Some(Some(secret)) = secret_cache.get(&key) {
            resolved.generation = resolved.generation.max(secret.revision);
            if let Some(value) = secret_text(&secret.object, &reference.key) {
                resolved.values.insert(Endpoint::secret_id(reference), value);
            }
        }
        // Track missing Secrets too, so that the assignment is sent again when they are created.
        resolved.secrets.insert(key);
    }
    Ok(Some(resolved))
}

/// Returns one entry of a Secret, decoded from base64. `None` if the entry is missing or is not UTF-8 text.
fn secret_text(secret: &Secret, key: &str) -> Option<String> {
    String::from_utf8(STANDARD.decode(secret.data.get(key)?).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};

    use fluvial_base::cache::DatasetKey;
    use fluvial_base::store::{Txn, TxnOutcome};
    use fluvial_hub_core::vault::{DataKey, Vault};
    use fluvial_kinds::kinds::parts::source::SecretKeySelector;
    use fluvial_kinds::uri::Uri;
    use fluvial_macros::dyn_async;
    use fluvial_model::protocol::desired::CacheWork;
    use fluvial_raft::store::{Leadership, Listing, Store};

    use super::*;

    const ASSIGNMENT: &str = "assignment";

    /// A fake store that changes while it is read. The assignment is deleted at revision 25, after its first read, and
    /// its Secret is replaced at revision 30.
    struct Moving {
        work: Vec<u8>,
        secret: Vec<u8>,
        removed: AtomicBool,
    }

    #[dyn_async]
    impl Store for Moving {
        async fn get(&self, key: &str, _: Consistency) -> Result<Option<KeyValue>, StoreError> {
            let found = |value: &Vec<u8>, revision| KeyValue {
                key: key.to_owned(),
                value: value.clone(),
                create_revision: Revision(1),
                mod_revision: Revision(revision),
            };
            Ok(match key {
                ASSIGNMENT => (!self.removed.swap(true, Ordering::Relaxed)).then(|| found(&self.work, 20)),
                _ => Some(found(&self.secret, 30)),
            })
        }
        async fn list(&self, _: ListRequest) -> Result<Listing, StoreError> {
            Err(StoreError::unavailable("not asked"))
        }
        async fn txn(&self, _: Txn) -> Result<TxnOutcome, StoreError> {
            Err(StoreError::unavailable("not asked"))
        }
        async fn watch(&self, _: &str, _: Revision) -> Result<Watch, StoreError> {
            Err(StoreError::unavailable("not asked"))
        }
        async fn compact(&self, _: Revision) -> Result<(), StoreError> {
            Err(StoreError::unavailable("not asked"))
        }
        fn revision(&self) -> Revision {
            Revision(30)
        }
        fn leadership(&self) -> tokio::sync::watch::Receiver<Leadership> {
            tokio::sync::watch::channel(Leadership::default()).1
        }
    }

    #[tokio::test]
    async fn deleted_assignment_is_not_sent_with_a_newer_secret() {
        let vault = Arc::new(Vault::new(&DataKey::new([7; _])));
        let reference =
            SecretKeySelector { name: "s".into(), key: "k".into(), namespace: "n".into(), ..Default::default() };
        let source = Endpoint {
            path: String::new(),
            uri: Uri::parse("s3://bucket/").unwrap(),
            options: BTreeMap::new(),
            secrets: [("secret_access_key".to_owned(), reference)].into(),
            filter: Default::default(),
            is_folder_copy: false,
            keeps_links: false,
            folder_access: Default::default(),
            identity: None,
            version: None,
        };
        let work = Work::Cache(CacheWork {
            dataset: DatasetKey { namespace: "n".into(), name: "d".into(), uid: "u".into() },
            root: "r".into(),
            sources: vec![source],
            ..CacheWork::default()
        });
        let secret = serde_json::to_vec(&Secret::default()).unwrap();
        let secret = vault.seal(&Secret::INFO.key("n", "s"), &secret).unwrap();
        let store = Moving { work: serde_json::to_vec(&work).unwrap(), secret, removed: AtomicBool::new(false) };
        let objects = Objects { store: Arc::new(store), vault };
        let found = read(&objects, ASSIGNMENT).await.unwrap();
        assert!(found.is_none(), "generation 30 would outlive the removal at 25");
    }
}
