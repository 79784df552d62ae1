//! Whatever a limit or an unknown format leaves out is counted.

use fluvial_base::contents::{Column, Gaps};
use serde_json::json;

use super::{Budget, Folder, parquet};
use crate::cache::{Cache, Schema, State};
use crate::formats::{Format, Rows};
use crate::grouping::Grouping;

// Archives, databases, spreadsheets, ORC, Lance and Hive's files without an extension count as skipped.
#[test]
fn files_that_may_hold_tables_are_skipped_but_pictures_code_and_weights_are_not() {
    let tables = ["a.zip", "a.tar.gz", "a.SQLite", "a.duckdb", "a.xlsm", "a.csv.lz4", "t/000000_0", "t/part-00000"];
    let others = ["a.png", "Thumbs.db", "a.py", "a.pt", "a.pth.tar", "a.log.gz", "LICENSE", "t/_SUCCESS", ".a.zip"];
    let files = Vec::from_iter(tables.into_iter().chain(others).map(|path| (path, "x")));
    let (contents, requests) = Folder::new(&files).describe_within(Budget::PER_VERSION);
    assert_eq!((contents.gaps(), requests), (Gaps { skipped_files: 8, ..Gaps::default() }, 0));
    assert!(contents.skipped.iter().all(|skipped| tables.contains(&skipped.path.as_str())));
}

// If the files are too many, each directory gets its share of a sample, and the others are counted as unread. A small
// file takes one request, and a larger Parquet file two or three.
#[test]
fn files_beyond_the_budget_are_counted_and_files_without_rows_are_not() {
    let budget = Budget { requests: 2, ..Budget::PER_VERSION };
    let gaps = |extension: &str, bytes: &[u8]| {
        let folder = Folder::new(&[("notes", "")]);
        (0..5).for_each(|number| folder.write(&format!("{number}.{extension}"), bytes));
        folder.describe_within(budget).0.gaps()
    };
    assert_eq!(gaps("parquet", &parquet(&["a"], 1)), Gaps { unread_files: 3, ..Gaps::default() });
    assert_eq!(gaps("json", b"{\n  \"a\": 1\n}\n"), Gaps { skipped_files: 3, ..Gaps::default() });

    let header = json!({ "a": { "dtype": "F16", "shape": [1] } }).to_string();
    let model = [&(header.len() as u64).to_le_bytes(), header.as_bytes(), &[0; 2]].concat();
    assert_eq!(Folder::new(&[("m.safetensors", model)]).describe().gaps(), Gaps::default());
}

// A description has room for 1,000 tables with 2 MiB of names, from 50,000 directories. The first 1,000 skipped files
// and omitted tables are named, and all are counted.
#[test]
fn an_omitted_table_is_named_and_counted_once() {
    let folder = Folder::new(&[("notes", "")]);
    for number in 0..1001 {
        folder.write(&format!("t{number:04}/a.jsonl"), format!("{{\"column_{number}\": 1}}\n"));
    }
    let contents = folder.describe();
    assert_eq!(contents.gaps(), Gaps { omitted_tables: 1, ..Gaps::default() });
    assert_eq!(Vec::from_iter(contents.skipped.iter().map(|skipped| skipped.path.as_str())), ["t1000/a.jsonl"]);
}

// Whatever a limit leaves out of a table is marked.
#[test]
fn a_table_with_too_many_schemas_types_or_partition_columns_is_uncertain() {
    let is_uncertain = |files: i64, types: i64, partition_columns: i64| {
        let mut grouping = Grouping::default();
        for schema in 0..files {
            let path = format!("t/key{}=1/{schema}.parquet", schema % partition_columns);
            grouping.add(&path, 1, Format::Parquet, State::Read { schema, shape: 0, rows: Rows::Exact(1) });
        }
        let load = |id: i64| {
            let columns = vec![Column::new("a", format!("type{}", id % types))];
            Ok::<_, ()>(Schema { columns, ..Schema::default() })
        };
        grouping.groups(&load).unwrap()[0].table(&load).unwrap().columns_uncertain
    };
    assert!(!is_uncertain(1000, 4, 32));
    assert!(is_uncertain(1001, 1, 1) && is_uncertain(5, 5, 1) && is_uncertain(33, 1, 33));
}

// Promise: catalog/earlier-releases
#[test]
fn the_headers_that_an_earlier_release_has_read_are_read_again() {
    let folder = Folder::new(&[("a.parquet", parquet(&["a"], 1))]);
    let requests = || folder.describe_within(Budget::PER_VERSION).1;
    assert_eq!([requests(), requests()], [1, 0]);
    // Those releases stored the caller's basis as it was.
    let file = folder.directory.path().join("cache");
    rusqlite::Connection::open(&file)
        .unwrap()
        .execute("UPDATE results SET stamp = '' WHERE name = 'basis'", [])
        .unwrap();
    assert_eq!(Cache::open(&file, "").unwrap().result::<()>("attempt", "").unwrap(), Some(()));
    assert_eq!([requests(), requests()], [1, 0]);
}
