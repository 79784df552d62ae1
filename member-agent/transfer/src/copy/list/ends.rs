//! Lists the source and the target of a pass. If it is known what has changed, the number of requests depends only on
//! the size of the change.
//!
//! After change notifications, a pass that has the previous pass's listings lists only the notified prefixes at the
//! source, and looks up only the changed paths at the target. It falls back to a full listing whenever the result could
//! differ from one.

use std::path::PathBuf;
use std::sync::Arc;

use fluvial_base::copies::claim::DIRECTORY;
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::backend::local::blocking;
use fluvial_stores::backend::{Detail, Found, StorageBackend, raw_keys};
use fluvial_stores::error::TransferError;
use fluvial_stores::open::OpenMount;
use futures::{StreamExt as _, stream};

use super::last_pass::LastPass;
use crate::copy::job::{CopyContext, CopyJob, Mode};
use crate::copy::state::listings::listing_file;
use crate::records::description;
use crate::records::journal::Journal;
use crate::records::listing::partial::disjoint;
use crate::records::listing::{Listed, Listing, OnPage, PAGE};

/// A listing of this many entries costs about as much as one lookup at an object store. Paths are looked up
/// individually only if that is cheaper than a listing.
const ENTRIES_PER_LOOKUP: u64 = 100;
/// The most paths that are looked up individually. With more, the whole target is listed.
pub(crate) const MAX_LOOKUPS: usize = 10_000;
const CONCURRENT_LOOKUPS: usize = 64;

/// Lists the sources into the listing file named `file_name`, or brings `known_listing` up to date. If the job copies a
/// certain version, the result is the listing of that version.
pub(crate) async fn list_source(
    job: &CopyJob,
    ctx: &CopyContext,
    sources: &[OpenMount],
    file_name: &str,
    known_listing: Option<Listing>,
    on_page: OnPage<'_>,
) -> Result<Listing, TransferError> {
    let file = |file_name| listing_file(&ctx.journal, &job.id, file_name);
    // In an object store, a prefix disappears with its last object. If the rules show that the user expects removals, a
    // missing prefix counts as an empty source.
    let may_be_empty = job.mode.rules().is_some_and(|rules| rules.allow_empty || rules.max_delete.is_some())
        && matches!(sources, [only] if only.backend.source_detail() == Detail::Tags);
    let listing_result = match known_listing {
        Some(known_listing) => known_listing.list_again(&file("again"), sources, None).await,
        None if job.source_root.is_none() => Listing::list(&file(file_name), sources, None, on_page).await,
        None => Listing::to_read(&file(file_name), sources, job.source_root, &ctx.blocks).await,
    };
    let listing = match listing_result {
        Err(TransferError::NotFound { .. }) if may_be_empty || job.source_root.is_some() => {
            Listing::create(&file(file_name))?
        }
        Err(error) if error.is_transient() || !matches!(job.mode, Mode::Mirror { .. }) => return Err(error),
        listing => listing.map_err(|error| TransferError::SourceUnlisted(Box::new(error)))?,
    };
    // If a certain version is copied, derive its listing from its manifest and from what the sources have.
    let Some(root) = job.source_root else { return Ok(listing) };
    let version_file = file("version");
    let blocks = ctx.blocks.clone();
    let mode = job.mode;
    let are_buckets = sources.iter().all(|mount| mount.backend.source_detail() == Detail::Tags);
    blocking(move || {
        let version = listing.of_version(&version_file, root, &blocks)?;
        if mode != Mode::Check {
            version.require_all_files()?;
        }
        if mode != Mode::Check && are_buckets {
            // A manifest omits raw keys (keys that are not valid paths), so take them from the bucket's listing. Each
            // is later either copied with the version or reported.
            version.add_left_out_of(&listing)?;
            version.add_raw_of(&listing)?;
        }
        Ok(version)
    })
    .await
}

/// Lists the target into `file`, treating a missing target as empty. If the `known` listing was kept from an earlier
/// pass, `file` must be a different file.
pub(crate) async fn list_target(
    target: &Arc<dyn StorageBackend>,
    file: PathBuf,
    known: Option<Listing>,
) -> Result<Listing, TransferError> {
    let mounts = [OpenMount { path: RelativePath::root(), backend: target.clone() }];
    let detail = target.verify_detail();
    let listed = match known {
        Some(known) => known.list_again(&file, &mounts, Some(detail)).await,
        None => Listing::of(&file, &mounts, detail).await,
    };
    match listed {
        Err(TransferError::NotFound { .. }) => Listing::create(&file),
        result => result,
    }
}

/// Takes the copy's area of kept files and its descriptions out of the `target`'s listing. They are there if the copy
/// fills its Storage. Returns whether there were descriptions.
///
/// The files that other copies keep there go too, unless a cutover has to exclude them by name.
pub(crate) fn hide_kept_files(
    job: &CopyJob,
    journal: &Journal,
    source: &Listing,
    target: &Listing,
) -> Result<bool, TransferError> {
    let Ok(areas) = RelativePath::parse(DIRECTORY) else { return Ok(false) };
    if !target.get(&areas)?.is_some_and(|row| row.entry.is_directory()) {
        return Ok(false);
    }
    let top = format!("{}/", job.target.uri.trim_end_matches('/'));
    let area = job.keep.as_ref().and_then(|keep| RelativePath::parse(keep.area.uri.strip_prefix(&top)?).ok());
    let is_sync = !job.sources.is_empty() && job.mode.rules().is_some_and(|rules| !rules.becomes_source);
    let is_copied = source.get(&areas)?.is_some() || journal.done_file(&job.id, &areas)?.is_some();
    let hides_all = (is_sync || area.is_some()) && !is_copied;
    area.map_or(Ok(()), |area| target.remove_tree(&area))?;
    let Ok(descriptions) = RelativePath::parse(&description::directory(&description::key(""))) else {
        return Ok(false);
    };
    let has_descriptions = target.get(&descriptions)?.is_some();
    target.remove_tree(if hides_all { &areas } else { &descriptions })?;
    for directory in descriptions.parent().into_iter().chain([areas]) {
        if !target.has_children(&directory)? && source.get(&directory)?.is_none() {
            target.remove(&directory)?;
        }
    }
    Ok(has_descriptions)
}

/// Updates the `last` pass's listings at the prefixes that are known to have changed, and returns them as (source,
/// target). Returns `None` if both ends must be listed in full instead.
pub(crate) async fn list_changes(
    job: &CopyJob,
    ctx: &CopyContext,
    sources: &[OpenMount],
    target: &Arc<dyn StorageBackend>,
    last: Option<&LastPass>,
) -> Result<Option<(Listing, Listing)>, TransferError> {
    let Some(last) = last.filter(|last| last.is_complete && !job.changed_prefixes.is_empty()) else { return Ok(None) };
    let target_mounts = [OpenMount { path: RelativePath::root(), backend: target.clone() }];
    let file = |which| listing_file(&ctx.journal, &job.id, which);
    let source_listing = last.source.clone();
    let prefixes = disjoint(&job.changed_prefixes, sources);
    let prefix_listing = match source_listing.list_prefixes(&file("again"), sources, &prefixes).await {
        Ok(Some(prefix_listing)) => prefix_listing,
        Err(error) if error.is_transient() => return Err(error),
        // Fall back to a full listing, which handles such errors properly.
        Ok(None) | Err(_) => return Ok(None),
    };
    if !source_listing.has_same_folders(sources).await? || !last.target.has_same_folders(&target_mounts).await? {
        return Ok(None);
    }
    let listing_to_patch = source_listing.clone();
    let mounts = sources.to_vec();
    if !blocking(move || listing_to_patch.replace_prefixes(&prefixes, &prefix_listing, &mounts)).await? {
        return Ok(None);
    }
    let target_listing = match source_listing.changed(MAX_LOOKUPS)? {
        Some(changed_paths) => refreshed(target, last.target.clone(), changed_paths, file("before")).await?,
        None => list_target(target, file("before"), Some(last.target.clone())).await?,
    };
    Ok(Some((source_listing, target_listing)))
}

/// Returns a listing of the target that is up to date for `paths`. If they are few, it looks each one up at the target
/// and patches `known_listing`. Otherwise it lists the whole target again into `file`.
pub(crate) async fn refreshed(
    target: &Arc<dyn StorageBackend>,
    known_listing: Listing,
    mut paths: Vec<RelativePath>,
    file: PathBuf,
) -> Result<Listing, TransferError> {
    let break_even_entries = (paths.len() as u64 * ENTRIES_PER_LOOKUP).max(PAGE as u64);
    if paths.len() > MAX_LOOKUPS || !known_listing.has_more_than(break_even_entries)? {
        return list_target(target, file, Some(known_listing)).await;
    }
    // Sort in reverse, so that children are updated before their parents.
    paths.sort_by(|one, other| other.cmp(one));
    let lookups: Vec<_> = paths.iter().map(|path| target.stat(path)).collect();
    let results: Vec<_> = stream::iter(lookups).buffered(CONCURRENT_LOOKUPS).collect().await;
    let is_store = !target.capabilities().has_directories();
    let outdated_listing = known_listing.clone();
    // The closure returns `None` if a lookup failed or contradicts the listing. A full listing is then needed.
    let patched_listing = blocking(move || {
        for (path, result) in paths.iter().zip(results) {
            let found = match result {
                Ok(found) => Some(found),
                Err(TransferError::NotFound { .. }) => None,
                Err(_) => return Ok(None),
            };
            if !apply_lookup(&known_listing, path, found, is_store)? {
                return Ok(None);
            }
        }
        Ok(Some(known_listing))
    });
    match patched_listing.await? {
        Some(patched_listing) => Ok(patched_listing),
        None => list_target(target, file, Some(outdated_listing)).await,
    }
}

/// Updates the target's listing with the result of looking up `path`, where `None` means that it does not exist.
///
/// Returns `false` if the listing cannot be patched, so that the target must be listed in full. `is_store` says that
/// the target is an object store, which has no real directories.
fn apply_lookup(
    listing: &Listing,
    path: &RelativePath,
    found: Option<Found>,
    is_store: bool,
) -> Result<bool, TransferError> {
    if raw_keys::is_raw(path) {
        return listing.enter_raw(path, found);
    }
    // An object with the name of a directory becomes a file of the tree when that directory loses its last entry.
    if is_store && found.is_none() && listing.is_below_shadowed(path.parent())? {
        return Ok(false);
    }
    let was_directory = listing.get(path)?.is_some_and(|row| row.entry.is_directory());
    match found {
        // A lookup never finds a directory in an object store, so the directory's row is left as it is.
        None if is_store && was_directory => {}
        // The path is gone or has become a file, but the listing still has entries below it.
        _ if found.as_ref().is_none_or(|found| !found.entry.is_directory()) && listing.has_children(path)? => {
            return Ok(false);
        }
        None => {
            listing.remove(path)?;
            if is_store {
                listing.prune_above(path.as_str())?;
            }
        }
        // The store has a hierarchical namespace, which creates and keeps directories by its own rules, so a full
        // listing is needed.
        Some(found) if is_store && found.entry.is_directory() => return Ok(false),
        Some(Found { path, entry, tag }) => {
            listing.imply_above(&path)?;
            listing.put(&[Listed { path, entry, tag, mount: 0 }])?;
        }
    }
    Ok(true)
}
