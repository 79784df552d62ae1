//! Downloads of single files, part by part, from their sources or from peers.

pub(super) mod background;
pub(super) mod cluster;
pub(super) mod context;
pub(super) mod origin;
pub(super) mod partial;
pub(crate) mod peer_cache;
pub(super) mod permits;
