//! ⑧ The Events that `describe` shows: the phases that an operation has reached, and failures to reconcile.

use fluvial_base::store::Op;
use fluvial_hub_core::clock::fresh_uid;
use fluvial_hub_core::defaults::DEFAULT_NAMESPACE;
use fluvial_hub_core::objects::ObjectError;
use fluvial_kinds::kinds::core::{Event, EventSource, ObjectReference};
use fluvial_kinds::meta::{ObjectMeta, OwnerReference};
use fluvial_kinds::resource::Resource as _;

use super::apply::Change;
use super::context::PlannerContext;

/// What an Event says.
#[derive(Clone, Copy)]
pub(super) struct Notice<'a> {
    pub(super) reason: &'a str,
    pub(super) message: &'a str,
    pub(super) is_warning: bool,
}

/// Adds an Event about `object`, replacing the object's earlier Event with the same reason. The object owns the Event,
/// so deleting a schedule's old runs also deletes their Events.
pub(super) fn record(
    context: &PlannerContext,
    change: &mut Change,
    namespace: &str,
    object: OwnerReference,
    Notice { reason, message, is_warning }: Notice<'_>,
) -> Result<(), ObjectError> {
    let now = context.clock.now();
    let event = Event {
        api_version: Event::INFO.api_version(),
        kind: Event::INFO.kind.to_owned(),
        metadata: ObjectMeta {
            name: format!("{}.{:.8}.{}", object.name, object.uid, reason.to_ascii_lowercase()),
            namespace: if namespace.is_empty() { DEFAULT_NAMESPACE } else { namespace }.to_owned(),
            uid: fresh_uid(),
            creation_timestamp: Some(now),
            owner_references: vec![object.clone()],
            ..ObjectMeta::default()
        },
        involved_object: ObjectReference {
            api_version: object.api_version,
            kind: object.kind,
            namespace: namespace.to_owned(),
            name: object.name,
            uid: object.uid,
            ..ObjectReference::default()
        },
        reason: reason.to_owned(),
        message: message.to_owned(),
        event_type: if is_warning { "Warning" } else { "Normal" }.to_owned(),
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
