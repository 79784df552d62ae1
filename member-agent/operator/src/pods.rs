//! ⑤ Where pods may run, which claims they name, and what keeps them from starting.

pub mod machines;
pub mod mounts;
pub(crate) mod named_claims;
pub(crate) mod namespaces;
pub(crate) mod obstacles;
pub(crate) mod readers;
