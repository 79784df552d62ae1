//! `fluvial cluster`: list, approve, drain and remove member clusters.

mod drain;

use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand};
use fluvial_base::helpers::text;
use fluvial_kinds::display;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::fleet::cachelocation::CacheLocation;
use fluvial_kinds::kinds::fleet::cluster::{Cluster, REQUESTED_BY};
use fluvial_kinds::resource::Resource;
use kube::Client;
use serde_json::json;

use crate::args::duration;
use crate::client::{self, JSON};
use crate::commands::objects::delete::copies::{CopyOptions, Target};
use crate::commands::objects::delete::{gone, remove as delete};
use crate::commands::objects::get::{self, Form, ObjectFilter};
use crate::kinds::in_path;
use crate::{objects, output};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// List the clusters.
    List {
        /// Only clusters with these labels.
        #[arg(short = 'l', long)]
        selector: Option<String>,
        #[arg(short, long, value_enum, default_value_t)]
        output: Form,
    },
    /// Show one cluster.
    Get {
        name: String,
        #[arg(short, long, value_enum, default_value_t)]
        output: Form,
    },
    /// Admit clusters that have registered themselves. To deny one, remove it.
    Approve {
        #[arg(required = true)]
        names: Vec<String>,
    },
    /// Stop assigning work to a cluster. Placements move their caches to other clusters, if any fit.
    Drain {
        name: String,
        /// Put the cluster back into service.
        #[arg(long)]
        undo: bool,
    },
    /// Remove a cluster, delete its caches and revoke its certificates.
    Remove(Remove),
}

#[derive(Debug, Args)]
pub struct Remove {
    name: String,
    /// Return without waiting for the removal.
    #[arg(long, conflicts_with = "wait")]
    no_wait: bool,
    /// Wait until it is gone; this is the default.
    #[arg(long)]
    wait: bool,
    /// How long to wait.
    #[arg(long, default_value = "60s", value_parser = duration)]
    timeout: Duration,
    #[command(flatten)]
    copies: CopyOptions,
}

/// Runs a subcommand of `fluvial cluster`.
pub(crate) async fn run(client: &Client, command: Command) -> Result<()> {
    match command {
        Command::List { selector, output } => {
            let filter = ObjectFilter { labels: selector.as_deref(), ..ObjectFilter::default() };
            get::one_kind(client, "clusters", filter, output).await
        }
        Command::Get { name, output } => {
            get::one_kind(client, "clusters", ObjectFilter { name: Some(&name), ..ObjectFilter::default() }, output)
                .await
        }
        Command::Approve { names } => {
            for name in &names {
                approve(client, name).await?;
            }
            Ok(())
        }
        Command::Drain { name, undo: false } => drain::run(client, &name, &path(&name)?).await,
        Command::Drain { name, undo: true } => {
            let patch = json!({ "spec": { "drain": false } });
            client::patch(client, &path(&name)?, &patch).await?;
            output::print(&format!("cluster \"{name}\" accepts work again"))
        }
        Command::Remove(arguments) => {
            let target =
                Target { kind: "cluster", namespace: "", name: &arguments.name, path: &path(&arguments.name)? };
            // First deal with the copies in the cluster, as the command's options say.
            arguments.copies.apply(client, target, arguments.timeout).await?;
            let wait_timeout = (!arguments.no_wait).then_some(arguments.timeout);
            remove(client, &arguments.name, arguments.copies, wait_timeout, &mut |line| eprintln!("{line}")).await?;
            let outcome_text =
                if arguments.no_wait { "is being removed" } else { "is removed: its certificates are revoked" };
            output::print(&format!("cluster \"{}\" {outcome_text}", arguments.name))
        }
    }
}

/// The API path of the cluster `name`. Fails if that is no valid name.
fn path(name: &str) -> Result<String> {
    Ok(objects::path(&Cluster::INFO, "", Some(in_path("cluster", name)?)))
}

/// The name of the fleet's only cluster, as the default of `--cluster`. Fails with advice if there are none or several.
pub(crate) async fn only(client: &Client) -> Result<String> {
    const NAMED: usize = 10;
    let names = objects::names(client, &objects::path(&Cluster::INFO, "", None), NAMED).await;
    match names.context("choosing a cluster, as --cluster is not given")?.as_slice() {
        [] => anyhow::bail!("the fleet has no cluster: add one with `fluvial token create --cluster NAME`"),
        [name] => Ok(name.clone()),
        names => {
            anyhow::bail!("the fleet has several clusters: choose one with --cluster, such as {}", names.join(", "))
        }
    }
}

/// Approves a cluster, which need not have registered yet.
async fn approve(client: &Client, name: &str) -> Result<()> {
    let patch = json!({ "spec": { "approval": "Approved" } });
    let cluster = client::patch(client, &path(name)?, &patch).await?;
    output::print(&match cluster["metadata"]["annotations"][REQUESTED_BY].as_str() {
        Some(by) => format!("cluster \"{name}\" is approved, as requested with {}", text::plain(by)),
        None => format!("cluster \"{name}\" is approved; if no agent has that name yet, the first that asks gets it"),
    })
}

/// Says which side to upgrade for a cluster in the state `NeedsUpgrade`, in the words of its condition `Ready`.
pub(super) async fn needed_upgrade(client: &Client, name: &str) -> String {
    let path = objects::path(&Cluster::INFO, "", Some(name));
    // A user who sees the cluster's state may still lack the right to read the object.
    let cluster = client::get(client, &path, JSON).await.unwrap_or_default();
    let ready = cluster["status"]["conditions"].as_array().into_iter().flatten().find(|it| it["type"] == "Ready");
    let message = ready.and_then(|ready| ready["message"].as_str());
    text::plain(message.unwrap_or("its agent and the hub use different protocols"))
}

/// Removes a cluster and, if `wait_timeout` is set, waits that long until it is gone. Reports to `on_progress` which
/// caches are removed and which Storages remain.
///
/// # Errors
/// If an API call fails, or on timeout, in which case the removal continues.
pub(crate) async fn remove(
    client: &Client,
    name: &str,
    copies: CopyOptions,
    wait_timeout: Option<Duration>,
    on_progress: &mut impl FnMut(&str),
) -> Result<()> {
    // Before the deletion, note the cluster's caches and Storages for the messages below.
    let path = path(name)?;
    let caches_path =
        format!("/apis/{}/{}/{}", CacheLocation::INFO.group, CacheLocation::INFO.version, CacheLocation::INFO.plural);
    let caches: Vec<CacheLocation> = objects::list_at(client, &caches_path).await?;
    let caches: Vec<_> = caches.into_iter().filter(|location| location.spec.cluster == name).collect();
    let storages: Vec<Storage> = objects::list(client, "").await?;
    let storages: Vec<String> = storages
        .into_iter()
        .filter(|storage| storage.spec.cluster == name)
        .map(|storage| storage.metadata.name)
        .collect();
    let terminating_cluster = delete(client, &copies.guarded(&path)).await?;
    if !caches.is_empty() {
        let bytes = caches.iter().filter_map(|cache| cache.status.as_ref()).map(|status| status.cached_bytes).sum();
        let cache_count = text::count(caches.len() as u64, "cache", "caches");
        on_progress(&format!("removing {cache_count} in \"{name}\" ({})", display::human_bytes(bytes)));
    }
    if !storages.is_empty() {
        on_progress(&format!(
            "warning: storages that belong to \"{name}\" are kept, with their data: {}",
            storages.join(", ")
        ));
    }
    // There is nothing to wait for if the Cluster object is gone already.
    let (Some(terminating_cluster), Some(wait_timeout)) = (terminating_cluster, wait_timeout) else { return Ok(()) };
    gone(client, &path, &terminating_cluster, wait_timeout).await.with_context(|| format!("cluster \"{name}\""))
}
