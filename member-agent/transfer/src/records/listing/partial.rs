//! Brings a kept listing up to date by listing only the paths that begin with some prefixes.

use std::path::Path;

use fluvial_base::copies::own_names::RAW_KEYS;
use fluvial_base::manifest::DIRECTORY_MODE;
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::backend::local::{EXACT, blocking};
use fluvial_stores::backend::{LISTING_QUEUE, raw_keys};
use fluvial_stores::error::TransferError;
use fluvial_stores::open::OpenMount;
use rusqlite::{Connection, params};
use tokio::sync::mpsc;

use super::{FILE, IGNORE_PAGES, Listed, Listing, PAGE, listed, lists_raw_keys, put_directory};
use crate::records::statements::Statements as _;

/// Up to this many prefixes are always listed one by one, even if a full listing would take fewer requests.
const FEW_PREFIXES: usize = 8;
/// How many of a folder's first files, and of its last files, are checked to see that the folder has not been replaced.
const SAMPLED_FILES: usize = 8;
/// The SQL condition that selects the keys of `entries` between the two parameters that [`bounds`] returns.
const WITHIN: &str = "key >= ?1 AND key < ?2";

/// Returns the first sort key that a prefix covers, and the key after its last. With the suffix `EXACT`, a prefix
/// covers only that path and what is below it.
fn bounds(prefix: &str) -> [Vec<u8>; 2] {
    // Keys have NUL for each slash. So a final 1 covers a path and its children, and a final 0xff any continuation.
    let (start, end) = prefix.strip_suffix(EXACT).map_or((prefix, 0xff), |path| (path, 1));
    let first = start.replace('/', "\0").into_bytes();
    [first.clone(), [first, vec![end]].concat()]
}

fn start_of(prefix: &str) -> &str {
    prefix.strip_suffix(EXACT).unwrap_or(prefix)
}

/// Reduces the `reported` prefixes to a set that covers the same paths without overlaps. The suffix [`EXACT`] is
/// removed unless all mounts are local folders, because no other backend understands it.
pub(crate) fn disjoint(reported: &[String], mounts: &[OpenMount]) -> Vec<String> {
    let are_folders = mounts.iter().all(|mount| mount.backend.capabilities().is_local);
    let prefixes = reported.iter().map(|prefix| if are_folders { prefix } else { prefix.trim_end_matches(EXACT) });
    let mut ranges: Vec<_> = prefixes.map(|prefix| (bounds(prefix), prefix)).collect();
    // Sort by start, the widest range first, so that a nested range follows the one that contains it.
    ranges.sort_by(|([start, end], _), ([other_start, other_end], _)| start.cmp(other_start).then(other_end.cmp(end)));
    ranges.dedup_by(|([later_start, _], _), ([_, earlier_end], _)| later_start < earlier_end);
    ranges.into_iter().map(|(_, prefix)| prefix.to_owned()).collect()
}

/// The directories above a path or prefix, from the innermost outwards.
fn directories_above(path: &str) -> impl Iterator<Item = RelativePath> {
    path.rmatch_indices('/').filter_map(move |(at, _)| RelativePath::parse(&path[..at]).ok())
}

impl Listing {
    /// Checks that no local folder among `mounts` was replaced, unmounted or emptied, which can happen without a
    /// notification.
    ///
    /// A folder passes if any of its first or last few listed files still has the same tag (inode and change time).
    pub(crate) async fn has_same_folders(&self, mounts: &[OpenMount]) -> Result<bool, TransferError> {
        'mounts: for (number, mount) in mounts.iter().enumerate() {
            if !mount.backend.capabilities().is_local {
                continue;
            }
            for order in ["ASC", "DESC"] {
                for row in self.sample(&mount.path, number, order)? {
                    if mount.backend.stat(&mount.below(&row.path)).await.is_ok_and(|found| found.tag == row.tag) {
                        continue 'mounts;
                    }
                }
            }
            return Ok(false);
        }
        Ok(true)
    }

    /// Returns the first few files of a mount in the SQL `order`, which is `ASC` or `DESC`.
    fn sample(&self, top: &RelativePath, mount: usize, order: &str) -> Result<Vec<Listed>, TransferError> {
        let sql = format!(
            "SELECT path, kind, size, mtime, mode, target, tag, mount, digest FROM entries
             WHERE {WITHIN} AND kind = {FILE} AND mount = {mount} ORDER BY key {order} LIMIT {SAMPLED_FILES}"
        );
        self.query_all("read listing", &sql, bounds(top.as_str()), listed)
    }

    /// Lists the paths that begin with one of `prefixes`, to replace those paths in `self`. Returns `None` if a mount
    /// cannot list by prefix, or if a full listing takes fewer requests.
    pub(crate) async fn list_prefixes(
        &self,
        file: &Path,
        mounts: &[OpenMount],
        prefixes: &[String],
    ) -> Result<Option<Self>, TransferError> {
        // Each prefix costs a request, while a full listing costs one for each page of entries.
        let request_count = prefixes.iter().filter(|prefix| !prefix.ends_with(EXACT)).count();
        if request_count > FEW_PREFIXES && !self.has_more_than((request_count * PAGE) as u64)? {
            return Ok(None);
        }
        let listing = Self { has_raw_keys: lists_raw_keys(mounts), ..Self::create(file)? };
        for (mount_index, mount) in mounts.iter().enumerate() {
            let mount_prefix = if mount.path.is_root() { String::new() } else { format!("{}/", mount.path) };
            // A prefix that covers the whole mount calls for a full listing.
            if prefixes.iter().any(|prefix| mount_prefix.starts_with(start_of(prefix))) {
                return Ok(None);
            }
            let prefixes_in_mount: Vec<&str> =
                prefixes.iter().filter_map(|prefix| prefix.strip_prefix(&mount_prefix)).collect();
            let (sender, receiver) = mpsc::channel(LISTING_QUEUE);
            let list = mount.backend.list_prefixes(&prefixes_in_mount, sender);
            let (is_supported, _) =
                futures::try_join!(list, listing.receive(mount, mount_index, receiver, IGNORE_PAGES))?;
            if !is_supported {
                return Ok(None);
            }
        }
        blocking(move || listing.make_tree().map(|()| Some(listing))).await
    }

    /// Replaces the entries and the report's rows under `prefixes` with those of `fresh_listing`.
    ///
    /// Returns `false` if a full listing is needed instead: a file and a directory have one name, a folder above a
    /// prefix is gone, or a mount has nothing left. In the last case the listing has already been changed.
    pub(crate) fn replace_prefixes(
        &self,
        prefixes: &[String],
        fresh_listing: &Self,
        mounts: &[OpenMount],
    ) -> Result<bool, TransferError> {
        let is_folder = |row: &Listed| mounts.get(row.mount).is_some_and(|mount| mount.backend.capabilities().is_local);
        // Raw keys are stored under escaped paths, so each prefix needs an escaped form too.
        let mut raw_prefixes = Vec::new();
        if lists_raw_keys(mounts) {
            for prefix in prefixes {
                // A prefix that overlaps `RAW_KEYS` would also match the escaped paths of raw keys that were not listed
                // again.
                let covers_raw = RAW_KEYS.starts_with(prefix) || prefix.starts_with(RAW_KEYS);
                if covers_raw || self.is_below_shadowed(directories_above(prefix).next())? {
                    return Ok(false);
                }
                raw_prefixes.push(raw_keys::prefix_of(prefix));
            }
        }
        // Give up if an ancestor of a prefix is a file, is in the report, or is a local folder that `fresh_listing` no
        // longer has.
        for ancestor in prefixes.iter().flat_map(|prefix| directories_above(start_of(prefix))) {
            let is_listed = fresh_listing.get(&ancestor)?.is_some();
            let needs_full_listing =
                |row: Listed| !row.entry.is_directory() || (!is_listed && !row.tag.0.is_empty() && is_folder(&row));
            if self.get(&ancestor)?.is_some_and(needs_full_listing) || self.reported(&ancestor)?.is_some() {
                return Ok(false);
            }
        }
        self.with_other(fresh_listing, |connection| {
            // Delete the entries under each prefix, except those that are equal in `fresh_listing`, which must not
            // count as changed.
            let columns = |row| {
                ["key", "kind", "size", "mtime", "mode", "target", "tag", "mount", "digest"]
                    .map(|column| format!("{row}.{column}"))
                    .join(", ")
            };
            let same_sql = format!("({}) IS ({})", columns("known"), columns("found"));
            let mut delete_entries = connection.prepare(&format!(
                "DELETE FROM main.entries AS known
                 WHERE {WITHIN} AND NOT EXISTS (SELECT 1 FROM other.entries AS found WHERE {same_sql})"
            ))?;
            let mut delete_report_rows =
                connection.prepare("DELETE FROM main.reported WHERE substr(path || '/', 1, length(?1)) = ?1")?;
            for prefix in prefixes.iter().chain(&raw_prefixes) {
                delete_entries.execute(bounds(prefix))?;
                delete_report_rows
                    .execute([prefix.strip_suffix(EXACT).map_or_else(|| prefix.clone(), |path| format!("{path}/"))])?;
            }
            // A directory above a prefix that `fresh_listing` only implies must not replace a directory that is already
            // known.
            connection.execute_batch(&format!(
                "REPLACE INTO main.entries SELECT * FROM other.entries AS found WHERE NOT EXISTS (
                   SELECT 1 FROM main.entries AS known WHERE known.key = found.key AND (found.tag = '' OR {same_sql}))"
            ))
        })?;
        self.add_report_of(fresh_listing)?;
        // Drop the implied directories that have become empty, and check that each mount still has entries.
        prefixes.iter().try_for_each(|prefix| self.prune_above(start_of(prefix)))?;
        mounts.iter().try_fold(true, |all_have_entries, mount| Ok(all_have_entries && self.has_children(&mount.path)?))
    }

    /// Copies the rows of another listing's report into this one, and also the tables (such as Delta Lake tables) that
    /// it has found.
    pub(crate) fn add_report_of(&self, other: &Self) -> Result<(), TransferError> {
        let sql = "REPLACE INTO main.reported SELECT * FROM other.reported;
                   REPLACE INTO main.tables SELECT * FROM other.tables";
        self.with_other(other, |connection| connection.execute_batch(sql))
    }

    /// Removes an entry.
    pub(crate) fn remove(&self, path: &RelativePath) -> Result<(), TransferError> {
        let sql = "DELETE FROM entries WHERE key = ?1";
        self.execute("write listing", sql, [path.sort_key()])
    }

    /// Removes an entry and all that is below it.
    pub(crate) fn remove_tree(&self, path: &RelativePath) -> Result<(), TransferError> {
        let sql = format!("DELETE FROM entries WHERE {WITHIN}");
        self.execute("write listing", &sql, bounds(&format!("{path}{EXACT}")))
    }

    /// Adds the missing directories above `path`, with the default mode and an empty tag.
    pub(crate) fn imply_above(&self, path: &RelativePath) -> Result<(), TransferError> {
        for above in directories_above(path.as_str()) {
            if self.get(&above)?.is_none() {
                self.with("write listing", |connection| put_directory(connection, &above, DIRECTORY_MODE, 0))?;
            }
        }
        Ok(())
    }

    /// Removes the empty directories above a path or prefix, if they were only implied by their contents. Such
    /// directories have an empty tag.
    pub(crate) fn prune_above(&self, path: &str) -> Result<(), TransferError> {
        for above in directories_above(path) {
            if self.get(&above)?.is_some_and(|row| row.tag.0.is_empty()) && !self.has_children(&above)? {
                self.remove(&above)?;
            }
        }
        Ok(())
    }

    /// Whether there are more than `count` entries. It reads no further than that.
    pub(crate) fn has_more_than(&self, count: u64) -> Result<bool, TransferError> {
        let sql = "SELECT EXISTS (SELECT 1 FROM entries LIMIT 1 OFFSET ?1)";
        self.query_one("read listing", sql, params![count as i64], |row| row.get(0))
    }

    /// Runs statements that also see the tables of another listing, as `other`.
    fn with_other<T>(
        &self,
        other: &Self,
        call: impl FnOnce(&Connection) -> rusqlite::Result<T>,
    ) -> Result<T, TransferError> {
        self.with("merge listings", |connection| {
            connection.execute("ATTACH ?1 AS other", [other.file.as_os_str().as_encoded_bytes()])?;
            let result = call(connection);
            connection.execute_batch("DETACH other").and(result)
        })
    }
}
