//! ③④ Keeps a namespace's data and credentials within the places (clusters, folders and Storages) that its AccessGrants
//! allow.
//!
//! A [`Scope`] guides each choice of a place. Afterwards the [`Boundary`] fills in the folders that the work may use,
//! and holds back any work that lacks a grant.
//!
//! Invariants: losing a grant removes no copy, and does not prevent removing one; an administrator's object may name
//! any place, but the hub never chooses a place for it outside the namespace's grants.

mod boundary;
mod scope;

pub use self::boundary::{Boundary, cancelled};
pub use self::scope::{Scope, maintenance_clusters, record_refusal};

#[cfg(test)]
pub(crate) mod tests;
