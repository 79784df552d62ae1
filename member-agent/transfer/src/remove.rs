//! Reading a range of a file of a dataset, and removing a home's tree.

use bytes::Bytes;
use fluvial_model::manifest::RelativePath;

use crate::TransferError;
use crate::location::{Location, SourceMount};

/// Reads up to `length` bytes of `path` in the dataset at `sources` (a home is a single mount at the root).
///
/// # Errors
/// If no mount contains the path, or the backend fails.
pub async fn read_range(
    sources: &[SourceMount],
    path: &RelativePath,
    offset: u64,
    length: u64,
) -> Result<Bytes, TransferError> {
    let mount = sources
        .iter()
        .filter_map(|mount| path.strip_prefix(&mount.path).map(|below| (mount, below)))
        .max_by_key(|(mount, _)| mount.path.depth());
    let Some((mount, below)) = mount.filter(|(_, below)| !below.is_root()) else {
        return Err(TransferError::NotFound { op: "read", backend: "the dataset".to_owned(), path: path.to_string() });
    };
    mount.open()?.backend.read(&below, None, offset, length).await
}

/// Removes the tree at a location. Succeeds if it does not exist.
///
/// # Errors
/// If the backend fails, or the location is a whole bucket or file system.
pub async fn remove_tree(location: &Location) -> Result<(), TransferError> {
    // Opening as a target rejects the file system root.
    location.open_target()?;
    location.open()?.remove_all().await
}
