//! ⑧ The conditions `Ready`, `Reconciling` and `Stalled`, and `status.observedGeneration`, as Kubernetes' kstatus
//! library reads them. Helm and Flux judge health with it.
//!
//! The conditions are derived from the rest of an object: by the hub when it answers a request, and by a cluster's
//! operator when it writes a status. So for most kinds the hub does not store them, and objects from earlier releases
//! get them too.
//!
//! Invariants: the result depends on nothing but the object; deriving twice changes nothing; `Reconciling` and
//! `Stalled` are present only while true; an object that no controller has seen is not ready.

mod rules;
#[cfg(test)]
mod tests;

use jiff::Timestamp;
use schemars::generate::SchemaSettings;
use serde_json::{Value, json};

use self::rules::{Finding, text};
pub use self::rules::{Health, READY, RECONCILING, Readiness, STALLED, Server};
use crate::meta::{Condition, ConditionStatus};
use crate::resource::Kind;

/// The default `observedGeneration` that a cluster's API server gives an object without a status. Without this default,
/// kstatus would consider such an object healthy.
pub const UNOBSERVED: i64 = -1;

/// Whether objects of this kind have the readiness conditions `Ready`, `Reconciling` and `Stalled`.
pub fn applies_to(kind: &str) -> bool {
    rules::of(kind).is_some()
}

impl Readiness {
    /// Stores the readiness conditions, after all other conditions. This is for controllers that know more than can be
    /// derived from the object.
    pub fn record(&self, conditions: &mut Vec<Condition>, observed_generation: i64, now: Timestamp) {
        let old_conditions: Vec<Condition> =
            conditions.extract_if(.., |condition| is_derived(&condition.kind)).collect();
        for (kind, status) in self.conditions() {
            let unchanged_condition = old_conditions.iter().find(|old| old.kind == kind && old.status == status);
            conditions.push(Condition {
                kind: kind.to_owned(),
                status,
                observed_generation,
                reason: self.reason.clone(),
                message: self.message.clone(),
                last_transition_time: unchanged_condition.map_or(now, |old| old.last_transition_time),
            });
        }
    }

    /// The type and status of each condition that expresses this readiness.
    fn conditions(&self) -> Vec<(&'static str, ConditionStatus)> {
        match self.health {
            Health::Ready => vec![(READY, ConditionStatus::True)],
            Health::Unknown => vec![(READY, ConditionStatus::Unknown), (RECONCILING, ConditionStatus::True)],
            Health::Reconciling => vec![(READY, ConditionStatus::False), (RECONCILING, ConditionStatus::True)],
            Health::Stalled => vec![(READY, ConditionStatus::False), (STALLED, ConditionStatus::True)],
        }
    }
}

fn is_derived(kind: &str) -> bool {
    [READY, RECONCILING, STALLED].contains(&kind)
}

/// Derives an object's readiness from its other fields, and writes the conditions and `observedGeneration` into its
/// status. Objects of kinds without readiness stay unchanged.
pub fn derive(kind: &str, server: Server, object: &mut Value) {
    if !object.is_object() {
        return;
    }
    let Some(rule) = rules::of(kind) else { return };
    let Finding { readiness, observed: observed_generation, hides_observed, since, outcome, is_stored } =
        rules::find(rule, server, object);
    let new_condition = |kind: &str, status: ConditionStatus, since: &str| {
        json!({
            "type": kind, "status": status, "observedGeneration": observed_generation,
            "reason": readiness.reason, "message": readiness.message, "lastTransitionTime": since,
        })
    };

    // Take the existing conditions out of the status, which is created if it is missing.
    let status = &mut object["status"];
    if !status.is_object() {
        *status = json!({});
    }
    let mut conditions = match status["conditions"].take() {
        Value::Array(conditions) => conditions,
        _ => Vec::new(),
    };
    // Drop the conditions of an earlier derivation, but keep a `Ready` that a controller has stored.
    conditions.retain(|condition| !is_derived(text(&condition["type"])) || (is_stored && condition["type"] == READY));
    // A finished operation also gets a condition that is named after its final phase.
    if let Some(outcome) = outcome.filter(|outcome| conditions.iter().all(|condition| condition["type"] != *outcome)) {
        conditions.push(new_condition(&outcome, ConditionStatus::True, &since));
    }
    let derived_conditions = readiness.conditions().into_iter().filter(|(kind, _)| !is_stored || *kind != READY);
    conditions.extend(derived_conditions.map(|(kind, status)| new_condition(kind, status, &since)));
    status["conditions"] = conditions.into();
    status["observedGeneration"] = observed_generation.into();
    if hides_observed && let Some(fields) = status.as_object_mut() {
        fields.remove("observedGeneration");
    }
}

/// The readiness that [`derive()`] would report for an object.
pub fn of(kind: &str, server: Server, object: &Value) -> Option<Readiness> {
    Some(rules::find(rules::of(kind)?, server, object).readiness)
}

/// Whether a field is one that [`derive()`] adds, and that a client may therefore send back.
pub fn is_derived_field(kind: &str, path: &str) -> bool {
    applies_to(kind) && ["status.conditions", "status.observedGeneration"].contains(&path)
}

/// A kind's schema, extended with the fields that [`derive()`] adds.
pub fn schema(kind: &Kind) -> Value {
    let mut schema = (kind.schema)().to_value();
    if applies_to(kind.info.kind) {
        let fields = &mut schema["properties"]["status"]["properties"];
        if fields["conditions"].is_null() {
            let mut generator =
                SchemaSettings::openapi3().with(|settings| settings.inline_subschemas = true).into_generator();
            fields["conditions"] = generator.subschema_for::<Vec<Condition>>().to_value();
        }
        if fields["observedGeneration"].is_null() {
            fields["observedGeneration"] = json!({ "type": "integer", "format": "int64" });
        }
    }
    schema
}
