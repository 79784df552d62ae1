//! Recognises the entries that a kept listing already has, so that a full listing writes only what has changed.
//!
//! An entry is known by 64 bits of a hash of all its columns. The key of the hash is random and new for each listing.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::atomic::{AtomicBool, Ordering};

use rusqlite::{Connection, params};

use super::cursor::PAGE;

/// The most entries that are indexed, which take 64 MiB of memory. A larger listing is rebuilt from scratch.
pub(super) const MAX_ENTRIES: u64 = 4 << 20;

/// The values that are hashed for an entry: its path, its (kind, size, mtime, mode, link target), its tag and its
/// mount's index.
type Columns<'a> = (&'a str, (i64, i64, i64, u32, &'a str), &'a str, i64);

struct Known {
    hash: u64,
    /// The entry's position in path order.
    position: u32,
    is_seen: AtomicBool,
}

pub(super) struct HashIndex {
    hasher: RandomState,
    /// Sorted by hash.
    entries: Vec<Known>,
    /// The first key of each page.
    pages: Vec<Vec<u8>>,
}

impl HashIndex {
    /// Builds the index by hashing every entry of a listing. `count` is the expected number of entries.
    pub(super) fn read(listing: &Connection, count: usize) -> rusqlite::Result<Self> {
        let hasher = RandomState::new();
        let mut entries = Vec::with_capacity(count);
        let mut pages = Vec::new();
        let mut statement = listing
            .prepare("SELECT path, kind, size, mtime, mode, target, tag, mount, key FROM entries ORDER BY key")?;
        let mut rows = statement.query([])?;
        while let Some(row) = rows.next()? {
            if entries.len().is_multiple_of(PAGE) {
                pages.push(row.get(8)?);
            }
            let entry = (row.get(1)?, row.get(2)?, row.get(3)?, row.get(4)?, row.get_ref(5)?.as_str()?);
            let columns: Columns<'_> = (row.get_ref(0)?.as_str()?, entry, row.get_ref(6)?.as_str()?, row.get(7)?);
            entries.push(Known {
                hash: hasher.hash_one(columns),
                position: entries.len() as u32,
                is_seen: false.into(),
            });
        }
        entries.sort_unstable_by_key(|known| known.hash);
        Ok(Self { hasher, entries, pages })
    }

    /// Marks the indexed entry with exactly these values as seen. Returns whether there is such an entry.
    pub(super) fn mark_seen(&self, columns: Columns<'_>) -> bool {
        let found = self.entries.binary_search_by_key(&self.hasher.hash_one(columns), |known| known.hash);
        let Ok(index) = found else { return false };
        self.entries[index].is_seen.store(true, Ordering::Relaxed);
        true
    }

    /// Removes the entries that were not seen from the listing, which must not have changed since the index was built.
    pub(super) fn remove_unseen(&self, listing: &mut Connection) -> rusqlite::Result<()> {
        let unseen_entries = self.entries.iter().filter(|known| !known.is_seen.load(Ordering::Relaxed));
        let mut unseen_positions: Vec<_> = unseen_entries.map(|known| known.position as usize).collect();
        unseen_positions.sort_unstable();
        let transaction = listing.transaction()?;
        // The index has only positions, so the keys of each affected page are read before any of them is deleted.
        for page in unseen_positions.chunk_by(|one, other| one / PAGE == other / PAGE) {
            let keys: Vec<Vec<u8>> = transaction
                .prepare_cached("SELECT key FROM entries WHERE key >= ?1 ORDER BY key LIMIT ?2")?
                .query_map(params![self.pages[page[0] / PAGE], PAGE as i64], |row| row.get(0))?
                .collect::<Result<_, _>>()?;
            for position in page {
                transaction.prepare_cached("DELETE FROM entries WHERE key = ?1")?.execute([&keys[position % PAGE]])?;
            }
        }
        transaction.commit()
    }
}
