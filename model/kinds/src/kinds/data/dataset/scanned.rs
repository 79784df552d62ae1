//! ⑧ The `Scanned` condition of a dataset, and those of its reasons that controllers and commands act on.

/// The type of the condition.
pub const CONDITION: &str = "Scanned";
/// The sources are of a kind that cannot be scanned.
pub const UNSUPPORTED: &str = "Unsupported";
/// The dataset has no sources.
pub const NO_MOUNTS: &str = "NoMounts";
/// The scan failed in every cluster that tried it.
pub const SOURCE_UNREADABLE: &str = "SourceUnreadable";
/// The first scan has listed a bucket, and waits for a sync to read the metadata of its objects.
pub const READING_METADATA: &str = "ReadingMetadata";
