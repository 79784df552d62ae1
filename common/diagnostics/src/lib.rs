//! What commands, hubs and agents tell of themselves: the state of their [`machine`], and the [`traces`] of operations.

pub mod machine;
pub mod traces;
