//! The fifth stage of a pass: compares the target with the journal.

pub(crate) mod account;
pub(crate) mod verify;
