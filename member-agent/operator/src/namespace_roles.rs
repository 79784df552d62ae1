//! ⑤ The Roles by which a namespace lets the agent read its Secrets and the logs of its jobs. Pure.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::crd::PART_OF;

/// The name of the agent's ClusterRole and its binding. They allow reading no Secret and no log.
pub const CLUSTER_ROLE: &str = "fluvial-operator";
/// The name of the ClusterRole and binding that let the agent read all Secrets and logs. Earlier releases gave the
/// agent all its permissions under this name, so an upgraded agent keeps that access.
pub const BROAD_ROLE: &str = "fluvial-member";
/// The agent's namespace unless another was chosen.
pub const DEFAULT_NAMESPACE: &str = "fluvial-system";
const ACCOUNT: &str = "fluvial-member";

/// The shell command that grants the agent the Secrets that a namespace's objects use and, with `jobs`, the logs of its
/// pods.
pub fn command(namespace: &str, agent_namespace: &str, jobs: bool) -> String {
    let agent = if agent_namespace == DEFAULT_NAMESPACE {
        String::new()
    } else {
        format!(" --agent-namespace {agent_namespace}")
    };
    format!("fluvial member grants {namespace}{}{agent} | kubectl apply -f -", if jobs { " --jobs" } else { "" })
}

/// The names of the Secrets that the spec of a Dataset or DataMigrate refers to.
pub fn secrets_of(spec: &Value) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    let mut pending = vec![spec];
    while let Some(value) = pending.pop() {
        names.extend(value["secretKeyRef"]["name"].as_str().filter(|name| !name.is_empty()).map(str::to_owned));
        pending.extend(value.as_array().into_iter().flatten());
        pending.extend(value.as_object().into_iter().flat_map(|fields| fields.values()));
    }
    names
}

/// The Roles and RoleBindings that grant these Secrets and, with `jobs`, the logs of the namespace's pods.
pub fn objects(namespace: &str, agent_namespace: &str, secrets: &BTreeSet<String>, jobs: bool) -> Vec<Value> {
    const GROUP: &str = "rbac.authorization.k8s.io";
    let named = json!({ "apiGroups": [""], "resources": ["secrets"], "resourceNames": secrets, "verbs": ["get"] });
    let logs = json!({ "apiGroups": [""], "resources": ["pods/log"], "verbs": ["get"] });
    // Create no Role for Secrets if none is named, because a rule without names would grant every Secret.
    let roles = [(!secrets.is_empty()).then_some(("fluvial-secrets", named)), jobs.then_some(("fluvial-jobs", logs))];
    let render = |(name, rule): (&str, Value)| {
        let version = format!("{GROUP}/v1");
        let metadata = json!({ "namespace": namespace, "name": name, "labels": { PART_OF.0: PART_OF.1 } });
        let binding = json!({
            "apiVersion": version, "kind": "RoleBinding", "metadata": metadata,
            "roleRef": { "apiGroup": GROUP, "kind": "Role", "name": name },
            "subjects": [{ "kind": "ServiceAccount", "namespace": agent_namespace, "name": ACCOUNT }],
        });
        [json!({ "apiVersion": version, "kind": "Role", "metadata": metadata, "rules": [rule] }), binding]
    };
    roles.into_iter().flatten().flat_map(render).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    // Promise: kubernetes/grants
    #[test]
    fn a_grant_names_the_secrets_in_use_and_never_all() {
        let option =
            |name: &str| json!([{ "name": "key", "valueFrom": { "secretKeyRef": { "name": name, "key": "k" } } }]);
        let spec = json!({ "sharedEncryptOptions": option("b"), "mounts": [{ "encryptOptions": option("a") }] });
        assert_eq!(
            objects("team", "agent", &secrets_of(&spec), false)[0]["rules"][0]["resourceNames"],
            json!(["a", "b"])
        );
        assert!(objects("team", "agent", &secrets_of(&json!({ "mounts": [option("")] })), false).is_empty());
    }
}
