//! `fluvial audit`: lists and verifies the audit log.
//!
//! Verification runs in the client, because a hub's claim about its own log would prove nothing.

use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand};
use fluvial_base::audit::{Entry, Hash, Head, Record, Verifier};
use fluvial_base::helpers::quoting::sql_literal;
use fluvial_base::manifest::hash::Digest;
use jiff::Timestamp;
use kube::Client;
use serde::Deserialize;

use crate::args;
use crate::commands::objects::query::{self, ask, table};
use crate::output::{self, Listing};

/// How many audit records one request reads. They take about 8 MB, well within the response limit of 64 MiB.
const PAGE: u64 = 10_000;

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct Arguments {
    #[command(subcommand)]
    what: Option<AuditCommand>,
    /// Only records from this period, such as 90m or 7d.
    #[arg(long, value_parser = args::duration)]
    since: Option<Duration>,
    /// Only what this user did, or was given or lost; `cluster/NAME`, `hub/ID` and `system:PART` are users too.
    #[arg(long)]
    user: Option<String>,
    /// Show at most this many of the newest records.
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    limit: u32,
    #[arg(short, long, value_enum, default_value_t)]
    output: Listing,
}

#[derive(Debug, Subcommand)]
enum AuditCommand {
    /// Print the number and hash of the last record, to be stored away from the hubs.
    Head,
    /// Check that no record was changed, removed, inserted or reordered.
    Verify {
        /// An earlier output of `fluvial audit head`; all records up to it must be intact.
        #[arg(long)]
        head: Option<Head>,
    },
}

/// Runs `fluvial audit`: lists records, prints the number and hash of the last one (`head`), or verifies the log.
pub(crate) async fn run(client: &Client, arguments: Arguments) -> Result<()> {
    match arguments.what {
        None => list(client, &arguments).await,
        Some(AuditCommand::Head) => {
            let last =
                query_records(client, "SELECT * FROM audit ORDER BY sequence DESC LIMIT 1", "linearizable").await?;
            output::print(&last.first().map_or(Head::START, Record::head).to_string())
        }
        Some(AuditCommand::Verify { head }) => verify(client, head).await,
    }
}

/// Prints the audit records that the arguments select.
async fn list(client: &Client, arguments: &Arguments) -> Result<()> {
    let after = arguments.since.map(|since| Timestamp::now().checked_sub(since)).transpose().context("--since")?;
    let sql = selection_sql(after, arguments.user.as_deref(), arguments.limit);
    match arguments.output {
        Listing::Json => {
            let answer = ask(client, &sql, query::Form::Json, "linearizable").await?;
            output::print(String::from_utf8_lossy(&answer).trim_end())
        }
        Listing::Table => {
            let columns = "sequence, time, user, address, verb, resource, namespace, name, code, count, message";
            let answer =
                ask(client, &format!("SELECT {columns} FROM ({sql})"), query::Form::Table, "linearizable").await?;
            output::print(&table(&serde_json::from_slice(&answer).context("reading the hub's response")?))
        }
    }
}

/// The SQL query for the newest `limit` audit records, optionally of one user and since a time, oldest first.
fn selection_sql(after: Option<Timestamp>, user: Option<&str>, limit: u32) -> String {
    let mut conditions = vec!["TRUE".to_owned()];
    conditions.extend(after.map(|after| format!("time >= {}", sql_literal(&after.to_string()))));
    conditions.extend(user.map(|user| {
        let name = user.strip_prefix("user/").unwrap_or(user);
        let [exact, path, mention] =
            [user.to_owned(), format!("user/{user}"), format!(" user {name};")].map(|text| sql_literal(&text));
        format!("(user IN ({exact}, {path}) OR instr(message || ';', {mention}) > 0)")
    }));
    let conditions = conditions.join(" AND ");
    format!(
        "SELECT * FROM (SELECT * FROM audit WHERE {conditions} ORDER BY sequence DESC LIMIT {limit}) ORDER BY sequence"
    )
}

/// Reads the whole audit log page by page and checks its hash chain, which must include `head` if that is given.
async fn verify(client: &Client, head: Option<Head>) -> Result<()> {
    let mut verifier = Verifier::new(head);
    let mut count = 0;
    let mut last_sequence = 0;
    loop {
        // The first page is read with linearizable consistency, so the hub has applied all acknowledged writes. Later
        // pages come from the same hub, so cheaper stale reads are enough.
        let sql = format!("SELECT * FROM audit WHERE sequence > {last_sequence} ORDER BY sequence LIMIT {PAGE}");
        let page = query_records(client, &sql, if count == 0 { "linearizable" } else { "stale" }).await?;
        for record in &page {
            verifier.next(record)?;
            last_sequence = record.sequence;
            count += 1;
        }
        if (page.len() as u64) < PAGE {
            break;
        }
    }
    let head = verifier.end()?;
    output::print(&format!("{count} records are intact, up to {head}"))
}

/// A row of the view `audit`.
#[derive(Debug, Deserialize)]
struct Row {
    sequence: u64,
    time: Timestamp,
    user: String,
    groups: String,
    address: String,
    request: String,
    verb: String,
    api_group: String,
    resource: String,
    namespace: String,
    name: String,
    code: u32,
    revision: u64,
    count: u64,
    message: String,
    previous: String,
    hash: String,
}

impl TryFrom<Row> for Record {
    type Error = anyhow::Error;

    fn try_from(row: Row) -> Result<Self> {
        let sequence = row.sequence;
        let parse_hash = |text: &str| -> Result<Hash> {
            let digest: Digest =
                text.parse().with_context(|| format!("record {sequence} was changed: invalid hash"))?;
            Ok(*digest.as_bytes())
        };
        let groups = serde_json::from_str(&row.groups);
        let entry = Entry {
            time: row.time,
            user: row.user,
            groups: groups.with_context(|| format!("record {sequence} was changed: its groups are not a list"))?,
            address: row.address,
            request: row.request,
            verb: row.verb,
            api_group: row.api_group,
            resource: row.resource,
            namespace: row.namespace,
            name: row.name,
            code: row.code,
            count: row.count,
            message: row.message,
        };
        let previous = parse_hash(&row.previous)?;
        let hash = parse_hash(&row.hash)?;
        Ok(Self { sequence, revision: row.revision, entry, previous, hash })
    }
}

/// Runs a query on the view `audit`, and parses the rows as records.
async fn query_records(client: &Client, sql: &str, consistency: &str) -> Result<Vec<Record>> {
    let answer = ask(client, sql, query::Form::Json, consistency).await?;
    let rows: Vec<Row> = serde_json::from_slice(&answer).context("reading the records")?;
    rows.into_iter().map(Record::try_from).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_selection_is_quoted() {
        let at = Timestamp::from_second(1_800_000_000).unwrap();
        let sql = selection_sql(Some(at), Some("o'neil"), 5);
        assert!(sql.contains("time >= '2027-01-15T08:00:00Z' AND (user IN ('o''neil', 'user/o''neil')"), "{sql}");
        assert!(sql.contains("instr(message || ';', ' user o''neil;')"), "{sql}");
        assert!(sql.contains("LIMIT 5"), "{sql}");
    }
}
