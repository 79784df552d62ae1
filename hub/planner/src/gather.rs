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
    let failed = |key: &str, source: StoreError| ObjectError::Store { key: key.to_owned(), source };
    let mut found = HashMap::new();
    let (mut rest, mut are_adjacent) = (keys, true);
    while let Some((first, others)) = rest.split_first() {
        rest = others;
        let kv = objects.store.get(first, Consistency::Stale).await.map_err(|source| failed(first, source))?;
        found.extend(kv.map(|kv| (first.clone(), kv)));
        if rest.is_empty() || !are_adjacent {
            continue;
        }
        let request = ListRequest {
            prefix: prefix.to_owned(),
            after: Some(first.clone()),
            limit: Some(rest.len()),
            consistency: Consistency::Stale,
            ..ListRequest::default()
        };
        let page = objects.store.list(request).await.map_err(|source| failed(prefix, source))?;
        let read = page.items.len();
        let upto = if page.more { page.items.last().map(|kv| kv.key.clone()) } else { None };
        let before = found.len();
        found.extend(
            page.items.into_iter().filter(|kv| rest.binary_search(&kv.key).is_ok()).map(|kv| (kv.key.clone(), kv)),
        );
        are_adjacent = (found.len() - before) * 2 >= read;
        rest = upto.map_or(&[], |upto| &rest[rest.partition_point(|key| *key <= upto)..]);
    }
    Ok(found)
}
