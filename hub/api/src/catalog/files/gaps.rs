//! ② Collects the datasets about which a query's or a search's answer may be incomplete, and words the warnings.
//!
//! Invariants: a warning covers only datasets whose files or contents the caller may see; its cost does not grow with
//! the number of datasets that it covers.

use std::collections::{BTreeMap, BTreeSet};

use fluvial_base::helpers::text::{count, number};
use fluvial_raft::CatalogReader;
use rusqlite::params_from_iter;

use super::heads::DatasetName;
use super::plan::{Condition, Conditions, Test};
use crate::catalog::row_filter::RowFilter;

/// How many datasets a warning names.
const MOST_NAMED: usize = 5;
/// How many datasets a warning counts.
const MOST_COUNTED: usize = 1000;

/// What the catalog does not know about a dataset.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Gap {
    /// Some columns of the current version.
    Columns,
    /// Some columns of a version that a query has chosen.
    VersionColumns,
    /// The end of its README.
    Readme,
    /// All its files, because it has never been scanned.
    Files,
    /// The digests of some files.
    Digests,
    /// The whole description, because this hub cannot read its blocks.
    LostDescription,
}

impl Gap {
    /// The condition on an indexed column of `datasets` that marks this gap, if there is one.
    const fn marker(self) -> Option<&'static str> {
        match self {
            Self::Columns => Some("lacks_columns = 1"),
            Self::Readme => Some("readme_truncated = 1"),
            Self::Files => Some("root is null"),
            Self::Digests => Some("lacks_digests = 1"),
            Self::VersionColumns | Self::LostDescription => None,
        }
    }

    /// The warning about `names`, which are datasets or versions.
    fn warning(self, names: &BTreeSet<String>) -> String {
        let (one, many) = if self == Self::VersionColumns { ("version", "versions") } else { ("dataset", "datasets") };
        let total = if names.len() > MOST_COUNTED {
            format!("more than {} {many}", number(MOST_COUNTED as u64))
        } else {
            count(names.len() as u64, one, many)
        };
        let first = Vec::from_iter(names.iter().take(MOST_NAMED).map(String::as_str)).join(", ");
        let rest = match names.len() {
            ..=MOST_NAMED => String::new(),
            length if length > MOST_COUNTED => " and others".to_owned(),
            length => format!(" and {} more", length - MOST_NAMED),
        };
        let listing = |query: &str| format!("to list them: fluvial query 'select namespace, {query}'");
        let unknown_columns = || format!("the answer may be incomplete, because not all columns of {total} are known");
        let (problem, advice) = match self {
            Self::Columns => {
                (unknown_columns(), listing("name, columns_problem from datasets where lacks_columns = 1"))
            }
            Self::VersionColumns => {
                (unknown_columns(), listing("dataset, version from versions where lacks_columns = 1"))
            }
            Self::Readme => (
                format!("only the beginning of the README was searched in {total}"),
                listing("name from datasets where readme_truncated = 1"),
            ),
            Self::Files => (
                format!("the answer may be incomplete, because no scan has listed the files of {total}"),
                listing("name, phase from datasets where root is null"),
            ),
            Self::Digests => (
                format!(
                    "{total} could not be searched fully, because a file has no digest until it is copied, or read by \
                     `fluvial dataset rescan NAME --digests`"
                ),
                listing("name from datasets where lacks_digests = 1"),
            ),
            Self::LostDescription => (
                format!("the tables and README of {total} were not searched, because this hub cannot read them"),
                "`fluvial dataset rescan NAME` reads them again".to_owned(),
            ),
        };
        format!("{problem} ({first}{rest}); {advice}")
    }
}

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
