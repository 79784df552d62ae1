//! ⑦ The report on a scan.

use fluvial_base::copies::file_report::Summary;
use fluvial_base::reporting::problem::Problem;
use fluvial_base::storage::place::SourceFolder;
use fluvial_kinds::kinds::data::dataset::history::KnownDigests;
use serde::{Deserialize, Serialize};

use super::version::{Totals, Version};

/// The result of a scan.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScanReport {
    /// The dataset generation that was scanned.
    pub generation: i64,
    /// The scan's request ID.
    #[serde(default)]
    pub request: String,
    pub found: Option<Version>,
    /// The totals of the listing. A first scan sets this instead of `found` if it does not read the objects' metadata,
    /// because a sync will.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub listed: Option<Totals>,
    /// Set instead of a result by a first scan that has run for a while, so that mounts need not wait for it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_slow: bool,
    /// Like [`super::PassResult::listed_as`]. Set if the version has some digests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub listed_as: Option<String>,
    /// The files of `found`, with the digests that the scan has carried over from earlier manifests. `None` if no
    /// digest was carried over.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub known_digests: Option<KnownDigests>,
    /// The commit that was listed, if the only source is a Hugging Face repository.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
    /// A file was written since the last scan, but still has the same size and time.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_rewrites: bool,
    /// A human-readable summary of what the scan skipped; empty if it skipped nothing.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub skipped: String,
    /// The full report on the skipped and unreadable files, which `skipped` summarises.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub files: Option<Summary>,
    /// The mode of the top directory, unless it is the default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub top_mode: Option<u32>,
    /// Where the folders among the sources were found.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub folders: Vec<SourceFolder>,
    pub problem: Option<Problem>,
}
