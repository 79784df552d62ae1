//! `fluvial doctor`: asks every hub, agent and node about its machine, and says what is wrong.
//!
//! Invariants: the command works even if the hubs have no majority; a check that could not be made is reported as a
//! finding.

// The command needs the role `fluvial:fleet-view`, works without a majority of hubs, and exits with 1 if it finds an
// error. It also checks the Secrets, Storages, datasets and operations that you may list.

mod bundle;
mod data;
mod identities;
mod judge;
mod routes;
mod secrets;

use std::path::PathBuf;

use anyhow::{Result, ensure};
use clap::Args;
use fluvial_base::helpers::text;
use fluvial_base::reporting::health::{Finding, Severity};
use futures::StreamExt as _;
use jiff::Timestamp;
use kube::Client;
use serde_json::{Value, json};

use self::judge::Examination;
use super::hubs;
use crate::client::{self, JSON};
use crate::commands::objects::query;
use crate::output;

/// How many clusters are asked at a time.
const CONCURRENCY: usize = 32;
/// The advice for a check that may have failed because the user lacks a permission.
const NEEDS_ROLE: &str = "it needs the role fluvial:fleet-view";

#[derive(Debug, Args)]
pub struct Arguments {
    /// Check only these clusters, and the hubs.
    #[arg(long, value_name = "NAME")]
    cluster: Vec<String>,
    /// Also write a tar archive for support. It has names, addresses, states and messages, and no Secrets or specs.
    #[arg(long, value_name = "FILE")]
    bundle: Option<PathBuf>,
    #[arg(short, long, value_enum, default_value_t)]
    output: output::Form,
}

/// Runs all checks and prints the findings, the gravest first. Fails if any finding is an error.
pub(crate) async fn run(kubeconfig: Option<PathBuf>, arguments: Arguments) -> Result<()> {
    let certificate_finding = identities::own_certificate(kubeconfig.clone());
    let is_expired = certificate_finding.as_ref().is_some_and(|finding| finding.severity == Severity::Error);
    let client = client::connect(kubeconfig).await;
    let mut examination = Examination::default();
    examination.findings.extend(certificate_finding);
    match &client {
        Ok(client) => examine(client, &arguments.cluster, &mut examination).await,
        // The finding about the certificate already explains why the connection failed.
        Err(_) if is_expired => {}
        Err(error) => examination.unchecked(Severity::Error, "hubs", format!("{error:#}"), "see the hubs' logs"),
    }

    // Write the support archive if requested, and print the findings with a summary.
    examination.findings.sort_by_key(|finding| finding.severity);
    if let Some(file) = &arguments.bundle {
        bundle::write(client.as_ref().ok(), &examination, file).await?;
        eprintln!("wrote {}", file.display());
    }
    let Examination { findings, checked, .. } = &examination;
    let count_findings = |severity| findings.iter().filter(|finding| finding.severity == severity).count() as u64;
    let errors = text::count(count_findings(Severity::Error), "error", "errors");
    if arguments.output == output::Form::Table {
        output::print(&findings_text(findings))?;
        output::print(&format!(
            "Checked {}, {} and {}: {errors}, {}.",
            text::count(checked.hubs, "hub", "hubs"),
            text::count(checked.agents, "agent", "agents"),
            text::count(checked.nodes, "further node", "further nodes"),
            text::count(count_findings(Severity::Warning), "warning", "warnings"),
        ))?;
    } else {
        output::value(&json!({ "findings": findings, "checked": checked }), arguments.output)?;
    }
    ensure!(count_findings(Severity::Error) == 0, "found {errors}");
    Ok(())
}

/// Collects the findings about the hubs and clusters. Unless `selected_clusters` names some clusters, also checks
/// grants, keys, Secrets and data.
async fn examine(client: &Client, selected_clusters: &[String], examination: &mut Examination) {
    match hubs::details(client).await {
        Ok(hubs) => examination.hubs(hubs, Timestamp::now()),
        Err(failure) if failure.code() == Some(403) => {
            examination.unchecked(Severity::Note, "hubs", "hubs and agents were not checked".to_owned(), NEEDS_ROLE);
        }
        Err(failure) => examination.unchecked(Severity::Error, "hubs", failure.to_string(), NEEDS_ROLE),
    }

    // List the clusters to check, and report the names in `selected_clusters` that do not exist.
    let list_clusters = query::rows::<Value>(client, "select name, state from clusters order by name", "stale");
    let mut clusters = list_clusters.await.unwrap_or_else(|error| {
        examination.unchecked(Severity::Error, "clusters", format!("{error:#}"), NEEDS_ROLE);
        Vec::new()
    });
    clusters.retain(|cluster| {
        selected_clusters.is_empty() || selected_clusters.iter().any(|name| cluster["name"] == name.as_str())
    });
    for cluster in clusters.iter().filter(|cluster| cluster["state"] == "NeedsUpgrade") {
        let name = output::cell(&cluster["name"]);
        examination.needs_upgrade(&name, super::cluster::needed_upgrade(client, &name).await);
    }
    for name in selected_clusters.iter().filter(|name| !clusters.iter().any(|cluster| cluster["name"] == name.as_str()))
    {
        let problem = "there is no such cluster".to_owned();
        examination.unchecked(Severity::Error, &format!("cluster {name}"), problem, "see `fluvial cluster list`");
    }

    // Ask each cluster for its health, several at a time.
    let fetch_health = async |cluster: Value| {
        let name = output::cell(&cluster["name"]);
        let state = output::cell(&cluster["state"]);
        let health = client::get(client, &format!("/apis/fluvial.io/v1alpha1/clusters/{name}/health"), JSON).await;
        (name, state, health.unwrap_or_else(|failure| json!({ "problem": failure.to_string() })))
    };
    let mut answers =
        futures::stream::iter(clusters).map(|cluster| Box::pin(fetch_health(cluster))).buffered(CONCURRENCY);
    while let Some((name, state, health)) = answers.next().await {
        examination.findings.extend(identities::second_agent(&name, &health));
        examination.findings.extend(routes::findings(&name, &health));
        examination.cluster(&name, &state, health);
    }
    if selected_clusters.is_empty() {
        examine_objects(client, examination).await;
    }
}

/// Adds the findings that concern no single machine: about grants, keys, Secrets and data.
async fn examine_objects(client: &Client, examination: &mut Examination) {
    match crate::commands::objects::grant_impact::findings(client).await {
        Ok(findings) => examination.findings.extend(findings),
        Err(error) => examination.unchecked(Severity::Note, "grants", format!("{error:#}"), "see the hubs' logs"),
    }
    match crate::commands::common::fleet_keys::findings(client).await {
        Ok(findings) => examination.findings.extend(findings),
        Err(error) => examination.unchecked(Severity::Warning, "keys", format!("{error:#}"), NEEDS_ROLE),
    }
    match secrets::findings(client).await {
        Ok(findings) => examination.findings.extend(findings),
        Err(error) => examination.unchecked(Severity::Note, "secrets", format!("{error:#}"), "see the hubs' logs"),
    }
    let sees_hubs = examination.answers.contains_key("hubs");
    let sees_clusters = examination.answers.keys().any(|subject| subject.starts_with("cluster "));
    match data::findings(client, sees_hubs, sees_clusters).await {
        Ok(findings) => examination.findings.extend(findings),
        Err(error) => examination.unchecked(Severity::Warning, "datasets", format!("{error:#}"), "see the hubs' logs"),
    }
}

/// Formats the findings. Findings that differ only in their subject are shown together.
fn findings_text(findings: &[Finding]) -> String {
    const NAMED: usize = 3;
    let mut groups: Vec<(&Finding, Vec<&str>)> = Vec::new();
    for finding in findings {
        match groups.iter_mut().find(|(first, _)| first.problem == finding.problem && first.advice == finding.advice) {
            Some((_, subjects)) => subjects.push(&finding.subject),
            None => groups.push((finding, vec![&finding.subject])),
        }
    }
    let format_group = |(finding, subjects): (&Finding, Vec<&str>)| {
        let more = subjects.len().checked_sub(NAMED).filter(|more| *more > 0).map(|more| format!(" and {more} more"));
        let subjects = subjects[..subjects.len().min(NAMED)].join(", ") + &more.unwrap_or_default();
        let line = text::plain(&format!("{subjects}: {}", finding.problem));
        format!("{:<8} {line}\n         {}\n", output::cell(&json!(finding.severity)), text::plain(&finding.advice))
    };
    groups.into_iter().map(format_group).collect()
}
