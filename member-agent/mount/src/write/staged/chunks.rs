//! Which chunks of a staged file are on the local disk, and where the others come from.

use std::collections::BTreeSet;
use std::ops::Range;

use fluvial_stores::backend::Tag;

/// The unit in which a file is staged.
pub const CHUNK_BYTES: u64 = 1 << 20;

/// The chunks that a range of bytes touches.
pub(super) fn covering(bytes: &Range<u64>) -> Range<u64> {
    bytes.start / CHUNK_BYTES..bytes.end.div_ceil(CHUNK_BYTES)
}

/// The stored object on which a file is based.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Base {
    pub tag: Tag,
    /// How many leading bytes of the object still belong to the file. A truncation lowers this.
    pub valid_bytes: u64,
}

/// Tracks which chunks of a file are staged or freed. Any other chunk has the base object's bytes, or zeros beyond its
/// end.
#[derive(Debug, Clone, Default)]
pub(super) struct Chunks {
    /// The stored object from which missing chunks are fetched, or `None` if the file has never been stored.
    pub base: Option<Base>,
    /// The staged chunks that can be fetched again.
    clean: BTreeSet<u64>,
    /// The chunks that were written locally and are in no object yet.
    written: BTreeSet<u64>,
    /// The written chunks that only an unfinished upload still has. They cannot be read until it is complete.
    freed: BTreeSet<u64>,
}

impl Chunks {
    pub fn based_on(base: Option<Base>) -> Self {
        Self { base, ..Self::default() }
    }

    pub fn has(&self, chunk: u64) -> bool {
        self.clean.contains(&chunk) || self.written.contains(&chunk)
    }

    pub fn are_written(&self, mut chunks: Range<u64>) -> bool {
        chunks.all(|chunk| self.written.contains(&chunk))
    }

    pub fn is_freed(&self, chunk: u64) -> bool {
        self.freed.contains(&chunk)
    }

    pub fn has_freed(&self) -> bool {
        !self.freed.is_empty()
    }

    /// Records that written chunks are no longer staged, because an unfinished upload has them.
    pub fn free(&mut self, chunks: Range<u64>) {
        for chunk in chunks {
            self.written.remove(&chunk);
            self.freed.insert(chunk);
        }
    }

    /// The base object's tag and the range to fetch from it for a chunk, or `None` if the chunk needs no fetch.
    pub fn missing(&self, chunk: u64) -> Option<(Tag, Range<u64>)> {
        let Base { tag, valid_bytes } = self.base.as_ref()?;
        let start = chunk * CHUNK_BYTES;
        (start < *valid_bytes && !self.has(chunk) && !self.is_freed(chunk))
            .then(|| (tag.clone(), start..(start + CHUNK_BYTES).min(*valid_bytes)))
    }

    pub fn add_clean(&mut self, chunk: u64) {
        self.clean.insert(chunk);
    }

    /// Marks a chunk as written. Returns whether the chunk is new, and so takes space that it did not take before.
    pub fn mark_written(&mut self, chunk: u64) -> bool {
        let was_clean = self.clean.remove(&chunk);
        self.written.insert(chunk) && !was_clean
    }

    /// Removes a chunk that can be fetched again, and returns its index. It picks the lowest, which a sequential reader
    /// has already passed.
    pub fn evict(&mut self) -> Option<u64> {
        self.clean.pop_first()
    }

    /// Cuts the file at `size`, and returns the number of chunks that this frees.
    pub fn truncate(&mut self, size: u64) -> u64 {
        self.base.iter_mut().for_each(|base| base.valid_bytes = base.valid_bytes.min(size));
        let first = size.div_ceil(CHUNK_BYTES);
        drop(self.freed.split_off(&first));
        (self.clean.split_off(&first).len() + self.written.split_off(&first).len()) as u64
    }

    /// Records that the whole file was uploaded as the object `base`, so every chunk can now be fetched again.
    pub fn stored_as(&mut self, base: Base) {
        self.clean.append(&mut self.written);
        self.freed.clear();
        self.base = Some(base);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_chunks_that_the_store_has_are_evicted_or_fetched() {
        const MIB: u64 = CHUNK_BYTES;
        let base = |tag: &str, valid_bytes| Base { tag: Tag(tag.into()), valid_bytes };
        let mut chunks = Chunks::based_on(Some(base("old", 3 * MIB + 5)));
        let missing = |chunks: &Chunks| (0..5).map(|chunk| Some(chunks.missing(chunk)?.1)).collect::<Vec<_>>();
        chunks.add_clean(0);
        chunks.add_clean(1);
        assert_eq!([0, 4, 4].map(|chunk| chunks.mark_written(chunk)), [false, true, false]);
        assert_eq!(missing(&chunks), [None, None, Some(2 * MIB..3 * MIB), Some(3 * MIB..3 * MIB + 5), None]);
        assert_eq!([chunks.evict(), chunks.evict()], [Some(1), None]);

        assert_eq!(chunks.truncate(MIB + 7), 1);
        assert_eq!(missing(&chunks), [None, Some(MIB..MIB + 7), None, None, None]);
        chunks.stored_as(base("new", MIB + 7));
        assert_eq!(chunks.evict(), Some(0));
        assert_eq!(chunks.missing(0), Some((Tag("new".into()), 0..MIB)));
    }

    #[test]
    fn a_freed_chunk_is_fetched_only_from_the_object_that_has_its_new_data() {
        let base = |tag: &str| Base { tag: Tag(tag.into()), valid_bytes: CHUNK_BYTES };
        let mut chunks = Chunks::based_on(Some(base("old")));
        chunks.mark_written(0);
        chunks.free(0..1);
        assert_eq!((chunks.has(0), chunks.missing(0)), (false, None));
        chunks.stored_as(base("new"));
        assert_eq!(chunks.missing(0), Some((Tag("new".into()), 0..CHUNK_BYTES)));
    }
}
