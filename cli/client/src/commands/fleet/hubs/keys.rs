//! `fluvial hub keys|rotate`: show the keys that all hubs share, and rotate them without downtime.

use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use fluvial_kinds::answers::keys::SharedKey;
use kube::Client;
use serde_json::{Value, json};

use super::api::HUBS;
use crate::args::duration;
use crate::client::{self, JSON};
use crate::output;
use crate::wait::{self, Check};

/// A clap parser for the name of a key that all hubs share. It also lists the possible names in `--help`.
fn shared_key_parser() -> impl TypedValueParser<Value = SharedKey> {
    let names = PossibleValuesParser::new(SharedKey::ALL.map(SharedKey::as_str));
    names.try_map(|name| SharedKey::named(&name).ok_or("no such key is shared between hubs"))
}

#[derive(Debug, Args)]
pub struct Rotate {
    /// The certificate authority, or the key that encrypts Secrets.
    #[arg(value_parser = shared_key_parser())]
    key: SharedKey,
    /// Retire the old authority once its machine certificates have expired. Users need new kubeconfigs first.
    #[arg(long, conflicts_with = "undo")]
    finish: bool,
    /// With --finish: retire it immediately. Agents that were offline since the rotation began must join again.
    #[arg(long, requires = "finish")]
    now: bool,
    /// Roll back to the old key.
    #[arg(long)]
    undo: bool,
    /// How long to wait until the new key is in use or, with --finish or for secrets, until the old one is retired.
    #[arg(long, default_value = "2m", value_parser = duration)]
    timeout: Duration,
}

/// The rotation stage to wait for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Until {
    /// The new key is in use, but the old one may still be trusted.
    Used,
    /// The rotation has ended, and the old key is retired.
    Over,
}

/// Fetches the rotation state of all shared keys.
async fn state(client: &Client) -> Result<Value> {
    Ok(client::get(client, &format!("{HUBS}/keys"), JSON).await?)
}

/// Prints the state of each shared key, and what its rotation is waiting for.
pub(super) async fn list(client: &Client, form: output::Form) -> Result<()> {
    let keys = state(client).await?;
    if form != output::Form::Table {
        return output::value(&keys, form);
    }
    let fields = ["phase", "inUse", "former", "next", "settlesAt"];
    let mut rows = Vec::new();
    let mut wait_reasons = Vec::new();
    for key in SharedKey::ALL {
        let state_field = |field: &str| keys.get(key.as_str()).and_then(|state| state.get(field));
        let cell = |field: &&str| state_field(field).map(|value| shorten_id(&output::cell(value))).unwrap_or_default();
        rows.push(std::iter::once(key.as_str().to_owned()).chain(fields.iter().map(cell)).collect());
        let reasons = state_field("waitingFor").and_then(Value::as_array).into_iter().flatten();
        wait_reasons.extend(reasons.map(|reason| format!("{}: {}", key.as_str(), output::cell(reason))));
    }
    let headings = ["key", "phase", "in use", "former", "next", "settles at"].map(str::to_uppercase);
    output::print(&output::table(&headings, rows, &[]))?;
    if wait_reasons.is_empty() { Ok(()) } else { output::print(&wait_reasons.join("\n")) }
}

/// Shortens a hexadecimal key id to enough digits to tell two keys apart. Other text is returned unchanged.
fn shorten_id(text: &str) -> String {
    const DIGITS: usize = 16;
    let is_id = text.len() > DIGITS && text.bytes().all(|b| b.is_ascii_hexdigit());
    if is_id { text.chars().take(DIGITS).collect() } else { text.to_owned() }
}

/// Starts, finishes or undoes the rotation of a key, and waits until that has taken effect.
pub(super) async fn rotate(client: &Client, arguments: &Rotate) -> Result<()> {
    let Rotate { key, finish, now, undo, timeout } = *arguments;
    let name = key.as_str();
    let request = match (finish, undo) {
        (true, _) => json!({ "action": "finish", "now": now }),
        (_, true) => json!({ "action": "undo" }),
        _ => json!({ "action": "rotate" }),
    };
    client::post(client, &format!("{HUBS}/keys/{name}"), &request).await?;
    // The old Secrets key retires by itself, but the old CA only after `--finish`.
    let stage = if finish || key == SharedKey::Secrets { Until::Over } else { Until::Used };
    let last_state = wait_for_stage(client, key, stage, timeout).await?;
    output::print(&match (stage, last_state) {
        (Until::Over, state) => format!("the {name} key in use is {}; the previous key is retired", id_in_use(&state)),
        (Until::Used, state) if is_over(&state) => format!("the {name} key in use is {}", id_in_use(&state)),
        (Until::Used, state) => format!(
            "the {name} key in use is {}; the former key is trusted until you confirm that no user needs it any \
             more: create new kubeconfigs (`fluvial user kubeconfig NAME`), then run `fluvial hub rotate {name} \
             --finish`",
            id_in_use(&state)
        ),
    })
}

/// The shortened id of the key that is in use.
fn id_in_use(state: &Value) -> String {
    state.get("inUse").map(|id| shorten_id(&output::cell(id))).unwrap_or_default()
}

/// Whether no rotation of the key is under way.
fn is_over(state: &Value) -> bool {
    state.get("phase").and_then(Value::as_str) == Some("Steady")
}

/// Waits until a rotation reaches `stage`, and returns its last state.
async fn wait_for_stage(client: &Client, key: SharedKey, stage: Until, timeout: Duration) -> Result<Value> {
    let mut last_state = Value::Null;
    let wait_result = wait::until(timeout, async |_| {
        // Ignore errors: a hub may not answer while its certificate is being replaced.
        let Ok(keys) = state(client).await else { return Ok(Check::QUIET) };
        last_state = keys.get(key.as_str()).cloned().context("the key is missing from the hub's response")?;
        // The hub reports `settlesAt` only once the new key is in use.
        let is_new_key_used = last_state.get("settlesAt").is_some_and(|at| !at.is_null());
        Ok(if is_over(&last_state) || (stage == Until::Used && is_new_key_used) {
            Check::Done(())
        } else {
            Check::QUIET
        })
    })
    .await?;
    if wait_result.is_err() {
        let reasons = last_state.get("waitingFor").and_then(Value::as_array).into_iter().flatten();
        let reasons: Vec<_> = reasons.map(output::cell).collect();
        bail!(
            "after {timeout:?}, rotation of the {} key is still waiting: {}; it will continue by itself (see \
             `fluvial hub keys`)",
            key.as_str(),
            if reasons.is_empty() { "no hub is responding".to_owned() } else { reasons.join("; ") }
        );
    }
    Ok(last_state)
}
