//! The reported runs that have not ended yet. They are in the store, because the next event may reach another hub.
//!
//! Invariant: a user has a bounded number of them. Many runs never report their end, so the oldest make room.

use fluvial_base::manifest::hash::short_hash;
use fluvial_base::store::{Op, Revision, Txn, TxnOutcome};
use fluvial_hub_core::objects::{Objects, visit_all};
use fluvial_hub_core::status::ApiError;
use fluvial_model::copies::versions::reported::{Event, Run};
use fluvial_raft::store::Consistency;
use jiff::{SignedDuration, Timestamp};

const PREFIX: &str = "/lineage/runs/";
/// The prefix of the keys that say, for each user, when an open run last had to make room.
const EVICTIONS: &str = "/lineage/evictions/";
/// For how long after that a run that ends without a stored start may be one that was evicted.
const LONGEST_RUN: SignedDuration = SignedDuration::from_hours(7 * 24);
/// The limits on the open runs of one user: their number and their total size.
const MAX_RUNS: usize = 2000;
const MAX_BYTES: usize = 8 << 20;
const ATTEMPTS: usize = 5;

/// The store key of one unfinished run, and the prefix that all runs of its user share.
pub(super) struct Key {
    of_user: String,
    key: String,
    last_eviction: String,
}

impl Key {
    pub fn new(user: &str, run: &str) -> Self {
        let of_user = format!("{PREFIX}{}/", short_hash(user, 32));
        let last_eviction = format!("{EVICTIONS}{}", short_hash(user, 32));
        Self { key: format!("{of_user}{}", short_hash(run, 32)), of_user, last_eviction }
    }

    /// Whether a run that is not stored may have been evicted, together with the inputs that its earlier events named.
    pub async fn may_be_evicted(&self, objects: &Objects, now: Timestamp) -> Result<bool, ApiError> {
        let stored = objects.store.get(&self.last_eviction, Consistency::Stale).await?;
        let time = stored.and_then(|stored| str::from_utf8(&stored.value).ok()?.parse::<Timestamp>().ok());
        Ok(time.is_some_and(|time| now.duration_since(time) < LONGEST_RUN))
    }

    /// Reads the run and its revision. If nothing is stored yet, returns an empty run and no revision.
    pub async fn get(&self, objects: &Objects) -> Result<(Run, Option<Revision>), ApiError> {
        let stored = objects.store.get(&self.key, Consistency::Linearizable).await?;
        let run = stored.as_ref().and_then(|stored| serde_json::from_slice(&stored.value).ok());
        Ok((run.unwrap_or_default(), stored.map(|stored| stored.mod_revision)))
    }

    /// Merges an event into the stored run, and deletes the user's oldest runs beyond the limits. Retries after a
    /// conflict.
    pub async fn add(&self, objects: &Objects, event: &Event, now: Timestamp) -> Result<(), ApiError> {
        for _ in 0..ATTEMPTS {
            let (stored_run, revision) = self.get(objects).await?;
            let mut run = stored_run.clone();
            event.add_to(&mut run, now);
            if run == stored_run {
                return Ok(());
            }
            let value = serde_json::json!(run).to_string().into_bytes();
            let mut txn = match revision {
                Some(revision) => Txn::replace(&self.key, revision, value),
                None => Txn::create(&self.key, value),
            };
            let evictions = self.excess(objects).await?;
            if !evictions.is_empty() {
                txn.ops.push(Op::Put { key: self.last_eviction.clone(), value: now.to_string().into_bytes() });
            }
            txn.ops.extend(evictions);
            if let TxnOutcome::Committed { .. } = objects.store.txn(txn).await? {
                return Ok(());
            }
        }
        Err(ApiError::try_again("other events of the run are being recorded: try again"))
    }

    /// Returns the operations that delete the user's oldest other runs, so that the rest are within `MAX_RUNS` and
    /// `MAX_BYTES`.
    async fn excess(&self, objects: &Objects) -> Result<Vec<Op>, ApiError> {
        let mut other_runs = Vec::new();
        visit_all(&*objects.store, &self.of_user, Consistency::Stale, |page| {
            other_runs.extend(
                page.into_iter()
                    .filter(|run| run.key != self.key)
                    .map(|run| (run.mod_revision, run.value.len(), run.key)),
            );
        })
        .await?;
        // Walk from the most recently written run to the oldest. The `+ 1` leaves room for the run that is being
        // stored.
        other_runs.sort();
        let mut total_bytes = 0;
        let excess_runs = other_runs.into_iter().rev().enumerate().filter(|(newer_runs, (_, size, _))| {
            total_bytes += size;
            newer_runs + 1 >= MAX_RUNS || total_bytes > MAX_BYTES
        });
        // A transaction of etcd has at most 128 operations, so leave any further runs to the next event.
        Ok(excess_runs.take(100).map(|(_, (.., key))| Op::Delete { key }).collect())
    }

    /// Deletes the stored run if it is still at `revision`. `None` means that it was never stored.
    pub async fn remove(&self, objects: &Objects, revision: Option<Revision>) -> Result<(), ApiError> {
        if let Some(revision) = revision {
            // A conflict is ignored. The run then stays stored until newer runs push it out.
            objects.store.txn(Txn::delete(&self.key, revision)).await?;
        }
        Ok(())
    }
}
