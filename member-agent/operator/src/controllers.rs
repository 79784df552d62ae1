//! ⑤ The controllers of Datasets in a cluster, and of their volumes and claims.

pub(crate) mod binding;
pub(crate) mod controller;
pub mod fluid;
pub(crate) mod inventory;
pub(crate) mod leave;
pub(crate) mod owners;
pub(crate) mod placed_claims;
pub(crate) mod released;
pub mod shared;
pub(crate) mod sub_paths;
pub(crate) mod version_claims;
