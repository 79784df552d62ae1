//! Stands in for a cloud's load balancer controller: it gives every Service of the type LoadBalancer the cluster's
//! public address. The node's kube-proxy then forwards the Service's port.

use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::Duration;

use serde_json::{Value, json};

use crate::federation::Api;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The controller, which stops when it is dropped.
pub(super) struct Balancer {
    _running: Sender<()>,
}

impl Balancer {
    pub(super) fn start(api: Api, address: String) -> Self {
        let (running, stopped) = channel();
        std::thread::spawn(move || {
            while stopped.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                if let Err(error) = assign(&api, &address) {
                    eprintln!("the load balancer controller will try again: {error}");
                }
            }
        });
        Self { _running: running }
    }
}

fn assign(api: &Api, address: &str) -> Result<(), String> {
    let services = api.read("/api/v1/services?fieldSelector=spec.type%3DLoadBalancer")?;
    let services: Value = serde_json::from_str(&services).map_err(|error| error.to_string())?;
    let patch = json!({ "status": { "loadBalancer": { "ingress": [{ "ip": address }] } } }).to_string();
    for service in services["items"].as_array().into_iter().flatten() {
        if service["status"]["loadBalancer"]["ingress"].is_null() {
            let namespace = service["metadata"]["namespace"].as_str().unwrap_or_default();
            let name = service["metadata"]["name"].as_str().unwrap_or_default();
            api.kubectl(&["patch", "service", name, "-n", namespace, "--subresource=status", "--patch", &patch])?;
        }
    }
    Ok(())
}
