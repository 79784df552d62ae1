//! ④⑦ Reads the store's epoch, which changes with every restore. An agent's cursor is valid only within one epoch.

use fluvial_base::store::EPOCH_KEY;
use fluvial_hub_core::objects::Objects;
use fluvial_raft::store::{Consistency, StoreError};

/// Reads the store's epoch.
///
/// # Errors
/// If the store is unavailable or not bootstrapped.
pub async fn epoch(objects: &Objects) -> Result<u64, StoreError> {
    epoch_at(objects, Consistency::Linearizable).await
}

/// Like [`epoch`], with any consistency.
///
/// # Errors
/// If the store is unavailable or not bootstrapped.
pub async fn epoch_at(objects: &Objects, consistency: Consistency) -> Result<u64, StoreError> {
    let found = objects.store.get(EPOCH_KEY, consistency).await?;
    let text = found.ok_or_else(|| StoreError::unavailable("the store is not set up yet"))?;
    let number = std::str::from_utf8(&text.value).ok().and_then(|text| text.parse().ok());
    number.ok_or_else(|| StoreError::Corrupt { what: format!("{EPOCH_KEY} holds an invalid number") })
}
