//! ③ A store that reads from the real one, and keeps its own writes in memory.
//!
//! It has a single writer, so the comparisons of transactions are not checked. Only `get` sees the writes: a
//! [`Preview`](crate::Preview) lists nothing after it has begun to write, except Quotas, which it does not change.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};

use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::store::{Event, KeyValue, Op, Revision, Txn, TxnOutcome};
use fluvial_macros::dyn_async;
use fluvial_raft::store::{Consistency, Leadership, ListRequest, Listing, Store, StoreError, Watch};

#[derive(Default)]
struct Writes {
    /// `None` for a deleted key.
    values: HashMap<String, Option<KeyValue>>,
    events: Vec<Event>,
}

pub(super) struct Overlay {
    real: Arc<dyn Store>,
    writes: Mutex<Writes>,
}

impl Overlay {
    pub(super) fn new(real: Arc<dyn Store>) -> Self {
        Self { real, writes: Mutex::default() }
    }

    fn writes(&self) -> MutexGuard<'_, Writes> {
        self.writes.locked()
    }

    /// Writes a key in memory, or deletes it if `value` is `None`, and records a watch event for `take_events`.
    pub(super) fn set(&self, key: String, value: Option<Vec<u8>>) {
        let revision = self.revision();
        let value =
            value.map(|value| KeyValue { key: key.clone(), value, create_revision: revision, mod_revision: revision });
        let mut writes = self.writes();
        writes.values.insert(key.clone(), value.clone());
        writes.events.push(Event { revision, key, value, previous: None });
    }

    /// The writes since the last call.
    pub(super) fn take_events(&self) -> Vec<Event> {
        std::mem::take(&mut self.writes().events)
    }
}

#[dyn_async]
impl Store for Overlay {
    async fn get(&self, key: &str, consistency: Consistency) -> Result<Option<KeyValue>, StoreError> {
        let written = self.writes().values.get(key).cloned();
        match written {
            Some(value) => Ok(value),
            None => self.real.get(key, consistency).await,
        }
    }

    async fn list(&self, request: ListRequest) -> Result<Listing, StoreError> {
        self.real.list(request).await
    }

    /// Applies the writes in memory. The preconditions are ignored, because there is only one writer.
    async fn txn(&self, txn: Txn) -> Result<TxnOutcome, StoreError> {
        for op in txn.ops {
            match op {
                Op::Put { key, value } => self.set(key, Some(value)),
                Op::Delete { key } => self.set(key, None),
            }
        }
        Ok(TxnOutcome::Committed { revision: self.revision() })
    }

    async fn watch(&self, _: &str, _: Revision) -> Result<Watch, StoreError> {
        Err(StoreError::unavailable("a dry run cannot watch the store"))
    }

    async fn compact(&self, _: Revision) -> Result<(), StoreError> {
        Ok(())
    }

    fn revision(&self) -> Revision {
        self.real.revision()
    }

    fn leadership(&self) -> tokio::sync::watch::Receiver<Leadership> {
        self.real.leadership()
    }
}
