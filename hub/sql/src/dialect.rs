//! Translates PostgreSQL's `SELECT`, extended with SQLite's additions, into SQL for SQLite. The translation is pure.
//!
//! [`syntax`] parses with `sqlparser`, and [`command`] separates session commands from queries. One walk over the
//! syntax tree then gives each expression its type and its SQLite text: [`select`] and [`from`] resolve names, and
//! [`expression`], [`operators`] and [`calls`] choose among the [`signatures`] by type. [`introspection`] handles the
//! queries that tools send to the system tables.
//!
//! Where the two databases read the same text differently, [`mod@translate`] chooses whose [`Rules`] apply.
//!
//! Invariants: syntax that the translator does not know is an error, and is never passed on to SQLite; a column that is
//! compared with a value is not wrapped in a function, so that its index is used; the authorizer checks the result like
//! any other statement.

// Differences from SQLite:
//
// Under both sets of rules, Fluvial differs from SQLite where SQLite's result is almost certainly not the intended one.
//
// - `current_date - 7`, `finished_at - started_at`. SQLite: uses only the year of each date, as a number. Fluvial:
//   gives a date for the first, and an interval for the second.
// - `created_at > 1700000000`, `avg(created_at)`, `CAST(created_at AS integer)`. SQLite: the comparison is always true,
//   and the others use only the year. Fluvial: gives an error.
// - `CAST(x AS string)`, or a cast to another unknown type. SQLite: gives a number. Fluvial: gives an error.
// - `CAST(5 AS boolean)`. SQLite: gives 5. Fluvial: gives true.
// - A misspelled column in double quotes: `SELECT "nmae"`, `"nmae" || x`. SQLite: treats it as the text `nmae`.
//   Fluvial: gives an error.
// - `LIKE 'a\_b'`. SQLite: looks for a backslash. Fluvial: looks for `a_b`.
// - `size / 1024 || ' KiB'`. SQLite: divides by `'1024 KiB'`. Fluvial: divides first, unless `/* sqlite */` or a
//   function such as `iif` has chosen SQLite's rules.
//
// Also unlike in SQLite, `NOT INDEXED` and the type `UNSIGNED BIG INT` are syntax errors, and block comments can be
// nested.
//
// Rare differences from PostgreSQL:
// - When the result of integer arithmetic exceeds 64 bits, it becomes a double instead of causing an overflow error.
//   The exception is `sum`, which fails.
//
// - The type `json` behaves like `jsonb`, and times inside JSON are in UTC. JSON values and arrays are compared as
//   text, and cannot be sorted.
// - A function that takes a separator returns NULL if the separator is NULL.
// - `GROUP BY`, `DISTINCT` and `UNION` treat the intervals `1 day` and `24:00:00` as different values.
// - Fluvial accepts some statements that are errors in PostgreSQL. `ln(0)` gives NULL. A selected column that is not in
//   `GROUP BY` takes its value from one row of the group. `WHERE` can refer to a column alias, and 0 and 1 can be used
//   as booleans.
// - In a query on the table `audit`, `user` refers to that table's column and not to the current user.
//
// Percentiles, `mode` and standard deviations can work on up to 64 MiB of values, which is two million numbers.
//
// Where the two sets of rules disagree:
// - NULL in `ORDER BY`. PostgreSQL's rules: sorts as the largest value. SQLite's rules: sorts as the smallest value.
// - `'A' LIKE 'a'`. PostgreSQL's rules: false. SQLite's rules: true.
// - `1 / 0`, `CAST('x' AS integer)`. PostgreSQL's rules: both are errors. SQLite's rules: the first is NULL, and the
//   second is 0.
// - `CAST(2.7 AS integer)`. PostgreSQL's rules: 3. SQLite's rules: 2.
// - `sum(size) / 1024`. PostgreSQL's rules: keeps the fractional part. SQLite's rules: gives an integer.
// - A scalar subquery that returns several rows. PostgreSQL's rules: is an error. SQLite's rules: gives the first row's
//   value.
// - The column name of `count(*)`. PostgreSQL's rules: `count`. SQLite's rules: `count(*)`.
// - Functions that both databases have, such as `upper`, `substr`, `round` and `random`. PostgreSQL's rules: behave as
//   in PostgreSQL. SQLite's rules: behave as in SQLite.

mod calls;
pub(crate) mod command;
#[cfg(test)]
mod comparison;
mod expression;
mod from;
mod introspection;
mod operators;
mod plain;
mod rollup;
mod select;
mod signatures;
pub(crate) mod syntax;
#[cfg(test)]
mod tests;
mod translate;
mod translator;

pub use self::translate::{Translation, translate};
pub(crate) use self::translator::SERVER_VERSION;
pub use self::translator::{Context, MAX_TRANSLATED_BYTES, Rules};
