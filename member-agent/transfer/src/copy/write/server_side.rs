//! Implements the option `server_side` of [`CopyJob::options`](crate::copy::CopyJob::options): the store itself copies
//! those files of a mirror whose copies it can verify.
//!
//! If source and target are in one store, a transfer through the agent downloads and uploads every byte only to compute
//! its digest. A server-side copy avoids that, but the file gets no digest unless the manifest or the journal has one
//! already. Manifests and kept versions then know the file only by its path, size and time.
//!
//! [`Writer::copy_in_store`] takes these steps for each file:
//!
//! 1. It asks the store for the listed version of the source's object, and for a checksum that can prove a copy.
//!    `member-agent/stores/src/backend/objects/proven.rs` explains the proof.
//! 2. It decides whether the file can be recorded without being read ([`can_record`]), and whether the kept versions
//!    have another object with the same path, size and time.
//! 3. It sets aside the file that the copy will replace, if a kept version needs that.
//! 4. If the copy may use a multipart upload, it records a placeholder in the journal, so that a run after a crash
//!    aborts the upload.
//! 5. It has the store copy the object, and records the file as done once the checksums match.
//!
//! Invariant: a file without a digest never has the path, size and time of a file with another checksum that the mirror
//! has or has set aside. Nothing would tell the two apart, so such a file is transferred through the agent.
//!
//! The copy is only a shortcut. If step 1 or 2 rules it out, or the store refuses it or does not prove it, the file is
//! transferred through the agent. An unproven copy may have replaced the target's file by then, so that file is not
//! reused. A job that reads everything again makes no such copies, and a file with an unfinished upload resumes it.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use fluvial_base::copies::transfer::Changes;
use fluvial_base::manifest::hash::Digest;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::{Entry, File};
use fluvial_base::reporting::causes::chain;
use fluvial_stores::backend::objects::Objects;
use fluvial_stores::backend::uploads::UNRECORDED_COPY;
use fluvial_stores::backend::{Detail, Reader, Tag, is_md5_tag};
use fluvial_stores::error::TransferError;

use super::reuse::Candidates;
use super::writer::Writer;
use crate::copy::state::pass::FileError;
use crate::flow::{Load, Step};
use crate::hashing::digest::has_contents;
use crate::kept::{KeptVersion, Method};
use crate::records::journal::DoneFile;
use crate::records::listing::{Listed, tag_in};

/// Whether a server-side copy brought new contents into the mirror.
pub(crate) enum Copied {
    New,
    /// The mirror already had these contents, at this path or at an old one.
    Known,
}

/// Whether the source's object `found` may be copied server-side, so that it is recorded without being read.
///
/// It must match `listed`, its entry in the manifest if a given version is copied. Without a `digest`, it must also
/// differ in size or time from `replaced`, the mirror's file with other contents at that path. Nothing else would tell
/// the two apart.
fn can_record(found: File, digest: Option<Digest>, listed: Option<&Entry>, replaced: Option<&Entry>) -> bool {
    let is_as_listed = listed.is_none_or(|entry| entry.without_digest() == Entry::File(found));
    let looks_unchanged =
        matches!(replaced, Some(Entry::File(old)) if old.size == found.size && old.mtime_ns == found.mtime_ns);
    is_as_listed && (digest.is_some() || !looks_unchanged)
}

impl Writer {
    /// Returns the backend, path and tag of the object that has a row's contents. For a kept version, that may be a
    /// saved file under another path.
    async fn locate_source(&self, row: &Listed) -> Result<(Arc<dyn Reader>, RelativePath, Tag), TransferError> {
        let (backend, path) = self.pass.source(row);
        match KeptVersion::behind(&**backend) {
            Some(version) => version.locate(&path).await.map(|(backend, found)| (backend, found.path, found.tag)),
            None => Ok((backend.clone(), path, row.tag.clone())),
        }
    }

    /// Copies a file server-side. Returns `None` if the file must be transferred through the agent instead.
    pub(crate) async fn copy_in_store(
        &self,
        row: &Listed,
        candidates: &Candidates,
    ) -> Result<Option<Copied>, FileError> {
        let Some(target) = self.pass.proving_store(row) else { return Ok(None) };
        // A transfer that has begun is resumed instead of being replaced by a server-side copy.
        if self.pass.journal.upload(&self.pass.job.id, &row.path)?.is_some() {
            return Ok(None);
        }
        // Ask the store for the listed version of the object, and for a checksum that can prove its copy.
        let find_source = async {
            let (backend, path, tag) = self.locate_source(row).await?;
            let Some(bucket) = Objects::behind(&*backend) else { return Ok(None) };
            Ok(bucket.provable(&path, &tag).await?.map(|source_object| (backend.clone(), tag, source_object)))
        };
        let provable_source =
            self.pass.flow.request(Step::Source, find_source).await.map_err(|error| self.pass.source_error(error))?;
        let Some((backend, tag, source_object)) = provable_source else { return Ok(None) };
        let Some(source_bucket) = Objects::behind(&*backend) else { return Ok(None) };
        let Some(file) = self.file_to_copy(row, source_object.file(), candidates) else { return Ok(None) };
        // Without a digest, the file must not have the path, size and time of another object that a kept version needs.
        if let Some(keeper) = self.pass.keeper.as_ref().filter(|_| file.digest.is_none())
            && keeper.has_other_object(&row.path, file, &tag).await?
        {
            return Ok(None);
        }

        // Save the old file for the kept versions, and have the store copy the object.
        self.pass.set_aside(&row.path, file.digest, Method::Link).await?;
        let may_use_parts = file.size > self.pass.target.part_limits().smallest;
        if may_use_parts {
            self.announce(&row.path, UNRECORDED_COPY)?;
        }
        let proven_tag = self
            .pass
            .flow
            .request(Step::Target, target.copy_proven((source_bucket, &source_object), &row.path, &file))
            .await?;
        let Some(target_tag) = proven_tag else {
            // The failed copy may have replaced the target's file, so the file must be written whatever the target held
            // before.
            let _ = candidates.target_digest.set(None);
            return Ok(self.pass.journal.forget_upload(&self.pass.job.id, &row.path).map(|()| None)?);
        };
        self.pass.meter.copied(file.size);
        self.pass.meter.server_side.fetch_add(file.size, Ordering::Relaxed);
        self.report_dropped(row, &source_object.attributes).await?;
        let work = Changes { server_side: file.size, ..self.work_of_writing(row)? };
        self.done_by(work, row, Entry::File(file), target_tag).await?;
        Ok(Some(self.count_copied(row, (&file, &tag), candidates)?))
    }

    /// The metadata to record for a row whose source object is `source_file`. `None` if the file must be read, because
    /// only a digest could tell its versions apart.
    fn file_to_copy(&self, row: &Listed, source_file: File, candidates: &Candidates) -> Option<File> {
        let listed_entry = (self.pass.detail(row) == Detail::Full).then_some(&row.entry);
        let mut records = candidates.recorded.iter().chain(&candidates.old_name);
        let digest =
            row.entry.digest().or_else(|| records.find(|done| self.has_same_contents(row, None, done))?.entry.digest());
        let replaced_record = candidates.recorded.as_ref().filter(|done| {
            // A record without a tag came from a manifest, so the target's own checksum is compared instead.
            let is_equal = self.has_same_contents(row, digest, done)
                || candidates
                    .target_row
                    .as_ref()
                    .is_some_and(|target_row| self.pass.has_same_checksum(row, target_row));
            !is_equal
        });
        can_record(source_file, digest, listed_entry, replaced_record.map(|done| &done.entry))
            .then_some(File { digest, ..source_file })
    }

    /// Whether the journal's record `done` has the same contents as `row`, judging by their digests or by the source's
    /// tag. A tag from another path counts only if it is a checksum.
    fn has_same_contents(&self, row: &Listed, digest: Option<Digest>, done: &DoneFile) -> bool {
        let names_contents = done.path == row.path || self.pass.source(row).0.tag_identifies_contents(&row.tag);
        (digest.is_some() && digest == done.entry.digest())
            || (names_contents && !row.tag.0.is_empty() && tag_in(&done.source_tag) == row.tag.0)
    }

    /// Counts a finished server-side copy as a rename, as a comparison, or as new contents. `tag` is the tag of the
    /// source object.
    fn count_copied(
        &self,
        row: &Listed,
        (file, tag): (&File, &Tag),
        candidates: &Candidates,
    ) -> Result<Copied, TransferError> {
        let is_same_etag = |other: &Tag| is_md5_tag(tag) && other == tag;
        let is_old_name =
            |done: &&DoneFile| self.has_same_contents(row, file.digest, done) || is_same_etag(&done.target_tag);
        if let Some(old_record) = candidates.old_name.as_ref().filter(is_old_name) {
            self.pass.steps.mark_renamed(&old_record.path)?;
            // A table needs the old name until its commits have changed.
            if self.pass.tables.around(&old_record.path).next().is_none() {
                self.pass.steps.confirm_rename(&old_record.path)?;
            }
            self.pass.tally().renamed += 1;
            return Ok(Copied::Known);
        }
        let is_intact = |done: &DoneFile| {
            candidates.target_row.as_ref().is_some_and(|target_row| target_row.tag == done.target_tag)
        };
        if candidates.target_row.as_ref().is_some_and(|target_row| is_same_etag(&target_row.tag))
            && !candidates.recorded.as_ref().is_some_and(is_intact)
        {
            self.pass.tally().compared += 1;
            return Ok(Copied::Known);
        }
        self.pass.tally().server_side += file.size;
        Ok(Copied::New)
    }

    /// Whether the target's file is intact, for a check whose manifest has no digest for it. Its size, time and the
    /// store's own checksum are compared instead.
    ///
    /// An unreadable file is skipped in a read-only check, and otherwise counts as damaged.
    pub(crate) async fn has_undigested(
        &self,
        row: &Listed,
        file: &File,
        candidates: &Candidates,
    ) -> Result<bool, FileError> {
        let Some(target_row) = candidates.target_row.as_ref().filter(|target_row| target_row.size() == file.size)
        else {
            return Ok(false);
        };
        if let Some(done) = candidates.in_previous.as_ref().filter(|done| done.entry == row.entry)
            && let Some(bucket) = Objects::behind(&*self.pass.target)
            && bucket.has_other_md5(&row.path, &target_row.tag, &done.target_tag).await?
        {
            return Ok(false);
        }
        let _slot = self.pass.flow.admit(Load::File, file.size.min(self.pass.job.part_size)).await?;
        let compare = || has_contents(&*self.pass.target, &row.path, &target_row.tag, file);
        match self.pass.read_at_target(&row.path, compare).await {
            Err(TransferError::Changed { .. } | TransferError::NotFound { .. }) => Ok(false),
            Err(error) => match error.unreadable_file() {
                Some(reason) if self.pass.job.is_read_only() => Err(FileError::Skipped(reason, chain(&error))),
                Some(_) => Ok(false),
                None => Err(error.into()),
            },
            Ok(is_intact) => Ok(is_intact),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Digest, Entry, File, can_record};

    #[test]
    fn a_file_is_read_if_only_a_digest_could_tell_its_versions_apart() {
        let found = File { size: 3, mtime_ns: 5, mode: 0o644, digest: None };
        let known = Some(Digest::of(b"new"));
        let same = &Entry::File(found);
        let digested = &Entry::File(File { digest: known, ..found });
        let shorter = &Entry::File(File { size: 2, ..found });
        let older = &Entry::File(File { mtime_ns: 4, ..found });
        let private = &Entry::File(File { mode: 0o600, ..found });
        for (what, digest, listed, replaced, expected) in [
            ("a new file", None, None, None, true),
            ("it replaces a file of another size", None, None, Some(shorter), true),
            ("it replaces a file of another time", None, None, Some(older), true),
            ("it replaces a file of the same size and time", None, None, Some(same), false),
            ("the same, with another mode", None, None, Some(private), false),
            ("the same, and its digest is known", known, None, Some(same), true),
            ("it is the file of the manifest", None, Some(same), None, true),
            ("the same, and the manifest has its digest", known, Some(digested), None, true),
            ("the manifest has another time", None, Some(older), None, false),
            ("the same, although its digest is known", known, Some(older), None, false),
        ] {
            assert_eq!(can_record(found, digest, listed, replaced), expected, "{what}");
        }
    }
}
