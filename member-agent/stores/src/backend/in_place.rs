//! Opens a location as a target that is updated in place.

use std::sync::Arc;

use super::StorageBackend;
use super::local::in_place::InPlace;
use super::sftp::Sftp;
use crate::access::location::Location;
use crate::error::TransferError;

impl Location {
    /// Opens the location as a target that other programs may use during the copy. Each file appears atomically, as
    /// soon as it is written.
    pub fn open_in_place(&self) -> Result<Arc<dyn StorageBackend>, TransferError> {
        match self.split()? {
            ("file", rest) => {
                Ok(Arc::new(InPlace::new(self.directory(rest)?, self.selection.folder_access.clone(), &self.context)))
            }
            ("sftp", rest) => Ok(Arc::new(Sftp::in_place(self, rest)?)),
            _ => self.open_target(),
        }
    }
}
