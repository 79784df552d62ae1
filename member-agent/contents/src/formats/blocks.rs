//! Downloads ranges of a file in blocks, several at a time, and keeps those that were used last.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Mutex;

use bytes::Bytes;
use fluvial_base::helpers::poison::Locked as _;

use crate::error::Unread;
use crate::source::SourceFile;

pub(crate) const BLOCK_BYTES: u64 = 512 << 10;
/// The most memory that the decoding of rows may take at a time.
pub(crate) const MAX_DECODED_BYTES: u64 = 64 << 20;

pub(crate) fn too_large() -> Unread {
    Unread::invalid(format!("reading its rows takes more than {} MiB", MAX_DECODED_BYTES >> 20))
}

pub(crate) struct Blocks {
    file: SourceFile<'static>,
    /// The ranges that may be read, in order. A block ends at the end of its range, or at a multiple of `BLOCK_BYTES`.
    wanted: Vec<Range<u64>>,
    max_kept_bytes: usize,
    /// The blocks with their offsets. The one that was used last comes first.
    kept: Mutex<VecDeque<(u64, Bytes)>>,
}

impl Blocks {
    pub(super) fn new(file: &SourceFile<'_>, wanted: Vec<Range<u64>>, max_kept_bytes: usize) -> Self {
        Self { file: file.detached(), wanted, max_kept_bytes, kept: Mutex::default() }
    }

    /// Reads anywhere in the file, and keeps all that the budget of the sources lets it download.
    pub fn of_whole(file: &SourceFile<'_>) -> Self {
        Self::new(file, std::iter::once(0..file.size()).collect(), usize::MAX)
    }

    pub fn size(&self) -> u64 {
        self.file.size()
    }

    /// The wanted range that has `offset`, or else an empty one.
    fn range_at(&self, offset: u64) -> Range<u64> {
        let range = self.wanted.get(self.wanted.partition_point(|range| range.end <= offset));
        range.filter(|range| range.contains(&offset)).cloned().unwrap_or(offset..offset)
    }

    /// The block that has `offset`, and where it begins.
    fn block_at(&self, offset: u64) -> Result<(u64, Bytes), Unread> {
        let (range, aligned) = (self.range_at(offset), offset / BLOCK_BYTES * BLOCK_BYTES);
        let (start, end) = (range.start.max(aligned), range.end.min(aligned + BLOCK_BYTES));
        let known = {
            let mut kept = self.kept.locked();
            let index = kept.iter().position(|(own, _)| *own == start);
            index.and_then(|index| kept.remove(index))
        };
        let block = match known {
            Some(block) => block,
            None => (start, self.file.read(start, end - start)?),
        };
        let mut kept = self.kept.locked();
        kept.push_front(block.clone());
        while kept.iter().map(|(_, bytes)| bytes.len()).sum::<usize>() > self.max_kept_bytes {
            kept.pop_back();
        }
        Ok(block)
    }

    /// The blocks that have the `offsets`, in order. Each offset must be in another block.
    pub fn load(&self, offsets: BTreeSet<u64>) -> Result<Vec<(u64, Bytes)>, Unread> {
        let offsets = Vec::from_iter(offsets);
        let results = match offsets[..] {
            [only] => vec![self.block_at(only)],
            _ => self.file.sources().for_each(&offsets, |offset| self.block_at(*offset)),
        };
        let mut blocks = results.into_iter().collect::<Result<Vec<_>, Unread>>()?;
        blocks.sort_by_key(|(start, _)| *start);
        Ok(blocks)
    }

    /// Reads `length` bytes from `offset`, or fewer at the end of a wanted range.
    pub fn read(&self, offset: u64, length: u64) -> Result<Bytes, Unread> {
        let end = offset.saturating_add(length).min(self.range_at(offset).end);
        if end <= offset {
            return Ok(Bytes::new());
        } else if end - offset > MAX_DECODED_BYTES {
            return Err(too_large());
        }
        let numbers = offset / BLOCK_BYTES..end.div_ceil(BLOCK_BYTES);
        let mut bytes = Vec::with_capacity((end - offset) as usize);
        for (start, block) in self.load(numbers.map(|number| offset.max(number * BLOCK_BYTES)).collect())? {
            let part = offset.saturating_sub(start) as usize..((end - start) as usize).min(block.len());
            bytes.extend_from_slice(&block[part]);
        }
        Ok(bytes.into())
    }
}
