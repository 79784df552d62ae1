//! Hashes a listing, to detect whether a tree has changed without storing the listing.

use fluvial_base::manifest::Entry;
use fluvial_stores::backend::{Detail, Found, LISTING_QUEUE, Reader};
use fluvial_stores::error::TransferError;
use tokio::sync::mpsc;

fn hash(text: &str) -> u128 {
    let mut bytes = [0; 16];
    bytes.copy_from_slice(&blake3::hash(text.as_bytes()).as_bytes()[..16]);
    u128::from_le_bytes(bytes)
}

/// Lists a tree and returns a hash of its entries, including the skipped ones. The hash does not depend on their order.
/// Returns `None` if the tree does not exist.
pub async fn fingerprint(tree: &dyn Reader, detail: Detail) -> Result<Option<u128>, TransferError> {
    let (sender, mut found) = mpsc::channel(LISTING_QUEUE);
    let summed = async {
        let mut sum = 0_u128;
        while let Some(Found { path, entry, tag }) = found.recv().await {
            // The tag of a directory may change with files that are not listed.
            let tag = (detail == Detail::Tags || !matches!(entry, Entry::Directory { .. })).then_some(tag);
            sum = sum.wrapping_add(hash(&format!("{path:?} {entry:?} {tag:?}")));
        }
        sum
    };
    let (listed, sum) = tokio::join!(tree.list(detail, sender), summed);
    let skipped = tree.take_skipped().into_iter().map(|file| hash(&format!("{:?} {:?}", file.path, file.reason)));
    match listed {
        Err(TransferError::NotFound { .. }) => Ok(None),
        listed => listed.map(|()| Some(skipped.fold(sum, u128::wrapping_add))),
    }
}
