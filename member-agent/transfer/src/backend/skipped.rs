//! Entries that a listing left out, or that it shows to be unreadable.

use std::fmt::Display;
use std::sync::{Arc, Mutex, PoisonError};

use fluvial_base::file_report::{FileReason, ReportedFile};

/// Collects skipped and unreadable entries. The receiver of a listing takes them while the listing runs. Clones share
/// one collection.
#[derive(Debug, Clone, Default)]
pub struct SkipLog(Arc<Mutex<Vec<ReportedFile>>>);

impl SkipLog {
    /// Records an entry that a dataset cannot hold.
    pub(crate) fn record(&self, name: impl Display, why: impl Display) {
        self.extend([ReportedFile::new(name, FileReason::Unsupported, why)]);
    }

    /// Records an object that the store must restore before it can be read.
    pub(super) fn record_archived(&self, path: impl Display, class: &str) {
        let message = format!(
            "the object is archived in {class}; restore it in the store first, or copy with --restore-archived"
        );
        self.extend([ReportedFile::new(path, FileReason::Archived, message)]);
    }

    /// Records entries with any reason.
    pub fn extend(&self, files: impl IntoIterator<Item = ReportedFile>) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).extend(files);
    }

    /// What was recorded since the last call.
    #[must_use]
    pub fn take(&self) -> Vec<ReportedFile> {
        std::mem::take(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}
