//! `fluvial storage check`: asks the agents that use a Storage to try each call that Fluvial makes to it.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use fluvial_base::helpers::quoting::sql_literal;
use fluvial_base::helpers::text;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::resource::Resource as _;
use futures::StreamExt as _;
use kube::Client;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::commands::objects::query;
use crate::kinds::in_path;
use crate::output::{self, Form};
use crate::{client, objects};

/// How many clusters run the check at a time.
const CONCURRENCY: usize = 8;

#[derive(Debug, Args)]
pub struct Check {
    name: String,
    /// The clusters that check, separated by commas. Default: the Storage's own, and those that lend it their identity
    /// or, if it has keys, cache a dataset that it holds.
    #[arg(long, value_delimiter = ',')]
    cluster: Vec<String>,
    /// The output format.
    #[arg(short, long, value_enum, default_value_t)]
    output: Form,
}

/// The hub's answer for one cluster.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Answer {
    cluster: String,
    /// `None` if the check could not be made.
    pub(super) writable: Option<bool>,
    pub(super) message: String,
    /// The result of each call.
    calls: Vec<Value>,
    left_behind: Vec<String>,
    #[serde(skip_serializing)]
    lent_on: BTreeSet<String>,
}

/// Asks the hub to check the Storage `name`.
///
/// By default the Storage's own agent only writes and deletes one file. The query `parameters` can ask for every call
/// (`full`), or for another `cluster`.
pub(super) async fn ask(client: &Client, name: &str, parameters: &[(&str, &str)]) -> Result<Answer> {
    let path = format!("{}/check", objects::path(&Storage::INFO, "", Some(in_path("storage", name)?)));
    let path = client::with_query(&path, parameters.iter().copied());
    serde_json::from_value(client::write(client, http::Method::POST, &path, None).await?)
        .context("reading the hub's response")
}

/// The clusters that may read from the Storage `name`, because they cache a dataset with a copy there. Empty for a
/// folder, which only its own cluster reads.
async fn caching_clusters(client: &Client, name: &str) -> Result<BTreeSet<String>> {
    let sql = format!(
        "select distinct c.cluster from homes h join cache_locations c using (namespace, dataset) \
         where h.storage = {} and h.uri not like 'file:%'",
        sql_literal(name)
    );
    let rows: Vec<Value> = query::rows(client, &sql, "linearizable").await?;
    Ok(rows.iter().map(|row| output::cell(&row["cluster"])).collect())
}

/// Runs the full check on the given clusters, or else on the Storage's own cluster and the others that use it. Fails
/// unless all of them can write.
pub(super) async fn run(client: &Client, Check { name, cluster, output: form }: Check) -> Result<()> {
    let mut answers = Vec::new();
    let mut clusters = BTreeSet::from_iter(cluster);
    if clusters.is_empty() {
        // Check on the Storage's own cluster first. The others to check are those that lend it their cloud identity
        // (`lent_on`), or else those that cache its datasets.
        let own_cluster_answer = ask(client, &name, &[("full", "true")]).await?;
        clusters = if own_cluster_answer.lent_on.is_empty() {
            caching_clusters(client, &name).await?
        } else {
            own_cluster_answer.lent_on.clone()
        };
        clusters.remove(&own_cluster_answer.cluster);
        answers.push(own_cluster_answer);
    }
    let check_on = async |cluster: String| {
        let answer = ask(client, &name, &[("full", "true"), ("cluster", &cluster)]).await;
        answer.unwrap_or_else(|error| Answer { cluster, message: format!("{error:#}"), ..Answer::default() })
    };
    answers.extend(futures::stream::iter(clusters).map(check_on).buffered(CONCURRENCY).collect::<Vec<_>>().await);

    let failed_checks = answers.iter().filter(|answer| answer.writable != Some(true));
    let problems: Vec<_> = failed_checks
        .map(|check| format!("on cluster \"{}\": {}", check.cluster, text::plain(&check.message)))
        .collect();
    if form == Form::Table {
        print_calls(&answers)?;
    } else {
        output::value(&json!({ "storage": name, "ok": problems.is_empty(), "clusters": answers }), form)?;
    }
    ensure!(problems.is_empty(), "storage \"{name}\" did not pass the check {}", problems.join("; "));
    if form == Form::Table { output::print(&format!("storage \"{name}\" can be written")) } else { Ok(()) }
}

/// Prints a table with one row for each call that each cluster has tried.
fn print_calls(answers: &[Answer]) -> Result<()> {
    let mut rows = Vec::new();
    for Answer { cluster, calls, .. } in answers {
        for call in calls {
            let text = |field: &str| text::plain(call[field].as_str().unwrap_or_default());
            let detail =
                if call["permission"].is_string() { format!("needs {}", text("permission")) } else { text("message") };
            let need = if call["required"] == true { "required" } else { "optional" };
            rows.push(vec![cluster.clone(), text("name"), need.to_owned(), text("outcome"), detail]);
        }
    }
    let headings = ["CLUSTER", "CALL", "NEED", "RESULT", "DETAIL"];
    if rows.is_empty() { Ok(()) } else { output::print(&output::full_table(&headings, rows, &[])) }
}
