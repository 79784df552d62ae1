//! Keeps the compaction and vacuum of tables from stopping a pass that would remove too many files.
//!
//! A removal from a table is *routine* if the table's commits show that the file is no longer needed. It then does not
//! count against the default limit. Any other removal is *doubtful*: a sync that keeps running leaves it to a later
//! pass, and copies the new commits meanwhile. Commits are read only if the limit would be exceeded.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use fluvial_base::copies::file_report::FileReason;
use fluvial_base::copies::transfer::{Changes, Refusal};
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::error::TransferError;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use percent_encoding::percent_decode_str;
use serde::Deserialize;

use crate::copy::remove;
use crate::copy::state::pass::Pass;
use crate::copy::state::steps::Owner;
use crate::copy::state::tables::{Tables, for_rows_below};
use crate::records::listing::Listed;
use crate::records::table_formats::{Commit, DELTA, LANCE, Role};

/// The most commits of one table that are read, starting from the newest.
const MAX_COMMITS: usize = 2000;
/// The most bytes of commits that are read for one table.
const MAX_BYTES: u64 = 64 << 20;
const CONCURRENT_READS: usize = 16;

/// A table that the source still has, and from which the pass plans to remove files.
struct Losing {
    removals: Vec<Listed>,
    /// The source's commits, from the newest.
    commits: Vec<(Listed, Commit)>,
}

/// If a plan would exceed the limit on removals, exempts those that are routine maintenance of tables, by counting them
/// in `planned.vacuumed`.
///
/// The other removals from tables are doubtful. If the rules allow it, they are deferred when that brings the plan
/// within the limit.
pub(crate) async fn excuse(
    pass: &Arc<Pass>,
    source_tables: Arc<Tables>,
    planned: &mut Changes,
) -> Result<(), TransferError> {
    let Some(rules) = pass.job.mode.rules() else { return Ok(()) };
    let removes_too_many = |plan: &Changes| {
        matches!(rules.refusal(plan), Some(Refusal::TooManyDeletions | Refusal::TooManyRecentDeletions))
    };
    if !removes_too_many(planned) {
        return Ok(());
    }
    // Exemptions apply only to the default limit, not to one that the user has set.
    if rules.max_delete.is_none() {
        let tables = source_tables.clone();
        planned.vacuumed += pass.blocking(move |pass| foreign_in_tables(pass, &tables)).await?;
    }
    let mut doubtful_paths = Vec::new();
    for table in pass.blocking(move |pass| losing_tables(pass, &source_tables)).await? {
        let evidence = if rules.max_delete.is_none() { Some(read_evidence(pass, &table).await?) } else { None };
        for target_row in table.removals {
            if pass.steps.owner(&target_row.path)? == Owner::Other {
                continue;
            }
            if evidence.as_ref().is_some_and(|evidence| evidence.is_routine(&target_row.path)) {
                planned.vacuumed += 1;
            } else {
                doubtful_paths.push(target_row.path);
            }
        }
    }
    let doubtful_count = doubtful_paths.len() as u64;
    let without_doubtful =
        Changes { removed: planned.removed.saturating_sub(doubtful_count), doubtful: doubtful_count, ..*planned };
    if rules.defers_doubtful && removes_too_many(planned) && !removes_too_many(&without_doubtful) {
        pass.blocking(move |pass| doubtful_paths.iter().try_for_each(|path| defer(pass, path))).await?;
        *planned = without_doubtful;
    }
    Ok(())
}

/// Counts the foreign files that the pass removes from tables that the source has. They are exempt from the default
/// limit: they are often most of a table, and the user has agreed to their removal with the option `deleteForeign`.
fn foreign_in_tables(pass: &Pass, source_tables: &Tables) -> Result<u64, TransferError> {
    let mut count = 0;
    for early in [true, false] {
        remove::for_files(pass, early, |target_row| {
            let is_in_table = source_tables.around(&target_row.path).next().is_some();
            count += u64::from(is_in_table && pass.steps.owner(&target_row.path)? == Owner::Other);
            Ok(())
        })?;
    }
    Ok(count)
}

/// Cancels the planned removal of a file, which leaves it to a later pass.
fn defer(pass: &Pass, path: &RelativePath) -> Result<(), TransferError> {
    if pass.listing.reported(path)? == Some(FileReason::Removed) {
        pass.listing.clear_report(path)?;
    }
    pass.steps.keep(path)
}

/// Returns the tables from which the pass plans to remove files. A table whose newest commit would be removed is left
/// out, because no vacuum removes that commit.
fn losing_tables(pass: &Pass, tables: &Tables) -> Result<Vec<Losing>, TransferError> {
    let mut removals = BTreeMap::<_, Vec<_>>::new();
    if tables.is_empty() {
        return Ok(Vec::new());
    }
    let early = false;
    remove::for_files(pass, early, |target_row| {
        if let Some(table) = tables.versioned_around(&target_row.path)
            && pass.steps.is_counted_loss(&target_row.path)?
        {
            removals.entry(table.clone()).or_default().push(target_row);
        }
        Ok(())
    })?;
    let mut affected_tables = Vec::new();
    for (table, removals) in removals {
        let mut commits = Vec::new();
        for_rows_below(&pass.listing, std::slice::from_ref(&table), |row| {
            let commit = tables.commit(&row).filter(|commit| commit.table == table && commit.role != Role::Marker);
            commits.extend(commit.map(|commit| (row, commit)));
            Ok(())
        })?;
        commits.sort_by_key(|(_, commit)| std::cmp::Reverse(commit.role.version()));
        let newest_removed_version =
            removals.iter().filter_map(|target_row| tables.commit(target_row)?.role.version()).max();
        if commits.first().is_some_and(|(_, newest)| newest.role.version() >= newest_removed_version) {
            affected_tables.push(Losing { removals, commits });
        }
    }
    Ok(affected_tables)
}

/// What a table's commits say about its files.
struct Evidence {
    /// The version of the newest snapshot. Older commits are no longer needed.
    snapshot: Option<u128>,
    data: Data,
}

/// What the commits reveal about which data files a table still needs.
enum Data {
    /// The names of the files that Delta's commits remove.
    Removed(HashSet<String>),
    /// The names of the files planned for removal that Lance's newest manifest may still refer to.
    Needed(HashSet<String>),
    Unknown,
}

/// Returns the last component of a path.
fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

impl Evidence {
    /// Whether removing this file is routine maintenance: it is a summary, a commit older than the newest snapshot, or
    /// a data file that the commits no longer need.
    fn is_routine(&self, path: &RelativePath) -> bool {
        match (Commit::at(path).map(|commit| commit.role), &self.data) {
            (Some(role), _) => {
                role == Role::Summary || role.version().is_some_and(|version| Some(version) < self.snapshot)
            }
            (None, Data::Removed(names)) => names.contains(file_name(path.as_str())),
            (None, Data::Needed(names)) => !names.contains(file_name(path.as_str())),
            (None, Data::Unknown) => false,
        }
    }
}

/// Reads a table's newest commits, to find out which of its files are no longer needed. Data files can be judged only
/// for Delta Lake and Lance.
async fn read_evidence(pass: &Pass, table: &Losing) -> Result<Evidence, TransferError> {
    let snapshot = table.commits.iter().find(|(_, commit)| matches!(commit.role, Role::Snapshot(_)));
    let (_, newest_commit) = &table.commits[0];
    let data = match (newest_commit.format.name, snapshot) {
        (DELTA, _) => {
            let logs =
                table.commits.iter().filter(|(_, commit)| matches!(commit.role, Role::Log(_))).map(|(row, _)| row);
            // Read the newest log entries, up to `MAX_COMMITS` of them and `MAX_BYTES` in total.
            let mut remaining_bytes = MAX_BYTES;
            let fits =
                |row: &&Listed| remaining_bytes.checked_sub(row.size()).map(|left| remaining_bytes = left).is_some();
            let reads: Vec<_> = logs.take(MAX_COMMITS).take_while(fits).map(|row| read(pass, row)).collect();
            let logs: Vec<_> = stream::iter(reads).buffered(CONCURRENT_READS).try_collect().await?;
            Data::Removed(removed_by(logs.iter().rev().flatten()))
        }
        (LANCE, Some((row, _))) if row.size() <= MAX_BYTES => match read(pass, row).await? {
            Some(manifest) => Data::Needed(named_in(&manifest, &table.removals)),
            None => Data::Unknown,
        },
        _ => Data::Unknown,
    };
    Ok(Evidence { snapshot: snapshot.and_then(|(_, commit)| commit.role.version()), data })
}

/// Reads a commit file from the source. Returns `None` if it is unreadable, so that it cannot justify any removal. Only
/// transient errors are returned.
async fn read(pass: &Pass, row: &Listed) -> Result<Option<Bytes>, TransferError> {
    if row.mount == Listed::NOWHERE {
        return Ok(None);
    }
    let (backend, path) = pass.source(row);
    match backend.read(&path, None, 0, row.size()).await {
        Err(error) if error.is_transient() => Err(error),
        read => Ok(read.ok()),
    }
}

/// One line of a Delta Lake commit.
#[derive(Deserialize)]
struct Action {
    add: Option<NamedFile>,
    remove: Option<NamedFile>,
}

#[derive(Deserialize)]
struct NamedFile {
    path: String,
}

/// The names of the files that the given Delta commits remove and do not add again. The commits must be in order,
/// oldest first.
fn removed_by<'a>(commits: impl Iterator<Item = &'a Bytes>) -> HashSet<String> {
    let decoded = |file: &NamedFile| percent_decode_str(file_name(&file.path)).decode_utf8_lossy().into_owned();
    let mut removed = HashSet::new();
    for commit in commits {
        let actions: Vec<Action> =
            serde_json::Deserializer::from_slice(commit).into_iter().map_while(Result::ok).collect();
        removed.extend(actions.iter().filter_map(|action| action.remove.as_ref()).map(decoded));
        for added in actions.iter().filter_map(|action| action.add.as_ref()) {
            removed.remove(&decoded(added));
        }
    }
    removed
}

/// The names of those `files` that a Lance manifest may still need. A manifest has the names of data files as text, but
/// refers to other files only by numbers.
fn named_in(manifest: &[u8], files: &[Listed]) -> HashSet<String> {
    const SUFFIX: &str = ".lance";
    let names: HashSet<&str> = files.iter().map(|file| file_name(file.path.as_str())).collect();
    let lengths: HashSet<usize> = names.iter().map(|name| name.len()).collect();
    let ends = manifest.windows(SUFFIX.len()).enumerate().filter(|(_, window)| *window == SUFFIX.as_bytes());
    // Each occurrence of the suffix may end a name, so try every length that one of the names has.
    let candidates = ends.flat_map(|(at, _)| {
        let end = at + SUFFIX.len();
        lengths.iter().filter_map(move |length| str::from_utf8(&manifest[end.checked_sub(*length)?..end]).ok())
    });
    // Files other than data and transaction files cannot be found by name, so assume that they are needed.
    let unknown = names.iter().copied().filter(|name| !name.ends_with(SUFFIX) && !name.ends_with(".txn"));
    candidates.filter(|name| names.contains(name)).chain(unknown).map(str::to_owned).collect()
}
