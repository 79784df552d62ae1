//! Maintains the saved files of a copy's kept versions between passes: removes those that no version needs, and imports
//! versions from other copies.

use fluvial_base::manifest::hash::Root;
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::backend::local::blocking;
use fluvial_stores::error::TransferError;
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};

use super::area::{Method, Wanted, name_of};
use super::import::import_rewritten;
use super::keeper::{CONCURRENT_FILES, Inventory, Keep, Keeper};
use super::reader::KeptVersion;
use crate::gate::Permit;
use crate::records::blocks::BlockStore;
use crate::records::journal::Journal;
use crate::records::listing::Listed;

/// Removes the saved files that no version in `roots` needs from the area of kept files that `permit` covers, and then
/// imports versions from other copies.
///
/// Of each version in `imports`, only the files that differ from `base`, the copy's current manifest, are added. The
/// returned inventory describes the imports.
///
/// The files that an interrupted pass has displaced stay too. They are in the `journal`, under a later run than
/// `recorded_run`.
///
/// # Errors
/// Backend errors, or a missing block. The same call resumes.
pub fn maintain<'a>(
    permit: &'a Permit,
    roots: &'a [Root],
    base: Root,
    imports: &'a [KeptVersion],
    blocks: &'a BlockStore,
    (journal, recorded_run): (&'a Journal, u32),
) -> BoxFuture<'a, Result<Inventory, TransferError>> {
    async move {
        let keep = &Keep { area: permit.target().clone(), roots: roots.to_vec() };
        let keeper = &Keeper::open(keep, blocks)?;
        // The result is unused. The call waits until the backend calls left by an abandoned run have ended.
        keeper.area.backend.target_state().await?;
        let area_name = keep.area.redacted();
        if journal.displacing_runs(&area_name, recorded_run)?.is_empty() && keep.roots.is_empty() {
            return keeper.area.backend.remove_all().await.map(|()| Inventory::default());
        }
        collect_garbage(keeper, journal, &area_name).await?;
        let mut versions = Vec::new();
        for from in imports {
            let has = |row: Listed, wanted| import(keeper, from, row.path, wanted).boxed();
            let missing = keeper.first_missing(from.root, base, has).await?;
            versions.push((from.root, missing.or(import_rewritten(keeper, from, base, has).await?)));
        }
        Ok(Inventory { bytes: keeper.list().await?.sums()?.bytes, versions })
    }
    .boxed()
}

/// Removes the area's files that no kept version has. A needed file stays even if the copy should have it too, because
/// nobody has verified the copy's file.
async fn collect_garbage(keeper: &Keeper, journal: &Journal, area_name: &str) -> Result<(), TransferError> {
    let area_listing = keeper.list().await?;
    let area = &keeper.area.backend;
    let mut page = area_listing.page(None)?;
    while let Some(last_path) = page.last().map(|row| row.path.clone()) {
        keeper.index_versions().await?;
        let (index, journal, area_name) = (keeper.index.clone(), journal.clone(), area_name.to_owned());
        let unneeded_names = blocking(move || {
            let mut names = Vec::new();
            for digest in page.iter().filter_map(|row| row.path.as_str().parse().ok()) {
                let stays = index.is_needed(digest)? || journal.is_displaced(&area_name, digest)?;
                names.extend((!stays).then(|| name_of(digest)));
            }
            Ok(names)
        })
        .await?;
        let removals: Vec<_> = unneeded_names.iter().map(|name| area.remove(name)).collect();
        let remove_all = stream::iter(removals).buffer_unordered(CONCURRENT_FILES).try_collect::<()>().boxed();
        remove_all.await?;
        page = area_listing.page(Some(&last_path))?;
    }
    area.remove_leftovers().await
}

/// Imports one file, and returns whether the area has it afterwards. The file is verified at its origin, because the
/// hub may remove the origin once the import has succeeded.
async fn import(
    keeper: &Keeper,
    from: &KeptVersion,
    path: RelativePath,
    wanted: Wanted,
) -> Result<bool, TransferError> {
    let _lock = keeper.lock(wanted.key).await;
    if keeper.has_verified(wanted).await? {
        return Ok(true);
    }
    let (origin, found) = match keeper.area.verified(&*from.area, &wanted.name(), &wanted.file).await? {
        None => (&from.copy, keeper.area.verified(&*from.copy, &path, &wanted.file).await?),
        found => (&from.area, found),
    };
    let Some(found) = found else { return Ok(false) };
    keeper.area.store(&**origin, &found, wanted, Method::Copy).await?;
    keeper.index.set_stored(wanted.key).map(|()| true)
}
