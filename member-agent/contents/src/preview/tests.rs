//! Previews real files: the formats as people save them, and files that claim more than they have.

use std::io::Write as _;
use std::sync::Arc;

use arrow_array::builder::{ListBuilder, StringBuilder};
use arrow_array::types::Int32Type;
use arrow_array::{ArrayRef, DictionaryArray, Int64Array, RecordBatch, StringArray, TimestampMillisecondArray};
use arrow_ipc::CompressionType;
use arrow_ipc::writer::{FileWriter, IpcWriteOptions, StreamWriter};
use arrow_schema::{DataType, Field, Schema, TimeUnit};
use fluvial_base::manifest::Entry;
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::access::location::{Location, SourceMount};
use parquet::arrow::arrow_writer::ArrowWriterOptions;
use parquet::arrow::{ArrowWriter, add_encoded_arrow_schema_to_metadata};
use parquet::basic::{Compression, Encoding};
use parquet::file::properties::{WriterProperties, WriterPropertiesBuilder, WriterVersion};
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use crate::{Preview, Sources, preview};

/// The preview of a file as JSON, and how many bytes were read for it.
fn measured(name: &str, bytes: &[u8]) -> (Value, u64) {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join(name), bytes).unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _inside = runtime.enter();
    let location = Location::new(format!("file://{}", directory.path().display()));
    let mount = SourceMount { path: RelativePath::root(), location }.open().unwrap();
    let path = RelativePath::parse(name).unwrap();
    let Entry::File(file) = runtime.block_on(mount.backend.stat(&path)).unwrap().entry else { panic!("no file") };
    let sources = Sources::new(vec![mount], Preview::BUDGET, CancellationToken::new());
    let shown = json!(preview(&sources, &path, file));
    assert!(shown.to_string().len() <= super::MAX_JSON_BYTES);
    (shown, Preview::BUDGET.bytes - sources.left().bytes)
}

fn shown(name: &str, bytes: impl AsRef<[u8]>) -> Value {
    measured(name, bytes.as_ref()).0
}

fn rows(name: &str, bytes: impl AsRef<[u8]>) -> Value {
    let shown = shown(name, bytes);
    assert!(shown["table"].is_object(), "{shown}");
    shown["table"]["rows"].clone()
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

fn batch(columns: Vec<(&str, ArrayRef)>) -> RecordBatch {
    RecordBatch::try_from_iter(columns).unwrap()
}

fn numbers(count: i64) -> ArrayRef {
    Arc::new(Int64Array::from_iter_values(0..count))
}

fn to_parquet(batch: &RecordBatch, properties: WriterPropertiesBuilder) -> Vec<u8> {
    let mut writer = ArrowWriter::try_new(Vec::new(), batch.schema(), Some(properties.build())).unwrap();
    writer.write(batch).unwrap();
    writer.into_inner().unwrap()
}

#[test]
fn parquet_has_the_values_that_pyarrow_wrote() {
    let table = &shown("values.parquet", include_bytes!("../../../../ui/tests/values.parquet"))["table"];
    let expected = json!({
        "decimal": ["12345678901234567890.123456", "-0.000010"],
        "time": ["01:02:03", "00:00:00.000001"],
        "date": ["2026-01-02", null],
        "utc": ["2026-01-02T03:04:05.123456789Z", "1969-12-31T23:59:59.999999999Z"],
        "local": ["2026-01-02T03:04:00", "1970-01-01T00:00:00.010"],
        "float": ["0.1", "NaN"],
        "unsigned": ["18446744073709551615", "0"],
        "binary": ["\\x00ff", "text"],
        "list": ["[{price: 1.50, id: 1152921504606846977}, null]", "[]"],
        "map": ["{2026-01-02: 01:02:03}", null],
    });
    let columns = table["columns"].as_array().unwrap();
    assert_eq!(columns.len(), 10);
    for (index, column) in columns.iter().enumerate() {
        let values = json!([table["rows"][0][index], table["rows"][1][index]]);
        assert_eq!(values, expected[column["name"].as_str().unwrap()], "{column}");
    }
}

#[test]
fn parquet_is_read_with_every_codec_and_across_tiny_row_groups() {
    let words: ArrayRef = Arc::new(StringArray::from_iter_values((0..150).map(|number| format!("word {number}"))));
    let table = batch(vec![("n", numbers(150)), ("n", words)]);
    let (gzip, brotli, zstd) = Default::default();
    let leveled = [Compression::GZIP(gzip), Compression::BROTLI(brotli), Compression::ZSTD(zstd)];
    for codec in leveled.into_iter().chain([Compression::SNAPPY, Compression::LZ4, Compression::LZ4_RAW]) {
        // Without dictionaries, the second version uses delta encodings.
        for version in [WriterVersion::PARQUET_1_0, WriterVersion::PARQUET_2_0] {
            let properties = WriterProperties::builder()
                .set_compression(codec)
                .set_writer_version(version)
                .set_dictionary_enabled(version == WriterVersion::PARQUET_1_0)
                .set_max_row_group_row_count(Some(40));
            let table = &shown("table.pq", to_parquet(&table, properties))["table"];
            assert_eq!(table["columns"], json!([{ "name": "n", "type": "int64" }, { "name": "n", "type": "string" }]));
            assert_eq!((&table["rows"][99], &table["rows"][100]), (&json!(["99", "word 99"]), &Value::Null));
            assert_eq!(table["totalRows"], 150);
        }
    }
}

#[test]
fn parquet_with_an_empty_first_row_group_has_rows() {
    let table = batch(vec![("n", numbers(2))]);
    let writer = ArrowWriter::try_new(Vec::new(), table.schema(), None).unwrap();
    let (mut file, factory) = writer.into_serialized_writer().unwrap();
    for (index, count) in [0, 2].into_iter().enumerate() {
        let mut column = factory.create_column_writers(index).unwrap().remove(0);
        let values = table.column(0).slice(0, count);
        for leaf in parquet::arrow::arrow_writer::compute_leaves(table.schema().field(0), &values).unwrap() {
            column.write(&leaf).unwrap();
        }
        let mut group = file.next_row_group().unwrap();
        column.close().unwrap().append_to_row_group(&mut group).unwrap();
        group.close().unwrap();
    }
    assert_eq!(rows("table.parquet", file.into_inner().unwrap()), json!([["0"], ["1"]]));
}

#[test]
fn a_time_zone_is_kept_although_parquet_stores_seconds_as_milliseconds() {
    let table =
        batch(vec![("at", Arc::new(TimestampMillisecondArray::from(vec![0]).with_timezone("UTC")) as ArrayRef)]);
    let seconds = DataType::Timestamp(TimeUnit::Second, Some("Asia/Tokyo".into()));
    let mut properties = WriterProperties::new();
    add_encoded_arrow_schema_to_metadata(&Schema::new(vec![Field::new("at", seconds, false)]), &mut properties);
    let options = ArrowWriterOptions::new().with_properties(properties).with_skip_arrow_metadata(true);
    let mut writer = ArrowWriter::try_new_with_options(Vec::new(), table.schema(), options).unwrap();
    writer.write(&table).unwrap();
    let table = &shown("table.parquet", writer.into_inner().unwrap())["table"];
    assert_eq!(table["columns"][0]["type"], "timestamp[ms, tz=Asia/Tokyo]");
    assert_eq!(table["rows"], json!([["1970-01-01T09:00:00+09:00"]]));
}

#[test]
fn only_the_first_pages_of_a_large_file_are_read() {
    let file =
        to_parquet(&batch(vec![("n", numbers(600_000))]), WriterProperties::builder().set_dictionary_enabled(false));
    let (shown, bytes) = measured("table.parquet", &file);
    assert_eq!(shown["table"]["rows"][99], json!(["99"]));
    assert!(bytes < file.len() as u64 / 2, "{bytes} of {} bytes", file.len());
}

#[test]
fn a_row_that_repeats_a_long_string_is_not_decoded_and_the_other_columns_are() {
    // The file has the string once, and its second row would take 100 MB.
    let mut lists = ListBuilder::new(StringBuilder::new());
    let long = "x".repeat(500_000);
    lists.append_value([Some("short")]);
    lists.append_value(std::iter::repeat_n(Some(long.as_str()), 200));
    let table = batch(vec![("lists", Arc::new(lists.finish()) as ArrayRef), ("n", numbers(2))]);
    let table = &shown("table.parquet", to_parquet(&table, WriterProperties::builder()))["table"];
    assert_eq!(table["rows"], json!([["[\"short\"]", "0"], ["…", "1"]]));
    assert_eq!(table["columns"][0]["problem"], "reading its rows takes more than 64 MiB");
}

#[test]
fn a_page_of_many_short_lists_is_read_although_all_of_them_would_not_fit() {
    // Each of the 300 rows takes 500 kB, but only one is in memory at a time.
    let mut lists = ListBuilder::new(StringBuilder::new());
    let long = "x".repeat(500_000);
    for _ in 0..300 {
        lists.append_value([Some(long.as_str()), None]);
    }
    let table = batch(vec![("lists", Arc::new(lists.finish()) as ArrayRef)]);
    for version in [WriterVersion::PARQUET_1_0, WriterVersion::PARQUET_2_0] {
        let file = to_parquet(&table, WriterProperties::builder().set_writer_version(version));
        let table = &shown("table.parquet", file)["table"];
        assert_eq!(table["columns"][0]["problem"], Value::Null);
        assert_eq!(table["rows"][99], table["rows"][0]);
    }
}

#[test]
fn a_page_that_claims_billions_of_strings_is_not_decoded() {
    let words: ArrayRef = Arc::new(StringArray::from(vec!["a word that leaves room"; 3]));
    let properties =
        WriterProperties::builder().set_dictionary_enabled(false).set_encoding(Encoding::DELTA_LENGTH_BYTE_ARRAY);
    let mut file = to_parquet(&batch(vec![("word", words)]), properties);
    assert_eq!(rows("table.parquet", &file)[2], json!(["a word that leaves room"]));
    // The lengths begin with the size of a block, its parts, and their number. Claim 2^35, all in one block.
    let start = file.windows(4).position(|bytes| bytes == [0x80, 0x01, 0x04, 0x03]).unwrap();
    let many = [0x80, 0x80, 0x80, 0x80, 0x80, 0x01];
    let claim = [&many[..], &[1], &many[..], &[0, 0, 0]].concat();
    file[start..start + claim.len()].copy_from_slice(&claim);
    let column = &shown("table.parquet", &file)["table"]["columns"][0];
    assert_eq!(column["problem"], "reading its rows takes more than 64 MiB");
}

#[test]
fn arrow_files_and_streams_are_read_across_batches() {
    let colours: DictionaryArray<Int32Type> = [Some("red"), None].into_iter().collect();
    let table = batch(vec![("n", numbers(2)), ("colour", Arc::new(colours) as ArrayRef)]);
    let options = IpcWriteOptions::default().try_with_compression(Some(CompressionType::LZ4_FRAME)).unwrap();
    let mut file = FileWriter::try_new_with_options(Vec::new(), &table.schema(), options).unwrap();
    let mut stream = StreamWriter::try_new(Vec::new(), &table.schema()).unwrap();
    for _ in 0..2 {
        file.write(&table).unwrap();
        stream.write(&table).unwrap();
    }
    let expected = json!([["0", "red"], ["1", null], ["0", "red"], ["1", null]]);
    assert_eq!(rows("table.feather", file.into_inner().unwrap()), expected);
    assert_eq!(rows("table.arrow", stream.into_inner().unwrap()), expected);
}

#[test]
fn delimited_text_has_the_rows_that_its_description_counts() {
    let utf_16: Vec<u8> =
        "\u{feff}name\tage\r\nZoe\t3\r\nAl\t4\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    let forms: [&[u8]; 5] = [
        b"# Exported on Monday\nname,age\nZoe,3\n# Sales\nAl,4\n",
        b"name|age\rZoe|3\rAl|4\r",
        b"Staff list\n\nname,age\nZoe,3,\nAl,4,\n",
        b"name;age\n\"Zoe\";3\nAl;4",
        &utf_16,
    ];
    for form in forms {
        assert_eq!(rows("people.csv", form), json!([["Zoe", "3"], ["Al", "4"]]), "{}", form.escape_ascii());
    }
    assert_eq!(rows("people.csv.gz", gzip(b"name,age\nZoe,3\n")), json!([["Zoe", "3"]]));
    assert_eq!(rows("ragged.csv", "a,b\n1,2\n3,4\n5,6,more\n")[2], json!(["5", "6", "more"]));
}

#[test]
fn json_lines_keep_their_numbers_as_they_are_written() {
    let lines = "{\"id\": 9007199254740993, \"note\": \"a\\nb\"}\n{\"id\": 1.10, \"tags\": [1, 2], \"note\": null}\n";
    assert_eq!(rows("rows.jsonl", lines), json!([["9007199254740993", "a\nb", null], ["1.10", null, "[1, 2]"]]));
}

#[test]
fn a_json_array_of_objects_has_the_rows_that_its_description_counts() {
    let array = "[\n  {\"a\": 1.10},\n  {\n    \"b\": \"],\"\n  }\n]\n";
    assert_eq!(rows("rows.json", array), json!([["1.10", null], [null, "],"]]));
    let long = json!(vec![json!({ "text": "a row of a long file" }); 20_000]).to_string();
    assert_eq!(rows("rows.json", long), json!(vec![["a row of a long file"]; 100]));
    // The description takes `NaN` for some other number, which must not be shown.
    assert_eq!(shown("rows.json", "[{\"a\": NaN}]")["text"], "[{\"a\": NaN}]");
}

#[test]
fn text_is_read_in_its_encoding_even_if_a_letter_is_cut() {
    let long = shown("notes.txt", format!("a{}", "ä".repeat(300_000)));
    assert!(long["text"].as_str().unwrap().ends_with('ä'));
    assert_eq!((&long["isCut"], &long["encoding"]), (&json!(true), &Value::Null));
    let western = shown("notes.txt", b"un caf\xe9 et un th\xe9 pour la soci\xe9t\xe9");
    assert_eq!(western["text"], "un café et un thé pour la société");
    assert_eq!((&western["isCut"], &western["encoding"]), (&json!(false), &json!("windows-1252")));
    assert_eq!(shown("notes.txt", b"\xff\xfe\xe4\x00")["text"], "ä");
    assert_eq!(shown("notes.bin", [1_u8, 0])["problem"], "it is not text");
}

#[test]
fn only_the_beginning_of_a_compressed_file_is_unpacked() {
    for (text, length, is_cut) in [("abcd".to_owned(), 4, false), ("a".repeat(5 << 20), 128 << 10, true)] {
        for (name, file) in [("a.gz", gzip(text.as_bytes())), ("a.zst", zstd::encode_all(text.as_bytes(), 1).unwrap())]
        {
            let shown = shown(name, file);
            assert_eq!((shown["text"].as_str().unwrap().len(), &shown["isCut"]), (length, &json!(is_cut)));
        }
    }
}

#[test]
fn a_wide_table_of_long_values_is_cut_to_the_limit() {
    let long: ArrayRef = Arc::new(StringArray::from(vec!["x".repeat(2000); 20]));
    let table = batch(vec![("text", long); 120]);
    let table = &shown("wide.parquet", to_parquet(&table, WriterProperties::builder()))["table"];
    assert_eq!((table["columns"].as_array().unwrap().len(), &table["totalColumns"]), (100, &json!(120)));
    assert_eq!((table["rows"].as_array().unwrap().len(), &table["totalRows"]), (10, &json!(20)));
    assert_eq!(table["rows"][0][0], format!("{}…", "x".repeat(1000)));
}

#[test]
fn a_file_that_is_no_table_says_why() {
    let problem = "it has no Parquet footer: it is incomplete, or in another format";
    assert_eq!(shown("broken.parquet", "not a Parquet file")["problem"], problem);
    let page = shown("download.csv", "<html>Not found");
    assert_eq!((&page["text"], page["problem"].is_string()), (&json!("<html>Not found"), true));
}
