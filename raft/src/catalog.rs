//! ② The state machine: the objects in SQLite, and how they are read, watched and kept small.

pub(crate) mod audit_log;
pub(crate) mod checkpoints;
pub(crate) mod machine;
pub(crate) mod position;
pub(crate) mod query;
pub(crate) mod reader;
pub(crate) mod retention;
pub(crate) mod schema;
pub mod shutdown_checksum;
pub(crate) mod snapshot;
pub(crate) mod wake;
pub(crate) mod watch;
