//! Decides what becomes of the [`raw_keys`] of the bucket from which a pass reads a version.
//!
//! Raw keys, such as `a//b`, are not valid paths, so a version's manifest omits them. A copy that is made from another
//! copy must still get them. A raw key is therefore copied with the version if Fluvial has copied it into the source
//! bucket, unless that bucket now has a later version. If the bucket is the dataset's own source, all raw keys are
//! copied. Any other raw key is reported as left out.

use std::sync::Arc;

use fluvial_base::copies::own_names::RAW_KEYS;
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::backend::local::blocking;
use fluvial_stores::backend::objects::Objects;
use fluvial_stores::backend::{Detail, Reader, if_present, raw_keys};
use fluvial_stores::error::TransferError;
use fluvial_stores::open::OpenMount;
use futures::{StreamExt as _, TryStreamExt as _, stream};

use crate::copy::job::Mode;
use crate::copy::state::listings::listing_file;
use crate::copy::state::run::Run;
use crate::kept::KeptVersion;
use crate::records::listing::{Listed, Listing};

const CONCURRENT_LOOKUPS: usize = 32;
const NOT_IN_VERSION: &str = "no version holds such a key, so only a sync from the source copies it";

/// The backends of source and target, if the pass reads a version from one bucket and writes it to another.
fn buckets(Run { job, sources, target, .. }: &Run) -> Option<(&Arc<dyn Reader>, &Objects)> {
    let [only] = &sources[..] else { return None };
    let source = KeptVersion::behind(&*only.backend).map_or(&only.backend, KeptVersion::shared_copy);
    let is_wanted =
        job.source_root.is_some() && job.mode != Mode::Check && !job.options.keep_owners && only.path.is_root();
    let source_bucket = Objects::behind(&**source);
    let target_bucket = Objects::behind(&**target)?;
    (is_wanted && source_bucket.is_some()).then_some((source, target_bucket))
}

/// Makes the source bucket list its raw keys (keys that are not valid paths), and the target too if earlier passes
/// copied some there. Does nothing unless a version is copied between buckets.
pub(crate) fn allow(run: &Run) -> Result<(), TransferError> {
    let Some((source, target)) = buckets(run) else { return Ok(()) };
    Objects::behind(&**source).into_iter().for_each(Objects::allow_raw_keys);
    // Raw keys are recorded below `RAW_KEYS`, so check whether the first record after that path is one.
    let first = run.ctx.journal.done_files_after(&run.job.id, RelativePath::parse(RAW_KEYS).ok()).next()?;
    if !run.job.reads_earlier_version && first.is_some_and(|done| raw_keys::is_raw(&done.path)) {
        target.allow_raw_keys();
    }
    Ok(())
}

/// Filters the raw keys (keys that are not valid paths) in a version's listing down to those that are copied with it.
///
/// Returns `true` if the target must be listed again, because it was listed without its raw keys.
pub(crate) async fn select(run: &Run, version: &Listing) -> Result<bool, TransferError> {
    let Some((source, target)) = buckets(run) else { return Ok(false) };
    if KeptVersion::behind(&*run.sources[0].backend).is_some() {
        // A kept version is listed from its manifest, which has no raw keys. So list the copy itself to find them.
        let copy_mounts = [OpenMount { path: RelativePath::root(), backend: source.clone() }];
        let file = listing_file(&run.ctx.journal, &run.job.id, "second");
        if let Some(copy_listing) = if_present(Listing::of(&file, &copy_mounts, Detail::Tags).await)? {
            let version = version.clone();
            blocking(move || version.add_raw_of(&copy_listing)).await?;
        }
    }
    let mut page = version.raw_page(None)?;
    while let Some(last_row) = page.last() {
        let lookups: Vec<_> = page.iter().map(|row| keep_or_leave_out(run, &**source, version, row)).collect();
        stream::iter(lookups).buffer_unordered(CONCURRENT_LOOKUPS).try_collect::<()>().await?;
        page = version.raw_page(Some(&last_row.path))?;
    }
    let must_list_again = !target.has_raw_keys() && !version.raw_page(None)?.is_empty();
    if must_list_again {
        target.allow_raw_keys();
    }
    Ok(must_list_again)
}

/// Decides whether one raw key (a key that is not a valid path) is copied with the version. If not, removes it from the
/// version's listing, or reports it there as left out.
async fn keep_or_leave_out(
    run: &Run,
    source: &dyn Reader,
    version: &Listing,
    row: &Listed,
) -> Result<(), TransferError> {
    // The key may be the marker `a/` of a directory, or an object `a` that has a directory's name. Find that directory.
    let marked_path = raw_keys::marked_directory(&row.path);
    let directory_path = marked_path.clone().or_else(|| raw_keys::shadowed_path(&row.path));
    let directory = directory_path.as_ref().map(|directory_path| version.get(directory_path)).transpose()?.flatten();
    let directory = directory.filter(|row| row.entry.is_directory());
    if directory_path.is_some() && directory.is_none() {
        // The key belongs to a directory that this version does not have.
        return version.remove(&row.path);
    }
    if let Some(directory) = directory.filter(|_| marked_path.is_some()) {
        // Give the directory a tag, because a non-empty tag is how a listing records that a directory has a marker.
        version.put(&[Listed { tag: row.revision(Detail::Tags), ..directory }])?;
    }
    if run.job.takes_all_keys || (!run.job.reads_earlier_version && was_copied(run, source, row).await?) {
        Ok(())
    } else if marked_path.is_some() && row.size() == 0 {
        // The key is not copied. Writing the directory later either creates a plain marker or reports this one.
        version.remove(&row.path)
    } else {
        version.leave_out_raw(&row.path, NOT_IN_VERSION)
    }
}

/// Whether Fluvial itself has copied this raw key into the source bucket. The bucket is not asked if this job has
/// already copied the key at its current revision.
async fn was_copied(run: &Run, source: &dyn Reader, row: &Listed) -> Result<bool, TransferError> {
    let done = run.ctx.journal.done_file(&run.job.id, &row.path)?;
    if done.is_some_and(|done| done.source_tag == row.revision(Detail::Tags)) {
        return Ok(true);
    }
    match Objects::behind(source) {
        Some(bucket) => bucket.is_copied_key(&row.path).await,
        None => Ok(false),
    }
}
