//! ① Refuses writes that the hubs' disks have no room for, except those that help to make room.

use fluvial_raft::{NoSpace, Space};
use serde_json::Value;

use super::common::Origin;
use crate::stored;

/// The fields of a spec that stop work.
const STOPS: [&str; 3] = ["cancel", "pause", "suspend"];
/// How many bytes a write that stops work may add to an object: enough for the field and its entry in `managedFields`.
const STOP_BYTES: u64 = 1024;

/// Checks that there is room for `object`, which is new or replaces `old`.
///
/// # Errors
/// If a hub lacks the room.
pub fn check(space: &Space, object: &Value, old: Option<&Value>, origin: Origin<'_>) -> Result<(), NoSpace> {
    // A part of a migration is never refused, because the migration as a whole is already running.
    if matches!(origin, Origin::Part { .. }) {
        return Ok(());
    }
    let bytes = size(object);
    let old_bytes = old.map_or(0, size);
    let growth = bytes.saturating_sub(old_bytes);
    let Err(refusal) = space.admit_object(stored::meta(object, "namespace"), bytes, growth) else { return Ok(()) };

    // Space is short. Still allow an update that shrinks the object, changes nothing or stops work, and a small write
    // with which an administrator may be repairing the problem.
    let is_harmless =
        |old| bytes < old_bytes || stored::same(object, old) || (growth <= STOP_BYTES && winds_down(object, old));
    let is_administrator = matches!(origin, Origin::Request { is_administrator: true, .. });
    let is_repair = || is_administrator && space.admits_repair(bytes, growth);
    if old.is_some_and(is_harmless) || is_repair() { Ok(()) } else { Err(refusal) }
}

/// Whether the write stops an operation or removes a finalizer.
fn winds_down(object: &Value, old: &Value) -> bool {
    STOPS.iter().any(|field| object["spec"][field] == true && old["spec"][field] != true)
        || stored::finalizers(object).len() < stored::finalizers(old).len()
}

/// Estimates the length of a value's JSON in bytes. The `resourceVersion` is not counted, because it is never stored.
fn size(value: &Value) -> u64 {
    // Each 3 stands for two quotes or brackets and a separator. A scalar is assumed to take 6 bytes.
    match value {
        Value::String(text) => text.len() as u64 + 3,
        Value::Array(items) => 3 + items.iter().map(size).sum::<u64>(),
        Value::Object(fields) => {
            let is_version = |name: &str, value: &Value| {
                name == "resourceVersion" && value.as_str().is_some_and(|text| text.len() <= 20)
            };
            let stored = fields.iter().filter(|(name, value)| !is_version(name, value));
            3 + stored.map(|(name, value)| name.len() as u64 + 3 + size(value)).sum::<u64>()
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => 6,
    }
}

#[cfg(test)]
mod tests {
    use fluvial_base::reporting::health::Room;
    use serde_json::json;

    use super::super::common::References;
    use super::*;

    // A hub's room is its free space less a reserve. An object takes three times its size from the room, and the
    // running hub with the least room decides what is refused.
    // Promise: hubs/low-space
    #[test]
    fn without_room_work_can_be_stopped_but_not_started() {
        let space = Space::default();
        space.set_peers([(2, Some(Room { bytes: -1, ..Room::default() }))].into());
        let old = json!({ "spec": { "text": "ab" } });
        let parent = &Default::default();
        for origin in
            [Origin::Cluster("a"), Origin::Run { parent }, Origin::Step { references: References::Awaited, parent }]
        {
            assert!(check(&space, &old, None, origin).is_err(), "{origin:?}");
        }
        for (spec, is_admitted) in [
            (json!({ "text": "ab" }), true),
            (json!({ "text": "a" }), true),
            (json!({ "text": "ab", "cancel": true }), true),
            (json!({ "text": "cd" }), false),
            (json!({ "text": "a".repeat(2000), "cancel": true }), false),
        ] {
            let checked = check(&space, &json!({ "spec": spec }), Some(&old), Origin::Cluster("a"));
            assert_eq!(checked.is_ok(), is_admitted, "{spec}");
        }
    }
}
