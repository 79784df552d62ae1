//! Tests every kind's status conditions against the rules of kstatus, the Kubernetes library that judges readiness.

use super::*;
use crate::kinds::{KINDS, OPERATIONS};

/// What kstatus says of an object of a kind that it has no special rule for.
fn kstatus(object: &Value) -> &'static str {
    let status = &object["status"];
    let has = |kind: &str, is: &str| {
        status["conditions"]
            .as_array()
            .into_iter()
            .flatten()
            .any(|condition| condition["type"] == kind && condition["status"] == is)
    };
    let is_outdated =
        status.get("observedGeneration").is_some_and(|observed| *observed != object["metadata"]["generation"]);
    match () {
        () if is_outdated || has(RECONCILING, "True") => "InProgress",
        () if has(STALLED, "True") => "Failed",
        () if has(READY, "False") || has(READY, "Unknown") => "InProgress",
        () => "Current",
    }
}

fn object(generation: i64, status: &Value) -> Value {
    let metadata = json!({ "name": "x", "generation": generation, "creationTimestamp": "2026-01-01T00:00:00Z" });
    json!({ "metadata": metadata, "status": status })
}

fn derived(kind: &str, server: Server, mut object: Value) -> Value {
    derive(kind, server, &mut object);
    object
}

fn condition(kind: &str, status: &str, reason: &str) -> Value {
    json!({
        "type": kind, "status": status, "reason": reason, "message": "why", "observedGeneration": 2,
        "lastTransitionTime": "2026-01-02T00:00:00Z",
    })
}

/// The statuses that the kind's controller stores for generation 2 when all is well, while it works, and when it has
/// given up. `None` for a kind without a controller.
fn statuses(kind: &str, server: Server) -> Option<[Value; 3]> {
    let phases = |field: &str, names: [&str; 3]| names.map(|name| json!({ field: name, "observedGeneration": 2 }));
    let recorded = |health| {
        let mut conditions = Vec::new();
        Readiness::new(health, "Reason", "why").record(&mut conditions, 2, Timestamp::UNIX_EPOCH);
        json!({ "conditions": conditions })
    };
    let states = [("True", "Served"), ("False", "Locked"), ("False", "SourceUnreadable")];
    Some(match (kind, server) {
        ("Quota" | "SourceHook" | "ThinRuntimeProfile", _) => return None,
        ("Dataset", Server::Hub) => [
            json!({ "root": "r", "observedGeneration": 2, "conditions": [condition("Scanned", "True", "Listed")] }),
            json!({ "observedGeneration": 0, "conditions": [condition("Scanned", "False", "Waiting")] }),
            json!({ "observedGeneration": 0, "conditions": [condition("Scanned", "False", "SourceUnreadable")] }),
        ],
        ("Dataset", Server::Cluster) => [("Bound", "True"), ("NotBound", "False"), ("Failed", "False")]
            .map(|(phase, is)| json!({ "phase": phase, "conditions": [condition(READY, is, "Reason")] })),
        ("BackupRepository", _) => states.map(|(is, why)| json!({ "conditions": [condition(READY, is, why)] })),
        ("Cluster", _) => phases("state", ["Ready", "Pending", "Unreachable"]),
        ("DatasetMount", _) => phases("phase", ["Mounted", "Mounting", "Failed"]),
        ("CacheLocation", _) => phases("phase", ["Ready", "Filling", "Partial"]),
        _ if OPERATIONS.iter().any(|info| info.kind == kind) => phases("phase", ["Complete", "Executing", "Failed"]),
        (_, Server::Cluster) if kind.ends_with("Runtime") => states.map(|(is, why)| {
            json!({ "conditions": (["MasterReady", "WorkersReady", "FusesReady"].map(|kind| condition(kind, is, why))) })
        }),
        _ => [Health::Ready, Health::Reconciling, Health::Stalled].map(recorded),
    })
}

fn check(kind: &Kind, server: Server) {
    let name = kind.info.kind;
    let new = derived(name, server, object(2, &Value::Null));
    let Some(statuses) = statuses(name, server) else { return assert_eq!(kstatus(&new), "Current", "{name}") };
    assert_eq!(kstatus(&new), "InProgress", "{name} without a status");
    for (status, expected) in statuses.iter().zip(["Current", "InProgress", "Failed"]) {
        let shown = derived(name, server, object(2, status));
        assert_eq!(kstatus(&shown), expected, "{name}: {shown}");
        assert_eq!(shown["status"]["observedGeneration"], 2, "{name}: {shown}");
        let conditions: Vec<Condition> = serde_json::from_value(shown["status"]["conditions"].clone()).unwrap();
        let ready: Vec<_> = conditions.iter().filter(|condition| condition.kind == READY).collect();
        assert!(ready.len() == 1 && !ready[0].reason.is_empty() && !ready[0].message.is_empty(), "{name}: {shown}");
        assert_eq!(ready[0].status == ConditionStatus::True, expected == "Current", "{name}: {shown}");
        assert_eq!(derived(name, server, shown.clone()), shown, "{name}: deriving twice");

        let has_result = OPERATIONS.iter().any(|info| info.kind == name) && expected != "InProgress";
        if !has_result && name != "CacheLocation" {
            assert_eq!(kstatus(&derived(name, server, object(3, status))), "InProgress", "{name} after a change");
        }
    }
}

#[test]
fn every_kind_with_a_status_is_judged_by_kstatus_as_its_controller_judges_it() {
    // Skip the core group's Namespace, whose status has Kubernetes' own format.
    for kind in
        KINDS.iter().filter(|kind| (kind.info.status && !kind.info.group.is_empty()) || applies_to(kind.info.kind))
    {
        assert!(
            applies_to(kind.info.kind),
            "{} needs a rule in model/kinds/src/status/readiness/rules.rs",
            kind.info.kind
        );
        let schema = schema(kind);
        for field in ["conditions", "observedGeneration"] {
            assert!(schema["properties"]["status"]["properties"][field].is_object(), "{}: {field}", kind.info.kind);
        }
        check(kind, Server::Hub);
        check(kind, Server::Cluster);
    }
}

#[test]
fn version_of_an_earlier_spec_is_never_shown_as_current() {
    let unreadable = [condition("Scanned", "False", "SourceUnreadable")];
    let status = json!({ "root": "r", "observedGeneration": 1, "conditions": unreadable });
    let shown = derived("Dataset", Server::Hub, object(2, &status));
    assert_eq!((kstatus(&shown), shown["status"].get("observedGeneration")), ("Failed", None));
}

#[test]
fn dataset_whose_sources_are_gone_is_ready_only_with_a_copy() {
    for (root, expected) in [("r", "Current"), ("older", "Failed")] {
        let status = json!({
            "root": "r", "observedGeneration": 2, "homes": [{ "state": "Ready", "root": root }],
            "conditions": [condition("Scanned", "False", "SourceUnreadable")],
        });
        assert_eq!(kstatus(&derived("Dataset", Server::Hub, object(2, &status))), expected);
    }
}

#[test]
fn operations_without_an_end_are_ready_while_they_do_their_work() {
    let synced = "2026-01-02T00:00:00Z";
    for (mut status, expected) in [
        (json!({ "phase": "Pending", "runs": {} }), "Current"),
        (json!({ "phase": "Failed", "runs": {} }), "Current"),
        (json!({ "phase": "Executing", "follow": { "failures": 0 } }), "InProgress"),
        (json!({ "phase": "Executing", "follow": { "failures": 0, "syncedTime": synced } }), "Current"),
        (json!({ "phase": "Pending", "follow": { "failures": 1, "syncedTime": synced } }), "InProgress"),
        (json!({ "phase": "Paused", "follow": { "failures": 0, "syncedTime": synced } }), "InProgress"),
    ] {
        status["observedGeneration"] = json!(2);
        assert_eq!(kstatus(&derived("DataMigrate", Server::Hub, object(2, &status))), expected, "{status}");
    }
}

#[test]
fn migration_of_an_earlier_release_gets_the_condition_of_its_result() {
    let status = json!({ "phase": "Complete", "observedGeneration": 1, "conditions": [] });
    let shown = derived("DataMigrate", Server::Hub, object(2, &status));
    assert_eq!((kstatus(&shown), &shown["status"]["conditions"][0]["type"]), ("Current", &json!("Complete")));
}

#[test]
fn failed_flow_is_in_progress_once_another_attempt_is_requested() {
    let mut flow = object(3, &json!({ "phase": "Failed", "observedGeneration": 2, "attempt": 0 }));
    flow["spec"] = json!({ "attempt": 1 });
    assert_eq!(kstatus(&derived("DataFlow", Server::Hub, flow)), "InProgress");
}

#[test]
fn a_follower_that_is_held_up_is_not_ready() {
    let follow = json!({ "syncedTime": "2026-01-02T00:00:00Z", "failures": 0 });
    let mut status = json!({ "phase": "Executing", "observedGeneration": 2, "follow": follow });
    assert_eq!(kstatus(&derived("DataMigrate", Server::Hub, object(2, &status))), "Current");
    status["problem"] = json!({ "reason": "Unreachable", "message": "no route", "since": "2026-01-03T00:00:00Z" });
    let shown = derived("DataMigrate", Server::Hub, object(2, &status));
    assert_eq!(kstatus(&shown), "InProgress");
    assert!(shown["status"]["conditions"].to_string().contains("no route"), "{shown}");
}
