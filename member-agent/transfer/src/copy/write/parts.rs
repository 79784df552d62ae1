//! Copies a file in parts, each of which is journaled, so that the upload can be resumed.

use std::sync::Arc;

use blake3::hazmat::{ChainingValue, HasherExt as _};
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::{Entry, File};
use fluvial_stores::backend::local::{LocalBackend, blocking};
use fluvial_stores::backend::uploads::{MAX_COPY_WITHOUT_PARTS, UNRECORDED_COPY, UNRECORDED_UPLOAD};
use fluvial_stores::backend::{Attributes, Tag, Written};
use fluvial_stores::error::TransferError;

use super::delta::Delta;
use super::leased::Offered;
use super::streamed::Part;
use super::writer::Writer;
use crate::copy::state::buffered::deliver;
use crate::copy::state::pass::{FileError, hash, part_length};
use crate::flow::{Load, Step};
use crate::hashing::digest::{merge, part_value};
use crate::kept::Method;
use crate::ranges::hash_part;
use crate::records::journal::{DonePart, Upload};
use crate::records::listing::Listed;

impl Writer {
    /// Copies a large file in parts, taking unchanged ranges from its old version if there is a `delta`. If the store
    /// loses the upload or one of its parts, starts the file once more.
    pub(crate) async fn large(
        self: &Arc<Self>,
        row: &Listed,
        file: &File,
        attributes: &Attributes,
        delta: Option<&Arc<Delta>>,
    ) -> Result<(), FileError> {
        match self.in_parts(row, file, attributes, delta).await {
            // The store dropped the upload, or a late part from an earlier run overwrote ours.
            Err(FileError::Other(error)) if error.lost_part() => {
                self.give_up_any(&row.path).await?;
                self.in_parts(row, file, attributes, delta).await
            }
            done => done,
        }
    }

    /// Writes the parts that the file's upload lacks, completes the upload, and verifies and records the file.
    async fn in_parts(
        self: &Arc<Self>,
        row: &Listed,
        file: &File,
        attributes: &Attributes,
        delta: Option<&Arc<Delta>>,
    ) -> Result<(), FileError> {
        // Begin or resume the upload, and copy the missing parts: concurrently, unless the target needs them in order.
        let part_size = self.upload_part_size(row, file.size)?;
        let part_count = usize::try_from(file.size.div_ceil(part_size)).unwrap_or(usize::MAX);
        let (upload, written_parts, completed_tag) =
            self.open_upload(row, file, attributes, (part_count, part_size)).await?;
        let mut parts = self.reuse_parts(written_parts, part_count, file.size, part_size);
        let missing_numbers: Vec<usize> = (0..part_count).filter(|number| parts[*number].is_none()).collect();
        let group_size = if self.pass.target.part_limits().in_order { 1 } else { usize::MAX };
        for group in missing_numbers.chunks(group_size) {
            let copy_group = self.pass.for_parts(group.to_vec(), self.pass.flow.turn().await, |number| {
                let writer = self.clone();
                let row = row.clone();
                let upload = upload.clone();
                let delta = delta.cloned();
                let offset = number as u64 * part_size;
                let length = part_length(file.size, part_size, number);
                async move {
                    let part_result = writer.copy_part(&row, delta.as_deref(), &upload, number, offset, length).await;
                    if let Err(FileError::Other(error)) = &part_result {
                        writer.pass.buffered.before_failing(Some(error)).await;
                    }
                    part_result
                }
            });
            for part in copy_group.await? {
                let number = part.number as usize;
                parts[number] = Some(part);
            }
        }

        // Check the file's digest before the completion replaces the target's file.
        let parts: Vec<DonePart> = parts.into_iter().flatten().collect();
        let part_hashes: Arc<Vec<ChainingValue>> = Arc::new(parts.iter().map(|part| part.value).collect());
        // The hashes of the parts combine into the digest, so the parts of earlier attempts need not be read again.
        let digest = merge(file.size, part_size, &part_hashes);
        if row.entry.digest().is_some_and(|expected| expected != digest) {
            return Err(FileError::Changed);
        }
        let (store, hashes) = (self.pass.blocks.range_hashes(), part_hashes.clone());
        blocking(move || {
            store.put(digest.as_bytes(), &hashes);
            Ok(())
        })
        .await?;

        // Complete the upload, unless an earlier run has done so.
        let Written { tag: target_tag, checked } = match completed_tag {
            Some(tag) => Written { tag, checked: false },
            None => {
                self.pass.require_undisturbed(&row.path).await?;
                self.pass.set_aside(&row.path, Some(digest), Method::Link).await?;
                let receipts: Vec<_> = parts.iter().map(|part| part.receipt.clone()).collect();
                let target_file =
                    self.pass.to_write(row, file, attributes, self.pass.at_target.get(&row.path)?.as_ref()).await?;
                let completion = self.pass.target.complete(&row.path, &upload, &target_file, &receipts).await;
                // The caller starts the file again after this error, so its bytes must not stay counted as done.
                if completion.as_ref().is_err_and(TransferError::lost_part) {
                    self.give_up(&row.path, &upload).await?;
                    self.pass.meter.subtract_done(file.size);
                }
                completion?
            }
        };

        // Read back the parts that the target's own checksum does not vouch for.
        let mut numbers_to_read_back: Vec<usize> = (0..part_count).collect();
        if self.pass.trusts(checked) {
            // Parts that an earlier run wrote into a directory are read back, because anybody may have changed the
            // unfinished file since.
            numbers_to_read_back
                .retain(|number| !self.target_is_store() && missing_numbers.binary_search(number).is_err());
        } else {
            self.pass.bypass_page_cache(&row.path).await?;
        }
        let are_parts_equal = self
            .pass
            .for_parts(numbers_to_read_back, None, |number| {
                let writer = self.clone();
                let path = row.path.clone();
                let tag = target_tag.clone();
                let part_hash = part_hashes[number];
                let offset = number as u64 * part_size;
                let length = part_length(file.size, part_size, number);
                async move { writer.verify_part(&path, &tag, offset, length, part_hash).await }
            })
            .await?;
        if are_parts_equal.contains(&false) {
            // No part of this upload can be trusted, so the next run starts the file again.
            self.give_up(&row.path, &upload).await?;
            return Err(self.pass.mismatch(&row.path).into());
        }
        self.report_dropped(row, attributes).await?;
        Ok(self.done(row, Entry::File(File { digest: Some(digest), ..*file }), target_tag).await?)
    }

    /// Returns a slot for each of a file's `count` parts, filled for the `known` parts that an earlier attempt has
    /// written. Those parts count as progress.
    fn reuse_parts(&self, known: Vec<DonePart>, count: usize, size: u64, part_size: u64) -> Vec<Option<DonePart>> {
        let mut parts: Vec<Option<DonePart>> = vec![None; count];
        for part in known {
            let number = part.number as usize;
            let length = part_length(size, part_size, number);
            if let Some(slot) = parts.get_mut(number) {
                self.pass.meter.part_reused(length);
                *slot = Some(part);
            }
        }
        parts
    }

    /// Returns the part size for a file of `size` bytes. If the job adapts, a resumed upload keeps its size, and a new
    /// one gets the size that flow control suggests. The file's digest and its journal need one size for all parts.
    ///
    /// The result is small enough to give at least two parts, but never below the job's or the target's minimum.
    fn upload_part_size(&self, row: &Listed, size: u64) -> Result<u64, TransferError> {
        let smallest = self.pass.part_size(size);
        let begun = self
            .pass
            .journal
            .upload(&self.pass.job.id, &row.path)?
            .filter(|upload| upload.source_tag == row.tag && self.pass.job.adapts);
        let wanted = begun.map_or_else(|| self.pass.flow.part_size(), |upload| upload.part_size);
        Ok(wanted.min(size.next_power_of_two() / 2).max(smallest))
    }

    /// Aborts an upload at the target, and removes it from the journal.
    pub(crate) async fn give_up(&self, path: &RelativePath, upload: &str) -> Result<(), TransferError> {
        self.pass.target.abort(path, upload).await?;
        self.pass.journal.forget_upload(&self.pass.job.id, path)
    }

    /// Aborts the unfinished upload that the journal has for a path, if there is one.
    pub(crate) async fn give_up_any(&self, path: &RelativePath) -> Result<(), TransferError> {
        match self.pass.journal.upload(&self.pass.job.id, path)? {
            Some(recorded) => self.give_up(path, &recorded.upload).await,
            None => Ok(()),
        }
    }

    /// Aborts the upload of a file that has failed. A store that refused the file may refuse the abort too. The journal
    /// then keeps the upload for the next pass.
    pub(crate) async fn give_up_failed(&self, path: &RelativePath) -> Result<(), TransferError> {
        match self.give_up_any(path).await {
            Err(error) if error.backend_refusing_file().is_some() => {
                tracing::warn!(%path, error = &error as &dyn std::error::Error, "an unfinished upload remains");
                Ok(())
            }
            done => done,
        }
    }

    /// Whether the target is an object store rather than a file system.
    fn target_is_store(&self) -> bool {
        !self.pass.target.capabilities().has_directories()
    }

    /// Records a `placeholder` upload id in the journal before the store begins an upload. If the process dies before
    /// the real id is recorded, a later run finds the placeholder and aborts that upload.
    pub(crate) fn announce(&self, path: &RelativePath, placeholder: &str) -> Result<(), TransferError> {
        let path = path.clone();
        let upload = placeholder.to_owned();
        self.pass
            .journal
            .begin(&self.pass.job.id, &Upload { path, upload, part_size: 0, source_tag: Tag(String::new()) })
    }

    /// Runs the server-side `copy` of a file. A large copy may begin a multipart upload, so a placeholder is journaled
    /// meanwhile.
    ///
    /// Returns `None` without running `copy` if the file has an unfinished upload, which is resumed instead.
    pub(crate) async fn inside_store(
        &self,
        path: &RelativePath,
        file: &File,
        copy: impl Future<Output = Result<Option<Written>, TransferError>>,
    ) -> Result<Option<Written>, TransferError> {
        if file.size > self.pass.part_size(file.size) && self.pass.journal.upload(&self.pass.job.id, path)?.is_some() {
            return Ok(None);
        }
        if file.size <= MAX_COPY_WITHOUT_PARTS || !self.target_is_store() {
            return copy.await;
        }
        self.announce(path, UNRECORDED_COPY)?;
        let written = copy.await?;
        self.pass.journal.forget_upload(&self.pass.job.id, path)?;
        Ok(written)
    }

    /// Resumes the file's upload, or begins a new one. Returns the upload's id, its finished parts, and a tag if the
    /// upload is already complete.
    ///
    /// That last case arises when a run completed the file in a directory but did not journal it. The caller then
    /// verifies it by reading it back.
    async fn open_upload(
        &self,
        row: &Listed,
        file: &File,
        attributes: &Attributes,
        (part_count, part_size): (usize, u64),
    ) -> Result<(String, Vec<DonePart>, Option<Tag>), TransferError> {
        let recorded_upload = self.pass.journal.upload(&self.pass.job.id, &row.path)?;
        if let Some(recorded_upload) = recorded_upload {
            let parts = self.pass.journal.parts(&self.pass.job.id, &row.path)?;
            if recorded_upload.source_tag == row.tag && recorded_upload.part_size == part_size {
                // Completing the upload again is safe, because the backend recognizes an already completed upload by
                // its checksum.
                let lacks_only_completion = parts.len() == part_count && self.target_is_store();
                if lacks_only_completion || self.pass.target.can_continue(&row.path, &recorded_upload.upload).await? {
                    return Ok((recorded_upload.upload, parts, None));
                }
                // A file of the right size shows that the upload was completed, except in a mirror, where it may be the
                // file that the upload was to replace.
                if let Some(target_row) = self.pass.at_target.get(&row.path)?
                    && !self.pass.job.mode.is_in_place()
                    && target_row.size() == file.size
                    && parts.len() == part_count
                {
                    return Ok((recorded_upload.upload, parts, Some(target_row.tag)));
                }
            }
            self.pass.target.abort(&row.path, &recorded_upload.upload).await?;
        }

        // Nothing can be resumed, so begin a new upload.
        if self.target_is_store() {
            self.announce(&row.path, UNRECORDED_UPLOAD)?;
        }
        let target_attributes =
            self.pass.target.with_headers(self.pass.source(row).0.attributes_to_write(&row.path, attributes));
        let upload =
            self.pass.flow.observe(Step::Target, self.pass.target.begin(&row.path, file, &target_attributes)).await?;
        let path = row.path.clone();
        let source_tag = row.tag.clone();
        self.pass.journal.begin(&self.pass.job.id, &Upload { path, upload: upload.clone(), part_size, source_tag })?;
        Ok((upload, Vec::new(), None))
    }

    /// Copies one part of an upload, on another node or on this machine, and records it in the journal.
    async fn copy_part(
        &self,
        row: &Listed,
        delta: Option<&Delta>,
        upload: &str,
        number: usize,
        offset: u64,
        length: u64,
    ) -> Result<DonePart, FileError> {
        let _lease = match self.offer_part(row, upload, number, offset, length).await? {
            Offered::Done(part) => return Ok(part),
            Offered::Here(lease) => lease,
        };
        let number = u32::try_from(number).map_err(|_| TransferError::BadJob {
            what: format!("{:?} has too many parts; use a larger part size", row.path.as_str()),
        })?;
        let part = Part { row, upload, number, offset, length };
        if delta.is_none() && self.can_stream(part) {
            return Box::pin(self.stream_part(part)).await;
        }
        // Read the part: only its changed chunks, or from the spool of an earlier run, or from the source.
        let (data, slot) = if let Some(delta) = delta {
            self.read_changed(row, delta, offset, length).await?
        } else {
            let slot = self.pass.flow.admit(Load::Part, length).await?;
            match self.spool.read(row, offset, length).await {
                Some(data) => (data, slot),
                None => (
                    slot.read_part(|offset_in_part, length| self.pass.read(row, offset + offset_in_part, length))
                        .await?,
                    slot,
                ),
            }
        };

        // Hash and write it. If the target stalls, the data is spooled to disk meanwhile.
        let _pause_token = self.pass.buffered.hold();
        let store = self.pass.blocks.range_hashes();
        let part_hash =
            self.pass.flow.time(Step::Hash, hash(data.clone(), move |data| hash_part(&store, offset, data))).await?;
        self.pass.meter.copied(length);
        let put =
            deliver(&self.pass.meter, || self.pass.target.put_part(&row.path, upload, number, offset, data.clone()));
        let receipt = slot.run(Step::Target, self.spool.during((row, offset, &data), put)).await;
        let receipt = receipt.inspect_err(|_| self.pass.meter.subtract_done(length))?;
        drop((data, slot));
        self.record_part(part, part_hash, receipt).await
    }

    /// Reads a part back from the target, and returns whether it has `expected_hash`. A local file is hashed as it is
    /// read, so no memory is reserved for it.
    async fn verify_part(
        &self,
        path: &RelativePath,
        tag: &Tag,
        offset: u64,
        length: u64,
        expected_hash: ChainingValue,
    ) -> Result<bool, TransferError> {
        if let Some(directory) = self.pass.target.as_any().and_then(|target| target.downcast_ref::<LocalBackend>()) {
            let mut hasher = Box::new(blake3::Hasher::new());
            hasher.set_input_offset(offset);
            let read_back =
                self.pass.flow.time(Step::Target, directory.hash(path, tag, offset, length, hasher)).await?;
            return Ok(read_back.count() == length && read_back.finalize_non_root() == expected_hash);
        }
        let _memory = self.pass.flow.memory(length).await?;
        let read_back =
            self.pass.flow.time(Step::Target, self.pass.target.read(path, Some(tag), offset, length)).await?;
        Ok(read_back.len() as u64 == length
            && hash(read_back, move |data| part_value(offset, data)).await? == expected_hash)
    }
}
