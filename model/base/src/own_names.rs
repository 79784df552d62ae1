//! The names that Fluvial gives to what it writes beside its users' files.

/// How the names of temporary files, of probes and of the directory [`crate::claim::DIRECTORY`] begin.
pub const PREFIX: &str = ".fluvial-";
/// The directory of a Storage that has the exports of the catalog.
pub const CATALOG_DIRECTORY: &str = "_catalog";
/// How the metadata files begin that the relocation of an Iceberg table writes.
pub const RELOCATED_PREFIX: &str = "moved-";

/// Whether a path or key is that of such a temporary file or probe, or is in that directory.
#[must_use]
pub fn has_prefix(path: &str) -> bool {
    path.split('/').any(|name| name.starts_with(PREFIX))
}
