//! Remembers the file systems of target folders, so that a sync never fills the directory below a disk that is not
//! mounted. All functions but [`remember_storage`] block.

use std::path::{Path, PathBuf};

use fluvial_base::storage::place::{SourceFolder, StoreKind};
use fluvial_stores::access::location::Location;
use fluvial_stores::backend::local::blocking;
use fluvial_stores::error::TransferError;

use super::folders::identify;
use crate::records::journal::Journal;

/// The file system and the real path of a target, if it is a folder and the table of mounts can be read.
fn locate(target: &Location) -> Option<(SourceFolder, PathBuf)> {
    let place = target.place().filter(|place| place.kind == StoreKind::Folder)?;
    Some(identify(&Path::new("/").join(place.path))).filter(|(folder, _)| folder.place.is_some())
}

/// Returns the mount point and type of each remembered file system that should contain the path `real`, but is not
/// mounted there now. `folder` describes where `real` is at present.
fn missing(journal: &Journal, folder: &SourceFolder, real: &Path) -> Result<Vec<(String, String)>, TransferError> {
    let mut disks = journal.disks()?;
    disks.retain(|(mount_point, file_system)| {
        // The path is below the remembered mount point, but now belongs to a mount further up.
        let is_uncovered = real.starts_with(mount_point) && folder.mount_point.len() < mount_point.len();
        is_uncovered || (folder.mount_point == *mount_point && folder.file_system != *file_system)
    });
    Ok(disks)
}

/// Fails if the target lies below the mount point of a remembered file system that is not mounted there now.
pub(crate) fn check(journal: &Journal, target: &Location) -> Result<(), TransferError> {
    let Some((now, real)) = locate(target) else { return Ok(()) };
    let Some((mount_point, file_system)) = missing(journal, &now, &real)?.pop() else { return Ok(()) };
    Err(target.bad(format!(
        "Fluvial has written to the {file_system} file system at {mount_point}, which is not mounted there now; mount \
         it, or to write to the folder where it is now, sync once with --take-over"
    )))
}

/// Records the file system that a target folder is on now, and forgets any that it replaces.
pub(crate) fn remember(journal: &Journal, target: &Location) -> Result<(), TransferError> {
    let Some((now, real)) = locate(target) else { return Ok(()) };
    missing(journal, &now, &real)?.iter().try_for_each(|(mount_point, _)| journal.forget_disk(mount_point))?;
    record(journal, &now)
}

/// Records the file system of a Storage's folder, so that even the first sync notices when it is not mounted. It
/// forgets none, because only a sync that takes the folder over may give up a disk.
///
/// # Errors
/// If a remembered file system is not mounted at the folder now, or the journal cannot be read or written.
pub async fn remember_storage(journal: Journal, storage: Location) -> Result<(), TransferError> {
    if storage.place().is_none_or(|place| place.kind != StoreKind::Folder) {
        return Ok(());
    }
    blocking(move || {
        check(&journal, &storage)?;
        locate(&storage).map_or(Ok(()), |(now, _)| record(&journal, &now))
    })
    .await
}

/// The root file system is not recorded, because it is always mounted.
fn record(journal: &Journal, folder: &SourceFolder) -> Result<(), TransferError> {
    if folder.mount_point == "/" { Ok(()) } else { journal.record_disk(&folder.mount_point, &folder.file_system) }
}
