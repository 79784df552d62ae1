//! `fluvial search`: finds datasets and files in the catalog without SQL.

use anyhow::Result;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use fluvial_base::helpers::text;
use fluvial_kinds::display;
use kube::Client;
use serde_json::{Value, json};

use crate::client::{self, JSON};
use crate::output;

#[derive(Debug, Args)]
pub struct Arguments {
    /// Part of a dataset's name, description, labels, annotations, owner, tags, sources, columns or README; part of a
    /// file's name or, with a slash, of its path; or a file's digest. `*` stands for any text. The order of the words,
    /// their case and their accents do not matter.
    #[arg(value_parser = NonEmptyStringValueParser::new(), required = true)]
    text: Vec<String>,
    /// Search only this namespace. Default: all.
    #[arg(short, long)]
    namespace: Option<String>,
    /// Find only datasets.
    #[arg(long, conflicts_with_all = ["files", "all_versions"])]
    datasets: bool,
    /// Find only files.
    #[arg(long)]
    files: bool,
    /// Also find the files of earlier versions.
    #[arg(long)]
    all_versions: bool,
    /// Show at most this many datasets, and as many files.
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u16).range(1..))]
    limit: u16,
    /// The output format.
    #[arg(short, long, value_enum, default_value = "table")]
    output: output::Form,
}

/// Sends the search to the hub, and prints the matching datasets and files.
pub(crate) async fn run(client: &Client, arguments: Arguments) -> Result<()> {
    let text = arguments.text.join(" ");
    let limit = arguments.limit.to_string();
    let options = [
        Some(("text", text.as_str())),
        Some(("limit", limit.as_str())),
        arguments.namespace.as_deref().map(|namespace| ("namespace", namespace)),
        arguments.datasets.then_some(("only", "datasets")),
        arguments.files.then_some(("only", "files")),
        arguments.all_versions.then_some(("allVersions", "true")),
    ];
    let url = client::with_query("/apis/fluvial.io/v1alpha1/search", options.into_iter().flatten());
    let answer = client::get(client, &url, JSON).await?;
    let rows_of = |list: &str| answer[list].as_array().map_or(&[][..], Vec::as_slice);
    for (truncation_flag, noun) in [("moreDatasets", "datasets"), ("moreFiles", "files")] {
        if answer[truncation_flag] == true {
            eprintln!("more {noun} match than the {limit} shown: raise --limit, or search for a longer text");
        }
    }
    rows_of("warnings").iter().for_each(|warning| eprintln!("warning: {}", output::cell(warning)));
    if arguments.output != output::Form::Table {
        return output::value(&json!({ "datasets": rows_of("datasets"), "files": rows_of("files") }), arguments.output);
    }
    print_table(rows_of("datasets"), &["namespace", "name", "files", "size", "matches"], &[2, 3])?;
    // Say so if nothing matched, and put a blank line between two tables.
    match (rows_of("datasets").is_empty(), rows_of("files").is_empty()) {
        (true, true) => eprintln!("nothing matches \"{}\"", text::plain(&text)),
        (false, false) => output::print("\n")?,
        _ => {}
    }
    print_table(rows_of("files"), &["namespace", "dataset", "version", "size", "path"], &[2, 3])
}

/// Describes which fields of a dataset matched. If only the name did, the dataset's description is added.
fn matched_fields(hit: &Value) -> String {
    let describe_match = |found: &Value| match output::cell(&found["field"]) {
        field if field == "name" => field,
        field => format!("{field}: {}", output::cell(&found["text"])),
    };
    let fields: Vec<String> = hit["matches"].as_array().into_iter().flatten().map(describe_match).collect();
    match hit["description"].as_str() {
        Some(description) if fields == ["name"] => format!("name ({})", text::plain(description)),
        _ => fields.join("; "),
    }
}

/// Prints the given columns of the search results; nothing if there are no rows.
fn print_table(rows: &[Value], columns: &[&str], right_aligned: &[usize]) -> Result<()> {
    if rows.is_empty() {
        return Ok(());
    }
    let cell = |row: &Value, column: &str| match row[column].as_u64() {
        Some(bytes) if column == "size" => display::human_bytes(bytes),
        _ if column == "matches" => matched_fields(row),
        _ => output::cell(&row[column]),
    };
    let headings: Vec<String> = columns.iter().map(|column| column.to_uppercase()).collect();
    let rows = rows.iter().map(|row| columns.iter().map(|column| cell(row, column)).collect()).collect();
    output::print(&output::table(&headings, rows, right_aligned))
}
