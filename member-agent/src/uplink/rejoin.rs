//! Instructions for rejoining when the hubs no longer accept this agent.

use super::context::Uplink;

/// Returns the instructions that tell an administrator how to join this agent again. They depend on whether it is a
/// pod, a node or a cluster's agent.
pub(super) fn instructions(uplink: &Uplink) -> String {
    let agent = &uplink.agent;
    if uplink.pod.is_some() {
        return "restart this pod".to_owned();
    }
    let token = format!("get a TOKEN with `fluvial token create --cluster {}`", agent.cluster);
    let hub = agent.hubs.first().map_or("HOST:PORT", String::as_str);
    let join = format!("join --hub https://{hub} --token TOKEN");
    let dir = uplink.dir.path().display();
    let in_pod = std::env::var_os("KUBERNETES_SERVICE_HOST").is_some();
    match &agent.node {
        Some(node) => format!(
            "{token}, run `fluvial node {join} --data-dir {dir} --node-name {node}` and restart this node's agent \
             (on Kubernetes, restarting its pod is enough)"
        ),
        None if in_pod && uplink.logs.kubernetes.is_some() => format!(
            "{token}, run `kubectl delete --cascade=foreground deployment,secret fluvial-member` in this pod's \
             namespace, then `fluvial member {join} --platform kubernetes` with the options of the first installation"
        ),
        None => format!("{token}, run `fluvial member {join} --data-dir {dir}` and restart this agent"),
    }
}
