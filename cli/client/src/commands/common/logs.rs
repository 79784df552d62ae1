//! The output of a DataProcess, copied from the hub to stdout.

use std::io::{IsTerminal as _, stdout};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use fluvial_base::helpers::text;
use http_body_util::BodyExt as _;
use kube::Client;
use serde_json::Value;

use crate::client::{self, Call, Failure, JSON, RESPONSE_TIMEOUT};
use crate::output;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const INTERRUPTED: &str = "the log was interrupted";

/// Converts the next chunk of a log to text that is safe for a terminal. Control characters are escaped, except line
/// ends and the carriage returns that progress bars need.
///
/// A UTF-8 character that is cut off at the end of `data` stays in `unprinted` for the next call.
fn for_terminal(unprinted: &mut Vec<u8>, data: &[u8]) -> String {
    unprinted.extend_from_slice(data);
    let end = unprinted.len() - unprinted.utf8_chunks().last().map_or(0, |chunk| chunk.invalid().len());
    let parts: Vec<_> = String::from_utf8_lossy(&unprinted[..end]).split('\r').map(text::plain_lines).collect();
    unprinted.drain(..end);
    parts.join("\r")
}

/// Prints the log of the DataProcess at the API path `process_path`. With `follow`, keeps printing until the process
/// ends.
pub(crate) async fn print(client: &Client, process_path: &str, follow: bool) -> Result<()> {
    let path = client::with_query(&format!("{process_path}/log"), follow.then_some(("follow", "true")));
    let call = Call::get(&path, "*/*");
    let mut body = loop {
        match client::open(client, call.clone()).await {
            // The hub responds only once there is output, which may take hours, so ask again after a timeout.
            Err(Failure::Silent) if follow => {}
            answer => break answer?.into_body(),
        }
    };
    // A quiet process looks like a dead connection. So after each silence, ask the hub whether the process still runs.
    let mut is_running = follow;
    // Only output to a terminal is escaped and needs this buffer. Other output is written unchanged.
    let mut terminal_buffer = stdout().is_terminal().then(Vec::new);
    loop {
        match tokio::time::timeout(RESPONSE_TIMEOUT, body.frame()).await {
            Ok(None) => return Ok(()),
            Ok(Some(frame)) => {
                if let Ok(data) = frame.context(INTERRUPTED)?.into_data() {
                    match &mut terminal_buffer {
                        Some(terminal_buffer) => output::write(for_terminal(terminal_buffer, &data).as_bytes())?,
                        None => output::write(&data)?,
                    }
                }
            }
            Err(_) if is_running => match client::get(client, process_path, JSON).await {
                Ok(object) => is_running = !object["status"]["finishedTime"].is_string(),
                // The hub answered, but is busy or has no leader. Keep waiting for output.
                Err(failure) if failure.code().is_some() && failure.is_transient() => {}
                // Return a plain message and not the `Failure`: the caller would retry a transient one, and print the
                // log twice.
                Err(failure) => bail!("{INTERRUPTED}: {failure}"),
            },
            Err(_) => bail!("{INTERRUPTED}: the hub sent nothing for {RESPONSE_TIMEOUT:?}"),
        }
    }
}

/// Waits until a cluster runs the process, and then prints its log until it ends. The caller enforces the timeout.
pub(crate) async fn follow_from_start(client: &Client, process: &str) -> Result<()> {
    loop {
        let status = match client::get(client, process, JSON).await {
            Err(failure) if failure.is_transient() => Value::Null,
            object => object?["status"].take(),
        };
        let has_ended = status["finishedTime"].is_string();
        // The process has a log only once a cluster has been chosen to run it. Transient errors are retried while it
        // has not ended.
        if status["executor"].is_string() {
            match print(client, process, true).await {
                Err(error) if !has_ended && error.downcast_ref().is_some_and(Failure::is_transient) => {}
                printed => return printed,
            }
        } else if has_ended {
            return Ok(());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use futures::{StreamExt as _, stream};
    use http::{Request, Response};
    use http_body_util::{Full, StreamBody};
    use serde_json::json;
    use tokio::time::Instant;

    use super::*;

    // Promise: security/terminals
    #[test]
    fn a_log_is_escaped_wherever_it_is_cut() {
        let log = "ü\u{1b}[2J\r\u{202e}\n".as_bytes();
        for size in 1..=log.len() {
            let mut unprinted = Vec::new();
            let shown: String = log.chunks(size).map(|data| for_terminal(&mut unprinted, data)).collect();
            assert_eq!(shown, "ü\\u001b[2J\r\\u202e\n");
        }
    }

    /// A hub whose log never sends a byte, for a process that ends after `runs`.
    fn silent_hub(runs: Duration) -> Client {
        let ends = Instant::now() + runs;
        let answer = tower::service_fn(move |request: Request<_>| async move {
            let status =
                if Instant::now() < ends { json!({}) } else { json!({ "finishedTime": "2026-01-01T00:00:00Z" }) };
            let mut object = Full::new(json!({ "status": status }).to_string().into());
            let frames = if request.uri().path().ends_with("/log") {
                stream::pending().boxed()
            } else {
                stream::iter(object.frame().await).boxed()
            };
            Ok::<_, Infallible>(Response::new(StreamBody::new(frames)))
        });
        Client::new(answer, "default")
    }

    #[tokio::test(start_paused = true)]
    async fn silent_log_is_followed_only_while_the_process_runs() {
        let hour = Duration::from_secs(3600);
        for (follow, expected) in [(false, Duration::ZERO..hour), (true, hour..hour + 3 * RESPONSE_TIMEOUT)] {
            let hub = silent_hub(hour);
            let started = Instant::now();
            let printed = tokio::time::timeout(2 * hour, print(&hub, "/process", follow)).await;
            let error = printed.expect("it waits for ever").unwrap_err();
            assert_eq!(error.to_string(), "the log was interrupted: the hub sent nothing for 60s");
            assert!(expected.contains(&started.elapsed()), "follow {follow}: {:?}", started.elapsed());
        }
    }
}
