//! What the path of a file says about it: whether it is data, and to which directory and partition it belongs.

use percent_encoding::percent_decode_str;

/// The value with which Hive and Spark name the partition of nulls.
pub(crate) const NULL_PARTITION: &str = "__HIVE_DEFAULT_PARTITION__";

pub(crate) fn is_date_or_number(name: &str) -> bool {
    name.starts_with(|c: char| c.is_ascii_digit()) && name.chars().all(|c| c.is_ascii_digit() || c == '-')
}

/// Whether a path is hidden, or lies where programs keep their unfinished output and their own records.
pub(crate) fn is_ignored(path: &str) -> bool {
    path.split('/').any(|name| name.starts_with('.') || matches!(name, "_temporary" | "_spark_metadata" | "__MACOSX"))
}

/// A file's directory, split into the part above its partition directories and those directories themselves.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Place<'a> {
    pub directory: &'a str,
    /// The partition directories below `directory`, which are named like `day=1` or `2026`.
    pub partition: &'a str,
}

impl<'a> Place<'a> {
    /// Splits the directory of the file `path` before the partition directories at its end.
    pub fn of(path: &'a str) -> Self {
        let whole = parent(path).unwrap_or_default();
        let mut directory = whole;
        while is_partition(name(directory)) {
            directory = parent(directory).unwrap_or_default();
        }
        Self { directory, partition: whole[directory.len()..].trim_start_matches('/') }
    }

    /// The partition columns, each with its value unless that is null.
    pub fn values(&self) -> impl Iterator<Item = (String, Option<String>)> {
        let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let pairs = self.partition.split('/').filter_map(|name| name.split_once('='));
        pairs.map(move |(key, value)| (decode(key), (value != NULL_PARTITION).then(|| decode(value))))
    }
}

/// Whether a directory's name denotes a partition: `key=value`, or a date or number such as `2026-01`.
fn is_partition(name: &str) -> bool {
    is_date_or_number(name) || name.find('=').is_some_and(|at| at > 0)
}

/// The directory above a path. The top of the dataset is the empty path, and has none.
pub(crate) fn parent(path: &str) -> Option<&str> {
    (!path.is_empty()).then(|| path.rsplit_once('/').map_or("", |(parent, _)| parent))
}

pub(crate) fn name(path: &str) -> &str {
    path.rsplit_once('/').map_or(path, |(_, name)| name)
}

/// A path, followed by each directory above it.
pub(crate) fn ancestors(path: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(Some(path), |path| parent(path))
}
