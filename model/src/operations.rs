//! ③ The controllers of operations (migrations, backups, loads, processes and flows), and the rules for when one
//! starts.

pub mod backup;
pub(crate) mod chosen_version;
pub mod concurrency;
pub mod dependency;
pub mod flow;
pub(crate) mod hold_up;
pub mod load;
pub mod migration;
pub mod process;
pub mod schedule;
