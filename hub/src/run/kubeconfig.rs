//! Kubeconfigs: the administrator's, and those of other users. The same file is for `fluvial` and for `kubectl`.

use std::path::Path;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use fluvial_certs::{Identity, KeyPair};
use secrecy::ExposeSecret as _;
use serde_json::{Value, json};

use crate::clock::{Clock as _, SystemClock};
use crate::data_dir::DataDirectory;
use crate::error::RunError;

/// One year. The admin certificate is issued on a hub's machine and renewed by issuing another.
const ADMIN_LIFETIME: Duration = Duration::from_secs(365 * 24 * 3600);

/// Builds a YAML kubeconfig for the fleet at `url`, with a new certificate for `admin` in `system:masters` from the CA
/// in `data_dir`. It contains a private key, so keep it secret.
///
/// # Errors
/// If the directory holds no hub.
pub fn admin_kubeconfig(data_dir: &Path, url: &str) -> Result<String, RunError> {
    let dir = DataDirectory::new(data_dir);
    let authority = dir.authority()?;
    let key = KeyPair::generate().map_err(RunError::Key)?;
    let admin = Identity::User { name: "admin".to_owned(), groups: vec!["system:masters".to_owned()] };
    let leaf =
        authority.issue_for_key(&key, &admin, &[], SystemClock.now(), ADMIN_LIFETIME).map_err(RunError::Issue)?;
    kubeconfig(url, dir.certificates()?.as_bytes(), "admin", &by_certificate(&leaf.cert_pem, &key), "default")
}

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
pub fn kubeconfig(url: &str, ca: &[u8], name: &str, user: &Value, namespace: &str) -> Result<String, RunError> {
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
    serde_yaml_ng::to_string(&config).map_err(RunError::Kubeconfig)
}
