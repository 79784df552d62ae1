//! `fluvial status`: the data and the fleet on one screen.
//!
//! The problems are the hub's list of what needs attention, and the rest comes from SQL. So the output is bounded for
//! any number of datasets, and shows only what the user may list.

mod overview;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use clap::Args;
use fluvial_base::compatibility::PROTOCOL;
use fluvial_base::reporting::health::Room;
use fluvial_kinds::answers::attention::{Attention, MAX_LIMIT};
use kube::Client;
use serde_json::{Value, json};

use self::overview::{MAX_ROWS, Section};
use crate::args::duration;
use crate::client::{self, Failure};
use crate::commands::common::attention;
use crate::commands::objects::query;
use crate::output;
use crate::wait::{self, Check};

const CONSISTENCY: &str = "linearizable";
/// How long another hub may take to answer.
const HUB_TIMEOUT: Duration = Duration::from_secs(3);

/// An SQL expression for the user's word for an operation, such as `sync` or `backup`.
const WORK: &str =
    "case when kind = 'DataMigrate' and mode not in ('copy', 'move') then mode else lower(substr(kind, 5)) end";

/// The key in the JSON output, the title, and the query of each section.
const SECTIONS: [(&str, &str, &str); 6] = [
    (
        "clusters",
        "Clusters",
        "select name, state, used_bytes, capacity_bytes, 100.0 * used_bytes / capacity_bytes as full_percent \
         from clusters order by state = 'Ready', full_percent desc, name",
    ),
    (
        "storages",
        "Storages",
        "select name, cluster, homes as copies, used_bytes from storages order by used_bytes desc",
    ),
    (
        "datasets",
        "Largest datasets",
        "select namespace, name, total_bytes, files from datasets where root is not null order by total_bytes desc",
    ),
    (
        "scans",
        "Datasets that wait for their first scan",
        "select namespace, name, scan_problem as reason from datasets \
         where root is null and engine != 'vineyard' order by namespace, name",
    ),
    (
        "running",
        "Running and waiting operations",
        "select namespace, name, kind, phase, \
         case when kind != 'DataProcess' then 100.0 * bytes_done / bytes_total end as done_percent, \
         coalesce(problem, message) as reason \
         from operations where phase in ('Executing', 'Paused', 'Pending') \
         and not (kind = 'DataMigrate' and phase = 'Pending' and (namespace, name) in (select namespace, name from syncs)) \
         order by phase, started_at desc",
    ),
    (
        "syncs",
        "Syncs that follow their source",
        "select namespace, name, dataset, storage, lag_seconds, coalesce(problem, message) as reason \
         from syncs order by lag_seconds desc",
    ),
];

#[derive(Debug, Args)]
pub struct Arguments {
    /// First wait until every hub answers and has a vote.
    #[arg(long)]
    wait: bool,
    /// With --wait: also wait until there are at least this many hubs.
    #[arg(long, value_name = "N", requires = "wait")]
    hubs: Option<usize>,
    /// How long to wait.
    #[arg(long, default_value = "2m", value_parser = duration)]
    timeout: Duration,
    #[arg(short, long, value_enum, default_value_t)]
    output: output::Form,
}

/// Gathers the sections of the status, and prints them as text, JSON or YAML.
pub(crate) async fn run(kubeconfig: Option<PathBuf>, arguments: Arguments) -> Result<()> {
    let mut sections = Vec::new();
    let attention = match Box::pin(gather(kubeconfig, &arguments, &mut sections)).await {
        Err(error) if error.downcast_ref::<Failure>().is_some_and(Failure::is_transient) => {
            // Without a quorum, only the hubs can be shown.
            if arguments.output == output::Form::Table {
                output::print(&sections.first().map(overview::table).unwrap_or_default())?;
            }
            bail!("{error:#}; {}", super::hubs::LOST_MAJORITY);
        }
        attention => attention?,
    };
    let sees_hubs = sections.first().is_some_and(|hubs| !hubs.rows.is_empty());
    let successes = attention::last_successes(&attention, sees_hubs);
    if arguments.output == output::Form::Table {
        return output::print(&overview::text(&sections, &successes));
    }
    let rows = |section: Section| (section.key.clone(), json!(section.shown_rows()));
    let mut report = Value::Object(sections.into_iter().map(rows).collect());
    report["attention"] = json!(attention.items);
    report["checks"] = json!(attention.checks);
    report["last"] = Value::Object(successes.iter().map(|last| (last.key.to_owned(), json!(last.time))).collect());
    output::value(&report, arguments.output)
}

/// Fetches the sections of the status into `sections`, and returns the hub's list of what needs attention.
///
/// The hubs come first, so that the caller can still show them if a later query fails.
async fn gather(kubeconfig: Option<PathBuf>, arguments: &Arguments, sections: &mut Vec<Section>) -> Result<Attention> {
    if arguments.wait {
        wait_for_hubs(&kubeconfig, arguments.hubs.unwrap_or(0), arguments.timeout).await?;
    }
    let client = client::connect(kubeconfig.clone()).await?;
    let hub_listing = hub_list(&client).await?;
    let hubs = hub_rows(&hub_listing, &kubeconfig).await;
    sections.push(Section::new("hubs", "Hubs", hubs));
    sections.push(Section::new("disks", "Hubs that are low on space", low_disks(&hub_listing)));

    let mut options = vec![("copies", "true"), ("last", "true")];
    let most_items = MAX_LIMIT.to_string();
    if output::is_verbose() {
        options.push(("limit", most_items.as_str()));
    }
    let found = attention::get(&client, &options).await?;
    let copies = found.copies.as_deref().unwrap_or_default();
    let mut copies_section = Section::new("copies", "Copies", copies.iter().map(|copy| json!(copy)).collect());
    if copies.len() > MAX_ROWS {
        "To list all: `fluvial query 'select dataset, uri, state, current from copies'`"
            .clone_into(&mut copies_section.advice);
    }
    sections.push(copies_section);

    let is_for_people = arguments.output == output::Form::Table;
    for (key, title, sql) in SECTIONS {
        // People get their own word for an operation's kind.
        let sql =
            if is_for_people { sql.replace("name, kind,", &format!("name, {WORK} as kind,")) } else { sql.to_owned() };
        let rows = query::rows::<Value>(&client, &format!("{sql} limit {}", MAX_ROWS + 1), CONSISTENCY).await?;
        sections.push(Section::new(key, title, rows));
    }
    sections.extend(
        found.checks.iter().map(|check| Section::of_check(check, &found.items_of(&check.check), is_for_people)),
    );
    Ok(found)
}

/// What the hubs report about themselves. Null for a user who may not list them.
async fn hub_list(client: &Client) -> Result<Value> {
    match super::hubs::details(client).await {
        Err(failure) if failure.code() == Some(403) => Ok(Value::Null),
        list => Ok(list?),
    }
}

/// A row for each hub in `list` that is low on disk space.
fn low_disks(list: &Value) -> Vec<Value> {
    let row = |hub: &Value| {
        let room: Room = serde_json::from_value(hub["machine"]["room"].clone()).ok()?;
        let finding = room.finding(hub["name"].as_str()?)?;
        Some(json!({ "name": finding.subject, "reason": finding.problem }))
    };
    list["items"].as_array().into_iter().flatten().filter_map(row).collect()
}

/// A status row for each hub in `list`, with its state as seen from this machine.
async fn hub_rows(list: &Value, kubeconfig: &Option<PathBuf>) -> Vec<Value> {
    // If the hubs are behind a public address, this machine cannot reach each one, so use the state that they report.
    let is_hidden = !list["publicAddresses"][0].is_null();
    let check = async |hub: &Value| {
        let state = if is_hidden { hub["state"].clone() } else { json!(probe_hub(kubeconfig, &hub["address"]).await) };
        let role = if hub["leader"] == true { json!("leader") } else { hub["role"].clone() };
        let version = &hub["version"];
        let lag = &hub["lag"];
        json!({ "name": hub["name"], "state": state, "role": role, "address": hub["address"], "version": version, "lag": lag })
    };
    futures::future::join_all(list["items"].as_array().into_iter().flatten().map(|hub| Box::pin(check(hub)))).await
}

/// Connects to the hub at `address` and asks for its readiness. Returns `Ready`, `NotReady` or `Unreachable`, or
/// `NeedsUpgrade` or `Newer` if its protocol number is lower or higher than this program's.
async fn probe_hub(kubeconfig: &Option<PathBuf>, address: &Value) -> &'static str {
    let server = format!("https://{}", output::cell(address));
    let client = match tokio::time::timeout(HUB_TIMEOUT, client::connect_to(kubeconfig.clone(), Some(&server))).await {
        Ok(Ok(client)) => client,
        Ok(Err(error)) => {
            return match client::mismatch_in(&error) {
                Some(mismatch) if mismatch.number < PROTOCOL => "NeedsUpgrade",
                Some(_) => "Newer",
                None => "Unreachable",
            };
        }
        Err(_) => return "Unreachable",
    };
    let call = client::Call::get("/readyz", "*/*");
    let ready = tokio::time::timeout(HUB_TIMEOUT, client::bytes(&client, call)).await;
    if matches!(ready, Ok(Ok(_))) { "Ready" } else { "NotReady" }
}

/// Waits until all hubs are ready and have a vote, and there are at least `count` of them.
async fn wait_for_hubs(kubeconfig: &Option<PathBuf>, count: usize, timeout: Duration) -> Result<()> {
    let ended = wait::until(timeout, async |_| {
        let list = match client::connect(kubeconfig.clone()).await {
            Ok(client) => hub_list(&client).await,
            Err(error) => Err(error),
        };
        let list = match list {
            // The hubs may be in the middle of an upgrade.
            Err(error) if client::mismatch_in(&error).is_some() => return Ok(Check::Waiting(error.to_string())),
            list => list?,
        };
        let hubs = hub_rows(&list, kubeconfig).await;
        let ready = hubs.iter().filter(|hub| hub["state"] == "Ready" && hub["role"] != "learner").count();
        let wanted = hubs.len().max(count);
        Ok(if ready == wanted {
            Check::Done(())
        } else {
            Check::Waiting(format!("{ready} of {wanted} hubs are ready"))
        })
    });
    ended.await?.map_err(|why| anyhow!("after {timeout:?}{why}"))
}
