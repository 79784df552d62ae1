//! The packs that a repository really has. Its index may name packs that were lost or cut short.

use std::collections::HashMap;
use std::io;

use fluvial_stores::error::TransferError;
use rustic_core::{Id, PackedId};

use crate::BackupError;
use crate::files::{Files, Folder};
use crate::tree::Indexed;

const MISSING: &str = "is missing";
const CUT_SHORT: &str = "is cut short";

pub(crate) struct Packs {
    backend: String,
    sizes: HashMap<Id, u64>,
}

impl Packs {
    /// Lists the packs. Call this after reading the index, because a pack is written before the index names it.
    pub(crate) fn list(files: &Files) -> Result<Self, BackupError> {
        let listed = files.list(Folder::Data)?;
        let sizes = listed.into_iter().filter_map(|(name, size)| Some((name.parse().ok()?, size))).collect();
        Ok(Self { backend: files.backend().to_owned(), sizes })
    }

    /// The length of a blob's data, or `None` if the index lacks the blob.
    ///
    /// # Errors
    /// [`BackupError::Damaged`] if the blob's pack is missing, or too short to contain the blob.
    pub(crate) fn find(&self, indexed: &Indexed, blob: &impl PackedId) -> Result<Option<u32>, BackupError> {
        let Ok(entry) = indexed.get_index_entry(blob) else { return Ok(None) };
        let end = u64::from(entry.location.offset) + u64::from(entry.location.length);
        match self.sizes.get(&*entry.pack) {
            Some(size) if *size >= end => Ok(Some(entry.data_length())),
            Some(_) => Err(damaged_pack(&self.backend, &entry.pack, CUT_SHORT)),
            None => Err(damaged_pack(&self.backend, &entry.pack, MISSING)),
        }
    }
}

/// Translates a failed read of a pack into [`BackupError::Damaged`] if the pack is missing or truncated. Returns `None`
/// for other errors.
pub(crate) fn damage_behind(error: &TransferError, backend: &str, pack: &Id) -> Option<BackupError> {
    match error {
        TransferError::NotFound { .. } => Some(damaged_pack(backend, pack, MISSING)),
        TransferError::Io { source, .. } if source.kind() == io::ErrorKind::UnexpectedEof => {
            Some(damaged_pack(backend, pack, CUT_SHORT))
        }
        _ => None,
    }
}

/// The error for a damaged pack. `fault` says whether it is missing or truncated.
fn damaged_pack(backend: &str, pack: &Id, fault: &str) -> BackupError {
    let what = format!("pack {} {fault}; put it back, or run `restic repair index`", pack.to_hex().as_str());
    BackupError::Damaged { backend: backend.to_owned(), what }
}
