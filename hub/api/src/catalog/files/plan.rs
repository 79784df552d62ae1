//! ② Chooses which conditions of a statement are passed to a scan of files, and tells SQLite's query planner what the
//! scan costs.
//!
//! SQLite checks every condition again, except `=` on a version, where the value may be a tag.

use std::ffi::c_int;

use fluvial_base::table::Table;
use rusqlite::types::ValueRef;
use rusqlite::vtab::{Filters, IndexConstraintOp as Op, IndexInfo};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Test {
    Equal,
    NotEqual,
    Less,
    AtMost,
    AtLeast,
    Greater,
    Like,
    Glob,
    /// A join compares the version column with a value that is not yet known when this scan runs.
    Later,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Condition {
    pub column: &'static str,
    pub test: Test,
    /// Whether the value is a literal in the statement, as opposed to coming from a join.
    pub is_literal: bool,
    /// The value as text. Empty for [`Test::Later`].
    pub value: String,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Conditions(pub Vec<Condition>);

impl Conditions {
    pub fn on(&self, column: &str) -> impl Iterator<Item = &Condition> {
        self.0.iter().filter(move |condition| condition.column == column)
    }

    /// Whether a dataset meets all conditions on `namespace` and `dataset`, each of which is `=` or `!=`.
    pub fn allow_dataset(&self, namespace: &str, name: &str) -> bool {
        let allows = |column: &str, value: &str| {
            self.on(column).all(|condition| (condition.value == value) == (condition.test == Test::Equal))
        };
        allows("namespace", namespace) && allows("dataset", name)
    }

    /// The value of the first condition that applies `test` to `column`.
    pub fn value(&self, column: &str, test: Test) -> Option<&str> {
        self.0
            .iter()
            .find(|condition| condition.column == column && condition.test == test)
            .map(|condition| condition.value.as_str())
    }
}

/// Whether `column` holds a version number, as all columns whose name ends in `version` do.
pub(super) fn is_version(column: &str) -> bool {
    column.ends_with("version")
}

fn is_number(column: &str) -> bool {
    is_version(column) || column == "depth"
}

/// The plan number (SQLite's `idxNum`) of a scan whose statement reads a version column without choosing a version in a
/// condition.
pub(super) const READS_UNCHOSEN_VERSION: c_int = 1;

/// A condition before its value is known: the column's position, the test, and whether the value is literal.
type Term = (usize, Test, bool);

/// Converts SQLite's operator into a test. Returns `None` if that test on `column` cannot narrow a scan.
fn test(column: &str, operator: &Op) -> Option<Test> {
    let test = match operator {
        Op::SQLITE_INDEX_CONSTRAINT_EQ => Test::Equal,
        Op::SQLITE_INDEX_CONSTRAINT_IS if is_version(column) => Test::Equal,
        Op::SQLITE_INDEX_CONSTRAINT_NE => Test::NotEqual,
        Op::SQLITE_INDEX_CONSTRAINT_LT => Test::Less,
        Op::SQLITE_INDEX_CONSTRAINT_LE => Test::AtMost,
        Op::SQLITE_INDEX_CONSTRAINT_GE => Test::AtLeast,
        Op::SQLITE_INDEX_CONSTRAINT_GT => Test::Greater,
        Op::SQLITE_INDEX_CONSTRAINT_LIKE => Test::Like,
        Op::SQLITE_INDEX_CONSTRAINT_GLOB => Test::Glob,
        _ => return None,
    };
    let narrows = match test {
        Test::Like | Test::Glob => ["path", "name", "parent"].contains(&column),
        Test::Equal => {
            is_number(column) || ["namespace", "dataset", "path", "name", "parent", "digest"].contains(&column)
        }
        Test::NotEqual => is_number(column) || ["namespace", "dataset"].contains(&column),
        _ => is_number(column),
    };
    narrows.then_some(test)
}

/// Implements SQLite's `xBestIndex`: picks the constraints that the scan applies, and estimates the cost.
pub(super) fn choose(table: &Table, info: &mut IndexInfo) -> rusqlite::Result<()> {
    let column_name = |column: usize| table.columns[column].name;

    // Collect the constraints that can narrow the scan, each with its position among SQLite's constraints.
    let mut chosen_terms: Vec<(usize, Term)> = Vec::new();
    for (constraint_index, constraint) in info.constraints().enumerate() {
        let Ok(column) = usize::try_from(constraint.column()) else { continue };
        let Some(test) = test(column_name(column), &constraint.operator()) else { continue };
        if constraint.is_usable() && (is_version(column_name(column)) || info.collation(constraint_index)? == "BINARY")
        {
            chosen_terms.push((constraint_index, (column, test, info.rhs_value(constraint_index)?.is_some())));
        } else if is_version(column_name(column)) {
            chosen_terms.push((constraint_index, (column, Test::Later, false)));
        }
    }
    // Put the conditions on versions first: SQLite can omit its own check only for the first 16 arguments.
    chosen_terms.sort_by_key(|(_, (column, test, _))| (*test == Test::Later, !is_version(column_name(*column))));

    // Ask SQLite to pass the known values as arguments. It must not check `=` on a version again, because the value may
    // be a tag.
    for (argument, (constraint_index, (column, test, _))) in
        (1..).zip(&chosen_terms).filter(|(_, (_, (_, test, _)))| *test != Test::Later)
    {
        let mut usage = info.constraint_usage(*constraint_index);
        usage.set_argv_index(argument);
        usage.set_omit(is_version(column_name(*column)) && *test == Test::Equal);
    }

    // Record the plan for `bind`, and report its cost.
    let terms: Vec<Term> = chosen_terms.into_iter().map(|(_, term)| term).collect();
    let reads_version =
        (0..table.columns.len()).any(|column| info.col_used() & (1 << column) != 0 && is_version(column_name(column)));
    if reads_version && !terms.iter().any(|(column, ..)| is_version(column_name(*column))) {
        info.set_idx_num(READS_UNCHOSEN_VERSION);
    }
    let (cost, rows) =
        estimate(&terms.iter().map(|(column, test, _)| (column_name(*column), *test)).collect::<Vec<_>>());
    info.set_estimated_cost(cost);
    info.set_estimated_rows(rows);
    info.set_idx_str(&serde_json::to_string(&terms).map_err(|error| rusqlite::Error::ModuleError(error.to_string()))?);
    Ok(())
}

/// Estimates a plan's cost and number of rows. Only the relative order of the estimates matters.
///
/// A condition on the version decides which rows exist, so a plan that passes the condition to the scan must always
/// win. Such plans therefore get the lowest costs. Their costs also differ by less than a factor of two; otherwise
/// SQLite would split an `OR` into several scans, and then compare a tag with the version's number itself.
fn estimate(terms: &[(&str, Test)]) -> (f64, i64) {
    let is_fixed = |column: &str| terms.contains(&(column, Test::Equal));
    let is_lookup = ["path", "name", "parent", "digest"].into_iter().any(is_fixed);
    let has_pattern = terms.iter().any(|(_, test)| matches!(test, Test::Like | Test::Glob));
    if terms.iter().any(|(column, test)| *test == Test::Later && !is_fixed(column)) {
        // This plan needs a version before the join supplies it, so it gets a prohibitive cost.
        return (if is_lookup { 1e40 } else { 1e45 }, 1_000_000);
    }
    if terms.iter().any(|(column, _)| is_version(column)) {
        // The plan has a condition on the version. Its relative size is 15, less 2 for each narrowing condition.
        let savings = [(is_lookup, 2), (is_fixed("dataset"), 2), (is_fixed("namespace"), 2)];
        let relative_size = 15 - savings.iter().filter(|(applies, _)| *applies).map(|(_, saving)| saving).sum::<i32>();
        // SQLite keeps four significant bits of a cost below 2e9, but only one bit of a higher cost.
        return (f64::from(relative_size << 26), i64::from(relative_size << 6));
    }

    // The plan reads current versions. The more its conditions narrow the scan, the lower its cost.
    let (cost, rows) = match (is_fixed("dataset"), is_lookup, has_pattern) {
        (true, true, _) => (1e11, 2),
        (false, true, _) => (1e12, 10),
        (true, false, true) => (1e13, 100),
        (true, false, false) => (1e14, 10_000),
        (false, false, true) => (1e16, 1000),
        (false, false, false) => (1e22, 10_000_000),
    };
    (if is_fixed("namespace") { cost / 2.0 } else { cost }, rows)
}

/// Combines the terms that `choose` serialized into `plan` with the values that SQLite passes to the scan. Returns
/// `None` if no row can meet the conditions.
pub(super) fn bind(table: &Table, plan: &str, values: &Filters<'_>) -> rusqlite::Result<Option<Conditions>> {
    let terms: Vec<Term> =
        serde_json::from_str(plan).map_err(|error| rusqlite::Error::ModuleError(error.to_string()))?;
    let mut conditions = Vec::new();
    let mut values = values.iter();
    for (column, test, is_literal) in terms {
        let column = table.columns[column].name;
        let value = match values.next() {
            // Only `Test::Later` terms have no value, and they come last.
            None => String::new(),
            Some(ValueRef::Null) => return Ok(None),
            Some(ValueRef::Text(text)) => String::from_utf8_lossy(text).into_owned(),
            // Leave the comparison of a text column with a value of another type to SQLite.
            Some(_) if !is_number(column) => continue,
            Some(ValueRef::Blob(_)) if !is_version(column) => continue,
            Some(ValueRef::Blob(_)) => return Ok(None),
            Some(ValueRef::Integer(number)) => number.to_string(),
            Some(ValueRef::Real(number)) => number.to_string(),
        };
        conditions.push(Condition { column, test, is_literal, value });
    }
    Ok(Some(Conditions(conditions)))
}
