//! ③⑧ Decides what each cluster caches and mounts.

pub(crate) mod caches;
pub(crate) mod complete_caches;
pub(crate) mod desired_caches;
pub(crate) mod early_mounts;
pub(crate) mod followed;
pub(crate) mod mountable;
pub(crate) mod mounts;
pub(crate) mod notices;
pub(crate) mod pins;
pub(crate) mod placed_claims;
mod priced;
pub(crate) mod routes;
pub(crate) mod runtimes;
pub(crate) mod write_reach;
pub mod writes;
