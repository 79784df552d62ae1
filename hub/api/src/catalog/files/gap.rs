//! ② What the catalog may not know about a dataset, and the warning that says so.

use std::collections::BTreeSet;

use fluvial_base::helpers::text::{count, number};

/// How many datasets a warning names.
const MOST_NAMED: usize = 5;
/// How many datasets a warning counts.
pub(super) const MOST_COUNTED: usize = 1000;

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
    pub const fn marker(self) -> Option<&'static str> {
        match self {
            Self::Columns => Some("lacks_columns = 1"),
            Self::Readme => Some("readme_truncated = 1"),
            Self::Files => Some("root is null"),
            Self::Digests => Some("lacks_digests = 1"),
            Self::VersionColumns | Self::LostDescription => None,
        }
    }

    /// The warning about `names`, which are datasets or versions.
    pub fn warning(self, names: &BTreeSet<String>) -> String {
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
