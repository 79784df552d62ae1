//! Revocations: kept in the store and enforced by every hub.
//!
//! `/revocations/cluster/NAME` (or `…/user/NAME`, `…/hub/ID`) holds `{"before": TIME}`: every certificate issued to
//! that identity up to then is refused. The planner writes it in the transaction that finally removes a Cluster.
//! `/revocations/cluster/NAME/node/NODE` also holds `"requested"`: see [`NodeRevocation`].
//! `/revocations/hubs` holds `{"below": NUMBER}`: hubs with a smaller number were replaced by a restore; they hold the
//! authority's key and could issue certificates of any date, so a cutoff time would not exclude them.
//! `/revocations/authority/PIN` holds `{"before": TIME}` too, and denies every certificate of that CA, which was
//! replaced at that time.
//!
//! Invariant: a revocation is never deleted, so it outlives any grace period in which an expired certificate is
//! renewed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use fluvial_base::store::{KeyValue, Op, Revision, Txn, TxnOutcome};
use fluvial_certs::identity::{Identity, Verified};
use fluvial_certs::pin::SpkiPin;
use fluvial_certs::revocation::{Denied, DenyList};
use fluvial_raft::store::{Consistency, ListRequest, Store, StoreError};
use futures::future::BoxFuture;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use thiserror::Error;
use tokio::sync::watch;

use crate::objects::visit_all;

/// Key prefix of all revocations.
pub const REVOCATIONS: &str = "/revocations/";
/// Store key that revokes the hubs replaced by a restore.
pub const HUBS_BELOW: &str = "/revocations/hubs";
/// Key prefix of retired CAs.
const AUTHORITIES: &str = "/revocations/authority/";
/// The key prefix under which the issue date of each identity's latest certificate is stored, in the format of a
/// [`Revocation`].
const LAST_ISSUED: &str = "/last-issued/";
/// Maximum attempts to record an issue date. Each conflict means that another certificate was issued.
const MAX_ATTEMPTS: usize = 64;
/// Delay before retrying after a store error.
const RETRY: Duration = Duration::from_millis(500);

/// Why a stored revocation cannot be used.
#[derive(Debug, Error)]
pub enum RevocationError {
    #[error("the revocation at {key} is not of the form {{\"before\": TIME}}")]
    Malformed {
        key: String,
        #[source]
        source: serde_json::Error,
    },
    #[error("the revocation at {key} names neither a cluster, nor a user, nor a hub")]
    Key { key: String },
}

/// Denies every certificate of an identity that was issued at or before a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revocation {
    pub before: Timestamp,
}

impl Revocation {
    /// Reads a stored value.
    ///
    /// # Errors
    /// If the value is not a valid revocation.
    pub fn read(key: &str, value: &[u8]) -> Result<Self, RevocationError> {
        serde_json::from_slice(value).map_err(|source| RevocationError::Malformed { key: key.to_owned(), source })
    }

    /// The value to store.
    pub fn to_bytes(self) -> Vec<u8> {
        serde_json::json!({ "before": self.before }).to_string().into_bytes()
    }
}

/// A node's [`Revocation`], with the time of the entry in `spec.revokedNodes` that asked for it. Storing that time
/// keeps the same entry from revoking a node again after it has rejoined.
#[derive(Debug, Clone, Copy, Deserialize)]
pub struct NodeRevocation {
    pub before: Timestamp,
    /// The time of the entry in `spec.revokedNodes`. Earlier releases did not store this field, and put that time in
    /// `before`.
    pub requested: Option<Timestamp>,
}

impl NodeRevocation {
    /// Whether the stored revocation `value` was written for the `spec.revokedNodes` entry with the time `requested`.
    pub fn fulfils(value: &[u8], requested: Timestamp) -> bool {
        serde_json::from_slice::<Self>(value).is_ok_and(|stored| stored.requested.unwrap_or(stored.before) == requested)
    }

    /// The value to store.
    pub fn to_bytes(self) -> Vec<u8> {
        serde_json::json!({ "before": self.before, "requested": self.requested }).to_string().into_bytes()
    }
}

#[derive(Serialize, Deserialize)]
struct HubsBelow {
    below: u64,
}

/// The value to store at [`HUBS_BELOW`] in order to deny every hub whose id is less than `below`.
pub fn hubs_below(below: u64) -> Vec<u8> {
    serde_json::json!({ "below": below }).to_string().into_bytes()
}

/// The store key of an identity's revocation.
pub fn revocation_key(identity: &Identity) -> String {
    format!("{REVOCATIONS}{}", identity.path())
}

/// The keys of the revocations that apply to an identity: its own, and its cluster's.
pub fn keys_covering(identity: &Identity) -> BTreeSet<String> {
    let cluster = identity.cluster().map(|name| Identity::Cluster { name: name.to_owned() });
    cluster.iter().chain([identity]).map(revocation_key).collect()
}

/// Key and value that revoke a cluster's certificates issued up to `before`.
pub fn revocation(cluster: &str, before: Timestamp) -> (String, Vec<u8>) {
    let identity = Identity::Cluster { name: cluster.to_owned() };
    (revocation_key(&identity), Revocation { before }.to_bytes())
}

/// Key and value that revoke a user's certificates issued up to `before`.
pub fn user_revocation(user: &str, before: Timestamp) -> (String, Vec<u8>) {
    let identity = Identity::User { name: user.to_owned(), groups: Vec::new() };
    (revocation_key(&identity), Revocation { before }.to_bytes())
}

/// The `before` time of a stored revocation or issue date. Returns `None` if the value is malformed.
fn date_of(stored: &KeyValue) -> Option<Timestamp> {
    Revocation::read(&stored.key, &stored.value).ok().map(|revocation| revocation.before)
}

/// Records when an identity's latest certificate was issued, so that [`cutoff`] can date a revocation to cover it. A
/// later date that is already stored is kept.
pub async fn record_issue(store: &dyn Store, identity: &Identity, date: Timestamp) -> Result<(), StoreError> {
    let path = identity.path();
    for _ in 0..MAX_ATTEMPTS {
        let key = format!("{LAST_ISSUED}{path}");
        let value = Revocation { before: date }.to_bytes();
        let txn = match store.get(&key, Consistency::Linearizable).await? {
            Some(last) if date_of(&last) >= Some(date) => return Ok(()),
            Some(last) => Txn::replace(key, last.mod_revision, value),
            None => Txn::create(key, value),
        };
        if let TxnOutcome::Committed { .. } = store.txn(txn).await? {
            return Ok(());
        }
    }
    Err(StoreError::unavailable(format!("too many certificates are being issued to {path} at once")))
}

/// The date for a new revocation.
pub struct Cutoff {
    pub before: Timestamp,
    /// The keys that the date was computed from, with their revisions. Make the revocation conditional on them, so that
    /// it cannot miss a certificate that is issued meanwhile.
    pub based_on: Vec<(String, Option<Revision>)>,
}

/// Computes a revocation date that covers all of an identity's certificates and, for a cluster, those of its nodes. The
/// date is late enough even if this hub's clock is behind the clock of a hub that issued or revoked a certificate.
pub async fn cutoff(store: &dyn Store, identity: &Identity, now: Timestamp) -> Result<Cutoff, StoreError> {
    let last_issued_key = format!("{LAST_ISSUED}{}", identity.path());
    let mut cutoff_time = now;
    let mut read_revisions = Vec::new();
    if matches!(identity, Identity::Cluster { .. }) {
        visit_all(store, &format!("{last_issued_key}/"), Consistency::Linearizable, |page| {
            cutoff_time = page.iter().filter_map(date_of).fold(cutoff_time, Timestamp::max);
        })
        .await?;
    }
    for key in [last_issued_key, revocation_key(identity)] {
        let stored = store.get(&key, Consistency::Linearizable).await?;
        cutoff_time = cutoff_time.max(stored.as_ref().and_then(date_of).unwrap_or(now));
        read_revisions.push((key, stored.map(|kv| kv.mod_revision)));
    }
    Ok(Cutoff { before: cutoff_time, based_on: read_revisions })
}

/// The write that revokes all of a user's certificates.
pub async fn revoke_user(store: &dyn Store, user: &str, now: Timestamp) -> Result<Op, StoreError> {
    let identity = Identity::User { name: user.to_owned(), groups: Vec::new() };
    let (key, value) = user_revocation(user, cutoff(store, &identity, now).await?.before);
    Ok(Op::Put { key, value })
}

/// Key and value that revoke every certificate of the CA with this hex pin.
pub fn authority_revocation(pin: &str, at: Timestamp) -> (String, Vec<u8>) {
    (format!("{AUTHORITIES}{pin}"), Revocation { before: at }.to_bytes())
}

/// The identity that a revocation's key names.
fn identity_of(key: &str) -> Result<Identity, RevocationError> {
    let identity = match key.strip_prefix(REVOCATIONS).and_then(|path| path.split_once('/')) {
        Some(("cluster", path)) if path.contains("/node/") => path
            .split_once("/node/")
            .map(|(cluster, name)| Identity::Node { cluster: cluster.to_owned(), name: name.to_owned() }),
        Some(("cluster", name)) => Some(Identity::Cluster { name: name.to_owned() }),
        Some(("user", name)) if !name.contains('/') => {
            Some(Identity::User { name: name.to_owned(), groups: Vec::new() })
        }
        Some(("hub", id)) => id.parse().ok().map(|id| Identity::Hub { id }),
        _ => None,
    };
    identity.ok_or_else(|| RevocationError::Key { key: key.to_owned() })
}

/// Builds the deny list from the stored revocations.
fn deny_list(stored: &[KeyValue]) -> Denied {
    let mut denied = Denied::default();
    for kv in stored {
        if kv.key == HUBS_BELOW {
            match serde_json::from_slice::<HubsBelow>(&kv.value) {
                Ok(HubsBelow { below }) => denied.hubs_below = below,
                Err(error) => tracing::error!(%error, "cannot deny access to hubs replaced by a restore"),
            }
            continue;
        }
        if let Some(pin) = kv.key.strip_prefix(AUTHORITIES) {
            match SpkiPin::from_hex(pin) {
                Ok(pin) => _ = denied.authorities.insert(pin),
                Err(error) => tracing::error!(%error, "cannot add a replaced authority to the deny list"),
            }
            continue;
        }
        match (identity_of(&kv.key), Revocation::read(&kv.key, &kv.value)) {
            (Ok(identity), Ok(revocation)) => denied.deny_identity(&identity, revocation.before),
            (Err(error), _) | (_, Err(error)) => tracing::error!(%error, "a revocation cannot be enforced"),
        }
    }
    denied
}

/// Reads the revocations that concern the certificate of an agent or a node. The reads are linearizable, because the
/// deny list of a hub that has just come back may be weeks old.
pub async fn for_certificate(store: &dyn Store, leaf: &Verified) -> Result<Denied, StoreError> {
    let mut keys = keys_covering(&leaf.identity);
    keys.extend(leaf.authority.map(|pin| format!("{AUTHORITIES}{}", pin.to_hex())));
    let mut revocations = Vec::new();
    for key in keys {
        revocations.extend(store.get(&key, Consistency::Linearizable).await?);
    }
    Ok(deny_list(&revocations))
}

/// Keeps the in-memory deny list in step with the revocations in the store.
pub struct RevocationWatcher {
    store: Arc<dyn Store>,
    denied: Arc<DenyList>,
    changed: watch::Sender<u64>,
}

impl RevocationWatcher {
    /// Returns a watcher that fills `denied`, and a receiver notified on each change.
    pub fn new(store: Arc<dyn Store>, denied: Arc<DenyList>) -> (Self, watch::Receiver<u64>) {
        let (changed, receiver) = watch::channel(0);
        (Self { store, denied, changed }, receiver)
    }

    /// Loads the deny list from the local replica. Called once before serving.
    pub async fn load(&self) -> Result<Revision, StoreError> {
        let request =
            ListRequest { prefix: REVOCATIONS.to_owned(), consistency: Consistency::Stale, ..ListRequest::default() };
        let listing = self.store.list(request).await?;
        self.denied.replace(deny_list(&listing.items));
        self.changed.send_modify(|n| *n += 1);
        Ok(listing.revision)
    }

    /// Keeps the deny list up to date forever, and watches the store again after an error.
    pub fn run(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            loop {
                if let Err(error) = self.follow().await {
                    tracing::debug!(%error, "revocations watch failed");
                }
                tokio::time::sleep(RETRY).await;
            }
        })
    }

    /// Loads the deny list, and reloads it after every change until the watch fails.
    async fn follow(&self) -> Result<(), StoreError> {
        let at = self.load().await?;
        let mut watch = self.store.watch(REVOCATIONS, at).await?;
        loop {
            watch.next().await?;
            // Revocations are few and rare, so reloading all of them is the simplest way not to miss a change.
            self.load().await?;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revocation_encoding_round_trips() {
        let before = Timestamp::from_second(1_800_000_000).unwrap();
        let (key, value) = revocation("a", before);
        assert_eq!(key, "/revocations/cluster/a");
        assert_eq!(String::from_utf8(value.clone()).unwrap(), r#"{"before":"2027-01-15T08:00:00Z"}"#);
        assert_eq!(Revocation::read(&key, &value).unwrap(), Revocation { before });
        assert_eq!(identity_of(&key).unwrap(), Identity::Cluster { name: "a".into() });
        let node = Identity::Node { cluster: "a".into(), name: "n".into() };
        assert_eq!(identity_of(&revocation_key(&node)).unwrap(), node);
    }

    #[test]
    fn revocation_key_without_an_identity_is_an_error() {
        for key in ["/revocations/", "/revocations/user/ann/x", "/revocations/hub/x"] {
            assert!(identity_of(key).is_err(), "{key}");
        }
    }
}
