//! Finds what prevents a Delta Lake table from being moved: absolute paths, as in a shallow clone, or commits that a
//! catalog manages. Delta logs are not rewritten.

use bytes::Bytes;
use parquet::data_type::ByteArrayType;
use parquet::file::reader::SerializedFileReader;
use serde_json::Value;

use crate::deletes::for_each_value;
use crate::files::{Error, Files, Parsed, in_file, split_name};
use crate::paths::below;

const DATA: &str = "add.path";
const VECTOR: &str = "add.deletionVector.pathOrInlineDv";
const SIDECAR: &str = "sidecar.path";
const FEATURES: &str = "protocol.readerFeatures.list.element";
/// A pseudo-column that marks a commit which records its own timestamp.
const TIME: &str = "commitInfo.inCommitTimestamp";
const BY_CATALOG: [&str; 2] = ["catalogManaged", "catalogOwned-preview"];

/// Facts about a Delta log that do not prevent a move.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeltaLog {
    /// Whether some commit has no timestamp of its own, so that its time is its file's modification time. An upload to
    /// a bucket resets that time.
    pub uses_file_times: bool,
}

/// Checks that a Delta table can be used at `root`, the dataset's new URI, by reading its commits and checkpoints at
/// the paths `log`.
///
/// # Errors
/// If a path in the log points outside the dataset, a catalog manages the commits, or a file cannot be read.
pub fn check_delta(files: &dyn Files, log: &[String], root: &str) -> Result<DeltaLog, Error> {
    // Read only the first checkpoint: everything in later checkpoints is also in the first one or in a commit.
    let checkpoint_version =
        |path: &str| split_name(path).1.split_once(".checkpoint.").map(|(version, _)| version.to_owned());
    let first_checkpoint = log.iter().filter_map(|path| checkpoint_version(path)).min();
    let mut unread_paths: Vec<String> = log
        .iter()
        .filter(|path| checkpoint_version(path).is_none() || checkpoint_version(path) == first_checkpoint)
        .cloned()
        .collect();
    let mut uses_file_times = false;
    while let Some(path) = unread_paths.pop() {
        // Scan one file for absolute paths outside the dataset, and queue the sidecar files that it names.
        let mut outside_uri = None;
        let mut has_timestamp = false;
        let mut is_catalog_managed = false;
        let visit = |column: &str, value: &str| {
            has_timestamp |= column == TIME;
            is_catalog_managed |= column == FEATURES && BY_CATALOG.contains(&value);
            let has_scheme =
                value.split_once(":/").is_some_and(|(scheme, _)| scheme.chars().all(|c| c.is_ascii_alphanumeric()));
            // Do not mistake an inline deletion vector for a path. Its Z85 text can contain colons and slashes, but
            // never an underscore, so a value in that column counts as a path only with an underscore or `.bin`.
            let is_path = column != VECTOR || value.contains('_') || value.ends_with(".bin");
            let is_absolute = is_path && (has_scheme || value.starts_with('/'));
            if is_absolute && below(root, value).is_none() {
                outside_uri.get_or_insert_with(|| value.to_owned());
            } else if column == SIDECAR {
                unread_paths.push(format!("{}_sidecars/{}", split_name(&path).0, split_name(value).1));
            }
        };
        in_file(&path, for_each_path(files.read(&path)?, visit))?;
        if let Some(uri) = outside_uri {
            return Err(Error(format!("its Delta log has the absolute path {uri} in {}", split_name(&path).1)));
        } else if is_catalog_managed {
            return Err(Error(
                "a catalog manages its commits, so the copy may lack some and cannot be opened by its path".into(),
            ));
        }
        // The time of a commit without its own timestamp is that of its file.
        let is_commit =
            || checkpoint_version(&path).is_none() && path.ends_with(".json") && !path.contains("/_sidecars/");
        uses_file_times |= !has_timestamp && is_commit();
    }
    Ok(DeltaLog { uses_file_times })
}

/// Calls `visit` with the column name and the value of each path and reader feature in a commit or checkpoint. A commit
/// that records its own timestamp also causes a call for `TIME`.
fn for_each_path(data: Bytes, mut visit: impl FnMut(&str, &str)) -> Parsed<()> {
    if data.starts_with(b"PAR1") {
        let file = SerializedFileReader::new(data)?;
        for column in [DATA, VECTOR, SIDECAR, FEATURES] {
            for_each_value::<ByteArrayType>(&file, column, |value| {
                visit(column, value.as_utf8()?);
                Ok(())
            })?;
        }
        return Ok(());
    }
    for action in serde_json::Deserializer::from_slice(&data).into_iter::<Value>() {
        let action = action?;
        let features = action["protocol"]["readerFeatures"].as_array().into_iter().flatten();
        features.filter_map(Value::as_str).for_each(|feature| visit(FEATURES, feature));
        if action["commitInfo"]["inCommitTimestamp"].is_number() {
            visit(TIME, "");
        }
        for column in [DATA, VECTOR, SIDECAR] {
            if let Some(value) = column.split('.').fold(&action, |value, name| &value[name]).as_str() {
                visit(column, value);
            }
        }
    }
    Ok(())
}
