//! ③ Deletes finished operations, after `ttlSecondsAfterFinished` or the default retention.

use std::collections::{BTreeSet, HashMap};

use fluvial_hub_core::objects::ObjectError;
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;

use crate::apply::Change;
use crate::context::PlannerContext;
use crate::informer::{AnyOperation, InformerCache};

/// How long a finished operation is kept if it has no TTL and its name was generated, as by a command. An operation
/// with a chosen name is kept forever, because a tool that applies its manifest would create and run it again.
const DEFAULT_TTL_SECONDS: i64 = 30 * 86_400;

/// Deletes the operations whose TTL has expired, except recurring operations and those that another operation is still
/// waiting for.
pub(crate) async fn expire(context: &PlannerContext, informer: &InformerCache) -> Result<(), ObjectError> {
    let now = context.clock.for_deletions();
    // Collect the operations that others still wait for with `runAfter`.
    let mut awaited_operations = BTreeSet::new();
    for ((_, (namespace, _)), cached) in informer.operations.iter() {
        if let Some(predecessor) = cached.object.awaits() {
            awaited_operations.insert((predecessor.kind.as_str(), (namespace.clone(), predecessor.name.clone())));
        }
    }
    // Find when each command last succeeded and last failed. The default TTL spares those two operations, since health
    // reports are based on them.
    let mut latest_finish = HashMap::new();
    for ((kind, _), cached) in informer.operations.iter() {
        if let Some(series) = series(kind, &*cached.object) {
            let finished_at = latest_finish.entry(series).or_insert(None);
            *finished_at = cached.object.status().and_then(|status| status.finished_time).max(*finished_at);
        }
    }
    for (key, cached) in informer.operations.iter() {
        let operation = &cached.object;
        let (kind, _) = key;
        let is_superseded =
            |finished_at| series(kind, &**operation).is_some_and(|series| latest_finish[&series] > Some(finished_at));
        let Some(finished_at) = operation.status().and_then(|status| status.finished_time) else { continue };
        // Without a TTL of its own, an operation expires only after the same command has had the same outcome again.
        let ttl = operation.ttl_seconds().or_else(|| is_superseded(finished_at).then_some(DEFAULT_TTL_SECONDS));
        let has_expired = ttl.is_some_and(|ttl| now.duration_since(finished_at).as_secs() >= ttl);
        if has_expired && !operation.repeats() && !awaited_operations.contains(key) {
            let mut change = Change::default();
            change.delete(operation.store_key(), cached.revision);
            change.commit(context).await?;
        }
    }
    Ok(())
}

/// Returns the key that groups the operations of one command by outcome: kind, namespace, `generateName` and whether it
/// succeeded.
///
/// `None` for an operation with a chosen name or an owner, to which the default TTL does not apply.
fn series<'a>(kind: &'a str, operation: &'a dyn AnyOperation) -> Option<(&'a str, &'a str, &'a str, bool)> {
    let meta = operation.meta();
    let is_complete = operation.phase() == OperationPhase::Complete;
    let has_default = !meta.generate_name.is_empty() && meta.owner_references.is_empty();
    has_default.then_some((kind, &meta.namespace, &meta.generate_name, is_complete))
}
