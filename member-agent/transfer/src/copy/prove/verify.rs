//! Compares the target's listing with the journal and the source's listing, and builds the manifest
//! of what the target has.

use std::cell::RefCell;

use fluvial_base::copies::file_report::FileReason;
use fluvial_base::manifest::build::{Built, TreeBuilder};
use fluvial_base::manifest::hash::Root;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::{Edit, Entry};
use fluvial_stores::backend::raw_keys;
use fluvial_stores::error::{NAMED_PATHS, TransferError};

use crate::copy::list::last_pass;
use crate::copy::state::modes::{OWNER, final_mode};
use crate::copy::state::pass::Pass;
use crate::records::listing::kept::Manifests;
use crate::records::listing::scope::{MAX_CHANGES, Scope};
use crate::records::listing::{Listed, Listing, built};

pub(crate) struct Verified {
    /// The manifest of the target. After an incomplete pass it also has the files that are yet to be removed.
    pub(crate) manifest: Built,
    /// The manifest root that a scan of the same files would compute.
    pub(crate) listed_root: Root,
    /// The paths at which the target differs from the source's listing. At most `MAX_CHANGES + 1` are collected, which
    /// is enough to show that there are too many to check individually.
    pub(crate) unsettled: Vec<RelativePath>,
}

/// Builds the manifest of the target. A file that differs from what was written fails a new copy, and is reported for a
/// mirror.
pub(crate) fn manifest(
    pass: &Pass,
    last_pass: Option<Manifests>,
    target_listing: &Listing,
    is_complete: bool,
) -> Result<Verified, TransferError> {
    let blocks = &pass.blocks;
    let scope = Scope::of(&pass.listing, target_listing)?;
    // If only some paths have changed, try to patch the last pass's manifests instead of building new ones.
    if let (Some(last_manifests), Scope::Only(paths)) = (last_pass, &scope) {
        let mut edits: Vec<Edit> = paths.iter().map(|path| (path.clone(), None)).collect();
        let mut listed_edits = edits.clone();
        let unsettled = compare(pass, target_listing, &scope, is_complete, |path, entry, scanned_entry| {
            let index = paths.partition_point(|other| other < path);
            edits[index].1 = Some(entry);
            listed_edits[index].1 = Some(scanned_entry);
            Ok(())
        })?;
        if let Some((manifest, listed_manifest)) =
            blocks.patch(last_manifests.root, &edits).zip(blocks.patch(last_manifests.listed, &listed_edits))
        {
            return Ok(Verified { manifest, listed_root: listed_manifest.root, unsettled });
        }
    }
    // Build both manifests from scratch. The blocks of the one that a scan would compute are stored only if the next
    // pass will patch it.
    let is_patched_next = last_pass::is_wanted(pass)?;
    blocks.in_batches(|put| {
        let mut tree = TreeBuilder::new(|_, bytes: Vec<u8>| put(bytes));
        let mut listed_tree = TreeBuilder::new(|_, bytes: Vec<u8>| if is_patched_next { put(bytes) } else { Ok(()) });
        let unsettled = compare(pass, target_listing, &Scope::All, is_complete, |path, entry, scanned_entry| {
            tree.push(path, entry).and_then(|()| listed_tree.push(path, scanned_entry)).map_err(built)
        })?;
        Ok(Verified {
            manifest: tree.finish().map_err(built)?,
            listed_root: listed_tree.finish().map_err(built)?.root,
            unsettled,
        })
    })
}

/// Whether the target's directory has the mode of `wanted_entry`. Always true for files, and for targets without real
/// directories.
///
/// A directory that this pass wrote may keep its owner's permissions until the commit. It is accepted, and its final
/// mode is entered in `target_listing`.
fn has_mode(
    pass: &Pass,
    target_listing: &Listing,
    row: &Listed,
    target_row: &Listed,
    wanted_entry: &Entry,
) -> Result<bool, TransferError> {
    let (&Entry::Directory { mode }, true) = (wanted_entry, pass.target.capabilities().has_directories()) else {
        return Ok(true);
    };
    let entry = Entry::Directory { mode: final_mode(pass, mode) };
    if target_row.entry != entry
        && target_row.entry == (Entry::Directory { mode: mode | OWNER })
        && pass.steps.writes.get(&target_row.path)?.is_some()
    {
        return target_listing.put(&[Listed { entry, ..target_row.clone() }]).map(|()| true);
    }
    Ok(target_row.entry == entry || pass.may_be_default_mode(row, mode))
}

/// Compares the target with the journal and the source, and returns the paths to check again in the next pass.
/// `on_verified` receives each entry of the manifest, and the entry that a scan would find.
fn compare(
    pass: &Pass,
    target_listing: &Listing,
    scope: &Scope,
    is_complete: bool,
    mut on_verified: impl FnMut(&RelativePath, Entry, Entry) -> Result<(), TransferError>,
) -> Result<Vec<RelativePath>, TransferError> {
    let Pass { job, journal, listing, .. } = pass;
    let unsettled_paths = RefCell::new(Vec::new());
    let check_again = |path: &RelativePath| {
        let mut unsettled_paths = unsettled_paths.borrow_mut();
        if unsettled_paths.len() <= MAX_CHANGES {
            unsettled_paths.push(path.clone());
        }
    };
    let mut missing = Vec::new();
    let mut extra = Vec::new();
    let mut different = Vec::new();
    // Handles a difference that the report does not explain yet. A new copy collects it, and fails at the end. A target
    // that is in use gets a row in the report instead, because others may write to it.
    let note_difference = |paths: &mut Vec<RelativePath>, path: RelativePath, reason: FileReason| {
        if listing.reported(&path)?.is_some_and(|reported| {
            reported.is_failure() || matches!(reported, FileReason::Vanished | FileReason::Busy)
        }) {
            return Ok(());
        }
        if !job.mode.is_in_place() {
            if paths.len() < NAMED_PATHS {
                paths.push(path);
            }
        } else if reason == FileReason::Missing && path.as_str().contains(|c: char| c == '\\' || c.is_control()) {
            pass.report(&path, reason, "the store has not kept this name: it does not list the file after writing it")?;
        } else if reason != FileReason::Foreign {
            pass.report(&path, reason, "somebody else changed it at the target during the pass")?;
        }
        Ok::<_, TransferError>(())
    };

    // Handles an entry of the source that the target lacks.
    let mut note_missing = |row: Listed| {
        check_again(&row.path);
        // In an object store, a directory does not exist if all of its files were left out.
        if listing.has_children(&row.path)? {
            Ok(())
        } else {
            note_difference(&mut missing, row.path, FileReason::Missing)
        }
    };
    // The target's listing, the source's listing and the journal are all in path order, and are read side by side.
    let mut target_entries = scope.rows(target_listing);
    let mut source_rows = scope.rows(listing);
    let mut journal_records = journal.done_files(&job.id, scope);
    while let Some(target_row) = target_entries.next()? {
        let row = source_rows.seek_past(&target_row.path, &mut note_missing)?;
        // A record counts only while the target still has the entry that was written.
        let done = journal_records.seek(&target_row.path)?.filter(|done| {
            if done.entry.is_directory() { target_row.entry.is_directory() } else { done.target_tag == target_row.tag }
        });
        // Unless the source, the journal and the target all agree, the next pass must look at this path again.
        match (&row, &done) {
            (Some(row), Some(done))
                if pass.is_unchanged(row, done) && has_mode(pass, target_listing, row, &target_row, &done.entry)? => {}
            _ => check_again(&target_row.path),
        }
        match done {
            // Manifests omit keys that are not valid paths. A directory marker that the source lacks is ignored too,
            // because it may represent one of the source's directories.
            Some(_) if raw_keys::is_raw(&target_row.path) => {}
            None if row.is_none() && raw_keys::marked_directory(&target_row.path).is_some() => {}
            Some(done) if row.is_some() || !is_complete => {
                let scanned_entry = row.filter(|row| pass.has_listed_metadata(row)).map(|row| row.entry);
                let scanned_entry = scanned_entry.unwrap_or_else(|| done.entry.without_digest());
                on_verified(&target_row.path, done.entry, scanned_entry)?;
            }
            _ if row.is_some() => note_difference(&mut different, target_row.path, FileReason::Different)?,
            _ => note_difference(&mut extra, target_row.path, FileReason::Foreign)?,
        }
    }
    while let Some(row) = source_rows.next()? {
        note_missing(row)?;
    }
    if !(missing.is_empty() && extra.is_empty() && different.is_empty()) {
        return Err(TransferError::TargetMismatch {
            backend: pass.target.name().to_owned(),
            missing,
            extra,
            different,
        });
    }
    Ok(unsettled_paths.into_inner())
}
