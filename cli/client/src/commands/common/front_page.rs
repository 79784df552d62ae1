//! What the hub knows about a dataset's contents, owner and readers, as `describe`, `diff` and `share` show it.

use anyhow::{Context as _, Result};
use fluvial_base::contents::changes::ColumnChange;
use fluvial_base::contents::{Column, Contents, Table};
use fluvial_base::helpers::text::{self, number};
use fluvial_kinds::answers::about::{About, Availability, Reader};
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::resource::Resource as _;
use kube::Client;

use super::times::when;
use crate::client::{self, JSON};
use crate::objects;
use crate::output::{Line, Tone};

/// The maximum number of tables in a summary.
const TABLES: usize = 10;
/// The maximum number of columns that a summary shows for one table.
const COLUMNS: usize = 24;
/// The maximum number of unreadable files that a summary names.
const SKIPPED: usize = 5;
/// The maximum number of README lines in a summary.
const README_LINES: usize = 12;
/// The maximum number of changed columns that a diff lists.
const CHANGES: usize = 50;

/// The query parameter that makes the hub wait up to 3 seconds for the description of a version's tables, which is
/// ready shortly after the scan.
pub(crate) const WAIT: (&str, &str) = ("wait", "3");

/// Fetches a dataset's `about` subresource: its owner, readers, tables and README.
pub(crate) async fn get(client: &Client, namespace: &str, name: &str, query: &[(&str, &str)]) -> Result<Box<About>> {
    let url = format!("{}/about", objects::path(&Dataset::INFO, namespace, Some(name)));
    let answer = client::get(client, &client::with_query(&url, query.iter().copied()), JSON).await?;
    serde_json::from_value(answer).context("reading the hub's response")
}

/// Lists who may read a dataset, in one line. Administrators can always read, so they end the list.
pub(crate) fn readers(readers: &[Reader]) -> String {
    let named = readers.iter().map(|reader| format!("{} {}", reader.kind.to_lowercase(), reader.name));
    Vec::from_iter(named.chain(["the fleet's administrators".to_owned()])).join(", ")
}

/// Summarises the dataset `name`. `flag` is the namespace option to append to suggested commands, and may be empty.
pub(crate) fn summary(about: &About, name: &str, flag: &str) -> Vec<Line> {
    let mut lines = Vec::new();
    lines.extend(about.changed_time.map(|time| Line::fact("Changed", &when(time))));
    lines.extend(about.owner.as_ref().map(|owner| Line::fact("Owner", owner)));
    lines.extend(about.readers.as_ref().map(|all| Line::fact("Readers", &readers(all))));
    // If the current version's tables are not described, say why, and which earlier version the tables below are from.
    if !matches!(about.contents_state, Availability::Described | Availability::Off) && about.version.is_some() {
        let earlier = about.contents_version.map(|number| format!("; these are of version {number}"));
        lines.push(Line::fact("Tables", &(about.contents_message.clone() + &earlier.unwrap_or_default())));
    }
    if let Some(contents) = &about.contents {
        lines.extend(table_lines(contents, name));
        lines.extend(readme_lines(contents, name, flag));
    }
    lines
}

/// An indented line that continues the labelled line above it.
fn continued(text: &str) -> Line {
    Line::plain(format!("{:12}{text}", ""))
}

fn faint(text: &str) -> Line {
    Line::new(Tone::Faint, format!("  {text}"))
}

/// The lines that describe the tables of the dataset `name`, and the files that could not be read. Long lists are cut
/// short.
fn table_lines(contents: &Contents, name: &str) -> Vec<Line> {
    let mut lines = Vec::new();
    for table in contents.tables.iter().take(TABLES) {
        lines.push(Line::fact("Table", &table_summary(table)));
        let mut columns: Vec<String> = table.columns.iter().take(COLUMNS).map(column_summary).collect();
        columns.extend((table.columns.len() > COLUMNS).then(|| format!("and {} more", table.columns.len() - COLUMNS)));
        lines.push(continued(&columns.join(", ")));
    }
    if contents.tables.len() > TABLES || contents.tables.iter().any(|table| table.columns.len() > COLUMNS) {
        let table_count = text::count(contents.tables.len() as u64, "table", "tables");
        lines.push(faint(&format!(
            "To list all columns of {table_count}: fluvial query \"select * from columns where dataset = '{name}'\""
        )));
    }
    for skipped in contents.skipped.iter().take(SKIPPED) {
        lines.push(Line {
            tone: Tone::Warning,
            ..Line::fact("Not read", &format!("{}: {}", shown_path(&skipped.path), skipped.reason))
        });
    }
    let gaps = contents.gaps();
    if gaps.hide_columns() {
        lines.push(Line { tone: Tone::Warning, ..Line::fact("Incomplete", &gaps.summary()) });
    }
    if contents.skipped.len() > SKIPPED {
        let which = if contents.unnamed_paths() > 0 { "the first" } else { "all" };
        lines.push(faint(&format!(
            "To list {which} {} paths: fluvial query \"select * from skipped_paths where dataset = '{name}'\"",
            number(contents.skipped.len() as u64)
        )));
    }
    lines
}

/// A path within the dataset for display. The dataset's root has an empty path, and is shown as `/`.
fn shown_path(path: &str) -> &str {
    if path.is_empty() { "/" } else { path }
}

/// A table's path, followed by its format and its numbers of files, partitions and rows.
fn table_summary(table: &Table) -> String {
    let facts = [
        Some(table.format.clone()),
        table.files.filter(|files| *files != 1).map(|files| format!("{} files", number(files))),
        table.partitions.map(|count| text::count(count, "partition", "partitions")),
        table.rows.map(|rows| {
            format!("{}{}", if table.rows_estimated { "about " } else { "" }, text::count(rows, "row", "rows"))
        }),
        (table.unread_files > 0).then(|| format!("{} not read", text::count(table.unread_files, "file", "files"))),
        table.columns_uncertain.then(|| "uncertain columns".to_owned()),
    ];
    let note = if table.note.is_empty() { String::new() } else { format!("; {}", table.note) };
    format!("{} ({}{note})", shown_path(&table.path), Vec::from_iter(facts.into_iter().flatten()).join(", "))
}

/// A column's name and type, and its range of values if it partitions the table.
fn column_summary(column: &Column) -> String {
    let partition = match column.partition.as_ref().map(|range| (&range.first, &range.last)) {
        Some((Some(first), Some(last))) => format!(" (partitions {first} to {last})"),
        Some(_) => " (partitions)".to_owned(),
        None => String::new(),
    };
    format!("{} {}{partition}", column.name, column.data_type)
}

/// The first lines of the dataset's README as plain text, followed by the command that prints the rest.
/// `namespace_flag` is appended to that command.
fn readme_lines(contents: &Contents, name: &str, namespace_flag: &str) -> Vec<Line> {
    let Some(readme) = &contents.readme else { return Vec::new() };
    let mut source_lines = readme.text.lines().map(str::trim_end).filter(|line| !line.is_empty()).peekable();
    // Skip YAML front matter, which model cards have.
    if source_lines.next_if_eq(&"---").is_some() {
        source_lines.find(|line| *line == "---");
    }
    // Strip Markdown's heading and bold marks, and cut each line at 400 bytes.
    let format_line = |(index, line): (usize, &str)| {
        let line = line.trim_start_matches('#').trim_start().replace("**", "");
        let line = &line[..line.floor_char_boundary(400)];
        if index == 0 { Line::fact("README", line) } else { continued(line) }
    };
    let mut lines: Vec<Line> = source_lines.by_ref().take(README_LINES).enumerate().map(format_line).collect();
    lines.extend(
        source_lines
            .next()
            .map(|_| faint(&format!("To read on: fluvial dataset cat {name} {}{namespace_flag}", readme.path))),
    );
    lines
}

/// Lists the columns that differ between two versions, one on each line: `+` for added, `-` for removed, and `~` for a
/// changed type.
pub(crate) fn column_changes(changes: &[ColumnChange]) -> String {
    let line = |ColumnChange { table, column, data_type, old_type, files, example }: &ColumnChange| {
        let (mark, types) = match (old_type, data_type) {
            (Some(old), Some(new)) => ('~', format!("{old} -> {new}")),
            (None, new) => ('+', new.clone().unwrap_or_default()),
            (old, None) => ('-', old.clone().unwrap_or_default()),
        };
        let files = if *files > 1 { format!(" ({} files, such as {example})", number(*files)) } else { String::new() };
        text::plain(&format!("  {mark} {column} ({types}) in {}{files}", shown_path(table))) + "\n"
    };
    let more =
        if changes.len() > CHANGES { format!("  and {} more\n", changes.len() - CHANGES) } else { String::new() };
    format!("Columns:\n{}{more}", changes.iter().take(CHANGES).map(line).collect::<String>())
}

#[cfg(test)]
mod tests {
    use fluvial_base::contents::Skipped;

    use super::*;

    #[test]
    fn a_summary_offers_only_the_paths_that_are_known() {
        let contents = Contents { skipped: vec![Skipped::default(); 6], skipped_files: 900, ..Contents::default() };
        let texts = Vec::from_iter(table_lines(&contents, "d").into_iter().map(|line| line.text)).join("\n");
        assert!(texts.contains("900 files skipped") && texts.contains("To list the first 6 paths"), "{texts}");
    }
}
