//! The paths at which a pass compares its listings and its journal.
//!
//! Lookups still see the whole listings, so the limits on removals and the rules for tables need no second form.

use std::collections::BTreeSet;

use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::error::TransferError;

use super::{Cursor, HasPath, Listing, PAGE, Rows};
use crate::records::statements::Statements as _;

/// The most changed paths that are looked up one by one. Beyond that, reading all rows in order is about as fast, and
/// needs no memory.
pub(crate) const MAX_CHANGES: usize = 50_000;

pub(crate) enum Scope {
    All,
    /// Only these paths. They are sorted, and include all their parent directories.
    Only(Vec<RelativePath>),
}

impl Scope {
    /// Returns the scope of the paths that have changed in either listing. It is `All` if either listing does not track
    /// its changes or has too many.
    pub(crate) fn of(source: &Listing, target: &Listing) -> Result<Self, TransferError> {
        let Some((one, other)) = source.changed(MAX_CHANGES)?.zip(target.changed(MAX_CHANGES)?) else {
            return Ok(Self::All);
        };
        Ok(Self::with_parents(one.into_iter().chain(other)))
    }

    /// Returns the scope of these paths and their ancestors, or `All` if there are more than `MAX_CHANGES` paths.
    pub(crate) fn around(paths: &[RelativePath]) -> Self {
        if paths.len() > MAX_CHANGES { Self::All } else { Self::with_parents(paths.iter().cloned()) }
    }

    /// The scope of these paths and of all directories above them, except the root.
    fn with_parents(given: impl Iterator<Item = RelativePath>) -> Self {
        let mut paths = BTreeSet::new();
        for path in given {
            for path in std::iter::successors(Some(path), RelativePath::parent) {
                if path.is_root() || !paths.insert(path) {
                    break;
                }
            }
        }
        Self::Only(paths.into_iter().collect())
    }

    pub(crate) fn rows<'a>(&'a self, listing: &'a Listing) -> Rows<'a> {
        self.narrow(Rows::of(listing), |path| listing.get(path))
    }

    /// Restricts the cursor `all` to the rows in the scope. `get` looks up a single row.
    pub(crate) fn narrow<'a, T: HasPath>(
        &'a self,
        all: Cursor<'a, T>,
        get: impl Fn(&RelativePath) -> Result<Option<T>, TransferError> + Send + 'a,
    ) -> Cursor<'a, T> {
        let Self::Only(paths) = self else { return all };
        Cursor::new(None, move |after| {
            let rest = &paths[paths.partition_point(|path| Some(path) <= after)..];
            rest.iter().filter_map(|path| get(path).transpose()).take(PAGE).collect()
        })
    }
}

impl Listing {
    /// Returns the valid paths in the listing's report. It stops at `MAX_CHANGES + 1`, which is enough to show that
    /// there are too many for a scope.
    pub(crate) fn reported_paths(&self) -> Result<Vec<RelativePath>, TransferError> {
        self.with("read report", |connection| {
            let mut statement = connection.prepare("SELECT path FROM reported")?;
            let paths = statement.query_map([], |row| Ok(RelativePath::try_from(row.get::<_, String>(0)?).ok()))?;
            paths.filter_map(Result::transpose).take(MAX_CHANGES + 1).collect()
        })
    }
}
