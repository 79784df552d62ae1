//! Removes a copy's tree from its Storage.

use fluvial_base::copies::transfer::MirrorRules;
use fluvial_base::manifest::hash::Root;
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::backend::{Detail, owners_table};
use fluvial_stores::error::TransferError;

use crate::copy::forget;
use crate::copy::{CopyContext, CopyJob, Mode, copy};
use crate::gate::Permit;

/// Removes a whole tree. Succeeds if it does not exist.
///
/// # Errors
/// If the backend fails, or the location is a whole bucket or file system.
pub async fn remove_tree(permit: &Permit) -> Result<(), TransferError> {
    let location = permit.target();
    // Opening the location as a target refuses the file system's root, and also finds a directory that was never
    // committed.
    location.open_target()?.remove_all().await?;
    location.open()?.remove_all().await
}

/// Removes the files that this job has written to its mirror, by running a copy pass with no sources, and then forgets
/// the job. Other people's files stay.
pub async fn remove_mirror(
    job: &str,
    permit: &Permit,
    previous: Option<Root>,
    ctx: CopyContext,
) -> Result<(), TransferError> {
    let location = permit.target();
    let journal = ctx.journal.clone();
    let mode = Mode::Mirror { previous, rules: MirrorRules::unlimited() };
    let report = copy(CopyJob { mode, ..CopyJob::new(job, Vec::new(), location.clone()) }, ctx).await?;
    let target = location.open_in_place()?;
    // Remove the table of file owners. Check first that it exists, because removing a missing object leaves a delete
    // marker in a bucket with versions.
    if target.verify_detail() == Detail::Tags && target.stat(&owners_table()).await.is_ok() {
        target.remove(&owners_table()).await?;
    }
    if report.foreign.is_empty() && target.verify_detail() == Detail::Tags {
        // Remove the marker object of the top directory, if there is one. A real top directory stays, because it may be
        // the user's.
        let _ = target.remove(&RelativePath::root()).await;
    }
    forget(job, &journal).await
}
