//! Fetches files ahead of their readers: for a placed dataset, for a load, or as the policy asks.

pub(super) mod ahead;
pub(super) mod fill;
pub(super) mod pagecache;
pub(super) mod prefetch;
