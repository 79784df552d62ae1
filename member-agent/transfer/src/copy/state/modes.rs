//! The modes that entries get in a folder if their source states none, as for objects of other tools and files of web
//! servers.
//!
//! A version records a default mode for such an entry, and so does the journal. In a folder that is updated in place,
//! an existing entry keeps its own mode instead, and a new one obeys the umask.

use fluvial_base::copies::modes::{self, FILE_MODE};
use fluvial_base::manifest::{DIRECTORY_MODE, Entry, File};
use fluvial_base::storage::backends::{self, Authority, Backend, Writes};
use fluvial_stores::backend::Attributes;
use fluvial_stores::error::TransferError;

use super::pass::Pass;
use crate::copy::job::Mode;
use crate::records::listing::Listed;

/// The permission bits that let the owner read, write and search a directory.
pub(crate) const OWNER: u32 = 0o700;

/// Returns the mode that a directory ends up with at the target, given the source's `mode`.
///
/// In a mirror, the owner always keeps the right to list it, because later passes need that. On a remote server the
/// owner also keeps the right to write, because the mode cannot be relaxed there for a single call.
pub(crate) fn final_mode(pass: &Pass, mode: u32) -> u32 {
    let owner_bits = if pass.target.capabilities().is_local { 0o500 } else { OWNER };
    if matches!(pass.job.mode, Mode::Mirror { .. }) { mode | owner_bits } else { mode }
}

/// Which entries of a source have a mode of their own.
#[derive(PartialEq)]
enum Stated {
    All,
    /// The objects that have one in their metadata.
    Some,
    None,
}

impl Pass {
    /// Returns which entries of the row's source have a real mode, rather than a default one.
    ///
    /// The result is `All` unless the pass updates a folder in place, because every other target uses the listed modes
    /// unchanged.
    fn stated_modes(&self, row: &Listed) -> Stated {
        let updates_folder = self.job.mode.is_in_place() && self.target.capabilities().has_directories();
        let Some(mount) = self.sources.get(row.mount).filter(|_| updates_folder) else { return Stated::All };
        let backend = self.job.sources.get(row.mount).and_then(|source| backends::of_uri(&source.location.uri));
        // Read-only backends, such as web servers, report no real modes. The exception is a Kubernetes volume claim,
        // which has a file system behind it.
        let is_server =
            |backend: &Backend| backend.writes == Writes::Nothing && !matches!(backend.authority, Authority::Claim);
        if backend.is_some_and(is_server) {
            Stated::None
        } else if mount.backend.capabilities().has_directories() {
            Stated::All
        } else {
            Stated::Some
        }
    }

    /// Whether a source directory's `mode` may be just the default for an entry without one. The target's directory is
    /// then allowed to have another mode.
    pub(crate) fn may_be_default_mode(&self, row: &Listed, mode: u32) -> bool {
        mode == DIRECTORY_MODE && self.stated_modes(row) != Stated::All
    }

    /// Returns the source's `file` with the mode that it gets at the target.
    ///
    /// If the source states no mode, the file keeps that of the `existing` file that it replaces, or else obeys the
    /// umask. The source is asked only if the answer matters and `attributes` lack it.
    pub(crate) async fn to_write(
        &self,
        row: &Listed,
        file: &File,
        attributes: &Attributes,
        existing: Option<&Listed>,
    ) -> Result<File, TransferError> {
        let existing =
            existing.and_then(|target_row| if let Entry::File(old) = target_row.entry { Some(old.mode) } else { None });
        let mode = modes::unstated(FILE_MODE, existing, self.job.umask);
        if file.mode != FILE_MODE || mode == FILE_MODE {
            return Ok(*file);
        }
        let is_stated = match (self.stated_modes(row), attributes.has_mode.0) {
            (Stated::All, _) => true,
            (Stated::None, _) => false,
            (Stated::Some, Some(has_mode)) => has_mode,
            (Stated::Some, None) => Box::pin(self.has_mode(row)).await?,
        };
        Ok(if is_stated { *file } else { File { mode, ..*file } })
    }

    /// Asks the source whether an object's metadata has a mode. If the source cannot tell, the answer is no, so the
    /// target's file keeps its mode or obeys the umask.
    async fn has_mode(&self, row: &Listed) -> Result<bool, TransferError> {
        let (backend, path) = self.source(row);
        match backend.attributes(&path).await {
            Err(error) if error.is_transient() => Err(error),
            found => Ok(found.is_ok_and(|attributes| attributes.has_mode.0 == Some(true))),
        }
    }
}
