//! The store's record of the hubs that were admitted to the fleet.

use fluvial_hub_core::objects::Objects;
use fluvial_raft::store::{Consistency, StoreError};
use jiff::Timestamp;

/// Store key of the next hub id, as decimal text.
pub const NEXT_HUB_KEY: &str = "/system/next-hub-id";
/// Key prefix of admitted hubs: id → JSON of [`AdmittedHub`].
pub const HUBS: &str = "/system/hubs/";

/// An admitted hub, which should be a member of the Raft group.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AdmittedHub {
    pub id: u64,
    pub address: String,
    /// The id of the token that the hub joined with, so that a retried join gets the same hub id.
    #[serde(default)]
    pub token: String,
    /// Whether the hub should be removed from the Raft group.
    #[serde(default)]
    pub leaving: bool,
    /// A removal that has not begun by this time is cancelled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub removal_deadline: Option<Timestamp>,
}

/// The key of an admitted hub.
pub fn hub_key(id: u64) -> String {
    format!("{HUBS}{id}")
}

/// Lists the admitted hubs.
pub async fn admitted_hubs(objects: &Objects, consistency: Consistency) -> Result<Vec<AdmittedHub>, StoreError> {
    let request = fluvial_raft::store::ListRequest { prefix: HUBS.to_owned(), consistency, ..Default::default() };
    let listing = objects.store.list(request).await?;
    let read = |kv: &fluvial_base::store::KeyValue| {
        serde_json::from_slice(&kv.value).map_err(|_| StoreError::Corrupt { what: format!("the hub at {}", kv.key) })
    };
    listing.items.iter().map(read).collect()
}
