//! Authenticates a token: the hub's own, or an identity provider's.

use std::sync::Arc;

use fluvial_certs::identity::Identity;
use fluvial_certs::user_token::UserSecret;
use fluvial_hub_core::access::{Bearer, Proof};
use fluvial_hub_core::oidc::{OidcIdentity, Providers};
use fluvial_hub_core::rights::AuthorizationCache;
use fluvial_hub_core::status::ApiError;
use jiff::Timestamp;
use secrecy::{ExposeSecret as _, SecretString};

/// Authenticates a bearer token, and returns it with its user. A token without the hub's own prefix is checked as an
/// identity provider's.
pub(super) async fn authenticate(
    rights: &AuthorizationCache,
    providers: &Providers,
    token: SecretString,
    now: Timestamp,
) -> Result<(Bearer, Identity), ApiError> {
    let refused = |message: String| ApiError::TokenRefused { message };
    if !UserSecret::has_prefix(token.expose_secret()) {
        let authenticated = providers.authenticate(rights, token.expose_secret(), now).await;
        let OidcIdentity { identity, until, provider, warning } =
            authenticated.map_err(|problem| refused(problem.to_string()))?;
        return Ok((Bearer { proof: Proof::Provider(provider), until, warning }, identity));
    }
    let authenticated = rights.authenticate(token.expose_secret(), now);
    let (identity, until) = authenticated.map_err(|problem| refused(problem.to_string()))?;
    Ok((Bearer { proof: Proof::Own(Arc::new(token)), until, warning: None }, identity))
}
