//! Prints the result of a migration's dry run: the changes first, and routes and costs only where they matter.

use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use fluvial_base::copies::file_report::{FileReason, Summary};
use fluvial_base::copies::transfer::Changes;
use fluvial_base::helpers::text;
use fluvial_kinds::answers::locations::LocationAnswer;
use fluvial_kinds::display::{self, amount, human_duration};
use fluvial_kinds::kinds::operations::datamigrate::{
    ArchivedObjects, DataMigrate, DataMigrateStatus, DryRunRefusal, IdleMonth, Leg, MigratePlan, RelocatedTable,
    Requests,
};
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;
use fluvial_kinds::resource::Resource as _;
use kube::Client;
use serde_json::json;

use crate::commands::common::{operation, outcome, report};
use crate::output::{self, Line, Tone};
use crate::{client, objects};

/// The maximum number of added files that a plan names. Changed and removed files are always all named.
pub(super) const NAMED_ADDITIONS: u64 = 10;

/// Where to find a dry run's results: the operation for each of its targets, and its reports of files.
#[derive(Clone, Copy)]
pub(super) enum Origin<'a> {
    /// The dry run is a DataMigrate in this namespace.
    Stored(&'a str),
    /// The hub stored no objects for the dry run, and sent all results in this answer.
    Answer(&'a LocationAnswer),
}

impl Origin<'_> {
    /// The API path to which `/report` is appended to fetch the file report of the operation `name`.
    fn path(self, name: &str) -> Result<String> {
        match self {
            Self::Stored(namespace) => operation::path(&DataMigrate::INFO, namespace, name),
            Self::Answer(answer) => answer.reports.get(name).cloned().context("the hub's response has no report"),
        }
    }

    /// Fetches the operation `name`, which plans one of the dry run's several targets.
    async fn part(self, client: &Client, name: &str) -> Result<DataMigrate> {
        let Self::Answer(answer) = self else {
            return objects::decode(&client::get(client, &self.path(name)?, client::JSON).await?);
        };
        let part = answer.parts.iter().find(|part| part["metadata"]["name"] == name);
        objects::decode(part.context("the hub's response lacks a target")?)
    }
}

/// Prints the result of a dry run, or fails with the reason why it did not complete.
pub(super) async fn show(
    client: &Client,
    origin: Origin<'_>,
    name: &str,
    request: &DataMigrate,
    status: &DataMigrateStatus,
    form: output::Form,
) -> Result<()> {
    // A cutover with `--source-lost` or `--undo` copies nothing, so it has a message instead of a plan.
    if request.spec.source_lost || request.spec.undo {
        if status.operation.phase != OperationPhase::Complete {
            bail!("the dataset cannot be cut over: {}: {}", status.operation.reason, status.operation.message);
        }
        return match form {
            output::Form::Table => output::say(&[Line::plain(&status.operation.message)]),
            form => output::value(&json!({ "version": status.version, "message": status.operation.message }), form),
        };
    }
    let plan = match &status.plan {
        Some(plan) if status.operation.phase == OperationPhase::Complete => plan,
        _ => {
            bail!("{}: {}", status.operation.reason, status.operation.message);
        }
    };
    if form != output::Form::Table {
        let mut document = plan_document(plan, request, status)?;
        if output::is_verbose() && status.operation.report.is_some() {
            document["rows"] = report::rows(client, &origin.path(name)?).await?.into();
        }
        return output::value(&document, form);
    }
    if !request.fans_out() {
        show_target(client, origin, name, request, status).await?;
        return output::say(&conclusion(status));
    }
    // With several targets, each gets its own section, and the totals follow.
    for target in &status.targets {
        let after_clause = target.after.as_ref().map(|after| format!(", after {after}")).unwrap_or_default();
        if output::is_verbose() || !after_clause.is_empty() {
            output::say(&[Line::fact("Target", &format!("{}{after_clause}", target.storage))])?;
        }
        if let Some(name) = &target.operation {
            let part_status = origin.part(client, name).await?.status.unwrap_or_default();
            show_target(client, origin, name, request, &part_status).await?;
            output::say(&remarks(&part_status))?;
        } else if let Some(plan) = &target.plan {
            output::say(&[vec![changes_sentence(plan, target.changes, None)], details(plan)].concat())?;
        }
    }
    if shows_costs(plan) {
        output::say(&[vec![Line::plain("All targets:")], totals(plan)].concat())?;
    }
    output::say(&conclusion(status))
}

/// The result of a dry run for JSON or YAML output: the plan, extended by the parts of the status that apply.
fn plan_document(plan: &MigratePlan, request: &DataMigrate, status: &DataMigrateStatus) -> Result<serde_json::Value> {
    let mut document = serde_json::to_value(plan).context("writing the plan")?;
    document["changes"] = json!(status.changes);
    document["report"] = json!(status.operation.report);
    document["message"] = json!(status.operation.message);
    if request.spec.relocate_tables {
        document["tables"] = json!(status.tables);
    }
    if !status.warnings.is_empty() {
        document["warnings"] = json!(status.warnings);
    }
    if request.fans_out() {
        document["targets"] = json!(status.targets);
    }
    Ok(document)
}

/// Prints the plan for one target: the files that would change, those that would still differ, warnings, and the route
/// and costs.
async fn show_target(
    client: &Client,
    origin: Origin<'_>,
    name: &str,
    request: &DataMigrate,
    status: &DataMigrateStatus,
) -> Result<()> {
    let plan = status.plan.as_ref().context("the hub's response has no plan")?;
    // A first migration adds every file, so the added files are not listed one by one.
    let is_first_copy =
        request.spec.mode.makes_new_copy() && status.changes.is_none_or(|changes| changes.previous_files == 0);
    let mut lines = vec![changes_sentence(plan, status.changes, status.operation.report.as_ref())];
    if let Some(file_report) = &status.operation.report {
        let path = origin.path(name)?;
        let max_added = if output::is_verbose() {
            u64::MAX
        } else if is_first_copy {
            0
        } else {
            NAMED_ADDITIONS
        };
        report::print_changes(client, &path, max_added).await?;
        if output::is_verbose() {
            let is_difference = |reason: &str| FileReason::named(reason).is_none_or(FileReason::is_difference);
            report::print_lines(client, &path, is_difference).await?;
        }
        let (causes, _) = outcome::causes(&[file_report], usize::MAX);
        if !causes.is_empty() {
            lines.push(Line::new(Tone::Warning, "The copy would still differ from the source:"));
        }
        lines.extend(causes);
    }
    if plan.archived.is_some() && request.spec.copy.restore_archived.is_none() {
        lines.push(Line::note("archived objects are copied, and counted in the costs, only with --restore-archived"));
    }
    lines.extend(tables(status));
    lines.extend(status.warnings.iter().map(|warning| Line::plain(format!("warning: {warning}"))));
    output::say(&[lines, details(plan)].concat())
}

/// One sentence on what the real run would do, such as `Would add 2 files and remove 1 in TARGET (3 MiB).` Without
/// `changes`, only an upper limit is known.
fn changes_sentence(plan: &MigratePlan, changes: Option<Changes>, report: Option<&Summary>) -> Line {
    let target = &plan.to_uri;
    let Some(changes) = changes else {
        let files = text::count(plan.files, "file", "files");
        return Line::plain(format!("Would copy up to {files} ({}) to {target}.", display::human_bytes(plan.bytes)));
    };
    let counts = [
        ("add", changes.added),
        ("change", changes.changed),
        ("rename", changes.renamed),
        ("remove", changes.all_removed()),
        ("compare", changes.compared.saturating_sub(changes.alike)),
    ];
    // Only the first step names the unit, as in "add 2 files and remove 1".
    let format_step = |(index, (verb, files)): (usize, (&str, u64))| match index {
        0 => format!("{verb} {}", text::count(files, "file", "files")),
        _ => format!("{verb} {}", text::number(files)),
    };
    let mut steps: Vec<String> =
        counts.into_iter().filter(|(_, files)| *files > 0).enumerate().map(format_step).collect();
    let Some(last_step) = steps.pop() else {
        // No file would change. Directories may, because the report names them although they are not counted as files.
        let changes_directories =
            report.is_some_and(|report| report.count(FileReason::Added) + report.count(FileReason::Removed) > 0);
        let what = if changes_directories { "only directories" } else { "nothing" };
        if changes.alike > 0 {
            return Line::plain(format!(
                "Would change {what} in {target}, judging by checksums, or by size, time and mode."
            ));
        }
        return Line::plain(format!("Would change {what} in {target}."));
    };
    let steps_text = if steps.is_empty() { last_step } else { format!("{} and {last_step}", steps.join(", ")) };
    // The plan's size includes the reads of all comparisons, also of the files that are not counted above.
    let bytes = if changes.alike > 0 { changes.bytes } else { plan.bytes };
    let size = if bytes > 0 { format!(" ({})", display::human_bytes(bytes)) } else { String::new() };
    let preposition = if steps_text.starts_with("add") && !steps_text.contains(" and ") { "to" } else { "in" };
    Line::plain(format!("Would {steps_text} {preposition} {target}{size}."))
}

/// The hub's notes and warnings about a plan. Each clause of its message becomes a note, except the first, which is the
/// same in every plan.
fn remarks(status: &DataMigrateStatus) -> Vec<Line> {
    let mut message = status.operation.message.as_str();
    let mut refusal = None;
    // If the real run would be refused, the last clause says why. Show that clause as a warning instead of a note.
    if let Some(DryRunRefusal { message: why, .. }) = &status.refusal
        && let Some((rest, _)) = message.strip_suffix(why).and_then(|start| start.rsplit_once("; "))
    {
        message = rest;
        refusal = Some(Line::plain(format!("warning: the real run would stop: {why}")));
    }
    let notes = status.operation.notes.iter().map(String::as_str);
    output::clauses(message).into_iter().skip(1).chain(notes).map(Line::note).chain(refusal).collect()
}

/// The last lines of a plan: the hub's remarks, and a reminder that nothing was changed.
fn conclusion(status: &DataMigrateStatus) -> Vec<Line> {
    [remarks(status), vec![Line::plain("This was a dry run: nothing was changed.")]].concat()
}

/// One line for each Iceberg table of a cutover, which says whether and how the table is relocated.
pub(super) fn tables(status: &DataMigrateStatus) -> Vec<Line> {
    let describe = |RelocatedTable { path, metadata, from, problem }: &RelocatedTable| {
        let from = from.as_deref().unwrap_or_default();
        let text = match (problem, metadata) {
            (Some(problem), _) => format!("{path} cannot be relocated: {problem}"),
            (None, Some(metadata)) => format!("{path}: register {metadata} in place of {from}"),
            (None, None) => format!("{path} can be relocated from {from}"),
        };
        // The user copies this URI into the table's catalog, so it must be neither shortened nor wrapped.
        Line::exact(Line::fact("Table", &text).text)
    };
    status.tables.iter().map(describe).collect()
}

/// Whether to show a plan's costs. They are hidden only if the plan is known to be free, no configured price applies,
/// and `-v` is not given.
fn shows_costs(plan: &MigratePlan) -> bool {
    let has_price =
        plan.legs.iter().any(|leg| leg.link.is_some()) || plan.requests.iter().any(|requests| requests.cost.is_some());
    output::is_verbose() || has_price || plan.cost != Some(0.0)
}

/// The detail lines of a plan: route, traffic, requests, archived objects, disk space, totals and the hub's reasoning.
/// Without `-v`, a local route and unpriced traffic are left out.
fn details(plan: &MigratePlan) -> Vec<Line> {
    let is_verbose = output::is_verbose();
    let mut lines = if is_verbose || plan.route != "local" { outcome::route(plan) } else { Vec::new() };

    // List what costs money: the traffic on each leg of the route, the requests, and the restores of archived objects.
    for Leg { kind, from, to, bytes, link, price_per_gb, cost } in &plan.legs {
        let price = match (link, price_per_gb.zip(*cost)) {
            (Some(link), Some((price, cost))) => format!("{} at {price} per GB (link {link})", amount(cost)),
            _ if !is_verbose => continue,
            (None, Some(_)) => "free".to_owned(),
            (_, None) => "no price".to_owned(),
        };
        let traffic = format!("{} {} from {from} to {to}: {price}", kind.as_str(), display::human_bytes(*bytes));
        lines.push(Line::fact("Traffic", &traffic));
    }
    for Requests { uri, reads, writes, cost } in
        plan.requests.iter().filter(|requests| is_verbose || requests.cost.is_some())
    {
        let price = cost.map_or_else(|| "no price, not counted".to_owned(), amount);
        let [reads, writes] = [*reads, *writes].map(text::number);
        lines.push(Line::fact("Requests", &format!("{reads} to read and {writes} to write or list at {uri}: {price}")));
    }
    if let Some(ArchivedObjects { files, bytes, cost }) = plan.archived {
        let price = cost.map_or_else(|| "no price".to_owned(), amount);
        let files = text::number(files);
        lines.push(Line::fact("Archived", &format!("{files} to restore ({}): {price}", display::human_bytes(bytes))));
    }

    // Add the disk space for Fluvial's own records, what is not copied, and the totals.
    if let Some(room) = plan.room {
        let [at_agent, at_hubs] = [room.agent_bytes, room.hub_bytes].map(display::human_bytes);
        let room = format!("about {at_agent} on the disk of {}'s agent, and {at_hubs} at each hub", plan.executor);
        lines.push(Line::fact("Room", &room));
    }
    lines.extend(plan.stays_behind.iter().map(|what| Line::fact("Not copied", what)));
    lines.extend(totals(plan));
    // Without `-v`, list the reasons for the route only if there are several, since the first merely repeats the route.
    if is_verbose || (plan.route != "local" && plan.reasons.len() > 1) {
        lines.push(Line::plain("Considered:"));
        lines.extend(plan.reasons.iter().map(|reason| Line::plain(format!("  {reason}"))));
    }
    let notes = [&plan.server_side, &plan.suggestion].into_iter().filter(|note| !note.is_empty());
    lines.extend(notes.map(|note| Line::note(note)));
    lines
}

/// Lines on the listings and requests that a sync with `--follow` needs in a month without changes, and their cost.
fn idle_month(IdleMonth { listings, requests, queue_requests }: &IdleMonth) -> Vec<Line> {
    let mut texts = vec![format!("each end is listed {} times a month while nothing changes", text::number(*listings))];
    for Requests { uri, writes, cost, .. } in requests {
        let price = cost.map_or_else(|| "no price".to_owned(), amount);
        texts.push(format!("{} requests a month to {uri}: {price}", text::number(*writes)));
    }
    if *queue_requests > 0 {
        texts.push(format!("{} requests a month to SQS", text::number(*queue_requests)));
    }
    texts.iter().map(|text| Line::fact("Following", text)).collect()
}

/// The plan's overall figures: its minimum duration, how long writers must stop, and its costs.
fn totals(plan: &MigratePlan) -> Vec<Line> {
    let min_duration = plan.seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    let mut lines = Vec::from_iter(min_duration.map(|time| Line::fact("At least", &human_duration(time))));
    if let Some(stop_time) = plan.stop_seconds.map(Duration::from_secs).map(human_duration) {
        lines.push(Line::fact("Writers", &format!("must stop for about {stop_time}, once the copy is up to date")));
    }
    if shows_costs(plan) {
        let costs = plan.cost.map_or_else(|| format!("unknown: {}", plan.unpriced.join("; ")), amount);
        let may_save = !plan.through.is_empty() && plan.cost > Some(0.0);
        lines.push(Line::fact("Costs", &costs));
        lines.extend(
            may_save.then(|| Line::note("that is the most: the relay compresses, and sends only changed chunks")),
        );
    }
    lines.extend(plan.idle_month.iter().flat_map(idle_month));
    lines
}
