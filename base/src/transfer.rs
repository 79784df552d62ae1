//! Defaults that the planner and the transfer layer share.

/// The default number of parallel streams for migrations and restores.
pub const DEFAULT_STREAMS: u32 = 16;
