//! Reads what PostgreSQL clients send. All of it is pure.
//!
//! [`syntax`] splits text into statements and nested terms, and [`command`] tells session commands from queries. A query
//! is in SQLite's dialect, except for what drivers and tools add, which [`translate`] and [`introspection`] rewrite.
//! [`infer`] predicts the types that the protocol wants before a statement has run.
//!
//! Deliberately absent: a grammar. SQLite parses the result, so whatever it accepts passes through.

pub(crate) mod command;
mod infer;
mod introspection;
pub(crate) mod syntax;
#[cfg(test)]
mod tests;
pub(crate) mod translate;
