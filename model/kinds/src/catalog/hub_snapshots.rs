//! ② The record of the last hub snapshot that was saved, and its table.

use fluvial_base::table::{Row, Rows};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::declare::table;
use crate::decoding::names::FLUVIAL_GROUP;

/// The store key of the [`SavedSnapshot`], as JSON.
pub const KEY: &str = "/system/last-snapshot";

/// A hub snapshot that a client has received completely, checked and synced to its disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedSnapshot {
    /// When the hub began the snapshot.
    pub created: Timestamp,
    pub revision: u64,
}

table! {
    HUB_SNAPSHOTS = "hub_snapshots", "The last snapshot that `fluvial hub snapshot save` has completed; empty before the first.",
    rows: [Rows::fleet(FLUVIAL_GROUP, "hubs")],
    indexes: [[revision]],
    fn snapshot_row(snapshot: &SavedSnapshot) {
        saved_at: Time "When it was taken." = snapshot.created;
        revision: Integer "The store's revision that it holds." = snapshot.revision;
    }
}

/// The row for a stored `SavedSnapshot`; none if the value is invalid.
pub(super) fn of_record(value: &[u8]) -> Vec<Row> {
    serde_json::from_slice::<SavedSnapshot>(value).iter().map(snapshot_row).collect()
}
