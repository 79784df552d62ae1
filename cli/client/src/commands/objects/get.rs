//! `fluvial get`: prints objects of any kind, as the hub's table or in full.

mod columns;

use anyhow::{Context as _, Result};
use clap::{Args, ValueEnum};
use fluvial_base::helpers::text;
use fluvial_kinds::display;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::resource::Resource as _;
use kube::Client;
use serde_json::{Value, json};

use self::columns::Convert;
use super::shared_datasets;
use crate::args::Namespace;
use crate::client::{self, JSON, TABLE};
use crate::kinds::{Kind, Kinds};
use crate::output;

/// Objects per page. The hub holds a page in memory while it responds.
const PAGE: &str = "1000";

/// The output format.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum Form {
    #[default]
    Table,
    /// A table with every column, nothing cut, and sizes in bytes.
    Wide,
    Json,
    Yaml,
    /// KIND/NAME, one per line.
    Name,
}

#[derive(Debug, Args)]
pub struct Arguments {
    /// A kind, or several separated by commas: plural, singular or short name.
    #[arg(value_name = "KIND[,KIND]")]
    kind: String,
    /// Only the object with this name.
    name: Option<String>,
    #[command(flatten)]
    namespace: Namespace,
    /// In all namespaces.
    #[arg(short = 'A', long, conflicts_with_all = ["namespace", "name"])]
    all_namespaces: bool,
    /// Only objects with these labels, such as tier=hot,region!=eu.
    #[arg(short = 'l', long, conflicts_with = "name")]
    selector: Option<String>,
    #[arg(short, long, value_enum, default_value_t)]
    output: Form,
}

/// Which objects of a kind to fetch.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ObjectFilter<'a> {
    pub namespace: Option<&'a str>,
    pub name: Option<&'a str>,
    pub labels: Option<&'a str>,
    pub fields: Option<&'a str>,
}

pub(crate) async fn run(client: &Client, arguments: Arguments) -> Result<()> {
    let known = Kinds::discover(client).await?;
    let kinds = arguments.kind.split(',').map(|word| known.named(word)).collect::<Result<Vec<&Kind>>>()?;
    let which = ObjectFilter {
        namespace: (!arguments.all_namespaces).then(|| arguments.namespace.of(client)),
        name: arguments.name.as_deref(),
        labels: arguments.selector.as_deref(),
        fields: None,
    };
    show(client, &kinds, which, arguments.output).await
}

/// Prints the objects of the given kinds.
///
/// # Errors
/// If an API call fails, or a named object does not exist.
pub(crate) async fn show(client: &Client, kinds: &[&Kind], filter: ObjectFilter<'_>, form: Form) -> Result<()> {
    match form {
        Form::Table | Form::Wide => {
            let mut table_texts = Vec::new();
            for kind in kinds {
                let table = fetch_table(client, kind, filter).await?;
                let is_wide = form == Form::Wide;
                let has_several_kinds = kinds.len() > 1;
                match text(&table, kind, filter, is_wide, has_several_kinds) {
                    Some(text) => table_texts.push(text),
                    None if has_several_kinds => {}
                    None => eprintln!("no {} found{}", kind.plural, namespace_suffix(kind, filter)),
                }
            }
            output::print(&table_texts.join("\n"))
        }
        Form::Json | Form::Yaml => {
            let form = if form == Form::Json { output::Form::Json } else { output::Form::Yaml };
            let mut items = Vec::new();
            for kind in kinds {
                let mut response = fetch_visible(client, kind, filter, JSON, Ok).await?;
                if kind.is_secret() {
                    output::hide_secrets(&mut response);
                    for_each_item(&mut response, output::hide_secrets);
                }
                // A single kind is printed as the hub returned it. Several kinds are merged into one `List`.
                if let [_] = kinds {
                    return output::value(&response, form);
                }
                match response.get_mut("items").map(Value::take) {
                    Some(Value::Array(list)) => items.extend(list),
                    _ => items.push(response),
                }
            }
            output::value(&json!({ "apiVersion": "v1", "kind": "List", "items": items }), form)
        }
        Form::Name => {
            let mut lines = String::new();
            for kind in kinds {
                let table = fetch_visible(client, kind, filter, TABLE, Ok).await?;
                for row in rows(&table) {
                    lines.push_str(&kind.object(meta(row, "name")));
                    lines.push('\n');
                }
            }
            output::print(&lines)
        }
    }
}

/// Fetches objects as a table, with the client's own columns if it has some for this kind.
async fn fetch_table(client: &Client, kind: &Kind, which: ObjectFilter<'_>) -> Result<Value> {
    match columns::of(&kind.kind) {
        Some(convert) => fetch_visible(client, kind, which, JSON, convert).await,
        None => fetch_visible(client, kind, which, TABLE, Ok).await,
    }
}

/// The cells of one object's row, each with its heading.
pub(crate) async fn cells(client: &Client, kind: &Kind, which: ObjectFilter<'_>) -> Result<Vec<(String, String)>> {
    let table = fetch_table(client, kind, which).await?;
    let wide = false;
    let with_heading =
        |column: &Column<'_>| (column.name.to_owned(), cell(&table, &table["rows"][0], column.index, wide));
    Ok(columns(&table, wide).iter().map(with_heading).collect())
}

/// The text of a cell. With `-o wide` it is exact, and otherwise written for people.
fn cell(table: &Value, row: &Value, index: usize, wide: bool) -> String {
    let cell = &row["cells"][index];
    let definition = &table["columnDefinitions"][index];
    match (cell.as_u64(), byte_unit(definition)) {
        _ if wide => output::cell(cell),
        (Some(bytes), Some(unit)) => format!("{}{unit}", display::human_bytes(bytes)),
        (Some(files), None) if definition["name"] == "Files" => text::number(files),
        _ => output::places::as_paths(&output::cell(cell)),
    }
}

/// The suffix ` in namespace NAME` for a message; empty if no single namespace applies.
fn namespace_suffix(kind: &Kind, which: ObjectFilter<'_>) -> String {
    match which.namespace {
        Some(namespace) if kind.namespaced => format!(" in namespace {namespace}"),
        _ => String::new(),
    }
}

/// Calls `edit` on each item of a list.
fn for_each_item(list: &mut Value, mut edit: impl FnMut(&mut Value)) {
    for item in list.get_mut("items").and_then(Value::as_array_mut).into_iter().flatten() {
        edit(item);
    }
}

fn rows(table: &Value) -> impl Iterator<Item = &Value> {
    table.get("rows").and_then(Value::as_array).into_iter().flatten()
}

/// A metadata field of the object in a table row; empty if it is missing.
fn meta<'a>(row: &'a Value, field: &str) -> &'a str {
    row.pointer("/object/metadata").and_then(|meta| meta.get(field)).and_then(Value::as_str).unwrap_or_default()
}

/// Fetches objects like [`fetch_as`]. If the user is forbidden to list datasets, returns the datasets that are shared
/// with them instead.
async fn fetch_visible(
    client: &Client,
    kind: &Kind,
    filter: ObjectFilter<'_>,
    accept: &'static str,
    convert: Convert,
) -> Result<Value> {
    let lists_datasets = kind.kind == Dataset::INFO.kind && filter.name.is_none();
    let refusal = match fetch_as(client, kind, filter, accept, convert).await {
        Err(error) if lists_datasets && client::is_forbidden(&error) => error,
        fetched => return fetched,
    };
    let mut names = match shared_datasets::names(client).await {
        Err(error) if client::is_forbidden(&error) => Vec::new(),
        names => names?,
    };
    if names.is_empty() {
        return Err(refusal);
    }
    names.retain(|dataset| filter.namespace.is_none_or(|namespace| namespace == dataset.namespace));
    if names.is_empty() {
        anyhow::bail!("your datasets are in other namespaces: choose one with -n, or add -A for all ({refusal:#})");
    }
    convert(shared_datasets::list(client, kind, names, filter.labels, accept).await?)
}

/// Fetches one object, or all pages of a list merged into one.
pub(crate) async fn fetch(
    client: &Client,
    kind: &Kind,
    which: ObjectFilter<'_>,
    accept: &'static str,
) -> Result<Value> {
    fetch_as(client, kind, which, accept, Ok).await
}

/// Fetches one object, or all pages of a list merged into one. Each response passes through `convert` before the next
/// page is requested.
async fn fetch_as(
    client: &Client,
    kind: &Kind,
    filter: ObjectFilter<'_>,
    accept: &'static str,
    convert: Convert,
) -> Result<Value> {
    if let Some(name) = filter.name {
        let namespace = filter.namespace.unwrap_or_else(|| client.default_namespace());
        let path = client::with_query(&kind.one(namespace, name)?, [client::VISIBLE]);
        return convert(client::get(client, &path, accept).await?);
    }
    let path = kind.collection(filter.namespace)?;
    let mut query = vec![("limit", PAGE)];
    // Ask for only the objects that the user may see, except for datasets. For those, `fetch_visible` queries the
    // catalog, which also knows the individually shared ones.
    if kind.kind != Dataset::INFO.kind {
        query.push(client::VISIBLE);
    }
    query.extend(filter.labels.map(|labels| ("labelSelector", labels)));
    query.extend(filter.fields.map(|fields| ("fieldSelector", fields)));
    let mut merged_list = convert(client::get(client, &client::with_query(&path, query.clone()), accept).await?)?;
    let entries_field = if merged_list.get("rows").is_some() { "rows" } else { "items" };
    while let Some(continue_token) =
        merged_list.pointer("/metadata/continue").and_then(Value::as_str).map(str::to_owned)
    {
        let pairs = query.iter().copied().chain([("continue", continue_token.as_str())]);
        let mut page = convert(client::get(client, &client::with_query(&path, pairs), accept).await?)?;
        // A selector can leave the first pages empty. An empty page may have no columns, so start over with this page.
        if merged_list[entries_field][0].is_null() {
            merged_list = page;
            continue;
        }
        let page_entries = page.get_mut(entries_field).map(Value::take);
        if let (Some(Value::Array(entries)), Some(Value::Array(page_entries))) =
            (merged_list.get_mut(entries_field), page_entries)
        {
            entries.extend(page_entries);
        }
        // Take over the page's metadata, which has the token of the next page if there is one.
        if let (Some(fields), Some(metadata)) = (merged_list.as_object_mut(), page.get_mut("metadata")) {
            fields.insert("metadata".to_owned(), metadata.take());
        }
    }
    Ok(merged_list)
}

/// Renders the hub's table as aligned text; `None` if it has no rows. `wide` shows every column uncut, and `with_kind`
/// prefixes each name with its kind.
pub(crate) fn text(
    table: &Value,
    kind: &Kind,
    filter: ObjectFilter<'_>,
    wide: bool,
    with_kind: bool,
) -> Option<String> {
    let columns = columns(table, wide);
    let has_namespace_column = kind.namespaced && filter.namespace.is_none();
    let mut lines = Vec::new();
    for row in rows(table) {
        let mut line = if has_namespace_column { vec![text::plain(meta(row, "namespace"))] } else { Vec::new() };
        line.extend(columns.iter().map(|Column { index, .. }| {
            let text = cell(table, row, *index, wide);
            if with_kind && *index == 0 { kind.object(&text) } else { text }
        }));
        lines.push(line);
    }
    if lines.is_empty() {
        return None;
    }
    let column_offset = usize::from(has_namespace_column);
    let right_aligned: Vec<usize> = columns
        .iter()
        .enumerate()
        .filter(|(_, column)| column.is_number)
        .map(|(position, _)| position + column_offset)
        .collect();
    let mut headings = if has_namespace_column { vec!["NAMESPACE".to_owned()] } else { Vec::new() };
    headings.extend(columns.iter().map(|column| column.name.to_uppercase()));
    Some(if wide {
        output::full_table(&headings, lines, &right_aligned)
    } else {
        output::table(&headings, lines, &right_aligned)
    })
}

/// The suffix for the sizes in a column: `/s` for a rate, empty for plain bytes, and `None` if the column counts no
/// bytes.
///
/// This is told from the column's description, which names its field, such as `status.usedBytes`.
fn byte_unit(column: &Value) -> Option<&'static str> {
    let field = column["description"].as_str()?.to_ascii_lowercase();
    if !field.contains("bytes") {
        return None;
    }
    Some(if field.contains("persecond") { "/s" } else { "" })
}

/// A column of the hub's table.
struct Column<'a> {
    /// The position of the column's cell in each row.
    index: usize,
    name: &'a str,
    is_number: bool,
}

/// The columns to show: all if `wide` is set, otherwise those of priority 0.
fn columns(table: &Value, wide: bool) -> Vec<Column<'_>> {
    let definitions = table.get("columnDefinitions").and_then(Value::as_array).into_iter().flatten().enumerate();
    definitions
        .filter(|(_, column)| wide || column.get("priority").and_then(Value::as_i64).unwrap_or(0) == 0)
        .filter_map(|(index, column)| {
            let is_number = matches!(column.get("type").and_then(Value::as_str), Some("integer" | "number"));
            Some(Column { index, name: column.get("name")?.as_str()?, is_number })
        })
        .collect()
}

/// Prints the objects of the kind named `word`, for kind-specific commands.
///
/// # Errors
/// As [`show`], or if the kind is unknown.
pub(crate) async fn one_kind(client: &Client, word: &str, which: ObjectFilter<'_>, form: Form) -> Result<()> {
    let kinds = Kinds::discover(client).await?;
    let kind = kinds.named(word).context("finding the kind on the hub")?;
    show(client, &[kind], which, form).await
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kind() -> Kind {
        Kind {
            group: "fluvial.io".into(),
            version: "v1alpha1".into(),
            kind: "Placement".into(),
            plural: "placements".into(),
            singular: "placement".into(),
            short_names: vec![],
            namespaced: true,
        }
    }

    #[test]
    fn a_table_shows_the_hubs_columns() {
        let table = json!({
            "columnDefinitions": [
                { "name": "Name", "type": "string", "priority": 0 },
                { "name": "Datasets", "type": "integer", "priority": 0 },
                { "name": "Root", "type": "string", "priority": 11 },
            ],
            "rows": [{ "cells": ["p", 12, "abc"], "object": { "metadata": { "name": "p", "namespace": "n" } } }],
        });
        let here = ObjectFilter { namespace: Some("n"), ..ObjectFilter::default() };
        assert_eq!(text(&table, &kind(), here, false, false).unwrap(), "NAME   DATASETS\np            12\n");
        assert_eq!(
            text(&table, &kind(), ObjectFilter::default(), true, true).unwrap(),
            "NAMESPACE   NAME                     DATASETS   ROOT\nn           placement.fluvial.io/p         12   abc\n"
        );
        assert_eq!(text(&json!({ "rows": [] }), &kind(), here, false, false), None);
    }
}
