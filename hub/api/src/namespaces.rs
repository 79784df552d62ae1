//! ① This replica's cache of namespaces, their grants and whether they have quotas, consulted on every create.
//!
//! Invariants: the cache is empty before the first list and while the watch is broken. It may be stale, so a create has
//! the namespace's revision as a precondition and is never rejected on cached data alone.
//!
//! Deliberately absent: quota limits (`fluvial_hub_core::quota`).

use std::collections::HashMap;
use std::sync::{Arc, RwLock};
use std::time::Duration;

use fluvial_base::helpers::poison::IgnorePoison as _;
use fluvial_base::store::{KeyValue, Revision};
use fluvial_hub_core::objects::follow;
use fluvial_kinds::grants::Grants;
use fluvial_kinds::kinds::core::Namespace;
use fluvial_kinds::kinds::identity::quota::Quota;
use fluvial_kinds::resource::{KindInfo, Resource as _};
use fluvial_raft::store::{Store, StoreError};
use futures::future::{BoxFuture, select_all};
use serde_json::Value;

use super::grant_warnings::OtherGrants;

/// Delay before retrying after a store error.
const RETRY: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
struct NamespaceCache {
    /// Non-terminating namespaces and their mod revisions.
    active: HashMap<String, Revision>,
    /// Number of quotas per namespace; absent if zero.
    quotas: HashMap<String, usize>,
    grants: OtherGrants,
}

impl NamespaceCache {
    /// Updates the cache with a change in the store. `existed` says whether the key had a value before, and `kv` is
    /// `None` if it was deleted.
    fn apply(&mut self, key: &str, existed: bool, kv: Option<&KeyValue>) {
        self.namespace(key, kv);
        self.quota(key, existed, kv.is_some());
        self.grants.apply(key, kv.map(|kv| kv.value.as_slice()));
    }

    /// If `key` belongs to a namespace, records its revision, or forgets the namespace if it is deleted or terminating.
    fn namespace(&mut self, key: &str, kv: Option<&KeyValue>) {
        let Some(name) = key.strip_prefix(&Namespace::INFO.prefix()) else { return };
        let active = kv.filter(|kv| {
            Namespace::from_bytes(&kv.value).is_ok_and(|namespace| namespace.metadata.deletion_timestamp.is_none())
        });
        match active {
            Some(kv) => _ = self.active.insert(name.to_owned(), kv.mod_revision),
            None => _ = self.active.remove(name),
        }
    }

    /// If `key` belongs to a Quota, updates the number of Quotas in its namespace.
    fn quota(&mut self, key: &str, existed: bool, exists: bool) {
        let namespace_and_name = key.strip_prefix(&Quota::INFO.prefix()).and_then(|rest| rest.split_once('/'));
        let Some((namespace, _)) = namespace_and_name else { return };
        let quotas = self.quotas.entry(namespace.to_owned()).or_default();
        *quotas = (*quotas + usize::from(exists)).saturating_sub(usize::from(existed));
        if *quotas == 0 {
            self.quotas.remove(namespace);
        }
    }
}

/// The namespace cache, shared between clones.
#[derive(Debug, Clone, Default)]
pub struct Namespaces {
    known: Arc<RwLock<Option<NamespaceCache>>>,
}

impl Namespaces {
    /// Calls `question` with the cache. Returns `None` while the cache is not loaded.
    fn with_cache<T>(&self, question: impl FnOnce(&NamespaceCache) -> T) -> Option<T> {
        self.known.read().ignore_poison().as_ref().map(question)
    }

    /// The cached mod revision of a namespace that exists and is not terminating.
    pub fn active_revision(&self, name: &str) -> Option<Revision> {
        self.with_cache(|known| known.active.get(name).copied()).flatten()
    }

    /// Whether a namespace is known to have no quota.
    pub fn is_unlimited(&self, name: &str) -> bool {
        self.with_cache(|known| !known.quotas.contains_key(name)).unwrap_or_default()
    }

    /// Returns warnings about the clusters, folders or Storages that a written object uses without an explicit grant
    /// for its namespace. Returns none while the cache is not loaded.
    pub(super) fn grant_warnings(&self, info: &KindInfo, object: &Value, old: Option<&Value>) -> Vec<String> {
        self.with_cache(|known| known.grants.warnings(info, object, old)).unwrap_or_default()
    }

    /// Keeps the cache up to date forever. After a store error, it clears the cache, pauses and loads it again.
    pub fn run(self, store: Arc<dyn Store>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            loop {
                if let Err(error) = self.follow(&*store).await {
                    tracing::debug!(%error, "namespaces watch failed");
                }
                *self.known.write().ignore_poison() = None;
                tokio::time::sleep(RETRY).await;
            }
        })
    }

    /// Fills the cache from the store, and then keeps it up to date until a watch fails.
    async fn follow(&self, store: &dyn Store) -> Result<(), StoreError> {
        let mut cache = NamespaceCache::default();
        let mut watches = Vec::new();
        for prefix in Grants::prefixes().into_iter().chain([Quota::INFO.prefix()]) {
            let (entries, watch) = follow(store, &prefix).await?;
            entries.iter().for_each(|kv| cache.apply(&kv.key, false, Some(kv)));
            watches.push(watch);
        }
        *self.known.write().ignore_poison() = Some(cache);
        loop {
            let events = select_all(watches.iter_mut().map(|watch| Box::pin(watch.next()))).await.0?;
            // `select_all` prefers the first watch that is ready, so rotate the list to keep a busy watch from starving
            // the others.
            watches.rotate_left(1);
            if let Some(cache) = self.known.write().ignore_poison().as_mut() {
                events.iter().for_each(|event| cache.apply(&event.key, event.previous.is_some(), event.value.as_ref()));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored(namespace: &Namespace, revision: u64) -> KeyValue {
        let key = namespace.key();
        let value = serde_json::to_vec(namespace).unwrap();
        KeyValue { key, value, create_revision: Revision(1), mod_revision: Revision(revision) }
    }

    #[test]
    fn cache_drops_terminating_namespaces_and_counts_quotas() {
        let mut known = NamespaceCache::default();
        let mut namespace = Namespace::new("", "a", Default::default());
        known.namespace(&namespace.key(), Some(&stored(&namespace, 3)));
        assert_eq!(known.active.get("a"), Some(&Revision(3)));
        namespace.metadata.deletion_timestamp = Some(jiff::Timestamp::UNIX_EPOCH);
        known.namespace(&namespace.key(), Some(&stored(&namespace, 4)));
        assert!(known.active.is_empty());
        let keys = ["x", "y"].map(|name| Quota::INFO.key("a", name));
        known.quota(&keys[0], false, true);
        known.quota(&keys[1], false, true);
        known.quota(&keys[1], true, true);
        known.quota(&keys[0], true, false);
        assert_eq!(known.quotas, HashMap::from([("a".to_owned(), 1)]));
        known.quota(&keys[1], true, false);
        assert!(known.quotas.is_empty());
        assert!(!Namespaces::default().is_unlimited("a"), "nothing is known yet");
    }
}
