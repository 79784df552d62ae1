//! Delta logs that are long, damaged or beyond a limit. `tests/table_contents.py` compares others with `deltalake`.

use std::sync::Arc;

use arrow_array::{ArrayRef, Int64Array, RecordBatch, StringArray, StructArray};
use fluvial_base::contents::Table;
use parquet::basic::Compression;
use parquet::file::properties::WriterProperties;
use serde_json::{Value, json};

use super::{Folder, parquet, summary};
use crate::{Budget, describe};

const UUID: &str = "00000000-0000-4000-8000-000000000000";

fn fields(names: &[&str]) -> Value {
    let fields: Value = names.iter().map(|name| json!({ "name": name, "type": "long" })).collect();
    json!({ "type": "struct", "fields": fields })
}

fn schema(names: &[&str]) -> Value {
    json!({ "metaData": { "schemaString": fields(names).to_string(), "partitionColumns": [] } })
}

fn protocol(features: &[&str]) -> Value {
    json!({ "protocol": { "minReaderVersion": 3, "readerFeatures": features } })
}

fn add(path: &str, rows: u64) -> Value {
    json!({ "add": { "path": path, "size": 1, "stats": json!({ "numRecords": rows }).to_string() } })
}

/// A folder with the table `t`, whose first commit gives it the column `id`. It has one data file of one byte.
fn table() -> Folder {
    let folder = Folder::new(&[("t/a.parquet", "!")]);
    write(&folder, 0, "json", &[protocol(&[]), schema(&["id"])]);
    folder
}

fn write(folder: &Folder, version: u64, kind: &str, actions: &[Value]) {
    let lines: Vec<String> = actions.iter().map(Value::to_string).collect();
    folder.write(&format!("t/_delta_log/{version:020}.{kind}"), lines.join("\n"));
}

/// The summary and the note of the table, or the reason for skipping it.
fn found(folder: &Folder) -> String {
    let contents = folder.describe();
    let tables = contents.tables.iter().map(|table| format!("{} ({})", summary(table), table.note));
    tables.chain(contents.skipped.iter().map(|skipped| skipped.reason.clone())).collect()
}

/// A sidecar file that adds a file of two rows for each of `paths`. `padding` fills a column that is not needed.
fn sidecar(paths: Vec<String>, padding: &str) -> Vec<u8> {
    let count = paths.len();
    let twos = || Arc::new(Int64Array::from(vec![2; count])) as ArrayRef;
    let group = |members: Vec<(&str, ArrayRef)>| Arc::new(StructArray::try_from(members).unwrap()) as ArrayRef;
    let padding: ArrayRef = Arc::new(StringArray::from(vec![padding; count]));
    let statistics = group(vec![("numRecords", twos()), ("minValues", padding)]);
    let paths: ArrayRef = Arc::new(StringArray::from(paths));
    let added = group(vec![("path", paths), ("size", twos()), ("stats_parsed", statistics)]);
    let batch = RecordBatch::try_from_iter([("add", added)]).unwrap();
    let plain = WriterProperties::builder().set_dictionary_enabled(false).set_compression(Compression::UNCOMPRESSED);
    let mut writer = parquet::arrow::ArrowWriter::try_new(Vec::new(), batch.schema(), Some(plain.build())).unwrap();
    writer.write(&batch).unwrap();
    writer.into_inner().unwrap()
}

// No schema comes from before a missing or damaged Delta commit, which may have changed it.
#[test]
fn no_schema_is_taken_from_beyond_a_missing_or_damaged_commit() {
    let folder = table();
    write(&folder, 0, &format!("checkpoint.{UUID}.json"), &[protocol(&[]), schema(&["id"])]);
    write(&folder, 2, "json", &[add("a", 1)]);
    // A checkpoint with a missing part does not close the gap.
    folder.write(&format!("t/_delta_log/{:020}.checkpoint.{:010}.{:010}.parquet", 1, 1, 2), parquet(&["a"], 1));
    assert_eq!(found(&folder), "its Delta log lacks commit 1, and the commits that were read have no schema");

    write(&folder, 3, "json", &[schema(&["id", "email"])]);
    assert!(folder.describe().tables[0].columns_uncertain);
    write(&folder, 4, "json", &[protocol(&[])]);
    assert_eq!(
        found(&folder),
        "?: id long, email long (its Delta log lacks commit 1, so the live rows are not counted)"
    );

    folder.write(&format!("t/_delta_log/{:020}.json", 5), "{\"metaData\": {\"sche");
    assert_eq!(found(&folder), "its Delta log is damaged");
}

#[test]
fn many_and_long_commits_are_replayed_in_order() {
    let folder = table();
    for version in 1..=300_u64 {
        let remove = json!({ "remove": { "path": format!("f%20{}", version - 1) } });
        write(&folder, version, "json", &[remove, add(&format!("f {version}"), version)]);
    }
    let long_name = "x".repeat(3000);
    write(&folder, 301, "json", &Vec::from_iter((0..3000).map(|number| add(&format!("{long_name}{number}"), 1))));
    let (contents, requests) = folder.describe_within(Budget::PER_VERSION);
    assert_eq!((contents.tables[0].rows, contents.tables[0].files), (Some(3300), Some(3001)));
    // The long commit takes one request for its version token and four for its ranges.
    assert_eq!(requests, 301 + 5);
}

#[test]
fn the_rows_are_not_exact_if_the_version_lacks_a_live_file() {
    let folder = table();
    write(&folder, 1, "json", &[add("a.parquet", 3), add("b.parquet", 4)]);
    assert_eq!(found(&folder), "~7: id long (its log counts data files that the version lacks)");
    folder.write("t/b.parquet", "!");
    assert_eq!(found(&folder), "7: id long ()");
}

#[test]
fn a_partition_column_has_the_range_of_the_live_files() {
    let folder = table();
    let mut partitioned = schema(&["id", "day"]);
    partitioned["metaData"]["partitionColumns"] = json!(["day"]);
    let add_day = |day: &str| json!({ "add": { "path": day, "partitionValues": { "day": day } } });
    write(&folder, 1, "json", &[partitioned, add_day("8"), add_day("9"), add_day("10"), add_day("")]);
    write(&folder, 2, "json", &[json!({ "remove": { "path": "8" } })]);
    let days = folder.describe().tables[0].columns[1].partition.clone().unwrap();
    assert_eq!((days.first.as_deref(), days.last.as_deref()), (Some("9"), Some("10")));
}

#[test]
fn a_deletion_vector_replaces_the_entry_of_its_file() {
    let folder = table();
    let with_vector = |offset: u64, cardinality: u64| {
        let mut action = add("a", 10);
        action["add"]["deletionVector"] =
            json!({ "pathOrInlineDv": "v", "offset": offset, "cardinality": cardinality });
        action
    };
    write(&folder, 1, "json", &[with_vector(1, 2)]);
    write(&folder, 2, "json", &[json!({ "remove": with_vector(1, 2)["add"] }), with_vector(50, 3)]);
    assert_eq!(found(&folder), "7: id long ()");
}

#[test]
fn only_the_needed_columns_of_a_large_checkpoint_are_downloaded() {
    let folder = table();
    let manifest = [protocol(&["v2Checkpoint"]), schema(&["new"]), json!({ "sidecar": { "path": "s.parquet" } })];
    write(&folder, 7, &format!("checkpoint.{UUID}.json"), &manifest);
    write(&folder, 8, "json", &[json!({ "remove": { "path": format!("{:0300}", 5) } })]);
    assert!(found(&folder).starts_with("?: new long (its Delta log lacks a sidecar file"), "{}", found(&folder));

    let paths = Vec::from_iter((0..10_000).map(|number| format!("{number:0300}")));
    folder.write("t/_delta_log/_sidecars/s.parquet", sidecar(paths, &"p".repeat(1000)));
    folder.write("t/_delta_log/_sidecars/earlier.parquet", "not read");
    let described = |bytes: u64| -> (Table, u64) {
        std::fs::remove_file(folder.directory.path().join("cache")).unwrap();
        let (root, sources) = folder.scan(Budget { bytes, ..Budget::PER_VERSION });
        let mut contents = folder.with_request(root, |request| describe(request, "", &sources).unwrap());
        (contents.tables.remove(0), bytes - sources.left().bytes)
    };
    let (table, bytes) = described(1 << 30);
    assert_eq!(summary(&table), "~19998: new long");
    assert!(bytes < 5 << 20, "{bytes} bytes were read for 3 MB of paths");

    let (table, bytes) = described(4 << 20);
    assert_eq!((&*summary(&table), table.columns_uncertain), ("?: new long", false));
    assert!(table.note.contains("too large") && bytes < 100_000, "{bytes} {table:?}");
}

// Unknown Delta features, and commits that a catalog manages, make the columns uncertain.
#[test]
fn a_protocol_that_is_not_understood_makes_the_columns_uncertain() {
    for (action, reason) in [
        (protocol(&["columnMapping", "teleport"]), "the unknown Delta feature teleport"),
        (protocol(&["catalogManaged"]), "a catalog manages its commits"),
        (json!({ "protocol": { "minReaderVersion": 4 } }), "version 4"),
    ] {
        let folder = table();
        write(&folder, 1, "json", &[add("a", 1), action]);
        let described = &folder.describe().tables[0];
        assert!(described.columns_uncertain && described.rows.is_none() && described.note.contains(reason));
        write(&folder, 2, "json", &[protocol(&["columnMapping"])]);
        assert_eq!(found(&folder), "1: id long ()");
    }
}

// A Delta or Iceberg table beyond the limits on headers is skipped with its reason, as a file is.
#[test]
fn tables_with_a_log_obey_the_limits_on_headers() {
    let folders = |names: &[&str]| {
        let delta = table();
        write(&delta, 1, "json", &[schema(names)]);
        [delta, Folder::new(&[("t/metadata/v1.metadata.json", json!({ "schema": fields(names) }).to_string())])]
    };
    for folder in folders(&vec!["a"; 20_001]) {
        assert_eq!(found(&folder), "it has more than 20,000 columns");
    }
    for folder in folders(&[&"n".repeat(100_000)]) {
        let described = &folder.describe().tables[0];
        assert!(described.columns[0].name.len() < 300 && described.columns_uncertain);
        assert_eq!(described.note, "long names or types are shortened");
    }
}

// Hudi and Paimon tables are described by their files' footers, so their columns are uncertain.
#[test]
fn a_table_whose_log_is_not_read_has_uncertain_columns_and_no_rows() {
    for marker in ["t/.hoodie/hoodie.properties", "t/snapshot/snapshot-1"] {
        let contents = Folder::new(&[(marker, Vec::new()), ("t/a.parquet", parquet(&["id"], 1))]).describe();
        assert_eq!((&*summary(&contents.tables[0]), contents.gaps().uncertain_tables), ("?: id int64", 1));
    }
}
