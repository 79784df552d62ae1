//! Retries the demo's create requests when their outcome is unknown, for example after an election on a busy machine.
//!
//! Other commands cannot retry like this. Only in the demo's private fleet is an object that exists on the second
//! attempt certain to come from the first.

use anyhow::Result;

use crate::client::Failure;

const ATTEMPTS: u32 = 3;

/// Repeats a create request after a timeout (504). A conflict (409) on a retry counts as success, because an earlier
/// attempt has created the object.
pub(super) async fn create<T>(mut attempt: impl AsyncFnMut() -> Result<T>) -> Result<()> {
    let mut attempts = 1;
    loop {
        let Err(error) = attempt().await else { return Ok(()) };
        match error.downcast_ref().and_then(Failure::code) {
            Some(409) if attempts > 1 => return Ok(()),
            Some(504) if attempts < ATTEMPTS => attempts += 1,
            _ => return Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Whether a create succeeds if the hub first responds with these error codes.
    async fn succeeds_after(codes: &[u16]) -> bool {
        let mut codes = codes.iter();
        let attempt = async || match codes.next() {
            Some(code) => Err(Failure::Refused(serde_json::from_value(json!({ "code": code })).unwrap()).into()),
            None => Ok(()),
        };
        create(attempt).await.is_ok()
    }

    #[tokio::test]
    async fn only_unknown_outcomes_are_repeated() {
        assert!(succeeds_after(&[504, 504]).await);
        assert!(succeeds_after(&[504, 409, 422]).await);
        assert!(!succeeds_after(&[409]).await);
        assert!(!succeeds_after(&[504, 422]).await);
        assert!(!succeeds_after(&[504, 504, 504]).await);
    }
}
