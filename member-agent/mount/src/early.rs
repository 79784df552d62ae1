//! The entries that a mount has looked up at the sources before its dataset's first version.
//!
//! A file or link gets an inode number of version 0, which stands for one version of one object for as long as this
//! process lives. A successor does not know these numbers. It gives out none, so they are stale and never mean another
//! file. A directory gets the number that it has in every version.

use std::collections::HashMap;
use std::io;
use std::sync::{Arc, Mutex};

use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::manifest::path::RelativePath;

use crate::directories;
use crate::files::{EarlyEntry, EarlyFiles, EarlyTop};

/// The memory of the table. Once it is full, lookups of other paths wait for the version.
const MAX_BYTES: usize = 16 << 20;
/// The estimated memory of one entry, without its texts.
const ENTRY_BYTES: usize = 256;
/// The first inode number after that of the root.
const FIRST_NUMBER: u64 = 2;

/// An entry with its inode number.
pub(crate) struct EarlyInode {
    pub number: u64,
    pub path: RelativePath,
    pub entry: EarlyEntry,
}

struct Known {
    by_number: HashMap<u64, Arc<EarlyInode>>,
    by_path: HashMap<RelativePath, Arc<EarlyInode>>,
    free_bytes: usize,
}

impl Known {
    fn new(free_bytes: usize) -> Self {
        Self { by_number: HashMap::new(), by_path: HashMap::new(), free_bytes }
    }

    /// Adds an entry, unless its path has one. Returns `None` if the table is full.
    fn add(&mut self, path: RelativePath, entry: EarlyEntry) -> Option<Arc<EarlyInode>> {
        if let Some(inode) = self.by_path.get(&path) {
            return Some(inode.clone());
        }
        let (number, text_bytes) = match &entry {
            EarlyEntry::Directory { .. } => (directories::number(&path), 0),
            EarlyEntry::File { tag: text, .. } | EarlyEntry::Symlink { target: text } => {
                (FIRST_NUMBER + self.by_path.len() as u64, text.len())
            }
        };
        self.free_bytes = self.free_bytes.saturating_sub(ENTRY_BYTES + 2 * path.as_str().len() + text_bytes);
        if self.free_bytes == 0 {
            return None;
        }
        let inode = Arc::new(EarlyInode { number, path: path.clone(), entry });
        self.by_number.insert(number, inode.clone());
        self.by_path.insert(path, inode.clone());
        Some(inode)
    }
}

/// What a mount that has begun without a version knows.
pub(crate) struct Early {
    pub top: EarlyTop,
    pub files: Arc<dyn EarlyFiles>,
    known: Mutex<Known>,
}

impl Early {
    pub(crate) fn new(top: EarlyTop, files: Arc<dyn EarlyFiles>, is_successor: bool) -> Self {
        Self { top, files, known: Mutex::new(Known::new(if is_successor { 0 } else { MAX_BYTES })) }
    }

    pub(crate) fn get(&self, number: u64) -> Option<Arc<EarlyInode>> {
        self.known.locked().by_number.get(&number).cloned()
    }

    /// Finds a path in the table, or else at the sources. Returns `None` if the lookup must wait for the version.
    pub(crate) async fn find(&self, path: RelativePath) -> io::Result<Option<Arc<EarlyInode>>> {
        let (inode, is_full) = {
            let known = self.known.locked();
            (known.by_path.get(&path).cloned(), known.free_bytes == 0)
        };
        if inode.is_some() || is_full {
            return Ok(inode);
        }
        let entry = self.files.look_up(&path).await?;
        Ok(entry.and_then(|entry| self.known.locked().add(path, entry)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_table_keeps_its_numbers_and_gives_out_no_more() {
        let mut known = Known::new(3 * ENTRY_BYTES);
        let mut add = |name: &str| {
            let entry = EarlyEntry::Symlink { target: "target".to_owned() };
            known.add(RelativePath::parse(name).unwrap(), entry).map(|inode| inode.number)
        };
        assert_eq!([add("a"), add("b"), add("c"), add("a")], [Some(2), Some(3), None, Some(2)]);
    }
}
