//! ② The record of an orphaned copy: one that stays in its Storage after its dataset was deleted.
//!
//! The record is not an API object. It only keeps the copy in the catalog, so that its space and cost are counted. It
//! names no root, because the hubs would then keep the deleted dataset's manifests.

use std::collections::BTreeMap;

use fluvial_base::manifest::hash::Digest;
use fluvial_base::reporting::reason::Reason;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::kinds::data::dataset::{Dataset, DatasetCopy};

/// The key prefix of the records. `STORAGE/PLACE` follows it, where the place is a [`place_id`].
pub const PREFIX: &str = "/orphans/";

/// The prefix of a Storage's records.
pub fn prefix_of(storage: &str) -> String {
    format!("{PREFIX}{storage}/")
}

/// A hash of a copy's server, bucket and path, which is the same whichever Storage names that directory. If the address
/// is unknown, the copy's own id is hashed.
pub fn place_id(copy: &DatasetCopy) -> String {
    let place =
        copy.place().map_or_else(|| copy.id(), |place| format!("{} {} {}", place.server, place.bucket, place.path));
    Digest::of(place.as_bytes()).to_string()
}

/// An orphaned copy, as it was last known.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Orphan {
    pub namespace: String,
    pub dataset: String,
    /// The namespace was deleted too, so a later namespace of that name must not see the copy.
    pub is_namespace_deleted: bool,
    pub storage: String,
    pub storage_uid: String,
    pub cluster: String,
    pub uri: String,
    pub files: u64,
    pub bytes: u64,
    /// `bytes`, and the size of the earlier versions that the copy keeps.
    pub stored_bytes: u64,
    pub verified_time: Timestamp,
    pub seen_time: Option<Timestamp>,
}

impl Orphan {
    /// The records for the copies that still take space after the dataset is deleted, by their store keys. Copies that
    /// are empty, missing or owned by someone else get none.
    pub fn left_by(dataset: &Dataset) -> BTreeMap<String, Self> {
        let record = |copy: &DatasetCopy| {
            let orphan = Self {
                namespace: dataset.metadata.namespace.clone(),
                dataset: dataset.metadata.name.clone(),
                is_namespace_deleted: false,
                storage: copy.storage.clone(),
                storage_uid: copy.storage_uid.clone(),
                cluster: copy.cluster.clone(),
                uri: copy.uri.clone(),
                files: copy.files,
                bytes: copy.bytes,
                stored_bytes: copy.bytes.saturating_add(copy.kept_bytes),
                verified_time: copy.verified_time,
                seen_time: copy.seen_time,
            };
            let stays = copy.state_name() != Reason::Missing.as_str() && copy.claim.conflict.is_none();
            (stays && orphan.stored_bytes > 0).then(|| (prefix_of(&copy.storage) + &place_id(copy), orphan))
        };
        dataset.status.iter().flat_map(|status| &status.homes).filter_map(record).collect()
    }

    /// Decodes a stored record.
    pub fn from_bytes(value: &[u8]) -> Option<Self> {
        serde_json::from_slice(value).ok()
    }

    pub fn to_bytes(&self) -> Vec<u8> {
        serde_json::json!(self).to_string().into_bytes()
    }
}
