//! The names of the files and directories that Fluvial itself writes next to its users' files.

/// The name prefix of Fluvial's temporary files, its probe files, and the directory
/// [`crate::copies::claim::DIRECTORY`].
pub const PREFIX: &str = ".fluvial-";
/// The virtual directory under which a copy between buckets lists the object keys that are not valid paths, such as
/// `a//b`.
pub const RAW_KEYS: &str = ".fluvial-keys";
/// The directory of a Storage that has the exports of the catalog.
pub const CATALOG_DIRECTORY: &str = "_catalog";
/// The name prefix of the metadata files that are written when an Iceberg table is relocated.
pub const RELOCATED_PREFIX: &str = "moved-";

/// Whether any component of a path or key starts with [`PREFIX`], so that it is one of Fluvial's own files.
pub fn has_prefix(path: &str) -> bool {
    path.split('/').any(|name| name.starts_with(PREFIX))
}
