//! ① Checks of a request's caller and method.

use fluvial_base::helpers::text::printable;
use fluvial_hub_core::access::{Caller, Denied, Verb, authorize};
use fluvial_hub_core::rights::AuthorizationCache;
use fluvial_hub_core::status::{ApiError, Subject};
use fluvial_kinds::access::ActionTarget;
use http::{Extensions, Method};

/// The request's caller and current access rules; anonymous and empty if the server attached none.
pub fn caller(extensions: &Extensions) -> (Caller, AuthorizationCache) {
    (extensions.get().cloned().unwrap_or_default(), extensions.get().cloned().unwrap_or_default())
}

/// Authorizes the caller for `verb` on `on`. `subject` names the object in the error.
///
/// # Errors
/// 401 if unauthenticated, 403 if no rule allows the request.
pub fn allowed(
    extensions: &Extensions,
    verb: Verb,
    on: ActionTarget<'_>,
    subject: Option<Subject>,
) -> Result<(), ApiError> {
    let stranger = Caller::default();
    let caller = extensions.get().unwrap_or(&stranger);
    let rights: AuthorizationCache = extensions.get().cloned().unwrap_or_default();
    authorize(&rights, caller, verb, on).map_err(|denied| match denied {
        Denied::Anonymous => ApiError::Unauthorized,
        denied @ (Denied::NotAUser { .. } | Denied::Refused(_)) => {
            let of = subject.as_ref().map(Subject::described).unwrap_or_default();
            ApiError::Forbidden { message: format!("{of}forbidden: {denied}"), subject }
        }
    })
}

/// The 405 error for an HTTP method that `resource` does not support.
pub(crate) fn wrong_method(method: &Method, resource: &str) -> ApiError {
    let message = format!("the server does not allow {method} on {}", printable(resource));
    ApiError::MethodNotAllowed { message }
}
