//! Migrates the layout of earlier releases: a file for each block, in 256 directories that are named after its hash's
//! first byte.

use std::path::{Path, PathBuf};
use std::{fs, io};

use fluvial_base::manifest::hash::BlockHash;

use crate::batch::Batch;

/// Moves the block files of an earlier release out of `directory`: passes the intact blocks to `put` in batches, and
/// then deletes the files. Returns the number of block files deleted.
pub(crate) fn move_all(directory: &Path, put: &dyn Fn(&[Vec<u8>]) -> io::Result<()>) -> io::Result<usize> {
    let mut moved_files = 0;
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let entry_name = entry.file_name().to_string_lossy().into_owned();
        if entry_name.starts_with("unfinished-") {
            fs::remove_file(entry.path())?;
        }
        // Blocks are only in directories that are named after a hash's first byte.
        if entry_name.len() != 2 || u8::from_str_radix(&entry_name, 16).is_err() {
            continue;
        }
        let mut batch = Batch::default();
        let mut files = Vec::new();
        let mut store_then_delete = |blocks: &[Vec<u8>], files: &mut Vec<PathBuf>| {
            put(blocks)?;
            moved_files += files.len();
            files.drain(..).try_for_each(fs::remove_file)
        };
        for file in fs::read_dir(entry.path())? {
            let file = file?;
            files.push(file.path());
            // A file that is not named after a hash is left from an interrupted write, so it is only deleted.
            let Ok(hash) = format!("{entry_name}{}", file.file_name().display()).parse::<BlockHash>() else { continue };
            let block = fs::read(file.path())?;
            if BlockHash::of(&block) == hash
                && let Some(full_batch) = batch.push(block)
            {
                store_then_delete(&full_batch, &mut files)?;
            }
        }
        store_then_delete(&batch.blocks, &mut files)?;
        fs::remove_dir(entry.path())?;
    }
    Ok(moved_files)
}
