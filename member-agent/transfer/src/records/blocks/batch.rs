//! Stores the blocks of a large manifest on several threads, so that they wait for the disk together.

use std::cell::RefCell;
use std::panic::resume_unwind;
use std::thread;

use super::{BlockStore, failed};
use crate::TransferError;

/// The most blocks in one batch, which is at most 16 MiB.
const MOST_BLOCKS: usize = 64;
const BLOCKS_PER_THREAD: usize = 4;

/// Takes a block, which may be stored later.
type Put<'a> = &'a dyn Fn(Vec<u8>) -> Result<(), TransferError>;

impl BlockStore {
    /// Runs `build`, and returns once the blocks that it has put are durable.
    pub(crate) fn in_batches<T>(
        &self,
        build: impl FnOnce(Put<'_>) -> Result<T, TransferError>,
    ) -> Result<T, TransferError> {
        let waiting = RefCell::new(Vec::<Vec<u8>>::new());
        let built = build(&|block| {
            waiting.borrow_mut().push(block);
            let is_full = waiting.borrow().len() == MOST_BLOCKS;
            if is_full { self.put_together(&waiting.take()) } else { Ok(()) }
        })?;
        self.put_together(&waiting.take()).map(|()| built)
    }

    fn put_together(&self, blocks: &[Vec<u8>]) -> Result<(), TransferError> {
        let put_each = |blocks: &[Vec<u8>]| blocks.iter().try_for_each(|block| self.put(block).map(drop));
        let mut shares = blocks.chunks(BLOCKS_PER_THREAD);
        let own = shares.next().unwrap_or_default();
        thread::scope(|scope| {
            let others: Vec<_> =
                shares.map(|share| thread::Builder::new().spawn_scoped(scope, move || put_each(share))).collect();
            put_each(own)?;
            for other in others {
                let other = other.map_err(|source| failed("write block", &self.directory, source))?;
                other.join().unwrap_or_else(|panic| resume_unwind(panic))?;
            }
            Ok(())
        })
    }
}

#[cfg(test)]
mod tests {
    use fluvial_base::manifest::BlockHash;
    use fluvial_base::manifest::block::MAX_BLOCK_BYTES;

    use super::*;

    #[test]
    fn every_block_is_stored_and_a_failure_on_another_thread_is_returned() {
        let directory = tempfile::tempdir().unwrap();
        let store = BlockStore::open(directory.path()).unwrap();
        let mut blocks: Vec<_> = (0..MOST_BLOCKS + BLOCKS_PER_THREAD).map(|length| vec![1_u8; length]).collect();
        store.in_batches(|put| blocks.iter().cloned().try_for_each(put)).unwrap();
        assert!(blocks.iter().all(|block| store.has(&BlockHash::of(block))));
        blocks.push(vec![1; MAX_BLOCK_BYTES + 1]);
        store.in_batches(|put| blocks.iter().cloned().try_for_each(put)).unwrap_err();
    }
}
