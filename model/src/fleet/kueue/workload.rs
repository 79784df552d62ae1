//! ③ What Fluvial reads of a Kueue Workload: its admission checks, and the claims that its pods mount.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

/// The pod annotation that lists the claims which the admission check does not load, or `*` for all.
pub const SKIP_LOAD: &str = "fluvial.io/skip-load";

/// How the pods of a Workload use a PersistentVolumeClaim.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Claim {
    /// The `subPath` of each mount; an empty one stands for the whole volume.
    pub paths: BTreeSet<String>,
    /// The `subPath` of each mount of a volume that is marked `readOnly`.
    pub read_only_paths: BTreeSet<String>,
}

/// An entry of `status.admissionChecks`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Check {
    pub name: String,
    pub state: String,
    pub message: String,
    /// How often the check has sent the Workload back to its queue. Kueue counts this.
    pub retries: u64,
}

/// A Workload that holds quota and waits for admission checks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Workload {
    /// When the Workload got its quota. Each reservation is checked anew.
    pub reserved_at: String,
    pub checks: Vec<Check>,
    pub claims: BTreeMap<String, Claim>,
    /// The annotations of all the Workload's pod templates.
    pub annotations: BTreeMap<String, String>,
    pub nominated: Vec<String>,
    /// Whether MultiKueue has chosen the Workload's cluster.
    pub is_assigned: bool,
}

/// The elements of a JSON array. Any other value has no elements.
fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// The contents of a JSON string, or an empty string for any other value.
fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

/// A `subPath` without empty and `.` components.
pub fn tidy_path(sub_path: &str) -> String {
    sub_path.split('/').filter(|part| !["", "."].contains(part)).collect::<Vec<_>>().join("/")
}

impl Workload {
    /// Parses a Workload object. `None` unless the Workload holds quota and has a pending check.
    pub fn waiting(object: &Value) -> Option<Self> {
        let spec = &object["spec"];
        let status = &object["status"];
        let condition = |kind: &str| {
            items(&status["conditions"]).find(|condition| condition["type"] == kind && condition["status"] == "True")
        };
        let quota_condition = condition("QuotaReserved")?;
        let is_over = ["Admitted", "Evicted", "Finished"].into_iter().any(|kind| condition(kind).is_some());
        let has_pending_check = items(&status["admissionChecks"]).any(|check| check["state"] == "Pending");
        if is_over || spec["active"] == false || !has_pending_check {
            return None;
        }
        let parse_check = |check: &Value| Check {
            name: text(&check["name"]),
            state: text(&check["state"]),
            message: text(&check["message"]),
            retries: check["retryCount"].as_u64().unwrap_or(0),
        };
        let mut workload = Self {
            reserved_at: text(&quota_condition["lastTransitionTime"]),
            checks: items(&status["admissionChecks"]).map(parse_check).collect(),
            nominated: items(&status["nominatedClusterNames"]).map(text).collect(),
            is_assigned: status["clusterName"].is_string(),
            ..Self::default()
        };
        items(&spec["podSets"]).for_each(|pods| workload.add_pod(&pods["template"]));
        Some(workload)
    }

    /// Adds the annotations of a pod template, and the claims that its containers mount.
    fn add_pod(&mut self, template: &Value) {
        let annotations = template["metadata"]["annotations"].as_object().into_iter().flatten();
        self.annotations.extend(annotations.map(|(key, value)| (key.clone(), text(value))));
        let pod = &template["spec"];
        let containers = items(&pod["initContainers"]).chain(items(&pod["containers"]));
        for mount in containers.flat_map(|container| items(&container["volumeMounts"])) {
            let volume = items(&pod["volumes"]).find(|volume| volume["name"] == mount["name"]);
            let Some(source) = volume.and_then(|volume| volume.get("persistentVolumeClaim")) else { continue };
            let claim = self.claims.entry(text(&source["claimName"])).or_default();
            // A `subPathExpr` has its value only in the pod, so it counts as the whole volume.
            let path = tidy_path(&text(&mount["subPath"]));
            if source["readOnly"] == true {
                claim.read_only_paths.insert(path.clone());
            }
            claim.paths.insert(path);
        }
    }

    /// The comma-separated values of a pod annotation.
    pub fn list(&self, annotation: &str) -> impl Iterator<Item = &str> {
        let values = self.annotations.get(annotation).into_iter().flat_map(|values| values.split(','));
        values.map(str::trim).filter(|value| !value.is_empty())
    }

    /// The PersistentVolumeClaims whose datasets must be loaded: all except those that the pod annotation [`SKIP_LOAD`]
    /// lists.
    pub fn claims_to_load(&self) -> impl Iterator<Item = (&String, &Claim)> {
        self.claims.iter().filter(|(name, _)| self.list(SKIP_LOAD).all(|skipped| skipped != "*" && skipped != *name))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn object() -> Value {
        let claim = |name: &str, read_only: bool| json!({ "name": name, "persistentVolumeClaim": { "claimName": name, "readOnly": read_only } });
        let pod = json!({
            "initContainers": [{ "volumeMounts": [{ "name": "images", "subPath": "./train/" }] }],
            "containers": [{ "volumeMounts": [
                { "name": "images", "subPath": "test" }, { "name": "out", "subPathExpr": "$(POD)" }, { "name": "tmp" },
            ] }],
            "volumes": [claim("images", true), claim("out", false), claim("unused", false), { "name": "tmp", "emptyDir": {} }],
        });
        json!({
            "spec": { "podSets": [{ "template": { "metadata": { "annotations": { SKIP_LOAD: "other, out" } }, "spec": pod } }] },
            "status": {
                "conditions": [{ "type": "QuotaReserved", "status": "True" }, { "type": "Evicted", "status": "False" }],
                "admissionChecks": [{ "name": "data", "state": "Pending", "retryCount": 2 }],
            },
        })
    }

    #[test]
    fn claims_are_those_that_containers_mount() {
        let workload = Workload::waiting(&object()).unwrap();
        let paths = |all: &[&str]| all.iter().map(ToString::to_string).collect::<BTreeSet<_>>();
        let images = Claim { paths: paths(&["test", "train"]), read_only_paths: paths(&["test", "train"]) };
        let out = Claim { paths: paths(&[""]), read_only_paths: paths(&[]) };
        assert_eq!(workload.claims, [("images".to_owned(), images), ("out".to_owned(), out)].into());
        assert!(workload.claims_to_load().map(|(name, _)| name).eq(["images"]));
        assert_eq!(workload.checks[0].retries, 2);
    }

    #[test]
    fn only_a_workload_with_quota_and_a_pending_check_waits() {
        for (pointer, value) in [
            ("/status/conditions/0/status", json!("False")),
            ("/status/conditions/1/status", json!("True")),
            ("/status/admissionChecks/0/state", json!("Ready")),
            ("/spec", json!({ "active": false })),
        ] {
            let mut changed = object();
            *changed.pointer_mut(pointer).unwrap() = value;
            assert_eq!(Workload::waiting(&changed), None, "{pointer}");
        }
    }
}
