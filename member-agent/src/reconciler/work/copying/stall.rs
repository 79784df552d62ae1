//! Ends a one-time sync between locations if a fault keeps it from making progress. A user is waiting for the command,
//! and later runs would queue behind it.
//!
//! A sync is not ended merely for being slow: its attempts must fail, or a server must not answer. A pause or a restart
//! begins a new task, which resets the timer. If the command did not probe the servers beforehand, the sync ends as
//! soon as its first attempt finds one unreachable or is denied access, just as that probe would have failed.

use std::time::Duration;

use fluvial_base::reporting::problem::Problem;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::sources::loans;
use fluvial_model::protocol::desired::{LocationPass, MigrateWork, Work};
use fluvial_stores::access::location::Access;
use fluvial_stores::error::TransferError;
use jiff::Timestamp;

use super::migrate::copy_of;
use crate::reconciler::report::WorkError;
use crate::reconciler::work::context::Core;
use crate::state::ledger::Secrets;
use crate::state::locate;

/// How often the servers of a pass without progress are probed, and how long they may take to answer.
const PROBE_PAUSE: Duration = Duration::from_secs(10);
const PROBE_TIMEOUT: Duration = Duration::from_secs(20);

/// Tracks, across all attempts at one sync, how long it has made no progress, to decide when it gives up.
pub(crate) struct Stall<'a> {
    core: &'a Core,
    id: &'a str,
    /// The most files and bytes that any attempt has reported as done.
    most_done: (u64, u64),
    /// When the first attempt since the last progress failed.
    failing_since: Option<Timestamp>,
    /// When a server first failed to answer a probe, if none has succeeded since.
    silent_since: Option<Timestamp>,
}

/// Whether a fault that began at `since` has lasted so long that the sync gives up. False if there is no fault.
fn is_overdue(since: Option<Timestamp>) -> bool {
    since.is_some_and(|since| Timestamp::now().duration_since(since) >= LocationPass::PATIENCE)
}

impl<'a> Stall<'a> {
    pub(crate) const fn new(core: &'a Core, id: &'a str) -> Self {
        Self { core, id, most_done: (0, 0), failing_since: None, silent_since: None }
    }

    /// Resets the time without progress if the pass has advanced or is waiting for archived objects. Returns whether it
    /// was reset.
    fn note_progress(&mut self) -> bool {
        let stored_report = self.core.ledger.last_report(self.id);
        let Some(report) = stored_report.as_ref().and_then(copy_of) else { return false };
        let (most_files, most_bytes) = self.most_done;
        let most_done_now = (report.progress.files_done.max(most_files), report.progress.bytes_done.max(most_bytes));
        let is_restoring = report.problem.as_ref().is_some_and(|problem| problem.reason == Reason::Restoring);
        let has_advanced = most_done_now != self.most_done || is_restoring;
        self.most_done = most_done_now;
        if has_advanced {
            self.failing_since = None;
            self.silent_since = None;
        }
        has_advanced
    }

    /// Whether the sync's servers are untested: the command did not probe them, and no attempt has copied anything.
    fn is_first_try(&self, sync: &MigrateWork) -> bool {
        let location = sync.location.as_ref();
        location.is_some_and(|location| location.is_untried) && self.most_done == (0, 0)
    }

    /// Records a failed attempt of a sync that may give up.
    ///
    /// It makes the problem final (no retry) if the sync has stalled for too long, or if a server that has never worked
    /// is unreachable or denies access.
    pub(crate) fn judge(&mut self, work: Option<&Work>, problem: &mut Problem) {
        let Some(Work::Migrate(sync)) = work else { return };
        if !problem.retrying || !sync.gives_up() {
            return;
        }
        self.note_progress();
        if self.is_first_try(sync) && matches!(problem.reason, Reason::Unreachable | Reason::AccessDenied) {
            problem.retrying = false;
            return;
        }
        self.failing_since.get_or_insert_with(Timestamp::now);
        if is_overdue(self.failing_since) || is_overdue(self.silent_since) {
            problem.retrying = false;
            problem.message += &format!(
                "; the sync gave up after {} minutes without progress, and the next one copies only the rest",
                LocationPass::PATIENCE.as_mins()
            );
        }
    }

    /// Probes the servers of a sync that makes no progress, and returns the work and the error once a server has been
    /// silent for too long.
    ///
    /// The attempt's own requests would take far longer to fail. For work that never gives up, this never returns.
    pub(crate) async fn silence(&mut self) -> (Option<Work>, WorkError) {
        loop {
            tokio::time::sleep(PROBE_PAUSE).await;
            let Some(assignment) = self.core.ledger.assignment(self.id) else { break };
            let Work::Migrate(sync) = &assignment.work else { break };
            if !sync.gives_up() {
                break;
            }
            let probed_at = Timestamp::now();
            let outage = if self.note_progress() { None } else { self.probe(sync, &assignment.secrets).await };
            self.silent_since = if outage.is_some() { self.silent_since.or(Some(probed_at)) } else { None };
            if let Some(error) = outage
                && (is_overdue(self.silent_since) || self.is_first_try(sync))
            {
                return (Some(assignment.work), error.into());
            }
        }
        std::future::pending().await
    }

    /// Probes the sync's sources and target, and returns the error of the first server that does not answer. Folders
    /// are not probed, because a busy disk is slow to answer too.
    async fn probe(&self, sync: &MigrateWork, secrets: &Secrets) -> Option<TransferError> {
        let sources = if sync.relay.is_none() { &sync.sources[..] } else { &[] };
        for end in sources.iter().chain([&sync.target]) {
            let location = match locate::location_for(loans::Access::Read, end, secrets, &self.core.env.transfer) {
                Ok(location) if !end.uri.is_local() => location,
                _ => continue,
            };
            match tokio::time::timeout(PROBE_TIMEOUT, fluvial_stores::open::probe(&location, Access::Read)).await {
                Ok(Err(error)) if error.is_transient() && !error.is_throttled() => return Some(error),
                Ok(_) => {}
                Err(_) => {
                    let why = format!("no answer within {PROBE_TIMEOUT:?}");
                    return Some(TransferError::Unreachable { op: "list", backend: location.redacted(), why });
                }
            }
        }
        None
    }
}
