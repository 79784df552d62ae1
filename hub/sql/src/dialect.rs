//! Translates PostgreSQL's `SELECT`, with SQLite's additions, for SQLite. All of it is pure.
//!
//! [`syntax`] parses with `sqlparser`, and [`command`] tells session commands from queries. One walk over the tree then
//! gives each expression its type and its text: [`select`] and [`from`] resolve names, and [`expression`], [`operators`]
//! and [`calls`] choose by type among the [`signatures`]. [`introspection`] has what tools ask of the system tables.
//!
//! Where the two databases read the same text differently, [`mod@translate`] chooses whose [`Rules`] apply.
//!
//! Invariants: syntax that the walk does not know is an error, never passed on; a column that is compared with a value
//! stays bare, so that its index is used; the result is checked by the authorizer like any other statement.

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
