//! `fluvial storage drain`: asks the hub to move a Storage's copies to other Storages, and waits until it can be
//! deleted.

use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use clap::Args;
use fluvial_base::helpers::text;
use fluvial_kinds::display;
use fluvial_kinds::kinds::data::copyrule::RETRY_REQUESTED;
use fluvial_kinds::kinds::data::storage::{DRAINED, Storage};
use fluvial_kinds::resource::Resource as _;
use fluvial_kinds::status::readiness::STALLED;
use kube::Client;
use serde::Deserialize;
use serde_json::json;

use crate::args::duration;
use crate::client;
use crate::commands::common::operation::DAY;
use crate::commands::objects::query;
use crate::wait::{self, Check, interruptible};
use crate::{objects, output};

/// The maximum number of datasets that a message names.
const NAMED: usize = 5;

#[derive(Debug, Args)]
pub struct Drain {
    name: String,
    /// Let it take copies again. Those that have moved stay where they are.
    #[arg(long, conflicts_with = "wait")]
    undo: bool,
    /// Return at once. By default it waits until the Storage is empty, and exits with 1 if some copies cannot leave.
    #[arg(long, conflicts_with = "wait")]
    no_wait: bool,
    #[arg(long, hide = true)]
    wait: bool,
    /// How long to wait; the drain continues afterwards. Default: 24h.
    #[arg(long, value_parser = duration)]
    timeout: Option<Duration>,
}

/// A copy that is still in the Storage.
#[derive(Deserialize)]
struct RemainingCopy {
    namespace: String,
    dataset: String,
    problem: Option<String>,
}

/// Runs `fluvial storage drain`: starts or undoes moving the Storage's copies elsewhere, and by default waits until it
/// is empty.
pub(super) async fn run(client: &Client, Drain { name, undo, no_wait, timeout, .. }: Drain) -> Result<()> {
    let storage = objects::require::<Storage>(client, "", &name).await?;
    let mut patch = json!({ "spec": { "draining": !undo } });
    // Repeating the command does not change the spec, so ask for a retry explicitly.
    if storage.spec.draining && !undo {
        patch["metadata"] = json!({ "annotations": { RETRY_REQUESTED: jiff::Timestamp::now().to_string() } });
    }
    let path = objects::path(&Storage::INFO, "", Some(&name));
    client::patch(client, &path, &patch).await?;
    output::print(&format!("storage.fluvial.io/{name} {}", if undo { "takes copies again" } else { "draining" }))?;
    if undo || no_wait {
        return Ok(());
    }
    interruptible(&format!("storage {name}"), wait_until_drained(client, &name, timeout.unwrap_or(DAY))).await?;
    output::print(&format!("Storage {name} has no copies, and can go: fluvial storage delete {name}"))
}

/// Waits until the Storage has no copies. Fails if the drain stalls or is undone, or after `limit`.
async fn wait_until_drained(client: &Client, name: &str, limit: Duration) -> Result<()> {
    // This query names a few of the copies that remain in the Storage. Those that are still moving come before the
    // stalled ones.
    let sql = format!(
        "select h.namespace, h.dataset, d.drain_problem as problem from homes h \
         join datasets d on d.namespace = h.namespace and d.name = h.dataset where h.storage = '{name}' \
         order by d.drain_stalled, h.namespace, h.dataset limit {NAMED}"
    );
    let not_drained_message = format!("Storage {name} cannot go yet, and is still being drained");
    let until_drained = wait::until(limit, async |_| {
        let storage = objects::require::<Storage>(client, "", name).await?;
        let status = storage.status.unwrap_or_default();
        let remaining_copies: Vec<RemainingCopy> = query::rows(client, &sql, "linearizable").await?;
        if !storage.spec.draining {
            bail!("the drain of Storage {name} was undone meanwhile");
        } else if status.homes == 0
            && remaining_copies.is_empty()
            && status.observed_generation == storage.metadata.generation
        {
            return Ok(Check::Done(()));
        }

        // Copies remain. Name one of them as progress, or several in the error if the drain has stalled.
        let describe = |copy: &RemainingCopy| {
            format!("; {}/{}: {}", copy.namespace, copy.dataset, copy.problem.as_deref().unwrap_or("moving"))
        };
        let is_stalled = status.conditions.iter().any(|condition| {
            condition.kind == DRAINED
                && condition.reason == STALLED
                && condition.observed_generation == storage.metadata.generation
        });
        let details: String = remaining_copies.iter().take(if is_stalled { NAMED } else { 1 }).map(describe).collect();
        let progress = format!(
            "{} left, {}{details}",
            text::count(status.homes, "copy", "copies"),
            display::human_bytes(status.used_bytes)
        );
        if is_stalled {
            bail!("{not_drained_message}: {}", text::plain(&progress));
        }
        Ok(Check::Waiting(progress))
    });
    until_drained.await?.map_err(|why| anyhow!("{not_drained_message}{why}"))
}
