//! Adds versions to those that a copy keeps: from another copy, or from the files that this copy has already.

use std::cmp::Ordering;
use std::sync::OnceLock;

use fluvial_base::manifest::build::{Built, TreeBuilder};
use fluvial_base::manifest::hash::Root;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::read::walk;
use fluvial_base::manifest::{Entry, File};
use fluvial_stores::backend::Reader;
use fluvial_stores::error::TransferError;
use futures::FutureExt as _;
use futures::future::BoxFuture;

use super::area::{Method, Wanted, list_area};
use super::index::has_other_key;
use super::keeper::{Inventory, Keep, Keeper};
use super::reader::KeptVersion;
use crate::gate::Permit;
use crate::records::blocks::BlockStore;
use crate::records::listing::{Listed, built};

/// Adds the version `root` to those that a copy keeps, by saving the files in which it differs from `base`, the copy's
/// current manifest.
///
/// The files are read from `source`, and saved in the directory that `permit` covers. A file that is lost in `source`
/// does not stop the others. The returned inventory names one such file.
///
/// # Errors
/// Fails on an error of a backend, or if a block of a manifest is missing. Repeating the call resumes the work.
pub fn import<'a>(
    permit: &'a Permit,
    root: Root,
    base: Root,
    source: &'a dyn Reader,
    blocks: &'a BlockStore,
) -> BoxFuture<'a, Result<Inventory, TransferError>> {
    async move {
        let keeper = &Keeper::open(&Keep { area: permit.target().clone(), roots: vec![root] }, blocks)?;
        let first_lost_path = &OnceLock::new();
        // Always returns `true`, so that the search goes on after a lost file.
        let fetch = |row: Listed, wanted| {
            async move {
                if !import_file(keeper, source, &row.path, wanted).await? {
                    first_lost_path.get_or_init(|| row.path.to_string());
                }
                Ok(true)
            }
            .boxed()
        };
        let mut missing_path = keeper.first_missing(root, base, fetch).await?;
        if let Some(kept_version) = KeptVersion::behind(source) {
            missing_path = missing_path.or(import_rewritten(keeper, kept_version, base, fetch).await?);
        }
        let missing_path = missing_path.or_else(|| first_lost_path.get().cloned());
        Ok(Inventory { bytes: keeper.list().await?.sums()?.bytes, versions: vec![(root, missing_path)] })
    }
    .boxed()
}

/// Calls `import` for each file without a digest that the other copy, `from`, has saved for its earlier versions.
/// Returns the path of the first file for which `import` returns `false`.
///
/// Such a file is needed even if `base` has one with the same path, size and time, because that one may have other
/// contents.
pub(super) async fn import_rewritten<'a>(
    keeper: &Keeper,
    from: &KeptVersion,
    base: Root,
    import: impl Fn(Listed, Wanted) -> BoxFuture<'a, Result<bool, TransferError>>,
) -> Result<Option<String>, TransferError> {
    let stored = list_area(from.area.clone(), &keeper.index.scratch_file("origin")).await?;
    let import_if_stored = |row: Listed, wanted: Wanted| match stored.get(&wanted.name()) {
        Ok(Some(_)) if wanted.file.digest.is_none() => import(row, wanted),
        found => std::future::ready(found.map(|_| true)).boxed(),
    };
    keeper.first_missing_of((from.root, base), has_other_key, import_if_stored).await
}

/// Saves one file from `source` for a kept version, unless it is saved already. Returns `false` if `source` no longer
/// has the wanted contents, which are verified before anything is stored.
async fn import_file(
    keeper: &Keeper,
    source: &dyn Reader,
    path: &RelativePath,
    wanted: Wanted,
) -> Result<bool, TransferError> {
    let _lock = keeper.lock(wanted.key).await;
    if keeper.has_verified(wanted).await? {
        return Ok(true);
    }
    let found = match keeper.area.verified(source, path, &wanted.file).await {
        Ok(Some(found)) => found,
        Err(error) if !is_lost(&error) => return Err(error),
        _ => return Ok(false),
    };
    keeper.area.store(source, &found, wanted, Method::Copy).await?;
    keeper.index.set_stored(wanted.key).map(|()| true)
}

/// Whether a read failed because the source no longer has the file's contents. A relay reports that as a change or as
/// status 400.
const fn is_lost(error: &TransferError) -> bool {
    use TransferError::{Changed, DigestMismatch, NotFound, NotKept, Server};
    matches!(
        error,
        NotKept { .. } | DigestMismatch { .. } | NotFound { .. } | Changed { .. } | Server { status: 400, .. }
    )
}

/// Checks whether the version `base` has every file of `root` at the same path. If so, returns the manifest of `root`
/// completed with the digests from `base`.
///
/// A file without a digest in `root` matches by size and time, as in a scan. Blocks the thread.
pub fn covered_by(root: Root, base: Root, blocks: &BlockStore) -> Result<Option<Built>, TransferError> {
    blocks.in_batches(|put| build_covered(root, base, blocks, put))
}

/// Builds the manifest of `root` with the digests from `base`, passing its blocks to `put`. Returns `None` if `base`
/// lacks one of its files.
fn build_covered(
    root: Root,
    base: Root,
    blocks: &BlockStore,
    put: &dyn Fn(Vec<u8>) -> Result<(), TransferError>,
) -> Result<Option<Built>, TransferError> {
    let unreadable = |source| TransferError::Manifest { op: "compare a version with a copy", source };
    let mut tree = TreeBuilder::new(|_, bytes| put(bytes));
    let mut base_entries = walk(base, blocks.getter());
    for entry in walk(root, blocks.getter()) {
        let (path, mut entry) = entry.map_err(unreadable)?;
        if let Entry::File(file) = &mut entry {
            // Both manifests are walked in path order, so advance `base` to this path.
            let base_entry = loop {
                let Some((base_path, base_entry)) = base_entries.next().transpose().map_err(unreadable)? else {
                    break None;
                };
                match base_path.cmp(&path) {
                    Ordering::Less => {}
                    Ordering::Equal => break Some(base_entry),
                    Ordering::Greater => break None,
                }
            };
            match base_entry {
                Some(Entry::File(base_entry)) if is_same(file, &base_entry) => file.digest = base_entry.digest,
                _ => return Ok(None),
            }
        }
        tree.push(&path, entry).map_err(built)?;
    }
    tree.finish().map(Some).map_err(built)
}

/// Whether a file of a copy is the wanted one: by digest or, if the wanted file has none, by size and time. The copy's
/// file must have a digest.
fn is_same(wanted: &File, in_base: &File) -> bool {
    match wanted.digest {
        Some(digest) => in_base.digest == Some(digest),
        None => in_base.digest.is_some() && (wanted.size, wanted.mtime_ns) == (in_base.size, in_base.mtime_ns),
    }
}
