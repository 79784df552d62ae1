//! Finds absolute paths in the log of a Delta Lake table, as a shallow clone has them. Logs are not rewritten.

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

/// Reads a table's commits and checkpoints, which are at the paths `log`. `root` is the dataset's new URI.
///
/// # Errors
/// The first path that leads elsewhere, or a file that cannot be read.
pub fn check_delta(files: &dyn Files, log: &[String], root: &str) -> Result<(), Error> {
    // Whatever later checkpoints have is in the first, or in a commit.
    let version = |path: &str| split_name(path).1.split_once(".checkpoint.").map(|(version, _)| version.to_owned());
    let first = log.iter().filter_map(|path| version(path)).min();
    let mut unread: Vec<String> =
        log.iter().filter(|path| version(path).is_none() || version(path) == first).cloned().collect();
    while let Some(path) = unread.pop() {
        let mut outside = None;
        let visit = |column: &str, value: &str| {
            let has_scheme =
                value.split_once(":/").is_some_and(|(scheme, _)| scheme.chars().all(|c| c.is_ascii_alphanumeric()));
            // An inline vector is text in Z85, which has colons and slashes but no underscore.
            let is_absolute = (has_scheme || value.starts_with('/'))
                && (column != VECTOR || value.contains('_') || value.ends_with(".bin"));
            if is_absolute && below(root, value).is_none() {
                outside.get_or_insert_with(|| value.to_owned());
            } else if column == SIDECAR {
                unread.push(format!("{}_sidecars/{}", split_name(&path).0, split_name(value).1));
            }
        };
        in_file(&path, for_each_path(files.read(&path)?, visit))?;
        if let Some(uri) = outside {
            return Err(Error(format!("its Delta log has the absolute path {uri} in {}", split_name(&path).1)));
        }
    }
    Ok(())
}

fn for_each_path(data: Bytes, mut visit: impl FnMut(&str, &str)) -> Parsed<()> {
    if data.starts_with(b"PAR1") {
        let file = SerializedFileReader::new(data)?;
        for column in [DATA, VECTOR, SIDECAR] {
            for_each_value::<ByteArrayType>(&file, column, |value| {
                visit(column, value.as_utf8()?);
                Ok(())
            })?;
        }
        return Ok(());
    }
    for action in serde_json::Deserializer::from_slice(&data).into_iter::<Value>() {
        let action = action?;
        for column in [DATA, VECTOR, SIDECAR] {
            if let Some(value) = column.split('.').fold(&action, |value, name| &value[name]).as_str() {
                visit(column, value);
            }
        }
    }
    Ok(())
}
