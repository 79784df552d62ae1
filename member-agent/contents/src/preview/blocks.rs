//! Downloads a file in blocks, several at a time, and keeps them. The budget of the sources limits how many.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use bytes::Bytes;
use fluvial_base::helpers::poison::Locked as _;

use super::cells::{MAX_DECODED_BYTES, too_large};
use crate::error::Unread;
use crate::source::{SourceFile, Sources};

pub(super) const BLOCK_BYTES: u64 = 512 << 10;

pub(super) struct Blocks {
    sources: Sources,
    file: SourceFile<'static>,
    /// The blocks by their number.
    kept: Mutex<BTreeMap<u64, Bytes>>,
}

impl Blocks {
    pub fn new(sources: &Sources, file: &SourceFile<'_>) -> Self {
        Self { sources: sources.clone(), file: file.detached(), kept: Mutex::default() }
    }

    pub fn size(&self) -> u64 {
        self.file.size()
    }

    /// Downloads those of the blocks that are not kept yet.
    pub fn load(&self, numbers: BTreeSet<u64>) -> Result<(), Unread> {
        let missing: Vec<u64> = numbers.into_iter().filter(|number| !self.kept.locked().contains_key(number)).collect();
        let results = self.sources.for_each(&missing, |number| -> Result<(), Unread> {
            let block = self.file.read(number * BLOCK_BYTES, BLOCK_BYTES)?;
            self.kept.locked().insert(*number, block);
            Ok(())
        });
        results.into_iter().collect()
    }

    /// Reads `length` bytes from `offset`, or fewer at the end of the file.
    pub fn read(&self, offset: u64, length: u64) -> Result<Bytes, Unread> {
        let end = offset.saturating_add(length).min(self.size());
        if end <= offset {
            return Ok(Bytes::new());
        } else if end - offset > MAX_DECODED_BYTES {
            return Err(too_large());
        }
        let numbers = offset / BLOCK_BYTES..end.div_ceil(BLOCK_BYTES);
        self.load(numbers.clone().collect())?;
        let mut bytes = Vec::with_capacity((end - offset) as usize);
        let kept = self.kept.locked();
        for (number, block) in kept.range(numbers) {
            let start = number * BLOCK_BYTES;
            let part = offset.saturating_sub(start) as usize..(end - start).min(BLOCK_BYTES) as usize;
            bytes.extend_from_slice(&block[part]);
        }
        Ok(bytes.into())
    }
}
