//! Makes the [`Account`] of a pass from the source's listing, the target's listing after the pass, the journal and the
//! report.
//!
//! [`begin`] classifies what only the target has, and completes the report, so that every difference has a row. A row
//! for a directory covers the entries below it that have no row of their own. [`finish`] classifies the source's
//! entries once the report is final. The totals of both ends come from the listings, so a mistake shows as an account
//! that does not add up.

use fluvial_base::copies::account::{Account, Class};
use fluvial_base::copies::file_report::{FileReason, ReportedFile};
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::backend::{raw_keys, skipped};
use fluvial_stores::error::TransferError;

use crate::copy::job::CopyReport;
use crate::copy::plan::retained::{FOREIGN, LOST_AND_FOUND, Retained};
use crate::copy::state::pass::Pass;
use crate::copy::state::verbatim;
use crate::records::listing::scope::Scope;
use crate::records::listing::{Listed, Listing};

const EXCLUDED: &str = "the filter excludes it, so it stays at the target as it is";
const RETAINED: &str = "it has left the source, and was not removed from the target";

/// Begins the pass's account (its counts of entries by class) by counting and reporting the entries that only the
/// target has. Those are all among the `unsettled` paths.
pub(crate) fn begin(pass: &Pass, at_target: &Listing, unsettled: &[RelativePath]) -> Result<Account, TransferError> {
    report_losses(pass)?;
    let account = Account { target: at_target.sums()?.files, ..Account::default() };
    let mut extras = Extras { pass, at_target, filters: Retained::new(pass)?, enclosing: Vec::new(), account };
    let scope = Scope::around(unsettled);
    let mut source_rows = scope.rows(&pass.listing);
    let mut target_entries = scope.rows(at_target);
    while let Some(target_row) = target_entries.next()? {
        let row = source_rows.seek(&target_row.path)?;
        extras.add(&target_row, row.as_ref())?;
    }
    at_target.for_each_reported(|file| extras.add_unlisted(&file))?;
    Ok(extras.account)
}

/// Completes the account by counting the source's entries by class, and returns the report with it. Every file counts
/// as equal unless the report says that the target lacks it.
pub(crate) fn finish(
    pass: &Pass,
    target_listing: &Listing,
    mut account: Account,
    report: CopyReport,
) -> Result<CopyReport, TransferError> {
    account.source = pass.listing.sums()?.files;
    account.equal = account.source;
    pass.listing.for_each_reported(|file| {
        let class = Class::of(file.reason);
        if !class.is_lacking() {
            return Ok(());
        }
        let row = pass.listing.entry_named(&file.path)?;
        let target_row = target_listing.entry_named(&file.path)?;
        if is_refused_removal(file.reason, row.as_ref(), target_row.as_ref()) {
            return Ok(());
        }
        // A listed file has been counted as equal, which is now corrected. An entry that the listing has left out, or
        // has only as a directory, has not been counted at all.
        let is_listed = row.is_some_and(|row| !row.entry.is_directory());
        if is_listed {
            account.equal -= 1;
        } else {
            account.source += 1;
        }
        account.add(class, 1);
        // The entry is outdated if the target still has something under its name. For a key that is not a valid path,
        // the target's listing uses an escaped path, so look there too.
        let may_be_key = file.reason == FileReason::Unsupported || (is_listed && file.reason.is_failure());
        let has_key = may_be_key && target_listing.get_raw(&file.path)?.is_some();
        let has_entry = has_key || target_row.is_some_and(|target_row| !target_row.entry.is_directory());
        let has_unlisted = target_listing.reason_of(&file.path)? == Some(FileReason::Unsupported);
        account.outdated += u64::from(has_entry || has_unlisted);
        Ok(())
    })?;
    account.lost_attributes = report.files.count(FileReason::MetadataDropped);
    account.record(&report.changes);
    if report.stopped_by.is_some() || !pass.job.mode.is_in_place() {
        // The report's removals were only planned, or are counted against the previous copy. The account needs those
        // that this pass has carried out.
        account.removed = pass.tally().all_removed();
    }
    if !account.adds_up() {
        tracing::warn!(?account, "the account of a copy does not add up to its listings");
    }
    Ok(CopyReport { account: Some(account), outer_links: pass.listing.outer_links()?, ..report })
}

/// Reports the files whose attributes the target dropped in earlier runs and passes, as recorded in the journal.
pub(crate) fn report_losses(pass: &Pass) -> Result<(), TransferError> {
    let mut cursor = None;
    loop {
        let page = pass.journal.losses(&pass.job.id, cursor.as_ref())?;
        let Some((last_path, _)) = page.last() else { return Ok(()) };
        cursor = Some(last_path.clone());
        for (path, message) in page {
            // If a dry run has reported the file, the real pass would write it again, which may restore its attributes.
            let is_planned = pass.job.dry_run && pass.listing.reported(&path)?.is_some();
            if !is_planned && pass.listing.get(&path)?.is_some() {
                pass.report(&path, FileReason::MetadataDropped, &message)?;
            }
        }
    }
}

/// Whether a failure is the target's refusal to remove an entry that only the target has. It then concerns no entry of
/// the source.
fn is_refused_removal(reason: FileReason, row: Option<&Listed>, target_row: Option<&Listed>) -> bool {
    reason == FileReason::Refused && row.is_none() && target_row.is_some()
}

/// Classifies the entries that only the target has. It must be given them in path order.
struct Extras<'a> {
    pass: &'a Pass,
    at_target: &'a Listing,
    filters: Retained<'a>,
    /// The directories around the next entry that have a row in the report, outermost first.
    enclosing: Vec<(RelativePath, FileReason)>,
    account: Account,
}

impl Extras<'_> {
    /// Counts and reports an entry of the target, unless it is already counted as an entry of the source. `row` is the
    /// source's entry at the same path, if any.
    fn add(&mut self, target_row: &Listed, row: Option<&Listed>) -> Result<(), TransferError> {
        let Pass { job, listing, .. } = self.pass;
        let path = &target_row.path;
        let is_directory = target_row.entry.is_directory();
        self.enclosing.retain(|(directory, _)| path.strip_prefix(directory).is_some());
        let reported_reason = listing.reported(path)?;
        // Whether the source has this entry, but it was not copied. `finish` counts such entries.
        let is_lacking = reported_reason
            .is_some_and(|reason| Class::of(reason).is_lacking() && !is_refused_removal(reason, row, Some(target_row)))
            || (row.is_none() && raw_keys::is_raw(path) && listing.has_left_out(path)?)
            || verbatim::is_copy_of_failed_file(self.pass, path)?;
        if is_lacking || row.is_some_and(|row| row.entry.is_directory() == is_directory) {
            // If the source could not provide this directory, its contents there are unknown, and its row in the report
            // covers them. That does not apply if the row is only about an object of the same name.
            let hides_entries =
                |reason: &FileReason| is_directory && is_lacking && (row.is_none() || reason.is_failure());
            self.enclosing.extend(reported_reason.filter(hides_entries).map(|reason| (path.clone(), reason)));
            return Ok(());
        }
        if is_directory && job.is_volume && path.as_str() == LOST_AND_FOUND {
            return Ok(());
        }
        // A marker object that only represents one of the source's directories is not a file of the target.
        if verbatim::stands_for_directory(self.pass, path)? && !self.filters.is_excluded(target_row) {
            self.account.target -= 1;
            return Ok(());
        }

        let (reason, message) = self.classify(target_row, reported_reason)?;
        let has_children = is_directory && self.at_target.has_children(path)?;
        if !is_directory {
            self.account.add(Class::of(reason), 1);
        } else if !has_children && !self.at_target.has_marker(path)? {
            self.account.extra_directories += 1;
        }
        // A cutover excludes from the dataset every path that the report calls foreign, with everything below it. So a
        // directory that merely holds foreign files gets no row, and those files are named one by one.
        let needs_row = reported_reason.is_none()
            && !(has_children && reason == FileReason::Foreign)
            && !self.is_covered(path, reason)?;
        if needs_row {
            self.pass.report(path, reason, message)?;
        }
        if has_children && (needs_row || reported_reason == Some(reason)) {
            self.enclosing.push((path.clone(), reason));
        }
        Ok(())
    }

    /// Whether an entry needs no row in the report, because the row of an enclosing directory already says the same.
    fn is_covered(&self, path: &RelativePath, reason: FileReason) -> Result<bool, TransferError> {
        // A marker's escaped path does not lie below its directory, so `enclosing` does not apply to it. Look up its
        // directory and that directory's parents in the report instead.
        for directory in std::iter::successors(raw_keys::marked_directory(path), RelativePath::parent) {
            if let Some(above) = self.pass.listing.reported(&directory)? {
                return Ok(above == reason);
            }
        }
        Ok(self.enclosing.last().is_some_and(|(_, above)| *above == reason || Class::of(*above).is_lacking()))
    }

    /// Returns why the target has an entry that the source lacks, as a reason and a message for the report. `own_row`
    /// is the reason that the report has for it already.
    fn classify(
        &self,
        target_row: &Listed,
        own_row: Option<FileReason>,
    ) -> Result<(FileReason, &'static str), TransferError> {
        let Pass { job, journal, .. } = self.pass;
        if own_row == Some(FileReason::Foreign) {
            return Ok((FileReason::Foreign, FOREIGN));
        }
        if self.filters.is_excluded(target_row) {
            return Ok((FileReason::Excluded, EXCLUDED));
        }
        let is_recorded = journal.done_file(&job.id, &target_row.path)?.is_some()
            || journal.has_intent(&job.id, &target_row.path)?
            || verbatim::is_own_marker(self.pass, target_row)?;
        Ok(if is_recorded { (FileReason::Retained, RETAINED) } else { (FileReason::Foreign, FOREIGN) })
    }

    /// Counts and reports an entry of the target that cannot be a row of a listing, such as a special file. `file` is
    /// its row in the report of the target's listing; other rows are ignored.
    fn add_unlisted(&mut self, file: &ReportedFile) -> Result<(), TransferError> {
        // The row may be out of date, because this pass may have written a file in the entry's place.
        let is_replaced =
            self.at_target.entry_named(&file.path)?.is_some_and(|target_row| !target_row.entry.is_directory());
        let is_lost_and_found = self.pass.job.is_volume && file.path == LOST_AND_FOUND;
        if file.reason != FileReason::Unsupported || is_replaced || is_lost_and_found {
            return Ok(());
        }
        self.account.target += 1;
        let reported_reason = self.pass.listing.reason_of(&file.path)?;
        if reported_reason.is_some_and(|reason| Class::of(reason).is_lacking()) {
            return Ok(());
        }
        let (reason, message) = if self.filters.excludes_key(&skipped::name_for_filters(file)) {
            (FileReason::Excluded, EXCLUDED)
        } else if verbatim::is_recorded(self.pass, &file.path)? {
            (FileReason::Retained, RETAINED)
        } else {
            (FileReason::Foreign, FOREIGN)
        };
        self.account.add(Class::of(reason), 1);
        if reported_reason.is_none() {
            self.pass.listing.report(&ReportedFile::new(&file.path, reason, message))?;
        }
        Ok(())
    }
}
