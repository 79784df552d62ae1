//! Kubeconfigs for the hub's API. The same file works for `fluvial` and for `kubectl`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jiff::{SignedDuration, Timestamp};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;
use secrecy::ExposeSecret as _;
use serde_json::{Value, json};
use x509_parser::prelude::{FromDer as _, X509Certificate};

use crate::keys::KeyPair;

/// How long before a certificate expires its user is warned.
const NOTICE: SignedDuration = SignedDuration::from_hours(30 * 24);

/// The details in a kubeconfig's client certificate. They are read without verifying the certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UserCertificate {
    pub user: String,
    pub not_before: Timestamp,
    pub not_after: Timestamp,
}

impl UserCertificate {
    /// Reads the user name and the validity from the first certificate in `pem`. Returns `None` if it is malformed.
    pub fn from_pem(pem: &[u8]) -> Option<Self> {
        let der = CertificateDer::from_pem_slice(pem).ok()?;
        let (_, leaf) = X509Certificate::from_der(&der).ok()?;
        let user = leaf.subject().iter_common_name().next()?.as_str().ok()?.to_owned();
        let not_before = Timestamp::from_second(leaf.validity().not_before.timestamp()).ok()?;
        let not_after = Timestamp::from_second(leaf.validity().not_after.timestamp()).ok()?;
        Some(Self { user, not_before, not_after })
    }

    /// Parses the value of a kubeconfig's `client-certificate-data`, which is a PEM certificate in base64. Returns
    /// `None` if it is malformed.
    pub fn from_data(data: &str) -> Option<Self> {
        Self::from_pem(&STANDARD.decode(data.trim()).ok()?)
    }

    /// Whether the certificate has expired or expires within a month. For a certificate that lasts under three months,
    /// the notice period is a third of its lifetime instead.
    pub fn ends_soon(&self, now: Timestamp) -> bool {
        let lifetime = self.not_after.duration_since(self.not_before);
        self.not_after.duration_since(now) < NOTICE.min(lifetime / 3)
    }
}

/// The kubeconfig `user` entry for a certificate and key.
pub fn by_certificate(cert_pem: &str, key: &KeyPair) -> Value {
    json!({
        "client-certificate-data": STANDARD.encode(cert_pem),
        "client-key-data": STANDARD.encode(key.to_pem().expose_secret()),
    })
}

/// Builds a YAML kubeconfig from the fleet's `url` and `ca` (PEM) and a user's name and credentials.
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

/// Reads the client certificate of a YAML kubeconfig. Returns `None` unless it has exactly one user, and that user has
/// a readable embedded certificate.
pub fn certificate(kubeconfig: &str) -> Option<UserCertificate> {
    let config: Value = serde_yaml_ng::from_str(kubeconfig).ok()?;
    let [only] = config["users"].as_array()?.as_slice() else { return None };
    UserCertificate::from_data(only["user"]["client-certificate-data"].as_str()?)
}

/// Returns the kubeconfig `old` with the credentials and CAs of `new`, keeping its server, namespace and other
/// settings. Returns `None` unless each kubeconfig has exactly one cluster and one user.
pub fn renewed(old: &str, new: &str) -> Option<String> {
    let mut old: Value = serde_yaml_ng::from_str(old).ok()?;
    let new: Value = serde_yaml_ng::from_str(new).ok()?;
    let has_several_entries = |config: &Value| config["clusters"].get(1).is_some() || config["users"].get(1).is_some();
    if has_several_entries(&old) || has_several_entries(&new) {
        return None;
    }
    for part in ["/users/0/user", "/clusters/0/cluster/certificate-authority-data"] {
        old.pointer_mut(part)?.clone_from(new.pointer(part)?);
    }
    serde_yaml_ng::to_string(&old).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_notice_is_a_month_or_a_third_of_a_short_lifetime() {
        let day = |number: i64| Timestamp::from_second(number * 86_400).unwrap();
        let lasting = |days| UserCertificate { user: "ann".to_owned(), not_before: day(0), not_after: day(days) };
        for (days, now, expected) in
            [(365, 334, false), (365, 336, true), (365, 400, true), (9, 5, false), (9, 7, true)]
        {
            assert_eq!(lasting(days).ends_soon(day(now)), expected, "day {now} of {days}");
        }
    }

    #[test]
    fn a_renewal_replaces_only_credentials_and_authorities() {
        let config = |url, ca: &[u8], token, namespace| render(url, ca, "admin", &json!({ "token": token }), namespace);
        let old = config("https://a", b"1", "old", "team").unwrap();
        let new = config("", b"2", "new", "default").unwrap();
        assert_eq!(renewed(&old, &new), config("https://a", b"2", "new", "team").ok());
        assert_eq!(renewed("users: []", &new), None);
    }
}
