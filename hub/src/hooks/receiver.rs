//! ① What the hook handlers share: reading the body, checking the token and queueing the notification.

use std::time::Duration;

use axum::body::{Body, Bytes};
use fluvial_base::reporting::causes::chain;
use fluvial_base::store::Txn;
use fluvial_hub_api::request::body::BODY_TIMEOUT;
use fluvial_hub_api::request::options::Options;
use fluvial_hub_core::clock::SharedClock;
use fluvial_hub_core::objects::{Objects, Stored};
use fluvial_hub_core::status::ApiError;
use fluvial_kinds::kinds::data::sourcehook::{MIN_TOKEN_BYTES, SourceHook};
use fluvial_kinds::resource::Resource as _;
use fluvial_model::datasets::notification::ChangedObject;
use fluvial_raft::store::Consistency;
use http::HeaderMap;
use http::header::AUTHORIZATION;
use tokio::sync::{mpsc, oneshot};

/// Maximum notification size: the largest that Amazon's services send.
pub const MAX_BODY: usize = 256 * 1024;
/// Timeout for storing a notification.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum attempts for a write that conflicts.
pub(super) const MAX_ATTEMPTS: usize = 16;

/// A notification that waits in the queue to be stored.
pub(super) struct Notice {
    pub(super) namespace: String,
    pub(super) changed: Vec<ChangedObject>,
    /// Receives the names of the affected datasets.
    pub(super) stored: oneshot::Sender<Result<Vec<String>, ApiError>>,
}

#[derive(Clone)]
pub(super) struct Hooks {
    pub(super) objects: Objects,
    pub(super) clock: SharedClock,
    pub(super) notices: mpsc::Sender<Notice>,
}

/// Reads a request's body. Fails if it has more than `MAX_BODY` bytes or arrives too slowly.
pub(super) async fn read(body: Body) -> Result<Bytes, ApiError> {
    let timed_result = tokio::time::timeout(BODY_TIMEOUT, axum::body::to_bytes(body, MAX_BODY)).await;
    let body_result = timed_result.map_err(|_| ApiError::TooSlow { seconds: BODY_TIMEOUT.as_secs() })?;
    body_result.map_err(|_| ApiError::TooLarge { limit: MAX_BODY })
}

impl Hooks {
    /// Authenticates the caller of a SourceHook by its token, and returns the hook.
    ///
    /// A missing hook, a missing Secret and a wrong token all cause the same error, so callers cannot learn which hooks
    /// exist.
    pub(super) async fn known_caller(
        &self,
        namespace: &str,
        name: &str,
        headers: &HeaderMap,
        uri: &http::Uri,
    ) -> Result<Stored<SourceHook>, ApiError> {
        let authorization = headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok());
        let header_token = authorization.and_then(|text| text.strip_prefix("Bearer ")).map(str::trim);
        let bad_token = || ApiError::BadToken;
        // The token may also be in the query string, because Ceph and Amazon SNS can be configured only with a URL.
        let query = Options::parse(uri.query()).unwrap_or_default();
        let given_token = header_token.or_else(|| query.text("token")).ok_or_else(bad_token)?;
        let hook: Option<Stored<SourceHook>> = self.objects.get(namespace, name, Consistency::Stale).await?;
        let hook = hook.ok_or_else(bad_token)?;
        let reference = &hook.object.spec.token_secret_ref;
        let expected_token = self.objects.secret_value(namespace, &reference.name, &reference.key).await?;
        let expected_token = expected_token.ok_or_else(bad_token)?;
        if expected_token.len() < MIN_TOKEN_BYTES {
            tracing::warn!(
                namespace,
                hook = name,
                "the hook's token is shorter than {MIN_TOKEN_BYTES} bytes: all calls are rejected"
            );
            return Err(bad_token());
        }
        // BLAKE3 hashes compare in constant time.
        if blake3::hash(given_token.as_bytes()) == blake3::hash(expected_token.as_bytes()) {
            Ok(hook)
        } else {
            Err(bad_token())
        }
    }

    /// Queues a notification and waits until it is stored. Returns the names of the affected datasets.
    pub(super) async fn store(&self, namespace: String, changed: Vec<ChangedObject>) -> Result<Vec<String>, ApiError> {
        let busy = || ApiError::try_again("too many notifications are queued: try again");
        let (stored, answer) = oneshot::channel();
        self.notices.try_send(Notice { namespace, changed, stored }).map_err(|_| busy())?;
        match tokio::time::timeout(TIMEOUT, answer).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(_)) => Err(ApiError::try_again("this hub is shutting down: try again")),
            Err(_) => {
                let message = format!(
                    "timed out after {TIMEOUT:?}; it is unknown whether the notification was stored: send it again"
                );
                Err(ApiError::Timeout { message })
            }
        }
    }

    /// Records the call in the hook's status. A conflict is ignored, since the next call will be recorded.
    pub(super) async fn record_call(&self, hook: Stored<SourceHook>, message: &str) {
        let Some(status) = hook.object.called(self.clock.now(), message) else { return };
        let object = SourceHook { status: Some(status), ..hook.object };
        let written = match self.objects.encode(&object) {
            Ok(value) => self.objects.txn(Txn::replace(object.key(), hook.revision, value)).await.map(drop),
            Err(error) => Err(error),
        };
        if let Err(error) = written {
            tracing::debug!(error = %chain(&error), "failed to record a hook call");
        }
    }
}
