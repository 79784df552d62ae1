//! Reimplements the helpers in the chart's `_pods.tpl`, for the values that can be set with flags.

use clap::Args;
use fluvial_operator::chart_settings::WITHOUT_AGENT;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

const VALUES: &str = include_str!("../../../../../deploy/chart/values.yaml");
/// The hosts that are always reached without the proxy: Kubernetes Services, and the metadata servers of clouds.
const DIRECT: &str = "localhost,.svc,.cluster.local,169.254.0.0/16,metadata.google.internal";

#[derive(Debug, Default, Args)]
#[group(skip)]
pub(super) struct Options {
    /// Kubernetes only: an architecture that the image is built for. Default: amd64 and arm64.
    #[arg(long, value_name = "NAME")]
    architecture: Vec<String>,
    /// Kubernetes only: the agents' proxy for hubs, other clusters and sources, as `http://USER:PASSWORD@HOST:PORT`. On a host, set
    /// the variable HTTPS_PROXY.
    #[arg(long, value_name = "URL")]
    https_proxy: Option<String>,
    /// Kubernetes only: further hosts and networks that the agents reach without the proxy, separated by commas.
    #[arg(long, value_name = "HOSTS", requires = "https_proxy")]
    no_proxy: Option<String>,
}

impl Options {
    pub(super) const fn has_proxy(&self) -> bool {
        self.https_proxy.is_some()
    }

    /// The proxy variables for a container's `env`, each on its own line; empty without a proxy.
    pub(super) fn env(&self) -> String {
        if !self.has_proxy() {
            return String::new();
        }
        let direct: Vec<&str> = [DIRECT].into_iter().chain(self.no_proxy.as_deref()).collect();
        let url = json!({ "name": "HTTPS_PROXY", "valueFrom": { "secretKeyRef": { "name": "fluvial-proxy", "key": "url" } } });
        [url, json!({ "name": "NO_PROXY", "value": direct.join(",") })]
            .map(|item| format!("\n            - {item}"))
            .concat()
    }

    /// The value of a template expression, or `None` if the expression is unknown.
    pub(super) fn value(&self, name: &str) -> Option<String> {
        let defaults: Value = serde_yaml_ng::from_str(VALUES).ok()?;
        let architectures =
            if self.architecture.is_empty() { defaults["architectures"].clone() } else { json!(self.architecture) };
        let platform =
            [rule("kubernetes.io/os", "In", &json!(["linux"])), rule("kubernetes.io/arch", "In", &architectures)];
        // Node agents also avoid the nodes that have one of the labels in `WITHOUT_AGENT`.
        let node_agent_affinity = || {
            required_node_affinity(
                &[&platform[..], &WITHOUT_AGENT.map(|(key, value)| rule(key, "NotIn", &json!([value])))].concat(),
            )
        };
        let proxy = self.https_proxy.clone().unwrap_or_default();
        // A call of a helper, `include "fluvial.NAME" .`, is matched by its `NAME` alone.
        let helper = name.strip_prefix("include \"fluvial.").and_then(|name| name.strip_suffix("\" ."));
        let mut value = match helper.unwrap_or(name) {
            ".Values.httpsProxy" => return Some(proxy),
            "proxyChecksum" => return Some(hex::encode(&Sha256::digest(proxy)[..2])),
            ".Values.nodeSelector" | "(.Values.node).nodeSelector" => json!({}),
            "memberAffinity" => required_node_affinity(&platform),
            "nodeAffinity" => node_agent_affinity(),
            "memberTolerations" => json!(["node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable"].map(
                |key| json!({ "key": key, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 30 })
            )),
            "nodeTolerations" => json!([{ "operator": "Exists" }]),
            "podSettings" => json!({
                "architectures": architectures, "helperPods": defaults["helperPods"],
                "nodeAgents": { "affinity": node_agent_affinity(), "nodeSelector": {} },
            }),
            _ => return None,
        };
        // Sort the keys as Helm does, since both must produce the same output.
        value.sort_all_objects();
        Some(value.to_string())
    }
}

/// One entry of the `matchExpressions` of a node selector.
fn rule(key: &str, operator: &str, values: &Value) -> Value {
    json!({ "key": key, "operator": operator, "values": values })
}

/// An affinity that admits only nodes which match all `rules`.
fn required_node_affinity(rules: &[Value]) -> Value {
    let required = json!({ "nodeSelectorTerms": [{ "matchExpressions": rules }] });
    json!({ "nodeAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": required } })
}
