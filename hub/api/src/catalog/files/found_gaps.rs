//! ② Collects the datasets about which a query's or a search's answer may be incomplete.
//!
//! Invariants: a warning covers only datasets whose files or contents the caller may see; its cost does not grow with
//! the number of datasets that it covers.

// A description's gaps are columns of `datasets`, from which a query or search warns.

use std::collections::{BTreeMap, BTreeSet};

use fluvial_raft::CatalogReader;
use rusqlite::params_from_iter;

use super::gap::{Gap, MOST_COUNTED};
use super::heads::DatasetName;
use super::plan::{Condition, Conditions, Test};
use crate::catalog::row_filter::RowFilter;

/// The gaps that one statement or search has met.
#[derive(Default)]
pub(super) struct FoundGaps {
    names: BTreeMap<Gap, BTreeSet<String>>,
    /// The last lookup of [`Self::note_all`] for each gap, which the inner tables of a join repeat for every outer row.
    last_lookups: BTreeMap<Gap, Vec<Condition>>,
}

impl FoundGaps {
    /// Whether so many datasets have this gap that a further one would not change the warning.
    fn is_full(&self, gap: Gap) -> bool {
        self.names.get(&gap).is_some_and(|names| names.len() > MOST_COUNTED)
    }

    /// Records a gap of a dataset, or of one of its versions.
    pub fn note(&mut self, gap: Gap, (namespace, name): &DatasetName, version: Option<u64>) {
        if !self.is_full(gap) {
            let version = version.map(|version| format!("@{version}")).unwrap_or_default();
            self.names.entry(gap).or_default().insert(format!("{namespace}/{name}{version}"));
        }
    }

    /// Looks up and records the datasets that have `gap`, among those that `filter` and `conditions` allow. This is for
    /// answers that come from an index, and so do not visit each dataset.
    pub fn note_all(
        &mut self,
        gap: Gap,
        catalog: &CatalogReader,
        filter: &RowFilter,
        conditions: &Conditions,
    ) -> rusqlite::Result<()> {
        let lookup = Vec::from_iter(conditions.on("namespace").chain(conditions.on("dataset")).cloned());
        if self.is_full(gap) || self.last_lookups.get(&gap) == Some(&lookup) {
            return Ok(());
        }
        self.last_lookups.insert(gap, lookup);
        let Some(marker) = gap.marker() else { return Ok(()) };

        // Read only the parts of the index that the conditions and the caller's rights leave.
        let is_contents = !matches!(gap, Gap::Files | Gap::Digests);
        let mut scopes = BTreeSet::new();
        for (namespace, name) in filter.file_scopes(is_contents) {
            let namespace = narrow(namespace, conditions.value("namespace", Test::Equal));
            scopes.extend(namespace.zip(narrow(name, conditions.value("dataset", Test::Equal))));
        }
        for (namespace, name) in scopes {
            // With a name, the `+` makes SQLite prefer the index of names.
            let prefix = if name.is_empty() { "" } else { "+" };
            let mut sql = format!("SELECT namespace, name FROM datasets WHERE {prefix}{marker}");
            let mut values = Vec::new();
            for (condition, value) in [(" AND namespace = ?", namespace), (" AND name = ?", name)] {
                if !value.is_empty() {
                    sql += condition;
                    values.push(value);
                }
            }
            let mut select = catalog.tables().prepare_cached(&sql)?;
            for dataset in select.query_map(params_from_iter(values), |row| DatasetName::try_from(row))? {
                let dataset = dataset?;
                let (namespace, name) = &dataset;
                let is_shown = if is_contents {
                    filter.shows_contents(namespace, name)
                } else {
                    filter.shows_files(namespace, name)
                };
                if is_shown && conditions.allow_dataset(namespace, name) {
                    self.note(gap, &dataset, None);
                    if self.is_full(gap) {
                        return Ok(());
                    }
                }
            }
        }
        Ok(())
    }

    /// One warning for each kind of gap.
    pub fn warnings(&self) -> Vec<String> {
        self.names.iter().map(|(gap, names)| gap.warning(names)).collect()
    }
}

/// The name that a right and a condition both allow, or `None` if there is none. An empty `granted` stands for all
/// names, and so does an empty result.
fn narrow<'a>(granted: &'a str, asked: Option<&'a str>) -> Option<&'a str> {
    let Some(asked) = asked else { return Some(granted) };
    (!asked.is_empty() && (granted.is_empty() || granted == asked)).then_some(asked)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_condition_never_widens_a_lookup_beyond_the_callers_rights() {
        for (granted, asked, expected) in [
            ("", None, Some("")),
            ("own", None, Some("own")),
            ("", Some("any"), Some("any")),
            ("own", Some("own"), Some("own")),
            ("own", Some("other"), None),
            ("", Some(""), None),
        ] {
            assert_eq!(narrow(granted, asked), expected, "{granted:?} and {asked:?}");
        }
    }

    #[test]
    fn a_warning_names_a_few_datasets_and_counts_up_to_a_limit() {
        for (datasets, expected) in [
            (1, "of 1 dataset are known (n/0000); to list them"),
            (7, "of 7 datasets are known (n/0000, n/0001, n/0002, n/0003, n/0004 and 2 more);"),
            (5000, "of more than 1,000 datasets are known (n/0000, n/0001, n/0002, n/0003, n/0004 and others);"),
        ] {
            let mut gaps = FoundGaps::default();
            // A join meets a dataset more than once.
            for at in (0..datasets).chain(0..datasets) {
                gaps.note(Gap::Columns, &("n".to_owned(), format!("{at:04}")), None);
            }
            assert!(gaps.warnings().concat().contains(expected), "{:?}", gaps.warnings());
            assert!(gaps.names[&Gap::Columns].len() <= MOST_COUNTED + 1);
        }
    }
}
