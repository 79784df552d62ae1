//! Access keys for reading named datasets from one cluster's agent.
//!
//! The access key ID is the key's own record, encrypted with the hubs' data key and bound to the cluster. Invariant: a
//! key expires, and is revoked, no later than the certificate or token that requested it.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::http::Extensions;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use fluvial_certs::identity::{Identity, Verified};
use fluvial_certs::listen::Peer;
use fluvial_certs::pin::SpkiPin;
use fluvial_certs::revocation::Denied;
use fluvial_hub_core::access::{Bearer, Caller, Proof};
use fluvial_hub_core::rights::AuthorizationCache;
use fluvial_hub_core::status::ApiError;
use fluvial_hub_core::vault::Vault;
use jiff::Timestamp;
use secrecy::ExposeSecret as _;
use serde::{Deserialize, Serialize};

/// The contents of an access key, which are encrypted to form its ID.
#[derive(Serialize, Deserialize)]
pub struct AccessKey {
    user: String,
    groups: Vec<String>,
    issued: Timestamp,
    parent: Parent,
    datasets: KeyDatasets,
    pub expires: Timestamp,
    pub secret: String,
}

/// The only datasets that an access key may read, in all their versions.
#[derive(Clone, Serialize, Deserialize)]
pub struct KeyDatasets {
    pub namespace: String,
    pub names: BTreeSet<String>,
}

/// The credential with which an access key was requested. With impersonation, this is the real caller's credential,
/// while the key belongs to the impersonated user.
#[derive(Serialize, Deserialize)]
enum Parent {
    Certificate { user: String, serial: String, issued: Timestamp, authority: Option<String> },
    Token(String),
    Provider(String),
}

impl Parent {
    /// Returns the request's bearer token or client certificate, and its expiry. `None` unless a user has
    /// authenticated.
    fn of(extensions: &Extensions) -> Option<(Self, Timestamp)> {
        if let Some(Bearer { proof, until, .. }) = extensions.get() {
            let parent = match proof {
                Proof::Own(token) => Self::Token(token.expose_secret().to_owned()),
                Proof::Provider(uid) => Self::Provider(uid.clone()),
            };
            return Some((parent, *until));
        }
        let leaf: &Arc<Verified> = extensions.get::<Peer>()?.verified.as_ref()?;
        let Identity::User { name, .. } = &leaf.identity else { return None };
        let serial = leaf.serial.clone();
        let authority = leaf.authority.map(SpkiPin::to_hex);
        Some((Self::Certificate { user: name.clone(), serial, issued: leaf.issued_at, authority }, leaf.not_after))
    }
}

/// The associated data for encrypting a cluster's access keys. It differs from every store key, so an access key ID
/// cannot be confused with an encrypted Secret.
fn context(cluster: &str) -> String {
    format!("access key for cluster {cluster}")
}

impl AccessKey {
    /// Creates an access key for the authenticated caller. It expires at `expires`, or with the caller's own credential
    /// if that is earlier.
    pub fn new(
        extensions: &Extensions,
        datasets: KeyDatasets,
        now: Timestamp,
        expires: Timestamp,
    ) -> Result<Self, ApiError> {
        let who = extensions.get().and_then(Caller::user_info);
        let (who, (parent, until)) = who.zip(Parent::of(extensions)).ok_or(ApiError::Unauthorized)?;
        Ok(Self {
            user: who.user.to_owned(),
            groups: who.groups.to_vec(),
            issued: now,
            parent,
            datasets,
            expires: expires.min(until),
            secret: format!("{:032x}", rand::random::<u128>()),
        })
    }

    /// The datasets that the key was issued for. Its user still needs the right to read them.
    pub(super) const fn datasets(&self) -> &KeyDatasets {
        &self.datasets
    }

    /// Encrypts this key into its access key ID, which is valid only for the agent of `cluster`.
    pub fn seal(&self, vault: &Vault, cluster: &str) -> Result<String, ApiError> {
        let sealed = vault.seal(&context(cluster), serde_json::json!(self).to_string().as_bytes());
        Ok(URL_SAFE_NO_PAD.encode(sealed.map_err(|error| ApiError::Internal { message: error.to_string() })?))
    }

    /// Decrypts the record in an access key ID. Returns `None` unless the ID was issued for this cluster.
    pub(super) fn open(id: &str, vault: &Vault, cluster: &str) -> Option<Self> {
        let encrypted = URL_SAFE_NO_PAD.decode(id).ok()?;
        let json = vault.open(&context(cluster), &encrypted).ok()?;
        serde_json::from_slice(&json).ok()
    }

    /// The user that the key stands for. `None` if the key, or the credential that requested it, has expired or was
    /// revoked.
    pub(super) fn caller(&self, rights: &AuthorizationCache, denied: &Denied, now: Timestamp) -> Option<Caller> {
        let is_revoked = |user: &str, issued: Timestamp| {
            let identity = Identity::User { name: user.to_owned(), groups: Vec::new() };
            denied.identities.get(&identity.path()).is_some_and(|revoked_until| issued <= *revoked_until)
        };
        let mut groups = self.groups.clone();
        let parent_is_valid = match &self.parent {
            Parent::Certificate { user, serial, issued, authority } => {
                let is_authority_replaced = denied.authorities.iter().any(|pin| Some(pin.to_hex()) == *authority);
                !(is_authority_replaced || denied.serials.contains(serial) || is_revoked(user, *issued))
            }
            Parent::Token(token) => {
                // A token that no longer authenticates invalidates the key. Otherwise the token shows its user's
                // current groups, and that user's key loses the groups that the user has left.
                if let (Identity::User { name, groups: current_groups }, _) = rights.authenticate(token, now).ok()?
                    && name == self.user
                {
                    groups.retain(|group| current_groups.contains(group));
                }
                true
            }
            Parent::Provider(uid) => rights.has_provider(uid),
        };
        let is_valid = parent_is_valid && now < self.expires && !is_revoked(&self.user, self.issued);
        is_valid.then(|| Caller(Some(Identity::User { name: self.user.clone(), groups })))
    }
}
