//! Repeats a pass until the archived objects that it has asked for are copied, and asks buckets for their settings.
//!
//! To the hub all rounds are one pass, which is priced and charged once. A restarted agent begins with the next round.

use std::time::Duration;

use fluvial_model::archive::{BucketSettings, Restores};
use fluvial_model::desired::MigrateWork;
use fluvial_model::display::human_bytes;
use fluvial_model::report::{MigratePhase, MigrateReport, Problem, Report};
use fluvial_model::transfer::Changes;
use fluvial_transfer::copy::Restored;
use tokio_util::sync::CancellationToken;

use super::super::report::WorkError;
use super::context::WorkContext;
use crate::ledger::Secrets;

/// A round lists both ends, so the pause between two is a quarter of the pass's age, within these bounds.
const MIN_PAUSE: Duration = Duration::from_secs(1);
const MAX_PAUSE: Duration = Duration::from_hours(1);
/// A store may call objects readable and go on refusing them. The pass ends after this many such rounds.
const MAX_FUTILE_ROUNDS: u32 = 3;

fn waiting(Restores { pending, pending_bytes, queued, .. }: Restores, pause: Duration) -> Problem {
    let (objects, size) = (if pending == 1 { "object" } else { "objects" }, human_bytes(pending_bytes));
    let mut message = format!("waiting until the source has restored {pending} archived {objects} ({size})");
    message.extend((queued > 0).then(|| format!(", with {queued} more in later batches")));
    message += &format!("; that takes minutes to days, and it is asked again after {} s", pause.as_secs());
    Problem { reason: Problem::RESTORING.to_owned(), message, retrying: true }
}

/// The changes of a round together with those of the `earlier` ones, whose files it has found unchanged.
fn combined(earlier: Changes, last: Changes) -> Changes {
    Changes {
        added: earlier.added + last.added,
        changed: earlier.changed + last.changed,
        renamed: earlier.renamed + last.renamed,
        removed: earlier.removed.max(last.removed),
        compared: earlier.compared + last.compared,
        unchanged: last.unchanged.saturating_sub(earlier.added + earlier.changed + earlier.renamed + earlier.compared),
        bytes: earlier.bytes + last.bytes,
        previous_files: earlier.previous_files,
        replaced_foreign: earlier.replaced_foreign + last.replaced_foreign,
        removed_foreign: earlier.removed_foreign + last.removed_foreign,
        taken_over: earlier.taken_over + last.taken_over,
        ..last
    }
}

impl WorkContext {
    pub(super) async fn migrate_with_restores(
        &self,
        id: &str,
        generation: u64,
        work: &MigrateWork,
        secrets: &Secrets,
        cancel: &CancellationToken,
    ) -> Result<Report, WorkError> {
        let (mut earlier, mut futile, restored) = (None, 0, Restored::default());
        loop {
            let mut report = Box::pin(self.migrate(id, generation, work, (secrets, &restored), cancel)).await?;
            let (Report::Migrate(MigrateReport { result: Some(result), progress, .. }), Some(pass)) =
                (&mut report, &work.pass)
            else {
                return Ok(report);
            };
            if pass.describes_buckets {
                result.buckets = cancel
                    .run_until_cancelled(self.bucket_settings(work, secrets))
                    .await
                    .ok_or(WorkError::Cancelled)??;
            }
            let restores = result.restores;
            futile = if restores.pending == 0 && result.changes.is_empty() { futile + 1 } else { 0 };
            if result.stopped_by.is_some() {
                return Ok(report);
            }
            result.changes = earlier.map_or(result.changes, |earlier| combined(earlier, result.changes));
            if restores.pending + restores.readable == 0 || futile >= MAX_FUTILE_ROUNDS {
                return Ok(report);
            }
            earlier = Some(result.changes);
            let mut pause = MIN_PAUSE;
            if restores.pending > 0 {
                pause = (jiff::Timestamp::now().duration_since(pass.assigned).unsigned_abs() / 4)
                    .clamp(MIN_PAUSE, MAX_PAUSE);
                (progress.bytes_per_second, progress.bottleneck) = (0.0, None);
                let waits =
                    MigrateReport::unfinished(MigratePhase::Copying, progress.clone(), Some(waiting(restores, pause)));
                self.publish(id, generation, Report::Migrate(MigrateReport { pass: pass.number, ..waits })).await?;
            }
            cancel.run_until_cancelled(tokio::time::sleep(pause)).await.ok_or(WorkError::Cancelled)?;
        }
    }

    async fn bucket_settings(
        &self,
        work: &MigrateWork,
        secrets: &Secrets,
    ) -> Result<Vec<(String, BucketSettings)>, WorkError> {
        let ((_, mounts), mut found) = (self.sources(work, secrets)?, Vec::new());
        for (source, mount) in work.sources.iter().zip(&mounts) {
            if let Some(bucket) = mount.backend.as_bucket() {
                // The plan then says that they are unknown.
                let settings = bucket.settings().await.unwrap_or(Some(BucketSettings::default()));
                found.extend(settings.map(|settings| (source.uri.to_string(), settings)));
            }
        }
        Ok(found)
    }
}
