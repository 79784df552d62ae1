//! Stores the blocks of a large manifest in a few transactions.

use std::cell::RefCell;

use fluvial_blocks::Batch;
use fluvial_stores::error::TransferError;

use super::BlockStore;

/// A callback that adds a block to the current batch. The block is stored when the batch is full or the build ends.
type Put<'a> = &'a dyn Fn(Vec<u8>) -> Result<(), TransferError>;

impl BlockStore {
    /// Runs `build`, and returns once the blocks that it has put are durable.
    pub fn in_batches<T, E: From<TransferError>>(&self, build: impl FnOnce(Put<'_>) -> Result<T, E>) -> Result<T, E> {
        let batch = RefCell::new(Batch::default());
        let built = build(&|block| batch.borrow_mut().push(block).map_or(Ok(()), |full| self.put_all(&full)))?;
        self.put_all(&batch.take().blocks)?;
        Ok(built)
    }
}

#[cfg(test)]
mod tests {
    use fluvial_base::manifest::block::MAX_BLOCK_BYTES;
    use fluvial_base::manifest::hash::BlockHash;

    use super::*;

    #[test]
    fn every_block_is_stored_and_a_failure_in_the_last_batch_is_returned() {
        let directory = tempfile::tempdir().unwrap();
        let store = BlockStore::open(directory.path()).unwrap();
        let mut blocks: Vec<_> = (0..3000).map(|length| vec![1_u8; length]).collect();
        store.in_batches(|put| blocks.iter().cloned().try_for_each(put)).unwrap();
        assert!(blocks.iter().all(|block| store.has(&BlockHash::of(block))));
        blocks.push(vec![1; MAX_BLOCK_BYTES + 1]);
        store.in_batches(|put| blocks.iter().cloned().try_for_each(put)).unwrap_err();
    }
}
