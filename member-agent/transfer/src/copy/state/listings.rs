//! The files in which a job keeps its listings and its plan.

use std::path::PathBuf;

use crate::records::journal::Journal;

/// Returns the path of the job's listing named `which`, such as `source`. It lies beside the journal, and its name
/// includes a hash of the job's id.
pub(crate) fn listing_file(journal: &Journal, job: &str, which: &str) -> PathBuf {
    let mut name = journal.file().as_os_str().to_owned();
    let hash = blake3::hash(job.as_bytes()).to_hex();
    name.push(format!(".{}-{which}", &hash[..16]));
    name.into()
}

/// Removes the listings of a job; they are recreated when needed.
pub(crate) fn remove_listings(journal: &Journal, job: &str) {
    let current = ["source", "version", "target", "before", "after", "steps", "again", "second", "third"];
    let of_earlier_releases = ["early", "queue", "queue-wal"];
    for which in current.into_iter().chain(of_earlier_releases) {
        // Best effort: missing or leftover files are harmless.
        let _ = std::fs::remove_file(listing_file(journal, job, which));
    }
}

/// Removes the listings of a stopped pass that will not be resumed. Does nothing while the job is running.
pub fn abandon_listings(journal: &Journal, job: &str) {
    if let Ok(_idle) = journal.lock(job).try_lock_owned() {
        remove_listings(journal, job);
    }
}

/// Removes the listings of a dry run however it ends, because its job may never run again.
pub(crate) struct RemovedOnDrop {
    pub(crate) journal: Journal,
    pub(crate) job: String,
}

impl Drop for RemovedOnDrop {
    fn drop(&mut self) {
        remove_listings(&self.journal, &self.job);
    }
}
