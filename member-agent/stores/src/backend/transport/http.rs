//! Shared code for HTTP backends: the client, timeouts and retries.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fluvial_base::helpers::backoff::Backoff;
use reqwest::Method;
use reqwest::redirect::Policy;
use tokio::sync::Notify;

use crate::access::connect::Trust;
pub(crate) use crate::access::connect::innermost;
use crate::access::location::Location;
use crate::backend::transport::signals::{self, Signal};
use crate::error::TransferError;

/// Attempts per request. With the backoff below, a copy survives an outage of about 6 s.
pub(crate) const TRIES: u32 = 6;
/// Attempts while the store throttles: about a minute, in which it can scale up.
const THROTTLED_TRIES: u32 = 12;
/// Initial backoff. Doubles up to [`MAX_PAUSE`], with ±50% jitter.
pub(crate) const FIRST_PAUSE: Duration = Duration::from_millis(200);
/// Maximum backoff.
pub(crate) const MAX_PAUSE: Duration = Duration::from_secs(10);

/// How long a request may go without progress.
pub(crate) const REQUEST_LIMIT: Duration = Duration::from_secs(30);

/// How long completing an object may take: servers join parts for minutes.
pub(crate) const COMPLETE_LIMIT: Duration = Duration::from_secs(300);

/// Why a key with [`has_dot_segment`] is refused.
pub(crate) const DOT_SEGMENT: &str = "its key has `.` or `..` as a component, which no request to this store can name";

/// Whether a key has `.` or `..` as a component. Such a key must not go into a URL as it is, because URLs are
/// normalized before they are sent, and would then name another object.
pub(crate) fn has_dot_segment(key: &str) -> bool {
    key.split('/').any(|segment| matches!(segment, "." | ".."))
}

/// A client with connections of its own, which also trusts the location's `ca_file` and `ca_cert`.
pub(crate) fn client_of(location: &Location, redirect: Policy) -> Result<reqwest::Client, TransferError> {
    Trust::of(location)?.client(|builder| builder.redirect(redirect)).map_err(|why| location.bad(why))
}

/// Returns the timeout for sending `bytes` whose progress cannot be observed. It assumes 16 KiB/s, the share of one of
/// 16 streams on a link of 2 Mbit/s.
pub(crate) fn body_limit(bytes: u64) -> Duration {
    REQUEST_LIMIT + Duration::from_secs(bytes / (16 * 1024))
}

/// A deadline on progress: a request may take any time as long as its bytes move.
#[derive(Clone, Default)]
pub(crate) struct Watchdog(Arc<Notify>);

impl Watchdog {
    /// Bytes of a request body that are handed to the connection at a time.
    const CHUNK: usize = 256 << 10;

    /// Restarts the deadline.
    pub(crate) fn progress(&self) {
        self.0.notify_one();
    }

    /// A request body that reports progress as the connection takes it.
    pub(crate) fn body(&self, data: Bytes) -> reqwest::Body {
        if data.len() <= Self::CHUNK {
            return data.into();
        }
        let watchdog = self.clone();
        let chunks = (0..data.len()).step_by(Self::CHUNK).map(move |at| {
            watchdog.progress();
            Ok::<_, Infallible>(data.slice(at..data.len().min(at + Self::CHUNK)))
        });
        reqwest::Body::wrap_stream(futures::stream::iter(chunks))
    }

    /// Returns once there has been no progress for `limit`.
    pub(crate) async fn stalled(&self, limit: Duration) {
        while tokio::time::timeout(limit, self.0.notified()).await.is_ok() {}
    }
}

/// The error of a request that made no progress for `limit`.
pub(crate) fn timed_out(op: &'static str, backend: &str, limit: Duration) -> TransferError {
    let why = format!("timed out after {} s without progress", limit.as_secs());
    TransferError::Unreachable { op, backend: backend.to_owned(), why }
}

/// Whether a request changes a store's visible state. Reads and part uploads do not.
pub(crate) fn changes(method: &Method, query: Option<&str>) -> bool {
    let part = query.is_some_and(|query| query.contains("partNumber=") || query.contains("blockid="));
    !part && *method != Method::GET && *method != Method::HEAD
}

/// Retries a request until it succeeds, fails permanently, or runs out of attempts.
///
/// # Errors
/// The last attempt's error.
pub(crate) async fn retried<T, F>(mut request: impl FnMut() -> F) -> Result<T, TransferError>
where
    F: Future<Output = Result<T, TransferError>>,
{
    let mut backoff = Backoff::new(FIRST_PAUSE, MAX_PAUSE);
    let mut tried = 1;
    loop {
        let began = tokio::time::Instant::now();
        let error = match request().await {
            Ok(answer) => {
                signals::send(Signal::Answered(began.elapsed()));
                return Ok(answer);
            }
            Err(error) => error,
        };
        let max_tries = if error.is_throttled() { THROTTLED_TRIES } else { TRIES };
        let is_retryable = error.is_transient() && !matches!(error, TransferError::Changed { .. });
        if !is_retryable || tried >= max_tries {
            // "Not found" is a normal answer, so its latency still counts for flow control.
            if matches!(error, TransferError::NotFound { .. }) {
                signals::send(Signal::Answered(began.elapsed()));
            }
            return Err(error);
        }
        signals::send(if error.is_throttled() { Signal::Throttled } else { Signal::Failed });
        tracing::debug!(error = &error as &dyn std::error::Error, tried, "request failed, trying again");
        tokio::time::sleep(backoff.next_delay().mul_f64(rand::random_range(0.5..1.5))).await;
        tried += 1;
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_slow_upload_times_out_only_after_it_stops_moving() {
        let watchdog = Watchdog::default();
        let start = Instant::now();
        let body = watchdog.body(vec![0; 32 * Watchdog::CHUNK].into());
        let mut connection = reqwest::Response::from(http::Response::new(body));
        let send = async {
            while connection.chunk().await.unwrap().is_some() {
                sleep(Duration::from_secs(20)).await;
            }
        };
        tokio::join!(send, watchdog.stalled(REQUEST_LIMIT));
        assert_eq!(start.elapsed().as_secs(), 31 * 20 + 30);
    }

    #[tokio::test(start_paused = true)]
    async fn throttling_is_retried_for_longer_than_other_failures() {
        for (code, seconds) in [("SlowDown", 30..100), ("InternalError", 3..10)] {
            let start = Instant::now();
            let none = String::new;
            let busy =
                || TransferError::Server { op: "", backend: none(), path: none(), status: 503, code: code.into() };
            retried(|| async { Err::<(), _>(busy()) }).await.unwrap_err();
            assert!(seconds.contains(&start.elapsed().as_secs()), "{code}: {:?}", start.elapsed());
        }
    }
}
