//! ③ Decisions about Kueue's Workloads: when one may start ([`admission`]), and in which clusters ([`dispatch`]).

pub mod admission;
pub mod dispatch;
pub mod workload;
