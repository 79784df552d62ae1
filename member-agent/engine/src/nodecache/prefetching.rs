//! Fetches files ahead of their readers: for a placed dataset, for a load, or as the policy asks.

pub(super) mod background;
pub(super) mod fill;
pub(super) mod named;
pub(super) mod pagecache;
mod prefetch;
pub(super) mod ranges;
mod share;
pub(super) mod spread;
pub(super) mod trees;
mod whole_file;
