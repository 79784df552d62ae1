//! The signals that commands handle.

use anyhow::{Context as _, Result};
use tokio::signal::unix::{SignalKind, signal};

/// Resolves on the first SIGINT or SIGTERM after this call.
pub fn shutdown_signal() -> Result<impl Future<Output = ()>> {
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
pub fn survive_hangup() -> Result<()> {
    // Tokio keeps its handler after the stream is dropped.
    signal(SignalKind::hangup()).map(drop).context("listening for SIGHUP")
}
