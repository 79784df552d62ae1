//! Avoids transferring a file whose contents the target already has: at the same path, under an old name, or in another
//! copy in the same store.
//!
//! A plan compares only listings, so it also selects files that were merely touched or renamed, or that another tool
//! has copied already. Only digests can show that, and finding a digest may cost as much as the transfer that it would
//! save. [`Writer::reuse_without_download`] therefore tries the cheap evidence first:
//!
//! 1. It finds the digest of the target's file at the same path, if that has the right size. The journal has it if
//!    nobody has touched the file since it was recorded. Otherwise, or if the job reads everything again, the file is
//!    read. In a new copy it is written again instead.
//! 2. If the source's file is unchanged since it was recorded with that digest, the target's file is kept.
//! 3. If the target has neither such a file nor an old name for it, only the previous copy of the series can help. An
//!    unchanged file is copied from there.
//! 4. Otherwise it needs the digest of the source's file. [`Lookup::choose`] decides how to find it, or that copying
//!    the file is cheaper. A single-part file then gets a second chance, once it has been read into memory.
//! 5. [`Writer::reuse`] keeps a file with an equal digest at the same path, and corrects its metadata. Failing that, it
//!    renames a file with that digest which the pass would remove. A kept version gets its own copy of the file first,
//!    and a table keeps the old name until its commits have changed.
//!
//! Invariants: contents are reused only if a digest proves them equal, or a tag that was recorded together with a
//! digest. Whatever the target renames or copies is verified like a transferred file before the journal records it.
//!
//! Reuse is only a shortcut. If the target refuses a rename or a copy, or the result is not verified, the file is
//! transferred normally. Outages and throttling remain errors, since a transfer would meet them too. The exception is
//! [`Writer::try_server_side_copy`], which copies from the source itself: there, a wrong result is an error.

use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

use fluvial_base::copies::file_report::FileReason;
use fluvial_base::copies::modes::FILE_MODE;
use fluvial_base::copies::transfer::Changes;
use fluvial_base::manifest::hash::Digest;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::{Entry, File};
use fluvial_base::reporting::causes::chain;
use fluvial_stores::backend::{Attributes, Detail, HasMode, Tag, Written, if_present, raw_keys, written_mode};
use fluvial_stores::error::TransferError;
use tokio::sync::OnceCell;

use super::writer::Writer;
use crate::copy::job::Mode;
use crate::copy::state::pass::{FileError, hash};
use crate::flow::Step;
use crate::kept::Method;
use crate::records::journal::DoneFile;
use crate::records::listing::{Listed, tag_in};

/// The files at the target, or in its previous copy, that may already have the contents of a source's file.
pub(crate) struct Candidates {
    /// The file or link that the target has at the same path.
    pub(crate) target_row: Option<Listed>,
    /// The digest of `target_row`, once it is known; `None` if that file has another size or cannot be read.
    pub(crate) target_digest: OnceCell<Option<Digest>>,
    /// The journal's record of the file at the same path.
    pub(crate) recorded: Option<DoneFile>,
    /// The journal's record of the file that the plan assumes was renamed to this path.
    pub(crate) old_name: Option<DoneFile>,
    /// The journal's record of this path in the previous complete copy of the dataset.
    pub(crate) in_previous: Option<DoneFile>,
    /// The attributes of an equal object. If the store does not copy that object, the transferred file gets them.
    inherited: OnceLock<Attributes>,
}

impl Candidates {
    /// Whether no existing file could have the contents, so that they must be transferred.
    pub(crate) const fn is_empty(&self) -> bool {
        self.target_row.is_none() && self.old_name.is_none() && self.in_previous.is_none()
    }

    /// The attributes for a transferred file: those of its source, unless it inherits an equal object's.
    pub(crate) fn attributes_or<'a>(&'a self, of_source: &'a Attributes) -> &'a Attributes {
        self.inherited.get().unwrap_or(of_source)
    }

    /// Returns the journal's record of the target's file, if that file still has the recorded tag.
    fn intact(&self) -> Option<&DoneFile> {
        self.recorded
            .as_ref()
            .filter(|done| self.target_row.as_ref().is_some_and(|target_row| target_row.tag == done.target_tag))
    }
}

/// What is known about a source's file without making a request.
#[derive(Clone, Copy, Default)]
struct Evidence {
    /// The job must hash the file again, whatever records and checksums say.
    must_rehash: bool,
    /// The journal has a record of this version of the file, at this path or at an old one.
    has_record: bool,
    /// Source and target list the same checksum for the file.
    has_same_checksum: bool,
    /// The target still has the file that the job recorded at this path.
    is_target_intact: bool,
    is_object: bool,
    is_local: bool,
    is_single_part: bool,
}

/// How the digest of a source's file is found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Lookup {
    /// The digest is taken from the journal's record.
    Record,
    /// Both ends list the same checksum, so the digest of the target's file is used.
    Target,
    /// The source is asked, in case it can tell without a transfer.
    Ask,
    /// The source is asked, and the file is read if the source cannot tell.
    AskOrRead,
    /// The digest is not looked up, because it is cheaper to learn it by copying the file.
    Skip,
}

impl Lookup {
    /// Chooses the cheapest way to find the digest of a source's file that the evidence allows.
    const fn choose(file: Evidence) -> Self {
        if file.must_rehash {
            Self::AskOrRead
        } else if file.has_record {
            Self::Record
        } else if file.has_same_checksum {
            Self::Target
        } else if file.is_object && (file.is_single_part || file.is_target_intact) {
            // Such an object is not worth a lookup. A single-part one is compared after it has been read anyway, and
            // one that was uploaded again since it was recorded has most likely changed.
            Self::Skip
        } else if file.is_single_part || (!file.is_local && file.is_target_intact) {
            // Do not read the file just to hash it. A single-part file is compared after it has been read anyway, and a
            // remote file that has most likely changed would be downloaded twice.
            Self::Ask
        } else {
            Self::AskOrRead
        }
    }
}

/// Turns the failure of a server-side copy into `None`, so that the file is transferred normally. Outages and
/// throttling remain errors.
fn none_if_refused(written: Result<Option<Written>, TransferError>) -> Result<Option<Written>, TransferError> {
    match written {
        Err(error) if error.is_throttled() || matches!(error, TransferError::Unreachable { .. }) => Err(error),
        written => Ok(written.unwrap_or_default()),
    }
}

/// The counts for one entry that was compared and found equal.
fn compared() -> Changes {
    Changes { compared: 1, ..Changes::default() }
}

impl Writer {
    /// Looks up where the target may already have a row's contents: at the same path, under an old name, or in the
    /// previous copy.
    pub(crate) fn candidates(&self, row: &Listed) -> Result<Candidates, TransferError> {
        let recorded = |path: &RelativePath| self.pass.journal.done_file(&self.pass.job.id, path);
        let target_row = self.replaced_by(row)?;
        let old_name = if self.has_empty_target { None } else { self.pass.steps.old_name(&row.path)? };
        Ok(Candidates {
            recorded: if target_row.is_some() { recorded(&row.path)? } else { None },
            target_row,
            target_digest: OnceCell::new(),
            old_name: old_name.as_ref().map(recorded).transpose()?.flatten(),
            in_previous: self.pass.in_previous(&row.path)?,
            inherited: OnceLock::new(),
        })
    }

    /// Returns a listed entry with its full metadata, asking the source if the listing lacks some. Fails with `Changed`
    /// if the source has another version by now.
    pub(crate) async fn describe(&self, row: &Listed) -> Result<Entry, FileError> {
        if self.pass.detail(row) == Detail::Full {
            return Ok(row.entry.clone());
        }
        let (backend, path) = self.pass.source(row);
        let found = self
            .pass
            .read_source(row, || backend.describe(&path))
            .await
            .map_err(|error| self.pass.source_error(error))?;
        if found.tag == row.tag { Ok(found.entry) } else { Err(FileError::Changed) }
    }

    /// Fetches the attributes of a source's object, such as its content type and tags. They are empty if the source is
    /// a folder or the target keeps none.
    pub(crate) async fn attributes(&self, row: &Listed) -> Result<Attributes, FileError> {
        let (backend, path) = self.pass.source(row);
        if !self.pass.target.keeps_attributes() || backend.source_detail() == Detail::Full {
            return Ok(Attributes::default());
        }
        self.pass.read_source(row, || backend.attributes(&path)).await.map_err(|error| self.pass.source_error(error))
    }

    /// Whether the objects that the pass keeps must have the headers of the target's option. A check leaves them alone.
    fn sets_headers(&self) -> bool {
        self.pass.job.mode != Mode::Check && self.pass.job.headers().is_some()
    }

    /// Whether the source decides the attributes of a row's copy. A folder has none, and a check does not read them.
    fn states_attributes(&self, row: &Listed) -> bool {
        self.pass.job.mode != Mode::Check
            && self.pass.sources.get(row.mount).is_some_and(|mount| mount.backend.keeps_attributes())
    }

    /// Returns the attributes that the object at `old_path` keeps when it is reused for `row`. `None` if the source
    /// decides them, or if the object has none but the content type of its extension.
    async fn own_attributes(&self, row: &Listed, old_path: &RelativePath) -> Result<Option<Attributes>, TransferError> {
        if !self.pass.target.keeps_attributes() || self.states_attributes(row) {
            return Ok(None);
        }
        let mut own = match self.pass.target.attributes(old_path).await {
            Ok(own) => Attributes { has_mode: HasMode::default(), ..own },
            Err(error) if error.is_transient() => return Err(error),
            // An object that is gone or unreadable cannot be reused either.
            Err(_) => return Ok(None),
        };
        if let Entry::File(file) = &row.entry {
            own.forget_other_mode(file.mode);
        }
        // A type that the old name explains follows the new name.
        if own.content_type == Attributes::type_of(old_path) {
            own.content_type = Attributes::type_of(&row.path);
        }
        let plain = Attributes { content_type: Attributes::type_of(&row.path), ..Attributes::default() };
        Ok((own != plain).then_some(own))
    }

    /// Reads a single-part file back from the target, and returns whether it has the digest of `file`. The caller must
    /// have reserved the memory.
    pub(crate) async fn reads_back(&self, path: &RelativePath, tag: &Tag, file: &File) -> Result<bool, TransferError> {
        self.pass.bypass_page_cache(path).await?;
        // Ask for one byte more than the size, which shows whether the file has trailing data.
        let back = self.pass.target.read(path, Some(tag), 0, file.size + 1).await?;
        Ok(Some(hash(back, Digest::of).await?) == file.digest)
    }

    /// Whether a file that the target has copied or renamed has the right contents. It is read back unless the target's
    /// own check is trusted.
    async fn is_verified(
        self: &Arc<Self>,
        row: &Listed,
        file: &File,
        written: &Written,
    ) -> Result<bool, TransferError> {
        Ok(self.pass.trusts(written.checked)
            || self.pass.digest_at(&self.pass.target, &row.path, &written.tag, file.size).await? == file.digest)
    }

    /// Tries to finish a file with contents that the target already has, using only digests that are cheaper to find
    /// than a transfer. Returns `false` if the file still has to be transferred.
    pub(crate) async fn reuse_without_download(
        self: &Arc<Self>,
        row: &Listed,
        candidates: &Candidates,
    ) -> Result<bool, FileError> {
        let Entry::File(listed_file) = &row.entry else { return self.keep_link(row, &row.entry, candidates).await };
        // A check has no digest to compare with here, so it verifies the target's file in another way.
        if self.pass.job.mode == Mode::Check && listed_file.digest.is_none() {
            return match &candidates.target_row {
                Some(target_row) if Box::pin(self.has_undigested(row, listed_file, candidates)).await? => {
                    self.keep_file(row, listed_file, &Attributes::default(), target_row).await
                }
                _ => Ok(false),
            };
        }
        // A file with an unfinished upload is not reused, so that the upload is resumed.
        if candidates.is_empty() || self.pass.journal.upload(&self.pass.job.id, &row.path)?.is_some() {
            return Ok(false);
        }

        // Keep the target's file if it has the recorded digest and the source is unchanged. A job that reads everything
        // again does not take this shortcut for a file that has lost attributes.
        let target_digest =
            *candidates.target_digest.get_or_try_init(|| self.digest_at_target(row, candidates)).await?;
        let is_unchanged = |done: &&DoneFile| !self.pass.job.rereads_source && self.pass.is_unchanged(row, done);
        if let Some(done) = candidates.recorded.as_ref().filter(is_unchanged)
            && let (Entry::File(file), Some(target_row)) = (done.entry.clone(), &candidates.target_row)
            && target_digest.is_some()
            && file.digest == target_digest
            && !(self.pass.job.rereads() && self.pass.journal.loss(&self.pass.job.id, &row.path)?.is_some())
        {
            // The contents are right, but the object may lack the headers that the job sets.
            if self.sets_headers() && row.mount != Listed::NOWHERE {
                let attributes = self.attributes(row).await?;
                let holds_memory = false;
                return Box::pin(self.reuse(row, &file, &attributes, candidates, holds_memory)).await;
            }
            return self.keep_file(row, &file, &Attributes::default(), target_row).await;
        }

        // With no file to compare at this path or an old one, only the previous copy can help.
        if target_digest.is_none() && candidates.old_name.is_none() {
            return Ok(self.copy_from_previous(row, candidates.in_previous.as_ref().filter(is_unchanged)).await?);
        }

        // Otherwise find the source's digest, and look for a file at the target that has it.
        let Some(digest) = self.source_digest(row, candidates, target_digest).await? else { return Ok(false) };
        let Entry::File(file) = self.describe(row).await? else { return Ok(false) };
        let file = File { digest: Some(digest), ..file };
        let attributes =
            if self.pass.job.mode == Mode::Check { Attributes::default() } else { self.attributes(row).await? };
        let holds_memory = false;
        self.reuse(row, &file, &attributes, candidates, holds_memory).await
    }

    /// Returns the digest of the target's file at the row's path, from the journal or by reading it. `None` if there is
    /// no such file of the right size, or it is unreadable or not worth reading.
    async fn digest_at_target(
        self: &Arc<Self>,
        row: &Listed,
        candidates: &Candidates,
    ) -> Result<Option<Digest>, FileError> {
        let has_same_size =
            |target_row: &&Listed| matches!(target_row.entry, Entry::File(file) if file.size == row.size());
        let Some(target_row) = candidates.target_row.as_ref().filter(has_same_size) else { return Ok(None) };
        if let Some(done) =
            candidates.intact().filter(|done| !self.pass.job.rereads() || !matches!(done.entry, Entry::File(_)))
        {
            return Ok(done.entry.digest());
        }
        // A file that a killed run left in a new copy may lack its metadata, and writing it again is quicker than
        // checking it.
        if self.pass.job.mode == Mode::Create {
            return Ok(None);
        }
        let read_digest = || self.pass.digest_at(&self.pass.target, &row.path, &target_row.tag, row.size());
        match self.pass.read_at_target(&row.path, read_digest).await {
            Ok(digest) => Ok(digest),
            Err(TransferError::Changed { .. } | TransferError::NotFound { .. }) => Ok(None),
            Err(error) => match error.unreadable_file() {
                Some(reason) if self.pass.job.is_read_only() => Err(FileError::Skipped(reason, chain(&error))),
                Some(_) => Ok(None),
                None => Err(error.into()),
            },
        }
    }

    /// Returns the digest of the source's file, or `None` if it is cheaper to learn it by copying the file.
    /// `target_digest` is the digest of the target's file at the same path.
    async fn source_digest(
        self: &Arc<Self>,
        row: &Listed,
        candidates: &Candidates,
        target_digest: Option<Digest>,
    ) -> Result<Option<Digest>, FileError> {
        if self.pass.job.source_root.is_some() {
            return Ok(row.entry.digest());
        }
        let (backend, path) = self.pass.source(row);
        let old_name = if backend.tag_identifies_contents(&row.tag) { candidates.old_name.as_ref() } else { None };
        let record = candidates.recorded.iter().chain(old_name).find(|done| tag_in(&done.source_tag) == row.tag.0);
        // A job that reads everything again must hash a file that was recorded without a digest. It does not trust the
        // store's checksums, which do not show damage on the store's disks.
        let lacks_digest = candidates.recorded.as_ref().is_some_and(|done| done.entry.digest().is_none());
        let lookup = Lookup::choose(Evidence {
            must_rehash: self.pass.job.rereads_source || (self.pass.job.rereads() && lacks_digest),
            has_record: record.is_some(),
            has_same_checksum: candidates
                .target_row
                .as_ref()
                .is_some_and(|target_row| self.pass.has_same_checksum(row, target_row)),
            is_target_intact: candidates.intact().is_some(),
            is_object: backend.source_detail() == Detail::Tags,
            is_local: backend.capabilities().is_local,
            is_single_part: row.size() <= self.pass.part_size(row.size()),
        });
        let may_read = match lookup {
            Lookup::Record => return Ok(record.and_then(|done| done.entry.digest())),
            Lookup::Target => return Ok(target_digest),
            Lookup::Skip => return Ok(None),
            // A large file gets no second chance, and its transfer would cost an equal object its attributes.
            Lookup::Ask => {
                target_digest.is_some()
                    && row.size() > self.pass.part_size(row.size())
                    && Box::pin(self.own_attributes(row, &row.path)).await?.is_some()
            }
            Lookup::AskOrRead => true,
        };
        let digest = match backend.remote_digest(&path, &row.tag, row.size()).await {
            Ok(None) if may_read => self.pass.digest_at(backend, &path, &row.tag, row.size()).await,
            digest => digest,
        };
        digest.map_err(|error| self.pass.source_error(error))
    }

    /// Finishes a file by keeping the target's equal file at the same path, or by renaming an equal file that was to be
    /// removed. Returns `false` if the file must be transferred.
    ///
    /// `holds_memory` says that the caller has already reserved memory for the whole file, so waiting for more could
    /// deadlock.
    pub(crate) async fn reuse(
        self: &Arc<Self>,
        row: &Listed,
        file: &File,
        attributes: &Attributes,
        candidates: &Candidates,
        holds_memory: bool,
    ) -> Result<bool, FileError> {
        // The target's file at the same path, if it has the right digest.
        let equal_file =
            if candidates.target_digest.get() == Some(&file.digest) { candidates.target_row.as_ref() } else { None };
        // Find a file of the target that has the right contents: the one at this path, or one that is to be removed.
        let reused_file = match (equal_file, file.digest) {
            (Some(target_row), _) if !self.needs_new_metadata(row, file, attributes, candidates).await? => {
                return self.keep_file(row, file, attributes, target_row).await;
            }
            // Renaming an object to its own name writes it again with the new metadata.
            (Some(target_row), _) => Some(target_row.clone()),
            (None, Some(digest)) if candidates.old_name.is_some() => match self.pass.steps.take_for_rename(digest)? {
                Some(old_path) => self.pass.at_target.get(&old_path)?,
                None => None,
            },
            (None, _) => None,
        };
        let Some(reused_file) = reused_file else { return Ok(false) };
        // A kept version may still need the file under its old name.
        if equal_file.is_none() {
            self.pass.set_aside(&reused_file.path, None, Method::Copy).await?;
        }
        // A table needs the old name until its commits have changed. Only an object store's rename, which copies the
        // object, leaves the old name in place.
        let is_in_table = equal_file.is_none() && self.pass.tables.around(&reused_file.path).next().is_some();
        // When a given version is copied, the file may be missing from every source. `target_attributes` is then
        // `None`, and `attributes` is used without a guessed content type.
        let own_attributes = Box::pin(self.own_attributes(row, &reused_file.path)).await?;
        let target_attributes = own_attributes.clone().or_else(|| {
            self.pass.sources.get(row.mount).map(|mount| mount.backend.attributes_to_write(&row.path, attributes))
        });
        let attributes = own_attributes.map_or(attributes, |own| candidates.inherited.get_or_init(|| own));
        let target_file = self.pass.to_write(row, file, attributes, Some(&reused_file)).await?;
        let target_attributes = self.pass.target.with_headers(target_attributes.unwrap_or_else(|| attributes.clone()));
        let rename_or_copy = if is_in_table && self.pass.target.capabilities().has_directories() {
            self.pass.target.copy_server_side(
                &row.path,
                &target_file,
                &*self.pass.target,
                &reused_file.path,
                &reused_file.tag,
            )
        } else {
            self.pass.target.rename(&reused_file.path, &reused_file.tag, &row.path, &target_file, &target_attributes)
        };
        let Some(written) = none_if_refused(self.inside_store(&row.path, file, rename_or_copy).await)? else {
            return Ok(false);
        };

        // Verify the result, and record it as a change of metadata or as a rename.
        let is_verified = if holds_memory {
            self.pass.trusts(written.checked) || self.reads_back(&row.path, &written.tag, file).await?
        } else {
            self.is_verified(row, file, &written).await?
        };
        if is_verified {
            self.pass.meter.unchanged(file.size);
            self.report_dropped(row, attributes).await?;
            match equal_file {
                Some(_) => self.pass.name_change(&row.path, FileReason::Changed, "only its metadata")?,
                None => self.pass.name_change(&row.path, FileReason::Renamed, &format!("from {}", reused_file.path))?,
            }
            let work = Changes {
                changed: equal_file.is_some().into(),
                renamed: equal_file.is_none().into(),
                ..Changes::default()
            };
            self.done_by(work, row, Entry::File(*file), written.tag).await?;
            if equal_file.is_some() {
                self.pass.tally().changed += 1;
                self.pass.tally().metadata_only += 1;
            } else {
                if !is_in_table {
                    self.pass.steps.confirm_rename(&reused_file.path)?;
                }
                self.pass.tally().renamed += 1;
            }
        }
        Ok(is_verified)
    }

    /// Whether an object that has the right contents must be written again to correct its metadata. An object that
    /// another tool wrote is left as it is, and the difference is reported instead.
    async fn needs_new_metadata(
        &self,
        row: &Listed,
        file: &File,
        attributes: &Attributes,
        candidates: &Candidates,
    ) -> Result<bool, TransferError> {
        if !self.pass.target.keeps_attributes() {
            return Ok(false);
        }
        let entry = Entry::File(*file);
        // The journal shows that the object was written with another mode or time.
        if candidates.intact().is_some_and(|done| done.entry != entry && done.entry != entry.without_digest()) {
            return Ok(true);
        }
        // The user has asked for these headers, so they are set even on an object that another tool wrote.
        if self.sets_headers() {
            let stored = if_present(self.pass.target.attributes(&row.path).await)?;
            if stored.is_some_and(|stored| self.pass.target.with_headers(stored.clone()) != stored) {
                return Ok(true);
            }
        }
        let is_source_an_object = self.states_attributes(row);
        // A killed pass may have written the same contents with another mode or time, which the journal does not know.
        if self.pass.job.mode != Mode::Check {
            let stored_metadata = if_present(self.pass.target.written_as(&row.path).await)?.flatten();
            if stored_metadata.is_some_and(|stored_metadata| stored_metadata != File { digest: None, ..*file }) {
                return Ok(true);
            }
            // The object lacks Fluvial's metadata, so it stores no mode. A private or executable file would get the
            // default mode when it is downloaded. Rewrite the object if the journal records it, and otherwise report
            // the loss.
            if stored_metadata.is_none() && !is_source_an_object && file.mode != FILE_MODE {
                if candidates.intact().is_some() {
                    return Ok(true);
                }
                // Another tool may have stored the mode.
                let found = if_present(self.pass.target.stat(&row.path).await)?;
                if found.is_some_and(|found| matches!(found.entry, Entry::File(stored) if stored.mode == file.mode)) {
                    return Ok(false);
                }
                let why = format!("an equal object was taken over, and lacks the mode {:o}", file.mode);
                return self.pass.report(&row.path, FileReason::MetadataDropped, &why).map(|()| false);
            }
        }
        // Skip the comparison for a file from a folder, which has no attributes, and whose copy may have a guessed
        // content type. An object without attributes is still compared, because it may have lost its last tag.
        if *attributes == Attributes::default() && !is_source_an_object {
            return Ok(false);
        }
        let attributes_differ =
            self.pass.target.attributes(&row.path).await? != self.pass.target.with_headers(attributes.clone());
        if !attributes_differ {
            self.pass.journal.forget_loss(&self.pass.job.id, &row.path)?;
        }
        // An equal object that another tool wrote keeps its own attributes, which saves a transfer. A directory marker
        // is rewritten anyway, because it has no contents to transfer.
        if attributes_differ && candidates.intact().is_none() && raw_keys::marked_directory(&row.path).is_none() {
            let why = "an equal object was taken over with the content type, metadata and tags that it had";
            return self.pass.report(&row.path, FileReason::MetadataDropped, why).map(|()| false);
        }
        Ok(attributes_differ)
    }

    /// Keeps the target's file, whose contents are right: corrects its mode and time, and records it as done. Returns
    /// `false` if it cannot be changed, and must be replaced instead.
    async fn keep_file(
        &self,
        row: &Listed,
        file: &File,
        attributes: &Attributes,
        target_row: &Listed,
    ) -> Result<bool, FileError> {
        let tag = if self.pass.job.mode == Mode::Check {
            target_row.tag.clone()
        } else {
            let target_file = self.pass.to_write(row, file, attributes, Some(target_row)).await?;
            let tag = match self.pass.target.set_mode_and_time(&row.path, &target_row.tag, &target_file).await {
                // The file is another user's, or has a hard link elsewhere, so it is replaced instead.
                Err(TransferError::Denied { .. } | TransferError::Changed { .. }) => return Ok(false),
                tag => tag?,
            };
            // A change of mode can be reported only for a folder, because a store's listing has no modes.
            if let (Entry::File(old_file), Detail::Full) = (&target_row.entry, self.pass.target.verify_detail())
                && ![target_file.mode, written_mode(target_file.mode)].contains(&old_file.mode)
            {
                let message =
                    format!("only its mode, from {:o} to {:o}", old_file.mode, written_mode(target_file.mode));
                self.pass.name_change(&row.path, FileReason::Changed, &message)?;
            }
            tag
        };
        self.pass.meter.unchanged(file.size);
        self.done_by(compared(), row, Entry::File(*file), tag).await?;
        self.pass.tally().compared += 1;
        Ok(true)
    }

    /// Records the target's symlink as done if it equals the source's `link`. Returns whether it does.
    pub(crate) async fn keep_link(
        &self,
        row: &Listed,
        link: &Entry,
        candidates: &Candidates,
    ) -> Result<bool, FileError> {
        if candidates.target_row.is_none() || self.pass.job.mode == Mode::Create {
            return Ok(false);
        }
        match self.pass.target.stat(&row.path).await {
            Ok(found) if found.entry == *link => self.done_by(compared(), row, found.entry, found.tag).await?,
            Err(error) if error.is_transient() => return Err(error.into()),
            _ => return Ok(false),
        }
        self.pass.tally().compared += 1;
        Ok(true)
    }

    /// Copies an unchanged file server-side from the dataset's previous copy, where `previous_record` is its record.
    /// Returns `false` if there is no record or the file is gone or damaged, so that it is transferred.
    async fn copy_from_previous(
        self: &Arc<Self>,
        row: &Listed,
        previous_record: Option<&DoneFile>,
    ) -> Result<bool, TransferError> {
        // Such a copy would have the headers of the previous one.
        if self.pass.job.mode.is_in_place() || self.sets_headers() {
            return Ok(false);
        }
        let Some((previous_copy, DoneFile { entry: Entry::File(file), target_tag, .. })) =
            self.pass.previous.as_ref().zip(previous_record)
        else {
            return Ok(false);
        };
        let copy_call =
            self.pass.target.copy_server_side(&row.path, file, &*previous_copy.backend, &row.path, target_tag);
        let copy_call = self.pass.flow.request(Step::Target, copy_call);
        let Some(written) = none_if_refused(self.inside_store(&row.path, file, copy_call).await)? else {
            return Ok(false);
        };
        if !self.is_verified(row, file, &written).await? {
            return Ok(false);
        }
        self.pass.meter.unchanged(file.size);
        if let Some(loss) = self.pass.journal.loss(&previous_copy.job, &row.path)? {
            self.pass.report(&row.path, FileReason::MetadataDropped, &loss)?;
        }
        self.done_by(Changes::default(), row, Entry::File(*file), written.tag).await?;
        self.pass.tally().unchanged += 1;
        Ok(true)
    }

    /// Tries a server-side copy from the source, and returns whether it took place. It needs support from the store,
    /// and a digest in the manifest.
    ///
    /// It is not used for a target that is in use, because the result is verified only after it is written.
    pub(crate) async fn try_server_side_copy(self: &Arc<Self>, row: &Listed, file: &File) -> Result<bool, FileError> {
        let (backend, path) = self.pass.source(row);
        if file.digest.is_none()
            || backend.source_detail() == Detail::Full
            || self.pass.job.mode.is_in_place()
            || self.sets_headers()
        {
            return Ok(false);
        }
        let copy = self.pass.target.copy_server_side(&row.path, file, &**backend, &path, &row.tag);
        let copied = self.inside_store(&row.path, file, self.pass.flow.request(Step::Target, copy)).await;
        let Some(written) = copied.map_err(|error| self.pass.source_error(error))? else { return Ok(false) };
        if !self.is_verified(row, file, &written).await? {
            return Err(self.pass.mismatch(&row.path).into());
        }
        self.pass.meter.copied(file.size);
        self.pass.meter.server_side.fetch_add(file.size, Ordering::Relaxed);
        self.done(row, Entry::File(*file), written.tag).await?;
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::Evidence;
    use super::Lookup::{self, Ask, AskOrRead, Record, Skip, Target};

    #[test]
    fn a_source_is_read_for_its_digest_only_if_that_may_save_a_transfer() {
        let remote = Evidence::default();
        let local = Evidence { is_local: true, ..remote };
        let object = Evidence { is_object: true, ..remote };
        let recorded = Evidence { has_record: true, has_same_checksum: true, is_single_part: true, ..object };
        for (what, file, expected) in [
            ("a version that the journal knows", recorded, Record),
            ("the same, in a job that reads everything", Evidence { must_rehash: true, ..recorded }, AskOrRead),
            ("equal checksums without a record", Evidence { has_record: false, ..recorded }, Target),
            ("a small object", Evidence { is_single_part: true, ..object }, Skip),
            ("a large object that another tool may have copied", object, AskOrRead),
            ("a large object that was uploaded again", Evidence { is_target_intact: true, ..object }, Skip),
            ("a small file on a server", Evidence { is_single_part: true, ..remote }, Ask),
            ("a large file on a server that another tool may have copied", remote, AskOrRead),
            ("a large file on a server that was written again", Evidence { is_target_intact: true, ..remote }, Ask),
            ("a small local file", Evidence { is_single_part: true, ..local }, Ask),
            ("a large local file that was written again", Evidence { is_target_intact: true, ..local }, AskOrRead),
        ] {
            assert_eq!(Lookup::choose(file), expected, "{what}");
        }
    }
}
