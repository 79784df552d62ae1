//! Removes a home's tree.

use crate::TransferError;
use crate::location::Location;

/// Removes the tree at a location. Succeeds if it does not exist.
///
/// # Errors
/// If the backend fails, or the location is a whole bucket or file system.
pub async fn remove_tree(location: &Location) -> Result<(), TransferError> {
    // Opening as a target rejects the file system root.
    location.open_target()?;
    location.open()?.remove_all().await
}
