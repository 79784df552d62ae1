//! The version of the snapshot format.

/// The newest format that this version reads, and the one that it writes.
pub const FORMAT: u16 = 1;
