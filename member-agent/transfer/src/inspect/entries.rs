//! Lists a location for a user: in path order, and a page at a time.

use fluvial_base::copies::file_report::Summary;
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::backend::local::blocking;
use fluvial_stores::backend::objects::Objects;
use fluvial_stores::backend::{Detail, Found};
use fluvial_stores::error::TransferError;
use fluvial_stores::open::OpenMount;
use tempfile::TempDir;

use crate::records::blocks::BlockStore;
use crate::records::listing::{Listed, Listing};

/// A snapshot of a location's entries. It is stored on disk until this value is dropped.
pub struct Entries {
    listing: Listing,
    is_recursive: bool,
    /// Whether the modes are real. A store's listing has none, and its times are those of the uploads.
    pub has_modes: bool,
    /// The entries that were left out or could not be read.
    pub skipped: Summary,
    _scratch: TempDir,
}

impl Entries {
    /// Lists a location: its whole tree if `is_recursive`, and otherwise its top directory. Only S3 can list just the
    /// top; other backends are listed in full, and `page` filters the result.
    pub async fn of(mount: &OpenMount, is_recursive: bool, blocks: &BlockStore) -> Result<Self, TransferError> {
        let scratch = blocks.scratch()?;
        let file = scratch.path().join("entries");
        let listing = match Objects::if_s3(&*mount.backend) {
            Some(bucket) if !is_recursive && bucket.single_object().await?.is_none() => {
                let listing = Listing::create(&file)?;
                Box::pin(list_top(bucket, &listing)).await?;
                mount.backend.take_skipped().iter().try_for_each(|file| listing.report(file))?;
                listing
            }
            _ => Listing::of_sources(&file, std::slice::from_ref(mount)).await?,
        };
        let has_modes = mount.backend.source_detail() == Detail::Full;
        blocking(move || {
            // Keep only the summary of the skipped entries. Their rows go to a scratch store, so the reference to them
            // is cleared.
            let skipped = listing.store_report(&BlockStore::open(scratch.path().join("report"))?)?;
            let skipped = Summary { rows_root: String::new(), ..skipped };
            Ok(Self { listing, is_recursive, has_modes, skipped, _scratch: scratch })
        })
        .await
    }

    /// Returns the next page of entries after `after`. An empty page marks the end.
    pub async fn page(&self, mut after: Option<RelativePath>) -> Result<Vec<Listed>, TransferError> {
        let listing = self.listing.clone();
        let is_recursive = self.is_recursive;
        blocking(move || {
            loop {
                let mut page = listing.page(after.as_ref())?;
                after = page.last().map(|row| row.path.clone());
                page.retain(|row| is_recursive || row.path.depth() == 1);
                if after.is_none() || !page.is_empty() {
                    return Ok(page);
                }
            }
        })
        .await
    }
}

/// Lists only the top level of a bucket into `listing`.
async fn list_top(bucket: &Objects, listing: &Listing) -> Result<(), TransferError> {
    let mut token = String::new();
    loop {
        let (found, next) = bucket.top_entries(token).await?;
        let rows = found.into_iter().map(|Found { path, entry, tag }| Listed { path, entry, tag, mount: 0 });
        listing.put(&rows.collect::<Vec<_>>())?;
        if next.is_empty() {
            return Ok(());
        }
        token = next;
    }
}
