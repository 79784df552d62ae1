//! ② The tables that are computed from manifests: files, directories, and the changes between two versions.

use std::sync::Arc;

use fluvial_base::manifest::{Aspect, Entry, Totals, aspects};
use jiff::Timestamp;

use super::declare::computed_table;

/// The version that a row belongs to.
#[derive(Debug, Hash)]
pub struct VersionName {
    pub namespace: String,
    pub dataset: String,
    /// The version's number. It is `None` for a dataset from an earlier release, until the planner has started its
    /// history.
    pub number: Option<u64>,
}

/// A row of `files`.
#[derive(Debug, Hash)]
pub struct FileRow {
    pub version: Arc<VersionName>,
    pub path: String,
    pub entry: Entry,
}

/// A row of `directories`.
#[derive(Debug, Hash)]
pub struct DirectoryRow {
    pub version: Arc<VersionName>,
    pub path: String,
    pub depth: u32,
    pub totals: Totals,
}

/// A row of `file_changes`.
#[derive(Debug, Hash)]
pub struct ChangeRow {
    /// The number of the old version. It is `None` if the dataset did not exist yet at the time that the query asks
    /// for.
    pub from: Option<u64>,
    pub to: Arc<VersionName>,
    pub path: String,
    pub old: Option<Entry>,
    pub new: Option<Entry>,
}

computed_table! {
    FILES = "files", "The files and symbolic links of each dataset: of its current version, unless one is asked for.",
    |row: &FileRow| {
        namespace: Text "The dataset's namespace." = &row.version.namespace;
        dataset: Text "The dataset's name." = &row.version.dataset;
        version: Integer "The version's number. `=` and `IN` also take a tag or a root." = row.version.number;
        path: Text "The path in the dataset, without a leading slash." = &row.path;
        name: Text "The last part of the path." = row.path.rsplit('/').next();
        size: Integer "The size in bytes; 0 for a link." = size(&row.entry);
        modified_at: Time "The modification time; null for a link." = modified(&row.entry);
        digest: Text "The BLAKE3 hash of the contents, in hex; null until the file is copied, or read by `rescan --digests`." = digest(&row.entry);
        link_target: Text "What a symbolic link points to." = link_target(&row.entry);
    }
}

computed_table! {
    DIRECTORIES = "directories",
    "The directories of each dataset, with the totals of all that lies below them. Versions are chosen as in `files`.",
    |row: &DirectoryRow| {
        namespace: Text "The dataset's namespace." = &row.version.namespace;
        dataset: Text "The dataset's name." = &row.version.dataset;
        version: Integer "The version's number. `=` and `IN` also take a tag or a root." = row.version.number;
        path: Text "The path in the dataset, without a slash at either end; empty for the dataset itself." = &row.path;
        name: Text "The last part of the path." = row.path.rsplit('/').next();
        parent: Text "The path of the directory above; null for the dataset itself."
            = (row.depth > 0).then(|| row.path.rsplit_once('/').map_or("", |(parent, _)| parent));
        depth: Integer "The number of parts in the path: 1 for a top directory." = row.depth;
        files: Integer "The number of files and symbolic links below it, at any depth." = row.totals.files;
        directories: Integer "The number of directories below it, at any depth." = row.totals.dirs;
        bytes: Integer "The size of the files below it, at any depth." = row.totals.bytes;
    }
}

computed_table! {
    FILE_CHANGES = "file_changes", "The files and symbolic links that differ between two versions of a dataset.",
    |row: &ChangeRow| {
        namespace: Text "The dataset's namespace." = &row.to.namespace;
        dataset: Text "The dataset's name." = &row.to.dataset;
        from_version: Integer "The old version; by default the one before `to_version` in the history. Null if the \
            dataset is newer than the time that is asked for." = row.from;
        to_version: Integer "The new version; by default the current one." = row.to.number;
        path: Text "The path in the dataset." = &row.path;
        change: Text "`added`, `removed` or `changed`." = match (&row.old, &row.new) {
            (None, _) => "added",
            (_, None) => "removed",
            _ => "changed",
        };
        size: Integer "The new size." = row.new.as_ref().map(size);
        old_size: Integer "The old size." = row.old.as_ref().map(size);
        modified_at: Time "The new modification time." = row.new.as_ref().and_then(modified);
        old_modified_at: Time "The old modification time." = row.old.as_ref().and_then(modified);
        digest: Text "The new digest, if it is known." = row.new.as_ref().and_then(digest);
        old_digest: Text "The old digest, if it is known." = row.old.as_ref().and_then(digest);
        reason: Text "What has changed, such as `size, mtime`; null for an added or removed file."
            = row.old.as_ref().zip(row.new.as_ref()).map(|(old, new)| reason(old, new));
    }
}

/// The properties that differ, as `dataset diff` names them. A digest that only one version knows does not differ.
fn reason(old: &Entry, new: &Entry) -> String {
    let has_digests = old.digest().is_some() && new.digest().is_some();
    let differing = aspects(old, new).into_iter().filter(|aspect| has_digests || *aspect != Aspect::Digest);
    Vec::from_iter(differing.map(Aspect::name)).join(", ")
}

fn size(entry: &Entry) -> u64 {
    entry.totals().bytes
}

fn modified(entry: &Entry) -> Option<Timestamp> {
    let Entry::File(file) = entry else { return None };
    Timestamp::from_nanosecond(file.mtime_ns.into()).ok()
}

fn digest(entry: &Entry) -> Option<String> {
    entry.digest().map(String::from)
}

fn link_target(entry: &Entry) -> Option<&str> {
    if let Entry::Symlink { target } = entry { Some(target) } else { None }
}
