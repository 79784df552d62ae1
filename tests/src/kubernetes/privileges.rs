//! Compares granted RBAC privileges with those used, according to the API server's audit log.

use std::collections::BTreeSet;
use std::path::PathBuf;

use serde_json::Value;

use super::audit::AUDITED;
use super::cluster::Cluster;

/// A verb and a resource with its group, such as `patch datasets.data.fluid.io/status`.
type Privilege = String;

/// The RBAC privileges that API requests used, grouped by whether the request was allowed.
#[derive(Debug, Default)]
pub struct Requests {
    pub allowed: BTreeSet<Privilege>,
    pub refused: BTreeSet<Privilege>,
}

impl Requests {
    /// Whether any allowed request used the privilege.
    pub fn needed(&self, privilege: &str) -> bool {
        match privilege.split_once('*') {
            Some((verb, group)) => self.allowed.iter().any(|used| used.starts_with(verb) && used.ends_with(group)),
            None => self.allowed.contains(privilege),
        }
    }
}

fn privilege(verb: &str, group: &str, resource: &str) -> Privilege {
    let (resource, part) =
        resource.split_once('/').map_or((resource, String::new()), |(r, part)| (r, format!("/{part}")));
    let group = if group.is_empty() { String::new() } else { format!(".{group}") };
    format!("{verb} {resource}{group}{part}")
}

fn texts(value: &Value) -> impl Iterator<Item = &str> {
    value.as_array().into_iter().flatten().filter_map(Value::as_str)
}

/// Returns every privilege that the rules of a Role or ClusterRole allow.
pub fn granted(role: &Value) -> BTreeSet<Privilege> {
    let mut granted = BTreeSet::new();
    for rule in role["rules"].as_array().into_iter().flatten() {
        for group in texts(&rule["apiGroups"]) {
            for resource in texts(&rule["resources"]) {
                granted.extend(texts(&rule["verbs"]).map(|verb| privilege(verb, group, resource)));
            }
        }
    }
    granted
}

impl Cluster {
    /// A kubeconfig of an administrator whose requests can be counted.
    pub fn audited(&self) -> PathBuf {
        self.file(AUDITED).into()
    }

    /// Returns how many requests the API server has answered for the kubeconfig [`Cluster::audited`].
    #[track_caller]
    pub fn audited_requests(&self) -> usize {
        self.audit_log().lines().filter(|line| line.contains("\"username\":\"audited\"")).count()
    }

    #[track_caller]
    fn audit_log(&self) -> String {
        std::fs::read_to_string(self.file("audit.log")).expect("failed to read the API server's audit log")
    }

    /// The requests made so far by a namespace's service accounts.
    #[track_caller]
    pub fn requests_of(&self, namespace: &str) -> Requests {
        let user = format!("system:serviceaccount:{namespace}:");
        let mut requests = Requests::default();
        // The last line may be half written.
        for request in self.audit_log().lines().filter_map(|line| serde_json::from_str::<Value>(line).ok()) {
            let object = &request["objectRef"];
            let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
            if object.is_null() || !text(&request["user"]["username"]).starts_with(&user) {
                continue;
            }
            let part = object["subresource"].as_str().map(|part| format!("/{part}")).unwrap_or_default();
            let resource = text(&object["resource"]) + &part;
            let asked = privilege(&text(&request["verb"]), &text(&object["apiGroup"]), &resource);
            let refused = request["responseStatus"]["code"] == 403;
            if refused { &mut requests.refused } else { &mut requests.allowed }.insert(asked);
        }
        requests
    }
}
