//! `fluvial cluster drain`: takes a cluster out of service, and warns of the caches that no other cluster takes over.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, bail};
use fluvial_base::helpers::text;
use kube::Client;
use serde_json::{Value, json};

use crate::client;
use crate::commands::objects::query;
use crate::output;
use crate::wait::{self, Check};

/// How long to wait for the Placements to choose other clusters.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum number of Placements that one warning names.
const NAMED: usize = 10;

/// The clusters of each Placement, by `NAMESPACE/NAME`.
type Choices = BTreeMap<String, Vec<String>>;

/// Drains the cluster at the API path `path`, and warns of the Placements that find no replacement for it.
pub(super) async fn run(client: &Client, name: &str, path: &str) -> Result<()> {
    let before = chosen_clusters(client).await;
    client::patch(client, path, &json!({ "spec": { "drain": true } })).await?;
    output::print(&format!(
        "cluster \"{name}\" takes no new work, and Placements drop their caches there; copies in its storages stay. \
         To use it again: fluvial cluster drain {name} --undo"
    ))?;
    match Box::pin(await_warnings(client, name, before)).await {
        Ok(lines) => lines.iter().for_each(|line| eprintln!("warning: {}", text::plain(line))),
        Err(error) => eprintln!("warning: it is not known whether other clusters take its caches: {error:#}"),
    }
    Ok(())
}

/// The clusters that each Placement with datasets has currently chosen.
async fn chosen_clusters(client: &Client) -> Result<Choices> {
    let sql = "select namespace || '/' || name as placement, clusters from placements where datasets > 0";
    let rows: Vec<Value> = query::rows(client, sql, "linearizable").await?;
    let clusters = |row: &Value| serde_json::from_str(row["clusters"].as_str().unwrap_or_default()).unwrap_or_default();
    Ok(rows.iter().map(|row| (output::cell(&row["placement"]), clusters(row))).collect())
}

/// Waits briefly until no Placement chooses the drained cluster `name`, and returns warnings about the Placements that
/// found no replacement. `old_choices` has their clusters before the drain.
async fn await_warnings(client: &Client, name: &str, old_choices: Result<Choices>) -> Result<Vec<String>> {
    let old_choices = old_choices?;
    let mut new_choices = None;
    let wait_result = wait::until(TIMEOUT, async |_| {
        let choices = new_choices.insert(chosen_clusters(client).await?);
        let is_chosen = choices.values().flatten().any(|cluster| cluster == name);
        Ok(if is_chosen { Check::QUIET } else { Check::Done(()) })
    })
    .await?;
    match (new_choices, wait_result) {
        (None, Err(why)) => bail!("the hub has not answered{why}"),
        (new_choices, _) => Ok(warnings(name, &old_choices, &new_choices.unwrap_or_default())),
    }
}

/// Warnings about the Placements that had chosen the drained cluster `name`, and have found no replacement for it.
fn warnings(name: &str, old_choices: &Choices, new_choices: &Choices) -> Vec<String> {
    let includes_drained = |clusters: &[String]| clusters.iter().any(|cluster| cluster == name);
    let mut placements_by_problem: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (placement, old_clusters) in old_choices.iter().filter(|(_, old_clusters)| includes_drained(old_clusters)) {
        let problem = match new_choices.get(placement) {
            Some(new_clusters) if includes_drained(new_clusters) => "these Placements have not chosen again yet",
            Some(new_clusters) if new_clusters.is_empty() => {
                "no other cluster fits these Placements, so they now cache nothing"
            }
            Some(new_clusters) if new_clusters.len() < old_clusters.len() => {
                "no further cluster fits these Placements, so they have one cache less"
            }
            _ => continue,
        };
        placements_by_problem.entry(problem).or_default().push(placement);
    }
    let format_warning = |(problem, placements): (&str, Vec<&str>)| {
        let more = placements.len().checked_sub(NAMED).filter(|more| *more > 0).map(|more| format!(" and {more} more"));
        format!("{problem}: {}{}", placements[..placements.len().min(NAMED)].join(", "), more.unwrap_or_default())
    };
    placements_by_problem.into_iter().map(format_warning).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_placements_without_a_replacement_are_named() {
        let choices = |value: Value| serde_json::from_value::<Choices>(value).unwrap();
        let before =
            choices(json!({ "moved": ["a"], "only": ["a"], "all": ["a", "b"], "other": ["b"], "slow": ["a"] }));
        let after = choices(json!({ "moved": ["b"], "only": [], "all": ["b"], "other": [], "slow": ["a"] }));
        let expected = [
            "no further cluster fits these Placements, so they have one cache less: all",
            "no other cluster fits these Placements, so they now cache nothing: only",
            "these Placements have not chosen again yet: slow",
        ];
        assert_eq!(warnings("a", &before, &after), expected);
    }
}
