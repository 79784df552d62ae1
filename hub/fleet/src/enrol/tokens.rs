//! Issues join tokens.

use std::time::Duration;

use fluvial_base::helpers::text::printable;
use fluvial_base::store::{Txn, TxnOutcome};
use fluvial_certs::pin::SpkiPin;
use fluvial_certs::token::{JoinToken, REUSABLE_LIFETIME, REUSABLE_LIFETIME_MAX, TOKEN_LIFETIME, TOKEN_LIFETIME_MAX};
use fluvial_hub_core::clock::{SharedClock, fresh_uid};
use fluvial_hub_core::objects::{ObjectError, Objects};
use fluvial_kinds::decoding::field::{FieldErrors, Path};
use fluvial_kinds::decoding::names::NameRule;
use fluvial_kinds::kinds::fleet::join_policy::JoinPolicy;
use fluvial_kinds::kinds::fleet::jointoken::{self, JoinTokenSpec};
use fluvial_kinds::resource::Resource as _;
use jiff::{SignedDuration, Timestamp};
use secrecy::SecretString;
use serde::Deserialize;
use thiserror::Error;

/// The prefix of a reusable token's stored hash.
pub(super) const REUSABLE: &str = "reusable:";

/// Why a token could not be created.
#[derive(Debug, Error)]
pub enum TokenError {
    #[error("specify exactly one of: the cluster the token is for, that it is for a hub, or a policy")]
    Purpose,
    #[error("cluster \"{name}\": {problem}")]
    Cluster { name: String, problem: String },
    #[error("ttlSeconds is {seconds}; it must be from 1 to {max}")]
    Lifetime { seconds: u64, max: i64 },
    #[error("{0}")]
    Policy(String),
    #[error("storing the token")]
    Store(#[source] ObjectError),
    #[error("a token with this id already exists: try again")]
    Collision,
}

/// A request for a join token.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct TokenRequest {
    /// The cluster that may join with the token.
    pub cluster: String,
    /// Whether the token is for a hub.
    pub hub: bool,
    /// Makes the token reusable, within these limits.
    pub policy: Option<JoinPolicy>,
    /// Lifetime in seconds. The default is 15 minutes, or a day for a reusable token.
    pub ttl_seconds: Option<u64>,
}

/// A new token. It is shown once and never stored.
#[derive(Debug)]
pub struct MintedToken {
    pub text: SecretString,
    pub expires_at: Timestamp,
}

/// Validates the request and returns the token's lifetime.
pub fn validated_lifetime(request: &TokenRequest) -> Result<SignedDuration, TokenError> {
    // A token is for exactly one of: a hub, any clusters within a policy (reusable), or one named cluster.
    let (default_lifetime, max_lifetime) = match (request.cluster.as_str(), request.hub, &request.policy) {
        ("", true, None) => (TOKEN_LIFETIME, TOKEN_LIFETIME_MAX),
        ("", false, Some(policy)) => {
            let policy_field = Path::root("policy");
            let mut errors = FieldErrors::default();
            policy.validate(&policy_field, &mut errors);
            if policy.names.is_empty() {
                errors.required(&policy_field.key("names"), "the names that clusters may take, or *");
            }
            if let Some(error) = errors.0.first() {
                return Err(TokenError::Policy(format!("{}: {}", error.field, error.message)));
            }
            (REUSABLE_LIFETIME, REUSABLE_LIFETIME_MAX)
        }
        (name, false, None) if !name.is_empty() => {
            if let Some(problem) = NameRule::Dns1035Label.problem(name) {
                return Err(TokenError::Cluster { name: printable(name), problem });
            }
            (TOKEN_LIFETIME, TOKEN_LIFETIME_MAX)
        }
        _ => return Err(TokenError::Purpose),
    };
    let Some(seconds) = request.ttl_seconds else { return Ok(default_lifetime) };
    let lifetime = SignedDuration::try_from(Duration::from_secs(seconds)).ok();
    lifetime
        .filter(|lifetime| (SignedDuration::from_secs(1)..=max_lifetime).contains(lifetime))
        .ok_or(TokenError::Lifetime { seconds, max: max_lifetime.as_secs() })
}

/// Creates a join token and stores a record with the hash of its secret. The token embeds `pin`, the public key hash by
/// which the joining side recognizes the fleet's CA.
pub async fn mint(
    objects: &Objects,
    clock: &SharedClock,
    pin: SpkiPin,
    request: &TokenRequest,
) -> Result<MintedToken, TokenError> {
    let life = validated_lifetime(request)?;
    // The process's generator is cryptographic, and seeded by the system.
    let token = JoinToken::mint(&rand::random(), pin);
    let now = clock.now();
    let expires_at = now.checked_add(life).unwrap_or(Timestamp::MAX);
    let spec = JoinTokenSpec {
        cluster: request.cluster.clone(),
        hub: request.hub,
        policy: request.policy.clone(),
        secret_hash: format!("{}{}", if request.policy.is_some() { REUSABLE } else { "" }, token.secret_hash()),
        expires_at: Some(expires_at),
    };
    let mut object = jointoken::JoinToken::new("", token.id(), spec);
    object.metadata.uid = fresh_uid();
    object.metadata.creation_timestamp = Some(now);
    object.metadata.generation = 1;
    let value = objects.encode(&object).map_err(TokenError::Store)?;
    match objects.txn(Txn::create(object.key(), value)).await.map_err(TokenError::Store)? {
        TxnOutcome::Committed { .. } => Ok(MintedToken { text: token.text(), expires_at }),
        TxnOutcome::Conflict { .. } => Err(TokenError::Collision),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(cluster: &str, hub: bool, ttl_seconds: Option<u64>) -> TokenRequest {
        TokenRequest { cluster: cluster.to_owned(), hub, ttl_seconds, policy: None }
    }

    #[test]
    fn a_token_has_one_purpose_and_a_bounded_life() {
        assert_eq!(validated_lifetime(&request("a", false, None)).unwrap(), TOKEN_LIFETIME);
        assert_eq!(validated_lifetime(&request("", true, Some(60))).unwrap(), SignedDuration::from_secs(60));
        assert!(matches!(validated_lifetime(&request("", false, None)), Err(TokenError::Purpose)));
        assert!(matches!(validated_lifetime(&request("a", true, None)), Err(TokenError::Purpose)));
        assert!(matches!(validated_lifetime(&request("A_b", false, None)), Err(TokenError::Cluster { .. })));
        for seconds in [0, 86_401, u64::MAX] {
            assert!(
                matches!(validated_lifetime(&request("a", false, Some(seconds))), Err(TokenError::Lifetime { .. })),
                "{seconds}"
            );
        }
    }
}
