//! ① ClusterIssuer: a service account issuer whose Kubernetes clusters may register without a join token.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use url::Url;

use crate::decoding::field::{FieldErrors, Path};
use crate::decoding::names::NameRule;
use crate::kinds::fleet::join_policy::JoinPolicy;
use crate::resource::{AGE, KindInfo, PrinterColumn, Resource, Scope, common_methods, object};

/// The audience of the service account token with which an agent registers.
pub const AUDIENCE: &str = "fluvial-hub";
const DEFAULT_SERVICE_ACCOUNT: &str = "fluvial-system/fluvial-member";

object!(
    /// Lets Kubernetes clusters register with the token of their agent's service account.
    ClusterIssuer,
    ClusterIssuerSpec,
    ClusterIssuerStatus
);

/// Whose tokens are trusted, and what they may register.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ClusterIssuerSpec {
    /// The `iss` claim of the cluster's tokens. A `*` stands for one whole segment of the path.
    pub issuer: String,
    /// The cluster's public keys, as `kubectl get --raw /openid/v1/jwks` prints them. Default: they are discovered
    /// under the issuer's URL.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub keys: String,
    /// PEM CA certificates for verifying the issuer's server. Defaults to the trust store of the hub's machine.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub ca_bundle: String,
    /// The agent's service account, as NAMESPACE/NAME. Default: fluvial-system/fluvial-member.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub service_account: String,
    /// Which clusters may register. Without `names`, the cluster gets the name of this object, or `NAME-SEGMENT` if the
    /// issuer has a `*`.
    pub policy: JoinPolicy,
}

/// An issuer has no state of its own.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClusterIssuerStatus {}

impl ClusterIssuerSpec {
    /// Matches a token's `issuer` against the spec's pattern. Returns the segments that the pattern's `*` stand for, or
    /// `None` if the issuer does not match.
    pub fn wildcard_segments<'a>(&self, issuer: &'a str) -> Option<Vec<&'a str>> {
        if self.issuer.split('/').count() != issuer.split('/').count() {
            return None;
        }
        // The hub fetches keys below this URL, so a segment must not be able to change its path.
        let is_plain =
            |text: &str| !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c));
        let mut segments = Vec::new();
        for (pattern_segment, issuer_segment) in self.issuer.split('/').zip(issuer.split('/')) {
            match pattern_segment {
                "*" if is_plain(issuer_segment) => segments.push(issuer_segment),
                "*" => return None,
                _ if pattern_segment != issuer_segment => return None,
                _ => {}
            }
        }
        Some(segments)
    }

    /// The `sub` claim of the agent's tokens.
    pub fn subject(&self) -> String {
        let account = if self.service_account.is_empty() { DEFAULT_SERVICE_ACCOUNT } else { &self.service_account };
        format!("system:serviceaccount:{}", account.replace('/', ":"))
    }
}

impl Resource for ClusterIssuer {
    const INFO: KindInfo = KindInfo {
        kind: "ClusterIssuer",
        plural: "clusterissuers",
        singular: "clusterissuer",
        scope: Scope::Cluster,
        status: false,
        name_rule: NameRule::Dns1035Label,
        columns: &[
            PrinterColumn { name: "Issuer", kind: "string", pointer: "/spec/issuer", priority: 0 },
            PrinterColumn { name: "Names", kind: "string", pointer: "/spec/policy/names", priority: 0 },
            PrinterColumn { name: "Approve", kind: "string", pointer: "/spec/policy/approve", priority: 0 },
            AGE,
        ],
        ..KindInfo::FLUVIAL
    };

    common_methods!();

    /// Checks the issuer's URL and its wildcards, the formats of the keys, certificates and service account, and the
    /// join policy.
    fn validate(&self, _old: Option<&Self>, errors: &mut FieldErrors) {
        let spec = &self.spec;
        let spec_path = Path::root("spec");
        let is_plain_https = Url::parse(&spec.issuer).is_ok_and(|url| {
            url.scheme() == "https" && url.query().is_none() && url.fragment().is_none() && url.username().is_empty()
        });
        // The first three segments are `https:`, an empty one and the host. None of them may have a wildcard.
        let has_misplaced_wildcard =
            |(index, segment): (usize, &str)| segment.contains('*') && (index < 3 || segment != "*");
        if !is_plain_https {
            let problem = "must be an https URL without query and fragment, exactly as the cluster writes it";
            errors.invalid(&spec_path.key("issuer"), &spec.issuer, problem);
        } else if spec.issuer.split('/').enumerate().any(has_misplaced_wildcard) {
            errors.invalid(&spec_path.key("issuer"), &spec.issuer, "a * must stand for a whole segment of the path");
        } else if spec.issuer.contains('*') && !spec.keys.is_empty() {
            errors
                .push(&spec_path.key("keys"), "must be left out with a * in the issuer: each cluster has its own keys");
        }
        for name in spec.policy.names.iter().filter(|name| spec.issuer.contains('*') && !name.contains('*')) {
            let problem = "must have a * like the issuer, or any of its clusters could take that name";
            errors.invalid(&spec_path.key("policy").key("names"), name, problem);
        }
        let has_keys = |key_set: serde_json::Value| key_set["keys"].as_array().is_some_and(|keys| !keys.is_empty());
        if !spec.keys.is_empty() && !serde_json::from_str(&spec.keys).is_ok_and(has_keys) {
            errors
                .push(&spec_path.key("keys"), "must be what `kubectl get --raw /openid/v1/jwks` prints in the cluster");
        }
        if !spec.ca_bundle.is_empty() && !spec.ca_bundle.contains("-----BEGIN CERTIFICATE-----") {
            errors.push(&spec_path.key("caBundle"), "must be certificates in PEM");
        }
        if !spec.service_account.is_empty()
            && spec.service_account.split('/').filter(|part| !part.is_empty()).count() != 2
        {
            errors.invalid(&spec_path.key("serviceAccount"), &spec.service_account, "must be NAMESPACE/NAME");
        }
        spec.policy.validate(&spec_path.key("policy"), errors);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(issuer: &str) -> ClusterIssuerSpec {
        ClusterIssuerSpec { issuer: issuer.to_owned(), ..ClusterIssuerSpec::default() }
    }

    #[test]
    fn a_wildcard_is_one_plain_segment_of_the_path() {
        let project = spec("https://id.example/projects/ours/clusters/*");
        assert_eq!(project.wildcard_segments("https://id.example/projects/ours/clusters/gpu-1"), Some(vec!["gpu-1"]));
        for other in ["theirs/clusters/a", "ours/clusters/a/b", "ours/clusters/..", "ours/clusters/", "ours/clusters/*"]
        {
            assert_eq!(project.wildcard_segments(&format!("https://id.example/projects/{other}")), None, "{other}");
        }
        for (issuer, is_valid) in [
            ("https://id.example/*/", true),
            ("https://kubernetes.default.svc", true),
            ("https://*.example/a", false),
            ("https://id.example/a*", false),
            ("http://id.example", false),
        ] {
            let mut errors = FieldErrors::default();
            ClusterIssuer::new("", "fleet", spec(issuer)).validate(None, &mut errors);
            assert_eq!(errors.is_empty(), is_valid, "{issuer}");
        }
        let mut shared = project;
        let mut errors = FieldErrors::default();
        shared.policy.names = vec!["gpus".to_owned()];
        ClusterIssuer::new("", "fleet", shared).validate(None, &mut errors);
        assert!(!errors.is_empty());
    }
}
