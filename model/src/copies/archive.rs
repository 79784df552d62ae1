//! ③ Keeps rules away from an *archive*: a copy that has files which have left the source, because it is synced with
//! `--no-delete`. No version has those files, so no restore point of the rule would keep them.

use fluvial_base::helpers::text::count;
use fluvial_kinds::kinds::data::dataset::{Dataset, DatasetCopy};

/// Why a rule must not sync to `copy`, if it is an archive.
pub(crate) fn refusal(dataset: &Dataset, copy: &DatasetCopy) -> Option<String> {
    let files = Some(copy.archived_files()).filter(|files| *files > 0)?;
    let namespace = &dataset.metadata.namespace;
    let namespace = if namespace == "default" { String::new() } else { format!(" -n {namespace}") };
    Some(format!(
        "{} has {} that the source no longer has, and a rule would remove that for good. Protect to another place, or \
         first run `fluvial sync {} --to {}{namespace}`, which removes such files, and lists them with --dry-run",
        copy.uri,
        count(files, "file", "files"),
        dataset.metadata.name,
        copy.storage,
    ))
}
