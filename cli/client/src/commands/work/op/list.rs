//! `fluvial op list`: the operations of all kinds in one table, newest first.

use std::cmp::Reverse;

use anyhow::Result;
use fluvial_base::copies::transfer::Changes;
use fluvial_base::helpers::text;
use fluvial_kinds::display::age;
use jiff::Timestamp;
use kube::Client;
use serde_json::Value;

use crate::client::JSON;
use crate::commands::common::operation::dataset_of;
use crate::commands::common::outcome::work_of;
use crate::commands::common::times::when;
use crate::commands::objects::get::{self, ObjectFilter};
use crate::kinds::Kind;
use crate::output::{self, places};

const HEADINGS: [&str; 7] = ["NAMESPACE", "KIND", "DATASET", "STATE", "SUBMITTED", "NAME", "RESULT"];
const WIDE_HEADINGS: [&str; 8] = ["NAMESPACE", "NAME", "KIND", "DATASET", "PHASE", "DONE", "AGE", "REASON"];

/// Prints the operations of all `kinds` in one table, newest first.
pub(super) async fn print(client: &Client, kinds: &[&Kind], filter: ObjectFilter<'_>, wide: bool) -> Result<()> {
    // Within a single namespace, skip the column NAMESPACE.
    let first_column = usize::from(filter.namespace.is_some());
    let mut rows = Vec::new();
    for kind in kinds {
        let mut list = get::fetch(client, kind, filter, JSON).await?;
        for item in list["items"].as_array_mut().into_iter().flatten() {
            item["kind"] = kind.kind.as_str().into();
            // Creation times are whole seconds. Operations from the same second are ordered by their last change.
            let revision = item["metadata"]["resourceVersion"].as_str().and_then(|text| text.parse::<u64>().ok());
            let mut row = if wide { wide_row(item) } else { row(item) };
            rows.push(((creation_time(item), revision), row.split_off(first_column)));
        }
    }
    if rows.is_empty() {
        eprintln!("no operations found");
        return Ok(());
    }
    rows.sort_by_key(|(order, _)| Reverse(*order));
    let rows = rows.into_iter().map(|(_, row)| row).collect();
    output::print(&if wide {
        output::full_table(&WIDE_HEADINGS[first_column..], rows, &[])
    } else {
        output::narrow_table(&HEADINGS[first_column..], rows)
    })
}

fn creation_time(operation: &Value) -> Option<Timestamp> {
    operation["metadata"]["creationTimestamp"].as_str()?.parse().ok()
}

fn phase(operation: &Value) -> String {
    text::plain(operation["status"]["phase"].as_str().unwrap_or("Pending"))
}

/// How much of an operation's bytes are done, as a percentage; `-` if the total is unknown.
fn percent(operation: &Value) -> String {
    let bytes = |field: &str| operation["status"]["progress"][field].as_u64().unwrap_or(0);
    // A job does not report progress.
    output::percent(bytes("bytesDone"), if operation["kind"] == "DataProcess" { 0 } else { bytes("bytesTotal") })
}

/// The reason and the message of the operation's problem, or else of the operation itself.
fn reason_and_message(operation: &Value) -> [String; 2] {
    let status = &operation["status"];
    let source = if status["problem"].is_object() { &status["problem"] } else { status };
    ["reason", "message"].map(|field| output::cell(&source[field]))
}

/// An operation's cells for the columns in `HEADINGS`.
fn row(operation: &Value) -> Vec<String> {
    let status = &operation["status"];
    let [reason, message] = reason_and_message(operation);
    let is_held_up = status["problem"].is_object();
    let state = if is_held_up {
        "Stalled".to_owned()
    } else {
        match phase(operation).as_str() {
            "Pending" if reason == "Following" => reason,
            // `percent` returns `-` for an unknown total, which is left out here.
            "Executing" => format!("Running {}", percent(operation)).trim_end_matches(" -").to_owned(),
            phase => phase.to_owned(),
        }
    };
    // The result of a finished sync begins with the counts of its changed files.
    let changes = serde_json::from_value::<Changes>(status["changes"].clone()).ok();
    let result = match changes {
        Some(changes) if status["reason"] == "Synced" => format!("{}; {message}", changes.counts()),
        _ if is_held_up => format!("{}: {message}", output::cell(&status["problem"]["reason"])),
        _ => message,
    };
    vec![
        output::cell(&operation["metadata"]["namespace"]),
        work_of(operation),
        dataset_of(operation).map_or_else(|| "-".to_owned(), text::plain),
        state,
        creation_time(operation).map(when).unwrap_or_default(),
        output::cell(&operation["metadata"]["name"]),
        places::as_paths(result.trim_start_matches("; ")),
    ]
}

/// An operation's cells for the columns in `WIDE_HEADINGS`.
fn wide_row(operation: &Value) -> Vec<String> {
    let mut reason = reason_and_message(operation).to_vec();
    reason.retain(|part| !part.is_empty());
    vec![
        output::cell(&operation["metadata"]["namespace"]),
        output::cell(&operation["metadata"]["name"]),
        work_of(operation),
        dataset_of(operation).map_or_else(|| "-".to_owned(), text::plain),
        phase(operation),
        percent(operation),
        creation_time(operation).map(|created| age(created, Timestamp::now().max(created))).unwrap_or_default(),
        reason.join(": "),
    ]
}
