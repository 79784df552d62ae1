//! The second stage of a pass: decides what to write and what to remove, and checks the limits. It changes no file of
//! the target.
//!
//! The [`planner`] compares the listings and the journal without any request. Files are read only to find out whose
//! they are ([`foreign`]), and whether removals from a table are routine ([`vacuum`]).

pub(crate) mod foreign;
pub(crate) mod foreign_in_tables;
mod planner;
pub(crate) mod retained;
pub(crate) mod sample;
mod traffic;
mod unlisted;
mod vacuum;

use std::sync::Arc;

use fluvial_base::copies::transfer::{Changes, Limit, Traffic};
use fluvial_stores::error::TransferError;

use super::attributes::{locks, owners};
use super::job::{CopyJob, Mode, Verify};
use super::state::pass::Pass;
use super::state::tables::Tables;
use super::state::verbatim;
use crate::gate::Intent;

/// The totals of a plan. Its individual steps are in [`Pass::steps`].
pub(super) struct Plan {
    pub(super) changes: Changes,
    pub(super) traffic: Traffic,
    pub(super) stopped_by: Option<Limit>,
    /// What the pass is going to do to its target.
    pub(super) intent: Intent,
}

/// Decides what the pass writes and removes, and stores those steps in the pass. Returns their sums, and the limit that
/// they would exceed, if any.
pub(super) async fn plan(pass: &Arc<Pass>) -> Result<Plan, TransferError> {
    let job = &pass.job;
    if job.options.keep_owners {
        Box::pin(owners::collect(pass)).await?;
    }
    if job.options.keep_locks {
        Box::pin(locks::check(pass)).await?;
    }
    // Find the source's tables first, because `verbatim::prepare` removes some raw keys from the listing.
    let source_tables = Arc::new(pass.blocking(source_tables).await?);
    Box::pin(verbatim::prepare(pass)).await?;

    let tables = source_tables.clone();
    let (mut changes, traffic) = pass.blocking(move |pass| planner::plan(pass, &tables)).await?;
    // Read files where the listings alone cannot tell who wrote them, or whether a removal from a table is routine.
    changes.taken_over = changes.taken_over.saturating_sub(Box::pin(foreign::find_equal(pass)).await?);
    changes.replaced_foreign += Box::pin(foreign::find_changed(pass)).await?;
    Box::pin(foreign::find_alike(pass, &mut changes)).await?;
    Box::pin(vacuum::excuse(pass, source_tables, &mut changes)).await?;
    changes = pass.blocking(move |pass| verbatim::without_markers_if_refused(pass, changes)).await?;

    if changes.added + changes.changed > 0 {
        check_storage_class(pass).await?;
    }
    if job.dry_run && job.options.keep_locks {
        Box::pin(locks::preview(pass)).await?;
    }
    let stopped_by = if breaks_rules(job, &changes) {
        Some(Limit::Deletions)
    } else {
        job.max_bytes.is_some_and(|max| changes.bytes + changes.compared_bytes > max).then_some(Limit::Bytes)
    };
    Ok(Plan { changes, traffic, stopped_by, intent: intent(pass, stopped_by)? })
}

/// Returns the tables (Delta Lake, Iceberg, ...) that have entries at the source. The result is empty unless the job is
/// a mirror.
fn source_tables(pass: &Pass) -> Result<Tables, TransferError> {
    if pass.job.mode.rules().is_some() { Tables::present_in(&pass.listing) } else { Ok(Tables::default()) }
}

/// Whether these changes remove or replace more than a mirror's rules allow.
pub(super) fn breaks_rules(job: &CopyJob, changes: &Changes) -> bool {
    job.mode.rules().is_some_and(|rules| rules.refusal(changes).is_some())
}

/// Fails if the job's objects could not be written or verified in its storage class.
pub(super) async fn check_storage_class(pass: &Pass) -> Result<(), TransferError> {
    match pass.target.as_bucket() {
        Some(bucket) => bucket.check_storage_class(pass.job.verify == Verify::ReadBack).await,
        None => Ok(()),
    }
}

/// Returns what the planned pass will do to its target. This determines which ownership checks must succeed first.
fn intent(pass: &Pass, stopped_by: Option<Limit>) -> Result<Intent, TransferError> {
    let Pass { job, steps, .. } = pass;
    // A pass is idle if it has nothing to write, save or remove (early or late), and no owners or locks to set. A first
    // pass is never idle, because it claims the target for the dataset even if the source is empty.
    let is_idle = !matches!(job.mode, Mode::Mirror { previous: None, .. })
        && !job.options.keeps_more_than_version()
        && steps.retained(None)?.is_empty()
        && steps.writes.page(None)?.is_empty()
        && !steps.has_removals(true)?
        && !steps.has_removals(false)?;
    Ok(match job.mode {
        Mode::Mirror { .. } | Mode::Check if is_idle => Intent::Nothing,
        Mode::Check if job.is_read_only() => Intent::Nothing,
        _ if job.dry_run || stopped_by.is_some() => Intent::Plan,
        Mode::Create => Intent::Create,
        Mode::Continue | Mode::Mirror { .. } | Mode::Check => Intent::Change,
    })
}
