//! ③ Reads from the local replica what the informer cache does not hold: full datasets and their locations.
//!
//! The result is never older than the cache. If it is newer, the pending watch event will trigger another reconcile.

use std::collections::HashMap;

use fluvial_base::store::KeyValue;
use fluvial_hub_core::objects::{ObjectError, Objects};
use fluvial_raft::store::{Consistency, ListRequest, StoreError};

/// Reads `keys`, which must be sorted and start with `prefix`. Adjacent keys are read in one list call.
pub(super) async fn read(
    objects: &Objects,
    prefix: &str,
    keys: &[String],
) -> Result<HashMap<String, KeyValue>, ObjectError> {
    Ok(read_up_to(objects, prefix, keys, usize::MAX).await?.0)
}

/// Reads the sorted `keys` under `prefix` from the local replica, until the values reach `max_bytes`. Returns the
/// values found, and how many of the keys were looked up.
pub(super) async fn read_up_to(
    objects: &Objects,
    prefix: &str,
    keys: &[String],
    max_bytes: usize,
) -> Result<(HashMap<String, KeyValue>, usize), ObjectError> {
    let mut bytes_read = 0;
    let store_error = |key: &str, source: StoreError| ObjectError::Store { key: key.to_owned(), source };
    let mut values = HashMap::new();
    let mut remaining_keys = keys;
    let mut are_adjacent = true;
    while let Some((next_key, later_keys)) = remaining_keys.split_first()
        && bytes_read < max_bytes
    {
        remaining_keys = later_keys;
        let kv =
            objects.store.get(next_key, Consistency::Stale).await.map_err(|source| store_error(next_key, source))?;
        bytes_read += kv.as_ref().map_or(0, |kv| kv.value.len());
        values.extend(kv.map(|kv| (next_key.clone(), kv)));
        if remaining_keys.is_empty() || !are_adjacent {
            continue;
        }
        // The next keys probably follow this one in the store, so try to read them with one list call.
        let request = ListRequest {
            prefix: prefix.to_owned(),
            after: Some(next_key.clone()),
            consistency: Consistency::Stale,
            ..ListRequest::page(remaining_keys.len())
        };
        let page = objects.store.list(request).await.map_err(|source| store_error(prefix, source))?;
        let listed_count = page.items.len();
        let last_listed = if page.more { page.items.last().map(|kv| kv.key.clone()) } else { None };
        let count_before = values.len();
        for kv in page.items.into_iter().filter(|kv| remaining_keys.binary_search(&kv.key).is_ok()) {
            bytes_read += kv.value.len();
            values.insert(kv.key.clone(), kv);
        }
        // Stop listing once less than half of a page was wanted; single reads are then cheaper.
        are_adjacent = (values.len() - count_before) * 2 >= listed_count;
        // The page has covered all keys up to its last one, or all remaining keys if it was the last page.
        remaining_keys = last_listed
            .map_or(&[], |last_listed| &remaining_keys[remaining_keys.partition_point(|key| *key <= last_listed)..]);
    }
    Ok((values, keys.len() - remaining_keys.len()))
}
