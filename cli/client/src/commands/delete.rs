//! `fluvial delete`: removes an object, and optionally waits until it is gone.

pub(crate) mod copies;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, bail};
use clap::Args;
use http::Method;
use kube::Client;
use serde_json::Value;
use tokio::time::Instant;

use self::copies::{CopyOptions, Target};
use crate::args::{Namespace, duration};
use crate::client::{self, JSON};
use crate::kinds::Kinds;
use crate::output;

/// The poll interval while waiting for a deletion.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug, Args)]
pub struct Arguments {
    /// A kind: plural, singular or short name.
    kind: String,
    name: String,
    #[command(flatten)]
    namespace: Namespace,
    /// Wait until it is gone.
    #[arg(long)]
    wait: bool,
    /// How long to wait.
    #[arg(long, default_value = "60s", value_parser = duration)]
    timeout: Duration,
    #[command(flatten)]
    copies: CopyOptions,
}

pub(crate) async fn run(kubeconfig: Option<PathBuf>, arguments: Arguments) -> Result<()> {
    let client = client::connect(kubeconfig).await?;
    let kinds = Kinds::discover(&client).await?;
    let kind = kinds.named(&arguments.kind)?;
    let shown = kind.object(&arguments.name);
    let (namespace, name) = (arguments.namespace.of(&client), &arguments.name);
    let path = kind.one(namespace, name)?;
    let target = Target { kind: &kind.singular, namespace, name, path: &path };
    arguments.copies.apply(&client, target, arguments.timeout).await?;
    match remove(&client, &path).await? {
        None => output::print(&format!("{shown} deleted")),
        Some(left) if arguments.wait => {
            gone(&client, &path, &left, arguments.timeout).await?;
            output::print(&format!("{shown} deleted"))
        }
        Some(left) => output::print(&format!("{shown} is being deleted: waiting for {}", finalizers(&left))),
    }
}

/// Deletes the object at a path and prints the hub's warnings. Returns the object if finalizers delay its deletion.
///
/// # Errors
/// With the hub's error message.
pub(crate) async fn remove(client: &Client, path: &str) -> Result<Option<Value>> {
    let answer = client::write(client, Method::DELETE, path, None).await?;
    let done = answer.get("kind").and_then(Value::as_str) == Some("Status");
    Ok((!done).then_some(answer))
}

fn finalizers(object: &Value) -> String {
    let list = object.pointer("/metadata/finalizers").and_then(Value::as_array).into_iter().flatten();
    list.filter_map(Value::as_str).collect::<Vec<_>>().join(", ")
}

fn uid(object: &Value) -> Option<&str> {
    object.pointer("/metadata/uid").and_then(Value::as_str)
}

/// Waits until an object is deleted or replaced by one of the same name. Tolerates brief hub outages.
///
/// # Errors
/// On timeout; the deletion continues.
pub(crate) async fn gone(client: &Client, path: &str, object: &Value, within: Duration) -> Result<()> {
    let deadline = Instant::now() + within;
    let mut last = object.clone();
    loop {
        match client::get(client, path, JSON).await {
            Ok(now) if uid(&now) != uid(object) => return Ok(()),
            Ok(now) => last = now,
            Err(failure) if failure.is_not_found() => return Ok(()),
            Err(failure) if failure.is_transient() && Instant::now() < deadline => {}
            Err(failure) => return Err(failure.into()),
        }
        if Instant::now() >= deadline {
            bail!("the object is still there after {within:?} and waits for {}; deletion continues", finalizers(&last));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
