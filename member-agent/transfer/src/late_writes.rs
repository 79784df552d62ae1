//! Brings over what was written to a dataset's old sources after its cutover, while programs use the new source.
//!
//! Three states of each file are compared: at the old source, at the new one, and in the [`baseline`], which is what
//! both had when they last agreed. [`judge`] chooses the files that only the old source has changed, and an ordinary
//! pass copies and verifies them.
//!
//! Invariants: nothing is removed; a file is replaced only if it is known to have the baseline's contents, and has
//! been set aside; a path stays in the baseline for good, so that a file which was deleted from the new source is never
//! taken for a new one.

mod baseline;
mod judge;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use fluvial_base::copies::file_report::{FileReason, ReportedFile, Summary};
use fluvial_base::copies::transfer::{Changes, MirrorRules, SetAside};
use fluvial_base::manifest::Totals;
use fluvial_base::manifest::hash::Root;
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::backend::local::blocking;
use fluvial_stores::backend::{StorageBackend, Tag, raw_keys};
use fluvial_stores::error::TransferError;
use fluvial_stores::open::OpenMount;

use self::baseline::{Baseline, directories_above};
use self::judge::Judge;
use crate::copy::state::tables::Tables;
use crate::copy::{CopyContext, CopyJob, Mode, Selection, copy_between};
use crate::gate::disks;
use crate::inspect::compare;
use crate::records::journal::{Done, DoneFile};
use crate::records::listing::{Listed, Listing, Rows, lists_raw_keys, raw};

const IN_TABLE: &str = "conflict: both sides have changed its table";
const STAYS: &str = "it has left the old source, and is not removed from the new one";

/// What was cut over.
pub struct Cutover {
    /// The manifest of the files on which both sources last agreed. Its blocks are in the store.
    pub root: Root,
    /// The journal's job that made the copy.
    pub copied_by: String,
    /// Whether every file of the old sources is read, whatever the journal has recorded.
    pub reads_source: bool,
}

/// The result of bringing late writes over.
pub struct Brought {
    /// The manifest that replaces [`Cutover::root`].
    pub root: Root,
    /// That manifest's totals.
    pub totals: Totals,
    /// `compared` counts the late writes that the new source had already, and `removed` the files that have left the
    /// old sources.
    pub changes: Changes,
    /// Names each late write. A conflict has the reason `Different`.
    pub files: Summary,
    /// The replaced files that no kept version has.
    pub set_aside: SetAside,
}

/// Copies the files that only the old `sources` have changed to `target`, and reports those that both have changed.
/// `job.id` must be the same each time for one cutover, and differ between cutovers.
///
/// # Errors
/// If an end cannot be listed, or a read or write fails for a reason that concerns more than its file.
pub async fn bring_over(
    mut job: CopyJob,
    mut ctx: CopyContext,
    sources: Vec<OpenMount>,
    target: Arc<dyn StorageBackend>,
    Cutover { root, copied_by, reads_source }: Cutover,
) -> Result<Brought, TransferError> {
    let (journal, location) = (ctx.journal.clone(), job.target.clone());
    blocking(move || disks::check(&journal, &location)).await?;
    let blocks = ctx.blocks.clone();
    let scratch = blocks.scratch()?;
    let file = |name: &str| scratch.path().join(name);
    let baseline = Baseline {
        entries: Listing::create(&file("baseline"))?,
        journal: ctx.journal.clone(),
        blocks: blocks.clone(),
        copied_by: copied_by.clone(),
        brought_by: job.id.clone(),
    };
    // An interrupted run may have brought files that the hub has not heard of.
    let loading = baseline.clone();
    let root = blocking(move || loading.load(root).and_then(|()| loading.advance(None))).await?.root;

    // List the new source after the old ones, so that its listing is as fresh as it can be.
    let new_source = OpenMount { path: RelativePath::root(), backend: target.clone() };
    raw::allow(sources.iter().map(|mount| &mount.backend).chain([&new_source.backend]));
    let has_raw_keys = lists_raw_keys(std::slice::from_ref(&new_source));
    let takes_new_keys = has_raw_keys && ctx.journal.has_progress(&copied_by)?;
    let records = Some((ctx.journal.clone(), copied_by));
    let copied_by = records.clone().filter(|_| !reads_source);
    let compared = compare::Baseline { root, copied_by, raw_keys: records, is_in_folder: !target.keeps_attributes() };
    let (found, late) =
        Box::pin(compare::differences(&sources, Some(compared), takes_new_keys, &blocks, scratch.path())).await?;
    let mut changes = Changes { removed: found.removed, ..Changes::default() };
    let mut set_aside = SetAside::default();
    if found.added + found.changed > 0 {
        let at_target = Listing::of(&file("target"), std::slice::from_ref(&new_source), target.verify_detail()).await?;
        let tables = Tables::present_in(&late)?;
        let accepted = Listing::create(&file("accepted"))?;
        let judge = Judge {
            sources: &sources,
            new_source: &new_source,
            late: &late,
            at_target: &at_target,
            baseline: &baseline,
            has_raw_keys,
        };
        let (equal_files, disputed_tables) = Box::pin(judge.run(&tables, &accepted)).await?;
        changes.compared = equal_files;

        let selection = new_selection(scratch.path(), &late)?;
        let (filling, chosen, records) = (selection.clone(), accepted.clone(), baseline.clone());
        blocking(move || select(&filling, &chosen, &at_target, (&tables, &disputed_tables), &records)).await?;
        if selection.source.has_more_than(0)? {
            job.mode = only_writes();
            job.reports_failures = true;
            ctx.selection = Some(selection.clone());
            let copied = copy_between(job, ctx, sources, target).await?;
            // The pass counts a file that only gets another mode as compared.
            let Changes { added, changed, compared, bytes, .. } = copied.changes;
            set_aside = copied.set_aside;
            let of_files = Changes { added, changed: changed + compared, bytes, ..changes };
            let records = baseline.clone();
            changes = blocking(move || {
                selection.source.for_each_reported(|row| add_problem(&selection.whole_source, &row))?;
                records.enter_directories(&accepted, &selection.whole_source, of_files)
            })
            .await?;
        }
    }
    blocking(move || {
        late.for_each_reported(|row| match row.reason {
            FileReason::Removed => late.report(&ReportedFile::new(row.path, FileReason::Removed, STAYS)),
            _ => Ok(()),
        })?;
        let built = baseline.advance(Some(&late))?;
        Ok(Brought { root: built.root, totals: built.totals, changes, files: late.store_report(&blocks)?, set_aside })
    })
    .await
}

/// The mode of a pass that updates files in place, and removes none.
fn only_writes() -> Mode {
    Mode::Mirror { previous: None, rules: MirrorRules { no_delete: true, ..MirrorRules::default() } }
}

/// An empty selection from the listing `late`, with its files in the directory `scratch`.
fn new_selection(scratch: &Path, late: &Listing) -> Result<Selection, TransferError> {
    Ok(Selection {
        source: Listing::create(&scratch.join("selected"))?,
        target: Listing::create(&scratch.join("replaced"))?,
        whole_source: late.clone(),
    })
}

/// Puts the `accepted` files into `selection`, with the directories that they need. The files of `disputed_tables` are
/// reported instead, because commits on top of another history would corrupt a table.
fn select(
    selection: &Selection,
    accepted: &Listing,
    at_target: &Listing,
    (tables, disputed_tables): (&Tables, &BTreeSet<RelativePath>),
    baseline: &Baseline,
) -> Result<(), TransferError> {
    let Selection { source, target, whole_source } = selection;
    let mut rows = Rows::of(accepted);
    while let Some(row) = rows.next()? {
        if tables.outermost_versioned_around(&row.path).is_some_and(|table| disputed_tables.contains(table)) {
            whole_source.report(&ReportedFile::new(&row.path, FileReason::Different, IN_TABLE))?;
            continue;
        }
        for directory in directories_above(&row.path) {
            if source.get(&directory)?.is_some() {
                continue;
            }
            let Some(existing) = at_target.get(&directory)? else {
                source.put(whole_source.get(&directory)?.as_slice())?;
                continue;
            };
            // A directory that the new source has stays as it is: the pass sees it as one that it has copied already.
            let (entry, no_tag) = (existing.entry.clone(), Tag(String::new()));
            let path = directory.clone();
            source.put(&[Listed { path, entry: entry.clone(), tag: no_tag.clone(), mount: row.mount }])?;
            target.put(&[existing])?;
            baseline.record(&[Done::File(DoneFile {
                path: directory,
                entry,
                source_tag: no_tag.clone(),
                target_tag: no_tag,
            })])?;
        }
        target.put(at_target.get(&row.path)?.as_slice())?;
        source.put(&[row])?;
    }
    Ok(())
}

/// Moves a row from the report of the pass to that of the `late` writes, if it says that a file was not copied in full.
fn add_problem(late: &Listing, row: &ReportedFile) -> Result<(), TransferError> {
    if !(row.reason.is_failure() || row.reason.is_left_out() || row.reason == FileReason::MetadataDropped) {
        return Ok(());
    }
    // A key that was left out is named as its bucket has it, and was found under its escaped path.
    let escaped = raw_keys::path_of(&row.path).filter(|_| row.reason == FileReason::Unsupported);
    RelativePath::parse(&row.path).into_iter().chain(escaped).try_for_each(|path| late.clear_report(&path))?;
    late.report(row)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use fluvial_stores::access::location::{Location, SourceMount};
    use tokio::sync::watch;
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::records::blocks::BlockStore;
    use crate::records::journal::Journal;

    #[tokio::test]
    async fn a_file_that_is_written_or_deleted_at_the_target_after_its_selection_is_a_conflict() {
        let directory = tempfile::tempdir().unwrap();
        let at = |name: &str| directory.path().join(name);
        let location = |name: &str| Location::new(format!("file://{}", at(name).display()));
        let mount = |name: &str| SourceMount { path: RelativePath::root(), location: location(name) };
        for (end, names) in
            [("old", &["added", "calm", "deleted", "edited"][..]), ("new", &["calm", "deleted", "edited"][..])]
        {
            fs::create_dir(at(end)).unwrap();
            for name in names {
                fs::write(at(end).join(name), format!("{end} {name}")).unwrap();
            }
        }
        let sources = vec![mount("old").open().unwrap()];
        let source = Listing::of_sources(&at("source.db"), &sources).await.unwrap();
        let target = Listing::of_sources(&at("target.db"), &[mount("new").open().unwrap()]).await.unwrap();
        fs::write(at("new/added"), "mine").unwrap();
        fs::write(at("new/edited"), "mine").unwrap();
        fs::remove_file(at("new/deleted")).unwrap();

        let mut job = CopyJob::new("late", vec![mount("old")], location("new"));
        job.mode = only_writes();
        job.reports_failures = true;
        let (journal, blocks) = (Journal::open(at("journal.db")).unwrap(), BlockStore::open(at("blocks")).unwrap());
        let mut context = CopyContext::new(journal, blocks, watch::Sender::default(), CancellationToken::new());
        context.selection = Some(Selection { whole_source: source.clone(), source, target });
        let backend = job.open_target().unwrap();
        let report = copy_between(job, context, sources, backend).await.unwrap();
        assert_eq!(report.different, ["added", "deleted", "edited"]);
        let contents = ["added", "calm", "deleted", "edited"].map(|name| fs::read_to_string(at("new").join(name)).ok());
        assert_eq!(contents.each_ref().map(Option::as_deref), [Some("mine"), Some("old calm"), None, Some("mine")]);
    }
}
