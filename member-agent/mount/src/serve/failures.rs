//! Retries the requests of a mount, and turns their errors into errno values.

use std::io;
use std::time::Duration;

use fluvial_base::backoff::Backoff;
use fluvial_engine::EngineError;
use tokio::time::Instant;

use crate::files::SOURCE_TIMEOUT;

/// Initial retry backoff.
pub(super) const INITIAL_RETRY_DELAY: Duration = Duration::from_millis(200);
/// Maximum retry backoff.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(5);

pub(super) fn local(op: &'static str, errno: i32) -> EngineError {
    EngineError::Io { op, file: "of a mount".to_owned(), source: io::Error::from_raw_os_error(errno) }
}

/// Retries transient errors with backoff, for up to `SOURCE_TIMEOUT`.
pub(super) async fn with_retries<T, F>(mut attempt: impl FnMut() -> F) -> Result<T, EngineError>
where
    F: Future<Output = Result<T, EngineError>>,
{
    let deadline = Instant::now() + SOURCE_TIMEOUT;
    let mut backoff = Backoff::new(INITIAL_RETRY_DELAY, MAX_RETRY_DELAY);
    loop {
        match attempt().await {
            // No retry: the reader falls back to another tier or an uncached read.
            Err(error @ EngineError::TierFailed { .. }) => return Err(error),
            Err(error) if error.is_transient() && Instant::now() < deadline => {
                tracing::debug!(error = &error as &dyn std::error::Error, "a reader is waiting for its source");
                tokio::time::sleep(backoff.next_delay()).await;
            }
            ended => return ended,
        }
    }
}

/// Maps an engine error to an errno.
pub(super) fn errno(error: &EngineError) -> i32 {
    match error {
        EngineError::NotFound { .. } => nix::libc::ENOENT,
        // `ESTALE` makes the kernel look the path up again, now in the current version.
        EngineError::Superseded { .. } => nix::libc::ESTALE,
        EngineError::Io { source, .. } => source.raw_os_error().unwrap_or(nix::libc::EIO),
        _ => nix::libc::EIO,
    }
}

#[cfg(test)]
mod tests {
    use fluvial_transfer::TransferError;

    use super::*;

    // Promise: mounts/source-outage
    #[tokio::test(start_paused = true)]
    async fn a_reader_waits_five_minutes_for_its_source_and_then_gets_eio() {
        let outage = || {
            let source = TransferError::Unreachable { op: "read", backend: "a store".to_owned(), why: String::new() };
            let error = EngineError::Source { dataset: "set".to_owned(), source: Box::new(source) };
            std::future::ready(Err::<(), _>(error))
        };
        let started = Instant::now();
        let ended = tokio::time::timeout(Duration::from_secs(330), with_retries(outage)).await;
        assert_eq!(errno(&ended.expect("the wait should end").unwrap_err()), nix::libc::EIO);
        assert!(started.elapsed() >= Duration::from_secs(300), "{:?}", started.elapsed());
    }
}
