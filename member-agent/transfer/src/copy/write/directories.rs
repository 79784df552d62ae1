//! The modes of a copy's directories.
//!
//! A directory gets its mode before anything is written into it, so an unfinished copy shows others no more than the
//! source does. Its owner keeps full access until the copy is verified, or a read-only directory could not be filled.

use std::sync::Arc;

use fluvial_base::copies::file_report::{FileReason, ReportedFile};
use fluvial_base::copies::modes;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::{DIRECTORY_MODE, Entry};
use fluvial_stores::backend::{Detail, Tag};
use fluvial_stores::error::TransferError;
use futures::{StreamExt as _, TryStreamExt as _, stream};

use crate::copy::state::modes::{OWNER, final_mode};
use crate::copy::state::pass::Pass;
use crate::copy::state::top_modes::TopModes;
use crate::copy::state::verbatim;
use crate::records::journal::{Done, DoneFile};
use crate::records::listing::Listed;

/// How many directories of an object store are looked up or created at the same time.
const CONCURRENT_REQUESTS: usize = 32;

/// Whether the target has real directories, whose modes restrict access. An object store has only marker objects.
fn has_real_directories(pass: &Pass) -> bool {
    pass.target.capabilities().has_directories()
}

/// Gives the target's top directory the mode of the source's top directory, which no manifest records. An existing
/// directory never gets more permissions than it has.
pub(crate) async fn create_top(pass: &Pass, top_modes: &TopModes) -> Result<(), TransferError> {
    let target = &pass.target;
    let top = RelativePath::root();
    let job = &pass.job;
    // If the source states no mode, a folder that is updated in place gets the default mode under the umask.
    let source_mode = top_modes.of_source(&pass.sources).await?;
    let obeys_umask = job.mode.is_in_place() && has_real_directories(pass) && !job.sources.is_empty();
    let default_mode = obeys_umask.then(|| modes::unstated(DIRECTORY_MODE, None, job.umask));
    let Some(mut mode) = source_mode.or(default_mode) else { return Ok(()) };
    if job.mode.is_in_place()
        && let Some(existing_mode) = top_modes.of_target(&**target).await?
    {
        // Narrow the existing mode to the source's. `None` means that others may write to the directory, so it stays as
        // it is.
        match source_mode.map_or(Some(existing_mode), |source| modes::narrowed_top(existing_mode, source)) {
            Some(narrowed_mode) if narrowed_mode != existing_mode => mode = narrowed_mode,
            None if !job.options.keep_owners => {
                let message = format!(
                    "the top directory keeps its mode {existing_mode:o}, because others may write to it; \
                     the source's has {mode:o}"
                );
                return pass.listing.report(&ReportedFile::new(".", FileReason::MetadataDropped, message));
            }
            _ => return Ok(()),
        }
    } else if mode & OWNER != OWNER {
        top_modes.deferred.get_or_init(|| mode);
    }
    target.make_directory(&top, false).await?;
    target.set_directory_mode(&top, if has_real_directories(pass) { mode | OWNER } else { mode }).await?;
    pass.report_lost_group(&top)
}

/// Creates the directories in `rows` at the target, with full access for their owner, and records them in the journal.
pub(crate) async fn create(pass: &Arc<Pass>, rows: Vec<Listed>) -> Result<(), TransferError> {
    let lookups: Vec<_> = rows.into_iter().map(|row| with_mode(pass, row)).collect();
    let rows_with_modes: Vec<_> = stream::iter(lookups).buffered(CONCURRENT_REQUESTS).try_collect().await?;
    let (rows, are_stated): (Vec<_>, Vec<_>) = rows_with_modes.into_iter().unzip();
    pass.steps.writes.put(&rows)?;
    let concurrency = if pass.target.capabilities().is_local { 1 } else { CONCURRENT_REQUESTS };
    let writes: Vec<_> =
        rows.into_iter().zip(are_stated).map(|(row, is_stated)| create_one(pass, row, is_stated)).collect();
    let records: Vec<_> = stream::iter(writes).buffered(concurrency).try_collect().await?;
    let records: Vec<_> = records.into_iter().flatten().collect();
    pass.blocking(move |pass| pass.journal.record(&pass.job.id, &records)).await
}

/// Completes a directory's row with the mode from its marker object, which a bucket's listing lacks.
///
/// The returned flag is `true` if the source really states the mode, and `false` if it may be only the default.
async fn with_mode(pass: &Pass, mut row: Listed) -> Result<(Listed, bool), TransferError> {
    let mut marked = None;
    if pass.detail(&row) == Detail::Tags && !row.tag.0.is_empty() {
        let (backend, path) = pass.source(&row);
        marked = backend.directory_mode(&path).await?;
        row.entry = Entry::Directory { mode: marked.unwrap_or(DIRECTORY_MODE) };
    }
    let is_default = matches!(row.entry, Entry::Directory { mode } if pass.may_be_default_mode(&row, mode));
    Ok((row, marked.is_some() || !is_default))
}

/// Creates one directory or marker object with its mode, unless the target has it already. Returns its record for the
/// journal, or `None` if the target refuses it.
///
/// `is_stated` says that the mode is the source's own. Otherwise it is a default, to which the umask applies.
async fn create_one(pass: &Pass, row: Listed, is_stated: bool) -> Result<Option<Done>, TransferError> {
    let Listed { path, entry, tag, .. } = row.clone();
    let Entry::Directory { mode } = entry else { return Ok(None) };
    let target_row = pass.at_target.get(&path)?.filter(|target_row| target_row.entry.is_directory());
    let is_real_directory = has_real_directories(pass);
    let mode = if is_stated { mode } else { modes::unstated(mode, None, pass.job.umask) };
    let has_right_mode = |target_row: &Listed| !is_stated || (mode & OWNER == OWNER && target_row.entry == entry);
    let is_up_to_date = is_real_directory && target_row.as_ref().is_some_and(has_right_mode);
    if !is_up_to_date && !verbatim::keeps_marker(pass, &path, mode)? {
        // An empty directory needs a marker object. An existing marker is written again, since it may hold another
        // mode.
        let needs_marker =
            target_row.is_some_and(|target_row| !target_row.tag.0.is_empty()) || !pass.listing.has_children(&path)?;
        let write = async {
            if is_real_directory || needs_marker {
                pass.target.make_directory(&path, needs_marker).await?;
            }
            pass.target.set_directory_mode(&path, if is_real_directory { mode | OWNER } else { mode }).await
        };
        if let Err(error) = write.await {
            return pass.report_refusal(&path, error).await.map(|()| None);
        }
        pass.report_lost_group(&path)?;
        if needs_marker || mode != DIRECTORY_MODE {
            verbatim::note_plain_marker(pass, &row)?;
        }
    }
    Ok(Some(Done::File(DoneFile { path, entry, source_tag: tag, target_tag: Tag(String::new()) })))
}

/// Gives directories their final modes, which takes back the access that [`create`] added for the owner.
pub(crate) async fn restrict(pass: &Arc<Pass>) -> Result<(), TransferError> {
    let mut cursor = None;
    while has_real_directories(pass) {
        let page = pass.blocking(move |pass| pass.steps.writes.directories(cursor.as_ref())).await?;
        let Some(last_row) = page.last() else { break };
        cursor = Some(last_row.path.clone());
        for row in page {
            if let Entry::Directory { mode } = row.entry
                && mode & OWNER != OWNER
                && pass.journal.done_file(&pass.job.id, &row.path)?.is_some()
            {
                pass.target.set_directory_mode(&row.path, final_mode(pass, mode)).await?;
            }
        }
    }
    if let Some(mode) = pass.top_modes.deferred.get().filter(|_| has_real_directories(pass)) {
        pass.target.set_directory_mode(&RelativePath::root(), final_mode(pass, *mode)).await?;
    }
    Ok(())
}
