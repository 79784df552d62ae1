//! ③⑤ Which clusters cache a dataset and for how long, and how the nodes of a cluster share their caches.

pub mod expiry;
pub mod peer_cache;
pub mod placement;
