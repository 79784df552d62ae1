//! The output of a DataProcess, copied from the hub to stdout.

use std::time::Duration;

use anyhow::{Context as _, Result};
use http::Method;
use http_body_util::BodyExt as _;
use kube::Client;
use serde_json::Value;

use crate::client::{self, Call, Failure, JSON};
use crate::output;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Prints what the process at this API path has written; with `follow`, until it ends.
pub(super) async fn print(client: &Client, process: &str, follow: bool) -> Result<()> {
    let path = client::with_query(&format!("{process}/log"), follow.then_some(("follow", "true")));
    let call = Call { method: Method::GET, path: &path, content: None, accept: "*/*" };
    let mut body = loop {
        match client::open(client, call.clone()).await {
            // The hub responds only once there is output, which may take hours.
            Err(Failure::Silent) if follow => {}
            answer => break answer?.into_body(),
        }
    };
    while let Some(frame) = body.frame().await {
        if let Ok(data) = frame.context("the log was interrupted")?.into_data() {
            output::write(&data)?;
        }
    }
    Ok(())
}

/// Follows the output from the moment a cluster runs the process. The caller sets the deadline.
pub(super) async fn follow_from_start(client: &Client, process: &str) -> Result<()> {
    loop {
        let status = match client::get(client, process, JSON).await {
            Err(failure) if failure.is_transient() => Value::Null,
            object => object?["status"].take(),
        };
        let ended = status["finishedTime"].is_string();
        if status["executor"].is_string() {
            match print(client, process, true).await {
                Err(error) if !ended && error.downcast_ref().is_some_and(Failure::is_transient) => {}
                printed => return printed,
            }
        } else if ended {
            return Ok(());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
