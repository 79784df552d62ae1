//! ⑦ Stores and acknowledges an agent's reports.
//!
//! Invariants: state changes are written immediately, and progress about once a second; the newest report of an
//! assignment wins, even if the agent's previous hub writes an older report late; the write is conditional on the
//! assignment, so no report outlives its assignment.

use std::cmp::Ordering;
use std::collections::{BTreeMap, HashMap};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use fluvial_base::cache::CacheReport;
use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::store::{Compare, Op, Txn, TxnOutcome};
use fluvial_model::protocol::desired::assignment_key;
use fluvial_model::protocol::report::{
    AgentReport, BackupReport, LoadReport, MigrateReport, Report, RestoreReport, StoredReport, report_key,
};
use fluvial_proto::v1;
use fluvial_proto::v1::hub_message::Message;
use fluvial_raft::store::{Consistency, StoreError};
use fluvial_runtime::injected_bug;
use futures::StreamExt as _;
use tokio::sync::{Notify, mpsc};
use tokio::time::Instant;
use tonic::Status;

use super::agent_identity;
use super::context::{Outgoing, SessionContext};

/// Write interval for reports that only update progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// Concurrent writes, which share the store's group commits.
const PARALLEL: usize = 16;
/// Maximum assignments with an unwritten report; more are rejected with `ResourceExhausted`.
const MAX_WAITING: usize = 10_000;
/// Attempts to store one report before it is put back into the inbox for a later retry.
const TRIES: usize = 3;
/// Delay before retrying after a store error.
const RETRY: Duration = Duration::from_secs(1);

/// An agent's reports that are not stored yet.
#[derive(Default)]
pub(super) struct Inbox {
    waiting: Mutex<Waiting>,
    wake: Notify,
}

#[derive(Default)]
struct Waiting {
    reports: BTreeMap<String, StoredReport>,
    agent: Option<AgentReport>,
}

impl Inbox {
    fn waiting(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.locked()
    }

    /// Buffers a report, replacing an earlier one for the same assignment.
    pub(super) fn put(&self, id: String, report: StoredReport) -> Result<(), Status> {
        let mut waiting = self.waiting();
        if waiting.reports.len() >= MAX_WAITING && !waiting.reports.contains_key(&id) {
            return Err(Status::resource_exhausted(format!(
                "more than {MAX_WAITING} reports are waiting to be stored"
            )));
        }
        waiting.reports.insert(id, report);
        drop(waiting);
        self.wake.notify_one();
        Ok(())
    }

    /// Buffers the agent's self-report.
    pub(super) fn put_agent(&self, report: AgentReport) {
        self.waiting().agent = Some(report);
        self.wake.notify_one();
    }
}

/// The report that was written last, and when.
struct Written {
    at: Instant,
    stored: StoredReport,
}

/// Stores the reports that arrive in an [`Inbox`].
pub(super) struct Writer<'a> {
    pub(super) context: &'a SessionContext,
    pub(super) cluster: &'a str,
    pub(super) inbox: &'a Inbox,
    pub(super) outbound: mpsc::Sender<Outgoing>,
}

/// The outcome of writing a report.
enum Outcome {
    Stored,
    /// Obsolete: the assignment is gone, or a newer report is stored.
    Obsolete,
    Deferred,
}

impl Writer<'_> {
    /// Stores the inbox's reports as they become due, until the agent disconnects or must be rejected. Returns the
    /// status that ends the session.
    pub(super) async fn run(self) -> Status {
        let mut last_writes: HashMap<String, Written> = HashMap::new();
        let mut next_wake: Option<Instant> = None;
        loop {
            tokio::select! {
                () = self.inbox.wake.notified() => {}
                () = sleep_until(next_wake) => {}
            }

            // Store the agent's report about itself. After a transient failure, put it back unless a newer one has
            // arrived, and retry later.
            let agent_report = self.inbox.waiting().agent.take();
            if let Some(report) = agent_report
                && let Err(status) = Box::pin(agent_identity::update(self.context, self.cluster, &report)).await
            {
                if matches!(status.code(), tonic::Code::Unavailable | tonic::Code::Aborted) {
                    self.inbox.waiting().agent.get_or_insert(report);
                    next_wake = Some(Instant::now() + RETRY);
                    continue;
                }
                return status;
            }

            // Store the due reports about assignments, and wake up for the next due report or retry.
            let (due_reports, next_due_at) = self.take_due(&last_writes);
            next_wake = next_due_at;
            if due_reports.is_empty() {
                continue;
            }
            // Boxed to keep idle sessions small: most sessions have nothing to report most of the time.
            match Box::pin(self.write_all(due_reports, &mut last_writes)).await {
                Ok(retry_at) => next_wake = next_wake.into_iter().chain(retry_at).min(),
                Err(status) => return status,
            }
        }
    }

    /// Stores the reports concurrently and acknowledges them to the agent. Those that could not be stored go back into
    /// the inbox; if there are any, returns when to retry them.
    async fn write_all(
        &self,
        due_reports: Vec<(String, StoredReport)>,
        last_writes: &mut HashMap<String, Written>,
    ) -> Result<Option<Instant>, Status> {
        let mut retry_at = None;
        let mut writes = futures::stream::iter(due_reports)
            .map(|(id, report)| async move {
                let outcome = self.write(&id, &report).await;
                (id, report, outcome)
            })
            .buffer_unordered(PARALLEL);
        while let Some((id, report, outcome)) = writes.next().await {
            match outcome {
                Outcome::Deferred => {
                    self.inbox.waiting().reports.entry(id).or_insert(report);
                    retry_at = Some(Instant::now() + RETRY);
                    continue;
                }
                Outcome::Obsolete => {
                    last_writes.remove(&id);
                }
                Outcome::Stored => {
                    last_writes.insert(id.clone(), Written { at: Instant::now(), stored: report.clone() });
                }
            }
            let ack = v1::Ack { id, generation: report.generation, refused: String::new() };
            let message = v1::HubMessage { message: Some(Message::ReportStored(ack)) };
            if self.outbound.send(Box::new(Ok(message))).await.is_err() {
                return Err(Status::cancelled("the agent has disconnected"));
            }
        }
        Ok(retry_at)
    }

    /// Takes the due reports from the inbox, and returns them with the time at which the next one is due. A report that
    /// changes only progress waits until `PROGRESS_INTERVAL` after the last write.
    fn take_due(&self, last_writes: &HashMap<String, Written>) -> (Vec<(String, StoredReport)>, Option<Instant>) {
        let now = Instant::now();
        let mut next_due_at: Option<Instant> = None;
        let mut due_reports = Vec::new();
        let mut waiting = self.inbox.waiting();
        for (id, report) in std::mem::take(&mut waiting.reports) {
            match last_writes.get(&id) {
                Some(last_write)
                    if !is_significant_change(&last_write.stored, &report)
                        && now < last_write.at + PROGRESS_INTERVAL =>
                {
                    let due_at = last_write.at + PROGRESS_INTERVAL;
                    next_due_at = Some(next_due_at.map_or(due_at, |next_due_at| next_due_at.min(due_at)));
                    waiting.reports.insert(id, report);
                }
                _ => due_reports.push((id, report)),
            }
        }
        (due_reports, next_due_at)
    }

    /// Stores one report, with a few attempts. If they all conflict or the store fails, the report is deferred.
    async fn write(&self, id: &str, report: &StoredReport) -> Outcome {
        // This replica may lag behind the hub that sent the assignment, so only a linearizable read proves that the
        // assignment is gone.
        let mut consistency = Consistency::Stale;
        for _ in 0..TRIES {
            match self.try_write(id, report, consistency).await {
                Ok(Some(outcome)) => return outcome,
                Ok(None) => consistency = Consistency::Linearizable,
                Err(_) if injected_bug!(ReportTakenForStored) => return Outcome::Stored,
                Err(error) => {
                    tracing::debug!(cluster = self.cluster, id, %error, "report not stored yet; waiting");
                    return Outcome::Deferred;
                }
            }
        }
        Outcome::Deferred
    }

    /// Tries once to store the report of assignment `id`, provided that the assignment exists and no newer report is
    /// stored. `None` means that the caller should retry with a linearizable read.
    async fn try_write(
        &self,
        id: &str,
        report: &StoredReport,
        consistency: Consistency,
    ) -> Result<Option<Outcome>, StoreError> {
        let store = &self.context.objects.store;
        let assignment = assignment_key(self.cluster, id);
        let key = report_key(self.cluster, id);
        let Some(stored_assignment) = store.get(&assignment, consistency).await? else {
            // A stale read may merely lag behind, so only a linearizable one makes the report obsolete.
            return Ok((consistency == Consistency::Linearizable).then_some(Outcome::Obsolete));
        };
        let stored_entry = store.get(&key, consistency).await?;
        let stored_report = stored_entry.as_ref().and_then(|kv| StoredReport::from_json(&kv.value).ok());
        match stored_report {
            Some(stored_report) if stored_report == *report => return Ok(Some(Outcome::Stored)),
            Some(stored_report) if is_older(report, &stored_report) => return Ok(Some(Outcome::Obsolete)),
            _ => {}
        }
        let value = report
            .to_json()
            .map(String::into_bytes)
            .map_err(|error| StoreError::Malformed { reason: error.to_string() })?;
        let report_unchanged = match stored_entry {
            Some(kv) => Compare::UnchangedSince { key: key.clone(), revision: kv.mod_revision },
            None => Compare::Absent { key: key.clone() },
        };
        let assignment_unchanged =
            Compare::UnchangedSince { key: assignment, revision: stored_assignment.mod_revision };
        let txn = Txn {
            compares: vec![assignment_unchanged, report_unchanged],
            ops: vec![Op::Put { key, value }],
            ..Txn::default()
        };
        match store.txn(txn).await? {
            TxnOutcome::Committed { .. } => Ok(Some(Outcome::Stored)),
            TxnOutcome::Conflict { .. } => Ok(None),
        }
    }
}

/// Sleeps until `at`, or forever if it is `None`.
async fn sleep_until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}

/// Whether `report` precedes `known`, by generation and then by sequence number if it has one.
fn is_older(report: &StoredReport, known: &StoredReport) -> bool {
    match report.generation.cmp(&known.generation) {
        Ordering::Less => true,
        Ordering::Equal => report.sequence > 0 && report.sequence < known.sequence,
        Ordering::Greater => false,
    }
}

/// Whether the reports differ in more than progress.
fn is_significant_change(old: &StoredReport, new: &StoredReport) -> bool {
    old.generation != new.generation || without_progress(&old.report) != without_progress(&new.report)
}

/// A copy of the report with its progress counters cleared, so that a comparison ignores them.
fn without_progress(report: &Report) -> Report {
    match report {
        Report::Cache(cache) => {
            let cleared = |version: &CacheReport| CacheReport {
                cached_bytes: 0,
                cached_files: 0,
                opens: Default::default(),
                nodes: Vec::new(),
                ..version.clone()
            };
            Report::Cache(CacheReport { versions: cache.versions.iter().map(cleared).collect(), ..cleared(cache) })
        }
        Report::Engine(engine) => {
            let mut engine = engine.clone();
            engine.nodes.iter_mut().for_each(|node| node.usage = None);
            Report::Engine(engine)
        }
        Report::Migrate(migrate) => Report::Migrate(MigrateReport { progress: Default::default(), ..migrate.clone() }),
        Report::Load(load) => {
            Report::Load(LoadReport { progress: Default::default(), page_cache_bytes: None, ..load.clone() })
        }
        Report::Backup(backup) => Report::Backup(BackupReport { progress: Default::default(), ..backup.clone() }),
        Report::Restore(restore) => {
            let copy = MigrateReport { progress: Default::default(), ..restore.copy.clone() };
            Report::Restore(RestoreReport { copy, ..restore.clone() })
        }
        Report::Scan(_)
        | Report::Contents(_)
        | Report::Remove(_)
        | Report::Mount(_)
        | Report::Serve(_)
        | Report::Repository(_)
        | Report::Process(_)
        | Report::Keep(_)
        | Report::Claim(_)
        | Report::Watch(_)
        | Report::Leave(_) => report.clone(),
    }
}

#[cfg(test)]
mod tests {
    use fluvial_base::cache::CachePhase;

    use super::*;

    fn filling(cached_bytes: u64, phase: CachePhase) -> StoredReport {
        let report = CacheReport { phase, cached_bytes, ..CacheReport::default() };
        StoredReport { generation: 1, sequence: 0, report: Report::Cache(report) }
    }

    #[test]
    fn progress_can_wait_and_a_change_of_state_cannot() {
        assert!(!is_significant_change(&filling(1, CachePhase::Filling), &filling(2, CachePhase::Filling)));
        assert!(is_significant_change(&filling(2, CachePhase::Filling), &filling(2, CachePhase::Ready)));
        assert!(is_significant_change(
            &filling(2, CachePhase::Filling),
            &StoredReport { generation: 2, ..filling(2, CachePhase::Filling) }
        ));
    }
}
