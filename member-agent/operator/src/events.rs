//! ⑤ Kubernetes events for Datasets, runtimes and operations: one for each change of phase or reason, one for each
//! error, one when a claim is deleted, and one when a component of an engine has exited.
//!
//! Invariants: an event's name is derived from its cause, so a retry does not add a second event; a failure to write an
//! event does not stop the reconciliation.

use std::hash::{DefaultHasher, Hash, Hasher as _};

use fluvial_base::reporting::causes::chain;
use fluvial_kinds::kinds::data::dataset::EngineStatus;
use fluvial_model::engines;
use k8s_openapi::api::core::v1::Event;
use kube::api::{Api, ApiResource, DynamicObject, PostParams};
use kube::runtime::controller::Action;
use kube::runtime::reflector::ObjectRef;
use kube::{Resource as _, ResourceExt as _};
use serde::Deserialize as _;
use serde_json::{Value, json};

use crate::context::{Context, now};
use crate::dataset::{CLAIM_PENDING, LISTING, MANAGER, SERVED};
use crate::error::Error;
use crate::informer::reference;

/// The maximum length of an event's message. Longer ones are truncated; the object's status has the full text.
const MESSAGE_CHARS: usize = 1000;

/// The event that describes a status.
#[derive(Debug, PartialEq, Eq)]
struct Summary<'a> {
    phase: &'a str,
    reason: &'a str,
    message: &'a str,
    is_warning: bool,
}

/// Summarizes a status for an event. Operations have their reason in the status itself; Datasets and runtimes have it
/// in their first condition.
fn summary(status: &Value) -> Option<Summary<'_>> {
    let text = |pointer: &str| status.pointer(pointer).and_then(Value::as_str).filter(|text| !text.is_empty());
    let phase = text("/phase").unwrap_or_default();
    let is_operation = status.get("progress").is_some();
    if !is_operation && text("/conditions/0/type").is_some_and(|kind| kind.ends_with("Ready")) {
        let reason = text("/conditions/0/reason")?;
        let message = text("/conditions/0/message")?;
        return Some(Summary {
            phase,
            reason,
            message,
            is_warning: ![SERVED, LISTING, CLAIM_PENDING].contains(&reason),
        });
    }
    let reason = text("/reason").or_else(|| text("/phase"))?;
    // A DataProcess that is `Pending` although it has a start time already has a Job, but the Job's pods cannot run.
    // That deserves a warning.
    let is_held_up = phase == "Pending" && text("/startedTime").is_some();
    let is_warning = phase == "Failed" || is_held_up || ["NoDataset", "HubAway"].contains(&reason);
    Some(Summary { phase, reason, message: text("/message").unwrap_or(phase), is_warning })
}

/// The summary of the new status, if its phase or reason differs from that of the old one.
fn transition<'a>(before: &Value, after: &'a Value) -> Option<Summary<'a>> {
    summary(after).filter(|new| summary(before).is_none_or(|old| (old.phase, old.reason) != (new.phase, new.reason)))
}

impl Context {
    /// Records an event if the phase or reason in `status` differs from `before`, and another if a component of an
    /// engine has exited.
    pub(crate) async fn record_status(
        &self,
        kind: &ApiResource,
        object: &DynamicObject,
        before: &Value,
        status: &Value,
    ) {
        if let Some(summary) = transition(before, status) {
            self.record(kind, object, &summary, &before.to_string()).await;
        }
        let [before, after] =
            [before, status].map(|status| Vec::<EngineStatus>::deserialize(&status["engines"]).unwrap_or_default());
        if let Some(message) = engines::new_exit(&before, &after) {
            let summary = Summary { phase: "", reason: engines::RESTARTED, message, is_warning: true };
            self.record(kind, object, &summary, message).await;
        }
    }

    /// Records the error of a reconciliation, and passes the result on.
    pub(crate) async fn record_result(
        &self,
        kind: &ApiResource,
        object: &DynamicObject,
        result: Result<Action, Error>,
    ) -> Result<Action, Error> {
        if let Err(error) = &result {
            self.record_error(kind, object, error).await;
        }
        result
    }

    pub(crate) async fn record_error(&self, kind: &ApiResource, object: &DynamicObject, error: &Error) {
        let message = error.refusal().unwrap_or_else(|| chain(error));
        let summary = Summary { phase: "", reason: "ReconcileFailed", message: &message, is_warning: true };
        self.record(kind, object, &summary, &message).await;
    }

    /// Records that the operator is about to delete the claim of a Dataset, or the Dataset with its claim.
    pub(crate) async fn record_deletion(&self, namespace: &str, name: &str, why: &str) {
        let Some(object) = self.datasets.get(&reference(&self.kind, namespace, name)) else { return };
        let Some(claim) = self.claims.get(&ObjectRef::new(name).within(namespace)) else { return };
        if claim.metadata.deletion_timestamp.is_some() {
            return;
        }
        let message = format!("Fluvial deletes the claim \"{name}\", because {why}");
        let summary = Summary { phase: "", reason: "ClaimDeleted", message: &message, is_warning: false };
        self.record(&self.kind, &object, &summary, &claim.uid().unwrap_or_default()).await;
    }

    /// Creates an event. `occasion` distinguishes it from other events with the same phase and reason.
    async fn record(&self, kind: &ApiResource, object: &DynamicObject, summary: &Summary<'_>, occasion: &str) {
        let mut cause = DefaultHasher::new();
        (summary.phase, summary.reason, occasion).hash(&mut cause);
        let event = json!({
            "metadata": { "name": format!("{}.{:x}", object.uid().unwrap_or_default(), cause.finish()) },
            "involvedObject": object.object_ref(kind), "source": { "component": MANAGER },
            "type": if summary.is_warning { "Warning" } else { "Normal" },
            "reason": summary.reason, "message": summary.message.chars().take(MESSAGE_CHARS).collect::<String>(),
            "count": 1, "firstTimestamp": now(), "lastTimestamp": now(),
        });
        let events = Api::<Event>::namespaced(self.client.clone(), &object.namespace().unwrap_or_default());
        let created = match serde_json::from_value::<Event>(event) {
            Ok(event) => Error::unless_stale(events.create(&PostParams::default(), &event).await, "create an event"),
            Err(error) => Err(error.into()),
        };
        if let Err(error) = created {
            tracing::warn!(
                name = object.name_any(),
                reason = summary.reason,
                error = chain(&error),
                "cannot record an event"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_phase_or_reason_is_an_event_and_progress_is_not() {
        let dataset = |reason: &str| json!({ "phase": "Bound", "conditions": [{ "type": "Ready", "reason": reason, "message": "m" }] });
        let load = |phase: &str, message: &str| json!({ "phase": phase, "message": message });
        for (before, after, expected) in [
            (Value::Null, dataset("Served"), Some(("Served", false))),
            (dataset("Served"), dataset("Served"), None),
            (dataset("Served"), dataset("SourceUnreadable"), Some(("SourceUnreadable", true))),
            (load("Executing", "1 %"), load("Executing", "2 %"), None),
            (load("Executing", ""), load("Failed", "no room"), Some(("Failed", true))),
        ] {
            assert_eq!(transition(&before, &after).map(|event| (event.reason, event.is_warning)), expected, "{after}");
        }
    }
}
