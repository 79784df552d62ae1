//! The modes of a copy's directories.
//!
//! A directory gets its mode before anything is written into it, so an unfinished copy shows others no more than the source
//! does. Its owner keeps full access until the copy is verified, or a read-only directory could not be filled.

use std::sync::Arc;

use fluvial_base::manifest::{Entry, RelativePath};
use futures::{StreamExt as _, TryStreamExt as _, stream};

use crate::TransferError;
use crate::backend::local::blocking;
use crate::backend::{Detail, StorageBackend};
use crate::listing::{Listed, Listing, OpenMount, top_mode};

/// Read, write and search for the owner.
const OWNER: u32 = 0o700;
/// Directories of a store that are asked for their modes together.
const CONCURRENT_LOOKUPS: usize = 32;

/// Makes a directory that the copy can write into.
pub(super) async fn create(
    target: Arc<dyn StorageBackend>,
    path: RelativePath,
    mode: u32,
    empty: bool,
) -> Result<(), TransferError> {
    target.make_directory(&path, empty).await?;
    target.set_directory_mode(&path, mode | OWNER).await
}

/// Gives the top directory, which no manifest describes, the mode of the source's.
pub(super) async fn create_top(sources: &[OpenMount], target: &Arc<dyn StorageBackend>) -> Result<(), TransferError> {
    let Some(mode) = top_mode(sources).await? else { return Ok(()) };
    create(target.clone(), RelativePath::root(), mode, false).await
}

/// Adds the modes that a listing of [`Detail::Tags`] lacks.
pub(super) async fn read_modes(listing: &Listing, sources: &[OpenMount]) -> Result<(), TransferError> {
    let mut cursor = None;
    while let Some(page) = next_page(listing, &mut cursor).await? {
        let lookups: Vec<_> = page.iter().map(|row| read_mode(listing, &sources[row.mount], &row.path)).collect();
        stream::iter(lookups).buffer_unordered(CONCURRENT_LOOKUPS).try_collect::<()>().await?;
    }
    Ok(())
}

async fn read_mode(listing: &Listing, mount: &OpenMount, path: &RelativePath) -> Result<(), TransferError> {
    if mount.backend.source_detail() == Detail::Tags
        && let Some(below) = path.strip_prefix(&mount.path)
        && let Some(mode) = mount.backend.directory_mode(&below).await?
    {
        listing.set_directory_mode(path, mode)?;
    }
    Ok(())
}

/// Takes back the access that [`create`] added.
pub(super) async fn restrict(listing: &Listing, target: &dyn StorageBackend) -> Result<(), TransferError> {
    let mut cursor = None;
    while let Some(page) = next_page(listing, &mut cursor).await? {
        for row in page {
            if let Entry::Directory { mode } = row.entry
                && mode & OWNER != OWNER
            {
                target.set_directory_mode(&row.path, mode).await?;
            }
        }
    }
    Ok(())
}

async fn next_page(listing: &Listing, cursor: &mut Option<RelativePath>) -> Result<Option<Vec<Listed>>, TransferError> {
    let (listing, before) = (listing.clone(), cursor.take());
    let page = blocking(move || listing.directories(before.as_ref())).await?;
    *cursor = page.last().map(|row| row.path.clone());
    Ok(cursor.is_some().then_some(page))
}
