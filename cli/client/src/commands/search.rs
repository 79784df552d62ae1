//! `fluvial search`: finds datasets and files in the catalog without SQL.

use std::path::PathBuf;

use anyhow::{Context as _, Result};
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use fluvial_base::manifest::Digest;
use kube::Client;
use serde_json::{Value, json};

use super::query;
use crate::{client, output};

#[derive(Debug, Args)]
pub struct Arguments {
    /// Part of a dataset's name, description, labels, annotations, creator, tags or sources; part of a file's name or,
    /// with a slash, of its path; or a file's digest. `*` stands for any text. Words may come in any order and case.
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

fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// The SQL condition that `column` contains `text`. It has two patterns: a loose one without escapes, which can use the
/// file index, and an exact one.
fn contains(column: &str, text: &str) -> String {
    let pattern = |text: &str| literal(&format!("%{}%", text.replace('*', "%")));
    // LIKE ignores the case of ASCII letters only.
    let has_cases = |c: char| !c.is_ascii() && (c.is_lowercase() || c.is_uppercase());
    let indexed = pattern(&text.replace(|c| has_cases(c) || c == '\\', "_"));
    if text.contains(has_cases) {
        let glob = literal(&format!("*{}*", text.chars().map(any_case).collect::<String>()));
        return format!("({column} LIKE {indexed} AND {column} GLOB {glob})");
    }
    let escaped = text.replace('\\', "\\\\").replace('%', "\\%").replace('_', "\\_");
    format!("({column} LIKE {indexed} AND {column} LIKE {} ESCAPE '\\')", pattern(&escaped))
}

/// The GLOB pattern for a character in either case.
fn any_case(c: char) -> String {
    if !c.is_alphabetic() && !matches!(c, '?' | '[') {
        return c.into();
    }
    let cases = [c.to_lowercase().to_string(), c.to_uppercase().to_string()];
    format!("[{c}{}]", cases.into_iter().filter(|case| case.chars().count() == 1).collect::<String>())
}

/// The condition that every word of `text` matches.
fn all_words(text: &str, condition: impl Fn(&str) -> String) -> String {
    let conditions: Vec<String> = text.split_whitespace().map(&condition).collect();
    if conditions.is_empty() { condition(text) } else { conditions.join(" AND ") }
}

fn dataset_query(text: &str) -> String {
    let condition = all_words(text, describes_dataset);
    format!("SELECT namespace, name, files, total_bytes AS size, description FROM datasets WHERE {condition}")
}

fn describes_dataset(text: &str) -> String {
    let has = |column| contains(column, text);
    let related =
        |table, column| format!("(namespace, name) IN (SELECT namespace, dataset FROM {table} WHERE {})", has(column));
    // Search only the values of Fluvial's own keys. Otherwise a search for `description` would match every dataset that
    // has one.
    let pairs = |column| {
        let pair = has("iif(key LIKE 'fluvial.io/%', value, key || '=' || value)");
        format!("({column} != '{{}}' AND EXISTS (SELECT 1 FROM json_each({column}) WHERE {pair}))")
    };
    let conditions = [
        has("name"),
        has("creator"),
        pairs("labels"),
        pairs("annotations"),
        related("sources", "uri"),
        related("versions", "nullif(tags, '[]')"),
    ];
    format!("({})", conditions.join(" OR "))
}

fn file_query(text: &str, all_versions: bool) -> String {
    let condition = match text.to_ascii_lowercase().parse::<Digest>() {
        // Files are often named after a hash, so match the name as well as the digest.
        Ok(digest) if all_versions => {
            format!("(digest = '{digest}' AND version > 0 OR name LIKE '{digest}%' AND version >= 1)")
        }
        Ok(digest) => format!("(digest = '{digest}' OR name LIKE '{digest}%')"),
        Err(_) => {
            let column = if text.contains('/') { "path" } else { "name" };
            all_words(text, |word| contains(column, word.trim_start_matches('/')))
                + if all_versions { " AND version > 0" } else { "" }
        }
    };
    format!("SELECT namespace, dataset, version, path, size, modified_at, digest FROM files WHERE {condition}")
}

/// Runs a query, which must end with its `WHERE` clause so that the namespace can be appended. Tells the user if there
/// are more rows than `--limit`.
async fn find(client: &Client, arguments: &Arguments, what: &str, sql: &str) -> Result<Vec<Value>> {
    let limit = usize::from(arguments.limit);
    let within = arguments.namespace.as_ref().map(|it| format!("AND namespace = {}", literal(it))).unwrap_or_default();
    let sql = format!("{sql} {within} /* sqlite */ LIMIT {}", limit + 1);
    let answer = query::ask(client, &sql, query::Form::Json, "linearizable").await;
    let answer = answer.with_context(|| format!("searching {what}"))?;
    let mut rows: Vec<Value> = serde_json::from_slice(&answer).context("reading the hub's response")?;
    if rows.len() > limit {
        eprintln!("more than {limit} {what} match: raise --limit, or search for a longer text");
        rows.truncate(limit);
    }
    Ok(rows)
}

/// Says how many datasets a search by digest could not cover. A hub of an earlier release does not know.
async fn warn_of_missing_digests(client: &Client, arguments: &Arguments) {
    const LACKING: &str = "FROM datasets WHERE lacks_digests = 1";
    let counted = find(client, arguments, "datasets", &format!("SELECT count(*) AS n {LACKING}")).await;
    if let Some(count @ 1..) = counted.ok().and_then(|rows| rows.first()?["n"].as_u64()) {
        eprintln!(
            "warning: {} could not be searched fully, because a file has no digest until it is copied; to list them: \
             fluvial query 'SELECT namespace, name {LACKING}'",
            output::count(count, "dataset", "datasets")
        );
    }
}

fn print_table(rows: &[Value], columns: &[&str], right_aligned: &[usize]) -> Result<()> {
    if rows.is_empty() {
        return Ok(());
    }
    let cell = |row: &Value, column: &str| match row[column].as_u64() {
        Some(bytes) if column == "size" => output::bytes(bytes),
        _ => output::cell(&row[column]),
    };
    let headings: Vec<String> = columns.iter().map(|column| column.to_uppercase()).collect();
    let rows = rows.iter().map(|row| columns.iter().map(|column| cell(row, column)).collect()).collect();
    output::print(&output::table(&headings, rows, right_aligned))
}

pub(crate) async fn run(kubeconfig: Option<PathBuf>, arguments: Arguments) -> Result<()> {
    let client = client::connect(kubeconfig).await?;
    let (text, is_table) = (&arguments.text.join(" "), arguments.output == output::Form::Table);
    let (mut datasets, mut files) = (Vec::new(), Vec::new());
    if !arguments.files {
        datasets = find(&client, &arguments, "datasets", &dataset_query(text)).await?;
    }
    if is_table {
        print_table(&datasets, &["namespace", "name", "files", "size", "description"], &[2, 3])?;
    }
    if !arguments.datasets {
        files = find(&client, &arguments, "files", &file_query(text, arguments.all_versions)).await?;
    }
    if !arguments.datasets && text.to_ascii_lowercase().parse::<Digest>().is_ok() {
        warn_of_missing_digests(&client, &arguments).await;
    }
    if !is_table {
        return output::value(&json!({ "datasets": datasets, "files": files }), arguments.output);
    }
    match (datasets.is_empty(), files.is_empty()) {
        (true, true) => eprintln!("nothing matches \"{}\"", output::plain(text)),
        (false, false) => output::print("\n")?,
        _ => {}
    }
    print_table(&files, &["namespace", "dataset", "version", "size", "path"], &[2, 3])
}
