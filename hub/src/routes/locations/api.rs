//! Calls the REST API in the name of a request's caller, so that each write is authorized, admitted and audited like
//! the caller's own.

use std::sync::Mutex;

use axum::Router;
use axum::body::Body;
use axum::http::header::{CONTENT_TYPE, WARNING};
use axum::http::{Extensions, Method, Request, StatusCode};
use fluvial_base::helpers::poison::Locked as _;
use fluvial_hub_api::allowed;
use fluvial_hub_core::access::{Verb, object_target};
use fluvial_hub_core::status::ApiError;
use fluvial_kinds::resource::KindInfo;
use serde_json::Value;
use tower::ServiceExt as _;

/// The size limit of a response from the REST API. It is far above the size of any single object.
const MAX_ANSWER_BYTES: usize = 16 << 20;

pub(super) struct Api {
    router: Router,
    pub extensions: Extensions,
    warnings: Mutex<Vec<String>>,
}

/// The path of a kind's objects. `namespace` is empty for a kind without namespaces.
pub(super) fn collection(info: &KindInfo, namespace: &str) -> String {
    let root = if info.group.is_empty() { "api" } else { "apis" };
    let scope = if namespace.is_empty() { String::new() } else { format!("/namespaces/{namespace}") };
    format!("/{root}/{}{scope}/{}", info.api_version(), info.plural)
}

impl Api {
    pub(super) fn new(router: Router, extensions: Extensions) -> Self {
        Self { router, extensions, warnings: Mutex::default() }
    }

    pub(super) fn authorize(&self, verb: Verb, info: &KindInfo, namespace: &str, name: &str) -> Result<(), ApiError> {
        allowed(&self.extensions, verb, object_target(info, namespace, name), None)
    }

    /// Sends a request to the REST API as the caller, collects its warnings, and returns the response's JSON. A `PATCH`
    /// is a merge patch.
    pub(super) async fn call(&self, method: Method, path: &str, body: Option<&Value>) -> Result<Value, ApiError> {
        let media_type = if method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
        let request = Request::builder().method(method).uri(path).header(CONTENT_TYPE, media_type);
        let request = request.body(Body::from(body.map(Value::to_string).unwrap_or_default()));
        let mut request = request.map_err(|error| ApiError::BadRequest(format!("invalid name: {error}")))?;
        *request.extensions_mut() = self.extensions.clone();
        let Ok(response) = self.router.clone().oneshot(request).await;
        let (head, body) = response.into_parts();
        let bytes = axum::body::to_bytes(body, MAX_ANSWER_BYTES).await.map_err(ApiError::internal)?;
        let answer: Value = serde_json::from_slice(&bytes).map_err(ApiError::internal)?;
        if !head.status.is_success() {
            let [reason, message] =
                ["reason", "message"].map(|field| answer[field].as_str().unwrap_or_default().to_owned());
            return Err(ApiError::Refused { code: head.status, reason, message });
        }
        // As in Kubernetes, each warning is a header of the form `299 - "text"`.
        let quoted_warnings =
            head.headers.get_all(WARNING).iter().filter_map(|value| value.as_bytes().strip_prefix(b"299 - "));
        let mut warnings = self.warnings.locked();
        for warning in quoted_warnings.filter_map(|text| serde_json::from_slice::<String>(text).ok()) {
            if !warnings.contains(&warning) {
                warnings.push(warning);
            }
        }
        Ok(answer)
    }

    /// Takes the warnings that the calls have collected so far, without duplicates.
    pub(super) fn take_warnings(&self) -> Vec<String> {
        std::mem::take(&mut *self.warnings.locked())
    }
}

/// The error for a command that cannot be carried out as it is.
pub(super) fn refused(message: impl Into<String>) -> ApiError {
    ApiError::Refused { code: StatusCode::UNPROCESSABLE_ENTITY, reason: "Invalid".to_owned(), message: message.into() }
}
