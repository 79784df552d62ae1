//! Gives the objects of a verified mirror the retention dates and legal holds of the source's objects.
//!
//! A lock can change while an object's ETag and time do not, so each pass asks about every object of the source.
//!
//! Invariants: a lock is set only on the version that the journal records as verified, because a retention in compliance
//! mode cannot be undone; a lock counts only once the target shows it; no lock is ever removed or shortened.

use std::sync::Arc;

use fluvial_base::causes::chain;
use fluvial_base::file_report::{FileReason, ReportedFile};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use jiff::Timestamp;

use super::shared::Shared;
use crate::TransferError;
use crate::backend::Reader;
use crate::backend::objects::Objects;
use crate::backend::objects::locks::Locks;
use crate::flow::Step;
use crate::records::listing::{Listed, Rows, tag_in};

/// How many objects are worked on at once, at most. Flow control decides how many of them have a request in flight.
const CONCURRENT_OBJECTS: usize = 256;

fn bucket(backend: &dyn Reader) -> Result<&Objects, TransferError> {
    let what = || format!("locks cannot be kept, because {} is not a bucket that this agent reaches", backend.name());
    Objects::behind(backend).ok_or_else(|| TransferError::BadJob { what: what() })
}

/// Fails, before anything is written, if the target cannot have the source's locks or the source would hide them.
pub(super) async fn check(shared: &Arc<Shared>) -> Result<(), TransferError> {
    let target = bucket(&*shared.target)?;
    for (number, mount) in shared.sources.iter().enumerate() {
        let source = bucket(&*mount.backend)?;
        let has_locks = source.has_object_lock().await;
        if has_locks == Some(true) && target.has_object_lock().await == Some(false) {
            let why =
                format!("its bucket has no Object Lock, so it cannot keep the locks of {}: enable it", source.name());
            return Err(TransferError::BadLocation { uri: target.name().to_owned(), why });
        }
        if has_locks != Some(false)
            && let Some(row) = shared.blocking(move |shared| first_file(shared, number)).await?
        {
            source.require_lock_access(&mount.below(&row.path)).await?;
        }
    }
    Ok(())
}

fn first_file(shared: &Shared, mount: usize) -> Result<Option<Listed>, TransferError> {
    let mut rows = Rows::of(&shared.listing);
    while let Some(row) = rows.next()? {
        if row.mount == mount && !row.entry.is_directory() {
            return Ok(Some(row));
        }
    }
    Ok(None)
}

/// Returns how many objects got a lock. An object whose locks could not be kept is reported as a failure.
pub(super) async fn apply(shared: &Arc<Shared>) -> Result<u64, TransferError> {
    let mut locked = 0;
    let mut after = None;
    loop {
        let page = shared.blocking(move |shared| shared.listing.page(after.as_ref())).await?;
        let Some(last) = page.last() else { return Ok(locked) };
        after = Some(last.path.clone());
        let files = page.iter().filter(|row| !row.entry.is_directory());
        let objects: Vec<_> = files.map(|row| lock_or_report(shared, row)).collect();
        let results: Vec<bool> = stream::iter(objects).buffer_unordered(CONCURRENT_OBJECTS).try_collect().await?;
        locked += results.into_iter().filter(|is_locked| *is_locked).count() as u64;
    }
}

async fn lock_or_report(shared: &Shared, row: &Listed) -> Result<bool, TransferError> {
    let (reason, why) = match Box::pin(lock(shared, row)).await {
        Ok(is_locked) => return Ok(is_locked),
        Err(error) if error.is_transient() => return Err(error),
        Err(error @ (TransferError::Changed { .. } | TransferError::NotFound { .. })) => (FileReason::Changing, error),
        Err(error) => (FileReason::Refused, error),
    };
    shared.report(&row.path, reason, &format!("its locks were not kept: {}", chain(&why))).map(|()| false)
}

/// Returns whether the object got a lock.
async fn lock(shared: &Shared, row: &Listed) -> Result<bool, TransferError> {
    let Some(done) = shared.journal.done_file(&shared.job.id, &row.path)? else { return Ok(false) };
    let (backend, path) = shared.source(row);
    let source = bucket(&**backend)?;
    let target = bucket(&*shared.target)?;
    let changed = |end: &Objects| TransferError::Changed { backend: end.name().to_owned(), path: row.path.to_string() };

    let wanted = shared.flow.request(Step::Source, source.current_version(&path)).await?;
    let lacks = |present: &Locks| wanted.locks.missing_in(present, Timestamp::now());
    let wanted_class = wanted.storage_class.as_ref().filter(|_| target.keeps_classes());
    if lacks(&Locks::default()).is_empty() && wanted_class.is_none() {
        return Ok(false);
    }
    if wanted.tag.0 != tag_in(&done.source_tag) {
        return Err(changed(source));
    }
    let present = shared.flow.request(Step::Target, target.current_version(&row.path)).await?;
    if present.tag != done.target_tag {
        return Err(changed(target));
    }
    if let Some(class) = wanted_class.filter(|class| present.storage_class.as_ref() != Some(class)) {
        let why = format!("its copy does not have the storage class {class}, and is not written again for that");
        shared.listing.add_to_report(&ReportedFile::new(&row.path, FileReason::MetadataDropped, why))?;
    }
    let missing = lacks(&present.locks);
    if missing.is_empty() {
        return Ok(false);
    }
    shared.flow.request(Step::Target, target.lock(&row.path, &present, &missing)).await?;
    let shown = shared.flow.request(Step::Target, target.current_version(&row.path)).await?;
    if !lacks(&shown.locks).is_empty() {
        let why = "the store took its locks but does not show them, or the credentials may not read them".to_owned();
        return Err(TransferError::BadEntry { backend: target.name().to_owned(), name: row.path.to_string(), why });
    }
    Ok(true)
}
