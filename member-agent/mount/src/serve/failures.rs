//! Retries the requests of a mount, and turns their errors into errno values and problems.

use std::io;
use std::pin::pin;
use std::time::Duration;

use fluvial_base::helpers::backoff::Backoff;
use fluvial_base::reporting::causes::chain;
use fluvial_base::reporting::problem::Problem;
use fluvial_base::reporting::reason::Reason;
use fluvial_engine::engine::EngineError;
use fluvial_stores::error::TransferError;
use tokio::time::Instant;

use crate::files::SOURCE_TIMEOUT;

/// Initial retry backoff.
pub(super) const INITIAL_RETRY_DELAY: Duration = Duration::from_millis(200);
/// Maximum retry backoff.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(5);

/// How long a source may keep returning errors before the reader's wait is reported in the mount's status.
const RETRY_PATIENCE: Duration = Duration::from_secs(5);
/// How long a source may stay silent before the reader's wait is reported in the mount's status.
const SILENCE_PATIENCE: Duration = Duration::from_secs(20);

/// The problem to report for a request that has failed. `None` for a missing file or a replaced version, which concern
/// only the reader.
pub(super) fn failure(error: &EngineError) -> Option<Problem> {
    let reason = match error {
        EngineError::NotFound { .. } | EngineError::Superseded { .. } => return None,
        EngineError::SourceDiffers { .. } | EngineError::DigestMismatch { .. } => Reason::SourceChanged,
        EngineError::Source { source, .. }
            if matches!(**source, TransferError::NotFound { .. } | TransferError::Changed { .. }) =>
        {
            Reason::SourceChanged
        }
        _ => Reason::ReadsFailing,
    };
    Some(Problem { reason, message: chain(error), retrying: false })
}

/// An error with this errno, for a request that the agent itself rejects.
pub(super) fn local(op: &'static str, errno: i32) -> EngineError {
    EngineError::Io { op, file: "of a mount".to_owned(), source: io::Error::from_raw_os_error(errno) }
}

/// Retries transient errors with backoff, for up to `SOURCE_TIMEOUT`. Once a wait has taken long, `on_wait` is called
/// with its cause, and then with `None` if the attempt finally succeeds.
pub(super) async fn with_retries<T, F>(
    mut attempt: impl FnMut() -> F,
    on_wait: impl Fn(Option<String>),
) -> Result<T, EngineError>
where
    F: Future<Output = Result<T, EngineError>>,
{
    let started = Instant::now();
    let deadline = started + SOURCE_TIMEOUT;
    let mut is_reported = false;
    let mut backoff = Backoff::new(INITIAL_RETRY_DELAY, MAX_RETRY_DELAY);
    loop {
        let mut current_attempt = pin!(attempt());
        let outcome = loop {
            if let Ok(outcome) = tokio::time::timeout(SILENCE_PATIENCE, &mut current_attempt).await {
                break outcome;
            }
            // Report the silence only if nothing was reported yet: an earlier attempt's error is more informative.
            if !is_reported {
                is_reported = true;
                on_wait(Some(format!("the source has not answered for {} s", SILENCE_PATIENCE.as_secs())));
            }
        };
        match outcome {
            // No retry: the reader falls back to another tier or an uncached read.
            Err(error @ EngineError::TierFailed { .. }) => return Err(error),
            Err(error) if error.is_transient() && Instant::now() < deadline => {
                tracing::debug!(error = &error as &dyn std::error::Error, "a reader is waiting for its source");
                if started.elapsed() >= RETRY_PATIENCE {
                    is_reported = true;
                    on_wait(Some(chain(&error)));
                }
                tokio::time::sleep(backoff.next_delay()).await;
            }
            Ok(value) if is_reported => {
                on_wait(None);
                return Ok(value);
            }
            final_outcome => return final_outcome,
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
    use std::cell::RefCell;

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
        let reported = RefCell::new(Vec::new());
        let on_wait = |why| reported.borrow_mut().push((started.elapsed().as_secs(), why));
        let ended = tokio::time::timeout(Duration::from_secs(330), with_retries(outage, on_wait)).await;
        let (after, why) = reported.take().remove(0);
        assert!((5..=10).contains(&after) && why.is_some_and(|why| why.contains("a store")), "{after}");
        assert_eq!(errno(&ended.expect("the wait should end").unwrap_err()), nix::libc::EIO);
        assert!(started.elapsed() >= Duration::from_secs(300), "{:?}", started.elapsed());
    }
}
