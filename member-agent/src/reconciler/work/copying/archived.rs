//! Repeats a pass until the store has restored the archived objects that the pass needs, and the pass has copied them.
//! Also reads the settings of the source buckets.
//!
//! Each repetition is called a round. The hub sees all rounds as one pass, which is priced and charged once. After a
//! restart, the agent continues with the next round.

use std::time::Duration;

use fluvial_base::copies::archive::{BucketSettings, Restores};
use fluvial_base::copies::transfer::Changes;
use fluvial_base::reporting::problem::Problem;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::display::human_bytes;
use fluvial_model::protocol::desired::MigrateWork;
use fluvial_model::protocol::report::{MigratePhase, MigrateReport, Report};
use fluvial_transfer::copy::Restored;
use tokio_util::sync::CancellationToken;

use crate::reconciler::report::WorkError;
use crate::reconciler::work::tasks::CopyTasks;
use crate::state::ledger::Secrets;

/// Bounds of the pause between two rounds. Each round lists the source and the target, so the pause grows: it is a
/// quarter of the time since the pass was assigned.
const MIN_PAUSE: Duration = Duration::from_secs(1);
const MAX_PAUSE: Duration = Duration::from_hours(1);
/// A store may report objects as restored and still refuse to serve them. The pass ends after this many rounds in a row
/// that copy nothing and wait for nothing.
const MAX_FUTILE_ROUNDS: u32 = 3;

/// The problem that a pass reports while it waits for archived objects to be restored.
fn waiting(Restores { pending, pending_bytes, queued, .. }: Restores, pause: Duration) -> Problem {
    let objects = if pending == 1 { "object" } else { "objects" };
    let size = human_bytes(pending_bytes);
    let mut message = format!("waiting until the source has restored {pending} archived {objects} ({size})");
    message.extend((queued > 0).then(|| format!(", with {queued} more in later batches")));
    message += &format!("; that takes minutes to days, and it is asked again after {} s", pause.as_secs());
    Problem { reason: Reason::Restoring, message, retrying: true }
}

/// Adds up the changes of the `earlier` rounds of a pass and of the `last` one. The last round counts the files that
/// earlier rounds copied as unchanged, so these are subtracted from `unchanged`.
fn combined(earlier: Changes, last: Changes) -> Changes {
    Changes {
        added: earlier.added + last.added,
        changed: earlier.changed + last.changed,
        renamed: earlier.renamed + last.renamed,
        removed: earlier.removed.max(last.removed),
        compared: earlier.compared + last.compared,
        unchanged: last.unchanged.saturating_sub(earlier.added + earlier.changed + earlier.renamed + earlier.compared),
        bytes: earlier.bytes + last.bytes,
        wire_bytes: earlier.wire_bytes + last.wire_bytes,
        saved_bytes: earlier.saved_bytes + last.saved_bytes,
        previous_files: earlier.previous_files,
        replaced_foreign: earlier.replaced_foreign + last.replaced_foreign,
        removed_foreign: earlier.removed_foreign + last.removed_foreign,
        taken_over: earlier.taken_over + last.taken_over,
        changed_meanwhile: earlier.changed_meanwhile + last.changed_meanwhile,
        metadata_only: earlier.metadata_only + last.metadata_only,
        ..last
    }
}

impl CopyTasks {
    /// Runs a pass, and repeats it with growing pauses while the source is still restoring archived objects. The
    /// returned report has the changes of all rounds.
    pub(crate) async fn migrate_with_restores(
        &self,
        id: &str,
        generation: u64,
        work: &MigrateWork,
        secrets: &Secrets,
        cancel: &CancellationToken,
    ) -> Result<Report, WorkError> {
        let mut earlier_changes = None;
        let mut futile_rounds = 0;
        let restored = Restored::default();
        loop {
            let mut report = Box::pin(self.migrate(id, generation, work, secrets, &restored, cancel)).await?;
            let Report::Migrate(MigrateReport { result: Some(result), progress, .. }) = &mut report else {
                return Ok(report);
            };
            if work.settings().is_some_and(|settings| settings.describes_buckets) {
                result.buckets = cancel
                    .run_until_cancelled(self.bucket_settings(work, secrets))
                    .await
                    .ok_or(WorkError::Cancelled)??;
            }
            // A round is futile if it changed nothing although no object is still being restored.
            let restores = result.restores;
            futile_rounds = if restores.pending == 0 && result.changes.is_empty() { futile_rounds + 1 } else { 0 };
            if result.stopped_by.is_some() {
                return Ok(report);
            }
            // Add the earlier rounds to the result, and finish if no archived object is left or the rounds stay futile.
            result.changes = earlier_changes.map_or(result.changes, |earlier| combined(earlier, result.changes));
            result.account.iter_mut().for_each(|account| account.record(&result.changes));
            if restores.pending + restores.readable == 0 || futile_rounds >= MAX_FUTILE_ROUNDS {
                return Ok(report);
            }
            earlier_changes = Some(result.changes);
            let mut pause = MIN_PAUSE;
            // While the store is restoring, report that, and pause for a quarter of the pass's age.
            if restores.pending > 0 {
                pause = (jiff::Timestamp::now().duration_since(work.assigned).unsigned_abs() / 4)
                    .clamp(MIN_PAUSE, MAX_PAUSE);
                progress.bytes_per_second = 0.0;
                progress.bottleneck = None;
                let waiting_report =
                    MigrateReport::unfinished(MigratePhase::Copying, progress.clone(), Some(waiting(restores, pause)));
                self.core
                    .publish(
                        id,
                        generation,
                        Report::Migrate(MigrateReport { pass: work.pass_number, ..waiting_report }),
                    )
                    .await?;
            }
            cancel.run_until_cancelled(tokio::time::sleep(pause)).await.ok_or(WorkError::Cancelled)?;
        }
    }

    /// The settings of each source that is a bucket, with the source's URI.
    async fn bucket_settings(
        &self,
        work: &MigrateWork,
        secrets: &Secrets,
    ) -> Result<Vec<(String, BucketSettings)>, WorkError> {
        let (_, mounts) = self.sources(work, secrets)?;
        let mut found = Vec::new();
        for (source, mount) in work.sources.iter().zip(&mounts) {
            if let Some(bucket) = mount.backend.as_bucket() {
                found.push((source.uri.to_string(), bucket.settings().await));
            }
        }
        Ok(found)
    }
}
