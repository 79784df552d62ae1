//! ① Impersonation through Kubernetes' headers: `kubectl --as ann --as-group team`.
//!
//! Invariant: an impersonation header either takes effect or fails the request; it is never ignored.
//!
//! Deliberately absent: uids and extra values, which no rule here could use.

use fluvial_certs::identity::Identity;
use fluvial_hub_core::access::Caller;
use fluvial_hub_core::rights::AuthorizationCache;
use fluvial_hub_core::status::ApiError;
use http::HeaderMap;

use super::escalation::authorize_impersonation;

const USER: &str = "impersonate-user";
const GROUP: &str = "impersonate-group";
/// The prefix of all impersonation headers.
const ANY: &str = "impersonate-";

/// Returns the user and groups that the impersonation headers name, or `caller` if there are no such headers.
///
/// # Errors
/// 400 for invalid headers, 403 without permission.
pub fn acts_as(headers: &HeaderMap, rights: &AuthorizationCache, caller: Caller) -> Result<Caller, ApiError> {
    let Some(first_header) = headers.keys().find(|name| name.as_str().starts_with(ANY)) else { return Ok(caller) };
    if caller.0.is_none() {
        return Err(ApiError::Unauthorized);
    }
    let header_text = |value: &http::HeaderValue, name: &str| {
        let text = value.to_str().ok().filter(|text| !text.is_empty());
        text.map(str::to_owned).ok_or_else(|| ApiError::BadRequest(format!("header {name} must be visible ASCII")))
    };
    if let Some(unsupported_header) =
        headers.keys().map(http::HeaderName::as_str).find(|name| name.starts_with(ANY) && ![USER, GROUP].contains(name))
    {
        return Err(ApiError::BadRequest(format!(
            "header {unsupported_header} is not supported: impersonate a user and groups"
        )));
    }
    let Some(user) = headers.get(USER) else {
        return Err(ApiError::BadRequest(format!("header {first_header} requires {USER}")));
    };
    let user = header_text(user, USER)?;
    let groups = headers.get_all(GROUP).iter().map(|group| header_text(group, GROUP)).collect::<Result<Vec<_>, _>>()?;
    authorize_impersonation(rights, &caller, &user, &groups)?;
    Ok(Caller(Some(Identity::User { name: user, groups })))
}
