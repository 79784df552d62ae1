//! ⑤ The Helm chart's settings for pods: where node agents run, and how to configure the pods and containers that the
//! operator adds to users' namespaces. Pure.

use std::collections::BTreeMap;
use std::str::FromStr;

use serde::Deserialize;
use serde_json::{Value, json};

use crate::node_selector::Labels;

/// Labels of the nodes that the agents' DaemonSet excludes.
pub const WITHOUT_AGENT: [(&str, &str); 3] =
    [("type", "virtual-kubelet"), ("eks.amazonaws.com/compute-type", "fargate"), ("fluvial.io/agent", "none")];
const OS: &str = "kubernetes.io/os";
const ARCHITECTURE: &str = "kubernetes.io/arch";
/// The architectures that Kubernetes is released for.
const ARCHITECTURES: [&str; 4] = ["amd64", "arm64", "ppc64le", "s390x"];

/// The pod settings that the Helm chart passes as JSON in the environment variable `FLUVIAL_POD_SETTINGS`. Every field
/// may be missing or null, as in a Helm release that reuses old values.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ChartSettings {
    /// The `nodeSelector` and `affinity` of the DaemonSet.
    node_agents: Option<Value>,
    /// The architectures that the image is built for. If none are given, any architecture is allowed.
    architectures: Option<Vec<String>>,
    /// The Helm value `helperPods`, which configures the pods and containers that the operator adds.
    helper_pods: Option<BTreeMap<String, Value>>,
}

impl FromStr for ChartSettings {
    type Err = serde_json::Error;

    fn from_str(json: &str) -> Result<Self, Self::Err> {
        serde_json::from_str(json)
    }
}

impl ChartSettings {
    /// Returns the part of a pod's spec that selects the nodes with an agent: the chart's setting, or by default an
    /// affinity that avoids the nodes labelled as in `WITHOUT_AGENT`.
    pub(crate) fn node_agents(&self) -> Value {
        self.node_agents.clone().unwrap_or_else(|| {
            let rules = WITHOUT_AGENT.map(|(key, value)| json!({ "key": key, "operator": "NotIn", "values": [value] }));
            let required = json!({ "nodeSelectorTerms": [{ "matchExpressions": rules }] });
            json!({ "affinity": { "nodeAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": required } } })
        })
    }

    /// For each node label, the values that mark a node as unable to run the image. Nodes are excluded rather than
    /// selected, because virtual nodes may lack these labels.
    fn other_platforms(&self) -> Vec<(&'static str, Vec<&'static str>)> {
        let image_architectures = self.architectures.as_deref().unwrap_or_default();
        let other_architectures = ARCHITECTURES.into_iter().filter(|other| {
            !image_architectures.is_empty() && !image_architectures.iter().any(|architecture| architecture == other)
        });
        [(OS, vec!["windows"]), (ARCHITECTURE, other_architectures.collect())]
            .into_iter()
            .filter(|(_, values)| !values.is_empty())
            .collect()
    }

    /// Whether a node with these labels has an operating system and architecture that can run Fluvial's image.
    pub(crate) fn runs_on(&self, node: &Labels) -> bool {
        !self
            .other_platforms()
            .iter()
            .any(|(key, values)| node.get(*key).is_some_and(|value| values.contains(&value.as_str())))
    }

    /// The node selector requirements that keep a pod off the nodes that cannot run the image.
    pub(crate) fn platform_rules(&self) -> Vec<Value> {
        let rule = |(key, values)| json!({ "key": key, "operator": "NotIn", "values": values });
        self.other_platforms().into_iter().map(rule).collect()
    }

    /// Returns a field of the Helm value `helperPods`, or `None` if the field is missing, null or empty.
    pub(crate) fn helper(&self, field: &str) -> Option<&Value> {
        let is_set = |value: &&Value| ![json!(null), json!(""), json!([]), json!({})].contains(value);
        self.helper_pods.as_ref()?.get(field).filter(is_set)
    }

    /// The resources of an added container. It has limits, since a ResourceQuota may refuse a pod without them.
    pub(crate) fn resources(&self) -> Value {
        let default =
            || json!({ "requests": { "cpu": "50m", "memory": "64Mi" }, "limits": { "cpu": "1", "memory": "512Mi" } });
        self.helper("resources").cloned().unwrap_or_else(default)
    }

    /// The environment variables for the containers that the operator adds, and for engine pods.
    pub fn env(&self) -> Vec<Value> {
        self.helper("env").and_then(Value::as_array).cloned().unwrap_or_default()
    }

    /// Sets the resources and appends the environment variables of a container that the operator adds.
    pub(crate) fn configure_container(&self, container: &mut Value) {
        container["resources"] = self.resources();
        append(container, "env", self.helper("env"));
    }

    /// Adds the chart's image pull secrets to a pod's spec, so that the pod can pull Fluvial's image.
    pub(crate) fn add_pull_secrets(&self, spec: &mut Value) {
        append(spec, "imagePullSecrets", self.helper("imagePullSecrets"));
    }
}

/// Appends items to the list field `list` of an object, skipping those that it already has.
fn append(object: &mut Value, list: &str, items: Option<&Value>) {
    for item in items.and_then(Value::as_array).into_iter().flatten() {
        match object.get_mut(list).and_then(Value::as_array_mut) {
            Some(known) if known.contains(item) => {}
            Some(known) => known.push(item.clone()),
            None => object[list] = json!([item]),
        }
    }
}

/// A container `securityContext` that the Pod Security level `restricted` admits. If `user` is `None`, the platform
/// must assign a user.
pub(crate) fn restricted_context(user: Option<i64>) -> Value {
    let mut context = json!({
        "allowPrivilegeEscalation": false, "runAsNonRoot": true,
        "capabilities": { "drop": ["ALL"] }, "seccompProfile": { "type": "RuntimeDefault" },
    });
    if let Some(user) = user {
        context["runAsUser"] = user.into();
    }
    context
}

/// The default user id of the containers that the operator adds.
pub(crate) const NOBODY: i64 = 65532;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_values_give_the_defaults_and_other_platforms_are_excluded() {
        let old: ChartSettings = r#"{"architectures":null,"helperPods":null}"#.parse().unwrap();
        assert_eq!(old, ChartSettings::default());
        assert_eq!(old.resources()["limits"]["memory"], "512Mi");
        let one: ChartSettings = r#"{"architectures":["amd64"],"helperPods":{"resources":{}}}"#.parse().unwrap();
        assert_eq!(one.resources(), old.resources());
        let node = |key: &str, value: &str| Labels::from([(key.to_owned(), value.to_owned())]);
        for (labels, expected) in [
            (Labels::new(), [true, true]),
            (node(OS, "windows"), [false, false]),
            (node(ARCHITECTURE, "arm64"), [true, false]),
            (node(ARCHITECTURE, "amd64"), [true, true]),
        ] {
            assert_eq!([old.runs_on(&labels), one.runs_on(&labels)], expected, "{labels:?}");
        }
    }
}
