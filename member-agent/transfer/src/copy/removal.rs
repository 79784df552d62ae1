//! Removes from the target what has left the source, as long as it is still what Fluvial wrote.

use std::sync::Arc;

use fluvial_base::file_report::Reason;
use fluvial_base::manifest::{Entry, RelativePath};
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::shared::Shared;
use crate::TransferError;
use crate::gate::Permit;
use crate::kept::Method;
use crate::listing::Listed;

/// Carries out the planned removals: the `early` ones, which writes wait for, or the others.
pub(super) async fn remove(shared: &Arc<Shared>, _: &Permit, early: bool) -> Result<(), TransferError> {
    let mut before = None;
    loop {
        let page = shared.steps.removals(early, before.as_ref())?;
        let Some((last, _)) = page.last() else { return Ok(()) };
        before = Some(last.clone());
        let (mut files, mut directories) = (Vec::new(), Vec::new());
        for (path, is_renamed) in page {
            let Some(there) = shared.at_target.get(&path)? else { continue };
            if there.entry.is_directory() {
                directories.push(there)
            } else {
                files.push(remove_one(shared, there, is_renamed))
            }
        }
        let mut gone: Vec<_> = stream::iter(files).buffer_unordered(shared.job.streams).try_collect().await?;
        for there in directories {
            gone.push(remove_one(shared, there, false).await?);
        }
        // A file that a power failure brings back must still be known as ours.
        shared.target.sync(&[]).await?;
        let gone: Vec<_> = gone.into_iter().flatten().collect();
        shared.blocking(move |shared| shared.journal.forget_files(&shared.job.id, &gone)).await?;
    }
}

/// Returns the path if it is no longer Fluvial's.
async fn remove_one(
    shared: &Arc<Shared>,
    there: Listed,
    is_renamed: bool,
) -> Result<Option<RelativePath>, TransferError> {
    let path = there.path.clone();
    if there.entry.is_directory() {
        // A file that stays for now keeps its directory ours.
        if shared.steps.keeps_below(&path)? {
            return Ok(None);
        }
        if there.tag.0.is_empty() {
            return Ok(Some(path));
        }
    } else if !is_as_written(shared, &there).await? {
        shared.report(
            &path,
            Reason::Foreign,
            "it left the source, but somebody has changed it at the target, so it stays",
        )?;
        return Ok(Some(path));
    }
    let removal = async {
        shared.set_aside(&path, None, Method::Link).await?;
        shared.target.remove(&path).await
    };
    if let Err(error) = removal.await {
        shared.steps.keep(&path)?;
        return shared.report_refusal(&path, error).await.map(|()| None);
    }
    shared.tally().removed += u64::from(!there.entry.is_directory() && !is_renamed);
    Ok(Some(path))
}

/// Whether a file at the target still has the contents that the journal records.
pub(super) async fn is_as_written(shared: &Arc<Shared>, there: &Listed) -> Result<bool, TransferError> {
    let Shared { job, journal, target, .. } = &**shared;
    let done = journal.done_file(&job.id, &there.path)?;
    let Some(done) = done.filter(|done| job.mode.is_in_place() && done.target_tag != there.tag) else {
        return Ok(true);
    };
    if journal.has_intent(&job.id, &there.path)? {
        return Ok(true);
    }
    let compared = match (&done.entry, &there.entry) {
        (Entry::File(file), Entry::File(found)) if file.size == found.size => {
            shared.digest_at(target, &there.path, &there.tag, file.size).await.map(|digest| digest == file.digest)
        }
        (Entry::Symlink { .. }, _) => target.stat(&there.path).await.map(|found| found.entry == done.entry),
        _ => Ok(false),
    };
    match compared {
        Err(TransferError::NotFound { .. }) => Ok(true),
        Err(error) if error.unreadable_file().is_some() => Ok(false),
        compared => compared,
    }
}
