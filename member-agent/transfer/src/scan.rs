//! Builds a manifest of a dataset's sources without reading file contents.

use std::path::PathBuf;

use fluvial_model::manifest::{Root, Totals};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;

use crate::backend::Detail;
use crate::backend::local::blocking;
use crate::backend::skipped::Skipped;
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
    /// The path of a [`Listing`] with the files' version tokens, in the block store's directory.
    pub tags: PathBuf,
    /// What the sources have and the manifest does not.
    pub skipped: Skipped,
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
            let directory = blocks.directory().join("tags");
            std::fs::create_dir_all(&directory).map_err(|source| TransferError::Blocks {
                op: "make directory",
                file: directory.display().to_string(),
                source,
            })?;
            let unfinished = directory.join(format!("unfinished-{:016x}", rand::random::<u64>()));
            let listing = Listing::of(&unfinished, mounts, Detail::Full).await;
            let listing = listing.inspect_err(|_| drop(std::fs::remove_file(&unfinished)))?;
            let blocks = blocks.clone();
            blocking(move || {
                let built = listing.build_undigested(&blocks)?;
                let tags = directory.join(built.root.to_string());
                std::fs::rename(&unfinished, &tags).map_err(|source| TransferError::Blocks {
                    op: "rename listing",
                    file: tags.display().to_string(),
                    source,
                })?;
                Ok(Scan {
                    root: built.root,
                    totals: built.totals,
                    digested: false,
                    tags,
                    skipped: listing.skipped.take(),
                })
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
