//! Brings a hub's data directory from an earlier format to the current one.
//!
//! | format | change |
//! |---|---|
//! | 1 | the first, also that of a `hub.json` without a number |
//! | 2 | manifest blocks are only in `blocks/blocks.db`, and no longer in a file each |
//!
//! Invariant: every step can be repeated, and the number is written last. So a hub that is killed midway continues at
//! its next start.

use fluvial_blocks::{Access, BlockDatabase};

use super::{DataDirError, DataDirectory, FORMAT, Formatted};

impl DataDirectory {
    /// Runs the steps that the directory lacks. The caller must be the only process that uses the directory.
    pub async fn migrate(&self) -> Result<(), DataDirError> {
        let stored = self.read_record()?;
        let Formatted { format: found, record } = stored.value;
        let failed = |source| DataDirError::Migrate { path: self.directory.clone(), found, source };
        if found < 2 {
            let blocks = BlockDatabase::open(&self.blocks(), Access::Exclusive).map_err(failed)?;
            let moved = fluvial_runtime::blocking(move || blocks.move_files()).await;
            moved.map_err(std::io::Error::from).flatten().map_err(failed)?;
        }
        if found < FORMAT {
            self.write_record(&record)?;
            tracing::info!("migrated the data directory from format {found} to {FORMAT}");
        } else if !stored.has_checksum
            && let Err(error) = self.write_record(&record)
        {
            // A person has edited the file. The hub works without the checksum.
            tracing::warn!(error = &error as &dyn std::error::Error, "cannot add a checksum to hub.json");
        }
        Ok(())
    }
}
