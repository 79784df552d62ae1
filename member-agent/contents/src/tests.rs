//! Describes real folders: the formats as people save them, the grouping of files, the budget and the cache.

mod changes;
mod gaps;
mod json_files;
mod logs;
mod text;

use std::io::Write as _;
use std::path::PathBuf;
use std::sync::Arc;

use arrow_array::{ArrayRef, Int64Array, RecordBatch};
use fluvial_base::contents::loading::python_line;
use fluvial_base::contents::{Contents, Table};
use fluvial_base::manifest::Entry;
use fluvial_base::manifest::hash::{Digest, Root};
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::read::walk;
use fluvial_stores::access::location::{Location, SourceMount};
use fluvial_transfer::records::blocks::BlockStore;
use serde_json::json;
use tokio_util::sync::CancellationToken;

use crate::{Budget, Request, Sources, add_digests, describe};

/// A dataset in a folder, with the agent's records beside it.
struct Folder {
    directory: tempfile::TempDir,
    blocks: BlockStore,
    runtime: tokio::runtime::Runtime,
}

impl Folder {
    fn new<B: AsRef<[u8]>>(files: &[(&str, B)]) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let blocks = BlockStore::open(directory.path().join("blocks")).unwrap();
        let folder = Self { directory, blocks, runtime: tokio::runtime::Runtime::new().unwrap() };
        files.iter().for_each(|(path, bytes)| folder.write(path, bytes));
        folder
    }

    fn path(&self, path: &str) -> PathBuf {
        self.directory.path().join("data").join(path)
    }

    fn write(&self, path: &str, bytes: impl AsRef<[u8]>) {
        std::fs::create_dir_all(self.path(path).parent().unwrap()).unwrap();
        std::fs::write(self.path(path), bytes).unwrap();
    }

    fn scan(&self, budget: Budget) -> (Root, Sources) {
        let _inside = self.runtime.enter();
        let location = Location::new(format!("file://{}", self.directory.path().join("data").display()));
        let mounts = vec![SourceMount { path: RelativePath::root(), location }.open().unwrap()];
        let scan = fluvial_transfer::scan::scan(
            &mounts,
            &self.blocks,
            fluvial_transfer::scan::ScanHistory::default(),
            CancellationToken::new(),
        );
        let root = self.runtime.block_on(scan).unwrap().root;
        (root, Sources::new(mounts, budget, CancellationToken::new()))
    }

    fn with_request<T>(&self, root: Root, work: impl FnOnce(&Request<'_>) -> T) -> T {
        work(&Request { root, blocks: &self.blocks, cache: &self.directory.path().join("cache"), basis: "" })
    }

    /// Describes the folder's contents within `budget`. Returns the description and how many requests it used.
    fn describe_within(&self, budget: Budget) -> (Contents, u64) {
        let (root, sources) = self.scan(budget);
        let contents = self.with_request(root, |request| describe(request, "", &sources).unwrap());
        (contents, budget.requests - sources.left().requests)
    }

    fn describe(&self) -> Contents {
        self.describe_within(Budget::PER_VERSION).0
    }
}

/// Formats a table's row count and columns as `ROWS: NAME TYPE, …`.
fn summary(table: &Table) -> String {
    let columns: Vec<_> = table.columns.iter().map(|column| format!("{} {}", column.name, column.data_type)).collect();
    let rows = table.rows.map_or("?".to_owned(), |rows| rows.to_string());
    format!("{}{rows}: {}", if table.rows_estimated { "~" } else { "" }, columns.join(", "))
}

/// Describes a dataset of one file. Returns the summary of its table, the reason for skipping it, or an empty string.
fn found_in(name: &str, bytes: impl AsRef<[u8]>) -> String {
    let contents = Folder::new(&[(name, bytes)]).describe();
    let reasons = contents.skipped.into_iter().map(|skipped| skipped.reason);
    contents.tables.iter().map(summary).chain(reasons).collect()
}

fn batch(names: &[&str], rows: i64) -> RecordBatch {
    let column = || Arc::new(Int64Array::from_iter_values(0..rows)) as ArrayRef;
    RecordBatch::try_from_iter(names.iter().map(|name| (name, column()))).unwrap()
}

fn parquet(names: &[&str], rows: i64) -> Vec<u8> {
    let batch = batch(names, rows);
    let mut writer = parquet::arrow::ArrowWriter::try_new(Vec::new(), batch.schema(), None).unwrap();
    writer.write(&batch).unwrap();
    writer.into_inner().unwrap()
}

fn gzip(text: &str) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(text.as_bytes()).unwrap();
    encoder.finish().unwrap()
}

// Text may have comments or titles above the table. Empty rows do not count. Unnamed and repeated columns are numbered
// as in DuckDB.
#[test]
fn delimited_text_is_read_as_people_save_it() {
    const PEOPLE: &str = "2: name string, age int64";
    let utf_16: Vec<u8> =
        "\u{feff}name\tage\r\nZoë\t3\r\nAl\t4\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    let cases: &[(&[u8], &str)] = &[
        (b"name,age\nZoe,3\nAl,4", PEOPLE),
        (b"\xef\xbb\xbfname;age\r\nZoe;3\r\n\r\nAl;4\r\n", PEOPLE),
        (b"name|age\rZoe|3\rAl|NA\r", PEOPLE),
        (&utf_16, PEOPLE),
        (b"sep=;\nname;age\nZoe, Jr.;3\nAl, Sr.;4\n", PEOPLE),
        (b"# Exported on Monday\n# by hand, twice\nname, age\n\"Zoe,\n\"\"Z\"\"\",3\nAl, 4\n", PEOPLE),
        (b"Staff list\n\nname,age\nZoe,3,\nAl,4,\n", PEOPLE),
        (b"soci\xe9t\xe9;prix\nA;1,50\nB;2,50\n", "2: société string, prix string"),
        (b",a,a\n0,1.5,007\n1,2,12\n", "2: column0 int64, a double, a_1 string"),
        (b"d,t,b\n2026-01-02,2026-01-02 08:00:00,true\n", "1: d date, t timestamp, b bool"),
        (b"only,names\n", "~1: column0 string, column1 string"),
        (b"", ""),
        (b"PK\x03\x04\x14\x00\x00\x00", "it is a ZIP archive or a workbook, and those are not read"),
        (b"\x89PNG\r\n\x1a\n\x00", "it is not text"),
        (b"<!DOCTYPE html>\n<p>404, not found", "it is HTML or XML, perhaps the error page of a download"),
        (b"# Staff\nname,age\n#\n# Sales\nZoe,3\n#Support\nAl,4\n", PEOPLE),
        (b"name,age\n#fff,3\n#000,4\n", PEOPLE),
        (b"Staff list,,\n,,\nname,age,\nZoe,3,\n  \nAl,4,\n", "2: name string, age int64, column2 string"),
        (b"\"name\",\"age\"\n\"r1\",Zoe,3\n\"r2\",Al,4\n", "2: column0 string, name string, age int64"),
        (b"id,age\n1,\"3\n2,4\n3,5\n", "~3: id int64, age string"),
        (b"land,2024,2025\nFR,1,3\n", "1: land string, 2024 int64, 2025 int64"),
    ];
    for (bytes, expected) in cases {
        assert_eq!(found_in("t.CSV", bytes), *expected, "{}", String::from_utf8_lossy(bytes));
    }
}

// Promise: catalog/no-values
#[test]
fn no_value_of_a_row_is_described() {
    let keyed: String = (0..300).map(|number| format!("{{\"secret{number}\": 1}}\n")).collect();
    let folder = Folder::new(&[
        ("numbers.csv", "secret,3\nother,4\n"),
        ("addresses.tsv", "Ann\tsecret@example.org\nBob\tbob@example.org\n"),
        ("dates/a.csv", "secret;03.02.1984;4200,50\nother;01.01.1990;5100,00\n"),
        ("patients/a.csv", "secret,diabetes\nbob,asthma\n"),
        ("patients/copy.csv", "secret,diabetes\nbob,asthma\n"),
        ("sheet.xlsx", "secret"),
        ("named.csv", "name\nsecret\n"),
        ("rows.jsonl", "{\"a\": \"secret\", \"b\": {\"secret@example.org\": 1}}\n"),
        ("broken.jsonl", "\"secret\"\n"),
        ("vocabulary.json", "{\"secret\": 1}"),
        ("keyed.jsonl", &keyed),
        ("by-address/a.jsonl", "{\"secret@example.org\": 1}\n"),
        ("records.json", "[{\"a\": \"secret\"}]"),
    ]);
    let contents = folder.describe();
    assert_eq!((contents.tables.len(), contents.skipped_files), (9, 2));
    assert!(!format!("{contents:?}").contains("secret"), "{contents:?}");
}

// Promise: catalog/no-values
#[test]
fn a_first_row_of_text_is_a_header_only_with_evidence() {
    assert_eq!(found_in("t.csv", "alice,flu\nbob,cold\neve,gout\n"), "~3: column0 string, column1 string");
    assert_eq!(found_in("t.csv", "name,email\nAnn,ann@example.org\n"), "1: name string, email string");
    let folder = Folder::new(&[("a.csv", "Person,Town\nAnn,Oslo\n")]);
    assert_eq!(summary(&folder.describe().tables[0]), "~2: column0 string, column1 string");
    folder.write("b.csv", "Person,Town\nBob,Bergen\n");
    assert_eq!(summary(&folder.describe().tables[0]), "2: Person string, Town string");
}

#[test]
fn json_lines_may_have_the_numbers_that_only_python_writes() {
    for value in ["[1.0, Infinity]", "[-Infinity]", "[1,NaN,-Infinity]"] {
        let line = format!(r#"{{"loss":Infinity, "gain": -Infinity, "steps": {value}}}"#);
        let expected = "1: loss double, gain double, steps list<item: double>";
        assert_eq!(found_in("t.jsonl", line.into_bytes()), expected, "{value}");
    }
}

// Text may be compressed with gzip, Zstandard, bzip2 or xz.
#[test]
fn json_lines_are_read_also_compressed() {
    const TEXT: &str = "{\"z\": 1, \"a\": null}\r\n\n{\"z\": NaN, \"a\": [1], \"day\": \"2026-01-02\"}";
    let mut bzip2 = bzip2::write::BzEncoder::new(Vec::new(), bzip2::Compression::fast());
    bzip2.write_all(TEXT.as_bytes()).unwrap();
    for (name, bytes) in [
        ("t.jsonl", TEXT.into()),
        ("t.json.gz", gzip(TEXT)),
        ("t.ndjson.zst", zstd::encode_all(TEXT.as_bytes(), 0).unwrap()),
        ("t.jsonl.bz2", bzip2.finish().unwrap()),
        // Plain text named `.gz`, as a browser leaves it when it decompresses a download.
        ("t.jsonl.gz", TEXT.into()),
    ] {
        assert_eq!(found_in(name, bytes), "2: z double, a list<item: int64>, day date", "{name}");
    }
    assert_eq!(found_in("config.json", "{\n  \"a\": 1\n}\n"), "");
}

// A count from the beginning of a file, or from some of the files, is marked as an estimate.
#[test]
fn the_rows_of_a_long_text_are_an_estimate() {
    let line = |number: u32| format!("{}\n", Digest::of(&number.to_le_bytes()));
    let text = "hash\n".to_owned() + &(0..40_000).map(line).collect::<String>();
    for (name, bytes) in [("t.csv", text.clone().into_bytes()), ("t.csv.gz", gzip(&text))] {
        let table = &Folder::new(&[(name, bytes)]).describe().tables[0];
        assert!(table.rows_estimated && (38_000..42_000).contains(&table.rows.unwrap()), "{table:?}");
    }
}

#[test]
fn arrow_files_and_streams_count_their_batches() {
    for (rows, batches, expected) in [(3, 2, "6: a int64"), (50_000, 3, "150000: a int64"), (5000, 40, "~")] {
        let batch = batch(&["a"], rows);
        let mut file = arrow_ipc::writer::FileWriter::try_new(Vec::new(), &batch.schema()).unwrap();
        let mut stream = arrow_ipc::writer::StreamWriter::try_new(Vec::new(), &batch.schema()).unwrap();
        for _ in 0..batches {
            file.write(&batch).unwrap();
            stream.write(&batch).unwrap();
        }
        for bytes in [file.into_inner().unwrap(), stream.into_inner().unwrap()] {
            assert!(found_in("t.arrow", &bytes).starts_with(expected), "{}", found_in("t.arrow", &bytes));
        }
    }
}

#[test]
fn the_shards_of_a_model_are_one_table_of_tensors() {
    let shard = |tensor: &str| {
        // MLX writes null if there is no metadata.
        let metadata = (tensor == "a").then(|| json!({ "format": "pt" }));
        let header = json!({ "__metadata__": metadata, tensor: { "dtype": "F16", "shape": [2, 3] } });
        [&(header.to_string().len() as u64).to_le_bytes(), header.to_string().as_bytes(), &[0; 12]].concat()
    };
    let folder = Folder::new(&[("m/model-1-of-2.safetensors", shard("a")), ("m/model-2-of-2.safetensors", shard("b"))]);
    let tables = folder.describe().tables;
    assert_eq!(Vec::from_iter(tables.iter().map(summary)), ["?: a F16[2, 3], b F16[2, 3]"]);
}

// A damaged file, or a header of more than 8 MiB or 20,000 columns, is skipped with its reason.
#[test]
fn a_damaged_or_enormous_header_is_skipped_with_its_reason() {
    let footer = |bytes: &[u8], length: usize| [b"PAR1", bytes, &(length as u32).to_le_bytes(), b"PAR1"].concat();
    // The schema is a list of 60,000 groups, each of which has the next as its only child.
    let nested = [&[0x29, 0xfc, 0xe0, 0xd4, 0x03][..], &[0x48, 1, b'g', 0x15, 2, 0].repeat(60_000)].concat();
    let sound = parquet(&["a"], 1);
    for (name, bytes, reason) in [
        ("t.parquet", sound[..sound.len() - 1].to_vec(), "no Parquet footer"),
        ("t.parquet", footer(b"\x15\x02garbage", 9), "footer is damaged"),
        ("t.parquet", footer(b"", 1 << 30), "longer than the file"),
        ("t.parquet", footer(&vec![0; 9 << 20], 9 << 20), "at most 8 MiB"),
        ("t.parquet", footer(&nested, nested.len()), "nested too deeply"),
        ("t.safetensors", [&[0xff; 8][..], b"{}"].concat(), "longer than the file"),
        ("t.arrow", b"ARROW1\0\0\x08\0\0\0ARROW1".to_vec(), "damaged"),
        ("t.csv.gz", gzip("a,b\n1,2\n")[..15].to_vec(), "cannot be decompressed"),
        ("t.csv.gz", gzip(&"x".repeat(20 << 20)), "first line is too long: at most 512 KiB"),
    ] {
        let found = found_in(name, bytes);
        assert!(found.contains(reason), "{found} should say: {reason}");
    }
}

// Promise: catalog/tables
#[test]
fn files_with_the_same_columns_in_one_tree_are_one_table() {
    let folder = Folder::new(&[
        ("events/day=9/a.parquet", parquet(&["id", "at"], 1)),
        ("events/day=10/a.parquet", parquet(&["id", "at", "note"], 2)),
        ("events/_SUCCESS", Vec::new()),
        ("events/_temporary/0/a.parquet", Vec::new()),
        ("mixed/a-1.csv", "a\n1\n".into()),
        ("mixed/a-2.csv", "a\n1.5\n".into()),
        ("mixed/b.csv", "b\n1\n".into()),
        ("trips/test/a.parquet", parquet(&["km"], 3)),
        ("trips/train/2026/a.parquet", parquet(&["km"], 4)),
        ("trips/train/cut.parquet", Vec::new()),
        ("ReadMe.md", "# Trips".into()),
    ]);
    let contents = folder.describe();
    let tables = contents.tables.iter().map(|table| format!("{} {}", table.path, summary(table)));
    assert_eq!(
        Vec::from_iter(tables),
        [
            "events 3: id int64, at int64, note int64, day int64",
            "mixed/a-*.csv 2: a double",
            "mixed/b.csv 1: b int64",
            "trips 7: km int64",
        ]
    );
    let [events, .., trips] = &contents.tables[..] else { unreachable!() };
    let days = events.columns[3].partition.clone().unwrap();
    assert_eq!((events.partitions, days.first.as_deref(), days.last.as_deref()), (Some(2), Some("9"), Some("10")));
    assert_eq!((&*events.load_path, &*trips.load_path), ("events/day=10/a.parquet", "trips/test/a.parquet"));
    assert_eq!(trips.note, "without 1 file that could not be read");
    assert!(python_line("n", "d", Some(&contents)).ends_with("# only one of the table's files"));
    assert_eq!(contents.readme.unwrap().text, "# Trips");
}

#[test]
fn a_directory_with_a_null_partition_is_not_given_to_pandas() {
    let files = ["t/k=__HIVE_DEFAULT_PARTITION__/a.parquet", "t/k=a/a.parquet"].map(|path| (path, parquet(&["x"], 1)));
    assert_eq!(Folder::new(&files).describe().tables[0].load_path, files[0].0);
}

#[test]
fn a_damaged_file_above_a_table_does_not_move_it() {
    let folder = Folder::new(&[("broken.parquet", Vec::new()), ("rides/y=1/a.parquet", parquet(&["km"], 1))]);
    let table = &folder.describe().tables[0];
    assert_eq!((&*table.path, &*table.load_path, &*table.note), ("rides", "rides", ""));
}

// Promise: catalog/budget
#[test]
fn only_changed_files_are_read_and_a_sample_keeps_to_the_budget() {
    let budget = Budget { requests: 20, ..Budget::PER_VERSION };
    let folder = Folder::new(&[("small/a.parquet", parquet(&["b"], 1)), ("README", "Hello".into())]);
    (0..100).for_each(|number| folder.write(&format!("large/{number}.parquet"), parquet(&["a"], 5)));
    let summaries = |contents: Contents| Vec::from_iter(contents.tables.iter().map(summary));

    let (contents, requests) = folder.describe_within(budget);
    assert_eq!((summaries(contents), requests), (vec!["~500: a int64".into(), "1: b int64".into()], 20));
    assert_eq!(folder.describe_within(budget).1, 0);

    folder.write("small/a.parquet", parquet(&["b", "c"], 2));
    std::fs::remove_file(folder.path("large/7.parquet")).unwrap();
    let (contents, requests) = folder.describe_within(budget);
    assert_eq!((summaries(contents), requests), (vec!["~495: a int64".into(), "2: b int64, c int64".into()], 1));
}

#[test]
fn a_file_that_has_changed_since_the_scan_is_not_described_and_a_damaged_cache_is_replaced() {
    let folder = Folder::new(&[("t.csv", "a\n1\n")]);
    std::fs::write(folder.directory.path().join("cache"), [7; 4096]).unwrap();
    let (root, sources) = folder.scan(Budget::PER_VERSION);
    folder.write("t.csv", "other\n1\n");
    let contents = folder.with_request(root, |request| describe(request, "", &sources).unwrap());
    assert_eq!((contents.tables.len(), &*contents.skipped[0].reason), (0, "it has changed or gone since the scan"));
    assert_eq!(summary(&folder.describe().tables[0]), "1: other int64");
}

// Promise: catalog/digests-in-place
#[test]
fn digests_are_added_for_the_files_that_are_unchanged() {
    let large = vec![3; 3 << 20];
    let folder = Folder::new(&[("a", &large[..]), ("b", b""), ("c", b"old")]);
    let (root, sources) = folder.scan(Budget::UNLIMITED);
    folder.write("c", "newer");
    let digested = folder.with_request(root, |request| add_digests(request, &sources).unwrap());
    let entries = walk(digested.root, folder.blocks.getter()).map(|entry| entry.unwrap().1);
    let digests: Vec<_> = entries.map(|entry| Entry::digest(&entry)).collect();
    assert_eq!(digests, [Some(Digest::of(&large)), Some(Digest::of(b"")), None]);
    assert_eq!(
        (digested.missing, digested.example.as_deref()),
        (1, Some("\"c\": it has changed or gone since the scan"))
    );
}
