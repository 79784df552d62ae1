//! ⑧ When an object of each kind is ready.
//!
//! The rules read JSON, because decoding each object of a long list would cost more than sending it.

use fluvial_base::reporting::reason::Reason;
use serde_json::Value;

use crate::kinds::data::dataset::scanned;
use crate::kinds::fleet::cluster::upgrade_advice;

/// The object has reached the state that its spec asks for.
pub const READY: &str = "Ready";
/// The object is not ready, but may become ready without a user's help.
pub const RECONCILING: &str = "Reconciling";
/// The object is not ready, and a user has to act.
pub const STALLED: &str = "Stalled";

/// Fluid's conditions of a runtime.
const RUNTIME_PARTS: [&str; 3] = ["MasterReady", "WorkersReady", "FusesReady"];
/// The reasons for which a cluster's operator gives up on a Dataset or its runtime.
const CLUSTER_FAILURES: [&str; 7] = [
    "ClaimRefused",
    "DuplicateRuntime",
    "InvalidReference",
    "Refused",
    scanned::NO_MOUNTS,
    scanned::SOURCE_UNREADABLE,
    scanned::UNSUPPORTED,
];

/// The API server that stores an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Server {
    Hub,
    Cluster,
}

/// Which of the conditions is true.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Health {
    Ready,
    /// No controller has processed the current spec yet.
    Unknown,
    Reconciling,
    Stalled,
}

/// Whether an object is ready, and why.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Readiness {
    pub health: Health,
    pub reason: String,
    pub message: String,
}

impl Readiness {
    /// Creates a readiness. A long message is shortened, because several conditions repeat it and the rest of the
    /// status has the full text.
    pub fn new(health: Health, reason: &str, message: impl Into<String>) -> Self {
        const MAX_MESSAGE_BYTES: usize = 1024;
        let mut message = message.into();
        if message.len() > MAX_MESSAGE_BYTES {
            message.truncate(message.floor_char_boundary(MAX_MESSAGE_BYTES));
            message.push('…');
        }
        Self { health, reason: reason.to_owned(), message }
    }
}

/// The result of applying a kind's readiness rule to an object.
pub(super) struct Finding {
    pub(super) readiness: Readiness,
    /// The generation of the spec that the result refers to.
    pub(super) observed: i64,
    /// Whether `observedGeneration` must be left out of the status, because no value would be read correctly.
    pub(super) hides_observed: bool,
    /// When the readiness last changed, as an RFC 3339 time.
    pub(super) since: String,
    /// The final phase of an operation, which is also reported as a condition.
    pub(super) outcome: Option<String>,
    /// The object already stores a matching `Ready` condition, which is kept.
    pub(super) is_stored: bool,
}

impl Finding {
    fn new(readiness: Readiness, observed: &Value, since: &Value) -> Self {
        let observed = number(observed);
        let since = text(since).to_owned();
        Self { readiness, observed, hides_observed: false, since, outcome: None, is_stored: false }
    }

    fn of_condition(health: Health, condition: &Value) -> Self {
        let readiness = Readiness::new(health, text(&condition["reason"]), text(&condition["message"]));
        Self::new(readiness, &condition["observedGeneration"], &condition["lastTransitionTime"])
    }
}

pub(super) type Rule = fn(Server, &Value) -> Finding;

/// The readiness rule of a kind; `None` if the kind has no readiness conditions.
pub(super) fn of(kind: &str) -> Option<Rule> {
    let rule: Rule = match kind {
        "Dataset" => dataset,
        "DataBackup" | "DataFlow" | "DataLoad" | "DataMigrate" | "DataProcess" | "DataRestore" => operation,
        "Cluster" => cluster,
        "DatasetMount" => mount,
        "CacheLocation" => cache,
        "BackupRepository" => repository,
        "CopyRule" | "Placement" | "Storage" => recorded,
        "Quota" | "SourceHook" | "ThinRuntimeProfile" => setting,
        _ if kind.ends_with("Runtime") => runtime,
        _ => return None,
    };
    Some(rule)
}

/// Applies a kind's rule, and then the checks that all kinds share: an object is not ready while it is being deleted or
/// its spec is unprocessed.
pub(super) fn find(rule: Rule, server: Server, object: &Value) -> Finding {
    let mut finding = rule(server, object);
    let metadata = &object["metadata"];
    let overriding = if metadata["deletionTimestamp"].is_string() {
        Some(Readiness::new(Health::Reconciling, "Deleting", "it is being deleted"))
    } else if finding.observed != number(&metadata["generation"]) {
        Some(Readiness::new(Health::Unknown, "Progressing", "waiting for its controller"))
    } else {
        None
    };
    if let Some(readiness) = overriding {
        finding = Finding { readiness, outcome: None, is_stored: false, hides_observed: false, ..finding };
        finding.observed = number(&object["status"]["observedGeneration"]).max(0);
    }
    if finding.since.is_empty() {
        metadata["creationTimestamp"].as_str().unwrap_or("1970-01-01T00:00:00Z").clone_into(&mut finding.since);
    }
    finding
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn text_or<'a>(value: &'a Value, otherwise: &'a str) -> &'a str {
    value.as_str().filter(|text| !text.is_empty()).unwrap_or(otherwise)
}

fn number(value: &Value) -> i64 {
    value.as_i64().unwrap_or_default()
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// The condition of this type, or null.
fn condition<'a>(object: &'a Value, kind: &str) -> &'a Value {
    items(&object["status"]["conditions"]).find(|condition| condition["type"] == kind).unwrap_or(&Value::Null)
}

/// Reads the `Ready` condition that the object's controller has written. If that is false, `is_stalled` decides between
/// stalled and reconciling.
fn from_stored_ready(object: &Value, is_stalled: bool) -> Finding {
    let ready = condition(object, READY);
    let health = match text(&ready["status"]) {
        "True" => Health::Ready,
        "False" if is_stalled => Health::Stalled,
        _ => Health::Reconciling,
    };
    Finding { is_stored: ready.is_object(), ..Finding::of_condition(health, ready) }
}

/// The readiness rule for kinds whose controller stores the conditions itself, with `Readiness::record`.
fn recorded(_: Server, object: &Value) -> Finding {
    from_stored_ready(object, condition(object, STALLED)["status"] == "True")
}

/// The rule for a BackupRepository. If it is not ready it is stalled, unless it is only locked.
fn repository(_: Server, object: &Value) -> Finding {
    from_stored_ready(object, condition(object, READY)["reason"] != "Locked")
}

/// The rule for kinds that take effect as soon as they are stored.
fn setting(_: Server, object: &Value) -> Finding {
    let readiness = Readiness::new(Health::Ready, "Accepted", "it applies from now on");
    Finding::new(readiness, &object["metadata"]["generation"], &Value::Null)
}

/// Decides whether a Dataset is ready. In a cluster, its operator has stored the answer.
///
/// On the hub it is ready once a scan of its current spec has produced a version. It is not if its first engine has no
/// ready worker, or if neither the sources nor a copy can be read.
fn dataset(server: Server, object: &Value) -> Finding {
    let status = &object["status"];
    let generation = number(&object["metadata"]["generation"]);
    if server == Server::Cluster {
        return from_stored_ready(object, status["phase"] == "Failed");
    }
    let scan_condition = condition(object, scanned::CONDITION);
    let has_version = status["root"].is_string();
    let reason = text(&scan_condition["reason"]);
    let message = text(&scan_condition["message"]);
    // The stored `observedGeneration` is that of the last scan that succeeded.
    let is_current = has_version && number(&status["observedGeneration"]) == generation;
    let has_copy = || items(&status["homes"]).any(|copy| copy["state"] == "Ready" && copy["root"] == status["root"]);
    let engine_without_workers = items(&status["engines"]).next().filter(|engine| engine["readyWorkers"] == 0);
    let readiness = match (reason, engine_without_workers) {
        (scanned::SOURCE_UNREADABLE, _) if !(is_current && has_copy()) => {
            Readiness::new(Health::Stalled, reason, message)
        }
        (scanned::UNSUPPORTED | scanned::NO_MOUNTS, _) if !is_current => {
            Readiness::new(Health::Stalled, reason, message)
        }
        (_, Some(engine)) => {
            let message = format!("{} is not ready: {}", text(&engine["name"]), text(&engine["message"]));
            Readiness::new(Health::Reconciling, "EngineNotReady", message)
        }
        _ if is_current => Readiness::new(Health::Ready, "Bound", "its files are known"),
        _ if scan_condition["status"] == "False" => Readiness::new(Health::Reconciling, reason, message),
        _ => Readiness::new(Health::Reconciling, "Waiting", "its sources are being listed"),
    };
    let observed_generation =
        if is_current { &status["observedGeneration"] } else { &scan_condition["observedGeneration"] };
    // If `root` belongs to an earlier generation, omit `observedGeneration`. The new generation would make clients take
    // `root` for the new spec's version, and the old one would make Kubernetes' kstatus library hide the reason.
    let hides_observed = has_version && !is_current;
    Finding { hides_observed, ..Finding::new(readiness, observed_generation, &scan_condition["lastTransitionTime"]) }
}

/// The rule for runtimes. In a cluster, the first of Fluid's conditions that is not true decides.
fn runtime(server: Server, object: &Value) -> Finding {
    if server == Server::Hub {
        return recorded(server, object);
    }
    let parts = RUNTIME_PARTS.map(|part| condition(object, part));
    match parts.into_iter().find(|part| part["status"] != "True") {
        None => Finding::of_condition(Health::Ready, parts[0]),
        Some(part) if CLUSTER_FAILURES.contains(&text(&part["reason"])) => Finding::of_condition(Health::Stalled, part),
        Some(part) => Finding::of_condition(Health::Reconciling, part),
    }
}

/// Decides whether an operation is ready. It is if it is complete, recurs, or is a continuous sync that has caught up.
/// It is stalled if it has failed or was cancelled.
fn operation(_: Server, object: &Value) -> Finding {
    let status = &object["status"];
    let phase = text_or(&status["phase"], "Pending");
    let reason = text_or(&status["reason"], phase);
    let message = text_or(&status["message"], phase);
    let is_final = matches!(phase, "Complete" | "Failed" | "Cancelled");
    // The other fields of a recurring operation describe its latest run. That run may have been cancelled without
    // cancelling the schedule.
    let recurs = status["runs"].is_object() && object["spec"]["cancel"] != true;
    let follow_status = &status["follow"];
    let problem = &status["problem"];
    let with_problem = |health| Readiness::new(health, text(&problem["reason"]), text(&problem["message"]));
    let readiness = match phase {
        "Failed" if recurs => Readiness::new(Health::Ready, Reason::LastRunFailed.as_str(), message),
        _ if recurs && problem.is_object() => with_problem(Health::Ready),
        _ if recurs => Readiness::new(Health::Ready, "Scheduled", "its runs are separate operations"),
        "Complete" => Readiness::new(Health::Ready, reason, message),
        "Failed" | "Cancelled" => Readiness::new(Health::Stalled, reason, message),
        "Paused" => Readiness::new(Health::Reconciling, phase, message),
        // The operation is not stalled, because it continues by itself when the store or the agent is back.
        _ if problem.is_object() => with_problem(Health::Reconciling),
        _ if follow_status["syncedTime"].is_string() && number(&follow_status["failures"]) == 0 => {
            Readiness::new(Health::Ready, Reason::Following.as_str(), "the copy follows its source")
        }
        _ => Readiness::new(Health::Reconciling, reason, message),
    };
    // A final result holds for all later generations of the spec, unless a flow is asked for another attempt.
    let is_over = is_final && !recurs && number(&object["spec"]["attempt"]) <= number(&status["attempt"]);
    let observed_generation = if is_over { &object["metadata"]["generation"] } else { &status["observedGeneration"] };
    let transition_time = if is_over {
        &status["finishedTime"]
    } else if recurs {
        &Value::Null
    } else {
        &problem["since"]
    };
    Finding {
        outcome: is_over.then(|| phase.to_owned()),
        ..Finding::new(readiness, observed_generation, transition_time)
    }
}

/// The rule for a Cluster, which is ready while its agent is connected and stalled while it is unreachable.
fn cluster(_: Server, object: &Value) -> Finding {
    let status = &object["status"];
    let state = text_or(&status["state"], "Pending");
    let awaits_approval = status["applicant"].is_object() && object["spec"]["approval"] != "Approved";
    let advice;
    let (health, message) = match state {
        "Ready" => (Health::Ready, "its agent is connected"),
        "NeedsUpgrade" => {
            let protocol = status["protocol"].as_u64().and_then(|number| u32::try_from(number).ok());
            advice = upgrade_advice(text(&object["metadata"]["name"]), protocol);
            (Health::Stalled, advice.as_str())
        }
        "Suspect" => (Health::Reconciling, "its agent has missed heartbeats"),
        "Unreachable" => (Health::Stalled, "its agent is silent: check that it runs and reaches the hubs"),
        _ if awaits_approval => {
            (Health::Reconciling, "its agent has asked to join, and waits for `fluvial cluster approve`")
        }
        _ => (Health::Reconciling, "waiting for its agent to connect"),
    };
    Finding::new(Readiness::new(health, state, message), &status["observedGeneration"], &status["stateSince"])
}

/// Derives readiness from a status's phase. `ready_phases` and `stalled_phases` list the phases with those meanings,
/// and any other phase counts as reconciling.
fn by_phase(status: &Value, ready_phases: &[&str], stalled_phases: &[&str]) -> Readiness {
    let phase = text_or(&status["phase"], "Pending");
    let health = if ready_phases.contains(&phase) {
        Health::Ready
    } else if stalled_phases.contains(&phase) {
        Health::Stalled
    } else {
        Health::Reconciling
    };
    Readiness::new(health, phase, text_or(&status["message"], phase))
}

/// The readiness rule for a DatasetMount, which follows from its phase.
fn mount(_: Server, object: &Value) -> Finding {
    let status = &object["status"];
    Finding::new(by_phase(status, &["Mounted"], &["Failed"]), &status["observedGeneration"], &status["reportedTime"])
}

/// The readiness rule for a CacheLocation, which follows from its phase. Only the hub writes it, so its generation
/// always counts as observed.
fn cache(_: Server, object: &Value) -> Finding {
    let readiness = by_phase(&object["status"], &["Ready", "OnDemand"], &["Failed", "Partial"]);
    Finding::new(readiness, &object["metadata"]["generation"], &object["status"]["phaseSince"])
}
