//! Probes the stores of other clusters before a pass, so that the hub can route around one that this agent cannot
//! reach.

use fluvial_base::reporting::reason::Reason;
use fluvial_model::protocol::desired::MigrateWork;
use fluvial_stores::access::location::Access;
use fluvial_stores::backend::Reader;
use fluvial_stores::error::TransferError;
use fluvial_transfer::inspect::health::in_time;

use super::migrate::copy_of;
use crate::reconciler::report::WorkError;
use crate::reconciler::work::tasks::CopyTasks;
use crate::state::ledger::Secrets;

/// Fails with `reason` if the store does not answer, refuses the credentials or lacks the bucket. Other errors are
/// ignored.
///
/// Refused credentials and a missing bucket count as unreachable because clusters reuse private addresses, so a
/// different server may have answered.
async fn probe(store: &dyn Reader, reason: Reason) -> Result<(), WorkError> {
    use TransferError::{CredentialsRefused, NoSuchBucket, Unreachable};
    match in_time(store.name(), store.probe(Access::Read)).await {
        Err(error @ (Unreachable { .. } | CredentialsRefused { .. } | NoSuchBucket { .. })) => {
            Err(WorkError::new(reason, &error, false))
        }
        _ => Ok(()),
    }
}

impl CopyTasks {
    /// Probes the source or the target if the hub does not know whether this cluster reaches it. A pass that has
    /// already begun is not probed: it has reached both, and waits for any outage to end.
    pub(crate) async fn probe_ends(&self, id: &str, work: &MigrateWork, secrets: &Secrets) -> Result<(), WorkError> {
        if work.probes.is_empty() {
            return Ok(());
        }
        let last_report = self.core.ledger.last_report(id);
        let has_listed = last_report
            .as_ref()
            .and_then(copy_of)
            .is_some_and(|report| report.pass == work.pass_number && report.progress.files_total > 0);
        let creates_copy = work.new_copy().is_some_and(|copy| !copy.continues);
        if has_listed || (creates_copy && self.journal.has_started(&work.operation)?) {
            return Ok(());
        }
        if work.probes.source {
            let (_, sources) = self.sources(work, secrets)?;
            for source in sources {
                probe(&*source.backend, Reason::SourceNotReached).await?;
            }
        }
        if work.probes.target {
            let target = self.core.location(&work.target, secrets)?;
            probe(&*target.open_reader()?, Reason::TargetNotReached).await?;
        }
        Ok(())
    }
}
