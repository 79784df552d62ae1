//! Copies the [`raw_keys`] of buckets verbatim, and reports them where that is not possible.
//!
//! If both ends are object stores, the listings of a pass include the raw keys as files, and the pass plans, writes,
//! verifies, locks and removes them as it does files. This module has the decisions in which they differ:
//!
//! - A key that the target would refuse or change is left out, and fails nothing.
//! - A marker is both a raw key and a directory of the tree. Only the raw key is written and removed.
//! - An object `a` is a file of the tree until `a/b` appears, and a raw key from then on. It remains the same object.
//! - No manifest says which raw keys are Fluvial's, so without a journal their metadata must show it.

use std::sync::Arc;

use fluvial_base::copies::file_report::without_data::MARKER_LEFT_OUT;
use fluvial_base::copies::file_report::{FileReason, ReportedFile};
use fluvial_base::copies::own_names::RAW_KEYS;
use fluvial_base::copies::transfer::{Changes, MirrorRules};
use fluvial_base::manifest::Entry;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::reporting::causes::chain;
use fluvial_stores::backend::objects::Objects;
use fluvial_stores::backend::objects::key_shapes::Support;
use fluvial_stores::backend::{Detail, Reader, raw_keys};
use fluvial_stores::error::TransferError;
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::pass::Pass;
use super::run::Run;
use crate::copy::job::Mode;
use crate::records::journal::{Done, DoneFile};
use crate::records::listing::scope::MAX_CHANGES;
use crate::records::listing::{Listed, PAGE, raw};

const CONCURRENT_LOOKUPS: usize = 32;
/// An SQL subquery for the planned removals of entries that Fluvial wrote.
const OWN_REMOVALS: &str = "(SELECT key, path FROM removals WHERE key NOT IN (SELECT key FROM owners))";

/// Makes both ends list their raw keys (keys that are not valid paths, such as `a//b`), if the pass can copy them.
///
/// A pass that keeps owners cannot, because a table of owners holds no raw keys. For a pass that copies a given
/// version, [`version_keys`](crate::copy::list::version_keys) decides instead.
pub(crate) fn allow(Run { job, sources, target, .. }: &Run) {
    if job.source_root.is_none() && job.mode != Mode::Check && !job.options.keep_owners {
        let target: Arc<dyn Reader> = target.clone();
        raw::allow(sources.iter().map(|mount| &mount.backend).chain([&target]));
    }
}

/// Returns the target bucket if this pass copies raw keys (keys that are not valid paths), and `None` otherwise.
fn bucket(pass: &Pass) -> Option<&Objects> {
    Objects::behind(&*pass.target).filter(|bucket| bucket.has_raw_keys())
}

/// Prepares the raw keys (keys that are not valid paths) for planning. It forgets those that neither end has, leaves
/// out those that the target cannot store, and recognizes those that Fluvial wrote.
pub(crate) async fn prepare(pass: &Arc<Pass>) -> Result<(), TransferError> {
    let Some(target) = bucket(pass) else {
        if pass.target.keeps_attributes() {
            return Ok(());
        }
        return pass.listing.excuse_typed_markers(&pass.sources).await;
    };
    if let Some(previous) = pass.previous.as_ref().and_then(|previous| Objects::behind(&*previous.backend)) {
        previous.allow_raw_keys();
    }
    // A listing that was kept from the last pass has been checked before, so only its changed paths need checking.
    if let Some(mut changed_paths) = pass.listing.changed(MAX_CHANGES)? {
        changed_paths.retain(|path| raw_keys::is_raw(path));
        let paths = changed_paths.clone();
        pass.blocking(move |pass| forget_if_gone(pass, paths)).await?;
        let changed_rows =
            move |pass: &Pass| changed_paths.iter().filter_map(|path| pass.listing.get(path).transpose()).collect();
        admit(pass, target, pass.blocking(changed_rows).await?).await?;
    } else {
        pass.blocking(forget_all_gone).await?;
        let mut page = pass.listing.raw_page(None)?;
        while let Some(last_path) = page.last().map(|row| row.path.clone()) {
            admit(pass, target, page).await?;
            page = pass.listing.raw_page(Some(&last_path))?;
        }
    }
    recognize_own(pass).await
}

/// Deletes the journal's records of those `paths` that neither end has any more, except in a dry run.
///
/// No planned step would do that, and a later check of the old source would report them as removed since the cutover.
fn forget_if_gone(pass: &Pass, paths: Vec<RelativePath>) -> Result<(), TransferError> {
    let mut gone = Vec::new();
    for path in paths {
        if pass.listing.get(&path)?.is_none() && pass.at_target.get(&path)?.is_none() {
            gone.push(path);
        }
    }
    if gone.is_empty() || pass.job.dry_run { Ok(()) } else { pass.journal.forget_files(&pass.job.id, &gone) }
}

/// Removes from the journal all raw keys that neither the source nor the target has any more.
fn forget_all_gone(pass: &Pass) -> Result<(), TransferError> {
    let mut recorded = pass.journal.done_files_after(&pass.job.id, RelativePath::parse(RAW_KEYS).ok());
    let mut page = Vec::new();
    while let Some(done) = recorded.next()?.filter(|done| raw_keys::is_raw(&done.path)) {
        page.push(done.path);
        if page.len() == PAGE {
            forget_if_gone(pass, std::mem::take(&mut page))?;
        }
    }
    forget_if_gone(pass, page)
}

/// Checks whether the target can store the raw keys in `rows`, unless it has them already. A key that cannot be copied
/// is taken out of the source's listing.
async fn admit(pass: &Arc<Pass>, target: &Objects, rows: Vec<Listed>) -> Result<(), TransferError> {
    let absent_rows = pass.blocking(move |pass| {
        let if_absent = |row: Listed| Ok(pass.at_target.get(&row.path)?.is_none().then_some(row));
        rows.into_iter().filter_map(|row| if_absent(row).transpose()).collect::<Result<Vec<_>, _>>()
    });
    let mut decisions = Vec::new();
    for row in absent_rows.await? {
        let mut support = target.support_of(&row.path, row.size(), !pass.job.dry_run).await?;
        let (source, path) = pass.source(&row);
        if let Some(source) = Objects::behind(&**source).filter(|_| support == Support::Kept)
            && let Some(why) = source.why_unreachable(&path).await
        {
            support = Support::Refused(why.to_owned());
        }
        decisions.push((row.path, support));
    }
    let apply = move |pass: &Pass| {
        decisions.iter().try_for_each(|(path, support)| match support {
            Support::Kept => follow_shadowed(pass, path),
            Support::AsDirectory => pass.listing.remove(path),
            Support::Refused(why) => pass.listing.leave_out_raw(path, why),
        })
    };
    pass.blocking(apply).await
}

/// Handles a failed write. If the target has refused the name of a new raw key (a key that is not a valid path),
/// reports the key as left out and returns `Ok(None)`.
///
/// Otherwise hands `error` back as `Ok(Some(error))`.
pub(crate) fn leave_out_if_refused(
    pass: &Pass,
    path: &RelativePath,
    error: TransferError,
) -> Result<Option<TransferError>, TransferError> {
    let is_about_name = match &error {
        TransferError::BadEntry { .. } => true,
        TransferError::Server { status: 400 | 414, code, .. } => {
            ["KeyTooLong", "Name", "InvalidUri", "InvalidURI"].iter().any(|word| code.contains(word))
        }
        _ => false,
    };
    if !is_about_name || !raw_keys::is_raw(path) || pass.at_target.get(path)?.is_some() {
        return Ok(Some(error));
    }
    pass.listing.leave_out_raw(path, &format!("the target refuses this key: {}", chain(&error))).map(|()| None)
}

/// Handles an object `a` that has become a raw key because `a/b` has appeared at the source.
///
/// The target still lists `a` as a plain file. Its row and journal records are duplicated under the raw key's `path`,
/// so that the plan sees both as the same object.
fn follow_shadowed(pass: &Pass, path: &RelativePath) -> Result<(), TransferError> {
    let Pass { job, journal, at_target, .. } = pass;
    let Some(name) = raw_keys::shadowed_path(path) else { return Ok(()) };
    let Some(target_row) = at_target.get(&name)?.filter(|target_row| !target_row.entry.is_directory()) else {
        return Ok(());
    };
    at_target.put(&[Listed { path: path.clone(), ..target_row }])?;
    if let Some(done) = journal.done_file(&job.id, &name)?.filter(|done| !done.entry.is_directory()) {
        journal.record(&job.id, &[Done::File(DoneFile { path: path.clone(), ..done })])?;
    }
    if journal.has_intent(&job.id, &name)? {
        journal.record_intents(&job.id, std::slice::from_ref(path))?;
    }
    Ok(())
}

/// Records in the journal which raw keys at the target Fluvial wrote, judging by their metadata. This is needed only if
/// the journal has no record of the mirror's last pass.
async fn recognize_own(pass: &Arc<Pass>) -> Result<(), TransferError> {
    let Pass { job, journal, .. } = &**pass;
    let Mode::Mirror { previous: previous_root @ Some(_), .. } = job.mode else { return Ok(()) };
    if journal.job(&job.id)?.is_some_and(|(_, recorded_root, _)| recorded_root == previous_root)
        && journal.has_progress(&job.id)?
    {
        return Ok(());
    }
    let mut page = pass.at_target.raw_page(None)?;
    while let Some(last_row) = page.last() {
        let lookups: Vec<_> = page.iter().map(|target_row| if_unrecorded_own(pass, &target_row.path)).collect();
        let own_paths: Vec<_> = stream::iter(lookups).buffer_unordered(CONCURRENT_LOOKUPS).try_collect().await?;
        let own_paths: Vec<_> = own_paths.into_iter().flatten().collect();
        pass.blocking(move |pass| pass.journal.record_intents(&pass.job.id, &own_paths)).await?;
        page = pass.at_target.raw_page(Some(&last_row.path))?;
    }
    Ok(())
}

/// Returns the path if the target's object has Fluvial's metadata, but no record in the journal.
async fn if_unrecorded_own(pass: &Pass, path: &RelativePath) -> Result<Option<RelativePath>, TransferError> {
    if pass.journal.done_file(&pass.job.id, path)?.is_some() {
        return Ok(None);
    }
    match pass.target.written_as(path).await {
        Err(error) if error.is_transient() => Err(error),
        written => Ok(written.ok().flatten().map(|_| path.clone())),
    }
}

/// Whether an object at the target must be kept for the sake of a raw key (a key that is not a valid path), although
/// the source's listing has no matching row.
pub(crate) fn stays(pass: &Pass, target_row: &Listed) -> Result<bool, TransferError> {
    let Pass { job, journal, listing, .. } = pass;
    if bucket(pass).is_none() || target_row.entry.is_directory() {
        return Ok(false);
    }
    if !raw_keys::is_raw(&target_row.path) {
        // A plain file stays if the source has the same object as a raw key.
        return Ok(listing.get_raw(target_row.path.as_str())?.is_some());
    }
    if listing.has_left_out(&target_row.path)? {
        return Ok(true);
    }
    if let Some(name) = raw_keys::shadowed_path(&target_row.path) {
        // If the source has this name as an ordinary file again, the key stays. The file is written over it once the
        // directory of that name has gone.
        return has_file(pass, &name);
    }
    let Some(directory) = raw_keys::marked_directory(&target_row.path) else { return Ok(false) };
    match listing.get(&directory)? {
        Some(_) => stands_for_directory(pass, &target_row.path),
        // The marker of somebody else's directory stays, because that directory is reported as a whole.
        None => Ok(job.mode.rules().is_some_and(|rules| !rules.delete_foreign)
            && journal.done_file(&job.id, &directory)?.is_none()
            && journal.done_file(&job.id, &target_row.path)?.is_none()
            && !journal.has_intent(&job.id, &target_row.path)?),
    }
}

/// Whether the source's listing has a file or link, rather than a directory, at `name`.
fn has_file(pass: &Pass, name: &RelativePath) -> Result<bool, TransferError> {
    Ok(pass.listing.get(name)?.is_some_and(|row| !row.entry.is_directory()))
}

/// Returns the target's raw keys that become ordinary files because the directories of the same name, in `removed`, are
/// gone. The journal can now forget these keys.
///
/// It must keep them until then, or a pass that leaves such a directory in place would take them for foreign files.
pub(crate) fn unshadowed(pass: &Pass, removed: &[RelativePath]) -> Result<Vec<RelativePath>, TransferError> {
    let mut keys = Vec::new();
    for name in removed.iter().filter(|_| bucket(pass).is_some()) {
        if has_file(pass, name)? {
            keys.extend(pass.at_target.get_raw(name.as_str())?.map(|target_row| target_row.path));
        }
    }
    Ok(keys)
}

/// Whether `path` is the raw key of an object `a` beside `a/b` at the target, while the source's file `a` has failed.
/// The object is then the outdated copy of that file.
pub(crate) fn is_copy_of_failed_file(pass: &Pass, path: &RelativePath) -> Result<bool, TransferError> {
    let Some(name) = raw_keys::shadowed_path(path) else { return Ok(false) };
    Ok(has_file(pass, &name)? && pass.listing.reported(&name)?.is_some_and(FileReason::is_failure))
}

/// Whether a directory marker at the target represents a directory of the source that needs one: it has a tag, has a
/// mode of its own, or is empty.
pub(crate) fn stands_for_directory(pass: &Pass, marker: &RelativePath) -> Result<bool, TransferError> {
    let Some(directory) = raw_keys::marked_directory(marker) else { return Ok(false) };
    let Some(row) = pass.listing.get(&directory)?.filter(|row| row.entry.is_directory()) else { return Ok(false) };
    Ok(!row.tag.0.is_empty() || row.entry != Entry::DIRECTORY || !pass.listing.has_children(&directory)?)
}

/// Returns the source's file that a directory marker at the target blocks: a file at the path of the marker's
/// directory, or of one above it.
pub(crate) fn obstructed_file(pass: &Pass, marker: &RelativePath) -> Result<Option<RelativePath>, TransferError> {
    for above in std::iter::successors(raw_keys::marked_directory(marker), RelativePath::parent) {
        if pass.listing.get(&above)?.is_some_and(|row| !row.entry.is_directory()) {
            return Ok(Some(above));
        }
    }
    Ok(None)
}

/// Whether an empty directory marker at the target belongs to the copy, even without a journal record of its own. It
/// does if the source has it too, or if Fluvial wrote it to represent a directory.
pub(crate) fn is_own_marker(pass: &Pass, target_row: &Listed) -> Result<bool, TransferError> {
    let Some(directory) = raw_keys::marked_directory(&target_row.path).filter(|_| target_row.size() == 0) else {
        return Ok(false);
    };
    if pass.listing.get(&target_row.path)?.is_some() {
        return Ok(true);
    }
    let done = pass.journal.done_file(&pass.job.id, &directory)?;
    let Some(done) = done.filter(|done| done.entry.is_directory()) else { return Ok(false) };
    // Fluvial writes a marker for a directory that has a tag at the source, has a mode of its own, or is empty. Without
    // sources, every marker of a recorded directory counts.
    Ok(pass.sources.is_empty()
        || !done.source_tag.0.is_empty()
        || done.entry != Entry::DIRECTORY
        || !pass.at_target.has_children(&directory)?)
}

/// Whether the journal shows that an earlier pass copied `key`, which is not a valid path. It is for passes whose
/// listings leave out such keys.
pub(crate) fn is_recorded(pass: &Pass, key: &str) -> Result<bool, TransferError> {
    // A listing's report has a key in escaped form if the key begins with `RAW_KEYS`, so decode it first.
    let Some(path) = raw_keys::path_of(raw_keys::key_of(key).as_deref().unwrap_or(key)) else { return Ok(false) };
    Ok(pass.journal.done_file(&pass.job.id, &path)?.is_some() || pass.in_previous(&path)?.is_some())
}

/// Whether this directory's marker object is written or removed like a file, so that the step for the directory itself
/// must not touch it.
pub(crate) fn handles_marker(pass: &Pass, directory: &RelativePath) -> Result<bool, TransferError> {
    Ok(bucket(pass).is_some() && (pass.listing.has_marker(directory)? || pass.at_target.has_marker(directory)?))
}

/// Whether the source's directory `row` has a marker object that this pass cannot copy verbatim, although the target
/// could store it.
fn loses_marker(pass: &Pass, row: &Listed) -> bool {
    let is_object = pass.sources.get(row.mount).is_some_and(|mount| mount.backend.source_detail() == Detail::Tags);
    // A directory in a bucket has a revision only if it has a marker.
    is_object
        && row.tag.is_revision()
        && pass.job.mode != Mode::Check
        && pass.target.keeps_attributes()
        && (bucket(pass).is_none() || pass.job.source_root.is_some())
}

/// Reports the marker object of a source's directory as left out, if the target bucket will not have one.
pub(crate) fn report_marker(pass: &Pass, row: &Listed, target_row: Option<&Listed>) -> Result<(), TransferError> {
    if !loses_marker(pass, row)
        || pass.listing.has_marker(&row.path)?
        || row.entry != Entry::DIRECTORY
        || target_row.is_some_and(|target_row| !target_row.tag.0.is_empty())
        || !pass.listing.has_children(&row.path)?
    {
        return Ok(());
    }
    // The target gets no marker: none is copied or exists there, and the directory is not empty and has the default
    // mode.
    pass.listing.report(&ReportedFile::new(format!("{}/", row.path), FileReason::Unsupported, MARKER_LEFT_OUT))
}

/// Whether the target's marker object for `directory` must be left as it is, because this pass copies it verbatim, or
/// an earlier pass did so with this `mode`.
///
/// If the marker has to be rewritten, its record in the journal is deleted.
pub(crate) fn keeps_marker(pass: &Pass, directory: &RelativePath, mode: u32) -> Result<bool, TransferError> {
    // The mode of a version's directory may have to be written into a marker that the target has.
    if handles_marker(pass, directory)? && (pass.job.source_root.is_none() || pass.listing.has_marker(directory)?) {
        return Ok(true);
    }
    let target_has_marker = pass.target.keeps_attributes()
        && pass
            .at_target
            .get(directory)?
            .is_some_and(|target_row| target_row.entry.is_directory() && !target_row.tag.0.is_empty());
    let Some(marker) = raw_keys::marker_of(directory).filter(|_| target_has_marker) else { return Ok(false) };
    match pass.journal.done_file(&pass.job.id, &marker)? {
        Some(DoneFile { entry: Entry::File(file), .. }) if file.mode == mode => Ok(true),
        // Rewriting the marker drops its attributes without changing its tag. Forget its record, or a later pass would
        // take it for an intact copy.
        Some(_) => pass.journal.forget_files(&pass.job.id, &[marker]).map(|()| false),
        None => Ok(false),
    }
}

/// Updates the report after a plain marker object was written for a directory in place of the source's marker. The
/// marker is no longer reported as left out, but through a relay its metadata is lost.
pub(crate) fn note_plain_marker(pass: &Pass, row: &Listed) -> Result<(), TransferError> {
    const WHY: &str = "through a relay, its marker is written without a content type, metadata or tags";
    if !loses_marker(pass, row) {
        return Ok(());
    }
    pass.listing.withdraw_report(&format!("{}/", row.path), MARKER_LEFT_OUT)?;
    if pass.source(row).0.as_relay().is_some() {
        pass.report(&row.path, FileReason::MetadataDropped, WHY)?;
    }
    Ok(())
}

/// Returns the counts to check against the limit on removals: `planned`, or the counts without directory markers if
/// only those exceed the limit.
///
/// Otherwise many unchanged markers could make the removal of most files look like a small share.
pub(crate) fn without_markers_if_refused(pass: &Pass, planned: Changes) -> Result<Changes, TransferError> {
    let Some(rules) = pass.job.mode.rules().filter(|_| planned.removed > 0 && bucket(pass).is_some()) else {
        return Ok(planned);
    };
    // Count the markers that stay at the target, that are removed, and that the journal records.
    let mut without_markers = planned;
    let mut staying_markers = pass.listing.count_raw_in("entries", raw_keys::MARKER_END)?;
    let removed_markers = pass.steps.writes.count_raw_in(OWN_REMOVALS, raw_keys::MARKER_END)?;
    let mut recorded_markers = staying_markers + removed_markers;
    let mut page = pass.steps.writes.raw_page(None)?;
    while let Some(last) = page.last() {
        for row in page.iter().filter(|row| row.path.as_str().ends_with(raw_keys::MARKER_END)) {
            let is_at_target = pass.at_target.get(&row.path)?.is_some();
            recorded_markers -= u64::from(!is_at_target || pass.journal.done_file(&pass.job.id, &row.path)?.is_none());
            if !is_at_target {
                without_markers.added = without_markers.added.saturating_sub(1);
                staying_markers -= 1;
            }
        }
        page = pass.steps.writes.raw_page(Some(&last.path))?;
    }

    // Subtract the markers from the plan's counts, and check the limit with the result.
    for count in [&mut without_markers.unchanged, &mut without_markers.compared, &mut without_markers.changed] {
        let markers = staying_markers.min(*count);
        *count -= markers;
        staying_markers -= markers;
    }
    without_markers.removed = without_markers.removed.saturating_sub(removed_markers);
    without_markers.previous_files = without_markers.previous_files.saturating_sub(recorded_markers);
    let is_refused = MirrorRules { recently_removed: 0, ..rules }.refusal(&without_markers).is_some();
    Ok(if is_refused && rules.refusal(&planned).is_none() { without_markers } else { planned })
}
