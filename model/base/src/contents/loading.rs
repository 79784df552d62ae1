//! The line of Python that loads a dataset.

use super::{Contents, Dialect, Table};
use crate::helpers::text::plain_lines;

const FILESYSTEM: &str = "fsspec.filesystem(\"fluvial\")";

/// Returns a line of Python that loads the dataset's largest table that pandas can read. If there is none, the line
/// only opens the dataset with the SDK.
pub fn python_line(namespace: &str, name: &str, contents: Option<&Contents>) -> String {
    let tables = contents.iter().flat_map(|contents| &contents.tables);
    let calls = tables.filter_map(|table| Some((table, pandas_call(namespace, name, table)?)));
    match calls.max_by_key(|(table, _)| table.bytes) {
        Some((table, call)) => {
            let is_part = table.load_path != table.path && table.files != Some(1);
            let remark = if is_part { "  # only one of the table's files" } else { "" };
            let modules = if splits_url(&table.load_path) { "fsspec, pandas" } else { "pandas" };
            format!("import {modules}; table = pandas.{call}{remark}")
        }
        None => {
            let arguments = format!("{}, {}", literal(name), literal(namespace));
            format!("import fluvial; dataset = fluvial.Client().get_dataset({arguments})")
        }
    }
}

/// The call that reads a table with pandas, such as `read_parquet(URL)`. `None` if pandas cannot read it.
fn pandas_call(namespace: &str, name: &str, table: &Table) -> Option<String> {
    let path = format!("{namespace}/{name}/{}", table.load_path);
    let path = path.trim_end_matches('/');
    let url = match table.format.as_str() {
        _ if !splits_url(path) => literal(&format!("fluvial://{path}")),
        "parquet" => format!("{}, filesystem={FILESYSTEM}", literal(path)),
        _ => format!("{FILESYSTEM}.open({}, compression=\"infer\")", literal(path)),
    };
    let decoding = table.dialect.as_ref().map(|dialect| decoding_options(dialect, path)).unwrap_or_default();
    match (table.format.as_str(), &table.dialect) {
        ("parquet", _) => Some(format!("read_parquet({url})")),
        // A file that ends in `.arrow` may be a stream, which pandas cannot read.
        ("arrow", _) if table.load_path.ends_with(".feather") => Some(format!("read_feather({url})")),
        ("jsonl", _) => Some(format!("read_json({url}, lines=True{decoding})")),
        ("json", _) => Some(format!("read_json({url}{decoding})")),
        ("json-objects", _) => None,
        (_, Some(dialect)) => Some(format!("read_csv({url}{}){}", csv_options(dialect, path), csv_cleanup(dialect))),
        _ => None,
    }
}

/// Whether fsspec would take a URL with this path for a chain of URLs. The path is then given to the filesystem itself.
fn splits_url(path: &str) -> bool {
    path.contains("::")
}

/// The keyword arguments with which pandas decodes a text, each with a leading comma.
fn decoding_options(dialect: &Dialect, path: &str) -> String {
    let extension = path.rsplit('.').next().unwrap_or_default();
    let is_inferred =
        |name: &str| matches!((name, extension), ("gzip", "gz") | ("bz2", "bz2") | ("xz", "xz") | ("zstd", "zst"));
    let compression = dialect.compression.as_deref().filter(|name| !is_inferred(name));
    let options = [
        compression.map(|name| format!(", compression={}", literal(name))),
        dialect.encoding.as_deref().map(|encoding| format!(", encoding={}", literal(encoding))),
        dialect.has_invalid_bytes.then(|| ", encoding_errors=\"replace\"".to_owned()),
    ];
    options.into_iter().flatten().collect()
}

/// The keyword arguments that `read_csv` needs for a dialect, each with a leading comma.
fn csv_options(dialect: &Dialect, path: &str) -> String {
    let options = [
        (dialect.delimiter != ',').then(|| format!(", sep={}", literal(&dialect.delimiter.to_string()))),
        Some(decoding_options(dialect, path)),
        dialect.has_single_quotes.then(|| ", quotechar=\"'\"".to_owned()),
        dialect.has_padded_names.then(|| ", skipinitialspace=True".to_owned()),
        dialect.is_unquoted.then(|| ", quoting=3".to_owned()),
        (dialect.skipped_lines > 0).then(|| format!(", skiprows={}", dialect.skipped_lines)),
        dialect.has_comments.then(|| ", comment=\"#\"".to_owned()),
        dialect.has_trailing_delimiter.then(|| ", index_col=False".to_owned()),
        (!dialect.has_header).then(|| ", header=None".to_owned()),
    ];
    options.into_iter().flatten().collect()
}

/// The calls that give the result of `read_csv` the names and the rows that the catalog has.
fn csv_cleanup(dialect: &Dialect) -> String {
    let calls = [
        dialect.has_padded_names.then_some(".rename(columns=str.strip)"),
        dialect.has_commented_header.then_some(".rename(columns=lambda name: name.removeprefix(\"# \"))"),
        dialect.has_empty_rows.then_some(".dropna(how=\"all\")"),
    ];
    calls.into_iter().flatten().collect()
}

/// Quotes text as a Python string literal without control characters. JSON's escapes are valid in Python.
fn literal(text: &str) -> String {
    plain_lines(&serde_json::Value::from(text).to_string())
}
