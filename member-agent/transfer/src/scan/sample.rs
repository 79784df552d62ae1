//! Chooses the objects that a dataset's first scan looks up, and assumes that the others have no metadata.
//!
//! The sample has every object that is small enough to be a link. Of the others it has the first in each directory, the
//! first of each second of upload (of each minute, after [`MAX_SECONDS`]), and every [`STRIDE`]th. If any of them
//! differs from what the listing shows, the scan looks up the rest too.
//!
//! Invariant: an assumption lasts for one scan. Its row has an [`assumed_tag`], which equals no revision, so the next
//! scan that lists the object looks it up. Until then readers recognise the object by its upload time, and a copy
//! of the version fails instead of losing a stored mode, because Fluvial stores a time with each mode.

use std::collections::HashSet;

use fluvial_base::manifest::block::MAX_TARGET_BYTES;
use fluvial_base::manifest::{Entry, File};
use fluvial_stores::backend::{Detail, Tag};
use fluvial_stores::error::TransferError;

use crate::records::listing::{Listed, Listing, Rows};

/// Sources with fewer files are not sampled, because looking all of them up takes about a second.
pub(super) const MIN_FILES: u64 = 1000;
/// At least one in this many objects is looked up.
const STRIDE: usize = 256;
/// From how many seconds of upload an object is looked up, before one for each minute is enough.
const MAX_SECONDS: usize = 1000;
/// How many minutes of upload are remembered, in about 4 MiB. Every object of a further minute is looked up.
const MAX_MINUTES: usize = 100_000;
const SECOND_NS: i64 = 1_000_000_000;

/// The sample of one scan, which must be shown the rows in the order of their paths.
pub(super) struct Sample {
    /// For each mount, whether it is a bucket whose listing lacks the metadata.
    is_sampled: Vec<bool>,
    /// The mounts and minutes of upload from which an object has been chosen.
    minutes: HashSet<(usize, i64)>,
    /// Likewise for seconds.
    seconds: HashSet<(usize, i64)>,
    /// The directory of the last chosen object.
    directory: Option<String>,
    /// How many objects have been passed over since the last chosen one.
    passed_over: usize,
    pub(super) has_assumed: bool,
}

impl Sample {
    pub(super) fn new(is_sampled: Vec<bool>) -> Self {
        Self {
            is_sampled,
            minutes: HashSet::new(),
            seconds: HashSet::new(),
            directory: None,
            passed_over: 0,
            has_assumed: false,
        }
    }

    /// Completes a listed row as an object without metadata. Returns `None` if it must be looked up instead.
    pub(super) fn assume(&mut self, row: &Listed) -> Option<Listed> {
        let Entry::File(file) = &row.entry else { return None };
        if !self.is_sampled[row.mount] || file.size <= MAX_TARGET_BYTES as u64 {
            return None;
        }
        let directory = row.path.as_str().rsplit_once('/').map_or("", |(directory, _)| directory);
        let minute = (row.mount, file.mtime_ns / (60 * SECOND_NS));
        let is_new_second =
            self.seconds.len() < MAX_SECONDS && self.seconds.insert((row.mount, file.mtime_ns / SECOND_NS));
        let is_new_time = is_new_second || !self.minutes.contains(&minute);
        self.passed_over += 1;
        if self.passed_over < STRIDE && self.directory.as_deref() == Some(directory) && !is_new_time {
            self.has_assumed = true;
            let tag = assumed_tag(&row.revision(Detail::Tags));
            return Some(Listed { entry: without_metadata(&row.entry), tag, ..row.clone() });
        }
        self.passed_over = 0;
        self.directory = Some(directory.to_owned());
        if self.minutes.len() < MAX_MINUTES {
            self.minutes.insert(minute);
        }
        None
    }

    /// Whether the assumed rows must be looked up after all, because another object has metadata, has changed or cannot
    /// be read. `described` has the completed rows of `listed`.
    pub(super) fn is_refuted(&self, listed: &Listing, described: &Listing) -> Result<bool, TransferError> {
        let mut listed_rows = Rows::of(listed);
        let mut described_rows = Rows::of(described);
        while let Some(row) = listed_rows.next()? {
            if self.is_sampled[row.mount]
                && let Some(found) = described_rows.seek(&row.path)?
            {
                let has_failed = !row.entry.is_directory() && found.tag.0.is_empty();
                if has_failed || found.entry != without_metadata(&row.entry) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }
}

/// The tag of a row whose metadata was assumed when the object had this `revision`.
pub(super) fn assumed_tag(revision: &Tag) -> Tag {
    Tag(format!("{} assumed", revision.0))
}

/// What a lookup returns for a listed entry that has no metadata. Its time has whole seconds, unlike some listings'.
fn without_metadata(listed: &Entry) -> Entry {
    match listed {
        Entry::File(file) => Entry::File(File { mtime_ns: file.mtime_ns - file.mtime_ns % SECOND_NS, ..*file }),
        other => other.clone(),
    }
}

#[cfg(test)]
mod tests {
    use fluvial_base::manifest::path::RelativePath;

    use super::*;
    use crate::records::listing::tag_in;

    fn row(path: &str, size: u64, second: i64) -> Listed {
        let entry = Entry::File(File { size, mtime_ns: second * SECOND_NS, mode: 0o644, digest: None });
        Listed { path: RelativePath::parse(path).unwrap(), entry, tag: Tag("etag".into()), mount: 0 }
    }

    #[test]
    fn a_possible_link_a_new_directory_and_a_new_second_are_looked_up() {
        let mut sample = Sample::new(vec![true]);
        for (path, size, second, is_assumed) in [
            ("a/1", 5000, 0, false),
            ("a/2", 4097, 0, true),
            ("a/3", 4096, 0, false),
            ("a/4", 5000, 1, false),
            ("a/5", 5000, 0, true),
            ("b/1", 5000, 0, false),
            ("b/2", 5000, 1, true),
        ] {
            assert_eq!(sample.assume(&row(path, size, second)).is_some(), is_assumed, "{path}");
        }
    }

    #[test]
    fn a_bucket_that_was_filled_slowly_is_sampled_by_the_minute() {
        let mut sample = Sample::new(vec![true]);
        let lookups = (0..6000).filter(|second| sample.assume(&row("a/1", 5000, *second)).is_none()).count();
        assert_eq!(lookups, MAX_SECONDS + (6000 - MAX_SECONDS) / 60);
    }

    #[test]
    fn an_assumed_tag_names_the_contents_but_is_no_revision() {
        let tag = assumed_tag(&Tag("etag".into()).revision(7));
        assert_eq!((tag_in(&tag), tag.is_revision()), ("etag", false));
    }
}
