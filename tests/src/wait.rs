//! Waiting for a condition, with a deadline and a report of what was last seen.
//!
//! Every wait of a system test goes through here. A probe returns `Ok` with the awaited value, or `Err` with the
//! state it found instead; when time runs out, that last state is in the panic, so that a failure in CI can be read
//! without running it again. Deliberately absent: fixed sleeps.

use std::fmt::Debug;
use std::time::{Duration, Instant};

/// Minimum poll interval: short relative to any wait, but long enough to spare the CPU.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The pause between polls is up to this multiple of the last poll's duration, because polls that start a program are
/// expensive.
const PROBE_BACKOFF_FACTOR: u32 = 4;
/// A long wait polls less often: it also sleeps for at least this fraction of the time that it has waited.
const ELAPSED_DIVISOR: u32 = 8;
/// Maximum poll interval.
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Polls `probe` until it returns `Ok`, and returns that value.
///
/// # Panics
/// When `deadline` has passed, naming `what` and the last `Err`. The probe runs at least once. It must itself be
/// bounded: a probe that blocks for ever is not interrupted (use [`wait_for_async`] for one that may).
#[track_caller]
pub fn wait_for<T, S: Debug>(deadline: Duration, what: &str, probe: impl FnMut() -> Result<T, S>) -> T {
    poll(deadline, MAX_POLL_INTERVAL, what, probe)
}

/// As [`wait_for`], without backing off: for a state that may pass between two slow polls.
#[track_caller]
pub fn wait_for_transient<T, S: Debug>(deadline: Duration, what: &str, probe: impl FnMut() -> Result<T, S>) -> T {
    poll(deadline, POLL_INTERVAL, what, probe)
}

#[track_caller]
fn poll<T, S: Debug>(
    deadline: Duration,
    max_pause: Duration,
    what: &str,
    mut probe: impl FnMut() -> Result<T, S>,
) -> T {
    let started = Instant::now();
    let mut polls = 0;
    loop {
        polls += 1;
        let polled = Instant::now();
        let state = match probe() {
            Ok(reached) => return reached,
            Err(state) => state,
        };
        assert!(started.elapsed() < deadline, "waited {deadline:?} for {what}; last state: {state:?}");
        let pause = (polled.elapsed() * PROBE_BACKOFF_FACTOR.min(polls)).max(started.elapsed() / ELAPSED_DIVISOR);
        std::thread::sleep(pause.clamp(POLL_INTERVAL, max_pause));
    }
}

/// As [`wait_for`], for an asynchronous probe, which is also cut off at the deadline.
///
/// # Panics
/// When `deadline` has passed, naming `what` and the last `Err`, or `None` if the probe never answered.
pub async fn wait_for_async<T, S: Debug>(
    deadline: Duration,
    what: &str,
    mut probe: impl AsyncFnMut() -> Result<T, S>,
) -> T {
    let mut last: Option<S> = None;
    let reached = tokio::time::timeout(deadline, async {
        loop {
            match probe().await {
                Ok(reached) => return reached,
                Err(state) => last = Some(state),
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    })
    .await;
    match reached {
        Ok(reached) => reached,
        Err(_) => panic!("waited {deadline:?} for {what}; last state: {last:?}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::panic::{AssertUnwindSafe, catch_unwind};

    fn panic_message(run: impl FnOnce()) -> String {
        let payload = catch_unwind(AssertUnwindSafe(run)).unwrap_err();
        *payload.downcast::<String>().unwrap()
    }

    #[test]
    fn wait_returns_the_value_once_the_condition_holds() {
        let mut polls = 0;
        let value = wait_for(Duration::from_secs(10), "the third poll", || {
            polls += 1;
            if polls == 3 { Ok("reached") } else { Err(polls) }
        });
        assert_eq!((value, polls), ("reached", 3));
    }

    #[test]
    fn timeout_reports_the_condition_and_last_state() {
        let message = panic_message(|| wait_for(Duration::ZERO, "three voters", || Err::<(), _>("two voters")));
        assert_eq!(message, r#"waited 0ns for three voters; last state: "two voters""#);
    }

    #[test]
    fn hanging_async_probe_times_out_with_last_state() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        let message = panic_message(|| {
            runtime.block_on(async {
                let mut first = true;
                wait_for_async(Duration::from_millis(100), "an answer", async || {
                    if std::mem::take(&mut first) {
                        return Err::<(), _>(503);
                    }
                    std::future::pending().await
                })
                .await;
            });
        });
        assert_eq!(message, "waited 100ms for an answer; last state: Some(503)");
    }
}
