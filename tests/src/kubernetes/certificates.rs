//! A test cluster's PKI: one CA that issues certificates and kubeconfigs.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair};
use serde_json::{Value, json};

/// The cluster's CA.
pub struct Authority(CertifiedIssuer<'static, KeyPair>);

/// A certificate and key, in PEM.
pub struct Identity {
    pub certificate: String,
    pub key: String,
}

impl Authority {
    pub fn new() -> Self {
        let mut params = CertificateParams::new(Vec::new()).expect("no names");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, "kubernetes");
        let key = KeyPair::generate().expect("failed to generate a key");
        Self(CertifiedIssuer::self_signed(params, key).expect("failed to create a CA"))
    }

    /// The CA's certificate, in PEM.
    pub fn pem(&self) -> String {
        self.0.pem()
    }

    /// Issues a client certificate for a user and group, also valid as a server certificate for `hosts`.
    pub fn issue(&self, user: &str, group: &str, hosts: &[&str]) -> Identity {
        let hosts: Vec<_> = hosts.iter().map(|&host| host.to_owned()).collect();
        let mut params = CertificateParams::new(hosts).expect("the names are valid");
        params.distinguished_name.push(DnType::CommonName, user);
        params.distinguished_name.push(DnType::OrganizationName, group);
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let key = KeyPair::generate().expect("failed to generate a key");
        let certificate = params.signed_by(&key, &self.0).expect("failed to create a certificate");
        Identity { certificate: certificate.pem(), key: key.serialize_pem() }
    }

    /// Builds a kubeconfig for the user, as JSON, which is valid YAML.
    pub fn kubeconfig(&self, server: &str, user: &str, group: &str) -> Value {
        let Identity { certificate, key } = self.issue(user, group, &[]);
        let [ca, certificate, key] = [self.pem(), certificate, key].map(|pem| STANDARD.encode(pem));
        json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "test",
            "clusters": [{ "name": "test", "cluster": { "server": server, "certificate-authority-data": ca } }],
            "users": [{ "name": user, "user": { "client-certificate-data": certificate, "client-key-data": key } }],
            "contexts": [{ "name": "test", "context": { "cluster": "test", "user": user } }],
        })
    }
}
