//! Recognises by their names the files that may describe other files, in any format. Pure.

use fluvial_base::manifest::path::RelativePath;

use super::{Commit, Role, table_path};

/// The directories in which the known formats keep a table's metadata.
const DIRECTORIES: [&str; 5] = ["_delta_log", ".hoodie", "_versions", "_transactions", "_refs"];
/// The directories whose files always contain absolute paths, however the writer named the table's location.
const ABSOLUTE: [(&str, &str); 3] = [
    ("_refs/branches", "a Lance branch names its table by an absolute path"),
    ("_spark_metadata", "the log of Spark's streaming output has absolute paths"),
    ("_symlink_format_manifest", "a symlink manifest has absolute paths"),
];
const HINTS: [&str; 3] = ["_last_checkpoint", "latest_version_hint.json", "version-hint.text"];

fn is_metadata_name(name: &str) -> bool {
    let has = |word: &[u8]| name.as_bytes().windows(word.len()).any(|window| window.eq_ignore_ascii_case(word));
    // `.metadata` is excluded, because PyTorch's checkpoints have such a file and are not tables.
    DIRECTORIES.contains(&name) || (name != ".metadata" && (has(b"metadata") || has(b"manifest")))
}

/// Returns the directory that a metadata file describes, or `None` if the path does not look like metadata. For
/// `a/b/_delta_log/0.json` it is `a/b`.
pub fn described_directory(path: &RelativePath) -> Option<RelativePath> {
    let mut start = 0_usize;
    for name in path.as_str().split('/') {
        if is_metadata_name(name) {
            return Some(table_path(&path.as_str()[..start.saturating_sub(1)]));
        }
        start += name.len() + 1;
    }
    None
}

/// If a file lies in a directory whose files always contain absolute paths, returns a message that says so. The file is
/// not read.
pub fn absolute_by_name(path: &RelativePath) -> Option<&'static str> {
    let path = format!("/{path}");
    ABSOLUTE.into_iter().find(|(directory, _)| path.contains(&format!("/{directory}/"))).map(|(_, why)| why)
}

/// Whether a file is only a hint that saves a table's readers a listing. Readers cope if it is missing, but fail if it
/// exists and cannot be read.
pub fn is_hint(path: &RelativePath) -> bool {
    HINTS.iter().any(|name| path.as_str().ends_with(name))
        && Commit::at(path).is_some_and(|commit| commit.role == Role::Pointer)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_is_told_by_the_names_in_its_path() {
        for (path, directory, is_absolute) in [
            ("photos/1.jpg", None, false),
            ("run/.metadata", None, false),
            ("_static/a.css", None, false),
            ("Manifest.json", Some(""), false),
            ("db/t/manifest/manifest-list-1", Some("db/t"), false),
            ("t/.hoodie/metadata/files/1", Some("t"), false),
            ("t/_refs/tags/a.json", Some("t"), false),
            ("t/_refs/branches/a.json", Some("t"), true),
            ("_spark_metadata/0", Some(""), true),
        ] {
            let path = RelativePath::parse(path).unwrap();
            assert_eq!(described_directory(&path).as_ref().map(RelativePath::as_str), directory, "{path}");
            assert_eq!(absolute_by_name(&path).is_some(), is_absolute, "{path}");
        }
    }
}
