//! Recognises a hub that uses another protocol number than this program.

use fluvial_base::compatibility::{self, HEADER, UNSTATED};
use http::Response;
use kube::client::Body;
use thiserror::Error;
use tower::BoxError;

/// The path that hubs of every protocol answer.
pub(super) const VERSION_PATH: &str = "/version";
/// The part of a hub's version that tells it from a Kubernetes API server.
pub(super) const VERSION_MARK: &str = "+fluvial";

/// A hub uses another protocol number, and has changed nothing. The message says which side to upgrade.
#[derive(Debug, Error)]
#[error("{message}")]
pub struct Mismatch {
    /// The hub's number.
    pub number: u32,
    message: String,
}

/// Checks the number in the `response` of the hub at `url` to a request for `path`.
///
/// A response without a number is from a hub of protocol 1 only if it is a success, because an error may be a proxy's.
/// Such a hub has carried out a write, so that response is passed on too.
pub(super) async fn check(
    url: &str,
    path: &str,
    is_read: bool,
    mut response: Response<Body>,
) -> Result<Result<Response<Body>, Mismatch>, BoxError> {
    let stated_number = response.headers().get(HEADER).map(|value| compatibility::from_header(value.to_str().ok()));
    if stated_number.is_none() {
        let mut is_unstated_hub = is_read && response.status().is_success();
        if is_unstated_hub && path == VERSION_PATH {
            let (head, body) = response.into_parts();
            let version = body.collect_bytes().await?;
            is_unstated_hub = String::from_utf8_lossy(&version).contains(VERSION_MARK);
            response = Response::from_parts(head, Body::from(version));
        }
        if !is_unstated_hub {
            return Ok(Ok(response));
        }
    }
    let number = stated_number.unwrap_or(UNSTATED);
    let message = compatibility::mismatch("this command", format!("the hub at {url}"), number);
    Ok(message.map_or(Ok(response), |message| Err(Mismatch { number, message })))
}
