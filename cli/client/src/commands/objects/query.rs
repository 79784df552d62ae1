//! `fluvial query`: SQL over the catalog, in the requested output format.

use std::fs::File;
use std::io::{IsTerminal as _, Read, stdin, stdout};
use std::path::PathBuf;

use anyhow::{Context as _, Result, bail};
use clap::error::ErrorKind;
use clap::{Args, ValueEnum};
use fluvial_base::helpers::text;
use http::Method;
use kube::Client;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::client::{self, Call, JSON};
use crate::output;

/// The query endpoint.
pub(crate) const QUERY: &str = "/apis/fluvial.io/v1alpha1/query";
/// The endpoint that lists tables and columns.
const SCHEMA: &str = "/apis/fluvial.io/v1alpha1/query/schema";
/// The hub's limit for the length of a statement.
const MAX_STATEMENT_BYTES: usize = 64 * 1024;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Form {
    Table,
    Json,
    Csv,
    /// An Arrow IPC stream.
    Arrow,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Consistency {
    Linearizable,
    Stale,
}

#[derive(Debug, Args)]
pub struct Arguments {
    /// One SELECT, as in PostgreSQL or SQLite. Without it, or with `-`, it is read from standard input.
    #[arg(conflicts_with_all = ["schema", "file"])]
    sql: Option<String>,
    /// Read the statement from a file.
    #[arg(short, long, value_name = "FILE", conflicts_with = "schema")]
    file: Option<PathBuf>,
    /// List the tables and their columns.
    #[arg(long)]
    schema: bool,
    /// The output format. Defaults to a table on a terminal, otherwise JSON.
    #[arg(short, long, value_enum)]
    output: Option<Form>,
    #[arg(long, value_enum, default_value = "linearizable")]
    consistency: Consistency,
}

/// Reads an SQL statement without its byte order mark. Fails if it exceeds the hub's limit.
fn read_statement(input: impl Read) -> Result<String> {
    let text = std::io::read_to_string(input.take(MAX_STATEMENT_BYTES as u64 + 1))?;
    if text.len() > MAX_STATEMENT_BYTES {
        bail!("a statement has at most {MAX_STATEMENT_BYTES} bytes");
    }
    Ok(text.trim_start_matches('\u{feff}').to_owned())
}

impl Arguments {
    /// Reads the statement from the argument, the file or standard input. Exits with a usage error if there is none.
    fn sql(&self) -> Result<String> {
        let sql = match (&self.sql, &self.file) {
            (Some(sql), _) if sql != "-" => return Ok(sql.clone()),
            (_, Some(path)) if path.as_os_str() != "-" => {
                let read = File::open(path).map_err(anyhow::Error::from).and_then(read_statement);
                return read.with_context(|| format!("reading {}", path.display()));
            }
            (None, None) if stdin().is_terminal() => String::new(),
            _ => read_statement(stdin()).context("reading standard input")?,
        };
        if sql.trim().is_empty() {
            let message =
                "give a statement as an argument, with --file or on standard input; --schema lists the tables\n";
            clap::Error::raw(ErrorKind::MissingRequiredArgument, message).exit();
        }
        Ok(sql)
    }
}

/// Runs the statement, or lists the schema, and prints the result in the chosen format.
pub(crate) async fn run(kubeconfig: Option<PathBuf>, arguments: Arguments) -> Result<()> {
    let is_terminal = stdout().is_terminal();
    let form = arguments.output.unwrap_or(if is_terminal { Form::Table } else { Form::Json });
    if form == Form::Arrow && is_terminal {
        bail!("-o arrow writes raw bytes and cannot print to a terminal: redirect to a file or pipe to a program");
    }
    let sql = (!arguments.schema).then(|| arguments.sql()).transpose()?;
    let client = client::connect(kubeconfig).await?;
    let Some(sql) = sql else { return print_schema(&client, form).await };
    let consistency = match arguments.consistency {
        Consistency::Linearizable => "linearizable",
        Consistency::Stale => "stale",
    };
    let response = client::open(&client, query_request(&sql, form, consistency)).await?;
    let headers = response.headers().clone();
    let answer = client::collect(QUERY, response).await?;
    let printed = match form {
        Form::Table => {
            let answer = serde_json::from_slice(&answer).context("reading the hub's response")?;
            output::print(&table(&answer))
        }
        Form::Json => output::print(String::from_utf8_lossy(&answer).trim_end()),
        Form::Csv | Form::Arrow => output::write(&answer),
    };
    // Warnings come last, so that a long result does not scroll them away.
    client::print_warnings(&headers);
    printed
}

/// Runs one of the program's own queries, which are written for SQLite's rules, and returns the raw response in the
/// format `form`.
pub(crate) async fn ask(client: &Client, sql: &str, form: Form, consistency: &str) -> Result<Vec<u8>> {
    Ok(client::bytes(client, query_request(&format!("/* sqlite */ {sql}"), form, consistency)).await?)
}

/// As [`ask`], but decodes each row from an object with a field for each column.
pub(crate) async fn rows<T: DeserializeOwned>(client: &Client, sql: &str, consistency: &str) -> Result<Vec<T>> {
    serde_json::from_slice(&ask(client, sql, Form::Json, consistency).await?).context("reading the hub's response")
}

/// Builds the POST request that runs `sql` and asks for the result in the format `form`.
fn query_request(sql: &str, form: Form, consistency: &str) -> Call<'static> {
    let format = match form {
        Form::Table => "table",
        Form::Json => "json",
        Form::Csv => "csv",
        Form::Arrow => "arrow",
    };
    let body = json!({ "sql": sql, "format": format, "consistency": consistency }).to_string().into_bytes();
    Call { method: Method::POST, path: QUERY, content: Some((JSON, body)), accept: "*/*" }
}

/// Formats a query result as aligned text. `answer` has the form `{"columns": [{name, type}], "rows": [[…]]}`.
pub(crate) fn table(answer: &Value) -> String {
    let list = |field: &str| answer.get(field).and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default();
    let text = |column: &Value, field: &str| column.get(field).and_then(Value::as_str).unwrap_or_default().to_owned();
    let columns = list("columns");
    let headings: Vec<String> = columns.iter().map(|column| text::plain(&text(column, "name"))).collect();
    let rows: Vec<&[Value]> =
        list("rows").iter().map(|row| row.as_array().map(Vec::as_slice).unwrap_or_default()).collect();
    // Computed columns have no declared type, so infer it from the values.
    let is_numeric = |index: usize| {
        let mut cells = rows.iter().filter_map(|row| row.get(index)).filter(|cell| !cell.is_null()).peekable();
        cells.peek().is_some() && cells.all(Value::is_number)
    };
    let right_aligned: Vec<usize> = (0..columns.len()).filter(|index| is_numeric(*index)).collect();
    output::full_table(
        &headings,
        rows.iter().map(|row| row.iter().map(output::cell).collect()).collect(),
        &right_aligned,
    )
}

/// Prints the catalog's tables and columns.
async fn print_schema(client: &Client, form: Form) -> Result<()> {
    let schema = client::get(client, SCHEMA, JSON).await?;
    let rows = columns(&schema);
    match form {
        Form::Json => output::value(&schema, output::Form::Json),
        Form::Table => output::print(&output::full_table(&["TABLE", "COLUMN", "TYPE", "DESCRIPTION"], rows, &[])),
        Form::Csv => {
            // Names of tables, columns and types hold nothing that needs quotes.
            let lines: Vec<String> = rows.iter().map(|row| row[..3].join(",") + "\n").collect();
            output::print(&format!("table,column,type\n{}", lines.concat()))
        }
        Form::Arrow => bail!("--schema supports only the table, json and csv formats"),
    }
}

/// Flattens the hub's schema into one row for each column: its table, name, type and description.
fn columns(schema: &Value) -> Vec<Vec<String>> {
    let list = |value: &Value, field: &str| value.get(field).and_then(Value::as_array).cloned().unwrap_or_default();
    let text = |value: &Value, field: &str| value.get(field).map(output::cell).unwrap_or_default();
    let tables = list(schema, "tables");
    let rows_of = |table: &Value| -> Vec<Vec<String>> {
        let row = |column: &Value| {
            vec![text(table, "name"), text(column, "name"), text(column, "type"), text(column, "description")]
        };
        list(table, "columns").iter().map(row).collect()
    };
    tables.iter().flat_map(rows_of).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_right_aligned_and_nulls_are_blank() {
        let answer = json!({
            "columns": [{ "name": "name", "type": "text" }, { "name": "n", "type": "" }, { "name": "x", "type": "text" }],
            "rows": [["a", 1, null], ["b\n", 200, "y"]],
        });
        assert_eq!(table(&answer), "name     n   x\na        1\nb\\n    200   y\n");
        assert_eq!(table(&json!({ "columns": [{ "name": "n", "type": "" }], "rows": [] })), "n\n");
    }

    #[test]
    fn a_schema_is_a_row_per_column() {
        let schema = json!({ "tables": [{ "name": "t", "columns": [
            { "name": "a", "type": "text", "description": "A." }, { "name": "b", "type": "real" },
        ] }] });
        assert_eq!(columns(&schema), [["t", "a", "text", "A."], ["t", "b", "real", ""]]);
    }
}
