//! `fluvial status`: the data and the fleet on one screen.
//!
//! Almost everything comes from SQL, so the output is bounded for any number of datasets and shows only what the user
//! may list.

mod overview;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use clap::Args;
use fluvial_base::compatibility::PROTOCOL;
use fluvial_base::reporting::health::Room;
use fluvial_kinds::catalog::attention;
use fluvial_kinds::kinds::data::backuprepository::BackupRepository;
use fluvial_kinds::meta::ConditionStatus;
use kube::Client;
use serde_json::{Value, json};

use self::overview::Section;
use super::risks::{self, LastSuccess, MAX_ROWS};
use crate::args::duration;
use crate::client::{self, Failure};
use crate::scans::scan_problem;
use crate::wait::{self, Check};
use crate::{objects, output};

const CONSISTENCY: &str = "linearizable";
/// How long another hub may take to answer.
const HUB_TIMEOUT: Duration = Duration::from_secs(3);

/// The query for the section on copies: those that are unhealthy, behind or most recently synced.
///
/// The inner query picks 11 rows, so that sources and comparison results are looked up only for those.
const COPIES: &str = "select c.namespace, c.dataset, \
    (select min(s.uri) from sources s where s.namespace = c.namespace and s.dataset = c.dataset) as source, \
    c.uri, c.state, c.current, c.verified_at, \
    (select min(a.is_equal) from copy_accounts a where a.namespace = c.namespace and a.dataset = c.dataset \
      and a.uri = c.uri) as is_equal, \
    (select max(a.is_behind) from copy_accounts a where a.namespace = c.namespace and a.dataset = c.dataset \
      and a.uri = c.uri) as is_behind, \
    exists (select 1 from syncs f where f.namespace = c.namespace and f.dataset = c.dataset and f.failures > 0 \
      and instr(',' || f.uri || ',', ',' || c.uri || ',') > 0) as is_blocked \
    from (select namespace, dataset, storage, uri, state, current, verified_at from copies where kind in ('home', 'mirror') \
      order by state = 'Ready', current, verified_at desc limit 11) c \
    order by c.state = 'Ready', c.current, c.namespace, c.dataset, c.uri";

/// An SQL expression for the user's word for an operation, such as `sync` or `backup`.
const WORK: &str =
    "case when kind = 'DataMigrate' and mode not in ('copy', 'move') then mode else lower(substr(kind, 5)) end";
/// An SQL condition that leaves out a failed operation `o` if the same work has failed again since.
const LATEST_FAILURE: &str = "and not exists (select 1 from operations again where again.namespace = o.namespace \
    and again.dataset = o.dataset and o.dataset != '' and again.kind = o.kind and again.mode is o.mode \
    and again.target is o.target and again.phase = 'Failed' and again.finished_at > o.finished_at \
    and o.kind != 'DataProcess')";

/// The key in the JSON output, the title, and the query of each section.
const SECTIONS: [(&str, &str, &str); 10] = [
    (
        "clusters",
        "Clusters",
        "select name, state, used_bytes, capacity_bytes, 100.0 * used_bytes / capacity_bytes as full_percent \
         from clusters order by state = 'Ready', full_percent desc, name",
    ),
    (
        "upgrades",
        "Clusters that wait for an upgrade",
        "select name, '' as reason from clusters where state = 'NeedsUpgrade' order by name",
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
    (
        "failed",
        "Failed operations",
        "select namespace, name, kind, substr(finished_at, 1, 19) || 'Z' as ended, message as reason from operations \
         where phase = 'Failed' order by finished_at desc",
    ),
    (
        "engines",
        "Datasets whose engine is not ready",
        "select namespace, dataset as name, cluster, engine, message as reason from engines where state != 'Ready' \
         order by namespace, dataset, cluster",
    ),
    (
        "unlisted",
        "Datasets whose sources are not listed",
        "select namespace, name, '' as reason from datasets \
         where (root is null and engine != 'vineyard') or phase = 'Failed'",
    ),
    (
        "problems",
        "Other problems",
        "select namespace, name, 'DatasetMount' as kind, message as reason from mounts \
           where phase != 'Mounted' and message != '' \
         union all select namespace, dataset || '.' || cluster, 'CacheLocation', \
           case phase when 'Partial' then 'the cache has no room for all of it' else 'filling the cache failed' end \
           from cache_locations where phase in ('Failed', 'Partial') \
         union all select namespace, dataset, 'Dataset', 'its copy at ' || uri || ' is ' || lower(state) from homes \
         where state in ('Damaged', 'Missing') or (state = 'Incomplete' and (kind = 'copy' or root != '')) \
         union all select namespace, name, 'Dataset', 'its queue cannot be read: ' || queue_problem from datasets \
           where queue_problem is not null \
         union all select namespace, name, 'Placement', 'no cluster is chosen' \
           || coalesce(': ' || (select string_agg(key || ': ' || value, '; ') from json_each(reasons)), '') \
           from placements where clusters = '[]'",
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
    let successes = match Box::pin(gather(kubeconfig, &arguments, &mut sections)).await {
        Err(error) if error.downcast_ref::<Failure>().is_some_and(Failure::is_transient) => {
            // Without a quorum, only the hubs can be shown.
            if arguments.output == output::Form::Table {
                output::print(&sections.first().map(overview::table).unwrap_or_default())?;
            }
            bail!("{error:#}; {}", super::hubs::LOST_MAJORITY);
        }
        successes => successes?,
    };
    if arguments.output == output::Form::Table {
        return output::print(&overview::text(&sections, &successes));
    }
    let rows = |section: Section| (section.key.to_owned(), section.rows.into_iter().take(MAX_ROWS).collect());
    let mut report = Value::Object(sections.into_iter().map(rows).collect());
    report["last"] = Value::Object(successes.iter().map(|last| (last.key.to_owned(), json!(last.time))).collect());
    output::value(&report, arguments.output)
}

/// Fetches the sections of the status into `sections`, and returns the times of the last backup, check and hub
/// snapshot.
///
/// The hubs come first, so that the caller can still show them if a later query fails.
async fn gather(
    kubeconfig: Option<PathBuf>,
    arguments: &Arguments,
    sections: &mut Vec<Section>,
) -> Result<Vec<LastSuccess>> {
    if arguments.wait {
        wait_for_hubs(&kubeconfig, arguments.hubs.unwrap_or(0), arguments.timeout).await?;
    }
    let client = client::connect(kubeconfig.clone()).await?;
    let hub_listing = hub_list(&client).await?;
    let hubs = hub_rows(&hub_listing, &kubeconfig).await;
    let is_for_people = arguments.output == output::Form::Table;
    let sees_hubs = !hubs.is_empty();
    let mut add_section =
        |key, title, rows, advice: &str| sections.push(Section { key, title, rows, advice: advice.to_owned() });
    add_section("hubs", "Hubs", hubs, "");
    add_section("disks", "Hubs that are low on space", low_disks(&hub_listing), "");

    // Add the sections about data, work and clusters.
    let copies = risks::first_rows(&client, COPIES, CONSISTENCY).await?;
    let copies_advice = if copies.len() > MAX_ROWS {
        "To list all: `fluvial query 'select dataset, uri, state, current from copies'`"
    } else {
        ""
    };
    add_section("copies", "Copies", copies, copies_advice);
    for (key, title, sql) in SECTIONS {
        let rows = section_rows(&client, key, sql, is_for_people).await?;
        let advice = if key == "failed" {
            "`fluvial op describe NAME` has the details, and `op delete` dismisses one."
        } else {
            ""
        };
        add_section(key, title, rows, advice);
    }
    add_section(
        "approvals",
        "Clusters that wait for `fluvial cluster approve`",
        super::cluster::waiting(&client).await?,
        "",
    );
    add_section("repositories", "Repositories that cannot be used", broken_repositories(&client).await?, "");

    // Add a section for each kind of risk, with its advice.
    for risk in risks::lists() {
        let sql = if is_for_people { risk.sql_for_people() } else { risk.sql.clone() };
        let rows = risks::first_rows(&client, &sql, CONSISTENCY).await?;
        let list_all_hint = if rows.len() > MAX_ROWS {
            format!("\nTo list all: fluvial query \"{}\"", risk.sql)
        } else {
            String::new()
        };
        add_section(risk.key, risk.title, rows, &format!("What to do: {}.{list_all_hint}", risk.advice));
    }
    risks::last_successes(&client, sees_hubs, CONSISTENCY).await
}

/// Fetches the rows of the section `key`, whose basic query is `sql`. `is_for_people` is true for table output.
async fn section_rows(client: &Client, key: &str, sql: &str, is_for_people: bool) -> Result<Vec<Value>> {
    let mut rows = risks::first_rows(client, &section_query(key, sql, is_for_people), CONSISTENCY).await?;
    // The reason why a dataset is not listed comes from its scan, and is fetched for each row.
    if key == "unlisted" {
        for row in &mut rows {
            let problem = scan_problem(client, &output::cell(&row["namespace"]), &output::cell(&row["name"])).await;
            row["reason"] = json!(problem);
        }
    }
    if key == "upgrades" {
        for row in &mut rows {
            let reason = super::cluster::needed_upgrade(client, &output::cell(&row["name"])).await;
            row["reason"] = json!(reason);
        }
    }
    Ok(rows)
}

/// Completes a section's query, so that it hides failures that have been resolved. `is_for_people` also uses the user's
/// word for an operation's kind, and keeps only the latest of repeated failures.
fn section_query(key: &str, sql: &str, is_for_people: bool) -> String {
    let sql =
        if is_for_people { sql.replace("name, kind,", &format!("name, {WORK} as kind,")) } else { sql.to_owned() };
    if key != "failed" {
        return sql;
    }
    let only_latest = if is_for_people { LATEST_FAILURE } else { "" };
    sql.replace("where phase = 'Failed'", &format!("o where {} {only_latest}", attention::UNRESOLVED_FAILURE))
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

/// A row for each backup repository that is not ready. Empty if the user may not list them.
async fn broken_repositories(client: &Client) -> Result<Vec<Value>> {
    let repositories = match objects::list::<BackupRepository>(client, "").await {
        Err(error) if client::is_forbidden(&error) => Vec::new(),
        repositories => repositories?,
    };
    let problem = |repository: BackupRepository| {
        let ready = repository.status?.conditions.into_iter().find(|condition| condition.kind == "Ready")?;
        (ready.status != ConditionStatus::True)
            .then(|| json!({ "name": repository.metadata.name, "reason": ready.message }))
    };
    Ok(repositories.into_iter().filter_map(problem).collect())
}
