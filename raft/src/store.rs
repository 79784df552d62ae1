//! ② The store interface and its guarantees.
//!
//! - Every completed transaction is durable, and linearizable reads return only durable data.
//! - The revision increases with each transaction that changes something.
//! - A watch delivers whole revisions in order, once, without gaps in the retained history, and can be resumed.
//! - An unknown outcome is never reported as a failure: see [`StoreError::UnknownOutcome`].

use std::sync::Arc;
use std::time::Duration;

use fluvial_base::store::{Event, KeyValue, Revision, Txn, TxnOutcome};
use fluvial_macros::dyn_async;

use crate::health::Failure;
use crate::space::Space;

/// The maximum key length in bytes: enough for a kind, a namespace and a name of 253 bytes each.
pub const MAX_KEY_BYTES: usize = 1024;
/// The maximum number of writes, and separately of comparisons, in one transaction.
pub const MAX_TXN_OPS: usize = 512;
/// The number of operations per transaction that every store supports: etcd's default limit, minus one for the audit
/// record. Larger changes are split where possible.
pub const COMMON_TXN_OPS: usize = 127;
/// The maximum size of the keys and values in one transaction: etcd's 1.5 MiB request limit, plus room for a large
/// Secret.
pub const MAX_TXN_BYTES: usize = 2 * 1024 * 1024;
/// The usual [`ListRequest::max_bytes`], and the size at which a watcher's batch of events ends.
pub const PAGE_BYTES: usize = 2 * 1024 * 1024;

/// How fresh a read must be.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Consistency {
    /// Sees every write that was acknowledged before the read began, anywhere.
    #[default]
    Linearizable,
    /// Sees the writes that this replica has applied, and never waits for another hub.
    Stale,
}

/// The parameters of a request to list keys.
#[derive(Debug, Clone, Default)]
pub struct ListRequest {
    /// Lists the keys that begin with this prefix, or all keys if it is empty.
    pub prefix: String,
    /// Lists only the keys that sort after this key.
    pub after: Option<String>,
    /// The maximum number of items.
    pub limit: Option<usize>,
    /// Ends the page with the item that brings its keys and values to this many bytes.
    pub max_bytes: Option<usize>,
    /// Lists the state at this revision, or the newest state if `None`.
    pub revision: Option<Revision>,
    pub consistency: Consistency,
    /// Whether to count the keys after the page, which can cost more than the page itself.
    pub counts_remaining: bool,
}

impl ListRequest {
    /// A request for at most `limit` items of about [`PAGE_BYTES`] in all.
    pub fn page(limit: usize) -> Self {
        Self { limit: Some(limit), max_bytes: Some(PAGE_BYTES), ..Self::default() }
    }
}

/// A page of keys in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listing {
    pub items: Vec<KeyValue>,
    /// The revision of the listed state. Request the next page at this revision.
    pub revision: Revision,
    /// Whether keys follow after the last item.
    pub more: bool,
    /// The number of keys after this page, if the request asked for it. Counting stops at [`REMAINING_CAP`].
    pub remaining: Option<u64>,
}

/// The count of remaining items stops here, to bound the cost of a page.
pub const REMAINING_CAP: u64 = 10_000;

/// The current leader and term.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Leadership {
    /// The leader's node id, if one is known.
    pub leader: Option<u64>,
    /// Whether this node leads. This may be stale: only a write or a linearizable read
    /// proves it.
    pub is_self: bool,
    /// The term, growing with every election.
    pub term: u64,
}

/// Why a store operation failed.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The history before `oldest` is compacted: list again and watch from the listing's revision.
    #[error("the revision is compacted: history begins at revision {oldest}")]
    Compacted { oldest: Revision },
    /// The requested revision is newer than the store's newest revision.
    #[error("revision {asked} does not exist yet: the latest is {newest}")]
    FutureRevision { asked: Revision, newest: Revision },
    /// The request was certainly not applied. Try again after `retry_after`.
    #[error("the store is unavailable: {reason}")]
    Unavailable { reason: String, retry_after: Duration },
    /// The write may or may not have been applied. Read the keys to find out, and never report the write as failed.
    #[error("the outcome of the write is unknown: {reason}")]
    UnknownOutcome { reason: String },
    /// The request exceeds a limit; nothing happened.
    #[error("{what} is too large: {size}, the limit is {limit}")]
    TooLarge { what: &'static str, size: usize, limit: usize },
    /// The request is invalid; nothing happened.
    #[error("malformed request: {reason}")]
    Malformed { reason: String },
    /// Stored bytes are damaged; this replica must not be trusted.
    #[error("stored data is damaged: {what}")]
    Corrupt { what: String },
    /// The local database failed.
    #[error("the local database failed")]
    Storage(#[source] Box<dyn std::error::Error + Send + Sync>),
}

/// How long a caller waits before it tries again when no leader is known: about one election.
pub const RETRY_AFTER: Duration = Duration::from_millis(500);

impl StoreError {
    /// A retryable error: nothing was applied.
    pub fn unavailable(reason: impl Into<String>) -> Self {
        Self::Unavailable { reason: reason.into(), retry_after: RETRY_AFTER }
    }

    /// The error for a request to a node that has stopped because of `failure`.
    pub(crate) fn stopped(failure: &Failure) -> Self {
        Self::unavailable(format!("this hub has stopped: {failure}"))
    }

    /// Wraps an error of the local database.
    pub fn storage(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        Self::Storage(error.into())
    }
}

/// Where a [`Watch`] gets its events.
#[dyn_async]
pub trait WatchSource: Send {
    /// The next events, whole revisions in order; waits until there are some. Dropping the future loses nothing.
    async fn next(&mut self) -> Result<Vec<Arc<Event>>, StoreError>;
    /// The revision up to which all events have been delivered.
    fn revision(&self) -> Revision;
}

/// The changes under a prefix, in order.
pub struct Watch {
    source: Box<dyn WatchSource>,
}

impl Watch {
    /// A watch that pulls from `source`.
    pub fn new(source: Box<dyn WatchSource>) -> Self {
        Self { source }
    }

    /// Waits for the next events, which always make up whole revisions. Dropping the future loses no events.
    ///
    /// # Errors
    /// [`StoreError::Compacted`] when the watcher fell behind the kept history; the watch is then over.
    pub async fn next(&mut self) -> Result<Vec<Arc<Event>>, StoreError> {
        self.source.next().await
    }

    /// The revision up to which all events have been delivered. A new watch can resume from it.
    pub fn revision(&self) -> Revision {
        self.source.revision()
    }
}

/// An ordered map with revisions.
#[dyn_async]
pub trait Store: Send + Sync + 'static {
    /// The value of `key`, if it exists.
    async fn get(&self, key: &str, consistency: Consistency) -> Result<Option<KeyValue>, StoreError>;
    /// A page of keys.
    async fn list(&self, request: ListRequest) -> Result<Listing, StoreError>;
    /// Applies a transaction atomically: all its writes if all its comparisons hold, and otherwise none.
    async fn txn(&self, txn: Txn) -> Result<TxnOutcome, StoreError>;
    /// Events under `prefix` with a revision greater than `after`.
    async fn watch(&self, prefix: &str, after: Revision) -> Result<Watch, StoreError>;
    /// Compacts the history before `up_to`, which can itself still be listed and watched from.
    async fn compact(&self, up_to: Revision) -> Result<(), StoreError>;
    /// The newest revision applied here.
    fn revision(&self) -> Revision;
    /// Subscribes to this node's view of the leadership.
    fn leadership(&self) -> tokio::sync::watch::Receiver<Leadership>;
    /// The leadership to show in health reports. It names no leader while this node cannot reach a leader that has a
    /// majority. The default implementation suits a store whose [`Self::leadership`] expires by itself.
    async fn confirmed_leadership(&self) -> Leadership {
        *self.leadership().borrow()
    }
    /// The failure that stopped this node, if any. A stopped node serves no requests.
    fn failure(&self) -> Option<Failure> {
        None
    }
    /// Whether a node that has yet to be upgraded to this one's protocol has called lately.
    fn has_outdated_peer(&self) -> bool {
        false
    }
    /// The space on the hubs' disks. Callers ask it before they add data; the store itself refuses nothing.
    fn space(&self) -> Space {
        Space::default()
    }
}

/// Checks that a transaction is well-formed and within the limits.
///
/// # Errors
/// [`StoreError::TooLarge`] or [`StoreError::Malformed`].
pub fn check_txn(txn: &Txn) -> Result<(), StoreError> {
    use fluvial_base::store::{Compare, Op};
    for (what, size) in [
        ("the number of compares", txn.compares.len()),
        ("the number of writes", txn.ops.len()),
        ("the number of audit entries", txn.audit.len()),
    ] {
        if size > MAX_TXN_OPS {
            return Err(StoreError::TooLarge { what, size, limit: MAX_TXN_OPS });
        }
    }
    let mut bytes = 0;
    for key in txn.compares.iter().map(Compare::key).chain(txn.ops.iter().map(Op::key)) {
        check_key(key)?;
        bytes += key.len();
    }
    for op in &txn.ops {
        if let Op::Put { value, .. } = op {
            bytes += value.len();
        }
    }
    if bytes > MAX_TXN_BYTES {
        return Err(StoreError::TooLarge { what: "the transaction", size: bytes, limit: MAX_TXN_BYTES });
    }
    if let Some(key) = txn.written_twice() {
        return Err(StoreError::Malformed { reason: format!("key {key:?} is written twice") });
    }
    Ok(())
}

/// Checks that a key may be stored: it must be neither empty nor too long.
pub fn check_key(key: &str) -> Result<(), StoreError> {
    if key.is_empty() {
        return Err(StoreError::Malformed { reason: "the key is empty".into() });
    }
    if key.len() > MAX_KEY_BYTES {
        return Err(StoreError::TooLarge { what: "the key", size: key.len(), limit: MAX_KEY_BYTES });
    }
    Ok(())
}
