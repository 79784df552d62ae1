//! The risks to the data that `fluvial status` and `fluvial doctor` list, such as unreachable Storages and failing
//! schedules.
//!
//! Invariant: everything comes from SQL queries, so users see only what they may list.

use anyhow::Result;
use fluvial_kinds::catalog::attention;
use jiff::Timestamp;
use kube::Client;
use serde_json::Value;

use crate::client::Failure;
use crate::commands::objects::query;

/// Rows shown in each list.
pub(crate) const MAX_ROWS: usize = 10;

/// One kind of risk. Its query lists the affected objects, each with a `name` and a `reason`.
pub(crate) struct Risk {
    /// The key in the JSON output of `status`, and the name of the check in `doctor`.
    pub key: &'static str,
    pub title: &'static str,
    /// The word for one affected object, such as `dataset`.
    pub noun: &'static str,
    pub advice: &'static str,
    pub sql: String,
}

impl Risk {
    /// This risk's query for the table that people read. It leaves out datasets that are at risk only because their
    /// CopyRule is still copying a change, since the table shows that sync anyway.
    pub(crate) fn sql_for_people(&self) -> String {
        // True for a dataset `d` whose sync runs without a problem, and whose tags, copies and rules are all healthy.
        const ORDINARY_PASS: &str = "exists (select 1 from operations o where o.namespace = d.namespace \
            and o.dataset = d.name and o.mode = 'sync' and o.phase in ('Pending', 'Executing') and o.problem is null) \
            and d.wanted_copies is not null and d.tags_at_risk = '[]' and not exists (select 1 from copies c \
            where c.namespace = d.namespace and c.dataset = d.name and c.state not in ('Ready', 'Incomplete')) \
            and not exists (select 1 from copy_rules r where r.namespace = d.namespace \
            and r.reason not in ('Protected', 'Copying'))";
        self.sql
            .replace("datasets where at_risk = 1", &format!("datasets d where at_risk = 1 and not ({ORDINARY_PASS})"))
    }
}

/// All kinds of risk, the gravest first. Each has the SQL query that lists the affected objects, and advice for the
/// user.
pub(crate) fn lists() -> [Risk; 5] {
    let operations = |condition: &str| {
        format!(
            "select namespace, name, kind, substr(problem_since, 1, 19) || 'Z' as since, problem as reason from operations o \
             where {condition} order by problem_since"
        )
    };
    [
        Risk {
            key: "unreachable",
            title: "Storages that cannot be reached",
            noun: "Storage",
            advice: "its copies count again when it is back; if it is gone for good, `fluvial storage drain` it",
            sql: "select name, cluster, homes as copies, problem as reason from storages where state != 'Ready' order by name"
                .to_owned(),
        },
        Risk {
            key: "risks",
            title: "Datasets at risk",
            noun: "dataset",
            advice: "repair a damaged copy with `fluvial verify NAME --repair`, bring back what is lost, or make more copies with `fluvial protect`",
            sql: "select namespace, name, places, risk as reason from datasets where at_risk = 1 order by places, namespace, name"
                .to_owned(),
        },
        Risk {
            key: "rules",
            title: "Copy rules that cannot be met",
            noun: "CopyRule",
            advice: "follow the advice in the reason, or else change the rule or add a Storage that it may use",
            sql: "select namespace, name, datasets, protected, reason || ': ' || message as reason from copy_rules \
                  where reason not in ('Protected', 'Copying') order by namespace, name"
                .to_owned(),
        },
        Risk {
            key: "schedules",
            title: "Schedules that fail",
            noun: "schedule",
            advice: "`fluvial op list` shows its runs",
            sql: operations(attention::FAILING_SCHEDULE),
        },
        Risk {
            key: "stuck",
            title: "Operations that are held up",
            noun: "operation",
            advice: "it goes on by itself when the fault is mended; `fluvial op cancel` stops it",
            sql: operations(attention::STUCK),
        },
    ]
}

/// Runs a query for at most [`MAX_ROWS`] rows plus one. The extra row tells the caller that there are more.
pub(crate) async fn first_rows(client: &Client, sql: &str, consistency: &str) -> Result<Vec<Value>> {
    let sql = format!("{sql} limit {}", MAX_ROWS + 1);
    let ask = || query::rows::<Value>(client, &sql, consistency);
    match ask().await {
        // Retry once after a timeout. Users often ask just after a hub has failed, and a query may time out during the
        // election.
        Err(error) if error.downcast_ref().and_then(Failure::code) == Some(504) => ask().await,
        rows => rows,
    }
}

/// The time of the last successful backup, check or hub snapshot.
pub(crate) struct LastSuccess {
    pub key: &'static str,
    /// The name for the user, such as `backup`.
    pub what: &'static str,
    pub time: Option<Timestamp>,
}

/// The times of the last successful backup and the last check of a copy. For a user who may list hubs (`sees_hubs`),
/// also that of the last hub snapshot.
pub(crate) async fn last_successes(client: &Client, sees_hubs: bool, consistency: &str) -> Result<Vec<LastSuccess>> {
    let mut queries =
        vec![("backup", "backup", attention::LAST_BACKUP), ("check", "check of a copy", attention::LAST_CHECK)];
    if sees_hubs {
        queries.push(("hubSnapshot", "hub snapshot", attention::LAST_HUB_SNAPSHOT));
    }
    let mut successes = Vec::new();
    for (key, what, sql) in queries {
        let rows = first_rows(client, sql, consistency).await?;
        let time = rows.first().and_then(|row| row["time"].as_str()?.parse().ok());
        successes.push(LastSuccess { key, what, time });
    }
    Ok(successes)
}
