//! The subcommands of `fluvial hub` that use only the API: list and remove hubs, and rotate their keys.

mod api;
mod keys;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use clap::Subcommand;
use fluvial_base::helpers::text;
use futures::future::LocalBoxFuture;
use kube::Client;
use serde_json::Value;

pub use self::api::HUBS;
use crate::args::duration;
use crate::client::{self, Failure, JSON};
use crate::output;
use crate::wait::{self, Check};

/// The advice for a fleet that has no leader.
pub const LOST_MAJORITY: &str = "if most hubs are lost for good, keep the data of the one that is left, and follow \
                                 \"After losing the majority\" in docs/guides/deploying-hubs.md";

#[derive(Debug, Subcommand)]
pub enum Command {
    /// List the hubs of the fleet, with their versions and how many revisions each is behind.
    #[command(visible_alias = "list")]
    Members {
        #[arg(short, long, value_enum, default_value_t)]
        output: output::Form,
    },
    /// Print the pin of the fleet's CA, by which a cluster without a join token recognises the hubs.
    Pin,
    /// Show the hubs' shared keys and the progress of rotations.
    Keys {
        #[arg(short, long, value_enum, default_value_t)]
        output: output::Form,
    },
    /// Rotate a shared key without downtime.
    Rotate(keys::Rotate),
    /// Remove a hub permanently and revoke its certificates.
    #[command(visible_alias = "delete")]
    Remove {
        /// Its id or name, as `members` shows them.
        id: String,
        /// How long to wait for the removal. A removal that has not begun by then is cancelled.
        #[arg(long, default_value = "60s", value_parser = duration)]
        timeout: Duration,
    },
}

/// Runs the command. The future is boxed so that it is compiled in this crate and not in the caller's.
pub fn run(kubeconfig: Option<PathBuf>, command: Command) -> LocalBoxFuture<'static, Result<()>> {
    Box::pin(dispatch(kubeconfig, command))
}

/// Runs one of the `fluvial hub` subcommands that need only the API.
async fn dispatch(kubeconfig: Option<PathBuf>, command: Command) -> Result<()> {
    let client = client::connect(kubeconfig).await?;
    match command {
        Command::Members { output } => {
            let items = details(&client).await?["items"].as_array().cloned().unwrap_or_default();
            match output {
                output::Form::Table => output::print(&hubs_table(&items)),
                form => output::value(&Value::Array(items), form),
            }
        }
        Command::Pin => {
            let list = client::get(&client, HUBS, JSON).await?;
            output::print(list["pin"].as_str().context("the hub's response has no pin")?)
        }
        Command::Keys { output } => keys::list(&client, output).await,
        Command::Rotate(arguments) => keys::rotate(&client, &arguments).await,
        Command::Remove { id, timeout } => {
            let number = id.trim_start_matches("hub-").parse::<u64>();
            let number = number.ok().with_context(|| {
                format!("ID \"{}\": must be a hub's id or name, such as 2 or hub-2", text::plain(&id))
            })?;
            remove(&client, number, timeout).await?;
            output::print(&format!("hub {number} was removed from the fleet"))
        }
    }
}

/// Lists the hubs, with the details that each hub reports about itself.
pub(crate) async fn details(client: &Client) -> Result<Value, Failure> {
    client::get(client, &format!("{HUBS}?details=true"), JSON).await
}

/// Lists the hubs that are known to the hub that answers.
pub async fn members(client: &Client) -> Result<Vec<Value>, Failure> {
    Ok(serde_json::from_value(client::get(client, HUBS, JSON).await?["items"].take()).unwrap_or_default())
}

fn hubs_table(items: &[Value]) -> String {
    let fields = ["id", "name", "address", "role", "leader", "state", "version", "lag"];
    let row = |item: &Value| fields.iter().map(|field| item.get(field).map(output::cell).unwrap_or_default()).collect();
    output::table(&fields.map(str::to_uppercase), items.iter().map(row).collect(), &[0])
}

/// Removes a hub from the fleet and waits until it is gone.
///
/// # Errors
/// If the hub refuses, or on timeout.
pub async fn remove(client: &Client, id: u64, within: Duration) -> Result<()> {
    client::delete(client, &format!("{HUBS}/{id}?timeoutSeconds={}", within.as_secs())).await?;
    // Wait two seconds longer than the hub does, in case the removal began just before the hub's deadline.
    let removed = wait::until(within + Duration::from_secs(2), async |_| {
        let is_member = members(client).await?.iter().any(|hub| hub.get("id").and_then(Value::as_u64) == Some(id));
        Ok(if is_member { Check::QUIET } else { Check::Done(()) })
    });
    removed.await?.map_err(|why| {
        anyhow!(
            "hub {id} is still in the fleet after {within:?}{why}, and its removal is cancelled unless it has already \
             begun (see `fluvial hub members`). A majority of the remaining hubs must be running"
        )
    })
}
