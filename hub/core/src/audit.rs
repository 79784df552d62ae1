//! Turns requests into audit log entries (`fluvial_base::audit`).
//!
//! A mutation carries its entry in its own transaction, so both commit or neither: [`Objects::recorded`] returns a
//! store that adds it. Audited requests that change nothing (denials, failed writes, Secret reads) go to
//! [`AuditBuffer`], which coalesces similar entries and appends them within seconds.
//!
//! Invariants: an entry holds the caller, address, target and outcome, and whose access changes, never another value;
//! the buffer size and write rate of [`AuditBuffer`] are bounded under any load; all entries of one request share a
//! request id.
//!
//! After a burst, [`AuditBuffer`] writes 2 entries a second for callers with a certificate and 1 every 4 seconds for
//! those without (see `Rate`). A day-long flood thus yields at most 194,400 entries, a fifth of the log's capacity, and
//! costs a hub one write a second.
//!
//! Deliberately absent: agents' work reports and the hub's housekeeping, which are not API requests.

mod access_changes;
mod buffer;
pub mod call;

use std::sync::Arc;

use fluvial_base::audit::Entry;
use fluvial_base::store::{KeyValue, Op, Revision, Txn, TxnOutcome};
use fluvial_certs::identity::Identity;
use fluvial_certs::listen::Peer;
use fluvial_kinds::kinds::kind_of_key;
use fluvial_macros::dyn_async;
use fluvial_raft::Space;
use fluvial_raft::health::Failure;
use fluvial_raft::store::{Consistency, Leadership, ListRequest, Listing, Store, StoreError, Watch};
use jiff::Timestamp;

pub use self::buffer::AuditBuffer;
use crate::access::Caller;
use crate::clock::SharedClock;
use crate::objects::Objects;

/// The caller and source address of a request. Present in every request's extensions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Origin {
    pub user: String,
    pub groups: Vec<String>,
    /// The impersonated identity, if any.
    pub acting: String,
    /// The caller's address, as `IP:PORT`.
    pub address: String,
    /// The request id.
    pub request: String,
}

impl Origin {
    /// The origin of a network request, before authentication.
    pub fn new(peer: &Peer) -> Self {
        Self { address: peer.address.to_string(), request: fresh_request(), ..Self::default() }
    }

    /// Sets the user and groups from the authenticated identity, or clears them for an anonymous caller.
    pub fn is(&mut self, identity: Option<&Identity>) {
        self.user = identity.map(Identity::path).unwrap_or_default();
        self.groups = identity.map(|identity| identity.groups().to_vec()).unwrap_or_default();
    }

    /// The origin that the server has put into a request's extensions. It is missing only in the hub's own tests.
    pub fn of(extensions: &http::Extensions) -> Self {
        extensions.get().cloned().unwrap_or_default()
    }

    /// Records whom the request impersonates, as text such as "as ann of team". The text is empty if `caller` is the
    /// authenticated identity itself.
    pub fn acts_as(&mut self, caller: &Caller) {
        let acting =
            caller.0.as_ref().filter(|identity| identity.path() != self.user || identity.groups() != self.groups);
        let describe = |other: &Identity| match other.groups() {
            [] => format!("as {}", other.path()),
            groups => format!("as {} of {}", other.path(), groups.join(", ")),
        };
        self.acting = acting.map(describe).unwrap_or_default();
    }

    /// The origin of a hub component's own actions.
    pub fn system(part: &str) -> Self {
        Self { user: format!("system:{part}"), request: fresh_request(), ..Self::default() }
    }

    /// Builds the audit entry which says that this origin performed `act` at `time`, with the HTTP status `code`.
    pub fn entry(&self, act: &AuditAction, code: u32, time: Timestamp) -> Entry {
        let Self { user, groups, acting, address, request } = self.clone();
        let AuditAction { verb, api_group, resource, namespace, name } = act.clone();
        Entry {
            time,
            user,
            groups,
            address,
            request,
            verb,
            api_group,
            resource,
            namespace,
            name,
            code,
            count: 1,
            message: acting,
        }
    }
}

/// A new request id: 64 random bits in hex. Among a million requests, the chance of a collision is below one in 10^7.
fn fresh_request() -> String {
    format!("{:016x}", rand::random::<u64>())
}

/// An audited verb and its target, in Kubernetes terms.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AuditAction {
    pub verb: String,
    pub api_group: String,
    /// The resource, followed by `/SUBRESOURCE` if there is a subresource.
    pub resource: String,
    pub namespace: String,
    pub name: String,
}

impl AuditAction {
    /// An action on a Fluvial resource that is not an API object.
    pub fn of_fleet(verb: &str, resource: &str, name: &str) -> Self {
        Self {
            verb: verb.to_owned(),
            api_group: fluvial_kinds::decoding::names::FLUVIAL_GROUP.to_owned(),
            resource: resource.to_owned(),
            name: name.to_owned(),
            ..Self::default()
        }
    }
}

impl Objects {
    /// Returns a handle whose writes are audited as `act` by `origin`. If a write touches an object, the entry names
    /// that object instead of the target of `act`.
    pub fn recorded(&self, origin: &Origin, act: AuditAction, code: u32, clock: &SharedClock) -> Self {
        let inner = self.store.clone();
        let origin = origin.clone();
        let clock = clock.clone();
        Self { store: Arc::new(AuditedStore { inner, origin, act, code, clock }), vault: self.vault.clone() }
    }
}

/// A store wrapper that adds an audit entry to every writing transaction.
struct AuditedStore {
    inner: Arc<dyn Store>,
    origin: Origin,
    act: AuditAction,
    code: u32,
    clock: SharedClock,
}

impl AuditedStore {
    /// Builds the audit entry for a transaction. If the transaction writes API objects, the entry names the first of
    /// them instead of the request's target.
    fn entry(&self, txn: &Txn) -> Entry {
        let mut act = self.act.clone();
        if let Some((kind, key)) = txn.ops.iter().map(Op::key).find_map(|key| Some((kind_of_key(key)?, key))) {
            let info = &kind.info;
            let subresource = act.resource.split_once('/').map(|(_, part)| part.to_owned());
            info.group.clone_into(&mut act.api_group);
            act.resource = subresource.map_or(info.plural.to_owned(), |part| format!("{}/{part}", info.plural));
            let path = key.strip_prefix(&info.prefix()).unwrap_or_default();
            let (namespace, name) = path.split_once('/').unwrap_or(("", path));
            act.namespace = namespace.to_owned();
            act.name = name.to_owned();
        }
        self.origin.entry(&act, self.code, self.clock.now())
    }
}

#[dyn_async]
impl Store for AuditedStore {
    async fn get(&self, key: &str, consistency: Consistency) -> Result<Option<KeyValue>, StoreError> {
        self.inner.get(key, consistency).await
    }

    async fn list(&self, request: ListRequest) -> Result<Listing, StoreError> {
        self.inner.list(request).await
    }

    async fn txn(&self, mut txn: Txn) -> Result<TxnOutcome, StoreError> {
        if !txn.ops.is_empty() {
            let entry = self.entry(&txn);
            let entries = access_changes::described(&*self.inner, &txn.ops, &entry).await?;
            txn.audit.extend(entries);
        }
        self.inner.txn(txn).await
    }

    async fn watch(&self, prefix: &str, after: Revision) -> Result<Watch, StoreError> {
        self.inner.watch(prefix, after).await
    }

    async fn compact(&self, up_to: Revision) -> Result<(), StoreError> {
        self.inner.compact(up_to).await
    }

    fn revision(&self) -> Revision {
        self.inner.revision()
    }

    fn space(&self) -> Space {
        self.inner.space()
    }

    fn failure(&self) -> Option<Failure> {
        self.inner.failure()
    }

    fn leadership(&self) -> tokio::sync::watch::Receiver<Leadership> {
        self.inner.leadership()
    }

    async fn confirmed_leadership(&self) -> Leadership {
        self.inner.confirmed_leadership().await
    }
}
