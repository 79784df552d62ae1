//! Builds a manifest of a dataset's sources without reading file contents.

use fluvial_base::file_report::{self, Summary};
use fluvial_base::manifest::{Root, Totals};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;

use crate::backend::Detail;
use crate::backend::local::blocking;
use crate::listing::{Listing, OpenMount};
use crate::{BlockStore, TransferError};

/// What a scan found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Scan {
    /// The manifest, whose blocks are in the store.
    pub root: Root,
    /// The manifest's totals.
    pub totals: Totals,
    /// Whether the files have digests: never, contents are not read.
    pub digested: bool,
    /// What the sources have and the manifest does not.
    pub skipped: Summary,
}

/// Lists the mounts and stores their manifest, without digests.
///
/// # Errors
/// Backend errors, entries that a dataset cannot hold, or [`TransferError::Cancelled`].
pub fn scan<'a>(
    mounts: &'a [OpenMount],
    blocks: &'a BlockStore,
    cancel: CancellationToken,
) -> BoxFuture<'a, Result<Scan, TransferError>> {
    async move {
        let work = async {
            let scratch = blocks.scratch()?;
            let listing = Listing::of(&scratch.path().join("listing"), mounts, Detail::Full).await?;
            let blocks = blocks.clone();
            blocking(move || {
                let built = listing.build_undigested(&blocks)?;
                drop(scratch);
                let files = listing.skipped.take().into_iter().map(Ok);
                let skipped = file_report::write(files, |_, bytes| blocks.put(&bytes).map(drop))
                    .map_err(crate::listing::built)?
                    .unwrap_or_default();
                Ok(Scan { root: built.root, totals: built.totals, digested: false, skipped })
            })
            .await
        };
        tokio::select! {
            scan = Box::pin(work) => scan,
            () = cancel.cancelled() => Err(TransferError::Cancelled { op: "scan" }),
        }
    }
    .boxed()
}
