//! Implements [`CopyJob::server_side`](super::CopyJob::server_side): the store itself copies those files of a mirror
//! whose copies it can verify. The agent never reads these files, so they get no digest.
//!
//! Invariant: a file without a digest never has the path, size and time of a file with another checksum that the mirror
//! has or has set aside. Nothing would tell the two apart, so such a file is transferred through the agent.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use fluvial_base::causes::chain;
use fluvial_base::manifest::{Digest, Entry, File, RelativePath};

use super::reuse::Candidates;
use super::shared::{FileError, Shared};
use crate::TransferError;
use crate::backend::objects::Objects;
use crate::backend::uploads::UNRECORDED_COPY;
use crate::backend::{Detail, Reader, Tag, is_md5_tag};
use crate::flow::{Load, Step};
use crate::hashing::digest::has_contents;
use crate::kept::{KeptVersion, Method};
use crate::records::journal::DoneFile;
use crate::records::listing::{Listed, tag_in};

/// Whether a server-side copy brought new contents into the mirror.
pub(super) enum Copied {
    New,
    /// The mirror already had these contents, at this path or at an old one.
    Known,
}

impl Shared {
    /// Returns the target if its store is expected to copy and verify this file server-side. It makes no request, so
    /// plans can call it.
    pub(super) fn proving_store(&self, row: &Listed) -> Option<&Objects> {
        if !self.job.server_side || self.job.mode.rules().is_none() || self.job.rereads() {
            return None;
        }
        let (source, target) = (&*self.sources.get(row.mount)?.backend, Objects::behind(&*self.target)?);
        let source = KeptVersion::behind(source).map_or(source, KeptVersion::copy);
        (matches!(row.entry, Entry::File(_)) && target.proves_copies_from(Objects::behind(source)?)).then_some(target)
    }

    /// The backend, path and tag of the object that has a row's contents.
    async fn place_of(&self, row: &Listed) -> Result<(Arc<dyn Reader>, RelativePath, Tag), TransferError> {
        let (backend, path) = self.source(row);
        match KeptVersion::behind(&**backend) {
            Some(version) => version.locate(&path).await.map(|(backend, found)| (backend, found.path, found.tag)),
            None => Ok((backend.clone(), path, row.tag.clone())),
        }
    }

    /// Copies a file server-side. Returns `None` if the file must be transferred through the agent instead.
    pub(super) async fn copy_in_store(
        &self,
        row: &Listed,
        candidates: &Candidates,
    ) -> Result<Option<Copied>, FileError> {
        let Some(target) = self.proving_store(row) else { return Ok(None) };
        // A transfer that has begun is resumed.
        if self.journal.upload(&self.job.id, &row.path)?.is_some() {
            return Ok(None);
        }
        let find = async {
            let (backend, path, tag) = self.place_of(row).await?;
            let Some(bucket) = Objects::behind(&*backend) else { return Ok(None) };
            Ok(bucket.provable(&path, &tag).await?.map(|source| (backend.clone(), tag, source)))
        };
        let found = self.flow.request(Step::Source, find).await.map_err(|error| self.source_error(error))?;
        let Some((backend, tag, source)) = found else { return Ok(None) };
        let (Some(from), Some(file)) = (Objects::behind(&*backend), self.file_to_copy(row, source.file(), candidates))
        else {
            return Ok(None);
        };
        if let Some(keeper) = self.keeper.as_ref().filter(|_| file.digest.is_none())
            && keeper.has_other_object(&row.path, file, &tag).await?
        {
            return Ok(None);
        }

        self.set_aside(&row.path, file.digest, Method::Link).await?;
        let may_use_parts = file.size > self.target.part_limits().smallest;
        if may_use_parts {
            self.announce(&row.path, UNRECORDED_COPY)?;
        }
        let copied = self.flow.request(Step::Target, target.copy_proven((from, &source), &row.path, &file)).await?;
        let Some(target_tag) = copied else {
            // The failed copy may have replaced the target's file, so the file must be written whatever the target held
            // before.
            let _ = candidates.there_digest.set(None);
            return Ok(self.journal.forget_upload(&self.job.id, &row.path).map(|()| None)?);
        };
        self.meter.copied(file.size);
        self.meter.server_side.fetch_add(file.size, Ordering::Relaxed);
        self.done(row, Entry::File(file), target_tag).await?;
        self.report_dropped(row, &source.attributes).await?;
        Ok(Some(self.count_copied(row, (&file, &tag), candidates)?))
    }

    /// The metadata to record for a row whose source object is `found`. `None` if the file must be read, because only a
    /// digest could tell its versions apart.
    fn file_to_copy(&self, row: &Listed, found: File, candidates: &Candidates) -> Option<File> {
        if self.detail(row) == Detail::Full && row.entry.without_digest() != Entry::File(found) {
            return None;
        }
        let mut records = candidates.recorded.iter().chain(&candidates.old_name);
        let digest =
            row.entry.digest().or_else(|| records.find(|done| self.has_same_contents(row, None, done))?.entry.digest());
        let looks_the_same = |done: &DoneFile| matches!(done.entry, Entry::File(old) if (old.size, old.mtime_ns) == (found.size, found.mtime_ns));
        let is_rewritten = candidates.recorded.as_ref().is_some_and(|done| {
            // A record without a tag came from a manifest, so the target's own checksum is compared instead.
            let is_equal = self.has_same_contents(row, digest, done)
                || candidates.there.as_ref().is_some_and(|there| self.has_same_checksum(row, there));
            looks_the_same(done) && !is_equal
        });
        (digest.is_some() || !is_rewritten).then_some(File { digest, ..found })
    }

    /// Whether a journal record, of this path or of another, describes the same contents as a row.
    fn has_same_contents(&self, row: &Listed, digest: Option<Digest>, done: &DoneFile) -> bool {
        let names_contents = done.path == row.path || self.source(row).0.tag_identifies_contents(&row.tag);
        (digest.is_some() && digest == done.entry.digest())
            || (names_contents && !row.tag.0.is_empty() && tag_in(&done.source_tag) == row.tag.0)
    }

    /// Counts a finished server-side copy. `tag` is the tag of the source object.
    fn count_copied(
        &self,
        row: &Listed,
        (file, tag): (&File, &Tag),
        candidates: &Candidates,
    ) -> Result<Copied, TransferError> {
        let has_etag = |other: &Tag| is_md5_tag(tag) && other == tag;
        let is_old_name =
            |done: &&DoneFile| self.has_same_contents(row, file.digest, done) || has_etag(&done.target_tag);
        if let Some(old) = candidates.old_name.as_ref().filter(is_old_name) {
            self.steps.mark_renamed(&old.path)?;
            // A table needs the old name until its commits have changed.
            if self.tables.around(&old.path).next().is_none() {
                self.steps.confirm_rename(&old.path)?;
            }
            self.tally().renamed += 1;
            return Ok(Copied::Known);
        }
        let is_intact = |done: &DoneFile| candidates.there.as_ref().is_some_and(|there| there.tag == done.target_tag);
        if candidates.there.as_ref().is_some_and(|there| has_etag(&there.tag))
            && !candidates.recorded.as_ref().is_some_and(is_intact)
        {
            self.tally().compared += 1;
            return Ok(Copied::Known);
        }
        self.tally().server_side += file.size;
        Ok(Copied::New)
    }

    /// For a check: whether the target has the given file, for which the version's manifest has no digest.
    pub(super) async fn has_undigested(
        &self,
        row: &Listed,
        file: &File,
        candidates: &Candidates,
    ) -> Result<bool, FileError> {
        let Some(there) = candidates.there.as_ref().filter(|there| there.size() == file.size) else { return Ok(false) };
        if let Some(done) = candidates.in_previous.as_ref().filter(|done| done.entry == row.entry)
            && let Some(bucket) = Objects::behind(&*self.target)
            && bucket.has_other_md5(&row.path, &there.tag, &done.target_tag).await?
        {
            return Ok(false);
        }
        let _slot = self.flow.admit(Load::File, file.size.min(self.job.part_size)).await?;
        match self.read_there(&row.path, || has_contents(&*self.target, &row.path, &there.tag, file)).await {
            Err(TransferError::Changed { .. } | TransferError::NotFound { .. }) => Ok(false),
            Err(error) => match error.unreadable_file() {
                Some(reason) if self.job.is_read_only() => Err(FileError::Skipped(reason, chain(&error))),
                Some(_) => Ok(false),
                None => Err(error.into()),
            },
            Ok(is_intact) => Ok(is_intact),
        }
    }
}
