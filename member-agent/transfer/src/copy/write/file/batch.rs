//! Copies small new files between local directories in batches. Handing each read and write to a thread, and each file
//! to the journal, would cost more than the system calls do.
//!
//! A file in a batch goes through the same steps as a single file. If reading or writing it fails, it is handed back to
//! be copied alone, so that errors and changing files are handled in one place.

use std::sync::Arc;
use std::time::{Duration, Instant};

use fluvial_base::copies::transfer::Changes;
use fluvial_base::manifest::hash::Digest;
use fluvial_base::manifest::{Entry, File};
use fluvial_stores::backend::Attributes;
use fluvial_stores::backend::local::on_one_thread;
use fluvial_stores::error::TransferError;

use crate::copy::job::Mode;
use crate::copy::write::writer::Writer;
use crate::flow::{Load, Slot, Step};
use crate::records::journal::DoneFile;
use crate::records::listing::Listed;

/// The largest file in a batch, in bytes. No part size is smaller, so such a file always has one part.
const LARGEST_FILE: u64 = 64 << 10;
const FEWEST_FILES: usize = 4;
const MOST_FILES: usize = 16;
/// A batch that has run this long pauses to record its finished files in the journal.
const RECORD_AFTER: Duration = Duration::from_millis(50);

/// Divides files into groups that are each copied by one task: batches of small new local files, and single files.
/// Batches are formed only if there are enough files to keep every stream busy.
pub(super) async fn divide(writer: &Arc<Writer>, files: Vec<Listed>) -> Result<Vec<Vec<Listed>>, TransferError> {
    let batch_length = (files.len() / writer.open_files()).min(MOST_FILES);
    let looks_before_writing = writer.pass.job.mode == Mode::Check || writer.pass.has_selection;
    if batch_length < FEWEST_FILES || !writer.pass.flow.is_local() || looks_before_writing {
        return Ok(files.into_iter().map(|row| vec![row]).collect());
    }
    let divide = move |writer: &Writer| {
        let mut groups = Vec::new();
        let mut batch = Vec::new();
        for row in files {
            let is_small = matches!(row.entry, Entry::File(file) if file.size <= LARGEST_FILE);
            if is_small && row.mount != Listed::NOWHERE && writer.candidates(&row)?.is_empty() {
                batch.push(row);
            } else {
                groups.push(vec![row]);
            }
            if batch.len() == batch_length {
                groups.push(std::mem::take(&mut batch));
            }
        }
        groups.push(batch);
        Ok(groups)
    };
    writer.blocking(divide).await
}

/// Copies a batch from [`divide`], one file after another on one thread. Returns the files that must be copied
/// individually instead: those that failed, or the only file of a group of one.
pub(super) async fn copy(writer: &Arc<Writer>, group: Vec<Listed>) -> Result<Vec<Listed>, TransferError> {
    if group.len() == 1 {
        return Ok(group);
    }
    let mut rows = group.into_iter();
    let mut to_copy_alone = Vec::new();
    while rows.len() > 0 {
        let slot = writer.pass.flow.admit(Load::File, LARGEST_FILE).await?;
        let thread_writer = writer.clone();
        // The future takes `rows` and `to_copy_alone` to the other thread, and hands them back.
        let copy_series = Box::pin(async move {
            let began = Instant::now();
            let mut copied_files = Vec::new();
            for row in rows.by_ref() {
                match copy_file(&thread_writer, &row, &slot).await? {
                    Some(done) => copied_files.push(done),
                    None => to_copy_alone.push(row),
                }
                if began.elapsed() > RECORD_AFTER {
                    break;
                }
            }
            Ok((copied_files, rows, to_copy_alone))
        });
        let copied_files;
        (copied_files, rows, to_copy_alone) = on_one_thread(copy_series).await?;
        record(writer, copied_files).await?;
    }
    Ok(to_copy_alone)
}

/// Reads, writes and verifies one file of a batch, and returns its record. `None` means that it must be copied on its
/// own.
async fn copy_file(writer: &Writer, row: &Listed, slot: &Slot) -> Result<Option<DoneFile>, TransferError> {
    let Entry::File(listed_file) = row.entry else { return Ok(None) };
    let Ok(data) = slot.run(Step::Source, writer.pass.read(row, 0, listed_file.size)).await else { return Ok(None) };
    let file = File { digest: Some(Digest::of(&data)), ..listed_file };
    if listed_file.digest.is_some() && listed_file != file {
        return Ok(None);
    }
    let write = async {
        let Ok(written) = writer.pass.target.put(&row.path, &file, &Attributes::default(), data).await else {
            return Ok(None);
        };
        if !writer.pass.trusts(written.checked) && !writer.reads_back(&row.path, &written.tag, &file).await? {
            return Err(writer.pass.mismatch(&row.path));
        }
        let path = row.path.clone();
        let source_tag = row.revision(writer.pass.detail(row));
        Ok(Some(DoneFile { path, entry: Entry::File(file), source_tag, target_tag: written.tag }))
    };
    match slot.run(Step::Target, write).await {
        // The target may refuse the read-back of just this file, so copy it individually, which reports that.
        Err(error) if error.refuses_file() || matches!(error, TransferError::Denied { .. }) => Ok(None),
        result => result,
    }
}

/// Records the copied files of a batch in the journal, and counts them as added.
async fn record(writer: &Writer, copied: Vec<DoneFile>) -> Result<(), TransferError> {
    let files = copied.len() as u64;
    let bytes = copied.iter().map(|done| done.entry.totals().bytes).sum::<u64>();
    let _held = writer.pass.buffered.hold();
    let as_added = |file: DoneFile| {
        let work = Changes { added: 1, bytes: file.entry.totals().bytes, ..Changes::default() };
        writer.handled(file, work)
    };
    let records = copied.into_iter().map(as_added).collect::<Result<_, _>>()?;
    writer.pass.flow.time(Step::Record, writer.recorder.record_all(records)).await?;
    writer.pass.meter.files_copied(files, bytes);
    let mut tally = writer.pass.tally();
    tally.added += files;
    tally.bytes += bytes;
    Ok(())
}
