//! ① OpenID Connect authentication: verifies token signatures and extracts the identity.
//!
//! Signing keys are fetched on demand and cached, so a provider outage does not lock out tokens signed with known keys.
//!
//! Invariants: only asymmetric signatures are accepted; a provider is contacted at most once per
//! [`MIN_FETCH_INTERVAL`], whatever tokens arrive; its responses are limited in size and time.
//!
//! Deliberately absent: claim validation (`fluvial-kinds`), login (done by the client), and introspection.

mod signature;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use fluvial_base::helpers::proxy::{self, Proxies};
use fluvial_base::reporting::causes::chain;
use fluvial_certs::identity::Identity;
use fluvial_kinds::kinds::fleet::clusterissuer::{AUDIENCE, ClusterIssuer};
use fluvial_kinds::kinds::identity::identityprovider::{IdentityProvider, IdentityProviderSpec};
use futures::StreamExt as _;
use futures::future::BoxFuture;
use jiff::Timestamp;
use jsonwebtoken::jwk::{Jwk, JwkSet, PublicKeyUse};
use jsonwebtoken::{Algorithm, DecodingKey, Header};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use thiserror::Error;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::rights::AuthorizationCache;

/// Minimum interval between key fetches, even if tokens with unknown keys keep arriving.
const MIN_FETCH_INTERVAL: Duration = Duration::from_secs(10);
/// Key cache TTL, so that a retired key is not trusted forever.
const CACHE_TTL: Duration = Duration::from_secs(10 * 60);
/// Timeout for one request to a provider.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum size of a provider's response.
const MAX_ANSWER: usize = 256 * 1024;
/// Maximum token length: about the size limit of a header.
const MAX_TOKEN: usize = 12 * 1024;

/// The accepted signature algorithms, all asymmetric.
const ALGORITHMS: &[Algorithm] = &[
    Algorithm::RS256,
    Algorithm::RS384,
    Algorithm::RS512,
    Algorithm::PS256,
    Algorithm::PS384,
    Algorithm::PS512,
    Algorithm::ES256,
    Algorithm::ES384,
    Algorithm::EdDSA,
];

/// Why a token was rejected. Never quotes the token.
#[derive(Debug, Error)]
pub enum Problem {
    #[error("the bearer token is not a token of this hub or of a known identity provider")]
    Unknown,
    #[error("the bearer token is signed with {0:?}, which is not an accepted algorithm")]
    Algorithm(Algorithm),
    #[error("the bearer token is signed with a key that its identity provider does not publish")]
    Key,
    #[error("the bearer token's signature is wrong")]
    Signature,
    #[error("the bearer token is not of {expected}")]
    Subject { expected: String },
    #[error(transparent)]
    Claims(#[from] fluvial_kinds::kinds::identity::identityprovider::ClaimProblem),
    #[error("cannot fetch the keys of identity provider \"{name}\": {why}")]
    Unreachable { name: String, why: String },
}

/// The identity proven by a token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OidcIdentity {
    pub identity: Identity,
    pub until: Timestamp,
    /// The uid of the identity provider. Deleting the provider invalidates the token.
    pub provider: String,
    pub warning: Option<&'static str>,
}

/// The cached keys of one provider.
#[derive(Debug, Default)]
struct Keys {
    set: Option<JwkSet>,
    fetched: Option<Instant>,
    tried: Option<Instant>,
    /// Why the last fetch failed.
    problem: Option<String>,
}

/// The key caches of all providers, by uid and generation, so that changing a provider resets its cache.
#[derive(Debug, Default)]
pub struct Providers {
    keys: Mutex<HashMap<String, Arc<Mutex<Keys>>>>,
}

#[derive(Deserialize)]
struct Issued {
    iss: String,
}

#[derive(Deserialize)]
struct Discovery {
    issuer: String,
    jwks_uri: String,
}

impl Providers {
    /// Verifies an OpenID Connect token with the keys of the identity provider that issued it, and returns the user
    /// that it proves.
    pub fn authenticate<'a>(
        &'a self,
        rights: &'a AuthorizationCache,
        token: &'a str,
        now: Timestamp,
    ) -> BoxFuture<'a, Result<OidcIdentity, Problem>> {
        Box::pin(async move {
            let (header, issuer) = unverified(token)?;
            let provider = rights.provider(&issuer).ok_or(Problem::Unknown)?;
            let key = self.key(&provider, header.kid.as_deref(), header.alg).await?;
            let claims = verified_claims(token, &key, header.alg)?;
            let vouched = provider.user(&claims, now)?;
            let identity = Identity::User { name: vouched.user, groups: vouched.groups };
            Ok(OidcIdentity {
                identity,
                until: vouched.until,
                provider: provider.metadata.uid,
                warning: vouched.warning,
            })
        })
    }

    /// Finds the key that a token's header names. Fetches the provider's keys if that key is unknown or the cache is
    /// old.
    async fn key(
        &self,
        provider: &IdentityProvider,
        kid: Option<&str>,
        alg: Algorithm,
    ) -> Result<DecodingKey, Problem> {
        let meta = &provider.metadata;

        // Find this provider's cache. The lock on all providers is released before any fetch.
        let provider_cache = {
            let mut caches = self.keys.lock().await;
            let cache_id = format!("{}/{}", meta.uid, meta.generation);
            if !caches.contains_key(&cache_id) {
                // Evict earlier generations of this provider.
                caches.retain(|other_id, _| !other_id.starts_with(&format!("{}/", meta.uid)));
            }
            caches.entry(cache_id).or_default().clone()
        };

        // Fetch the keys if necessary, but at most once per `MIN_FETCH_INTERVAL`. A failed fetch keeps the old keys.
        let mut keys = provider_cache.lock().await;
        let now = Instant::now();
        let cached_key = keys.set.as_ref().and_then(|set| find(set, kid, alg));
        let is_stale = keys.fetched.is_none_or(|time| now.duration_since(time) >= CACHE_TTL);
        let may_fetch = keys.tried.is_none_or(|time| now.duration_since(time) >= MIN_FETCH_INTERVAL);
        if (cached_key.is_none() || is_stale) && may_fetch {
            keys.tried = Some(now);
            match fetch(provider).await {
                Ok(set) => *keys = Keys { set: Some(set), fetched: Some(now), tried: Some(now), problem: None },
                Err(why) => {
                    tracing::warn!(provider = %meta.name, why, "cannot read the keys of an identity provider");
                    keys.problem = Some(why);
                }
            }
        }
        match (keys.set.as_ref().and_then(|set| find(set, kid, alg)), &keys.set, &keys.problem) {
            (Some(key), ..) => Ok(key),
            (None, None, Some(why)) => Err(Problem::Unreachable { name: meta.name.clone(), why: why.clone() }),
            (None, ..) => Err(Problem::Key),
        }
    }
}

/// A token's header and the issuer that it claims. Both are unverified, and serve only to select the keys that verify
/// the token.
fn unverified(token: &str) -> Result<(Header, String), Problem> {
    if token.len() > MAX_TOKEN {
        return Err(Problem::Unknown);
    }
    let header = jsonwebtoken::decode_header(token).map_err(|_| Problem::Unknown)?;
    if !ALGORITHMS.contains(&header.alg) {
        return Err(Problem::Algorithm(header.alg));
    }
    let claimed: Issued = jsonwebtoken::dangerous::insecure_decode_claims(token).map_err(|_| Problem::Unknown)?;
    Ok((header, claimed.iss))
}

/// Verifies that `key` signed the token, and returns its claims. The caller must still validate the claims, such as
/// expiry and audience.
fn verified_claims(token: &str, key: &DecodingKey, alg: Algorithm) -> Result<Value, Problem> {
    if !signature::is_valid(token, key, alg) {
        return Err(Problem::Signature);
    }
    jsonwebtoken::dangerous::insecure_decode_claims(token).map_err(|_| Problem::Signature)
}

/// The issuer that a token claims; `None` if it is not a signed JSON web token.
pub fn claimed_issuer(token: &str) -> Option<String> {
    unverified(token).ok().map(|(_, issuer)| issuer)
}

/// Verifies the service account token with which an agent registers its cluster.
///
/// The token must be meant for the hub, come from an issuer that `trusted` matches, and belong to the expected service
/// account. Keys are not cached, because clusters register only once and the callers are rate-limited.
pub async fn verify_agent(trusted: &ClusterIssuer, token: &str, now: Timestamp) -> Result<(), Problem> {
    let (header, issuer) = unverified(token)?;
    let name = &trusted.metadata.name;

    // The issuer must match the trusted pattern. It is then treated as an identity provider, to reuse those checks.
    trusted.spec.wildcard_segments(&issuer).ok_or(Problem::Unknown)?;
    let audiences = vec![AUDIENCE.to_owned()];
    let ca_bundle = trusted.spec.ca_bundle.clone();
    let spec = IdentityProviderSpec { issuer, audiences, ca_bundle, ..IdentityProviderSpec::default() };
    let provider = IdentityProvider::new("", "cluster", spec);
    let set = match trusted.spec.keys.as_str() {
        "" => fetch(&provider).await,
        keys => serde_json::from_str(keys).map_err(|error| format!("spec.keys: {error}")),
    };
    let set = set.map_err(|why| Problem::Unreachable { name: name.clone(), why })?;
    let key = find(&set, header.kid.as_deref(), header.alg).ok_or(Problem::Key)?;
    let claims = verified_claims(token, &key, header.alg)?;
    provider.user(&claims, now)?;
    let expected = trusted.spec.subject();
    if claims["sub"] == expected.as_str() { Ok(()) } else { Err(Problem::Subject { expected }) }
}

/// Finds the signing key for `alg` that has the key id `kid`. If the token names no key id, the set must have exactly
/// one such key.
fn find(set: &JwkSet, kid: Option<&str>, alg: Algorithm) -> Option<DecodingKey> {
    let is_usable = |key: &&Jwk| {
        let is_for_signing = key.common.public_key_use.as_ref().is_none_or(|usage| *usage == PublicKeyUse::Signature);
        let fits_algorithm =
            key.common.key_algorithm.is_none_or(|algorithm| algorithm.to_string() == format!("{alg:?}"));
        is_for_signing && fits_algorithm
    };
    let mut usable_keys = set.keys.iter().filter(is_usable);
    let key = match kid {
        Some(kid) => usable_keys.find(|key| key.common.key_id.as_deref() == Some(kid)),
        None => match (usable_keys.next(), usable_keys.next()) {
            (Some(only), None) => Some(only),
            _ => None,
        },
    };
    DecodingKey::from_jwk(key?).ok()
}

/// Fetches a provider's keys through the environment's proxy, and directly if that fails. The second attempt keeps
/// users from being locked out when an internal provider is missing from `NO_PROXY`.
async fn fetch(provider: &IdentityProvider) -> Result<JwkSet, String> {
    let has_proxy =
        ["HTTPS_PROXY", "https_proxy"].into_iter().filter_map(std::env::var_os).any(|value| !value.is_empty());
    let issuer = reqwest::Url::parse(&provider.spec.issuer);
    let mut proxy_error = String::new();
    if has_proxy && issuer.is_ok_and(|url| !proxy::is_bypassed(url.scheme(), url.host_str())) {
        let proxies = Proxies::read(std::env::var);
        let environment_proxy = reqwest::Proxy::custom(move |url| {
            proxies.for_request(url.scheme(), url.host_str()?, url.port_or_known_default()?)
        });
        match fetch_with(reqwest::Client::builder().proxy(environment_proxy), provider).await {
            Ok(set) => return Ok(set),
            Err(why) => proxy_error = format!("with HTTPS_PROXY: {why}; without: "),
        }
    }
    fetch_with(reqwest::Client::builder().no_proxy(), provider).await.map_err(|why| format!("{proxy_error}{why}"))
}

/// Fetches the provider's discovery document, and then the signing keys that it points to.
async fn fetch_with(builder: reqwest::ClientBuilder, provider: &IdentityProvider) -> Result<JwkSet, String> {
    let spec = &provider.spec;
    let mut builder = builder
        .https_only(true)
        .redirect(reqwest::redirect::Policy::none())
        .connect_timeout(RESPONSE_TIMEOUT)
        .timeout(RESPONSE_TIMEOUT);
    if !spec.ca_bundle.is_empty() {
        let roots = reqwest::Certificate::from_pem_bundle(spec.ca_bundle.as_bytes());
        builder = builder.tls_certs_only(roots.map_err(|error| format!("spec.caBundle: {error}"))?);
    }
    let client = builder.build().map_err(|error| chain(&error))?;
    let url = format!("{}/.well-known/openid-configuration", spec.issuer.trim_end_matches('/'));
    let discovery: Discovery = get(&client, &url).await?;
    if discovery.issuer != spec.issuer {
        return Err(format!("{url} describes a different issuer"));
    }
    get(&client, &discovery.jwks_uri).await
}

/// Fetches and parses a JSON document of at most `MAX_ANSWER` bytes.
async fn get<T: DeserializeOwned>(client: &reqwest::Client, url: &str) -> Result<T, String> {
    let failed = |error: reqwest::Error| chain(&error);
    let answer = client.get(url).send().await.map_err(failed)?.error_for_status().map_err(failed)?;
    let mut bytes = Vec::new();
    let mut body = answer.bytes_stream();
    while let Some(part) = body.next().await {
        bytes.extend_from_slice(&part.map_err(failed)?);
        if bytes.len() > MAX_ANSWER {
            return Err(format!("{url} returned more than {MAX_ANSWER} bytes"));
        }
    }
    serde_json::from_slice(&bytes).map_err(|error| format!("{url}: {error}"))
}
