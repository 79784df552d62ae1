//! The support archive of `fluvial doctor --bundle`.
//!
//! Invariant: the archive has only the data that is listed in this file. It has no specs, annotations or Secrets,
//! because users put credentials there.

use std::path::Path;

use anyhow::{Context as _, Result};
use kube::Client;
use serde_json::{Value, json};

use super::judge::Examination;
use crate::client::{self, Call};
use crate::commands::objects::query;

const MAX_ROWS: usize = 2000;
/// The SQL tables in the archive, each with an `order by` expression that puts the most interesting rows first.
const TABLES: [(&str, &str); 11] = [
    ("clusters", "state = 'Ready'"),
    ("storages", "name"),
    ("links", "name"),
    ("datasets", "phase = 'Bound'"),
    ("placements", "name"),
    ("cache_locations", "phase = 'Ready'"),
    ("mounts", "phase = 'Mounted'"),
    ("engines", "state = 'Ready'"),
    ("syncs", "lag_seconds desc"),
    ("operations", "created_at desc"),
    ("events", "last_seen desc"),
];
/// The columns that are left out, because users write free text into them.
const LEFT_OUT: [&str; 2] = ["annotations", "description"];

/// Writes the support archive: the findings and, if a hub answers, its metrics and tables. What cannot be fetched is
/// named in `left-out.txt`.
pub(super) async fn write(client: Option<&Client>, examination: &Examination, file: &Path) -> Result<()> {
    let pretty = |value: &Value| format!("{value:#}\n").into_bytes();
    let version = env!("CARGO_PKG_VERSION");
    let created_at = jiff::Timestamp::now();
    let summary = json!({
        "version": version, "created": created_at, "checked": examination.checked, "findings": examination.findings,
    });
    let mut files = vec![
        ("findings.json".to_owned(), pretty(&summary)),
        ("machines.json".to_owned(), pretty(&json!(examination.answers))),
    ];
    let mut left_out_lines = Vec::new();
    if let Some(client) = client {
        match client::bytes(client, Call::get("/metrics", "*/*")).await {
            Ok(metrics) => files.push(("metrics.txt".to_owned(), metrics)),
            Err(failure) => left_out_lines.push(format!("metrics: {failure}\n")),
        }
        for (table, order) in TABLES {
            match fetch_table(client, table, order).await {
                Ok(rows) => {
                    if rows.len() == MAX_ROWS {
                        left_out_lines.push(format!("{table}: the rows after the first {MAX_ROWS}\n"));
                    }
                    files.push((format!("{table}.json"), pretty(&json!(rows))));
                }
                Err(error) => left_out_lines.push(format!("{table}: {error:#}\n")),
            }
        }
    }
    files.push(("left-out.txt".to_owned(), left_out_lines.concat().into_bytes()));
    write_tar(file, &files, created_at).with_context(|| format!("writing {}", file.display()))
}

/// Writes a tar archive at `file`. It has each of `files`, a name with its contents, in the folder `fluvial-doctor`.
fn write_tar(file: &Path, files: &[(String, Vec<u8>)], created: jiff::Timestamp) -> std::io::Result<()> {
    let mut archive = tar::Builder::new(std::fs::File::create(file)?);
    for (name, content) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o644);
        header.set_mtime(created.as_second().unsigned_abs());
        archive.append_data(&mut header, format!("fluvial-doctor/{name}"), content.as_slice())?;
    }
    archive.into_inner()?.sync_all()
}

/// The first rows of an SQL table, without the columns that hold free text.
async fn fetch_table(client: &Client, table: &str, order: &str) -> Result<Vec<Value>> {
    let sql = format!("select * from {table} order by {order} limit {MAX_ROWS}");
    let mut rows: Vec<Value> = query::rows(client, &sql, "stale").await?;
    for row in rows.iter_mut().filter_map(Value::as_object_mut) {
        row.retain(|column, _| !LEFT_OUT.contains(&column.as_str()));
    }
    Ok(rows)
}
