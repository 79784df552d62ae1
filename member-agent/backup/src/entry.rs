//! A snapshot's metadata about its dataset, and the dataset's location in the snapshot.
//!
//! ```text
//! /NAMESPACE/NAME/…                       the files
//! /NAMESPACE/NAME.fluvial/dataset.json    the entry
//! /NAMESPACE/NAME.fluvial/digests         BLAKE3 of every file, 32 bytes each, in path order
//! /NAMESPACE/NAME.fluvial/report.jsonl    the files that the snapshot lacks, if any
//! ```
//! A dataset's name contains no dot, so `NAME.fluvial` never collides with another dataset's directory. It also sorts
//! after `NAME`, so the entry can be written after the files have been read. Deliberately absent: values of secrets.

use std::path::PathBuf;

use fluvial_base::incarnation::Incarnation;
use fluvial_base::manifest::Totals;
use rustic_core::repofile::StringList;
use serde::{Deserialize, Serialize};

/// The format version of the [`Entry`] that this release writes.
pub const FORMAT: u32 = 1;
/// The tag on every snapshot that Fluvial writes.
pub(crate) const TAG: &str = "fluvial";
/// The tag on a snapshot that lacks files which could not be read.
pub(crate) const INCOMPLETE_TAG: &str = "incomplete";
/// Prefix of the tag that names the dataset.
const DATASET_TAG: &str = "dataset:";
/// Prefix of the tag with the uid and the creation time of the dataset's namespace.
const NAMESPACE_TAG: &str = "namespace:";

/// A dataset's namespace and name.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Dataset {
    /// The dataset's namespace.
    pub namespace: String,
    /// The dataset's name.
    pub name: String,
}

impl Dataset {
    /// The directory of a snapshot that holds the dataset's files.
    pub(crate) fn files(&self) -> PathBuf {
        PathBuf::from(format!("/{}/{}", self.namespace, self.name))
    }

    /// The directory of a snapshot that holds the dataset's metadata files.
    pub(crate) fn catalog(&self) -> PathBuf {
        PathBuf::from(format!("/{}/{}", self.namespace, self.catalog_name()))
    }

    /// The name of the directory with the metadata files, which is next to the directory of the dataset's files.
    pub(crate) fn catalog_name(&self) -> String {
        format!("{}.fluvial", self.name)
    }

    /// The tags for an operation's snapshot of this dataset.
    pub(crate) fn tags(&self, operation: &str) -> String {
        format!("{TAG},{DATASET_TAG}{}/{},{}", self.namespace, self.name, operation_tag(operation))
    }

    /// The dataset that a snapshot's tags name. Returns `None` if they name none, or if Fluvial did not write the
    /// snapshot.
    pub(crate) fn of_tags(tags: &StringList) -> Option<Self> {
        tags.iter().find(|tag| *tag == TAG)?;
        let named = tags.iter().find_map(|tag| tag.strip_prefix(DATASET_TAG));
        let (namespace, name) = named?.split_once('/')?;
        Some(Self { namespace: namespace.to_owned(), name: name.to_owned() })
    }
}

/// Formats the tag that records which namespace made a snapshot, by the namespace's uid and creation time.
pub(crate) fn maker_tag(Incarnation { uid, created }: &Incarnation) -> String {
    format!("{NAMESPACE_TAG}{uid}@{created}")
}

/// Reads from a snapshot's tags which namespace made it. Returns `None` for snapshots of earlier releases, which lack
/// that tag.
pub(crate) fn maker(tags: &StringList) -> Option<Incarnation> {
    let (uid, created) = tags.iter().find_map(|tag| tag.strip_prefix(NAMESPACE_TAG))?.split_once('@')?;
    Some(Incarnation { created: created.parse().ok()?, uid: uid.to_owned() })
}

/// The tag that names the operation that wrote a snapshot.
pub(crate) fn operation_tag(operation: &str) -> String {
    format!("operation:{operation}")
}

/// Snapshot metadata: everything needed to recreate the dataset.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Entry {
    /// The version of this format, which is [`FORMAT`] when this release writes it.
    pub format: u32,
    /// The namespace and name of the dataset that was backed up.
    pub dataset: Dataset,
    /// The root hash of the manifest that lists the saved files and their digests.
    pub root: String,
    /// The totals of the saved files, such as their number and size.
    pub totals: Totals,
    /// The catalog objects that the hub sent to be saved with the data.
    pub catalog: serde_json::Value,
}
