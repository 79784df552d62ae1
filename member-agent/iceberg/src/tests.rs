//! Tests on tables in memory. `tests/table_readers.py` checks real tables with the formats' own libraries.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io::Write as _;

use apache_avro::types::Value;
use apache_avro::{Reader, Schema, Writer};
use bytes::Bytes;
use serde_json::{Value as Json, json};

use crate::deletes::{PATH_FIELD, Positions, read_parquet, write_parquet};
use crate::paths::Mapping;
use crate::{Error, Files, Relocated, check_delta, relocate};

const OLD: &str = "s3://old/lake/t";
const NEW: &str = "gs://the-new-bucket";
const CURRENT: &str = "t/metadata/00002-b.metadata.json";

#[derive(Default, Clone)]
struct Tree {
    files: RefCell<BTreeMap<String, Bytes>>,
    /// How many more writes succeed before writes begin to fail. `None` means that all succeed.
    writes_left: Cell<Option<usize>>,
}

impl Files for Tree {
    fn exists(&self, path: &str) -> Result<bool, Error> {
        Ok(self.files.borrow().contains_key(path))
    }

    fn read(&self, path: &str) -> Result<Bytes, Error> {
        Ok(self.files.borrow()[path].clone())
    }

    fn write(&self, path: &str, _: &str, data: Bytes) -> Result<(), Error> {
        if let Some(left) = self.writes_left.take() {
            self.writes_left.set(Some(left.checked_sub(1).ok_or(Error("killed".into()))?));
        }
        self.put(path, data);
        Ok(())
    }

    fn remove(&self, path: &str) -> Result<(), Error> {
        self.files.borrow_mut().remove(path);
        Ok(())
    }
}

impl Tree {
    fn put(&self, path: &str, data: impl Into<Bytes>) {
        self.files.borrow_mut().insert(path.to_owned(), data.into());
    }

    fn at(&self, uri: &Json) -> Bytes {
        self.read(&uri.as_str().unwrap().strip_prefix(NEW).unwrap()[1..]).unwrap()
    }

    fn records(&self, uri: &Json) -> Vec<Json> {
        Reader::new(&self.at(uri)[..]).unwrap().map(|record| record.unwrap().try_into().unwrap()).collect()
    }

    fn json(&self, path: &str) -> Json {
        serde_json::from_slice(&self.read(path).unwrap()).unwrap()
    }

    fn edit(&self, from: &str, to: &str, changes: &Json) {
        let mut json = self.json(from);
        json.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        self.put(to, json.to_string());
    }

    fn relocate(&self) -> Result<Vec<String>, Error> {
        let paths: Vec<_> =
            self.files.borrow().keys().filter(|path| path.ends_with(".metadata.json")).cloned().collect();
        let short = |Relocated { from, metadata }| {
            format!("{from} {metadata}").replace(&format!("{NEW}/t/metadata/"), "").replace(".metadata.json", "")
        };
        Ok(relocate(self, &paths, NEW)?.into_iter().map(short).collect())
    }
}

fn record(name: &str, fields: &Json) -> Json {
    let fields: Vec<_> =
        fields.as_object().unwrap().iter().map(|(name, kind)| json!({ "name": name, "type": kind })).collect();
    json!({ "type": "record", "name": name, "fields": fields })
}

fn avro(codec: &str, fields: &Json, records: &[Json]) -> Vec<u8> {
    let schema = Schema::parse_str(&record("entry", fields).to_string()).unwrap();
    let mut writer = Writer::with_codec(&schema, Vec::new(), codec.parse().unwrap()).unwrap();
    for record in records {
        writer.append_value(Value::try_from(record.clone()).unwrap().resolve(&schema).unwrap()).unwrap();
    }
    writer.into_inner().unwrap()
}

/// Builds an Iceberg table with two data files whose URIs are spelled differently, delete files of each kind, and a
/// snapshot whose files are missing.
fn table(codec: &str) -> Tree {
    let tree = Tree::default();
    let a = "s3a://old/lake/t/data/a";
    let b = format!("{OLD}/data/b");
    ["a", "b", "equal"].into_iter().for_each(|name| tree.put(&format!("t/data/{name}"), "rows"));
    tree.put("t/data/parquet", write_parquet(&[(a.to_owned(), vec![1, 5]), (b.clone(), vec![0])].into()).unwrap());
    let rows = [json!({ "file_path": b, "pos": 2 }), json!({ "file_path": a, "pos": 3 })];
    tree.put("t/data/avro", avro(codec, &json!({ "file_path": "string", "pos": "long" }), &rows));

    let bounds = |name| json!({ "type": "array", "items": record(name, &json!({ "key": "int", "value": "bytes" })) });
    let file = json!({
        "content": "int", "file_path": "string", "file_size_in_bytes": "long", "referenced_data_file": ["null", "string"],
        "lower_bounds": bounds("lower"), "upper_bounds": bounds("upper"),
        "split_offsets": ["null", { "type": "array", "items": "long" }],
    });
    let entries = [(0, "a"), (0, "b"), (2, "equal"), (1, "parquet"), (1, "avro")].map(|(content, name)| {
        let bound = json!([{ "key": PATH_FIELD, "value": "s3" }, { "key": 1, "value": "x" }]);
        json!({ "status": 1, "data_file": {
            "content": content, "file_path": format!("{OLD}/data/{name}"), "file_size_in_bytes": 4, "split_offsets": [4],
            "referenced_data_file": a, "lower_bounds": bound, "upper_bounds": bound,
        } })
    });
    tree.put(
        "t/metadata/m.avro",
        avro(codec, &json!({ "status": "int", "data_file": record("file", &file) }), &entries),
    );
    let manifest = json!({ "manifest_path": format!("{OLD}/metadata/m.avro"), "manifest_length": 1 });
    tree.put(
        "t/metadata/snap.avro",
        avro(codec, &json!({ "manifest_path": "string", "manifest_length": "long" }), &[manifest]),
    );
    let metadata = json!({
        "format-version": 2, "table-uuid": "u", "location": OLD, "current-snapshot-id": i64::MAX, "last-updated-ms": 5,
        "properties": { "write.data.path": "s3://old/lake/elsewhere" },
        "statistics": [{ "statistics-path": format!("{OLD}/metadata/s.stats") }],
        "metadata-log": [{ "metadata-file": format!("{OLD}/metadata/00001-a.metadata.json") }],
        "snapshots": [
            { "snapshot-id": 1, "manifest-list": format!("{OLD}/metadata/gone.avro") },
            { "snapshot-id": 2, "manifests": [format!("{OLD}/metadata/m.avro")] },
            { "snapshot-id": i64::MAX, "manifest-list": format!("{OLD}/metadata/snap.avro"), "summary": { "total-files-size": "20" } },
        ],
    });
    tree.put(CURRENT, metadata.to_string());
    tree.edit(CURRENT, "t/metadata/00001-a.metadata.json", &json!({ "metadata-log": [] }));
    tree
}

// Promise: tables/relocation
#[test]
fn paths_sizes_and_bounds_are_those_of_the_new_files() {
    for codec in ["null", "deflate", "snappy", "zstandard"] {
        let tree = table(codec);
        let before = tree.files.borrow().clone();
        assert_eq!(tree.relocate().unwrap(), ["00002-b 00003-b"]);
        assert!(before.iter().all(|(path, data)| tree.read(path).unwrap() == data));
        let metadata = tree.json("t/metadata/00003-b.metadata.json");
        assert!(!metadata.to_string().contains("//old"), "{metadata}");
        let snapshot = &metadata["snapshots"][2];
        let manifest = &tree.records(&snapshot["manifest-list"])[0];
        assert_eq!(manifest["manifest_length"], tree.at(&manifest["manifest_path"]).len());
        assert_eq!(metadata["snapshots"][1]["manifests"][0], manifest["manifest_path"]);

        let files: Vec<_> =
            tree.records(&manifest["manifest_path"]).iter().map(|record| record["data_file"].clone()).collect();
        let size = |file: &Json| tree.at(&file["file_path"]).len();
        assert!(files.iter().all(|file| file["file_size_in_bytes"] == size(file)));
        assert_eq!(snapshot["summary"]["total-files-size"], files.iter().map(size).sum::<usize>().to_string());
        let [a, b] = ["a", "b"].map(|name| format!("{NEW}/t/data/{name}"));
        for file in &files[3..] {
            let bound =
                |uri: &str| json!([{ "key": PATH_FIELD, "value": uri.as_bytes() }, { "key": 1, "value": b"x" }]);
            assert_eq!([&file["lower_bounds"], &file["upper_bounds"]], [&bound(&a), &bound(&b)]);
            assert!(file["referenced_data_file"] == a && file["split_offsets"].is_null());
        }
        assert_eq!(
            tree.records(&files[4]["file_path"]),
            [json!({ "file_path": a, "pos": 3 }), json!({ "file_path": b, "pos": 2 })]
        );
        assert_eq!(
            read_parquet(tree.at(&files[3]["file_path"])).unwrap(),
            Positions::from([(a, vec![1, 5]), (b, vec![0])])
        );
    }
}

// Run an interrupted relocation again to complete it. The same command relocates the tables of a dataset that was cut
// over without `--relocate-tables`.
// Promise: tables/relocation
#[test]
fn a_run_that_is_killed_at_any_write_can_be_repeated() {
    let start = table("deflate");
    let mut compressed = flate2::write::GzEncoder::new(Vec::new(), Default::default());
    compressed.write_all(&start.read(CURRENT).unwrap()).unwrap();
    start.put("t/metadata/v9.gz.metadata.json", compressed.finish().unwrap());
    start.put("t/metadata/version-hint.text", "9\n");
    let whole = start.clone();
    assert_eq!(whole.relocate().unwrap(), ["v9.gz v10.gz"]);
    assert_eq!(whole.read("t/metadata/version-hint.text").unwrap(), "10");
    for writes in 0..=6 {
        let tree = Tree { writes_left: Cell::new(Some(writes)), ..start.clone() };
        assert_eq!(tree.relocate().is_ok(), writes == 6);
        assert_eq!(tree.relocate().unwrap(), ["v9.gz v10.gz"]);
        assert_eq!(tree.files, whole.files);
    }
}

#[test]
fn later_commits_at_either_place_are_not_lost() {
    let tree = table("null");
    tree.relocate().unwrap();
    tree.edit("t/metadata/00003-b.metadata.json", "t/metadata/00004-c.metadata.json", &json!({}));
    assert_eq!(tree.relocate().unwrap(), ["00002-b 00004-c"]);
    let cleaned = tree.clone();
    cleaned.remove(CURRENT).unwrap();
    assert_eq!(cleaned.relocate().unwrap(), ["00002-b 00004-c"]);
    tree.edit(CURRENT, "t/metadata/00003-d.metadata.json", &json!({ "metadata-log": [{ "metadata-file": CURRENT }] }));
    assert_eq!(tree.relocate().unwrap(), ["00003-d 00005-d"]);
}

// Fluvial asks no Iceberg catalog, and takes the metadata file with the highest number. If several files may be the
// current one, it relocates each.
#[test]
fn each_file_that_may_be_current_is_relocated() {
    for (other, changes, expected) in [
        ("00002-x", json!({ "last-updated-ms": 4 }), &["00002-b 00004-b", "00002-x 00003-x"][..]),
        ("00001-x", json!({ "last-updated-ms": 6, "table-uuid": "again" }), &["00001-x 00004-x", "00002-b 00003-b"]),
        ("00001-x", json!({}), &["00002-b 00003-b"]),
        ("00003-x", json!({ "location": format!("{NEW}/t") }), &[]),
    ] {
        let tree = table("null");
        tree.edit(CURRENT, &format!("t/metadata/{other}.metadata.json"), &changes);
        assert_eq!(tree.relocate().unwrap(), expected);
        assert_eq!(tree.relocate().unwrap(), expected);
    }
}

#[test]
fn what_cannot_be_relocated_is_named() {
    let refused = |expected: &str, damage: fn(&Tree)| {
        let tree = table("deflate");
        damage(&tree);
        let Error(why) = tree.relocate().unwrap_err();
        assert!(why.contains(expected) && !tree.exists("t/metadata/00003-b.metadata.json").unwrap(), "{why}");
    };
    refused("format version 3", |tree| tree.edit(CURRENT, CURRENT, &json!({ "format-version": 3 })));
    refused("outside the source", |tree| tree.edit(CURRENT, CURRENT, &json!({ "location": "s3://other/t" })));
    refused("needs t/data/b", |tree| tree.remove("t/data/b").unwrap());
    refused("Parquet or Avro", |tree| tree.put("t/data/parquet", "ORC"));
    refused("has no location", |tree| tree.put(CURRENT, "[]"));
    refused("m.avro cannot be parsed", |tree| {
        let data = tree.read("t/metadata/m.avro").unwrap();
        tree.put("t/metadata/m.avro", data.slice(..data.len() - 20));
    });
}

// Relocation recognises the old location in any spelling, such as `s3a://` or `file:/`. It also rewrites the paths of
// files elsewhere in the same source.
#[test]
fn the_old_place_is_known_in_every_spelling() {
    for (old, directory, uri, expected) in [
        ("file:/w/db/t", "db/t", "file:///w/db/t/a b%3A", Some("s3://n/db/t/a b%3A")),
        ("/w/db/t/", "db/t", "file://localhost/w//raw/a:b", Some("s3://n/raw/a:b")),
        ("s3a://o/t", "", "s3n://o/t/a", Some("s3a://n/a")),
        ("s3://o/t", "", "s3://o/t2/a", None),
        ("s3://t", "t", "s3://other/a", None),
        ("s3://o/t", "mounted/t", "s3://n/x", Some("s3://n/x")),
        ("abfss://c@a.dfs.core.windows.net/t", "t", "wasbs://c@a.blob.core.windows.net/t/a", Some("s3://n/t/a")),
    ] {
        assert_eq!(Mapping::new(old, directory, "s3://n").moved(uri).ok().as_deref(), expected, "{uri}");
    }
}

#[test]
fn absolute_paths_in_a_delta_log_are_found() {
    let vector = |text: &str| json!({ "path": "a", "deletionVector": { "pathOrInlineDv": text } });
    for (add, can_move) in [
        (json!({ "path": "time=10:/a.parquet" }), true),
        (json!({ "path": format!("{NEW}/a.parquet") }), true),
        (json!({ "path": "s3://old/a.parquet" }), false),
        (json!({ "path": "/data/a.parquet" }), false),
        (vector("ab:/aqEH.-t@S}K{vb[*k^"), true),
        (vector("file:/t/deletion_vector_1.bin"), false),
    ] {
        let tree = Tree::default();
        let log = ["_delta_log/0.json".to_owned()];
        tree.put(&log[0], format!("{{}}\n{}\n", json!({ "add": add })));
        assert_eq!(check_delta(&tree, &log, NEW).is_ok(), can_move, "{add}");
    }
}

// A bucket dates each file by its upload, so a query as of a given time finds another version in a copied Delta table.
// A cutover warns about this, unless the table has in-commit timestamps.
#[test]
fn a_delta_log_shows_a_catalog_and_whether_commits_have_times() {
    let check = |action: Json| {
        let tree = Tree::default();
        let log = ["_delta_log/0.json".to_owned()];
        tree.put(&log[0], action.to_string());
        check_delta(&tree, &log, NEW).map(|log| log.uses_file_times)
    };
    assert_eq!(check(json!({ "commitInfo": { "timestamp": 1 } })), Ok(true));
    assert_eq!(check(json!({ "commitInfo": { "inCommitTimestamp": 1 } })), Ok(false));
    assert_eq!(check(json!({ "protocol": { "readerFeatures": ["deletionVectors"] } })), Ok(true));
    assert!(check(json!({ "protocol": { "readerFeatures": ["catalogManaged"] } })).unwrap_err().0.contains("catalog"));
}
