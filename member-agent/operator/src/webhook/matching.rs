//! ⑤ Decides which new pods the API server sends to the webhook. Pure.
//!
//! A webhook that runs later, such as KServe's, may add a claim to a pod. The API server then calls this webhook again,
//! but only if it has called it before. So it is also called for pods without claims, in the namespaces that have a
//! Dataset. No other pod waits for an agent that does not answer.

use std::collections::BTreeSet;

use serde_json::json;

use super::models::ANNOTATION;

const HAS_CLAIMS: &str =
    "has(object.spec.volumes) && object.spec.volumes.exists(volume, has(volume.persistentVolumeClaim))";
/// The most namespaces that the condition lists. They take up to a third of the length that CEL allows.
const MAX_NAMESPACES: usize = 500;

/// The webhook's match condition, in CEL. `namespaces` are those with Datasets, and `own` is the agent's, if it runs
/// in the cluster.
pub(super) fn condition(mut namespaces: BTreeSet<&str>, own: Option<&str>) -> String {
    let system: Vec<&str> = std::iter::once("kube-system").chain(own).collect();
    namespaces.retain(|namespace| !system.contains(namespace));
    let may_get_claims = match namespaces.len() {
        0 => String::new(),
        1..=MAX_NAMESPACES => format!(" || request.namespace in {}", json!(namespaces)),
        _ => format!(" || !(request.namespace in {})", json!(system)),
    };
    let names_models = format!(r#"has(object.metadata.annotations) && "{ANNOTATION}" in object.metadata.annotations"#);
    format!("({HAS_CLAIMS}) || ({names_models}){may_get_claims}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pods_without_claims_match_only_near_datasets_and_never_in_system_namespaces() {
        let own = Some("agents");
        assert!(!condition(["kube-system", "agents"].into(), own).contains("request.namespace"));
        assert!(condition(["b", "agents", "a"].into(), own).ends_with(r#") || request.namespace in ["a","b"]"#));
        let many: Vec<String> = (0..=MAX_NAMESPACES).map(|number| format!("team-{number}")).collect();
        let bounded = condition(many.iter().map(String::as_str).collect(), own);
        assert!(bounded.ends_with(r#") || !(request.namespace in ["kube-system","agents"])"#), "{bounded}");
    }
}
