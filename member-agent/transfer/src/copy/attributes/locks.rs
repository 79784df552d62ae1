//! Gives the objects of a verified mirror the retention dates and legal holds of the source's objects.
//!
//! A lock can change while an object's ETag and time do not, so each pass asks about every object of the source.
//!
//! Invariants: a lock is set only on the version that the journal records as verified, because a retention in
//! compliance mode cannot be undone; a lock counts only once the target shows it; no lock is ever removed or shortened.
//! Locks that the copy has beyond those of the source are reported, and so are locked old versions, which no copy has.

use std::sync::Arc;

use fluvial_base::copies::file_report::{FileReason, ReportedFile};
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::reporting::causes::chain;
use fluvial_stores::backend::Reader;
use fluvial_stores::backend::objects::Objects;
use fluvial_stores::backend::objects::locks::{Locks, OldVersion};
use fluvial_stores::error::TransferError;
use fluvial_stores::open::OpenMount;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use jiff::Timestamp;

use crate::copy::state::pass::Pass;
use crate::flow::Step;
use crate::records::listing::{Listed, Rows, tag_in};

/// How many objects are worked on at the same time, at most. Flow control decides how many of them have a request in
/// flight.
const CONCURRENT_OBJECTS: usize = 256;

/// Returns the bucket behind a backend. Fails for any other kind of backend, which cannot have object locks.
fn bucket(backend: &dyn Reader) -> Result<&Objects, TransferError> {
    let what = || format!("locks cannot be kept, because {} is not a bucket that this agent reaches", backend.name());
    Objects::behind(backend).ok_or_else(|| TransferError::BadJob { what: what() })
}

/// Fails before anything is written if the target's bucket has no Object Lock although a source's has, or if the
/// credentials may not read a source's locks.
pub(crate) async fn check(pass: &Arc<Pass>) -> Result<(), TransferError> {
    let target = bucket(&*pass.target)?;
    for (mount_index, mount) in pass.sources.iter().enumerate() {
        let source = bucket(&*mount.backend)?;
        let source_has_locks = source.has_object_lock().await;
        if source_has_locks == Some(true) && target.has_object_lock().await == Some(false) {
            let why =
                format!("its bucket has no Object Lock, so it cannot keep the locks of {}: enable it", source.name());
            return Err(TransferError::BadLocation { uri: target.name().to_owned(), why });
        }
        if source_has_locks != Some(false)
            && let Some(row) = pass.blocking(move |pass| first_file(pass, mount_index)).await?
        {
            source.require_lock_access(&mount.below(&row.path)).await?;
        }
    }
    Ok(())
}

/// Adds to the report of a dry run what the pass would not keep: storage classes, and locked old versions.
pub(crate) async fn preview(pass: &Pass) -> Result<(), TransferError> {
    let target = bucket(&*pass.target)?;
    for mount in &pass.sources {
        for (class, count) in bucket(&*mount.backend)?.listed_classes() {
            if target.keeps_classes() && target.lacks_class(&class).await? {
                let why = format!(
                    "the target has no storage class {class}, so its default class applies to {count} of the objects"
                );
                let row = row_name(&mount.path, &format!("?storageClass={class}"));
                pass.listing.report(&ReportedFile::new(row, FileReason::MetadataDropped, why))?;
            }
        }
    }
    report_old_versions(pass).await
}

/// Returns the name of a report row about something that is not a file of the dataset, such as an old object version.
/// The name is prefixed with the path at which its source is mounted.
fn row_name(mount: &RelativePath, name: &str) -> String {
    if mount.is_root() { name.to_owned() } else { format!("{mount}/{name}") }
}

/// Reports the locked object versions that were overwritten or deleted at the source. They are not copied, so only the
/// source has them.
async fn report_old_versions(pass: &Pass) -> Result<(), TransferError> {
    for mount in &pass.sources {
        let source = bucket(&*mount.backend)?;
        let has_locks = source.has_object_lock().await;
        // `next_page_token` selects the next page of old versions. It is empty for the first page, and `None` when
        // there is nothing more to list.
        let mut next_page_token = (has_locks != Some(false)).then(String::new);
        while let Some(page_token) = next_page_token.take() {
            let (versions, returned_token) =
                match pass.flow.request(Step::Source, source.list_old_versions(&page_token)).await {
                    Ok(page) => page,
                    // The store supports neither Object Lock queries nor version listings, so it has no locked
                    // versions.
                    Err(TransferError::Server { status: 200 | 400 | 501, .. }) if has_locks.is_none() => break,
                    Err(error) if error.backend_refusing_file().is_some() => {
                        let why = format!("old versions that are locked may stay behind unnoticed: {}", chain(&error));
                        let row = row_name(&mount.path, "?versions");
                        pass.listing.report(&ReportedFile::new(row, FileReason::MetadataDropped, why))?;
                        break;
                    }
                    Err(error) => return Err(error),
                };
            let checks: Vec<_> = versions.iter().map(|old| report_if_locked(pass, mount, old)).collect();
            stream::iter(checks).buffer_unordered(CONCURRENT_OBJECTS).try_collect::<()>().await?;
            next_page_token = Some(returned_token)
                .filter(|returned_token| !returned_token.is_empty() && *returned_token != page_token);
        }
    }
    Ok(())
}

/// Reports an old object version that is locked, or whose locks cannot be read, as not copied.
async fn report_if_locked(pass: &Pass, mount: &OpenMount, old: &OldVersion) -> Result<(), TransferError> {
    let locks = Box::pin(bucket(&*mount.backend)?.locks_of(old));
    let why = match pass.flow.request(Step::Source, locks).await {
        Ok(locks) => locks.describe(Timestamp::now()).map(|locks| format!("this one has {locks}")),
        // The version has been removed since it was listed, as by a lifecycle rule, so it was not locked.
        Err(TransferError::NotFound { .. }) => None,
        Err(error) if error.backend_refusing_file().is_some() => {
            Some(format!("this one may be locked: {}", chain(&error)))
        }
        Err(error) => return Err(error),
    };
    let Some(why) = why else { return Ok(()) };
    let row = row_name(&mount.path, &format!("{}?versionId={}", old.name, old.id));
    pass.listing.report(&ReportedFile::new(
        row,
        FileReason::Unsupported,
        format!("old versions are not copied, and {why}"),
    ))
}

/// Returns the first listed entry of the source with the index `mount` that is not a directory.
fn first_file(pass: &Pass, mount: usize) -> Result<Option<Listed>, TransferError> {
    let mut rows = Rows::of(&pass.listing);
    while let Some(row) = rows.next()? {
        if row.mount == mount && !row.entry.is_directory() {
            return Ok(Some(row));
        }
    }
    Ok(None)
}

/// Copies the locks of all listed objects to the target, and returns how many objects got a lock. An object whose locks
/// could not be kept is reported as a failure.
pub(crate) async fn apply(pass: &Arc<Pass>) -> Result<u64, TransferError> {
    Box::pin(report_old_versions(pass)).await?;
    let may_be_locked = bucket(&*pass.target)?.has_object_lock().await != Some(false);
    let mut locked_count = 0;
    let mut last_path = None;
    loop {
        let page = pass.blocking(move |pass| pass.listing.page(last_path.as_ref())).await?;
        let Some(last_row) = page.last() else { return Ok(locked_count) };
        last_path = Some(last_row.path.clone());
        let files = page.iter().filter(|row| !row.entry.is_directory());
        let objects: Vec<_> = files.map(|row| lock_or_report(pass, row, may_be_locked)).collect();
        let results: Vec<bool> = stream::iter(objects).buffer_unordered(CONCURRENT_OBJECTS).try_collect().await?;
        locked_count += results.into_iter().filter(|is_locked| *is_locked).count() as u64;
    }
}

/// Copies an object's locks, and returns whether it got one. An error that concerns only this object goes into the
/// report instead of failing the pass.
async fn lock_or_report(pass: &Pass, row: &Listed, may_be_locked: bool) -> Result<bool, TransferError> {
    let (reason, why) = match Box::pin(lock(pass, row, may_be_locked)).await {
        Ok(is_locked) => return Ok(is_locked),
        Err(error) if error.is_transient() => return Err(error),
        Err(error @ (TransferError::Changed { .. } | TransferError::NotFound { .. })) => (FileReason::Changing, error),
        Err(error) if error.backend_refusing_file().is_some() => (FileReason::Refused, error),
        Err(error) => return Err(error),
    };
    pass.report(&row.path, reason, &format!("its locks were not kept: {}", chain(&why))).map(|()| false)
}

/// Reports that an object's copy differs in its locks or storage class. If the report has a row for the object already,
/// `why` is appended to that row's message.
fn report_difference(pass: &Pass, path: &RelativePath, why: &str) -> Result<(), TransferError> {
    let Some(earlier) = pass.listing.row_of(path.as_str())? else {
        return pass.report(path, FileReason::MetadataDropped, why);
    };
    // Keep the earlier reason only if it already says that something was left out. A reason that only tells how the
    // object was copied would hide the lost metadata.
    let reason = if earlier.reason.is_left_out() { earlier.reason } else { FileReason::MetadataDropped };
    pass.report(path, reason, &format!("{}; {why}", earlier.message))
}

/// Sets the locks of a source object that its verified copy lacks, and reports other differences. Returns whether it
/// set any. `may_be_locked` says whether the target's bucket can have locks.
async fn lock(pass: &Pass, row: &Listed, may_be_locked: bool) -> Result<bool, TransferError> {
    let Some(copied_file) = pass.journal.done_file(&pass.job.id, &row.path)? else { return Ok(false) };
    let (backend, path) = pass.source(row);
    let source = bucket(&**backend)?;
    let target = bucket(&*pass.target)?;
    let changed_error =
        |end: &Objects| TransferError::Changed { backend: end.name().to_owned(), path: row.path.to_string() };

    let source_version = pass.flow.request(Step::Source, source.current_version(&path)).await?;
    let missing_from = |copy_locks: &Locks| source_version.locks.missing_in(copy_locks, Timestamp::now());
    let wanted_class = source_version.storage_class.as_ref().filter(|_| target.keeps_classes());
    let report_surplus = |copy_locks: &Locks| {
        let Some(surplus) = copy_locks.missing_in(&source_version.locks, Timestamp::now()).describe(Timestamp::now())
        else {
            return Ok(());
        };
        let why = format!("unlike the source, its copy has {surplus}, and Fluvial weakens no lock");
        report_difference(pass, &row.path, &why)
    };

    // If the source has no lock and no storage class to keep, only locks that the copy alone has are reported.
    if missing_from(&Locks::default()).is_empty() && wanted_class.is_none() {
        if may_be_locked {
            report_surplus(&pass.flow.request(Step::Target, target.current_version(&row.path)).await?.locks)?;
        }
        return Ok(false);
    }

    // A lock may be irreversible, so both ends must still have the versions that were copied and verified.
    if source_version.tag.0 != tag_in(&copied_file.source_tag) {
        return Err(changed_error(source));
    }
    let target_version = pass.flow.request(Step::Target, target.current_version(&row.path)).await?;
    if target_version.tag != copied_file.target_tag {
        return Err(changed_error(target));
    }
    if let Some(class) = wanted_class.filter(|class| target_version.storage_class.as_ref() != Some(class))
        // If the store refused the class when the object was written, the report names the class already.
        && !pass.listing.row_of(row.path.as_str())?.is_some_and(|file| file.message.contains(class.as_str()))
    {
        let why = format!("its copy does not have the storage class {class}, and is not written again for that");
        report_difference(pass, &row.path, &why)?;
    }

    // Set the missing locks, and read them back to confirm that the store applied them.
    let missing_locks = missing_from(&target_version.locks);
    if missing_locks.is_empty() {
        return report_surplus(&target_version.locks).map(|()| false);
    }
    pass.flow.request(Step::Target, target.lock(&row.path, &target_version, &missing_locks)).await?;
    let after_locking = pass.flow.request(Step::Target, target.current_version(&row.path)).await?;
    if !missing_from(&after_locking.locks).is_empty() {
        let why = "the store took its locks but does not show them, or the credentials may not read them".to_owned();
        return Err(TransferError::BadEntry { backend: target.name().to_owned(), name: row.path.to_string(), why });
    }
    report_surplus(&after_locking.locks).map(|()| true)
}
