//! Takes the metadata of objects from the records of syncs that have read them, which spares a scan a request for each.
//!
//! A record is used only if it has the listed revision, so the manifest is the same as with requests.

use fluvial_base::manifest::Entry;
use fluvial_base::manifest::hash::Digest;
use fluvial_stores::backend::Detail;
use fluvial_stores::error::TransferError;

use crate::records::journal::Journal;
use crate::records::listing::{Listed, tag_in};

/// The jobs of a journal that have copied the scanned sources.
#[derive(Clone)]
pub struct Copied {
    pub journal: Journal,
    pub jobs: Vec<String>,
    /// The job that wrote the scanned source. It is set if the source used to be a copy, and a cutover has made it the
    /// source.
    pub writer: Option<String>,
}

impl std::fmt::Debug for Copied {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Copied").field("jobs", &self.jobs).finish_non_exhaustive()
    }
}

impl Copied {
    /// Checks a listed file against the records of the jobs that have read or written it.
    ///
    /// Returns `Some(true)` if a record has the same metadata and tag, and this `digest`. Returns `None` if no job has
    /// recorded a file of this size, time and mode, and otherwise `Some(false)`.
    pub(super) fn confirms(&self, row: &Listed, digest: Option<Digest>) -> Result<Option<bool>, TransferError> {
        let mut verdict = None;
        for job in &self.jobs {
            let done = self.journal.done_file(job, &row.path)?;
            if let Some(done) = done.filter(|done| done.entry.without_digest() == row.entry) {
                if [&done.source_tag, &done.target_tag].map(tag_in).contains(&tag_in(&row.tag)) {
                    return Ok(Some(done.entry.digest() == digest));
                }
                verdict = Some(false);
            }
        }
        Ok(verdict)
    }

    /// Returns the row as the job `writer` wrote it, if the file's tag has changed since.
    ///
    /// The first scan after a cutover has no earlier listing. It compares with this row instead, to notice new contents
    /// of the same size and time.
    pub(super) fn before_change(&self, row: &Listed) -> Result<Option<Listed>, TransferError> {
        let Some(writer) = &self.writer else { return Ok(None) };
        let done = self.journal.done_file(writer, &row.path)?;
        let touched = done.filter(|done| tag_in(&done.target_tag) != tag_in(&row.tag));
        Ok(touched.map(|done| Listed { entry: done.entry.without_digest(), tag: done.target_tag, ..row.clone() }))
    }

    /// Fills in a row's metadata from a job that has copied the same revision of the file, and makes that revision the
    /// row's tag. Without such a job, the row is unchanged.
    pub(super) fn describe(&self, row: &mut Listed) -> Result<(), TransferError> {
        let revision = row.revision(Detail::Tags);
        for job in &self.jobs {
            if let Some(done) = self.journal.done_file(job, &row.path)?
                && done.source_tag == revision
                && matches!(done.entry, Entry::File(_))
            {
                row.entry = done.entry.without_digest();
                row.tag = revision;
                break;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use fluvial_base::manifest::File;
    use fluvial_base::manifest::path::RelativePath;
    use fluvial_stores::backend::Tag;

    use super::*;
    use crate::records::journal::{Done, DoneFile};

    #[test]
    fn only_a_record_of_the_listed_revision_counts() {
        let file = |mtime_ns, mode| Entry::File(File { size: 1, mtime_ns, mode, digest: None });
        let path = RelativePath::parse("a").unwrap();
        let tag = Tag("etag-1".into());
        let listed = |uploaded| Listed { path: path.clone(), entry: file(uploaded, 0o644), tag: tag.clone(), mount: 0 };
        let folder = tempfile::tempdir().unwrap();
        let journal = Journal::open(folder.path().join("journal")).unwrap();
        let source_tag = tag.revision(7);
        let done = DoneFile { path: path.clone(), entry: file(1, 0o755), source_tag, target_tag: tag.clone() };
        journal.record("job", &[Done::File(done)]).unwrap();
        let copied = Copied { journal, jobs: vec!["other".into(), "job".into()], writer: None };
        let [mut same, mut replaced] = [listed(7), listed(8)];
        copied.describe(&mut same).unwrap();
        copied.describe(&mut replaced).unwrap();
        assert_eq!((same.entry, same.tag), (file(1, 0o755), tag.revision(7)));
        assert_eq!(replaced, listed(8));
    }
}
