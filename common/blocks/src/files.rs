//! The layout of earlier releases: a file for each block, in 256 directories that are named after its hash's first
//! byte.

use std::path::{Path, PathBuf};
use std::{fs, io};

use fluvial_base::manifest::BlockHash;

use crate::batch::Batch;

fn path(directory: &Path, hash: &BlockHash) -> PathBuf {
    let name = hash.to_string();
    let (first, rest) = name.split_at(2);
    directory.join(first).join(rest)
}

/// The block in a file; `None` if it is missing or damaged.
pub(crate) fn read(directory: &Path, hash: &BlockHash) -> io::Result<Option<Vec<u8>>> {
    match fs::read(path(directory, hash)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        data => Ok(Some(data?).filter(|data| BlockHash::of(data) == *hash)),
    }
}

/// Writes a block as a file, so that a running process of an earlier release can read it. The file is not synced,
/// because a power failure would end that process too.
pub fn write(directory: &Path, block: &[u8]) -> io::Result<()> {
    let hash = BlockHash::of(block);
    if read(directory, &hash)?.is_some() {
        return Ok(());
    }
    let path = path(directory, &hash);
    fs::create_dir_all(path.parent().unwrap_or(directory))?;
    let unfinished = path.with_extension(format!("{:?}", std::thread::current().id()));
    fs::write(&unfinished, block)?;
    fs::rename(unfinished, path)
}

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
            let Ok(hash) = format!("{entry_name}{}", file.file_name().display()).parse() else { continue };
            if let Some(full_batch) = read(directory, &hash)?.and_then(|block| batch.push(block)) {
                store_then_delete(&full_batch, &mut files)?;
            }
        }
        store_then_delete(&batch.blocks, &mut files)?;
        fs::remove_dir(entry.path())?;
    }
    Ok(moved_files)
}
