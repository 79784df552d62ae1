//! One file for each family of commands.

pub(crate) mod apply;
pub(crate) mod audit;
pub(crate) mod backup;
pub(crate) mod cluster;
pub(crate) mod completion;
pub(crate) mod dataset;
pub(crate) mod delete;
pub(crate) mod demo;
pub(crate) mod describe;
pub(crate) mod edit;
pub(crate) mod flow;
pub(crate) mod get;
pub(crate) mod hook;
pub(crate) mod hub;
mod hub_store;
pub(crate) mod kubeconfig;
mod kubernetes;
pub(crate) mod load;
mod logs;
pub(crate) mod member;
pub(crate) mod migrate;
pub(crate) mod mount;
pub(crate) mod namespace;
pub(crate) mod node;
pub(crate) mod op;
pub(crate) mod operation;
pub(crate) mod options;
pub(crate) mod placement;
pub(crate) mod process;
pub(crate) mod progress;
pub(crate) mod query;
pub(crate) mod repository;
pub(crate) mod schedule;
pub(crate) mod status;
pub(crate) mod storage;
pub(crate) mod token;
pub(crate) mod up;
pub(crate) mod user;
pub(crate) mod watch;

use anyhow::{Context as _, Result};
use tokio::signal::unix::{SignalKind, signal};

/// Resolves on the first SIGINT or SIGTERM after this call.
///
/// # Errors
/// If the signal handlers cannot be installed.
pub(crate) fn shutdown_signal() -> Result<impl Future<Output = ()>> {
    let mut terminate = signal(SignalKind::terminate()).context("listening for SIGTERM")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("listening for SIGINT")?;
    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    })
}

/// Makes SIGHUP harmless for the rest of the process. restic sends it to the holder of a repository lock to see whether
/// that process is alive. Unlike `SIG_IGN`, a handler is not inherited by the programs that an agent starts.
///
/// # Errors
/// If the handler cannot be installed.
pub(crate) fn survive_hangup() -> Result<()> {
    // Tokio keeps its handler after the stream is dropped.
    signal(SignalKind::hangup()).map(drop).context("listening for SIGHUP")
}
