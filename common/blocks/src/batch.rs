//! Groups blocks into transactions.

/// A batch that is written in one transaction ends at this many blocks or bytes.
pub(crate) const BATCH_BLOCKS: usize = 4096;
const BATCH_BYTES: usize = 4 << 20;

/// Collects blocks until they are worth a transaction.
#[derive(Debug, Default)]
pub struct Batch<T> {
    pub blocks: Vec<T>,
    bytes: usize,
}

impl<T: AsRef<[u8]>> Batch<T> {
    /// Adds a block, and returns the batch's blocks if it is full.
    pub fn push(&mut self, block: T) -> Option<Vec<T>> {
        self.bytes += block.as_ref().len();
        self.blocks.push(block);
        (self.blocks.len() >= BATCH_BLOCKS || self.bytes >= BATCH_BYTES).then(|| {
            self.bytes = 0;
            std::mem::take(&mut self.blocks)
        })
    }
}
