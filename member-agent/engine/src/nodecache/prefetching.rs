//! Fetches files ahead of their readers: for a placed dataset, for a load, or as the policy asks.

pub(super) mod background;
pub(super) mod fill;
pub(super) mod named;
pub(super) mod pagecache;
pub(super) mod prefetch;
pub(super) mod ranges;
pub(super) mod trees;
mod whole_file;
