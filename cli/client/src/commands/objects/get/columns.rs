//! Builds the tables of datasets, Storages and AccessGrants in the client. The hub's own tables, which kubectl shows,
//! have Fluid's columns and only stored fields.

use anyhow::Result;
use fluvial_kinds::display::age;
use fluvial_kinds::kinds::data::dataset::{Dataset, DatasetCopy, DatasetPhase, DatasetStatus, scanned};
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::identity::accessgrant::AccessGrant;
use fluvial_kinds::meta::{Condition, ConditionStatus};
use fluvial_kinds::resource::Resource;
use fluvial_kinds::selector::LabelSelector;
use fluvial_kinds::uri::redacted;
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::objects;

/// Converts one response of the hub, for example from a list of objects to a table.
pub(super) type Convert = fn(Value) -> Result<Value>;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Style {
    Text,
    Count,
    Bytes,
    /// Text that only `-o wide` shows.
    Wide,
}

/// One object's part of a table. The first element has the heading, style and value of each cell between the columns
/// Name and Age. The second is the text of the column Reason.
type Row = (Vec<(&'static str, Style, Value)>, Option<String>);

/// The function that converts an object or a list of this kind to a table; `None` if the hub's table is used.
pub(super) fn of(kind: &str) -> Option<Convert> {
    match kind {
        "Dataset" => Some(|found| table(&found, dataset)),
        "Storage" => Some(|found| table(&found, storage)),
        "AccessGrant" => Some(|found| table(&found, access_grant)),
        _ => None,
    }
}

/// Converts an object or a list of objects to a table in the hub's format. `row` supplies the cells of each.
fn table<R: Resource>(found: &Value, row: fn(&R) -> Row) -> Result<Value> {
    let mut columns = Vec::new();
    let mut rows = Vec::new();
    for item in found["items"].as_array().map_or(std::slice::from_ref(found), Vec::as_slice) {
        let object: R = objects::decode(item)?;
        let (mut cells, reason) = row(&object);
        let meta = object.meta();
        let age = meta.creation_timestamp.map(|created| age(created, Timestamp::now().max(created)));
        cells.insert(0, ("Name", Style::Text, json!(meta.name)));
        cells.extend([("Age", Style::Wide, json!(age)), ("Reason", Style::Text, json!(reason))]);
        if columns.is_empty() {
            columns.extend(cells.iter().map(|(name, style, _)| definition(name, *style)));
        }
        let cells: Vec<Value> = cells.into_iter().map(|(.., cell)| cell).collect();
        rows.push(json!({ "cells": cells, "object": { "metadata": { "namespace": meta.namespace } } }));
    }
    Ok(json!({ "metadata": found["metadata"], "columnDefinitions": columns, "rows": rows }))
}

/// A column definition in the format of the hub's tables.
fn definition(name: &str, style: Style) -> Value {
    let kind = if matches!(style, Style::Count | Style::Bytes) { "integer" } else { "string" };
    let description = (style == Style::Bytes).then_some("bytes");
    json!({ "name": name, "type": kind, "description": description, "priority": u8::from(style == Style::Wide) })
}

/// The message of the condition `kind`, if that condition is false.
fn unmet_message(conditions: &[Condition], kind: &str) -> Option<String> {
    conditions
        .iter()
        .find(|condition| condition.kind == kind && condition.status == ConditionStatus::False)
        .map(|condition| condition.message.clone())
}

/// Builds a dataset's row for `fluvial get`. The column Reason shows its most important problem.
fn dataset(dataset: &Dataset) -> Row {
    let empty_status = DatasetStatus::default();
    let redundancy = dataset.redundancy();
    let status = dataset.status.as_ref().unwrap_or(&empty_status);
    let state = match status.phase {
        DatasetPhase::Failed => "Failed",
        _ if redundancy.risk.is_some() => "AtRisk",
        _ if !status.outside.is_empty() => "NotGranted",
        DatasetPhase::Bound | DatasetPhase::Updating => "Ready",
        DatasetPhase::DataMigrating => "Copying",
        DatasetPhase::NotBound | DatasetPhase::Pending => "Pending",
    };
    // Before the first scan, a zero means that the number is unknown.
    let number_cell = |number: u64| if status.root.is_some() || number > 0 { json!(number) } else { json!("-") };
    let wanted_suffix = redundancy.wanted.map(|count| format!("/{count}")).unwrap_or_default();
    // Count copies as a CopyRule does: leave out those in `status.outside`, the locations that the namespace is no
    // longer granted.
    let is_ungranted =
        |copy: &&DatasetCopy| status.has_current(copy) && status.outside.iter().any(|outside| outside.uri == copy.uri);
    let ungranted_copies =
        if redundancy.wanted.is_some() { status.homes.iter().filter(is_ungranted).count() } else { 0 };
    let copies = (redundancy.copies as usize).saturating_sub(ungranted_copies);
    let sources: Vec<String> = dataset.sources().iter().map(|source| redacted(&source.mount_point)).collect();
    let cells = vec![
        ("Size", Style::Bytes, number_cell(status.total_bytes)),
        ("Files", Style::Count, number_cell(status.files)),
        ("Version", Style::Count, number_cell(status.version)),
        ("Copies", Style::Count, json!(format!("{copies}{wanted_suffix}"))),
        ("State", Style::Text, json!(state)),
        ("Cached", Style::Wide, json!(status.cache_states.get("cachedPercentage"))),
        ("Source", Style::Text, json!(sources.join(","))),
        ("Root", Style::Wide, json!(status.root)),
    ];

    // The reason is the first of: why the dataset is not ready, a risk of loss, a problem with a source, a missing
    // grant.
    let unready_reason = match state {
        "Failed" | "Pending" => {
            unmet_message(&status.conditions, scanned::CONDITION).or_else(|| unmet_message(&status.conditions, "Ready"))
        }
        _ => None,
    };
    let missing_grant = || status.outside.first().map(|place| place.reason.clone());
    (
        cells,
        unready_reason
            .or(redundancy.risk)
            .or_else(|| status.source_problem().map(str::to_owned))
            .or_else(missing_grant),
    )
}

/// Builds a Storage's row for `fluvial get`. The column Reason shows why it is unreachable or not ready. `status.homes`
/// is the number of copies in it.
fn storage(storage: &Storage) -> Row {
    let status = storage.status.clone().unwrap_or_default();
    let (state, reason) = match (status.outage, unmet_message(&status.conditions, "Ready")) {
        (Some(outage), _) => ("Unreachable", Some(outage.message)),
        _ if storage.spec.draining => (if status.homes == 0 { "Drained" } else { "Draining" }, None),
        (_, Some(reason)) => ("NotReady", Some(reason)),
        _ => ("Ready", None),
    };
    // The hub hides the usage from a team, since it includes other teams' copies. Show a dash then.
    let usage_cell = |number: u64| if status.observed_generation > 0 { json!(number) } else { json!("-") };
    let cells = vec![
        ("Cluster", Style::Text, json!(storage.spec.cluster)),
        ("Uri", Style::Text, json!(redacted(&storage.spec.uri))),
        ("Copies", Style::Count, usage_cell(status.homes)),
        ("Used", Style::Bytes, usage_cell(status.used_bytes)),
        ("State", Style::Text, json!(state)),
    ];
    (cells, reason)
}

/// Builds an AccessGrant's row for `fluvial get`: its namespaces, and the clusters, Storages, repositories and folders
/// that it lets them use.
fn access_grant(AccessGrant { spec, .. }: &AccessGrant) -> Row {
    let cell = |names: &[String], selector: &Option<LabelSelector>| {
        let labels = selector.iter().map(LabelSelector::to_string).filter(|text| !text.is_empty());
        let entries: Vec<String> = names.iter().cloned().chain(labels).collect();
        json!(if entries.is_empty() { "-".to_owned() } else { entries.join(",") })
    };
    let paths = spec.storage_paths.iter().map(|granted| format!("{}:{}", granted.storage, granted.path));
    let storages: Vec<String> = spec.storages.iter().cloned().chain(paths).collect();
    let folders: Vec<String> =
        spec.folders.iter().map(|folder| format!("{}:{}", folder.cluster, folder.path)).collect();
    let cells = vec![
        ("Namespaces", Style::Text, cell(&spec.namespaces, &spec.namespace_selector)),
        ("Clusters", Style::Text, cell(&spec.clusters, &spec.cluster_selector)),
        ("Storages", Style::Text, cell(&storages, &spec.storage_selector)),
        ("Repositories", Style::Text, cell(&spec.repositories, &spec.repository_selector)),
        ("Folders", Style::Text, cell(&folders, &None)),
    ];
    (cells, None)
}
