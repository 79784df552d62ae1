//! Reports what a pass that can be undone has kept. [`super::state::saving`] saves the single files.

use fluvial_base::copies::transfer::{Displaced, SetAside};
use fluvial_base::manifest::Entry;
use fluvial_base::manifest::hash::Root;
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::backend::Tag;
use fluvial_stores::error::TransferError;

use super::job::Mode;
use super::state::pass::Pass;
use crate::kept::{Evidence, Inventory, Keeper};
use crate::records::listing::{Listed, Listing};

/// Builds the manifests of the displaced files that the hub has not recorded, and counts the files that were not kept.
pub(super) fn set_aside(pass: &Pass) -> Result<SetAside, TransferError> {
    let Some(undoing) = &pass.undoing else { return Ok(SetAside::default()) };
    let runs = pass.journal.displacing_runs(&undoing.area, undoing.settings.recorded_run)?;
    let displaced = runs.into_iter().map(|run| displaced(pass, &undoing.area, run)).collect::<Result<_, _>>()?;
    Ok(SetAside { displaced, ..undoing.unkept() })
}

/// Builds the manifest of the files that one run has displaced. Their directories get the modes that they had at the
/// target, or are private if they are gone.
fn displaced(pass: &Pass, area: &str, run: u32) -> Result<Displaced, TransferError> {
    let scratch = pass.blocks.scratch()?;
    let listing = Listing::create(&scratch.path().join("displaced"))?;
    let row = |path, entry| Listed { path, entry, tag: Tag(String::new()), mount: 0 };
    let mut page = pass.journal.displaced((area, run), None)?;
    while let Some((last_path, _)) = page.last().cloned() {
        let mut rows = Vec::new();
        for (path, entry) in page {
            for parent in std::iter::successors(path.parent(), RelativePath::parent).filter(|path| !path.is_root()) {
                let found = pass.at_target.get(&parent)?.map(|row| row.entry).filter(Entry::is_directory);
                rows.push(row(parent, found.unwrap_or(Entry::Directory { mode: 0o700 })));
            }
            rows.push(row(path, entry));
        }
        listing.put(&rows)?;
        page = pass.journal.displaced((area, run), Some(&last_path))?;
    }
    let built = listing.build(&pass.blocks, |row| Ok(row.entry))?;
    Ok(Displaced { run, root: built.root, totals: built.totals })
}

/// Checks which kept versions are still complete after a pass or a check. `root` is the target's current manifest.
///
/// There may be hundreds of versions that are kept only for undoing passes. They have lost a file only if the last of
/// them has or the area has shrunk, so the others are checked only then, and when they were just inherited.
pub(super) async fn inventory(
    pass: &Pass,
    keeper: &Keeper,
    area_listing: &Listing,
    root: Root,
) -> Result<Inventory, TransferError> {
    // A file that has left the manifest may still be at the target, as with `--no-delete`.
    let is_in_copy = |row: &Listed| {
        let found = pass.journal.done_file(&pass.job.id, &row.path)?.zip(pass.at_target.get(&row.path)?);
        Ok(found.is_some_and(|(done, at_target)| {
            let is_equal =
                done.entry == row.entry || (row.entry.digest().is_some() && done.entry.digest() == row.entry.digest());
            is_equal && done.target_tag == at_target.tag && matches!(pass.steps.loses(&row.path), Ok(false))
        }))
    };
    let evidence = if pass.job.mode == Mode::Check { Evidence::Contents } else { Evidence::Records(&is_in_copy) };
    let check = async |roots: &[Root]| keeper.inventory(roots, &*pass.target, area_listing, root, evidence).await;
    let Some(undoing) = &pass.undoing else { return check(&keeper.roots).await };
    let mut inventory = check(&undoing.required_roots).await?;
    let is_previous = |kept: &Root| matches!(pass.job.mode, Mode::Mirror { previous, .. } if previous == Some(*kept));
    let (last, earlier): (Vec<Root>, Vec<Root>) = undoing.settings.roots.iter().copied().partition(is_previous);
    let last_versions = check(&Vec::from_iter(last.into_iter().filter(|last| *last != root))).await?.versions;
    if undoing.unkept().unkept > 0
        || last_versions.iter().any(|(_, missing)| missing.is_some())
        || inventory.bytes < undoing.settings.kept_bytes
        || matches!(pass.job.mode, Mode::Mirror { previous: None, .. })
    {
        inventory.versions.extend(check(&earlier).await?.versions);
    }
    inventory.versions.extend(last_versions);
    Ok(inventory)
}
