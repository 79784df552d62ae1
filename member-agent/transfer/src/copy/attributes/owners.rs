//! Keeps the numeric owners of a mirror's entries, and the times of its directories and links.
//!
//! Manifests record none of these, so a version has the same root with and without them. A pass collects them right
//! after its listing, and applies them last, when nothing changes the directories any more. An object store has no
//! owners, so a copy there keeps them in one object, the [`table`].

mod collected;
mod table;

use std::sync::Arc;

use fluvial_base::copies::file_report::FileReason;
use fluvial_base::manifest::Entry;
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::backend::owners::{BATCH, OwnerChange, Owners, Ownership, SetOwners};
use fluvial_stores::backend::{Reader, Tag, written_mode};
use fluvial_stores::error::TransferError;
use fluvial_stores::open::OpenMount;
use nix::libc::{S_IFDIR, S_IFLNK, S_IFMT, S_IFREG};

use crate::copy::state::pass::Pass;
use crate::records::journal::{Done, DoneFile};
use crate::records::listing::Listed;

/// Returns the error for a backend that cannot store file owners.
fn has_no_owners(backend: &dyn Reader) -> TransferError {
    let what = format!("owners are kept only between folders, claims and buckets, which {} is not", backend.name());
    TransferError::BadJob { what }
}

/// Returns the interface that sets owners at the target, or `None` if the target is an object store.
fn setter(pass: &Pass) -> Result<Option<&dyn SetOwners>, TransferError> {
    if !pass.target.capabilities().has_directories() {
        return Ok(None);
    }
    pass.target.as_owners().and_then(Owners::as_writable).map(Some).ok_or_else(|| has_no_owners(&*pass.target))
}

/// Reads the owners of all listed entries. Fails if either end cannot have owners.
pub(crate) async fn collect(pass: &Arc<Pass>) -> Result<(), TransferError> {
    // Fail early if the target cannot store owners.
    setter(pass)?;
    collected::create(&pass.listing)?;
    for (number, mount) in pass.sources.iter().enumerate() {
        if !mount.backend.capabilities().has_directories() {
            table::load(pass, mount).await?;
            continue;
        }
        look_up(pass, mount, vec![mount.path.clone()]).await?;
        let mut page = pass.listing.page(None)?;
        while let Some(last) = page.last().map(|row| row.path.clone()) {
            page.retain(|row| row.mount == number && row.path.strip_prefix(&mount.path).is_some());
            for rows in page.chunks(BATCH) {
                look_up(pass, mount, rows.iter().map(|row| row.path.clone()).collect()).await?;
            }
            page = pass.listing.page(Some(&last))?;
        }
    }
    Ok(())
}

/// Reads the owners of `paths` from a source that has directories, and stores them in the listing's database.
async fn look_up(pass: &Arc<Pass>, mount: &OpenMount, paths: Vec<RelativePath>) -> Result<(), TransferError> {
    let source = mount.backend.as_owners().ok_or_else(|| has_no_owners(&*mount.backend))?;
    let below: Vec<_> = paths.iter().map(|path| mount.below(path)).collect();
    let owners = source.owners(&below).await?;
    let rows: Vec<_> = paths.into_iter().zip(owners).filter_map(|(path, owner)| Some((path, owner?))).collect();
    pass.blocking(move |pass| collected::put(&pass.listing, &rows)).await
}

/// Adapts the ownership `found` at the source to the `entry` that was copied. Returns `None` if `found` describes a
/// different entry.
///
/// `is_live` means that `found` was read from a file system, where the file may have been written since, so its size
/// and time may differ. Otherwise it comes from a stored table of owners, and must match the file exactly.
fn fitted(found: Ownership, entry: &Entry, is_live: bool) -> Option<Ownership> {
    match (entry, found.mode & S_IFMT) {
        (Entry::Directory { .. }, S_IFDIR) | (Entry::Symlink { .. }, S_IFLNK) => Some(found),
        (Entry::File(file), S_IFREG) => {
            let copied = Ownership {
                mode: S_IFREG | written_mode(file.mode),
                mtime_ns: file.mtime_ns,
                size: file.size,
                ..found
            };
            // Keep setuid and setgid only if `found` has the size, time and other mode bits of the copied file.
            let is_same = copied == Ownership { mode: written_mode(found.mode), ..found };
            if is_same { Some(found) } else { is_live.then_some(copied) }
        }
        _ => None,
    }
}

/// Returns the journal's record of a listed entry, and the ownership that its copy should get.
///
/// Returns `None` if the entry was not copied, or is a directory that exists only because a source is mounted in it.
/// Fails if any other entry has no matching ownership.
fn wanted(pass: &Pass, row: &Listed) -> Result<Option<(DoneFile, Ownership)>, TransferError> {
    let reported = pass.listing.reported(&row.path)?;
    if reported.is_some_and(|reason| reason.is_failure() || reason == FileReason::Vanished) {
        return Ok(None);
    }
    let Some(done) = pass.journal.done_file(&pass.job.id, &row.path)? else { return Ok(None) };
    let source = &pass.sources.get(row.mount).unwrap_or(&pass.sources[0]).backend;
    let is_live = source.capabilities().has_directories();
    match collected::get(&pass.listing, &row.path)?.and_then(|found| fitted(found, &done.entry, is_live)) {
        Some(ownership) => Ok(Some((done, ownership))),
        None if pass.sources.iter().any(|mount| mount.path.strip_prefix(&row.path).is_some()) => Ok(None),
        None if is_live => {
            Err(TransferError::Changed { backend: source.name().to_owned(), path: row.path.to_string() })
        }
        None => Err(TransferError::Incomplete {
            what: format!(
                "the files are copied, but {} has no owner for {:?}: it has only those of its last sync with --keep-owners",
                source.name(),
                row.path.as_str()
            ),
        }),
    }
}

/// Sets the owners of the copied entries. If the target is an object store, writes its table of owners instead.
pub(crate) async fn apply(pass: &Arc<Pass>) -> Result<(), TransferError> {
    let root = RelativePath::root();
    // The top directory has no row in the listing.
    let top_ownership =
        collected::get(&pass.listing, &root)?.filter(|top_ownership| top_ownership.mode & S_IFMT == S_IFDIR);
    let Some(target) = setter(pass)? else {
        return table::store(pass, top_ownership, |pass, row| Ok(wanted(pass, row)?.map(|(_, ownership)| ownership)))
            .await;
    };
    let mut page = pass.listing.page(None)?;
    while let Some(last_path) = page.last().map(|row| row.path.clone()) {
        let owners_of_page = move |pass: &Pass| page.iter().filter_map(|row| wanted(pass, row).transpose()).collect();
        let entries: Vec<_> = pass.blocking(owners_of_page).await?;
        for batch in entries.chunks(BATCH) {
            set(pass, target, batch).await?;
        }
        page = pass.listing.page(Some(&last_path))?;
    }
    if let Some(top_ownership) = top_ownership {
        let no_tag = Tag(String::new());
        let top_directory =
            DoneFile { path: root, entry: Entry::DIRECTORY, source_tag: no_tag.clone(), target_tag: no_tag };
        set(pass, target, &[(top_directory, top_ownership)]).await?;
    }
    pass.target.sync(&[]).await
}

/// Sets owners, and records the tags that result, so that the next pass finds the files unchanged.
async fn set(pass: &Arc<Pass>, target: &dyn SetOwners, entries: &[(DoneFile, Ownership)]) -> Result<(), TransferError> {
    let change = |(done, ownership): &(DoneFile, Ownership)| OwnerChange {
        path: done.path.clone(),
        tag: done.target_tag.clone(),
        ownership: *ownership,
    };
    let changes: Vec<_> = entries.iter().map(change).collect();
    let tags = target.set_owners(&changes).await?;
    let mut retagged = Vec::new();
    for ((done, _), tag) in entries.iter().zip(tags) {
        let changed = || TransferError::Changed { backend: pass.target.name().to_owned(), path: done.path.to_string() };
        let target_tag = tag.ok_or_else(changed)?;
        if !done.entry.is_directory() && target_tag != done.target_tag {
            retagged.push(Done::File(DoneFile { target_tag, ..done.clone() }));
        }
    }
    pass.blocking(move |pass| pass.journal.record(&pass.job.id, &retagged)).await
}
