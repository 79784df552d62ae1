//! Fetches files ahead of their readers: for a placed dataset, for a load, or in a recorded order.

pub(super) mod fill;
pub(super) mod pagecache;
pub(super) mod pattern_prefetch;
pub(super) mod prefetch;
