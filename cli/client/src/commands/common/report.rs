//! `fluvial op report` and `dataset report`: lists the files that an operation or a scan has reported, each with the
//! reason.

use anyhow::{Context as _, Result};
use clap::ValueEnum;
use fluvial_base::copies::file_report::FileReason;
use fluvial_base::copies::transfer::ALIKE;
use fluvial_base::helpers::text::{self, csv_cell};
use kube::Client;
use serde_json::Value;

use crate::client::{self, Call};
use crate::output::{self, Line, Tone, places};

const COLUMNS: [&str; 4] = ["path", "reason", "message", "copy"];
/// How many files that are still to be compared are named without `-v`.
const NAMED_COMPARISONS: u64 = 3;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum Form {
    #[default]
    Table,
    /// A cell that a spreadsheet would take for a formula starts with an added '.
    Csv,
    Json,
}

/// An operation or dataset that has a file report.
pub(crate) struct Reporter {
    /// Its API path.
    pub path: String,
    /// The URI of the copy that this report is about. It is set only if reports on several copies are listed together.
    pub copy: Option<String>,
}

impl From<String> for Reporter {
    fn from(path: String) -> Self {
        Self { path, copy: None }
    }
}

/// Prints the file reports of `reporters` as a single table, CSV file or JSON array. The rows are streamed, not held in
/// memory.
pub(crate) async fn print(client: &Client, reporters: &[Reporter], form: Form) -> Result<()> {
    let mut row_count = 0_u64;
    let mut table = Table::default();
    if form == Form::Csv {
        output::write(csv_line(COLUMNS)?.as_bytes())?;
    }
    for Reporter { path, copy } in reporters {
        print_rows(client, path, |row| {
            row_count += 1;
            let row = &mut row.clone();
            if let Some(copy) = copy {
                row["copy"] = copy.as_str().into();
            }
            match form {
                Form::Table if copy.is_some() => Ok(table.add(row, places::as_paths(&row_text(row)))),
                Form::Table => Ok(table.add(row, row_text(row))),
                Form::Csv => csv_line(COLUMNS.map(|column| cell_text(row, column))),
                // The first row opens the JSON array, and each later one is preceded by a comma.
                Form::Json => Ok(format!("{}\n  {row}", if row_count == 1 { "[" } else { "," })),
            }
        })
        .await?;
    }
    match (form, row_count) {
        (Form::Json, 0) => output::print("[]")?,
        (Form::Json, _) => output::print("\n]")?,
        (Form::Table, 0) => eprintln!("no files to report"),
        (Form::Table, _) => output::write(table.flush().as_bytes())?,
        (Form::Csv, _) => {}
    }
    Ok(())
}

/// Prints the rows of a report whose reason `is_shown` accepts. Prints nothing for a user who may not list files.
pub(crate) async fn print_lines(client: &Client, path: &str, is_shown: impl Fn(&str) -> bool) -> Result<()> {
    let is_shown = |row: &Value| is_shown(cell_text(row, "reason")) && !output::is_quiet();
    let mut table = Table::default();
    let show =
        |row: &Value| Ok(if is_shown(row) { table.add(row, places::as_paths(&row_text(row))) } else { String::new() });
    match print_rows(client, path, show).await {
        Err(error) if client::is_forbidden(&error) => return Ok(()),
        printed => printed?,
    }
    output::write(table.flush().as_bytes())
}

/// Prints the changed files in the report of the object at `path`: `+` added, `~` changed, `>` renamed, `-` removed,
/// and `?` still to be compared.
///
/// At most `limit` added files and a few files to compare are named, and the rest are counted. Files that look alike at
/// both ends are named only with `-v`. Prints nothing for a user who may not list files.
pub(crate) async fn print_changes(client: &Client, path: &str, limit: u64) -> Result<()> {
    let mut added_count = 0;
    let mut compared_count = 0;
    let compared_limit = if output::is_verbose() { limit } else { limit.min(NAMED_COMPARISONS) };
    // This prints each row itself, in colour, and so returns no text for `print_rows` to print.
    let print_change = |row: &Value| {
        let (sign, tone) = match FileReason::named(cell_text(row, "reason")) {
            Some(FileReason::Added) => ('+', Tone::Good),
            Some(FileReason::Changed) => ('~', Tone::Warning),
            Some(FileReason::Renamed) => ('>', Tone::Plain),
            Some(FileReason::Removed) => ('-', Tone::Bad),
            Some(FileReason::Compared) if cell_text(row, "message") == ALIKE && !output::is_verbose() => {
                return Ok(String::new());
            }
            Some(FileReason::Compared) => ('?', Tone::Faint),
            _ => return Ok(String::new()),
        };
        added_count += u64::from(sign == '+');
        compared_count += u64::from(sign == '?');
        let is_over_limit = (sign == '+' && added_count > limit) || (sign == '?' && compared_count > compared_limit);
        if !is_over_limit {
            let remark = Some(cell_text(row, "message"))
                .filter(|message| !message.is_empty())
                .map(|message| format!(" ({message})"));
            output::say(&[Line::new(
                tone,
                format!("  {sign} {}{}", cell_text(row, "path"), remark.unwrap_or_default()),
            )])?;
        }
        Ok(String::new())
    };
    match print_rows(client, path, print_change).await {
        Err(error) if client::is_forbidden(&error) => return Ok(()),
        printed => printed?,
    }

    // Say how many files were not named.
    let truncated_groups = [('+', Tone::Good, added_count, limit), ('?', Tone::Faint, compared_count, compared_limit)]
        .into_iter()
        .filter(|(.., total, named)| total > named && *named > 0);
    let remainder_line = |(sign, tone, total, named): (char, Tone, u64, u64)| {
        Line::new(tone, format!("  {sign} and {} more, which -v names", text::number(total - named)))
    };
    output::say(&Vec::from_iter(truncated_groups.map(remainder_line)))
}

/// Fetches all rows of the file report of the object at `path`, without printing them.
pub(crate) async fn rows(client: &Client, path: &str) -> Result<Vec<Value>> {
    let mut rows = Vec::new();
    let keep = |row: &Value| {
        rows.push(row.clone());
        Ok(String::new())
    };
    print_rows(client, path, keep).await?;
    Ok(rows)
}

/// Streams the report of the object at `path`, and prints the text that `show` returns for each row.
async fn print_rows(client: &Client, path: &str, show: impl FnMut(&Value) -> Result<String>) -> Result<()> {
    let url = format!("{path}/report");
    let response = client::open(client, Call::get(&url, "*/*")).await?;
    crate::lines::print(response.into_body(), &url, "report", show).await
}

fn cell_text<'a>(row: &'a Value, column: &str) -> &'a str {
    row[column].as_str().unwrap_or_default()
}

/// Lines up the reasons of a report. Rows are held back in batches, so that a long reason widens its column.
#[derive(Default)]
struct Table {
    rows: Vec<(String, String)>,
    width: usize,
}

impl Table {
    const BATCH: usize = 10_000;
    /// The width of all reasons but `MetadataDropped`.
    const LEAST_WIDTH: usize = 11;

    /// Adds a row with the text that follows its reason. Returns the lines that are ready.
    fn add(&mut self, row: &Value, rest: String) -> String {
        let reason = text::plain(cell_text(row, "reason"));
        self.width = self.width.max(reason.len());
        self.rows.push((reason, rest));
        if self.rows.len() < Self::BATCH { String::new() } else { self.flush() }
    }

    /// Returns the lines of the rows that were held back.
    fn flush(&mut self) -> String {
        let width = self.width.max(Self::LEAST_WIDTH);
        self.rows.drain(..).map(|(reason, rest)| format!("{reason:<width$}") + &rest).collect()
    }
}

/// Formats what follows the reason in a row of a report: ` [COPY/]PATH[: MESSAGE]`.
fn row_text(row: &Value) -> String {
    let [path, _, message, copy] = COLUMNS.map(|column| text::plain(cell_text(row, column)));
    let slash = if copy.is_empty() { "" } else { "/" };
    let colon = if message.is_empty() { "" } else { ": " };
    format!(" {copy}{slash}{path}{colon}{message}\n")
}

fn csv_line(cells: [&str; 4]) -> Result<String> {
    let mut writer = csv::WriterBuilder::new().buffer_capacity(256).from_writer(Vec::new());
    writer.write_record(cells.map(csv_cell)).context("writing the report")?;
    Ok(String::from_utf8(writer.into_inner().context("writing the report")?)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_reason_widens_the_column_of_all_rows() {
        let mut table = Table::default();
        for reason in ["Foreign", "MetadataDropped"] {
            let row = serde_json::json!({ "reason": reason, "path": "a" });
            assert_eq!(table.add(&row, row_text(&row)), "");
        }
        assert_eq!(table.flush(), "Foreign         a\nMetadataDropped a\n");
    }

    // Promise: security/csv
    #[test]
    fn names_stay_text_in_csv() {
        assert_eq!(csv_line(["\u{1b}[2J", "a\u{202e}", "-1.5", " -1+1"]).unwrap(), "\\u001b[2J,a\\u202e,-1.5,' -1+1\n");
        assert_eq!(csv_line(["=1+1", "a,\"b\"", "x\ny", ""]).unwrap(), "'=1+1,\"a,\"\"b\"\"\",\"x\ny\",\n");
    }
}
