//! Groups blocks into transactions.

/// The maximum number of blocks in one transaction.
pub(crate) const BATCH_BLOCKS: usize = 4096;
/// A batch is full once its blocks have this many bytes.
const BATCH_BYTES: usize = 4 << 20;

/// Collects blocks until they are worth a transaction.
#[derive(Debug, Default)]
pub struct Batch<T> {
    pub blocks: Vec<T>,
    bytes: usize,
}

impl<T: AsRef<[u8]>> Batch<T> {
    /// Adds a block. If that fills the batch, empties it and returns its blocks for the caller to write.
    pub fn push(&mut self, block: T) -> Option<Vec<T>> {
        self.bytes += block.as_ref().len();
        self.blocks.push(block);
        (self.blocks.len() >= BATCH_BLOCKS || self.bytes >= BATCH_BYTES).then(|| {
            self.bytes = 0;
            std::mem::take(&mut self.blocks)
        })
    }
}
