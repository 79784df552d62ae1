//! ③ Decides at which path in a Storage a copy is written.

use fluvial_kinds::kinds::data::dataset::{CopyState, Dataset, DatasetCopy};
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::operations::datamigrate::DataMigrate;
use fluvial_kinds::uri::Uri;

/// The location that an operation writes to. A new copy in a Storage gets a unique directory, so that a partial copy is
/// never mistaken for a complete one. If the Storage has an incomplete copy, that copy is continued instead. An
/// external location is used as given.
///
/// # Errors
/// If the path is not valid, or the Storage has several matching copies and the operation names no path.
pub(super) fn target_uri(operation: &DataMigrate, dataset: &Dataset, target: &Storage) -> Result<Uri, String> {
    let join = |path: &str| {
        let joined_uri =
            Uri::parse(&target.spec.uri).and_then(|base| if path.is_empty() { Ok(base) } else { base.join(path) });
        joined_uri.map_err(|error| format!("{} cannot hold this dataset: {error}", target.spec.uri))
    };
    let Some(storage_target) = &operation.spec.to.storage else { return join("") };
    let is_new_copy = operation.spec.mode.makes_new_copy();
    let can_continue = |copy: &&DatasetCopy| match (is_new_copy, copy.mirror) {
        (true, false) => copy.state == CopyState::Incomplete,
        (false, true) => copy.state != CopyState::Removing,
        _ => false,
    };
    let copies_in_target = dataset.status.iter().flat_map(|status| &status.homes).filter(|copy| copy.is_in(target));
    let continuable_uris: Vec<&str> = copies_in_target.filter(can_continue).map(|copy| copy.uri.as_str()).collect();
    let namespace = &dataset.metadata.namespace;
    let name = &dataset.metadata.name;

    // An explicit path wins, then the one copy that can be continued, then a default directory.
    if !storage_target.path.is_empty() {
        return join(storage_target.path.trim_matches('/'));
    }
    match continuable_uris[..] {
        [uri] => Uri::parse(uri).map_err(|error| error.to_string()),
        _ if is_new_copy => {
            let unique_name: String =
                operation.metadata.uid.chars().filter(char::is_ascii_alphanumeric).take(8).collect();
            join(&format!("{namespace}/{name}/{unique_name}"))
        }
        [] if namespace == "default" => join(name),
        [] => join(&format!("{namespace}.{name}")),
        _ => Err(format!(
            "the dataset has several synced copies in Storage {}: {}; choose one with --path",
            storage_target.name,
            continuable_uris.join(", ")
        )),
    }
}
