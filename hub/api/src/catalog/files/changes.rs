//! ② The scan of `file_changes`: compares two manifests, and reads only the blocks that they do not share.

use std::sync::Arc;

use fluvial_base::manifest::Differences;
use fluvial_base::manifest::build::empty_tree;
use fluvial_base::manifest::hash::{BlockHash, HashError, Root};
use fluvial_base::manifest::read::ReadError;
use fluvial_base::manifest::{Change, Difference, Entry};
use fluvial_base::table::Table;
use fluvial_kinds::catalog::files::{ChangeRow, FILE_CHANGES, VersionName};
use fluvial_kinds::kinds::data::dataset::DatasetStatus;
use fluvial_kinds::kinds::data::dataset::history::Version;

use super::heads::Head;
use super::plan::Conditions;
use super::reading::Reading;
use super::scope::Scope;
use super::virtual_table::Scan;
use crate::catalog::query::Failure;

pub(super) struct Changes {
    reading: Arc<Reading>,
    scope: Scope,
    /// The unfinished comparisons of the current dataset. The last in the list is running.
    comparisons: Vec<Comparison>,
}

impl Scan for Changes {
    const TABLE: Table = FILE_CHANGES;
    type Row = ChangeRow;

    fn start(reading: Arc<Reading>, conditions: Conditions) -> Result<Self, Failure> {
        Ok(Self { scope: Scope::new(&reading, conditions, None)?, reading, comparisons: Vec::new() })
    }

    /// Returns the next changed file. When the comparisons of one dataset are used up, prepares those of the next.
    fn next_row(&mut self) -> Result<Option<ChangeRow>, Failure> {
        loop {
            if let Some(running) = self.comparisons.last_mut() {
                let row =
                    running.next_row(&self.reading).map_err(|error| self.reading.unreadable(&running.to, &error))?;
                if row.is_some() {
                    return Ok(row);
                }
                self.comparisons.pop();
            } else if let Some(head) = self.scope.next_dataset()? {
                let status = self.reading.status(&head.name)?;
                for (from, to) in self.pairs(&head, &status)?.into_iter().rev() {
                    let name = head.version(Some(to.number));
                    let comparison = Comparison::new(&self.reading, &name, from, to);
                    self.comparisons.push(comparison.map_err(|error| self.reading.unreadable(&name, &error))?);
                }
            } else {
                return Ok(None);
            }
        }
    }
}

impl Changes {
    /// Returns the `(old, new)` pairs of versions that the query compares for one dataset.
    ///
    /// By default, the current version is compared with the one before it. `old` is `None` if the query asks for a time
    /// before the dataset's first version.
    fn pairs<'a>(
        &mut self,
        head: &Head,
        status: &'a DatasetStatus,
    ) -> Result<Vec<(Option<&'a Version>, &'a Version)>, Failure> {
        let asks_before_first_version = self.scope.asks_for_earlier_time("from_version", status);
        let mut requested_versions =
            |column| self.scope.asks_for(column).then(|| self.scope.versions(column, head, status)).transpose();
        let old_versions = requested_versions("from_version")?;
        let new_versions = requested_versions("to_version")?;
        let mut pairs = Vec::new();
        for new_version in new_versions.unwrap_or_else(|| status.current_version().into_iter().collect()) {
            let previous =
                status.versions.iter().rfind(|version| version.number < new_version.number && !version.is_displaced());
            pairs.extend(
                old_versions
                    .as_deref()
                    .unwrap_or(previous.as_slice())
                    .iter()
                    .map(|old_version| (Some(*old_version), new_version)),
            );
            pairs.extend(asks_before_first_version.then_some((None, new_version)));
        }
        Ok(pairs)
    }
}

/// One of the two versions in a comparison.
struct Side {
    root: Root,
    /// The root of the manifest that is compared: `root` itself, or the version's manifest without digests.
    compared: Root,
}

impl Side {
    /// Chooses the manifest of `version` to compare with the version `other`.
    ///
    /// A manifest with digests shares no page with one without, so comparing the two would read both in full. If only
    /// `version` has digests, its original manifest without them is used, as long as the hubs still have it.
    fn new(reading: &Reading, version: &Version, other: &Version) -> Result<Self, HashError> {
        let root = version.digests().root.parse()?;
        let alias = if version.digested && !other.digested { version.aliases.first() } else { None };
        let alias =
            alias.and_then(|alias| alias.parse::<Root>().ok()).filter(|root| reading.node(root.block()).is_ok());
        Ok(Self { root, compared: alias.unwrap_or(version.root.parse()?) })
    }

    /// Returns `entry` as the version's own manifest has it, which adds the digest if another manifest was compared.
    /// Returns `None` for a directory or a missing entry.
    fn with_digest(&self, reading: &Reading, path: &str, entry: Option<Entry>) -> Result<Option<Entry>, ReadError> {
        match entry.filter(|entry| !entry.is_directory()) {
            Some(_) if self.compared != self.root => reading.find(self.root.block(), path),
            entry => Ok(entry),
        }
    }
}

struct Comparison {
    from: Option<u64>,
    to: Arc<VersionName>,
    old: Side,
    new: Side,
    differences: Differences,
}

impl Comparison {
    /// Starts to compare the version `to`, which is called `name`, with `from`. Without `from`, it is compared with an
    /// empty tree, so that all its files count as added.
    fn new(
        reading: &Reading,
        name: &Arc<VersionName>,
        from: Option<&Version>,
        to: &Version,
    ) -> Result<Self, HashError> {
        let (empty, _) = empty_tree();
        let old = from.map_or(Ok(Side { root: empty, compared: empty }), |from| Side::new(reading, from, to))?;
        let new = Side::new(reading, to, from.unwrap_or(to))?;
        let differences = Differences::new(old.compared, new.compared);
        Ok(Self { from: from.map(|from| from.number), to: Arc::clone(name), old, new, differences })
    }

    /// The next file or link that differs between the two versions. Changes of directories are skipped.
    fn next_row(&mut self, reading: &Reading) -> Result<Option<ChangeRow>, ReadError> {
        // Without an old version, the old side is the empty tree, whose block is built here instead of read.
        let read_block = |hash: &BlockHash| match self.from {
            None if *hash == self.old.root.block() => Some(empty_tree().1),
            _ => reading.block(hash),
        };
        while let Some(difference) = self.differences.next(&read_block)? {
            let Some(Difference { path, change }) = difference.ignoring_unknown_digests() else { continue };
            let (old, new) = match change {
                Change::Added(entry) => (None, Some(entry)),
                Change::Removed(entry) => (Some(entry), None),
                Change::Changed { before, after, .. } => (Some(before), Some(after)),
            };
            let path = String::from(path);
            let old = self.old.with_digest(reading, &path, old)?;
            let new = self.new.with_digest(reading, &path, new)?;
            if old.is_some() || new.is_some() {
                return Ok(Some(ChangeRow { from: self.from, to: Arc::clone(&self.to), path, old, new }));
            }
        }
        Ok(None)
    }
}
