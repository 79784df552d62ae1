//! ⑧ Marks the reports of clusters that cannot be reached, in the objects that clients read.
//!
//! The mark is never stored. Planning therefore goes on from the last report, the loss of a cluster with many caches
//! costs no write, and the mark is gone as soon as the agent is back.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde_json::{Value, json};

/// The state that replaces what an unreachable cluster last reported.
pub const UNREACHABLE: &str = "Unreachable";

/// The clusters that are `Unreachable`, each with the time of the last contact with its agent.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SilentClusters(pub BTreeMap<String, Option<Timestamp>>);

/// Whether objects of this kind have reports that [`SilentClusters::mark`] changes.
pub fn applies_to(kind: &str) -> bool {
    ["CacheLocation", "DatasetMount", "Dataset"].contains(&kind)
}

impl SilentClusters {
    /// Marks the reports of these clusters in an object. States that no agent has reported stay, such as `Pending`.
    pub fn mark(&self, kind: &str, object: &mut Value) {
        match kind {
            "CacheLocation" if object["status"]["reportedTime"].is_string() => {
                let Some(silence) = self.silence(&object["spec"]) else { return };
                let status = &mut object["status"];
                silence.replace_phase(status);
                status["reportedTime"] = json!(silence.last_contact);
                status["phaseSince"] = json!(silence.last_contact);
                // A version without a number was refused by the hub.
                let versions = status.get_mut("versions").and_then(Value::as_array_mut).into_iter().flatten();
                for version in versions.filter(|version| version["version"].is_number()) {
                    silence.replace_phase(version);
                }
            }
            "DatasetMount" if object["status"]["phase"] == "Mounted" => {
                let Some(silence) = self.silence(&object["spec"]) else { return };
                silence.replace_phase(&mut object["status"]);
                object["status"]["reportedTime"] = json!(silence.last_contact);
            }
            "Dataset" => {
                for engine in object.pointer_mut("/status/engines").and_then(Value::as_array_mut).into_iter().flatten()
                {
                    let Some(silence) = self.silence(engine) else { continue };
                    let state = if engine["ready"] == true { "Ready" } else { "NotReady" };
                    engine["message"] = json!(silence.message(state, &engine["message"]));
                    engine["ready"] = json!(false);
                }
            }
            _ => {}
        }
    }

    /// Whether [`Self::mark`] changes the object.
    pub fn affects(&self, kind: &str, object: &Value) -> bool {
        let mut marked = object.clone();
        self.mark(kind, &mut marked);
        marked != *object
    }

    /// The silence of the cluster that the field `cluster` of `part` names, if it is one of these.
    fn silence(&self, part: &Value) -> Option<Silence<'_>> {
        let (cluster, last_contact) = self.0.get_key_value(part["cluster"].as_str()?)?;
        Some(Silence { cluster, last_contact: *last_contact })
    }
}

/// An agent reports every change, so its last report held until the last contact with it.
struct Silence<'a> {
    cluster: &'a str,
    last_contact: Option<Timestamp>,
}

impl Silence<'_> {
    fn replace_phase(&self, status: &mut Value) {
        status["message"] = json!(self.message(status["phase"].as_str().unwrap_or_default(), &status["message"]));
        status["phase"] = json!(UNREACHABLE);
    }

    fn message(&self, last_state: &str, last_message: &Value) -> String {
        let time = self.last_contact.map(|time| format!(", at {time:.0},")).unwrap_or_default();
        let details = last_message.as_str().filter(|text| !text.is_empty()).map(|text| format!(": {text}"));
        let details = details.unwrap_or_default();
        format!("cluster {} is {UNREACHABLE}; its last report{time} said {last_state}{details}", self.cluster)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SEEN: &str = "2026-01-01T08:00:00Z";

    fn marked(kind: &str, cluster: &str, status: &Value) -> Value {
        let mut object = json!({ "spec": { "cluster": cluster }, "status": status });
        SilentClusters([("away".to_owned(), SEEN.parse().ok())].into()).mark(kind, &mut object);
        object["status"].take()
    }

    #[test]
    fn only_what_a_silent_cluster_has_reported_is_marked() {
        let versions = json!([{ "version": 1, "phase": "Ready" }, { "phase": "Failed" }]);
        let cache = json!({ "phase": "Partial", "message": "full", "reportedTime": "2025-01-01T00:00:00Z", "versions": versions });
        let shown = marked("CacheLocation", "away", &cache);
        assert_eq!([&shown["phase"], &shown["reportedTime"]], [UNREACHABLE, SEEN]);
        assert_eq!(
            shown["message"],
            format!("cluster away is Unreachable; its last report, at {SEEN}, said Partial: full")
        );
        assert_eq!([&shown["versions"][0]["phase"], &shown["versions"][1]["phase"]], [UNREACHABLE, "Failed"]);
        assert_eq!(marked("DatasetMount", "away", &json!({ "phase": "Mounted" }))["phase"], UNREACHABLE);

        for (kind, cluster, status) in [
            ("CacheLocation", "here", cache),
            ("CacheLocation", "away", json!({ "phase": "Pending" })),
            ("DatasetMount", "here", json!({ "phase": "Mounted" })),
            ("DatasetMount", "away", json!({ "phase": "Failed" })),
            ("DatasetMount", "away", Value::Null),
            ("Dataset", "away", Value::Null),
        ] {
            assert_eq!(marked(kind, cluster, &status), status, "{kind} in {cluster}");
        }
    }

    #[test]
    fn an_engine_in_a_silent_cluster_is_not_ready() {
        let engines = ["away", "here"].map(|cluster| json!({ "cluster": cluster, "ready": true }));
        let shown = marked("Dataset", "", &json!({ "engines": engines }));
        assert_eq!([&shown["engines"][0]["ready"], &shown["engines"][1]["ready"]], [false, true]);
        assert!(shown["engines"][0]["message"].as_str().unwrap().contains(SEEN), "{shown}");
    }
}
