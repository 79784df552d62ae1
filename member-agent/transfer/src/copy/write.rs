//! The third stage of a pass: brings files to the target.

pub(crate) mod archived;
pub(crate) mod commits;
pub(crate) mod delta;
pub(crate) mod directories;
pub(crate) mod file;
pub(crate) mod leased;
pub(crate) mod obstacles;
pub(crate) mod parts;
pub(crate) mod recorder;
pub(crate) mod reuse;
pub(crate) mod server_side;
pub(crate) mod spool;
pub(crate) mod streamed;
