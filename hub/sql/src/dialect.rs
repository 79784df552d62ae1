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
