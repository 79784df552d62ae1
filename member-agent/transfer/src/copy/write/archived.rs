//! Asks the sources to restore the archived objects that a pass could not copy.
//!
//! This module keeps no state, because a store answers a repeated restore request with the state of the first request.
//! Objects leave the report once they are copied, so each pass continues with the next batch.

use fluvial_base::copies::archive::{RestoreTier, Restores};
use fluvial_base::copies::file_report::FileReason;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::reporting::causes::chain;
use fluvial_stores::backend::advice::ARCHIVED_CODE;
use fluvial_stores::backend::bucket::Restore;
use fluvial_stores::error::TransferError;
use futures::{StreamExt as _, TryStreamExt as _, stream};

use crate::copy::restored::Restored;
use crate::copy::state::pass::Pass;
use crate::copy::state::run::Run;
use crate::records::listing::{Listed, PAGE};

/// How many days a restored object stays readable. An object that is not copied in that time must be restored, and paid
/// for, again.
const DAYS: u32 = 7;
/// The most objects whose restore may be pending at a time.
const BATCH_FILES: u64 = 1_000_000;
/// No further restore is requested while this many bytes are pending.
const BATCH_BYTES: u64 = 10 << 40;
const CONCURRENT_REQUESTS: usize = 32;

/// Requests the restore of the archived objects in the report, as many as fit into one batch. Returns how many are
/// readable, pending and queued.
pub(crate) async fn restore(pass: &Pass, restored: &Restored) -> Result<Restores, TransferError> {
    let mut restores = Restores::default();
    let mut cursor = String::new();
    let Some(tier) = pass.job.options.restore_archived else { return Ok(restores) };
    loop {
        let page = pass.listing.reported_after(FileReason::Archived, &cursor, PAGE as u32)?;
        let Some(last_file) = page.last() else { return Ok(restores) };
        cursor.clone_from(&last_file.path);
        let mut rows = Vec::new();
        for path in page.iter().flat_map(|file| RelativePath::parse(&file.path)) {
            rows.extend(pass.listing.get(&path)?);
        }
        let batch_length = count_fitting(&restores, rows.iter().map(Listed::size));
        restores.queued += (rows.len() - batch_length) as u64;
        let requests: Vec<_> = rows[..batch_length].iter().map(|row| request(pass, restored, row, tier)).collect();
        let answers: Vec<_> = stream::iter(requests).buffered(CONCURRENT_REQUESTS).try_collect().await?;
        for (row, answer) in rows.iter().zip(answers) {
            match answer {
                Some(Restore::Readable) => restores.readable += 1,
                Some(_) => {
                    restores.pending += 1;
                    restores.pending_bytes += row.size();
                }
                None => {}
            }
        }
    }
}

/// Returns how many more objects of these sizes fit into the batch. The last object may exceed the byte limit, so that
/// no object is too large to be restored.
fn count_fitting(batch: &Restores, sizes: impl Iterator<Item = u64>) -> usize {
    let mut files = batch.pending;
    let mut bytes = batch.pending_bytes;
    let fits = |size: &u64| {
        let has_room = files < BATCH_FILES && bytes < BATCH_BYTES;
        files += 1;
        bytes = bytes.saturating_add(*size);
        has_room
    };
    sizes.take_while(fits).count()
}

/// Asks the source to restore one archived object, and returns the state of the restore. If the object cannot be
/// restored, adds the reason to the report and returns `None`.
async fn request(
    pass: &Pass,
    restored: &Restored,
    row: &Listed,
    tier: RestoreTier,
) -> Result<Option<Restore>, TransferError> {
    let (source, path) = pass.source(row);
    let is_repeated = restored.has(&row.path);
    let restore_call = source.as_bucket().map(|bucket| {
        if is_repeated { bucket.restore_again(&path, tier, DAYS) } else { bucket.restore(&path, tier, DAYS) }
    });
    let why = match restore_call {
        None => "it is read through a relay or from a kept version".to_owned(),
        Some(restore_call) => match restore_call.await {
            Ok(Restore::ArchivedAgain) => {
                "it was archived again before it was copied; pause the lifecycle rule that archives it".to_owned()
            }
            Ok(state) => {
                restored.add(&row.path);
                return Ok(Some(state));
            }
            // The object was deleted, so there is nothing to wait for. The next listing will not include it.
            Err(TransferError::NotFound { .. }) => return Ok(Some(Restore::Readable)),
            Err(error) if error.is_transient() => return Err(error),
            Err(error) => chain(&error),
        },
    };
    pass.report(&row.path, FileReason::Archived, &format!("it is archived, and cannot be restored: {why}"))
        .map(|()| None)
}

/// Adds advice to the error of a pass that writes into an archive class and must read its own objects back. Restoring
/// objects would not help there.
pub(crate) fn with_advice(run: &Run, mut error: TransferError) -> TransferError {
    if let TransferError::Refused { backend, code, advice, .. } = &mut error
        && code.as_str() == ARCHIVED_CODE
        && backend.as_str() == run.target.name()
        && run.job.target.option("storage_class").is_some()
    {
        *advice = "an archived object cannot be read back to verify it, or kept for a version; \
                   choose another storage class, and let a lifecycle rule archive the copy";
    }
    error
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_is_bounded_by_count_and_size_but_never_empty() {
        let empty = Restores::default();
        assert_eq!(count_fitting(&empty, [BATCH_BYTES * 2, 1].into_iter()), 1);
        assert_eq!(count_fitting(&empty, [BATCH_BYTES / 2; 3].into_iter()), 2);
        assert_eq!(count_fitting(&Restores { pending: BATCH_FILES - 2, ..empty }, [1; 5].into_iter()), 2);
        assert_eq!(count_fitting(&Restores { pending_bytes: BATCH_BYTES, ..empty }, [1].into_iter()), 0);
    }
}
