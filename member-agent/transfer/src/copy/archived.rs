//! Asks the sources to restore the archived objects that a pass could not copy.
//!
//! Nothing is stored: a store answers a repeated request with the state of the first. Objects that have been copied leave the
//! report, so the batch moves on by itself.

use fluvial_base::archive::{RestoreTier, Restores};
use fluvial_base::causes::chain;
use fluvial_base::file_report::Reason;
use fluvial_base::manifest::RelativePath;
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::shared::Shared;
use crate::TransferError;
use crate::backend::advice::ARCHIVED_CODE;
use crate::backend::bucket::Restore;
use crate::listing::{Listed, PAGE};

/// How long a restored object stays readable. A batch must be copied in that time, or is paid for again.
const DAYS: u32 = 7;
const BATCH_FILES: u64 = 1_000_000;
const BATCH_BYTES: u64 = 10 << 40;
const CONCURRENT_REQUESTS: usize = 32;

pub(super) async fn restore(shared: &Shared) -> Result<Restores, TransferError> {
    let (mut restores, mut after) = (Restores::default(), String::new());
    let Some(tier) = shared.job.restore else { return Ok(restores) };
    loop {
        let page = shared.listing.reported_after(Reason::Archived, &after, PAGE as u32)?;
        let Some(last) = page.last() else { return Ok(restores) };
        after.clone_from(&last.path);
        let mut rows = Vec::new();
        for path in page.iter().flat_map(|file| RelativePath::parse(&file.path)) {
            rows.extend(shared.listing.get(&path)?);
        }
        let taken = fitting(&restores, rows.iter().map(Listed::size));
        restores.queued += (rows.len() - taken) as u64;
        let requests: Vec<_> = rows[..taken].iter().map(|row| request(shared, row, tier)).collect();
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

/// How many more objects of these sizes the batch takes. The last may exceed it, so none is too large.
fn fitting(batch: &Restores, sizes: impl Iterator<Item = u64>) -> usize {
    let (mut files, mut bytes) = (batch.pending, batch.pending_bytes);
    let fits = |size: &u64| {
        let has_room = files < BATCH_FILES && bytes < BATCH_BYTES;
        (files, bytes) = (files + 1, bytes.saturating_add(*size));
        has_room
    };
    sizes.take_while(fits).count()
}

/// `None` if the object cannot be restored. The report then says why.
async fn request(shared: &Shared, row: &Listed, tier: RestoreTier) -> Result<Option<Restore>, TransferError> {
    let (source, path) = shared.source(row);
    let is_repeated = shared.restored.has(&row.path);
    let asked = source.as_bucket().map(|bucket| {
        if is_repeated { bucket.restore_again(&path, tier, DAYS) } else { bucket.restore(&path, tier, DAYS) }
    });
    let why = match asked {
        None => "it is read through a relay or from a kept version".to_owned(),
        Some(asked) => match asked.await {
            Ok(Restore::ArchivedAgain) => {
                "it was archived again before it was copied; pause the lifecycle rule that archives it".to_owned()
            }
            Ok(state) => {
                shared.restored.add(&row.path);
                return Ok(Some(state));
            }
            // The next listing no longer has it.
            Err(TransferError::NotFound { .. }) => return Ok(Some(Restore::Readable)),
            Err(error) if error.is_transient() => return Err(error),
            Err(error) => chain(&error),
        },
    };
    shared.report(&row.path, Reason::Archived, &format!("it is archived, and cannot be restored: {why}")).map(|()| None)
}

/// No restore helps a pass that has to read what it writes into an archive.
pub(super) fn with_advice(shared: &Shared, mut error: TransferError) -> TransferError {
    if let TransferError::Refused { backend, code, advice, .. } = &mut error
        && code.as_str() == ARCHIVED_CODE
        && backend.as_str() == shared.target.name()
        && shared.job.target.option("storage_class").is_some()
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
        assert_eq!(fitting(&empty, [BATCH_BYTES * 2, 1].into_iter()), 1);
        assert_eq!(fitting(&empty, [BATCH_BYTES / 2; 3].into_iter()), 2);
        assert_eq!(fitting(&Restores { pending: BATCH_FILES - 2, ..empty }, [1; 5].into_iter()), 2);
        assert_eq!(fitting(&Restores { pending_bytes: BATCH_BYTES, ..empty }, [1].into_iter()), 0);
    }
}
