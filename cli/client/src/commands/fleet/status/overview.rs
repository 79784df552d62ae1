//! Lays out `fluvial status` for a person: the data first, then what is running and what is wrong, and last the fleet.

use std::time::Duration;

use fluvial_base::helpers::text;
use fluvial_kinds::answers::attention::{Checked, DEFAULT_LIMIT, Item, MAX_TOTAL, standing};
use fluvial_kinds::display::{self, human_duration};
use serde_json::{Value, json};

use crate::commands::common::attention::LastSuccess;
use crate::commands::common::times::when;
use crate::output::{self, places};

/// Rows shown in each list.
pub(super) const MAX_ROWS: usize = DEFAULT_LIMIT;
/// The keys of the sections about the data. Rows in these sections, and in those of [`WORK`], are normal and signal no
/// problem.
const DATA: [&str; 2] = ["copies", "datasets"];
const WORK: [&str; 3] = ["scans", "running", "syncs"];
const FLEET: [&str; 3] = ["hubs", "clusters", "storages"];
/// A cache that is fuller than this many per cent is worth a look.
const NEARLY_FULL: f64 = 90.0;

/// One table of `fluvial status`, with its key in the JSON output.
pub(super) struct Section {
    pub key: String,
    title: String,
    /// The rows. Without `total`, more than [`MAX_ROWS`] mean that the list was cut short, and the rest is not shown.
    pub rows: Vec<Value>,
    /// How many rows there are in all, if that is known.
    total: Option<usize>,
    /// What to do about the rows.
    pub advice: String,
}

impl Section {
    pub(super) fn new(key: &str, title: &str, rows: Vec<Value>) -> Self {
        Self { key: key.to_owned(), title: title.to_owned(), rows, total: None, advice: String::new() }
    }

    /// The section for the items of one of the hub's checks. It has only the columns that these items fill.
    pub(super) fn of_check(check: &Checked, items: &[&Item], is_for_people: bool) -> Self {
        let has_times = items.iter().any(|item| item.since.is_some());
        let row = |item: &&Item| {
            let kind = item.work.as_ref().map(|work| if is_for_people { work } else { &item.kind });
            let time_column = if check.check == "failed" { "ended" } else { "since" };
            let cells = [
                ("namespace", (!item.namespace.is_empty()).then(|| json!(item.namespace))),
                ("name", Some(json!(item.name))),
                ("kind", kind.map(|kind| json!(kind))),
                ("state", Some(json!(item.state))),
                (time_column, has_times.then(|| json!(item.since))),
                ("reason", Some(json!(item.message))),
            ];
            Value::Object(cells.into_iter().filter_map(|(column, cell)| Some((column.to_owned(), cell?))).collect())
        };
        let has_more = check.total > items.len() && !output::is_verbose();
        let more = if has_more { "\nTo list more: `fluvial status -v`" } else { "" };
        let advice = items.first().map(|item| format!("What to do: {}.{more}", item.remedy)).unwrap_or_default();
        Self {
            total: Some(check.total),
            advice,
            ..Self::new(&check.check, &check.title, items.iter().map(row).collect())
        }
    }

    pub(super) fn shown_rows(&self) -> &[Value] {
        if self.total.is_some() { &self.rows } else { &self.rows[..self.rows.len().min(MAX_ROWS)] }
    }

    /// What follows the title if the list was cut short.
    fn truncation_note(&self) -> String {
        let shown = self.shown_rows().len();
        match self.total {
            Some(total) if total > shown => {
                let at_least = if total >= MAX_TOTAL { "at least " } else { "" };
                format!(" (the first {shown} of {at_least}{})", text::number(total as u64))
            }
            None if self.rows.len() > shown => format!(" (the first {shown})"),
            _ => String::new(),
        }
    }
}

/// Formats the status: the tables that are worth showing, then a few closing sentences. Without `-v`, healthy parts of
/// the fleet get no table.
pub(super) fn text(sections: &[Section], successes: &[LastSuccess]) -> String {
    let rows = |key: &str| sections.iter().find(|section| section.key == key).map_or(&[][..], |section| &section.rows);
    let mut shown_sections: Vec<&Section> = sections
        .iter()
        .filter(|section| !section.rows.is_empty())
        .filter(|section| is_shown(section, rows("copies")))
        // A scan that fails or is overdue is listed as a problem instead.
        .filter(|section| section.key != "scans" || section.rows.len() > rows("unlisted").len())
        .collect();
    shown_sections.sort_by_key(|section| Topic::of(section));

    // Close with sentences on what needs attention, the last successes, and the fleet.
    let is_running = !rows("running").is_empty() || !rows("scans").is_empty();
    // Without `-v`, a section about the fleet is shown only if something in it is wrong.
    let has_problems = shown_sections.iter().any(|section| match Topic::of(section) {
        Topic::Problems => true,
        Topic::Fleet => !output::is_verbose(),
        Topic::Data | Topic::Work => false,
    });
    let mut closing_lines = Vec::new();
    if DATA.into_iter().chain(["scans", "unlisted"]).all(|key| rows(key).is_empty()) {
        closing_lines.push("There is no data yet. To make a first copy: fluvial sync ./FOLDER --to TARGET".to_owned());
    }
    let is_behind = rows("copies").iter().any(|row| row["standing"] == standing::BEHIND);
    closing_lines.extend(match (is_running, has_problems) {
        (false, false) if is_behind => {
            Some("Nothing is running. To update a copy that is behind, repeat its sync.".to_owned())
        }
        (false, false) => Some("Nothing is running, and nothing needs attention.".to_owned()),
        (true, false) => Some("Nothing needs attention.".to_owned()),
        (_, true) => None,
    });
    closing_lines.extend(successes.iter().filter_map(last_success));
    closing_lines.extend(fleet_ready_line(rows("hubs"), rows("clusters")));
    shown_sections.into_iter().map(table).collect::<String>() + &closing_lines.join("\n")
}

/// What a section is about. The topics are printed in this order.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Topic {
    Data,
    Work,
    Problems,
    Fleet,
}

impl Topic {
    /// The topic of `section`. A section that is in none of the lists of keys reports problems.
    fn of(section: &Section) -> Self {
        if DATA.contains(&section.key.as_str()) {
            Self::Data
        } else if WORK.contains(&section.key.as_str()) {
            Self::Work
        } else if FLEET.contains(&section.key.as_str()) {
            Self::Fleet
        } else {
            Self::Problems
        }
    }
}

/// Whether `section` gets a table. Without `-v`, the healthy parts of the fleet are hidden, and so are the datasets if
/// the table of `copies` shows them all.
fn is_shown(section: &Section, copies: &[Value]) -> bool {
    if output::is_verbose() {
        return true;
    }
    let has_copy = |dataset: &Value| {
        copies.iter().any(|copy| copy["dataset"] == dataset["name"] && copy["namespace"] == dataset["namespace"])
    };
    match section.key.as_str() {
        "datasets" => !section.rows.iter().all(has_copy),
        "hubs" => section.rows.iter().any(|hub| hub["state"] != "Ready" || hub["role"] == "learner"),
        "clusters" => {
            section.rows.iter().any(|row| row["state"] != "Ready" || row["full_percent"].as_f64() > Some(NEARLY_FULL))
        }
        "storages" => false,
        _ => true,
    }
}

/// A sentence such as `Last backup: …`. If there never was one, it is shown only with `-v`.
fn last_success(LastSuccess { what, time, .. }: &LastSuccess) -> Option<String> {
    let when = time.map(when).or_else(|| output::is_verbose().then(|| "none".to_owned()))?;
    Some(format!("Last {what}: {when}."))
}

/// A sentence such as `The fleet is ready: 3 hubs and the cluster a.` Returns `None` if there is no cluster, or a hub
/// or cluster is not ready.
fn fleet_ready_line(hubs: &[Value], clusters: &[Value]) -> Option<String> {
    if clusters.is_empty() || hubs.iter().chain(clusters).any(|row| row["state"] != "Ready") {
        return None;
    }
    let hubs_text = (!hubs.is_empty()).then(|| format!("{} and ", text::count(hubs.len() as u64, "hub", "hubs")));
    let names: Vec<String> = clusters.iter().map(|cluster| output::cell(&cluster["name"])).collect();
    let clusters_text = match &names[..] {
        [only] => format!("the cluster {only}"),
        [_, _] | [_, _, _] => format!("the clusters {}", names.join(", ")),
        _ if names.len() > MAX_ROWS => format!("more than {MAX_ROWS} clusters"),
        _ => format!("{} clusters", names.len()),
    };
    Some(format!("The fleet is ready: {}{clusters_text}.", hubs_text.unwrap_or_default()))
}

/// Converts one of the hub's copies to the columns that people see, with the time in words.
fn copy_row(row: &Value) -> Value {
    let is_source = row["source"] == row["uri"];
    let state = &row["standing"];
    let synced = row["verified_at"].as_str().and_then(|time| time.parse().ok()).map(when);
    let source = if is_source { json!("(the copy itself)") } else { row["source"].clone() };
    let namespace = &row["namespace"];
    let dataset = &row["dataset"];
    let uri = &row["uri"];
    json!({ "namespace": namespace, "dataset": dataset, "source": source, "copy": uri, "state": state, "last synced": synced })
}

/// Formats a value for a table. A column's suffix `_bytes`, `_seconds` or `_percent` chooses the format, and times are
/// shown as ages.
fn format_cell(column: &str, value: &Value) -> String {
    match column.split_once('_') {
        Some((_, "bytes")) => display::human_bytes(value.as_u64().unwrap_or(0)),
        Some((_, "seconds")) => human_duration(Duration::from_secs(value.as_u64().unwrap_or(0))),
        Some((_, "percent")) => value.as_f64().map_or_else(|| "-".to_owned(), |share| format!("{}%", share.floor())),
        None if let ("ended" | "since", Some(time)) = (column, value.as_str()) => {
            time.parse().map_or_else(|_| text::plain(time), when)
        }
        None if let ("files", Some(files)) = (column, value.as_u64()) => text::number(files),
        _ => places::as_paths(&output::cell(value)),
    }
}

/// The heading of a column: as a rule, the first word of its name in upper case.
fn heading(column: &str) -> String {
    match column.split('_').next().unwrap_or(column) {
        "ended" => "LAST TRIED".to_owned(),
        "total" => "SIZE".to_owned(),
        word => word.to_uppercase(),
    }
}

/// Formats a section as a table with its title and advice. The namespace column is left out if all rows are in
/// `default`.
pub(super) fn table(section: &Section) -> String {
    let Section { key, title, advice, .. } = section;
    let truncation_note = section.truncation_note();
    let rows: Vec<Value> =
        section.shown_rows().iter().map(|row| if key == "copies" { copy_row(row) } else { row.clone() }).collect();
    let Some(first_row) = rows.first().and_then(Value::as_object) else { return String::new() };
    let is_one_namespace = rows.iter().all(|row| row["namespace"] == "default");
    let columns: Vec<&String> = first_row.keys().filter(|column| *column != "namespace" || !is_one_namespace).collect();
    let headings: Vec<String> = columns.iter().map(|column| heading(column)).collect();
    let cells = rows.iter().map(|row| columns.iter().map(|column| format_cell(column, &row[column])).collect());
    let advice = if advice.is_empty() { String::new() } else { output::sentence(advice) + "\n" };
    format!("{title}{truncation_note}:\n{}{advice}\n", output::table(&headings, cells.collect(), &[]))
}
