//! Decides for each late write whether the new source has it already, may get it, or has a change of its own.

use std::collections::BTreeSet;

use fluvial_base::copies::claim::DIRECTORY;
use fluvial_base::copies::file_report::{FileReason, ReportedFile};
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::{Entry, File};
use fluvial_base::reporting::causes::chain;
use fluvial_stores::backend::{Detail, Tag, raw_keys};
use fluvial_stores::error::TransferError;
use fluvial_stores::open::OpenMount;
use futures::{StreamExt as _, stream};

use super::baseline::{Baseline, directories_above};
use crate::copy::state::tables::Tables;
use crate::hashing::digest::read_digest;
use crate::inspect::compare::{has_contents, is_unlisted, permissions};
use crate::records::journal::{Done, DoneFile};
use crate::records::listing::{Listed, Listing, PAGE};

const CONCURRENT_FILES: usize = 16;
const WRITTEN: &str = "conflict: both sides have written it";
const DELETED: &str = "conflict: it was changed in the old source, and deleted from the new one";
const OBSTRUCTED: &str = "conflict: the new source has a file or a directory in its way";
const MODES: &str = "conflict: the two sides have given it different modes";
const EQUAL: &str = "the new source has it already";

enum Verdict {
    /// This entry of the old source may be written.
    Copy(Listed),
    /// Both sides have the same contents.
    Equal(DoneFile),
    /// The file is not copied, and the report says why.
    Report(FileReason, String),
}

fn conflict(why: &str) -> Verdict {
    Verdict::Report(FileReason::Different, why.to_owned())
}

pub(super) struct Judge<'a> {
    pub(super) sources: &'a [OpenMount],
    pub(super) new_source: &'a OpenMount,
    /// The listing of the old sources, whose report names the late writes.
    pub(super) late: &'a Listing,
    pub(super) at_target: &'a Listing,
    pub(super) baseline: &'a Baseline,
    /// Whether the new source can hold keys that are not valid paths.
    pub(super) has_raw_keys: bool,
}

impl Judge<'_> {
    /// Puts the late writes that may be copied into `accepted`, and reports the others. Returns the number of those
    /// that the new source has already, and those of `tables` that have a conflict.
    pub(super) async fn run(
        &self,
        tables: &Tables,
        accepted: &Listing,
    ) -> Result<(u64, BTreeSet<RelativePath>), TransferError> {
        let mut equal_files = 0;
        let mut disputed_tables = BTreeSet::new();
        for reason in [FileReason::Added, FileReason::Changed] {
            let mut cursor = String::new();
            loop {
                let page = self.late.reported_after(reason, &cursor, PAGE as u32)?;
                let Some(last_file) = page.last() else { break };
                cursor.clone_from(&last_file.path);
                let mut rows = Vec::new();
                for file in &page {
                    rows.extend(self.late.entry_named(&file.path)?);
                }
                let verdicts: Vec<_> = rows.iter().map(|row| Box::pin(self.verdict_or_problem(row))).collect();
                let verdicts: Vec<_> = stream::iter(verdicts).buffered(CONCURRENT_FILES).collect().await;
                let (mut to_copy, mut equal) = (Vec::new(), Vec::new());
                for (row, verdict) in rows.iter().zip(verdicts) {
                    match verdict? {
                        Verdict::Copy(entry) => to_copy.push(entry),
                        Verdict::Equal(done) => {
                            self.late.report(&ReportedFile::new(&row.path, FileReason::Compared, EQUAL))?;
                            if done.entry.is_directory() {
                                self.baseline.enter_directory(row, self.late)?;
                            }
                            equal.push(Done::File(done));
                        }
                        Verdict::Report(reason, why) => {
                            self.late.report(&ReportedFile::new(&row.path, reason, why))?;
                            disputed_tables.extend(tables.outermost_versioned_around(&row.path).cloned());
                        }
                    }
                }
                accepted.put(&to_copy)?;
                self.baseline.record(&equal)?;
                equal_files += equal.len() as u64;
            }
        }
        Ok((equal_files, disputed_tables))
    }

    /// Like [`Self::verdict`], but an error that concerns only this file is reported.
    async fn verdict_or_problem(&self, row: &Listed) -> Result<Verdict, TransferError> {
        match self.verdict(row).await {
            Err(TransferError::Changed { .. } | TransferError::NotFound { .. }) => {
                Ok(Verdict::Report(FileReason::Changing, "it changed during the comparison".to_owned()))
            }
            Err(error) => match error.unreadable_file() {
                Some(reason) => Ok(Verdict::Report(reason, chain(&error))),
                None => Err(error),
            },
            verdict => verdict,
        }
    }

    async fn verdict(&self, row: &Listed) -> Result<Verdict, TransferError> {
        let marked_directory = raw_keys::marked_directory(&row.path);
        if marked_directory.as_ref().unwrap_or(&row.path).components().next() == Some(DIRECTORY) {
            return Ok(Verdict::Report(FileReason::Refused, format!("Fluvial keeps its own files in {DIRECTORY}")));
        }
        if self.is_obstructed(&row.path, row.entry.is_directory())? {
            return Ok(conflict(OBSTRUCTED));
        }
        if raw_keys::is_raw(&row.path) && !self.has_raw_keys {
            // In a folder, a marker becomes a directory.
            let directory = marked_directory.map(|directory| self.late.get(&directory)).transpose()?.flatten();
            let refusal = || Verdict::Report(FileReason::Refused, "only a bucket can hold this key".to_owned());
            return Ok(directory.map_or_else(refusal, Verdict::Copy));
        }
        if row.entry.is_directory() {
            return self.directory_verdict(row);
        }
        let agreed = self.baseline.file(&row.path)?;
        let Some(found) = self.at_target.get(&row.path)? else {
            return Ok(if agreed.is_some() { conflict(DELETED) } else { Verdict::Copy(row.clone()) });
        };
        if let Some(mut done) = self.if_equal(row, &found).await? {
            let has_modes = self.sources[row.mount].backend.source_detail() == Detail::Full;
            let (old_mode, new_mode) = (permissions(&row.entry), permissions(&done.entry));
            let agreed_mode = agreed.as_ref().and_then(permissions);
            if has_modes && agreed_mode.is_some() && old_mode != agreed_mode && old_mode != new_mode {
                return Ok(if new_mode == agreed_mode { Verdict::Copy(row.clone()) } else { conflict(MODES) });
            }
            // Later comparisons expect the old source's mode.
            if has_modes && let (Entry::File(recorded), Entry::File(listed)) = (&mut done.entry, &row.entry) {
                recorded.mode = listed.mode;
            }
            return Ok(Verdict::Equal(done));
        }
        let is_untouched = match agreed {
            // A server-side copy has no digest, and an edit may keep its size and time.
            Some(Entry::File(File { digest: None, .. })) => self.baseline.has_written(&found)?,
            Some(agreed) => holds(self.new_source, &found, agreed).await?,
            None => false,
        };
        Ok(if is_untouched { Verdict::Copy(row.clone()) } else { conflict(WRITTEN) })
    }

    /// Judges a directory that is new and empty, or has another mode.
    fn directory_verdict(&self, row: &Listed) -> Result<Verdict, TransferError> {
        let agreed = self.baseline.entries.get(&row.path)?.map(|agreed| agreed.entry).filter(Entry::is_directory);
        let Some(found) = self.at_target.get(&row.path)? else {
            return Ok(if agreed.is_some() { conflict(DELETED) } else { Verdict::Copy(row.clone()) });
        };
        // A copy's owner may have more rights than the source's.
        let of_others = |entry: &Entry| permissions(entry).map(|mode| mode & 0o077);
        Ok(if self.new_source.backend.source_detail() == Detail::Tags {
            Verdict::Copy(row.clone())
        } else if permissions(&found.entry) == permissions(&row.entry) {
            let (source_tag, target_tag) = (Tag(String::new()), Tag(String::new()));
            Verdict::Equal(DoneFile { path: row.path.clone(), entry: row.entry.clone(), source_tag, target_tag })
        } else if agreed.as_ref().and_then(of_others) == of_others(&found.entry) {
            Verdict::Copy(row.clone())
        } else {
            conflict(MODES)
        })
    }

    /// Whether the new source has another kind of entry at the path, a file above it, or something there that was not
    /// listed.
    fn is_obstructed(&self, path: &RelativePath, is_directory: bool) -> Result<bool, TransferError> {
        // `is_directory` is the kind of entry that belongs at `place`.
        let is_taken = |place: &RelativePath, is_directory: bool| match self.at_target.get(place)? {
            Some(found) => Ok(found.entry.is_directory() != is_directory),
            None => self.at_target.reported(place).map(|reason| reason.is_some()),
        };
        for directory in directories_above(path) {
            if is_taken(&directory, true)? {
                return Ok(true);
            }
        }
        Ok(is_taken(path, is_directory)? || is_unlisted(self.at_target, path)?)
    }

    /// Returns the journal's record for a late write if the new source's file `found` has the same contents.
    async fn if_equal(&self, row: &Listed, found: &Listed) -> Result<Option<DoneFile>, TransferError> {
        if row.size() != found.size() {
            return Ok(None);
        }
        let backend = &*self.new_source.backend;
        let entry = match backend.describe(&found.path).await?.entry {
            Entry::File(file) => {
                let digest = read_digest(backend, &found.path, &found.tag, found.size()).await?;
                Entry::File(File { digest: Some(digest), ..file })
            }
            link => link,
        };
        let source = &self.sources[row.mount];
        let source_tag = row.revision(source.backend.source_detail());
        let is_equal = holds(source, row, entry.clone()).await?;
        Ok(is_equal.then(|| DoneFile { path: row.path.clone(), entry, source_tag, target_tag: found.tag.clone() }))
    }
}

/// Whether the `listed` file or link of a source has the contents of `entry`.
async fn holds(source: &OpenMount, listed: &Listed, entry: Entry) -> Result<bool, TransferError> {
    // A bucket lists a link as a file, but what is listed as a link is no file.
    let is_link_for_file = matches!((&listed.entry, &entry), (Entry::Symlink { .. }, Entry::File(_)));
    let expected = Listed { entry, ..listed.clone() };
    Ok(!is_link_for_file && expected.size() == listed.size() && has_contents(source, &expected).await?)
}
