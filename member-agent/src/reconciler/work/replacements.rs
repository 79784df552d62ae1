//! Refuses a pass if the version that it is expected to copy replaces too many of its mirror's files.
//!
//! It compares manifests. The plan of a pass would also count every file that was last copied from another place.

use fluvial_model::desired::{MigrateWork, Task};
use fluvial_model::manifest::{Aspect, Change, Difference, diff};
use fluvial_model::report::Problem;

use super::super::report::WorkError;
use super::context::WorkContext;

/// Whether a file's bytes may be lost by a difference.
fn is_loss(difference: &Difference) -> bool {
    match &difference.change {
        Change::Added(_) => false,
        Change::Removed(entry) => !entry.is_directory(),
        Change::Changed { before, what, .. } => !before.is_directory() && what.iter().any(|it| *it != Aspect::Mode),
    }
}

impl WorkContext {
    pub(super) async fn check_replacements(&self, work: &MigrateWork) -> Result<(), WorkError> {
        let limit = work.pass.as_ref().and_then(|pass| pass.replace_limit.as_ref());
        let (Task::Mirror { previous_root, .. }, Some((expected, max))) = (work.task(), limit) else { return Ok(()) };
        let roots = (self.pulled(previous_root.as_deref()).await?, self.pulled(Some(expected)).await?);
        let ((Some(before), Some(after)), blocks) = (roots, self.blocks.getter()) else { return Ok(()) };
        let counted = fluvial_runtime::spawn_blocking(move || {
            let mut lost = 0_u64;
            let mut count = |difference: Difference| {
                lost += u64::from(difference.ignoring_unknown_digests().is_some_and(|it| is_loss(&it)));
                std::ops::ControlFlow::Continue(())
            };
            diff(before, after, &blocks, &mut count).map(|_| lost)
        });
        let lost = counted
            .await
            .map_err(|_| WorkError::Cancelled)?
            .map_err(|error| WorkError::new("Internal", &error, false))?;
        if lost <= *max {
            return Ok(());
        }
        let message = format!(
            "{lost} files have changed at the source or left it, which is more than the {max} allowed; nothing was changed"
        );
        Err(WorkError::Problem(Problem { reason: Problem::TOO_MANY_REPLACEMENTS.to_owned(), message, retrying: false }))
    }
}
