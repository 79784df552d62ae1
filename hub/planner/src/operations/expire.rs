//! ③ `ttlSecondsAfterFinished`: deletes finished operations.

use std::collections::BTreeSet;

use fluvial_hub_core::objects::ObjectError;

use crate::apply::Change;
use crate::context::PlannerContext;
use crate::informer::InformerCache;

/// Deletes the operations whose TTL has expired, except recurring operations and those that another operation is still
/// waiting for.
pub(crate) async fn expire(context: &PlannerContext, informer: &InformerCache) -> Result<(), ObjectError> {
    let now = context.clock.for_deletions();
    let mut awaited = BTreeSet::new();
    for ((_, (namespace, _)), cached) in informer.operations.iter() {
        awaited
            .extend(cached.object.awaits().map(|after| (after.kind.as_str(), (namespace.clone(), after.name.clone()))));
    }
    for (key, cached) in informer.operations.iter() {
        let operation = &cached.object;
        if let Some(ttl) = operation.ttl_seconds()
            && let Some(finished) = operation.status().and_then(|status| status.finished_time)
            && now.duration_since(finished).as_secs() >= ttl
            && !operation.repeats()
            && !awaited.contains(key)
        {
            let mut change = Change::default();
            change.delete(operation.store_key(), cached.revision);
            change.commit(context).await?;
        }
    }
    Ok(())
}
