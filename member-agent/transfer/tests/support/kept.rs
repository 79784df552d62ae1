//! Opens kept versions.

use fluvial_base::manifest::Entry;
use fluvial_base::manifest::hash::{BlockHash, Digest, Root};
use fluvial_base::manifest::read::walk;
use fluvial_macros::dyn_async;
use fluvial_stores::access::location::Location;
use fluvial_stores::backend::readonly::Source as _;
use fluvial_stores::error::TransferError;
use fluvial_transfer::kept::{BlockFetcher, KeptVersion};
use fluvial_transfer::records::blocks::BlockStore;

struct AllLocal;

#[dyn_async]
impl BlockFetcher for AllLocal {
    async fn block(&self, _: BlockHash) -> Result<(), TransferError> {
        Ok(())
    }

    async fn version(&self, _: Root) -> Result<(), TransferError> {
        Ok(())
    }
}

pub fn area_of(copy: &Location) -> Location {
    Location { uri: format!("{}-area", copy.uri), ..copy.clone() }
}

pub fn open(root: Root, copy: &Location, blocks: &BlockStore) -> KeptVersion {
    KeptVersion::new(root, copy.open().unwrap(), area_of(copy).open().unwrap(), blocks.clone(), AllLocal)
}

/// Asserts that every file of a kept version can be read whole and in two ranges, which the reader does not verify
/// itself.
pub async fn assert_readable(version: &KeptVersion, root: Root, blocks: &BlockStore) {
    for (path, entry) in walk(root, blocks.getter()).map(Result::unwrap) {
        let Entry::File(file) = entry else { continue };
        let read = async |offset, length| version.read(&path, None, offset, length).await.unwrap();
        let data = [read(0, 1).await, read(1, file.size).await].concat();
        assert!(Some(Digest::of(&data)) == file.digest && read(0, file.size).await == data, "{path} of {root}");
    }
}
