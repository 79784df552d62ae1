//! Lets a pass go on after an error that concerns only one file.
//!
//! If an error might concern the whole store, that store is probed with another request. The file is reported if the
//! probe succeeds. Otherwise the pass ends, so that it does not read a whole source for a target that takes nothing.

use std::time::Instant;

use fluvial_base::copies::archive::CLASS_OF_SOURCE;
use fluvial_base::copies::file_report::FileReason;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::reporting::causes::chain;
use fluvial_stores::access::location::Access;
use fluvial_stores::backend::advice::ARCHIVED_CODE;
use fluvial_stores::backend::damage::blame_after;
use fluvial_stores::error::TransferError;

use super::pass::Pass;
use crate::records::listing::Listed;

/// How many other files are tried, to see whether the source can be read at all.
const WITNESSES: usize = 3;

/// Whether the store has answered with a transient 5xx error other than throttling.
///
/// A broken connection does not count, because a bad link may carry short responses and fail on long ones, whatever the
/// object.
fn is_internal_error(error: &TransferError) -> bool {
    matches!(error, TransferError::Server { status: 500..=599, .. }) && error.is_transient() && !error.is_throttled()
}

impl Pass {
    /// Adds an error to the report if it concerns only this path. Any other error is returned.
    pub(crate) async fn report_refusal(&self, path: &RelativePath, error: TransferError) -> Result<(), TransferError> {
        if !self.job.reports_failures {
            return Err(error);
        }
        match Box::pin(self.reason_for(&error)).await {
            Some(reason) => self.report(path, reason, &chain(&error)),
            None => Err(error),
        }
    }

    /// Returns the reason to report if `error` concerns only one file, or `None` if other files would fail too. In
    /// doubt, it probes the store to find out.
    async fn reason_for(&self, error: &TransferError) -> Option<FileReason> {
        if error.refuses_file() {
            return Some(FileReason::Refused);
        }
        let backend = error.backend_refusing_file()?;
        if self.job.is_read_only() || self.is_due_to_storage_class(error) {
            return None;
        }
        // The error identifies its backend only by name, and a source and the target on different servers can have the
        // same name. In that case both are probed.
        let source = self.sources.iter().find(|mount| mount.backend.name() == backend);
        if let Some(source) = source {
            // If the probe fails too, the whole source is affected.
            source.backend.probe(Access::Read).await.ok()?;
            if backend != self.target.name() {
                return Some(FileReason::Unreadable);
            }
        }
        self.target_takes_writes().await.then_some(FileReason::Refused)
    }

    /// Whether an object cannot be read back because the job writes all objects into an archive class.
    fn is_due_to_storage_class(&self, error: &TransferError) -> bool {
        matches!(error, TransferError::Refused { code, .. } if code == ARCHIVED_CODE)
            && self.job.target.option("storage_class").is_some_and(|class| class != CLASS_OF_SOURCE)
    }

    /// Probes whether the target accepts new files, after a write has failed. A target that only refuses deletions
    /// passes. Files that fail at the same time share one probe.
    async fn target_takes_writes(&self) -> bool {
        let failed = Instant::now();
        let mut probed = self.target_probed.lock().await;
        // A probe that began after this failure has already succeeded.
        if probed.is_some_and(|began| began > failed) {
            return true;
        }
        let began = Instant::now();
        let takes_writes = self.target.probe(Access::Write).await.err().is_none_or(|error| error.refuses_removal());
        *probed = takes_writes.then_some(began);
        takes_writes
    }

    /// Runs `read` on a source's file. In a sync, it tells a damaged file from an outage by also reading a few other
    /// files.
    ///
    /// If only this file keeps getting internal errors, the result is [`TransferError::Unreadable`]. The sync then
    /// reports the file, and its next pass tries again.
    pub(crate) async fn read_source<T, F>(
        &self,
        row: &Listed,
        read: impl Fn() -> F + Send + Sync,
    ) -> Result<T, TransferError>
    where
        F: Future<Output = Result<T, TransferError>> + Send,
    {
        let is_sync = self.job.reports_failures && self.job.mode.rules().is_some();
        let error = match read().await {
            Err(error) if is_sync && is_internal_error(&error) => error,
            result => return result,
        };
        let witnesses = self.listing.page(None)?.into_iter();
        let witnesses =
            witnesses.filter(|other| other.mount == row.mount && other.path != row.path && other.size() > 0);
        let witnesses: Vec<_> = witnesses.take(WITNESSES).map(|other| self.source(&other).1).collect();
        if witnesses.is_empty() {
            return Err(error);
        }
        let (backend, path) = self.source(row);
        Box::pin(blame_after(error, &**backend, &path, &witnesses, read)).await
    }
}
