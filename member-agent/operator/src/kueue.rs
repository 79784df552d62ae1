//! ⑤ Integration with Kueue: the watch on its [`Workloads`], which the MultiKueue dispatcher uses too, and the agent's
//! admission `check`.

pub(crate) mod check;
mod claims;
mod loads;
mod workloads;

pub use self::workloads::{Waiting, Workloads, is_active, kind};
