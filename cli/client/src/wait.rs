//! How commands wait. Each wait is a small check that [`until`] repeats, so all of them have a deadline, survive an
//! outage of the hub, and print why they wait.

use std::fmt;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use fluvial_base::helpers::text;
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use http_body_util::BodyExt as _;
use kube::Client;
use serde_json::Value;
use tokio::time::Instant;

use crate::client::{self, Call, Failure, JSON};

/// The time before a wait prints its first reason, and the least time between two such lines.
const LINE_INTERVAL: Duration = Duration::from_secs(1);
/// The pause between two checks starts at this value, so that short waits end quickly, and doubles up to
/// `LONGEST_PAUSE`.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_millis(400);
/// How long a request that is under way may go on after a deadline.
pub(crate) const GRACE: Duration = Duration::from_secs(10);

/// An error that means that an object's settings are probably wrong, so that waiting longer will not help.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Unusable(pub String);

/// What one check of a wait has found.
pub enum Check<T> {
    Done(T),
    /// Not yet, for this reason. An empty reason is not printed.
    Waiting(String),
}

impl<T> Check<T> {
    /// Not yet, for no reason that is worth printing.
    pub const QUIET: Self = Self::Waiting(String::new());
}

/// The deadline of a wait has passed. It displays as `: REASON`, or as nothing if the last check gave no reason.
#[derive(Debug, PartialEq, Eq)]
pub struct TimedOut(String);

impl fmt::Display for TimedOut {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() { Ok(()) } else { write!(f, ": {}", text::plain(&self.0)) }
    }
}

/// Repeats `check` until it is done, or returns `Ok(Err(TimedOut))` once `limit` has passed. It checks at least once,
/// and a transient failure of the hub counts as one more reason to wait.
///
/// # Errors
/// Any other error of `check`.
pub async fn until<T>(
    limit: Duration,
    mut check: impl AsyncFnMut(&mut Wait) -> Result<Check<T>>,
) -> Result<Result<T, TimedOut>> {
    let deadline = Instant::now() + limit;
    let mut wait = Wait { reason: WaitReason::new(), changes: None };
    let mut pause = FIRST_PAUSE;
    loop {
        let Ok(checked) = tokio::time::timeout_at(deadline + GRACE, check(&mut wait)).await else {
            return Ok(Err(TimedOut("the hub does not answer".to_owned())));
        };
        let reason = match checked {
            Ok(Check::Done(value)) => return Ok(Ok(value)),
            Ok(Check::Waiting(reason)) => reason,
            Err(error) => match error.downcast_ref::<Failure>() {
                Some(failure) if failure.is_transient() => failure.to_string(),
                _ => return Err(error),
            },
        };
        if Instant::now() >= deadline {
            return Ok(Err(TimedOut(reason)));
        }
        wait.reason.update(&reason);
        wait.pause(pause).await;
        pause = LONGEST_PAUSE.min(pause * 2);
    }
}

/// The current reason for a wait. Changes are printed to stderr.
pub(crate) struct WaitReason {
    current: String,
    changed_at: Instant,
    printed: String,
    printed_at: Instant,
    /// The least time before the next line is printed.
    silence: Duration,
    /// The least time between later lines.
    interval: Duration,
}

impl WaitReason {
    pub(crate) fn new() -> Self {
        let now = Instant::now();
        let current = String::new();
        let printed = String::new();
        Self { current, changed_at: now, printed, printed_at: now, silence: LINE_INTERVAL, interval: LINE_INTERVAL }
    }

    /// Creates a `WaitReason` for work that shows its own progress. It prints the first reason only after 10 seconds,
    /// and later ones at most every 30 seconds.
    pub(crate) fn patient() -> Self {
        Self { silence: Duration::from_secs(10), interval: Duration::from_secs(30), ..Self::new() }
    }

    /// Records the current reason. Prints it if it differs from the last printed one and enough time has passed since
    /// that line.
    pub(crate) fn update(&mut self, reason: &str) {
        if self.current != reason {
            reason.clone_into(&mut self.current);
            self.changed_at = Instant::now();
        }
        if !reason.is_empty() && self.printed != reason && self.printed_at.elapsed() >= self.silence {
            eprintln!("{}", waiting_line(reason));
            reason.clone_into(&mut self.printed);
            self.printed_at = Instant::now();
            self.silence = self.interval;
        }
    }
}

/// Formats a reason as a line that begins with "waiting". If the reason begins with "waits" or "waiting", that word is
/// not repeated.
fn waiting_line(reason: &str) -> String {
    let reason = text::plain(reason);
    match reason.split_once(' ') {
        Some(("waits" | "waiting", rest)) => format!("waiting {rest}"),
        _ => format!("waiting: {reason}"),
    }
}

/// A running wait, as its checks see it.
pub struct Wait {
    reason: WaitReason,
    /// Yields when the watched object changes, which ends a pause early. This is only an optimization: if the user may
    /// not watch, or the watch breaks, every pause has its full length.
    changes: Option<BoxStream<'static, ()>>,
}

impl Wait {
    /// For how long the checks have given this reason without interruption.
    pub(crate) fn lasted(&self, reason: &str) -> Duration {
        if self.reason.current == reason { self.reason.changed_at.elapsed() } else { Duration::ZERO }
    }

    /// Starts to watch for changes to `object`, which was read from `path`. Later calls do nothing.
    pub(crate) fn watch(&mut self, client: &Client, path: &str, object: &Value) {
        let version = object["metadata"]["resourceVersion"].as_str();
        let (None, Some((collection, name)), Some(version)) = (&self.changes, path.rsplit_once('/'), version) else {
            return;
        };
        let selector = format!("metadata.name={name}");
        let query = [("watch", "true"), ("resourceVersion", version), ("fieldSelector", selector.as_str())];
        let client = client.clone();
        let path = client::with_query(collection, query);
        // Any data from the watch counts as a change. The stream ends if the request fails or breaks off.
        let events = async move {
            let answer = client::open(&client, Call::get(&path, JSON));
            stream::unfold(answer.await.ok(), |answer| async move {
                let mut answer = answer?;
                answer.body_mut().frame().await?.ok()?;
                Some(((), Some(answer)))
            })
        };
        // After the watch has ended, stay pending, so that later pauses have their full length.
        self.changes = Some(stream::once(events).flatten().chain(stream::pending()).boxed());
    }

    /// Sleeps for `limit`, or until the watched object changes.
    async fn pause(&mut self, limit: Duration) {
        match &mut self.changes {
            Some(changes) => _ = tokio::time::timeout(limit, changes.next()).await,
            None => tokio::time::sleep(limit).await,
        }
    }
}

/// Awaits `work`. Ctrl-C ends only the wait, with an error that tells the user to describe `object`, which is
/// `KIND NAME`.
pub(crate) async fn interruptible<T>(object: &str, work: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::select! {
        done = work => done,
        interrupted = tokio::signal::ctrl_c() => {
            interrupted.context("listening for Ctrl-C")?;
            bail!("stopped waiting; the work continues: see `fluvial describe {object}`")
        }
    }
}

#[cfg(test)]
mod tests {
    use anyhow::anyhow;

    use super::*;

    const LIMIT: Duration = Duration::from_secs(60);

    #[test]
    fn a_line_says_waiting_once() {
        for (reason, line) in [
            ("waits for gpus", "waiting for gpus"),
            ("waiting for a scan", "waiting for a scan"),
            ("1 of 3 hubs are ready", "waiting: 1 of 3 hubs are ready"),
        ] {
            assert_eq!(waiting_line(reason), line);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_outage_of_the_hub_does_not_end_a_wait() {
        let mut checks = vec![Ok(Check::Done(7)), Ok(Check::QUIET), Err(anyhow!(Failure::Silent).context("reading"))];
        assert_eq!(until(LIMIT, async |_| checks.pop().unwrap()).await.unwrap(), Ok(7));
    }

    #[tokio::test(start_paused = true)]
    async fn the_reason_during_an_outage_is_the_outage() {
        let ended = until::<()>(LIMIT, async |_| Err(anyhow!(Failure::Silent).context("reading"))).await.unwrap();
        assert_eq!(ended, Err(TimedOut(Failure::Silent.to_string())));
    }

    #[tokio::test(start_paused = true)]
    async fn another_error_ends_a_wait_at_once() {
        let started = Instant::now();
        let error = until::<()>(LIMIT, async |_| bail!("refused")).await.unwrap_err();
        assert_eq!((error.to_string().as_str(), started.elapsed()), ("refused", Duration::ZERO));
    }

    #[tokio::test(start_paused = true)]
    async fn a_wait_times_out_with_its_last_reason() {
        let started = Instant::now();
        let check = async |wait: &mut Wait| {
            let is_first = started.elapsed() < LIMIT / 2;
            assert_eq!(wait.lasted("another"), Duration::ZERO);
            Ok(Check::<()>::Waiting(if is_first { "first" } else { "last" }.to_owned()))
        };
        assert_eq!(until(LIMIT, check).await.unwrap().unwrap_err().to_string(), ": last");
        assert!((LIMIT..=LIMIT + LONGEST_PAUSE).contains(&started.elapsed()));
    }
}
