//! Diagnostics that commands, hubs and agents report: the state of their [`machine`], and the [`traces`] of operations.

pub mod machine;
pub mod traces;
