//! ① IdentityProvider: an external OpenID Connect provider, and how its claims map to users and groups.
//!
//! Invariant: once a token's signature is verified, [`IdentityProvider::user`] alone validates its claims: issuer,
//! audience, time and names. No provider can produce a user or group that starts with `system:`.
//!
//! Source: OpenID Connect Core 1.0, section 3.1.3.7; names and prefixes as in Kubernetes' authenticator.

use fluvial_base::helpers::text::printable;
use jiff::{SignedDuration, Timestamp};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_with::skip_serializing_none;
use thiserror::Error;
use url::Url;

use crate::decoding::field::{FieldErrors, Path};
use crate::decoding::names::NameRule;
use crate::resource::{AGE, KindInfo, PrinterColumn, Resource, Scope, common_methods, object};

/// The allowed clock skew between a provider and a hub.
pub const LEEWAY: SignedDuration = SignedDuration::from_secs(30);
/// The longest name of a user or a group, in bytes.
const MAX_NAME: usize = 256;
/// Maximum groups per user.
const MAX_GROUPS: usize = 256;
/// The prefix of names reserved for the hub.
const RESERVED: &str = "system:";
const GROUPS_LEFT_OUT: &str = "your identity provider left your groups out of the token, as Entra does above 200 groups, \
    so roles of groups do not apply: have it send only the groups that are assigned to the application";

object!(
    /// An OpenID Connect provider. Users who have a token from it can sign in to the hub.
    IdentityProvider,
    IdentityProviderSpec,
    IdentityProviderStatus
);

/// The provider's identity, and how its claims map to user and group names.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct IdentityProviderSpec {
    /// The `iss` claim of the provider's tokens. Its keys are discovered at `/.well-known/openid-configuration` under
    /// this URL.
    pub issuer: String,
    /// The accepted audiences. A token's `aud` claim must contain one of them.
    pub audiences: Vec<String>,
    /// The claim that names the user. Defaults to `sub`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub username_claim: String,
    /// The prefix for user names. Defaults to the provider's name and a colon.
    pub username_prefix: Option<String>,
    /// The claim that lists the user's groups. Defaults to `groups`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub groups_claim: String,
    /// The prefix for group names. Defaults to the provider's name and a colon.
    pub groups_prefix: Option<String>,
    /// PEM CA certificates for verifying the provider's server. Defaults to the trust store of the hub's machine.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub ca_bundle: String,
}

/// A provider has no state of its own.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct IdentityProviderStatus {}

/// A user authenticated by an identity provider.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OidcUser {
    pub user: String,
    pub groups: Vec<String>,
    /// When the token expires.
    pub until: Timestamp,
    /// Why the user may have fewer rights than they expect.
    pub warning: Option<&'static str>,
}

/// Why a token's claims were rejected. Messages quote no claim values except names.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ClaimProblem {
    #[error("the token is not from this issuer")]
    Issuer,
    #[error("the token is for another audience: expected one of {expected}")]
    Audience { expected: String },
    #[error("the token has expired: ask your identity provider for another one")]
    Expired,
    #[error("the token is not valid yet")]
    NotYet,
    #[error("the token has no text value in claim \"{claim}\"")]
    NoName { claim: String },
    #[error("the token's e-mail address is not verified")]
    Unverified,
    #[error(
        "the token names \"{name}\": names starting with {RESERVED} are reserved for the hub, and none may have \
         more than {MAX_NAME} bytes"
    )]
    Name { name: String },
    #[error("the token has {count} groups, at most {MAX_GROUPS} are allowed")]
    Groups { count: usize },
}

impl IdentityProvider {
    /// Validates a token's claims and returns its user. The caller must have verified the signature with the provider's
    /// keys.
    pub fn user(&self, claims: &Value, now: Timestamp) -> Result<OidcUser, ClaimProblem> {
        let spec = &self.spec;
        if claims.get("iss").and_then(Value::as_str) != Some(spec.issuer.as_str()) {
            return Err(ClaimProblem::Issuer);
        }
        if !texts(claims.get("aud")).any(|audience| spec.audiences.iter().any(|accepted| accepted == audience)) {
            return Err(ClaimProblem::Audience { expected: spec.audiences.join(", ") });
        }

        // Check that the token is valid now, allowing for clock skew.
        let time_in_claim = |key: &str| {
            let seconds = claims.get(key).and_then(|value| value.as_i64().or_else(|| whole_seconds(value)));
            seconds.and_then(|seconds| Timestamp::from_second(seconds).ok())
        };
        let expiry_with_leeway = time_in_claim("exp").and_then(|expiry| expiry.checked_add(LEEWAY).ok());
        let valid_until = expiry_with_leeway.filter(|expiry| *expiry > now).ok_or(ClaimProblem::Expired)?;
        let latest_allowed_start = now.checked_add(LEEWAY).unwrap_or(now);
        if claims.get("nbf").is_some() && time_in_claim("nbf").is_none_or(|start| start > latest_allowed_start) {
            return Err(ClaimProblem::NotYet);
        }

        // Read the user's name. An e-mail address is refused if the token marks it as unverified.
        let name_claim = or_if_empty(&spec.username_claim, "sub");
        let name = claims.get(name_claim).and_then(Value::as_str).filter(|name| !name.is_empty());
        let name = name.ok_or_else(|| ClaimProblem::NoName { claim: name_claim.to_owned() })?;
        if name_claim == "email" && claims.get("email_verified").is_some_and(|verified| *verified != Value::Bool(true))
        {
            return Err(ClaimProblem::Unverified);
        }
        let user = self.prefixed(spec.username_prefix.as_deref(), name)?;

        // Read the user's groups.
        let groups_claim = or_if_empty(&spec.groups_claim, "groups");
        let group_names: Vec<&str> = texts(claims.get(groups_claim)).collect();
        // The token may say that its groups are stored elsewhere: as a distributed claim (OpenID Connect Core,
        // section 5.6.2), or with Entra's `hasgroups` in the implicit flow.
        let are_groups_elsewhere = claims["_claim_names"].get(groups_claim).is_some()
            || (groups_claim == "groups" && claims.get("hasgroups").is_some());
        let warning = (group_names.is_empty() && are_groups_elsewhere).then_some(GROUPS_LEFT_OUT);
        if group_names.len() > MAX_GROUPS {
            return Err(ClaimProblem::Groups { count: group_names.len() });
        }
        let groups = group_names.into_iter().map(|group| self.prefixed(spec.groups_prefix.as_deref(), group));
        Ok(OidcUser { user, groups: groups.collect::<Result<_, _>>()?, until: valid_until, warning })
    }

    /// The name of a user or group with its prefix, which defaults to the provider's name and a colon. Fails if the
    /// result is reserved, too long or has control characters.
    fn prefixed(&self, prefix: Option<&str>, name: &str) -> Result<String, ClaimProblem> {
        let full = match prefix {
            Some(prefix) => format!("{prefix}{name}"),
            None => format!("{}:{name}", self.metadata.name),
        };
        let is_invalid = full.starts_with(RESERVED) || full.len() > MAX_NAME || full.chars().any(char::is_control);
        if is_invalid { Err(ClaimProblem::Name { name: printable(&full) }) } else { Ok(full) }
    }
}

fn or_if_empty<'a>(text: &'a str, otherwise: &'a str) -> &'a str {
    if text.is_empty() { otherwise } else { text }
}

/// Truncates a fractional timestamp, which some providers send.
fn whole_seconds(value: &Value) -> Option<i64> {
    #[allow(clippy::cast_possible_truncation, reason = "out-of-range values are rejected when converted to times")]
    value.as_f64().map(|seconds| seconds as i64)
}

/// Reads a claim that is a string or a list of strings.
fn texts(value: Option<&Value>) -> impl Iterator<Item = &str> {
    let list = match value {
        Some(Value::Array(items)) => items.as_slice(),
        Some(one) => std::slice::from_ref(one),
        None => &[],
    };
    list.iter().filter_map(Value::as_str)
}

impl Resource for IdentityProvider {
    const INFO: KindInfo = KindInfo {
        kind: "IdentityProvider",
        plural: "identityproviders",
        singular: "identityprovider",
        short_names: &["idp"],
        scope: Scope::Cluster,
        status: false,
        name_rule: NameRule::Dns1035Label,
        columns: &[
            PrinterColumn { name: "Issuer", kind: "string", pointer: "/spec/issuer", priority: 0 },
            PrinterColumn { name: "Audiences", kind: "string", pointer: "/spec/audiences", priority: 0 },
            AGE,
        ],
        ..KindInfo::FLUVIAL
    };

    common_methods!();

    fn validate(&self, _old: Option<&Self>, errors: &mut FieldErrors) {
        let spec_path = Path::root("spec");
        let spec = &self.spec;
        let is_plain_https = Url::parse(&spec.issuer).is_ok_and(|url| {
            url.scheme() == "https" && url.query().is_none() && url.fragment().is_none() && url.username().is_empty()
        });
        if !is_plain_https {
            let problem = "must be an https URL without query and fragment, exactly as the provider writes it";
            errors.invalid(&spec_path.key("issuer"), &spec.issuer, problem);
        }
        if spec.audiences.iter().all(String::is_empty) {
            errors
                .required(&spec_path.key("audiences"), "the client id for which the provider issues this hub's tokens");
        }
        for (field, prefix) in [("usernamePrefix", &spec.username_prefix), ("groupsPrefix", &spec.groups_prefix)] {
            if let Some(prefix) = prefix.as_deref().filter(|prefix| prefix.starts_with(RESERVED)) {
                errors.invalid(
                    &spec_path.key(field),
                    prefix,
                    format!("names starting with {RESERVED} are reserved for the hub's own use"),
                );
            }
        }
        if !spec.ca_bundle.is_empty() && !spec.ca_bundle.contains("-----BEGIN CERTIFICATE-----") {
            errors.push(&spec_path.key("caBundle"), "must be certificates in PEM");
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn provider(change: impl FnOnce(&mut IdentityProviderSpec)) -> IdentityProvider {
        let mut spec = IdentityProviderSpec {
            issuer: "https://id.example/".into(),
            audiences: vec!["fluvial".into()],
            ..IdentityProviderSpec::default()
        };
        change(&mut spec);
        IdentityProvider::new("", "corp", spec)
    }

    fn now() -> Timestamp {
        Timestamp::from_second(1_800_000_000).unwrap()
    }

    fn claims(changes: &Value) -> Value {
        let mut claims = json!({
            "iss": "https://id.example/", "aud": ["other", "fluvial"], "sub": "ann", "exp": 1_800_000_060,
            "groups": ["vision"],
        });
        for (claim, value) in changes.as_object().unwrap() {
            claims[claim] = value.clone();
        }
        claims
    }

    // Promise: security/oidc
    #[test]
    fn user_and_group_names_get_the_provider_prefix() {
        let found = provider(|_| {}).user(&claims(&json!({})), now()).unwrap();
        assert_eq!((found.user.as_str(), found.groups), ("corp:ann", vec!["corp:vision".to_owned()]));
        assert_eq!(found.until, Timestamp::from_second(1_800_000_090).unwrap());
        let bare = provider(|spec| {
            spec.username_claim = "email".into();
            spec.username_prefix = Some(String::new());
            spec.groups_prefix = Some("g/".into());
        });
        let found = bare.user(&claims(&json!({ "email": "a@b.example", "groups": "one" })), now()).unwrap();
        assert_eq!((found.user.as_str(), found.groups), ("a@b.example", vec!["g/one".to_owned()]));
        let unverified = claims(&json!({ "email": "a@b.example", "email_verified": false }));
        assert_eq!(bare.user(&unverified, now()), Err(ClaimProblem::Unverified));
    }

    // Promise: security/oidc
    #[test]
    fn tokens_with_wrong_issuer_audience_or_time_are_rejected() {
        use ClaimProblem::{Expired, Issuer, NotYet};
        let audience = ClaimProblem::Audience { expected: "fluvial".into() };
        for (changes, expected) in [
            (json!({ "iss": "https://id.example" }), Issuer),
            (json!({ "iss": null }), Issuer),
            (json!({ "aud": "fluvial2" }), audience.clone()),
            (json!({ "aud": [] }), audience),
            (json!({ "exp": 1_799_999_970 }), Expired),
            (json!({ "exp": null }), Expired),
            (json!({ "exp": "tomorrow" }), Expired),
            (json!({ "nbf": 1_800_000_031 }), NotYet),
            (json!({ "nbf": "x" }), NotYet),
            (json!({ "sub": "" }), ClaimProblem::NoName { claim: "sub".into() }),
            (json!({ "groups": vec!["g"; 257] }), ClaimProblem::Groups { count: 257 }),
        ] {
            assert_eq!(provider(|_| {}).user(&claims(&changes), now()), Err(expected), "{changes}");
        }
        assert!(
            provider(|_| {}).user(&claims(&json!({ "exp": 1_799_999_971, "nbf": 1_800_000_030.5 })), now()).is_ok()
        );
    }

    // Promise: security/oidc
    #[test]
    fn provider_cannot_produce_system_names() {
        let bare = provider(|spec| {
            spec.username_prefix = Some(String::new());
            spec.groups_prefix = Some(String::new());
        });
        for changes in [json!({ "sub": "system:admin" }), json!({ "groups": ["system:masters"] })] {
            assert!(matches!(bare.user(&claims(&changes), now()), Err(ClaimProblem::Name { .. })), "{changes}");
        }
        // A name that starts with `system:` is also refused if the prefix and the claim each supply a part of it.
        let half = provider(|spec| spec.groups_prefix = Some("system".into()));
        let split = half.user(&claims(&json!({ "groups": [":masters"] })), now());
        assert!(matches!(split, Err(ClaimProblem::Name { .. })), "{split:?}");
        let mut errors = FieldErrors::default();
        provider(|spec| {
            spec.issuer = "http://id.example".into();
            spec.audiences.clear();
            spec.groups_prefix = Some("system:".into());
            spec.ca_bundle = "x".into();
        })
        .validate(None, &mut errors);
        let fields: Vec<String> = errors.0.into_iter().map(|error| error.field).collect();
        assert_eq!(fields, ["spec.issuer", "spec.audiences", "spec.groupsPrefix", "spec.caBundle"]);
    }
}
