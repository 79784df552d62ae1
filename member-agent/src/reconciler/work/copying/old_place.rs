//! Before a cutover, searches the copy's metadata files, whatever their format, for paths that still name the old
//! location.
//!
//! The logs of Delta Lake and Iceberg are parsed instead ([`super::tables`]). Invariant: every other metadata file is
//! searched, or is in a directory that already has a warning, or is counted as not searched.

use std::collections::{BTreeMap, BTreeSet};

use fluvial_base::manifest::path::RelativePath;
use fluvial_iceberg::{Found, OldPlace, Place};
use fluvial_kinds::display::{first_paths, human_bytes};
use fluvial_model::protocol::desired::MigrateWork;
use fluvial_stores::error::TransferError;
use fluvial_stores::open::OpenMount;
use fluvial_transfer::records::listing::Listed;
use fluvial_transfer::records::table_formats::metadata::absolute_by_name;
use futures::{StreamExt as _, TryStreamExt as _, stream};

/// Limits on what one search reads.
pub(crate) const MAX_FILES: usize = 2000;
const MAX_BYTES: u64 = 256 << 20;
const MAX_FILE_BYTES: u64 = 16 << 20;
const CONCURRENT_READS: usize = 16;
/// How many directories get a warning of their own. The others share one warning.
const NAMED: usize = 20;

/// Builds the search patterns for the old location: the ways in which a metadata file may spell the work's sources.
/// `None` if there is nothing to search for.
///
/// A source whose URI equals the target's is left out; that happens with a bucket of the same name at another provider.
pub(crate) fn spellings(work: &MigrateWork) -> Option<OldPlace> {
    let moved = work.sources.iter().filter(|source| !source.path.is_empty() || source.uri != work.target.uri);
    OldPlace::new(moved.filter_map(|source| {
        let uri = &source.uri;
        let path = source.uri.path().trim_end_matches('/');
        if uri.is_object_store() {
            Some(Place::Bucket { name: uri.authority().split('@').next()?, path })
        } else {
            (!path.is_empty()).then_some(Place::Folder { path })
        }
    }))
}

/// The result of a search, in sentences for the user.
pub(crate) struct Searched {
    /// The directories that name the old location. They stop a cutover.
    pub found: Vec<String>,
    /// A warning about the files that were not searched.
    pub unsearched: Option<String>,
}

/// Searches metadata files for the old location, within limits on files and bytes.
///
/// `directories` has a sample of the metadata files of each directory, and `unlisted` counts the files outside those
/// samples.
pub(crate) async fn search(
    old_place: &OldPlace,
    mounts: &[OpenMount],
    directories: BTreeMap<RelativePath, Vec<Listed>>,
    unlisted: u64,
) -> Result<Searched, TransferError> {
    // `reasons` says why each directory gets a warning. Some files are known from their names to hold an absolute path,
    // so their directories need no search.
    let reason_from_name = |row: &Listed| Some(format!("{}: {:?}", absolute_by_name(&row.path)?, row.path.as_str()));
    let mut reasons: BTreeMap<&RelativePath, String> = directories
        .iter()
        .filter_map(|(directory, rows)| Some((directory, rows.iter().find_map(reason_from_name)?)))
        .collect();
    // Take one file from each directory in turn, starting with its last file, so that a large directory does not use up
    // the limits.
    let mut files_in_turn: Vec<_> = (directories.iter())
        .flat_map(|(directory, rows)| rows.iter().rev().enumerate().map(move |(turn, row)| (turn, directory, row)))
        .collect();
    files_in_turn.sort_by_key(|(turn, ..)| *turn);
    let mut searched_files = 0;
    let mut searched_bytes = 0;
    let mut unsearched_directories = Vec::new();
    for batch in files_in_turn.chunks(CONCURRENT_READS) {
        let mut reads = Vec::new();
        for &(_, directory, row) in batch.iter().filter(|(_, directory, _)| !reasons.contains_key(directory)) {
            let size = row.entry.totals().bytes;
            let is_within_limits =
                searched_files < MAX_FILES && size <= MAX_FILE_BYTES && searched_bytes + size <= MAX_BYTES;
            if is_within_limits {
                searched_files += 1;
                searched_bytes += size;
                reads.push(async move {
                    Ok::<_, TransferError>((directory, row, search_file(old_place, mounts, row).await?))
                });
            } else {
                unsearched_directories.push(directory);
            }
        }
        let results: Vec<_> = stream::iter(reads).buffered(CONCURRENT_READS).try_collect().await?;
        for (directory, row, finding) in results {
            match finding {
                Some(Found::Yes) => {
                    reasons.entry(directory).or_insert_with(|| format!("{:?} names it", row.path.as_str()));
                }
                Some(Found::No) => {}
                Some(Found::Compressed) | None => unsearched_directories.push(directory),
            }
        }
    }
    unsearched_directories.retain(|directory| !reasons.contains_key(directory));
    // The warning for a table also covers the directories inside the table, such as its branches.
    let warned_directories: BTreeSet<_> = reasons.keys().copied().filter(|directory| !directory.is_root()).collect();
    reasons.retain(|directory, _| {
        !std::iter::successors(directory.parent(), RelativePath::parent)
            .any(|parent| warned_directories.contains(&parent))
    });
    Ok(Searched { found: sentences(&reasons), unsearched: unsearched_warning(&unsearched_directories, unlisted) })
}

/// Searches one file for the old location. `None` if the file cannot be read.
async fn search_file(old: &OldPlace, mounts: &[OpenMount], row: &Listed) -> Result<Option<Found>, TransferError> {
    let mount = &mounts[row.mount];
    match mount.backend.read(&mount.below(&row.path), None, 0, row.entry.totals().bytes).await {
        Ok(data) => {
            let old = old.clone();
            Ok(fluvial_runtime::spawn_blocking(move || old.search(&data)).await.ok())
        }
        Err(error) if error.is_transient() => Err(error),
        Err(_) => Ok(None),
    }
}

/// A directory as messages show it, with `.` for the root.
pub(crate) fn shown(directory: &RelativePath) -> &str {
    if directory.is_root() { "." } else { directory.as_str() }
}

/// Formats the first few of these directories as a list for a message.
pub(crate) fn listed<'a>(directories: impl IntoIterator<Item = &'a RelativePath>) -> String {
    let all: BTreeSet<_> = directories.into_iter().collect();
    first_paths(&all.into_iter().map(shown).collect::<Vec<_>>())
}

/// One sentence for each of the first `NAMED` directories in `named`, and one for the rest of them.
fn sentences(named: &BTreeMap<&RelativePath, String>) -> Vec<String> {
    let line = |(directory, why): (&&RelativePath, &String)| {
        format!("{:?} may still need the old place ({why}), and Fluvial does not rewrite that", shown(directory))
    };
    let mut sentences: Vec<_> = named.iter().take(NAMED).map(line).collect();
    if named.len() > NAMED {
        sentences.push(format!("{} may still need the old place too", listed(named.keys().copied().skip(NAMED))));
    }
    sentences
}

/// A warning that counts the files which were not searched, if there are any.
fn unsearched_warning(unsearched: &[&RelativePath], unlisted: u64) -> Option<String> {
    let count = unsearched.len() as u64 + unlisted;
    let among = if unsearched.is_empty() {
        String::new()
    } else {
        format!(", such as in {}", listed(unsearched.iter().copied()))
    };
    (count > 0).then(|| {
        format!(
            "{count} metadata files were not searched for the old place{among}: they are compressed, unreadable, larger than {}, \
             or beyond the budget of {MAX_FILES} files and {}",
            human_bytes(MAX_FILE_BYTES),
            human_bytes(MAX_BYTES)
        )
    })
}
