//! ③④ What a namespace may use: clusters and Storages ([`residency`]), cloud identities ([`lending`]), folders and
//! money.

pub mod budget;
pub mod detached;
pub mod folders;
pub mod grant_impact;
pub mod lending;
pub mod residency;
