//! ⑧ The Events that `describe` shows for an operation: one for each phase that it has reached.

use fluvial_model::kinds::core::{EventSource, ObjectReference};
use fluvial_model::kinds::{Event, OperationPhase, OperationStatus};
use fluvial_model::meta::{ObjectMeta, OwnerReference};
use fluvial_model::resource::Resource as _;
use fluvial_model::store::Op;

use crate::clock::fresh_uid;
use crate::objects::ObjectError;
use crate::planner::apply::Change;
use crate::planner::context::PlannerContext;

/// Adds the Event for the phase that `operation` enters. The operation owns it, so a schedule leaves no Events of old
/// runs behind.
pub(super) fn record(
    context: &PlannerContext,
    change: &mut Change,
    namespace: &str,
    operation: OwnerReference,
    status: &OperationStatus,
) -> Result<(), ObjectError> {
    if status.phase == OperationPhase::Pending {
        return Ok(());
    }
    let now = context.clock.now();
    let event = Event {
        api_version: Event::INFO.api_version(),
        kind: Event::INFO.kind.to_owned(),
        metadata: ObjectMeta {
            name: format!("{}.{:.8}.{}", operation.name, operation.uid, status.phase.as_str().to_ascii_lowercase()),
            namespace: namespace.to_owned(),
            uid: fresh_uid(),
            creation_timestamp: Some(now),
            owner_references: vec![operation.clone()],
            ..ObjectMeta::default()
        },
        involved_object: ObjectReference {
            api_version: operation.api_version,
            kind: operation.kind,
            namespace: namespace.to_owned(),
            name: operation.name,
            uid: operation.uid,
            ..ObjectReference::default()
        },
        reason: status.phase.as_str().to_owned(),
        message: status.message.clone(),
        event_type: if status.phase == OperationPhase::Failed { "Warning" } else { "Normal" }.to_owned(),
        count: 1,
        first_timestamp: Some(now),
        last_timestamp: Some(now),
        source: EventSource { component: "fluvial-hub".to_owned(), host: String::new() },
        ..Event::default()
    };
    // No precondition: an operation that is retried reaches a phase again, and replaces the Event.
    change.txn.ops.push(Op::Put { key: event.key(), value: context.objects.encode(&event)? });
    Ok(())
}
