//! Prints the result of a migration's dry run.

use anyhow::{Context as _, Result, bail};
use fluvial_base::transfer::Changes;
use fluvial_kinds::display::amount;
use fluvial_kinds::kinds::datamigrate::{
    ArchivedObjects, IdleMonth, Leg, LegKind, MigratePlan, RelocatedTable, Requests,
};
use fluvial_kinds::kinds::{DataMigrate, DataMigrateStatus, OperationPhase, Site};
use fluvial_kinds::locations::LocationAnswer;
use fluvial_kinds::resource::Resource as _;
use kube::Client;
use serde_json::json;

use crate::commands::{operation, report};
use crate::objects;
use crate::{client, output};

/// Where the parts of a dry run and the reports of its files are.
#[derive(Clone, Copy)]
pub(super) enum Origin<'a> {
    /// The dry run is a DataMigrate in this namespace.
    Stored(&'a str),
    /// The dry run has stored nothing.
    Answer(&'a LocationAnswer),
}

impl Origin<'_> {
    /// The API path below which an operation has its report.
    fn path(self, name: &str) -> Result<String> {
        match self {
            Self::Stored(namespace) => operation::path(&DataMigrate::INFO, namespace, name),
            Self::Answer(answer) => answer.reports.get(name).cloned().context("the hub's response has no report"),
        }
    }

    async fn part(self, client: &Client, name: &str) -> Result<DataMigrate> {
        let Self::Answer(answer) = self else {
            return objects::decode(&client::get(client, &self.path(name)?, client::JSON).await?);
        };
        let part = answer.parts.iter().find(|part| part["metadata"]["name"] == name);
        objects::decode(part.context("the hub's response lacks a target")?)
    }
}

pub(super) async fn show(
    client: &Client,
    origin: Origin<'_>,
    name: &str,
    request: &DataMigrate,
    status: &DataMigrateStatus,
    form: output::Form,
) -> Result<()> {
    if request.spec.source_lost || request.spec.undo {
        if status.operation.phase != OperationPhase::Complete {
            bail!("the dataset cannot be cut over: {}: {}", status.operation.reason, status.operation.message);
        }
        return match form {
            output::Form::Table => output::print(&output::plain(&status.operation.message)),
            form => output::value(&json!({ "version": status.version, "message": status.operation.message }), form),
        };
    }
    let plan = match &status.plan {
        Some(plan) if status.operation.phase == OperationPhase::Complete => plan,
        _ => {
            let verb = if request.spec.mode.makes_new_copy() { "migrated" } else { "synced" };
            bail!("the dataset cannot be {verb}: {}: {}", status.operation.reason, status.operation.message);
        }
    };
    if form != output::Form::Table {
        let mut shown = serde_json::to_value(plan).context("writing the plan")?;
        shown["changes"] = json!(status.changes);
        shown["report"] = json!(status.operation.report);
        shown["message"] = json!(status.operation.message);
        if request.spec.relocate_tables {
            shown["tables"] = json!(status.tables);
        }
        if !status.warnings.is_empty() {
            shown["warnings"] = json!(status.warnings);
        }
        if request.fans_out() {
            shown["targets"] = json!(status.targets);
        }
        return output::value(&shown, form);
    }
    if !request.fans_out() {
        return show_one(client, origin, name, request, status).await;
    }
    for target in &status.targets {
        let after = target.after.as_ref().map(|after| format!(", after {after}")).unwrap_or_default();
        output::print(&line("Target", &format!("{}{after}", target.storage)))?;
        if let Some(name) = &target.operation {
            let part = origin.part(client, name).await?;
            show_one(client, origin, name, request, &part.status.unwrap_or_default()).await?;
        } else if let Some(plan) = &target.plan {
            output::print(&(route(plan, target.changes) + &details(plan)))?;
        }
        output::print("\n")?;
    }
    output::print(&format!("All targets:\n{}{}", totals(plan), line("Result", &status.operation.message)))
}

async fn show_one(
    client: &Client,
    origin: Origin<'_>,
    name: &str,
    request: &DataMigrate,
    status: &DataMigrateStatus,
) -> Result<()> {
    let plan = status.plan.as_ref().context("the hub's response has no plan")?;
    // A first migration adds every file, so the added files are not listed one by one.
    let is_first =
        request.spec.mode.makes_new_copy() && status.changes.is_none_or(|changes| changes.previous_files == 0);
    let mut text = route(plan, status.changes);
    if let Some(files) = &status.operation.report {
        report::print_lines(client, &origin.path(name)?, |reason| !(is_first && reason == "Added")).await?;
        if files.failed + files.left_out > 0 {
            text += &line("Skipped", &format!("{} left out, {} cannot be copied", files.left_out, files.failed));
        }
    }
    if plan.archived.is_some() && request.spec.restore_archived.is_none() {
        text += &line("Note", "archived objects are copied, and counted in the costs, only with --restore-archived");
    }
    text += &tables(status);
    text.extend(status.warnings.iter().map(|warning| line("Warning", warning)));
    output::print(&(text + &details(plan) + &line("Result", &status.operation.message)))
}

/// One line for each Iceberg table of a cutover, which says whether and how the table is relocated.
pub(super) fn tables(status: &DataMigrateStatus) -> String {
    let describe = |RelocatedTable { path, metadata, from, problem }: &RelocatedTable| {
        let from = from.as_deref().unwrap_or_default();
        let text = match (problem, metadata) {
            (Some(problem), _) => format!("{path} cannot be relocated: {problem}"),
            (None, Some(metadata)) => format!("{path}: register {metadata} in place of {from}"),
            (None, None) => format!("{path} can be relocated from {from}"),
        };
        line("Table", &text)
    };
    status.tables.iter().map(describe).collect()
}

fn line(label: &str, text: &str) -> String {
    format!("{:<12}{}\n", format!("{label}:"), output::plain(text))
}

fn route(plan: &MigratePlan, changes: Option<Changes>) -> String {
    let through = if plan.through.is_empty() { String::new() } else { format!(" through {}", plan.through) };
    let place = |site: Option<&Site>, cluster| site.cloned().unwrap_or_else(|| Site::of_cluster(cluster));
    let from = place(plan.legs.first().map(|leg| &leg.from), &plan.from_cluster);
    let to = place(plan.legs.iter().rfind(|leg| leg.kind != LegKind::ReadBack).map(|leg| &leg.to), &plan.to_cluster);
    let mut text = line("Route", &format!("{} by {}{through}", plan.route, plan.executor));
    if !plan.connection.is_empty() {
        text += &line("Connection", &plan.connection);
    }
    text += &line("From", &format!("{} ({from})", plan.from_uri));
    text += &line("To", &format!("{} ({to})", plan.to_uri));
    text += &line("Bytes", &format!("{} ({})", plan.bytes, output::bytes(plan.bytes)));
    text += &line("Files", &plan.files.to_string());
    if let Some(Changes { added, changed, renamed, removed, removed_foreign, compared, unchanged, .. }) = changes {
        let rest = if compared > 0 { format!(", {compared} to compare") } else { String::new() };
        let removed = removed + removed_foreign;
        let counts = format!("{added} added, {changed} changed, {renamed} renamed, {removed} removed");
        text += &line("Changes", &format!("{counts}, {unchanged} unchanged{rest}"));
    }
    text
}

fn details(plan: &MigratePlan) -> String {
    let mut text = String::new();
    for Leg { kind, from, to, bytes, link, price_per_gb, cost } in &plan.legs {
        let price = match (link, price_per_gb.zip(*cost)) {
            (Some(link), Some((price, cost))) => format!("{} at {price} per GB (link {link})", amount(cost)),
            (None, Some(_)) => "free".to_owned(),
            (_, None) => "no price".to_owned(),
        };
        text += &line("Traffic", &format!("{} {} from {from} to {to}: {price}", kind.as_str(), output::bytes(*bytes)));
    }
    for Requests { uri, reads, writes, cost } in &plan.requests {
        let price = cost.map_or_else(|| "no price, not counted".to_owned(), amount);
        text += &line("Requests", &format!("{reads} to read and {writes} to write or list at {uri}: {price}"));
    }
    if let Some(ArchivedObjects { files, bytes, cost }) = plan.archived {
        let price = cost.map_or_else(|| "no price".to_owned(), amount);
        text += &line("Archived", &format!("{files} to restore ({}): {price}", output::bytes(bytes)));
    }
    if let Some(room) = plan.room {
        let [at_agent, at_hubs] = [room.agent_bytes, room.hub_bytes].map(output::bytes);
        text += &line(
            "Room",
            &format!("about {at_agent} on the disk of {}'s agent, and {at_hubs} at each hub", plan.executor),
        );
    }
    let notes = [&plan.server_side, &plan.suggestion].into_iter().filter(|note| !note.is_empty());
    text.extend(notes.map(|note| line("Note", note)));
    text.extend(plan.stays_behind.iter().map(|what| line("Not copied", what)));
    text += &totals(plan);
    text += "Considered:\n";
    text.extend(plan.reasons.iter().map(|reason| format!("  {}\n", output::plain(reason))));
    text
}

fn idle_month(IdleMonth { listings, requests, queue_requests }: &IdleMonth) -> String {
    let mut text = line("Following", &format!("each end is listed {listings} times a month while nothing changes"));
    for Requests { uri, writes, cost, .. } in requests {
        let price = cost.map_or_else(|| "no price".to_owned(), amount);
        text += &line("Following", &format!("{writes} requests a month to {uri}: {price}"));
    }
    if *queue_requests > 0 {
        text += &line("Following", &format!("{queue_requests} requests a month to SQS"));
    }
    text
}

fn totals(plan: &MigratePlan) -> String {
    let time = plan.seconds.map(|seconds| line("At least", &format!("{seconds:.0} s"))).unwrap_or_default();
    let stop = |seconds| line("Writers", &format!("must stop for about {seconds} s, once the copy is up to date"));
    time + &plan.stop_seconds.map(stop).unwrap_or_default()
        + &line("Costs", &plan.cost.map_or_else(|| format!("unknown: {}", plan.unpriced.join("; ")), amount))
        + &plan.idle_month.as_ref().map(idle_month).unwrap_or_default()
}
