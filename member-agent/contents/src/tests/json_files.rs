//! Files named `.json`, which may be rows or documents, and files whose names hide their format.

use fluvial_base::contents::Gaps;
use fluvial_base::contents::loading::python_line;
use serde_json::json;

use super::{Folder, found_in, parquet, summary};
use crate::formats::NESTED_RECORDS;

fn tables(folder: &Folder) -> Vec<String> {
    let contents = folder.describe();
    assert_eq!(contents.gaps(), Gaps::default());
    contents.tables.iter().map(summary).collect()
}

#[test]
fn a_json_file_with_one_row_belongs_to_the_table_of_its_neighbours() {
    for prefix in ["part-", "events"] {
        let folder = Folder::new(&[("about.json", "{\"licence\": \"none\"}\n")]);
        folder.write(&format!("{prefix}0.json"), "{\"email\":\"a\"}\n{\"email\":\"b\"}\n");
        folder.write(&format!("{prefix}1.json"), "{\"email\":\"c\"}\n");
        folder.write(&format!("{prefix}2.json"), "{\"email\":\"d\",\"phone\":1}\n");
        assert_eq!(tables(&folder), ["4: email string, phone int64"]);
    }
    let folder = Folder::new(&[("d=1/part-0.json", "{\"a\":1}\n"), ("d=2/part-0.json", "{\"a\":2}\n")]);
    assert_eq!(tables(&folder), ["2: a int64, d int64"]);
}

#[test]
fn many_json_files_with_one_object_and_the_same_keys_are_a_table() {
    let folder = Folder::new(&[("notes", "")]);
    (0..4).for_each(|id| folder.write(&format!("u{id}.json"), json!({ "id": id }).to_string()));
    assert!(tables(&folder).is_empty());
    folder.write("u4.json", "{\"id\": 4}");
    assert_eq!(tables(&folder), ["5: id int64"]);
}

#[test]
fn json_objects_are_rows_wherever_their_lines_end() {
    for (name, text) in [("t.json", "{\n  \"a\": 1\n}\n{\n  \"a\": 2\n}\n"), ("t.jsonl", "{\"a\":1}{\"a\":2}")] {
        let folder = Folder::new(&[(name, text)]);
        assert_eq!(tables(&folder), ["2: a int64"]);
        assert!(!python_line("n", "d", Some(&folder.describe())).contains("pandas"));
    }
}

#[test]
fn a_json_document_with_many_records_is_skipped() {
    let records = vec![json!({ "email": "x" }); 10];
    let by_index = serde_json::Map::from_iter((0..10).map(|index| (index.to_string(), records[index].clone())));
    for document in [
        json!({ "count": 10, "results": records }),
        json!({ "columns": ["email"], "data": vec![["x"]; 10] }),
        json!({ "name": vec!["x"; 10], "email": vec!["x"; 10] }),
        json!(by_index),
        json!({ "name": { "0": "x", "1": "y" }, "email": { "0": "x", "1": "y" } }),
        json!({ "name": ["x", "y"], "age": [1, 2] }),
        json!([null, { "email": "x" }]),
    ] {
        assert_eq!(found_in("t.json", document.to_string()), NESTED_RECORDS, "{document}");
    }
    let long = json!({ "text": "x".repeat(600_000) }).to_string();
    assert!(found_in("t.json", &long).contains("too long"));
    let settings = json!({ "layers": [{ "size": 1 }, { "size": 2 }] }).to_string();
    assert!(tables(&Folder::new(&[("tokenizer.json", long), ("net.json", settings)])).is_empty());
}

#[test]
fn a_json_object_that_may_be_several_rows_is_never_one_row() {
    for object in [
        json!({ "email": { "Ann": "x", "Bob": "y" }, "age": { "Ann": 1, "Bob": 2 } }),
        json!({ "Ann": { "email": "x", "age": 1 }, "Bob": { "email": "y", "age": 2 } }),
        json!({ "Ann": 1, "Bob": 2, "Cy": 3 }),
    ] {
        let folder = Folder::new(&[("notes", "")]);
        (0..12).for_each(|day| folder.write(&format!("day{day}.json"), object.to_string()));
        let contents = folder.describe();
        assert!(contents.tables.is_empty(), "{object}");
        assert_ne!(contents.gaps(), Gaps::default(), "{object}");
    }
    let folder = Folder::new(&[("a.json", r#"[{"a": 1, "b": 2}]"#), ("b.json", r#"{"a": [1, 2], "b": [3, 4]}"#)]);
    let contents = folder.describe();
    assert_eq!(Vec::from_iter(contents.tables.iter().map(summary)), ["1: a int64, b int64"]);
    assert_ne!(contents.gaps(), Gaps::default());
}

#[test]
fn settings_that_look_like_columns_get_no_warning() {
    let folder = Folder::new(&[
        ("preprocessor_config.json", r#"{"mean": [0.5, 0.5], "std": [1, 1]}"#),
        ("tsconfig.json", r#"{"include": ["a", "b"], "exclude": ["c", "d"]}"#),
        ("special_tokens_map.json", r#"{"bos": {"text": "a", "strip": true}, "eos": {"text": "b", "strip": true}}"#),
    ]);
    assert!(tables(&folder).is_empty());
}

#[test]
fn json_objects_that_share_no_key_are_maps() {
    for (row, column) in [(r#"{"dx": {"KEY": "flu"}}"#, "dx map<string, string>"), (r#"{"KEY": "flu"}"#, "json map")] {
        let text = ["Ann", "Bob", "Cy"].map(|name| row.replace("KEY", name)).join("\n");
        let found = summary(&Folder::new(&[("t.jsonl", text.as_str())]).describe().tables[0]);
        assert!(found.contains(column), "{found}");
    }
}

#[test]
fn rotated_tables_and_data_files_without_a_format_are_counted() {
    for name in ["x.csv.1", "x.jsonl.2026-01-02.gz", "x.csv.bak"] {
        assert_eq!(found_in(name, "x"), "rotated files and backups are not read");
    }
    for name in ["x.dat", "x.data", "fire-2026.gz", "export_000000_0"] {
        assert_eq!(found_in(name, "x"), "the columns of its format are not read");
    }
    for name in ["libz.so.1", "a.log.1", "pom.xml", "labels.txt", "m.onnx.data", "t10k-images-idx3-ubyte.gz"] {
        assert_eq!(found_in(name, "x"), "");
    }
    assert_eq!(found_in("x.pqt", parquet(&["a"], 1)), "1: a int64");
}
