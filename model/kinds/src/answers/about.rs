//! ① The front page of a dataset, as the API route `about` returns it.

use fluvial_base::contents::Contents;
use fluvial_base::contents::changes::ColumnChange;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::answers::locations::reads_contents;
use crate::kinds::data::dataset::Dataset;
use crate::kinds::data::dataset::annotations::READ_CONTENTS;
use crate::kinds::data::dataset::history::Version;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct About {
    pub owner: Option<String>,
    pub description: Option<String>,
    /// The version that was asked for, or the current one.
    pub version: Option<u64>,
    /// When that version last became current.
    pub changed_time: Option<Timestamp>,
    /// The users and groups whose roles let them read the files, besides the fleet's administrators. `None` if the
    /// caller may not see this list.
    pub readers: Option<Vec<Reader>>,
    /// A line of Python that loads the dataset.
    pub python: String,
    pub contents_state: Availability,
    /// Why the state is not `Described`.
    pub contents_message: String,
    /// The version that `contents` describes. It is an earlier one while the current version is not described.
    pub contents_version: Option<u64>,
    pub contents: Option<Contents>,
    /// The columns that have changed since another version, if that was asked for and both are described.
    pub column_changes: Option<Vec<ColumnChange>>,
    /// Why the columns were not compared, or why their comparison is incomplete.
    pub column_changes_note: String,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Reader {
    /// `User` or `Group`.
    pub kind: String,
    pub name: String,
}

/// Whether the tables and the README of a version are known.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Availability {
    Described,
    /// An agent is about to read the tables and the README.
    Pending,
    Off,
    /// The caller may not read the files.
    Forbidden,
    #[default]
    Unavailable,
}

/// Whether a version's tables and README are known, and a message that says why if they are not. `version` is `None`
/// before the first scan.
pub fn availability(dataset: &Dataset, version: Option<&Version>) -> (Availability, String) {
    if !reads_contents(&dataset.metadata) {
        let message =
            format!("reading the tables and the README is off; the annotation {READ_CONTENTS}=true turns it on");
        return (Availability::Off, message);
    }
    let Some((status, version)) = dataset.status.as_ref().zip(version) else {
        return (Availability::Unavailable, "the sources have not been listed yet".to_owned());
    };
    let number = version.number;
    let is_at_sources = status.version_at_sources().is_some_and(|scanned| scanned.number == number);
    if version.contents_root.is_some() {
        (Availability::Described, String::new())
    } else if !is_at_sources && status.contents.describing != Some(number) {
        (Availability::Unavailable, format!("the tables of version {number} were not read while the sources had it"))
    } else if status.contents.problem.is_empty() {
        (Availability::Pending, format!("the tables of version {number} are being read"))
    } else {
        (
            Availability::Unavailable,
            format!("the tables of version {number} cannot be read: {}", status.contents.problem),
        )
    }
}

/// Why the current version may have columns that the catalog does not know. `None` if it knows them all.
pub fn columns_problem(dataset: &Dataset) -> Option<String> {
    let current = dataset.status.as_ref().and_then(|status| status.current_version());
    match current.filter(|version| version.contents_root.is_some()).map(Version::trusted_gaps) {
        Some(Some(gaps)) => gaps.hide_columns().then(|| gaps.summary()),
        Some(None) => Some("an earlier release read its tables, and may have missed columns".to_owned()),
        None => Some(availability(dataset, current).1),
    }
}
