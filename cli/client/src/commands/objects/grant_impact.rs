//! Shows which work would stop if an AccessGrant were deleted, for `fluvial delete --dry-run` and `fluvial doctor`.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result};
use fluvial_base::helpers::text;
use fluvial_base::reporting::health::{Finding, Severity};
use fluvial_kinds::kinds::identity::accessgrant::{AccessGrant, OPEN};
use fluvial_kinds::resource::Resource as _;
use kube::Client;
use serde::Deserialize;

use crate::client::{self, Failure, JSON};
use crate::{objects, output};

/// The work in one namespace that would stop without a grant.
#[derive(Deserialize)]
struct Impact {
    namespace: String,
    objects: BTreeMap<String, String>,
    more: bool,
    command: String,
}

/// Asks the hub, for each namespace, which work depends on `grant`. `stale` allows an answer without a quorum.
async fn ask(client: &Client, grant: &str, stale: bool) -> Result<Vec<Impact>> {
    let path = format!("{}/impact?stale={stale}", objects::path(&AccessGrant::INFO, "", Some(grant)));
    serde_json::from_value(client::get(client, &path, JSON).await?["items"].take())
        .context("reading the hub's response")
}

/// Prints the work that would stop without `grant`, and the commands that would let it go on.
pub(crate) async fn print(client: &Client, grant: &str) -> Result<()> {
    let impacts = ask(client, grant, false).await?;
    let mut lines = Vec::new();
    for Impact { namespace, objects, more, .. } in &impacts {
        lines.push(format!("Work in namespace {namespace} would stop."));
        lines.extend(objects.iter().map(|(object, lacks)| format!("  {object} needs {lacks}")));
        if *more {
            lines.push("  and more".to_owned());
        }
    }
    let advice = "To let it go on, check that these places are the teams' own, and run:";
    lines.push(if impacts.is_empty() { "Nothing would stop." } else { advice }.to_owned());
    lines.extend(impacts.into_iter().map(|impact| impact.command));
    lines.iter().try_for_each(|line| output::print(&text::plain(line)))
}

/// Returns a note of `fluvial doctor` for each namespace that relies on the AccessGrant named `open`. Returns none if
/// that grant does not exist or the user may not delete it.
pub(crate) async fn findings(client: &Client) -> Result<Vec<Finding>> {
    let note = |Impact { namespace, command, .. }| Finding {
        severity: Severity::Note,
        subject: format!("namespace {namespace}"),
        check: "grants",
        problem: format!(
            "it uses places that only the AccessGrant {OPEN} allows, which lets teams reach each other's data"
        ),
        advice: format!("to separate teams, run `{command}`, then `fluvial delete accessgrant {OPEN} --dry-run`"),
    };
    match ask(client, OPEN, true).await {
        Err(error) if matches!(error.downcast_ref().and_then(Failure::code), Some(403 | 404)) => Ok(Vec::new()),
        impacts => Ok(impacts?.into_iter().map(note).collect()),
    }
}
