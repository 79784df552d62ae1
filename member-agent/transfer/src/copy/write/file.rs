//! Copies one file: read a single version, write, complete, verify, record.
//!
//! A file is verified by the target's own checksum comparison ([`fluvial_stores::backend::Written::checked`]), or by
//! reading it back if the target has none or the job requires it. A file that has changed since the listing is copied
//! as it is now, unless it is the commit of a table.

mod batch;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use fluvial_base::copies::file_report::FileReason;
use fluvial_base::copies::modes::FILE_MODE;
use fluvial_base::manifest::hash::Digest;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::{Entry, File};
use fluvial_stores::backend::{Attributes, Detail, Found, HasMode, Tag, Written};
use fluvial_stores::error::TransferError;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::delta::Delta;
use super::foreign;
use super::leased::Offered;
use super::reuse::Candidates;
use super::server_side::Copied;
use super::writer::Writer;
use crate::copy::job::Mode;
use crate::copy::state::buffered::deliver;
use crate::copy::state::pass::{FileError, Pass, hash, settle};
use crate::copy::state::steps::Owner;
use crate::copy::state::verbatim;
use crate::flow::{Load, Slot, Step};
use crate::kept::Method;
use crate::ranges::hash_file;
use crate::records::listing::Listed;

/// How often a multipart file that keeps changing is attempted.
const ATTEMPTS_IN_PARTS: u32 = 3;
/// How often a single-part file that keeps changing is attempted. It is cheap to read again, so it gets more attempts.
const ATTEMPTS_WHOLE: u32 = 12;

/// How a file got to the target.
enum Outcome {
    Written,
    /// The file was written, with this many bytes taken from its old version.
    Patched(u64),
    /// The target already had the contents, so nothing was transferred.
    Reused,
}

/// Records in the journal that the pass intends to write these paths. An intent marks a path as Fluvial's, so paths
/// that hold somebody else's file are skipped.
pub(crate) fn record_intents(writer: &Writer, paths: Vec<RelativePath>) -> Result<(), TransferError> {
    let Pass { job, journal, steps, .. } = &*writer.pass;
    // Intents matter only where others may write too: in a mirror or a shared target.
    if !job.shares_target && job.mode.rules().is_none() {
        return Ok(());
    }
    let mut own_paths = Vec::with_capacity(paths.len());
    for path in paths {
        if writer.has_empty_target || steps.owner(&path)? != Owner::Other {
            own_paths.push(path);
        }
    }
    journal.record_intents(&job.id, &own_paths)
}

/// Spawns tasks in `set` that copy `files`, small local ones in batches. Waits for earlier tasks whenever too many are
/// running, and returns their first error.
pub(crate) async fn spawn_copies(
    writer: &Arc<Writer>,
    set: &mut JoinSet<Result<(), TransferError>>,
    files: Vec<Listed>,
) -> Result<(), TransferError> {
    for group in batch::divide(writer, files).await? {
        while set.len() >= writer.open_files()
            && let Some(joined) = set.join_next().await
        {
            settle(joined)?;
        }
        let writer = writer.clone();
        set.spawn(async move {
            for row in batch::copy(&writer, group).await? {
                let copied = copy_entry(&writer, row).await;
                writer.pass.buffered.before_failing(copied.as_ref().err()).await;
                copied?;
            }
            Ok(())
        });
    }
    Ok(())
}

/// Copies one file or symlink, and counts it. If it changes at the source meanwhile, it is attempted again. If it
/// cannot be copied, the reason is reported.
async fn copy_entry(writer: &Arc<Writer>, mut row: Listed) -> Result<(), TransferError> {
    let pass = &writer.pass;
    let candidates = writer.candidates(&row)?;
    let listed_size = row.size();
    let owner = foreign::before_write(pass, &row, &candidates).await?;
    let mut outcome =
        Box::pin(writer.attempt(&row, &candidates)).await.map_err(|error| writer.unless_in_doubt(&row, error));
    // While the source is still being listed, a file gets only one attempt. After a failure, the planned writes try it
    // again.
    if let Some(ahead) = &writer.ahead {
        match outcome {
            // A node whose task went unanswered may still write this file. Report that now, because the planned writes
            // would not know of it.
            Err(FileError::Skipped(reason @ FileReason::Changing, why)) => {
                pass.steps.hand_back(&row.path)?;
                return pass.report(&row.path, reason, &why);
            }
            Ok(_) => {}
            Err(error) => return leave_to_plan(pass, ahead, &row.path, error),
        }
    }
    if matches!(outcome, Err(FileError::Changed)) && pass.job.source_root.is_none() && pass.job.mode != Mode::Check {
        pass.tally().changed_meanwhile += 1;
    }
    // A table's commit must be copied as it was listed, because a newer one may name files that this pass lacks.
    if matches!(outcome, Err(FileError::Changed))
        && pass.job.source_root.is_none()
        && pass.tables.commit(&row).is_some()
    {
        outcome = Box::pin(writer.attempt_pinned(&row, &candidates)).await;
    }
    // Any other file that has changed is copied as it is now, unless the job must copy a given version.
    let max_attempts = if row.size() > pass.part_size(row.size()) { ATTEMPTS_IN_PARTS } else { ATTEMPTS_WHOLE };
    for attempt in 1..max_attempts {
        if !matches!(outcome, Err(FileError::Changed)) || pass.job.source_root.is_some() {
            break;
        }
        writer.give_up_any(&row.path).await?;
        // The pause is random, so that the attempts do not fall into step with a program that writes regularly.
        tokio::time::sleep(Duration::from_millis(rand::random_range(0..10)) * attempt).await;
        outcome = Box::pin(writer.attempt_current(&mut row, &candidates)).await;
        if outcome.is_ok() && pass.detail(&row) == Detail::Full {
            // Forget the source's tag, because another write within the same tick of the file system's clock would not
            // change it.
            pass.journal.forget_source_tag(&pass.job.id, &row.path)?;
        }
    }
    // A file that keeps growing may be a log, of which the part that has been written so far can be copied.
    if matches!(outcome, Err(FileError::Changed)) && row.size() > listed_size && pass.detail(&row) == Detail::Full {
        writer.give_up_any(&row.path).await?;
        outcome = Box::pin(writer.attempt_appended(&mut row, &candidates)).await;
    }

    // Count a success, or report the failure.
    if matches!(outcome, Ok(Outcome::Written | Outcome::Patched(_))) {
        foreign::written(pass, &row, &candidates, owner)?;
    }
    match outcome {
        Ok(Outcome::Reused) => return foreign::found_equal(pass, &row, owner),
        Ok(Outcome::Written) => return writer.count_written(&row, &candidates, 0),
        Ok(Outcome::Patched(reused_bytes)) => return writer.count_written(&row, &candidates, reused_bytes),
        Err(FileError::Skipped(reason, message)) if pass.job.mode != Mode::Check || pass.job.is_read_only() => {
            pass.report(&row.path, reason, &message)?;
        }
        Err(FileError::Other(error)) => {
            if let Some(error) = verbatim::leave_out_if_refused(pass, &row.path, error)? {
                pass.report_refusal(&row.path, error).await?;
            }
        }
        Err(_) => report_not_copied(pass, &row, &candidates)?,
    }
    // The file has failed. If it was renamed at the source, the target's only copy has the old name and must stay.
    writer.give_up_failed(&row.path).await?;
    if pass.job.mode.is_in_place() && pass.steps.keep_old_name(&row.path)? {
        pass.tally().held_back += 1;
    }
    Ok(())
}

/// Reports a file whose listed version could not be read from the source. If the pass must copy a given version, this
/// is an error instead, except in a check or when lost files are reported.
fn report_not_copied(pass: &Pass, row: &Listed, candidates: &Candidates) -> Result<(), TransferError> {
    if pass.job.mode == Mode::Check {
        return match &candidates.target_row {
            Some(_) => pass.report(&row.path, FileReason::Different, "its contents differ"),
            None => pass.report(&row.path, FileReason::Missing, "it is missing"),
        };
    }
    if pass.job.mode.reports_lost() {
        return pass.report(&row.path, FileReason::Lost, "its contents are not those of this version");
    }
    if pass.job.source_root.is_some() {
        return Err(TransferError::SourceDiffers { paths: vec![row.path.clone()] });
    }
    // A file of a table is never skipped, because the table's commits may name it.
    let may_skip =
        pass.job.mode.rules().is_some_and(|rules| rules.skips_busy) && pass.tables.around(&row.path).next().is_none();
    let reason = if may_skip { FileReason::Busy } else { FileReason::Changing };
    pass.report(&row.path, reason, "it changed during every attempt to read it")
}

/// Hands a file that failed during the listing over to the planned writes, which try it again. A transient error is
/// returned instead.
///
/// What the failure means may depend on the whole listing, for example on whether the file belongs to a table.
/// Cancelling `ahead` stops all writing during the listing.
fn leave_to_plan(
    pass: &Pass,
    ahead: &CancellationToken,
    path: &RelativePath,
    error: FileError,
) -> Result<(), TransferError> {
    match error {
        // The write has already waited as long as it may for the outage to end, so the pass fails.
        FileError::Other(error) if error.is_transient() => return Err(error),
        // The error is not about this file alone. Stop writing ahead, or other files would be read only to fail too.
        FileError::Other(error) if !error.refuses_file() => ahead.cancel(),
        _ => {}
    }
    pass.steps.hand_back(path)
}

impl Writer {
    /// Counts a written file as added or changed. `reused` is the number of its bytes that came from its old version. A
    /// check reports the file as repaired.
    fn count_written(&self, row: &Listed, candidates: &Candidates, reused: u64) -> Result<(), TransferError> {
        self.pass.meter.written.fetch_add(row.entry.totals().bytes, Ordering::Relaxed);
        let mut tally = self.pass.tally();
        tally.bytes += row.entry.totals().bytes.saturating_sub(reused);
        if candidates.target_row.is_some() || candidates.in_previous.is_some() {
            tally.changed += 1;
        } else {
            tally.added += 1;
        }
        if self.pass.job.mode == Mode::Check { self.pass.report(&row.path, FileReason::Repaired, "") } else { Ok(()) }
    }

    /// Copies the listed version of a file in the cheapest way that applies: a server-side copy, reuse of what the
    /// target has, a transfer of changed chunks, or a full transfer.
    async fn attempt(self: &Arc<Self>, row: &Listed, candidates: &Candidates) -> Result<Outcome, FileError> {
        if self.pass.job.options.server_side {
            match Box::pin(self.copy_in_store(row, candidates)).await? {
                Some(Copied::New) => return Ok(Outcome::Written),
                Some(Copied::Known) => return Ok(Outcome::Reused),
                None => {}
            }
        }
        if self.reuse_without_download(row, candidates).await? {
            return Ok(Outcome::Reused);
        }
        // The file cannot be written, or no source has it. `Changed` makes the caller report it as different or
        // missing.
        if self.pass.job.is_read_only() || row.mount == Listed::NOWHERE {
            return Err(FileError::Changed);
        }

        // Transfer a link, or a file by a server-side copy, as changed chunks, or in parts.
        let Entry::File(listed_file) = row.entry else { return self.write_symlink(row, row.entry.clone()).await };
        if self.try_server_side_copy(row, &listed_file).await? {
            return Ok(Outcome::Written);
        }
        if let Some(delta) = Box::pin(self.delta(row, candidates)).await? {
            return Box::pin(self.patch(row, &delta, candidates)).await;
        }
        if listed_file.size > self.pass.part_size(listed_file.size) {
            let _open = self.pass.flow.open_large().await;
            let metadata_lookup = async { tokio::try_join!(self.describe(row), self.attributes(row)) };
            let (Entry::File(file), attributes) = self.pass.flow.observe(Step::Source, metadata_lookup).await? else {
                return Err(FileError::Changed);
            };
            self.large(row, &file, candidates.attributes_or(&attributes), None).await?;
            return Ok(Outcome::Written);
        }

        // A single-part file is copied by another node if one takes it. Otherwise it is read here, from the spool of an
        // earlier run or from the source.
        let Offered::Here(_lease) = self.offer_file(row, candidates).await? else { return Ok(Outcome::Written) };
        let slot = self.pass.flow.admit(Load::File, listed_file.size).await?;
        let (backend, path) = self.pass.source(row);
        let (entry, attributes, data) = if let Some(data) = self.spool.read(row, 0, listed_file.size).await {
            (self.describe(row).await?, self.attributes(row).await?, data)
        } else if backend.source_detail() == Detail::Tags {
            let read = self.pass.read_source(row, || backend.read_listed(&path, &row.tag, listed_file.size));
            slot.run(Step::Source, self.pass.buffered.read(read))
                .await
                .map_err(|error| self.pass.source_error(error))?
        } else {
            (
                row.entry.clone(),
                Attributes::default(),
                slot.run(Step::Source, self.pass.read(row, 0, listed_file.size)).await?,
            )
        };
        let entry = if self.pass.detail(row) == Detail::Full { row.entry.clone() } else { entry };
        self.write_whole(row, entry, &attributes, (data, slot), candidates).await
    }

    /// Copies the listed version of a file, reusing the chunks that the target already has.
    async fn patch(
        self: &Arc<Self>,
        row: &Listed,
        delta: &Arc<Delta>,
        candidates: &Candidates,
    ) -> Result<Outcome, FileError> {
        let Entry::File(file) = self.describe(row).await? else { return Err(FileError::Changed) };
        let attributes = self.attributes(row).await?;
        if file.size > self.pass.part_size(file.size) {
            self.large(row, &file, candidates.attributes_or(&attributes), Some(delta)).await?;
        } else {
            let read = self.read_changed(row, delta, 0, file.size).await?;
            let outcome = self.write_whole(row, Entry::File(file), &attributes, read, candidates).await?;
            if matches!(outcome, Outcome::Reused) {
                return Ok(outcome);
            }
        }
        self.pass.meter.unchanged.fetch_add(delta.reused().min(file.size), Ordering::Relaxed);
        Ok(Outcome::Patched(delta.reused()))
    }

    /// Copies a table's commit file that has changed at the source, using the contents that were saved in memory during
    /// the listing. Without saved contents the file is skipped.
    ///
    /// The current contents are not used, because they may name data files that this pass does not copy.
    async fn attempt_pinned(self: &Arc<Self>, row: &Listed, candidates: &Candidates) -> Result<Outcome, FileError> {
        let Some(pinned) = self.pass.tables.pinned.get(&row.path) else {
            let why = "this commit was replaced or removed after its table was listed";
            return Err(FileError::Skipped(FileReason::Changing, why.to_owned()));
        };
        let read = (pinned.data.clone(), self.pass.flow.admit(Load::File, row.size()).await?);
        self.write_whole(row, pinned.entry.clone(), &pinned.attributes, read, candidates).await
    }

    /// Copies the current version of a file that has changed since the listing, and updates `row` to that version. A
    /// file that is gone is skipped as vanished.
    async fn attempt_current(
        self: &Arc<Self>,
        row: &mut Listed,
        candidates: &Candidates,
    ) -> Result<Outcome, FileError> {
        let vanished = || FileError::Skipped(FileReason::Vanished, "it left the source before it was read".to_owned());
        let (backend, path) = self.pass.source(row);
        let current_version = match backend.describe(&path).await {
            Ok(current_version) if !current_version.entry.is_directory() => current_version,
            Ok(_) | Err(TransferError::NotFound { .. }) => return Err(vanished()),
            Err(TransferError::Io { source, .. }) if source.kind() == std::io::ErrorKind::NotADirectory => {
                return Err(vanished());
            }
            Err(error) => return Err(self.pass.source_error(error)),
        };
        row.entry = current_version.entry;
        row.tag = current_version.tag;
        let part_size = self.pass.part_size(row.size());
        if row.size() > part_size || !matches!(row.entry, Entry::File(_)) {
            return self.attempt(row, &self.candidates(row)?).await;
        }
        // Read the metadata and the contents in one call, which gives a busy writer the least time to interfere. The
        // file may have grown, so allow twice its size: at least 64 KiB, and at most one part.
        let max_bytes = (row.size() * 2).max(64 << 10).min(part_size);
        let slot = self.pass.flow.admit(Load::File, max_bytes).await?;
        let (Found { entry, tag, .. }, data) = slot
            .run(Step::Source, backend.fetch(&path, max_bytes))
            .await
            .map_err(|error| self.pass.source_error(error))?;
        if tag != row.tag {
            row.entry = entry;
            row.tag = tag;
        }
        if data.len() as u64 != row.size() {
            return Err(FileError::Changed);
        }
        self.write_whole(row, row.entry.clone(), &self.attributes(row).await?, (data, slot), candidates).await
    }

    /// Copies a file that grows faster than it can be read, such as a log, up to its current length. The result is a
    /// true earlier state of the file only if the file is append-only, which repeated reads must confirm.
    async fn attempt_appended(
        self: &Arc<Self>,
        row: &mut Listed,
        candidates: &Candidates,
    ) -> Result<Outcome, FileError> {
        let (backend, path) = self.pass.source(row);
        let earlier_size = row.size();
        let any_version = Tag(String::new());
        let digest_of = async |size| {
            self.pass
                .digest_at(backend, &path, &any_version, size)
                .await
                .map_err(|error| self.pass.source_error(error))?
                .ok_or(FileError::Changed)
        };
        // Hash the file's beginning before and after hashing all of it. If the beginning is unchanged, the file was
        // only appended to.
        let beginning_digest = digest_of(earlier_size).await?;
        let file = match backend.stat(&path).await.map_err(|error| self.pass.source_error(error))?.entry {
            Entry::File(file) if file.size >= earlier_size => {
                File { digest: Some(digest_of(file.size).await?), ..file }
            }
            _ => return Err(FileError::Changed),
        };
        if digest_of(earlier_size).await? != beginning_digest {
            return Err(FileError::Changed);
        }
        row.entry = Entry::File(file);
        row.tag = any_version;
        if file.size > self.pass.part_size(file.size) {
            return self.large(row, &file, &Attributes::default(), None).await.map(|()| Outcome::Written);
        }
        let slot = self.pass.flow.admit(Load::File, file.size).await?;
        let data = slot.run(Step::Source, self.pass.read(row, 0, file.size)).await?;
        self.write_whole(row, row.entry.clone(), &Attributes::default(), (data, slot), candidates).await
    }

    /// Writes, verifies and records an entry whose `data` was read in one piece, unless the target has those contents
    /// already. The entry is a symlink if the listed object turned out to store one.
    async fn write_whole(
        self: &Arc<Self>,
        row: &Listed,
        entry: Entry,
        attributes: &Attributes,
        (data, slot): (Bytes, Slot),
        candidates: &Candidates,
    ) -> Result<Outcome, FileError> {
        let Entry::File(file) = entry else {
            self.pass.meter.less(row.size());
            if self.keep_link(row, &entry, candidates).await? {
                return Ok(Outcome::Reused);
            }
            return self.write_symlink(row, entry).await;
        };
        let _held = self.pass.buffered.hold();
        let store = self.pass.blocks.range_hashes();
        let digest = self.pass.flow.time(Step::Hash, hash(data.clone(), move |data| hash_file(&store, data))).await?;
        if file.digest.is_some_and(|expected| expected != digest) {
            return Err(FileError::Changed);
        }
        let file = File { digest: Some(digest), ..file };
        let holds_memory = true;
        if self.reuse(row, &file, attributes, candidates, holds_memory).await? {
            return Ok(Outcome::Reused);
        }

        // Save the old file for the kept versions, and write the new one. If the target stalls, the data is spooled to
        // disk meanwhile.
        self.pass.require_undisturbed(&row.path).await?;
        self.pass.set_aside(&row.path, file.digest, Method::Link).await?;
        self.pass.meter.copied(file.size);
        let attributes = candidates.attributes_or(attributes);
        let target_attributes =
            self.pass.target.with_headers(self.pass.source(row).0.attributes_to_write(&row.path, attributes));
        let target_file = self.pass.to_write(row, &file, attributes, candidates.target_row.as_ref()).await?;
        let put = || self.pass.target.put(&row.path, &target_file, &target_attributes, data.clone());
        let written = slot.run(Step::Target, self.spool.during((row, 0, &data), deliver(&self.pass.meter, put))).await;
        let Written { tag, checked } = written.inspect_err(|_| self.pass.meter.subtract_done(file.size))?;
        drop(data);
        if !self.pass.trusts(checked) && !slot.run(Step::Target, self.reads_back(&row.path, &tag, &file)).await? {
            self.pass.meter.subtract_done(file.size);
            return Err(self.pass.mismatch(&row.path).into());
        }
        // Release the transfer slot now, so that the next file can start while this one waits for the journal.
        drop(slot);
        self.report_dropped(row, attributes).await?;
        self.done(row, Entry::File(file), tag).await?;
        Ok(Outcome::Written)
    }

    /// Creates a symlink at the target, verifies it and records it in the journal.
    async fn write_symlink(&self, row: &Listed, entry: Entry) -> Result<Outcome, FileError> {
        let Entry::Symlink { target } = &entry else { return Err(FileError::Changed) };
        self.pass.require_undisturbed(&row.path).await?;
        self.pass.set_aside(&row.path, None, Method::Link).await?;
        let Written { tag, checked } = Box::pin(self.put_link(row, target)).await?;
        // Symlinks stored as objects are verified like files. Native symlinks need no check.
        if !self.pass.trusts(checked) && self.pass.target.verify_detail() == Detail::Tags {
            let back = self.pass.target.read(&row.path, Some(&tag), 0, target.len() as u64 + 1).await?;
            if back != target.as_bytes() {
                return Err(self.pass.mismatch(&row.path).into());
            }
        }
        self.done(row, entry, tag).await?;
        Ok(Outcome::Written)
    }

    /// Writes a link. One that s3fs has stored keeps its metadata in another bucket, so that s3fs still reads it there.
    async fn put_link(&self, row: &Listed, target: &str) -> Result<Written, FileError> {
        let attributes = match self.attributes(row).await {
            Err(FileError::Other(error)) if error.is_transient() => return Err(error.into()),
            found => found.unwrap_or_default(),
        };
        if !attributes.marks_link() {
            return Ok(self.pass.target.make_symlink(&row.path, target).await?);
        }
        let mtime_ns = if let Entry::File(listed) = row.entry { listed.mtime_ns } else { 0 };
        let data = Bytes::copy_from_slice(target.as_bytes());
        let file = File { size: data.len() as u64, mtime_ns, mode: FILE_MODE, digest: Some(Digest::of(&data)) };
        let attributes = Attributes { has_mode: HasMode(Some(false)), ..attributes };
        let written = self.pass.target.put(&row.path, &file, &attributes, data).await?;
        self.report_dropped(row, &attributes).await?;
        Ok(written)
    }

    /// Whether the target keeps object tags. Some stores accept tags and discard them, so the tags of one object are
    /// read back.
    async fn shows_tags(&self, path: &RelativePath) -> Result<bool, TransferError> {
        let ask = || async {
            let Some(bucket) = self.pass.target.as_bucket() else { return Ok(true) };
            bucket.has_tags(path).await.or_else(|error| if error.is_transient() { Err(error) } else { Ok(false) })
        };
        self.shows_tags.get_or_try_init(ask).await.copied()
    }

    /// Reports the attributes of a written object that the target has not kept, including tags that it accepts but does
    /// not show.
    pub(crate) async fn report_dropped(&self, row: &Listed, attributes: &Attributes) -> Result<(), TransferError> {
        const TAGS_NOT_SHOWN: &str =
            "its tags were sent, but the store keeps none, or the credentials may not read them";
        const RCLONE_LINK: &str =
            "rclone stored a link under this name, and it stays a file that holds the link's target";
        let attributes = &self.pass.target.with_headers(attributes.clone());
        let is_download = !self.pass.target.keeps_attributes()
            && self.pass.sources.get(row.mount).is_some_and(|mount| mount.backend.keeps_attributes());
        if is_download && row.path.as_str().strip_suffix(".rclonelink").is_some() {
            return self.pass.report(&row.path, FileReason::MetadataDropped, RCLONE_LINK);
        }
        let mut loss_message =
            self.pass.target.keeps_attributes().then(|| self.pass.target.dropped_attributes(attributes)).flatten();
        let only_tags = || Attributes { tags: attributes.tags.clone(), ..Attributes::default() };
        // If the target claims to keep tags, check that it really shows them.
        if !attributes.tags.is_empty()
            && self.pass.target.dropped_attributes(&only_tags()).is_none()
            && !Box::pin(self.shows_tags(&row.path)).await?
        {
            loss_message =
                Some(loss_message.map_or_else(
                    || TAGS_NOT_SHOWN.to_owned(),
                    |other_losses| format!("{other_losses}; {TAGS_NOT_SHOWN}"),
                ));
        }
        loss_message.map_or(Ok(()), |what| self.pass.report(&row.path, FileReason::MetadataDropped, &what))
    }
}
