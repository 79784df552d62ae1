//! What a file's name says about its contents, where it names no format that is read.

use crate::layout::{is_date_or_number, name};

/// The reason for skipping a file that [`has_unsupported_format`].
pub(crate) const UNSUPPORTED: &str = "the columns of its format are not read";

/// The suffixes of the compression formats that are read.
pub(crate) const COMPRESSIONS: [&str; 6] = ["gz", "gzip", "bz2", "xz", "zst", "zstd"];
/// The suffixes of those that are not.
const OTHER_COMPRESSIONS: [&str; 5] = ["lz4", "snappy", "deflate", "lzo", "br"];

/// The extensions of files that hold tables, or often do, in a format that is not read. Extensions that are just as
/// common for weights, such as `h5` and `pkl`, are not among them.
const UNSUPPORTED_EXTENSIONS: [&[&str]; 5] = [
    &["orc", "lance", "vortex", "tfrecord", "tfrecords", "psv", "geojson", "bson", "dat", "data"],
    &["xls", "xlsx", "xlsm", "xlsb", "ods", "numbers"],
    &["db", "db3", "sqlite", "sqlite3", "duckdb", "ddb", "mdb", "accdb", "dbf", "gpkg"],
    &["sav", "zsav", "dta", "sas7bdat", "xpt", "rds", "rda", "rdata", "arff"],
    &["tar", "tgz", "tbz2", "txz", "7z", "rar"],
];

/// Whether a file's name, in lower case, suggests tables in a format that is not read. Archives count, and so do
/// compressed files without another extension, and the files that Hadoop and Hive write without any.
pub(crate) fn has_unsupported_format(name: &str) -> bool {
    let (stem, compression) = match name.rsplit_once('.') {
        Some((stem, suffix))
            if suffix == "zip" || COMPRESSIONS.contains(&suffix) || OTHER_COMPRESSIONS.contains(&suffix) =>
        {
            (stem, suffix)
        }
        _ => (name, ""),
    };
    let Some((_, extension)) = stem.rsplit_once('.') else {
        // MNIST and its relatives keep their pictures in files such as `train-images-idx3-ubyte.gz`.
        return (!compression.is_empty() && !stem.ends_with("-ubyte")) || is_part_file(stem);
    };
    match (extension, compression) {
        // Writers use a name such as `x.parquet.gz` for a Parquet file with compressed pages.
        ("parquet" | "parq" | "pq", _) if COMPRESSIONS.contains(&compression) => false,
        ("arrow" | "arrows" | "feather" | "ipc" | "parquet" | "parq" | "pq", _) => !compression.is_empty(),
        ("csv" | "tsv" | "tab" | "jsonl" | "ndjson" | "json", _) if OTHER_COMPRESSIONS.contains(&compression) => true,
        (_, "zip") => true,
        // These are pictures and weights.
        _ if name == "thumbs.db" || name.ends_with(".pth.tar") || name.ends_with(".onnx.data") => false,
        _ => UNSUPPORTED_EXTENSIONS.iter().any(|kind| kind.contains(&extension)),
    }
}

/// Whether a name is like Hadoop's `part-00000` and `part-r-00000`, Hive's `000000_0` and `bucket_00000`, or Trino's
/// `20260102_030405_00001_abcde_…`.
fn is_part_file(name: &str) -> bool {
    let digits = |text: &str| text.bytes().take_while(u8::is_ascii_digit).count();
    let number = ["part-r-", "part-m-", "part-", "bucket_"].into_iter().find_map(|prefix| name.strip_prefix(prefix));
    number.is_some_and(|number| digits(number) >= 5)
        || name
            .split('_')
            .zip(name.split('_').skip(1))
            .any(|(task, rest)| task.len() >= 6 && digits(task) == task.len() && digits(rest) > 0)
}

/// The name that a rotated file or a backup had before, such as `x.csv` for `x.csv.1.gz` and `x.csv.bak`.
pub(crate) fn original_name(name: &str) -> Option<&str> {
    let name = [".gz", ".bz2", ".xz", ".zst"].into_iter().find_map(|suffix| name.strip_suffix(suffix)).unwrap_or(name);
    let (original, suffix) = name.rsplit_once('.')?;
    (is_date_or_number(suffix) || matches!(suffix, "bak" | "backup" | "old" | "orig")).then_some(original)
}

/// Why a file whose name suggests a table is not read.
pub(crate) fn why_unsupported(path: &str) -> &'static str {
    match original_name(&name(path).to_ascii_lowercase()) {
        Some(_) => "rotated files and backups are not read",
        None => UNSUPPORTED,
    }
}

/// Whether `STEM.json`, in lower case, is a well-known file of a model or of a code repository.
pub(crate) fn is_settings(stem: &str) -> bool {
    const STEMS: &str = "config adapter_config generation_config preprocessor_config tokenizer tokenizer_config vocab \
        added_tokens special_tokens_map modules trainer_state dataset_info dataset_infos package package-lock composer \
        tsconfig compile_commands";
    STEMS.split(' ').any(|known| known == stem)
        || [".safetensors.index", ".bin.index", ".schema"].into_iter().any(|end| stem.ends_with(end))
}

/// What Spark and its relatives put before the number of each file of a table.
pub(crate) const PART_PREFIX: &str = "part-";

/// What the names of a numbered series of files have in common.
pub(crate) fn series(path: &str) -> String {
    let name = name(path);
    if name.starts_with(PART_PREFIX) { PART_PREFIX.to_owned() } else { name.replace(|c: char| c.is_ascii_digit(), "") }
}
