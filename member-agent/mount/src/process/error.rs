//! The errors that end a mount process.

use std::io;

use crate::write::spec;

/// Why a mount process failed.
#[derive(Debug, thiserror::Error)]
pub enum ProcessError {
    /// Another process holds the mount's lock, or locking failed.
    #[error("claim mount {mount}")]
    MountLock {
        /// The mount's name.
        mount: String,
        /// The cause.
        source: io::Error,
    },
    /// The agent cannot be reached.
    #[error("connect to the agent at {socket}")]
    Agent {
        /// The path of the agent's socket.
        socket: String,
        /// The cause.
        source: io::Error,
    },
    /// The agent did not send the expected welcome.
    #[error("the agent did not specify what to mount")]
    NoWelcome,
    /// The agent has another protocol number.
    #[error("{0}")]
    Protocol(String),
    /// The manifest blocks cannot be read.
    #[error("open blocks")]
    Blocks(#[source] fluvial_stores::error::TransferError),
    /// A write target cannot be opened.
    #[error("open the sources for writing")]
    WriteTargets(#[source] spec::OpenError),
    /// The mount cannot be created.
    #[error("mount {directory}")]
    Mount {
        /// The mount point.
        directory: String,
        /// The cause.
        source: io::Error,
    },
}
