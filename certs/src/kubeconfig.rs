//! Kubeconfigs for the hub's API. The same file works for `fluvial` and for `kubectl`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use secrecy::ExposeSecret as _;
use serde_json::{Value, json};

use crate::keys::KeyPair;

/// The kubeconfig `user` entry for a certificate and key.
#[must_use]
pub fn by_certificate(cert_pem: &str, key: &KeyPair) -> Value {
    json!({
        "client-certificate-data": STANDARD.encode(cert_pem),
        "client-key-data": STANDARD.encode(key.to_pem().expose_secret()),
    })
}

/// Builds a YAML kubeconfig from the fleet's `url` and `ca` (PEM) and a user's name and credentials.
///
/// # Errors
/// If serialization fails.
pub fn render(url: &str, ca: &[u8], name: &str, user: &Value, namespace: &str) -> Result<String, serde_yaml_ng::Error> {
    let config = json!({
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": "fluvial",
        "clusters": [{
            "name": "fluvial",
            "cluster": { "server": url, "certificate-authority-data": STANDARD.encode(ca) },
        }],
        "users": [{ "name": name, "user": user }],
        "contexts": [{
            "name": "fluvial",
            "context": { "cluster": "fluvial", "user": name, "namespace": namespace },
        }],
    });
    serde_yaml_ng::to_string(&config)
}
