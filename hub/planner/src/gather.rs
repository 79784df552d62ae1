//! ③ Reads from the local replica what the informer cache does not hold: full datasets and their locations.
//!
//! The result is never older than the cache. If it is newer, the pending watch event will trigger another reconcile.

use std::collections::HashMap;

use fluvial_hub_core::objects::{ObjectError, Objects};
use fluvial_model::store::KeyValue;
use fluvial_raft::{Consistency, ListRequest, StoreError};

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
    let mut bytes = 0;
    let failed = |key: &str, source: StoreError| ObjectError::Store { key: key.to_owned(), source };
    let mut found = HashMap::new();
    let mut rest = keys;
    let mut are_adjacent = true;
    while let Some((first, others)) = rest.split_first()
        && bytes < max_bytes
    {
        rest = others;
        let kv = objects.store.get(first, Consistency::Stale).await.map_err(|source| failed(first, source))?;
        bytes += kv.as_ref().map_or(0, |kv| kv.value.len());
        found.extend(kv.map(|kv| (first.clone(), kv)));
        if rest.is_empty() || !are_adjacent {
            continue;
        }
        // The next keys probably follow this one in the store, so try to read them with one list call.
        let request = ListRequest {
            prefix: prefix.to_owned(),
            after: Some(first.clone()),
            consistency: Consistency::Stale,
            ..ListRequest::page(rest.len())
        };
        let page = objects.store.list(request).await.map_err(|source| failed(prefix, source))?;
        let listed_count = page.items.len();
        let last_listed = if page.more { page.items.last().map(|kv| kv.key.clone()) } else { None };
        let found_before = found.len();
        for kv in page.items.into_iter().filter(|kv| rest.binary_search(&kv.key).is_ok()) {
            bytes += kv.value.len();
            found.insert(kv.key.clone(), kv);
        }
        // Stop listing once less than half of a page was wanted; single reads are then cheaper.
        are_adjacent = (found.len() - found_before) * 2 >= listed_count;
        // The page has covered all keys up to its last one, or all remaining keys if it was the last page.
        rest = last_listed.map_or(&[], |last_listed| &rest[rest.partition_point(|key| *key <= last_listed)..]);
    }
    Ok((found, keys.len() - rest.len()))
}
