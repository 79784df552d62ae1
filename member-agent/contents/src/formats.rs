//! The formats whose headers are read, and what a header tells. A file's name decides its format.
//!
//! Invariant: only one thread of the process decodes a header at a time, so the memory for that is needed once.

// The formats that are described:
// - Parquet. Names: `.parquet`, `.parq`, `.pq`. Read: footer. Rows: exact.
// - Arrow, Feather 2. Names: `.arrow`, `.arrows`, `.feather`, `.ipc`. Read: schema. Rows: exact up to 512 KiB or 16
//   batches.
// - CSV, TSV. Names: `.csv`, `.tsv`, `.tab`. Read: 512 KiB. Rows: exact if that is all, and nothing is doubtful.
// - JSON. Names: `.jsonl`, `.ndjson`, `.json` with several objects, or like its neighbours. Read: 512 KiB, 16 levels
//   deep. Rows: exact if that is all.
// - Avro, safetensors. Names: `.avro`, `.safetensors`. Read: header. Rows: none.
// - Delta Lake. Names: `_delta_log`. Read: last checkpoint, and up to 10,000 commits. Rows: by the log, or none.
// - Iceberg. Names: `metadata/*.metadata.json`. Read: newest metadata. Rows: by the log; none with delete files.
// - Hudi, Paimon. Names: `.hoodie`, `snapshot/snapshot-N`. Read: footers. Rows: none.

mod arrow;
mod arrow_types;
mod avro;
mod blocks;
mod caveats;
mod decoding;
mod delimited;
mod header;
mod json_documents;
mod json_lines;
mod json_types;
mod pages;
mod parquet;
mod ranges;
mod safetensors;
mod text;
mod thrift;
mod values;

use std::panic::{AssertUnwindSafe, catch_unwind};

pub(crate) use self::blocks::{BLOCK_BYTES, Blocks, MAX_DECODED_BYTES, too_large};
pub(crate) use self::caveats::{Caveat, Caveats};
pub(crate) use self::decoding::decode as decode_text;
pub(crate) use self::delimited::unique_names;
pub(crate) use self::header::{Header, MAX_HEADER_BYTES, Rows, exclusively, is_shortened, limit_columns};
pub(crate) use self::json_documents::NESTED_RECORDS;
pub(crate) use self::json_types::merge_types;
pub(crate) use self::ranges::ParquetFile;
pub(crate) use self::values::{NULL, STRING, shown_type, text_type, wider};
use crate::error::Unread;
use crate::file_names::{COMPRESSIONS, UNSUPPORTED, has_unsupported_format, is_settings, original_name};
use crate::source::SourceFile;

pub(crate) use self::delimited::first_rows as first_delimited_rows;
pub(crate) use self::json_lines::first_rows as first_json_rows;
pub(crate) use self::text::{Text, read as read_text};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Format {
    Parquet,
    Arrow,
    Avro,
    Csv,
    Tsv,
    JsonLines,
    /// A file named `.json`, which may hold rows or be a document.
    Json,
    Safetensors,
    /// A table format that cannot be read. Its files are reported as skipped, so that users can see that the list of
    /// tables is incomplete.
    Unsupported,
}

impl Format {
    /// The format that a file name's extension indicates, ignoring a suffix of compression such as `.gz`.
    pub fn of(name: &str) -> Option<Self> {
        let name = name.to_ascii_lowercase();
        // Reading a copy would count its rows twice, and would make a shared first row look like a header.
        if has_unsupported_format(&name) || original_name(&name).and_then(Self::of).is_some() {
            return Some(Self::Unsupported);
        }
        let (stem, extension) = name.rsplit_once('.')?;
        let is_compressed = COMPRESSIONS.contains(&extension);
        let extension = if is_compressed { stem.rsplit_once('.')?.1 } else { extension };
        match extension {
            "avro" if !is_compressed => Some(Self::Avro),
            "csv" => Some(Self::Csv),
            "tsv" | "tab" => Some(Self::Tsv),
            "jsonl" | "ndjson" => Some(Self::JsonLines),
            "json" if !is_settings(stem) => Some(Self::Json),
            // A name such as `x.parquet.gz` is accepted, because writers use it for a Parquet file with compressed
            // pages.
            "parquet" | "parq" | "pq" | "pqt" => Some(Self::Parquet),
            "arrow" | "arrows" | "feather" | "ipc" if !is_compressed => Some(Self::Arrow),
            "safetensors" if !is_compressed => Some(Self::Safetensors),
            _ => None,
        }
    }

    pub const fn name(self) -> &'static str {
        match self {
            Self::Parquet => "parquet",
            Self::Arrow => "arrow",
            Self::Avro => "avro",
            Self::Csv => "csv",
            Self::Tsv => "tsv",
            Self::JsonLines | Self::Json => "jsonl",
            Self::Safetensors => "safetensors",
            Self::Unsupported => "unsupported",
        }
    }

    /// Whether the types of columns are inferred from their values.
    pub const fn infers_types(self) -> bool {
        matches!(self, Self::Csv | Self::Tsv | Self::JsonLines | Self::Json)
    }

    /// Reads a file's header. Returns `None` for a file that is sound but holds no table.
    pub fn read(self, file: &SourceFile<'_>) -> Result<Option<Header>, Unread> {
        let header = without_panic(|| match self {
            Self::Parquet => parquet::read(file).map(Some),
            Self::Arrow => arrow::read(file).map(Some),
            Self::Csv | Self::Tsv | Self::JsonLines | Self::Json => text::read(file, |text| self.parse(text)),
            Self::Avro => avro::read(file).map(Some),
            Self::Safetensors => safetensors::read(file).map(Some),
            Self::Unsupported => Err(Unread::invalid(UNSUPPORTED)),
        })?;
        header.map(Header::within_limits).transpose()
    }

    /// Like [`Self::read`], for a text whose beginning has been read.
    pub fn header_of(self, text: &Text) -> Result<Option<Header>, Unread> {
        without_panic(|| self.parse(text))?.map(Header::within_limits).transpose()
    }

    fn parse(self, text: &Text) -> Result<Option<Header>, Unread> {
        text::header(text, |text| match self {
            Self::Csv => delimited::parse(text, b','),
            Self::Tsv => delimited::parse(text, b'\t'),
            Self::JsonLines | Self::Json => json_lines::parse(text, self == Self::Json),
            Self::Parquet | Self::Arrow | Self::Avro | Self::Safetensors | Self::Unsupported => Ok(None),
        })
    }
}

/// Runs a parser, and reports a panic as a damaged file. The parsing libraries panic on some damaged files.
pub(crate) fn without_panic<T>(parse: impl FnOnce() -> Result<T, Unread>) -> Result<T, Unread> {
    catch_unwind(AssertUnwindSafe(parse)).unwrap_or_else(|_| Err(Unread::invalid("it is damaged")))
}
