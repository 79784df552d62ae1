//! Builds the planner's transactions: every write is conditional on the revision its decision was based on.

use std::collections::HashSet;
use std::sync::atomic::Ordering;

use fluvial_base::store::{Compare, Op, Revision, Txn, TxnOutcome};
use fluvial_hub_core::audit::{AuditAction, Origin};
use fluvial_hub_core::objects::ObjectError;
use fluvial_kinds::meta::ObjectMeta;
use fluvial_kinds::resource::Resource;
use fluvial_model::protocol::desired::{Work, assignment_key};
use fluvial_model::protocol::report::report_key;
use fluvial_model::tenancy::lending;
use fluvial_raft::store::StoreError;
use tracing::debug;

use super::context::PlannerContext;
use super::informer::{self, InformerCache, Revisioned};

/// The maximum number of assignments, with their reports, that one transaction removes. It fits the limits of any
/// store. The removal queues their owner again, which then removes the rest.
pub(super) const UNASSIGN_BATCH: usize = 50;

/// A transaction builder.
#[derive(Default)]
pub(super) struct Change {
    pub(super) txn: Txn,
    /// The keys that already have a precondition. A set keeps the lookup fast for a dataset with work in ten thousand
    /// clusters.
    compared: HashSet<String>,
}

impl Change {
    pub(super) fn is_empty(&self) -> bool {
        self.txn.ops.is_empty()
    }

    /// Adds an audit entry attributed to the planner.
    pub(super) fn record(&mut self, context: &PlannerContext, act: &AuditAction) {
        self.txn.audit.push(Origin::system("planner").entry(act, 200, context.clock.now()));
    }

    /// Adds the precondition that `key` is at `revision`, or absent if `None`.
    pub(super) fn require_revision(&mut self, key: String, revision: Option<Revision>) {
        if !self.compared.insert(key.clone()) {
            return;
        }
        self.txn.compares.push(match revision {
            Some(revision) => Compare::UnchangedSince { key, revision },
            None => Compare::Absent { key },
        });
    }

    /// Writes `value`, on condition that `key` is still at `revision`, or absent if that is `None`.
    pub(super) fn put_bytes(&mut self, key: String, revision: Option<Revision>, value: Vec<u8>) {
        self.require_revision(key.clone(), revision);
        self.txn.ops.push(Op::Put { key, value });
    }

    pub(super) fn delete(&mut self, key: String, revision: Revision) {
        self.require_revision(key.clone(), Some(revision));
        self.txn.ops.push(Op::Delete { key });
    }

    /// Writes `object`, on condition that it is still at `revision`, or absent if that is `None`.
    pub(super) fn put<R: Resource>(
        &mut self,
        context: &PlannerContext,
        object: &R,
        revision: Option<Revision>,
    ) -> Result<(), ObjectError> {
        let bytes = context.objects.encode(object)?;
        self.put_bytes(object.key(), revision, bytes);
        Ok(())
    }

    /// Cancels an operation, unless it is already cancelled.
    pub(super) fn cancel(
        &mut self,
        context: &PlannerContext,
        operation: &dyn informer::AnyOperation,
        revision: Revision,
    ) -> Result<(), ObjectError> {
        if let Some(cancelled) = operation.cancelled(&context.objects)? {
            self.put_bytes(operation.store_key(), Some(revision), cancelled);
        }
        Ok(())
    }

    /// Writes the assignment unless it already equals `work`.
    pub(super) fn assign(
        &mut self,
        cluster: &str,
        work: &Work,
        current: Option<&Revisioned<Work>>,
    ) -> Result<(), ObjectError> {
        if current.is_some_and(|current| current.value == *work) {
            return Ok(());
        }
        self.put_work(cluster, work, current.map(|current| current.revision))
    }

    /// Makes `desired`, a list of clusters and their work, the only assignments of `owner` (see
    /// [`InformerCache::work_of`]).
    ///
    /// Work that the AccessGrants refuse to `object` is left out, or stays paused if it is already assigned. At most
    /// `UNASSIGN_BATCH` obsolete assignments are removed in one call.
    pub(super) fn set_work(
        &mut self,
        informer: &InformerCache,
        owner: &str,
        object: &ObjectMeta,
        desired: &[(String, Work)],
    ) -> Result<(), ObjectError> {
        let mut desired_keys = HashSet::new();
        for (cluster, work) in desired {
            let key = (cluster.clone(), work.id());
            let current = informer.assignments.get(&key);
            let Some(work) = informer.boundary(object).admit(cluster, work, current.is_some()) else { continue };
            self.assign(cluster, &lending::for_cluster(&informer.loans, cluster, &work), current)?;
            desired_keys.insert(key);
        }
        for (cluster, id) in informer.work_keys(owner).filter(|key| !desired_keys.contains(*key)).take(UNASSIGN_BATCH) {
            self.unassign(informer, cluster, id);
        }
        Ok(())
    }

    /// Writes an assignment. `revision` is that of the assignment that it replaces, or `None` for a new assignment.
    pub(super) fn put_work(
        &mut self,
        cluster: &str,
        work: &Work,
        revision: Option<Revision>,
    ) -> Result<(), ObjectError> {
        let key = assignment_key(cluster, &work.id());
        let bytes = work
            .to_json()
            .map(String::into_bytes)
            .map_err(|source| ObjectError::Encode { key: key.clone(), source })?;
        self.put_bytes(key, revision, bytes);
        Ok(())
    }

    /// Deletes an assignment and its report.
    pub(super) fn unassign(&mut self, informer: &InformerCache, cluster: &str, id: &str) {
        if let Some(revision) = informer.assigned_at(cluster, id) {
            self.delete(assignment_key(cluster, id), revision);
        }
        if informer.has_report(cluster, id) {
            // Delete the report unconditionally: even one that was written concurrently is about work that has ended.
            self.txn.ops.push(Op::Delete { key: report_key(cluster, id) });
        }
    }

    /// Commits the transaction, and returns the key whose precondition failed, if any. `None` also covers an empty
    /// transaction and an unknown outcome.
    pub(super) async fn commit_or_conflict(self, context: &PlannerContext) -> Result<Option<String>, ObjectError> {
        if self.is_empty() {
            return Ok(None);
        }
        match context.objects.txn(self.txn).await {
            Ok(TxnOutcome::Conflict { key, .. }) => Ok(Some(key)),
            Ok(TxnOutcome::Committed { .. })
            | Err(ObjectError::Store { source: StoreError::UnknownOutcome { .. }, .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Commits the transaction. Returns true if it was committed or is empty, and false after a conflict or an unknown
    /// outcome. In those cases the object is planned again later.
    pub(super) async fn commit(self, context: &PlannerContext) -> Result<bool, ObjectError> {
        if self.is_empty() {
            return Ok(true);
        }
        Ok(committed(context, self.txn).await?.is_some())
    }
}

/// Commits and returns the revision, or `None` on a conflict or unknown outcome.
pub(super) async fn committed(context: &PlannerContext, txn: Txn) -> Result<Option<Revision>, ObjectError> {
    match context.objects.txn(txn).await {
        Ok(TxnOutcome::Committed { revision }) => Ok(Some(revision)),
        Ok(TxnOutcome::Conflict { key, .. }) => {
            debug!(key, "the plan conflicted with a concurrent write");
            Ok(None)
        }
        // If the write committed, the watch delivers it. If not, no event would queue its object again, so ask for a
        // resync.
        Err(ObjectError::Store { source: StoreError::UnknownOutcome { reason }, key }) => {
            debug!(key, reason, "the outcome of the plan's write is unknown");
            context.needs_resync.store(true, Ordering::Relaxed);
            Ok(None)
        }
        Err(error) => Err(error),
    }
}
