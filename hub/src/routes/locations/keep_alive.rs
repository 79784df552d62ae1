//! Keeps a request open while agents list or read for minutes. No hub holds any state for it beyond the connection, and
//! the work stops when the client goes away.

use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse as _, Response};
use futures::future::BoxFuture;
use tokio::time::timeout;

/// How long a response may take before the hub starts sending newlines to keep the connection open. This is longer than
/// a probe may take, and shorter than the timeouts of clients and proxies.
const FIRST_BYTE: Duration = Duration::from_secs(20);
const INTERVAL: Duration = Duration::from_secs(5);

/// Returns the response of `work`, and keeps the connection alive if the work takes longer than `FIRST_BYTE`.
///
/// In that case the status is 200 whatever the outcome, and a newline is sent every `INTERVAL` until the JSON follows.
/// The client recognises a failure by the JSON's `kind`, which is `Status`.
pub(super) async fn respond(mut work: BoxFuture<'static, Response>) -> Response {
    if let Ok(response) = timeout(FIRST_BYTE, &mut work).await {
        return response;
    }
    let chunks = futures::stream::unfold(Some(work), |work| async move {
        let mut work = work?;
        Some(match timeout(INTERVAL, &mut work).await {
            Ok(response) => (axum::body::to_bytes(response.into_body(), usize::MAX).await, None),
            Err(_) => (Ok(Bytes::from_static(b"\n")), Some(work)),
        })
    });
    ([(CONTENT_TYPE, "application/json")], Body::from_stream(chunks)).into_response()
}

#[cfg(test)]
mod tests {
    use fluvial_hub_core::status::ApiError;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_late_failure_follows_newlines_and_an_early_one_keeps_its_status() {
        for (seconds, status) in [(1, 400), (600, 200)] {
            let response = respond(Box::pin(async move {
                tokio::time::sleep(Duration::from_secs(seconds)).await;
                ApiError::BadRequest("no".to_owned()).into_response()
            }))
            .await;
            assert_eq!(response.status(), status);
            let body = axum::body::to_bytes(response.into_body(), usize::MAX).await.unwrap();
            assert_eq!(body.starts_with(b"\n\n"), status == 200);
            assert_eq!(serde_json::from_slice::<serde_json::Value>(&body).unwrap()["kind"], "Status");
        }
    }
}
