//! Receives and parses events within their user's memory budget, and gives refusals a status that clients understand.
//!
//! Invariant: an event is refused with a 4xx status only if repeating it cannot help.

use std::io::Read as _;

use axum::body::Body;
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use fluvial_base::memory::Reservation;
use fluvial_hub_core::status::ApiError;
use fluvial_model::copies::versions::reported::Event;
use futures::StreamExt as _;

/// The size limit of an event, also after decompression. It is large because Spark includes its whole query plan.
const MAX_EVENT_BYTES: usize = 8 << 20;
/// How many times its length an event takes while it is parsed: a buffer that has doubled, and what is kept.
const PARSED_FACTOR: usize = 4;
/// How many bytes are decompressed for each reservation.
const STEP_BYTES: usize = 64 << 10;

fn too_large() -> ApiError {
    let message = format!(
        "the event has more than {} MiB without compression: turn off large facets, such as Spark's logical plan",
        MAX_EVENT_BYTES >> 20
    );
    ApiError::TooLargeInMemory { message }
}

/// Collects the body of a request, and grows `memory` with it.
pub(super) async fn receive(body: Body, memory: &mut Reservation) -> Result<Vec<u8>, ApiError> {
    let mut chunks = body.into_data_stream();
    let mut bytes = Vec::new();
    let mut length = 0;
    let mut refusal = None;
    while let Some(chunk) = chunks.next().await {
        let chunk = chunk.map_err(|_| ApiError::try_again("the event was cut off: send it again"))?;
        length += chunk.len();
        if length > MAX_EVENT_BYTES {
            return Err(too_large());
        }
        // After a refusal the rest is read and dropped. Otherwise an HTTP/1 client would see only a broken connection.
        if refusal.is_some() {
            continue;
        }
        refusal = memory.grow(2 * chunk.len()).err();
        if refusal.is_some() {
            bytes = Vec::new();
            memory.shrink_to(0);
        } else {
            bytes.extend_from_slice(&chunk);
        }
    }
    refusal.map_or(Ok(bytes), |refusal| Err(ApiError::from(refusal)))
}

/// Parses an event on a blocking thread, and decompresses it first if it begins with the magic bytes of gzip. Returns
/// `memory` with the size that the event needs.
pub(super) async fn parse(body: Vec<u8>, mut memory: Reservation) -> Result<(Event, Reservation), ApiError> {
    let parsing = fluvial_runtime::spawn_blocking(move || -> Result<(Event, Reservation), ApiError> {
        let text = if body.starts_with(&[0x1f, 0x8b]) { decompress(body, &mut memory)? } else { body };
        memory.resize(PARSED_FACTOR * text.len())?;
        Ok((serde_json::from_slice(&text).map_err(|error| invalid(&error))?, memory))
    });
    parsing.await.map_err(|_| ApiError::internal("the parser of events has stopped"))?
}

fn decompress(body: Vec<u8>, memory: &mut Reservation) -> Result<Vec<u8>, ApiError> {
    let mut decoder = flate2::read::GzDecoder::new(body.as_slice());
    let mut text = Vec::new();
    loop {
        memory.grow(2 * STEP_BYTES)?;
        let length = (&mut decoder).take(STEP_BYTES as u64).read_to_end(&mut text).map_err(|error| invalid(&error))?;
        if text.len() > MAX_EVENT_BYTES {
            return Err(too_large());
        }
        if length < STEP_BYTES {
            return Ok(text);
        }
    }
}

fn invalid(error: &dyn std::error::Error) -> ApiError {
    // The parser's message may quote a value of any length.
    let why = error.to_string();
    ApiError::BadRequest(format!("the body is no OpenLineage event: {why:.500}"))
}

/// Does for a request that is refused before it reaches its handler what [`with_status_for_clients`] does for the others.
pub(crate) async fn busy_as_unavailable(response: Response) -> Response {
    if response.status() == StatusCode::TOO_MANY_REQUESTS {
        ApiError::try_again("your requests use all the memory that the hub gives them").into_response()
    } else {
        response
    }
}

/// Turns every error that may pass into 503 with `Retry-After`. OpenLineage's Python client repeats an event only after
/// 500, 502, 503 and 504, so with 409 or 429 the run would be lost.
pub(super) fn with_status_for_clients(error: ApiError) -> ApiError {
    match error {
        // The store has refused a dataset, which may shrink again.
        ApiError::TooLarge { limit } => {
            ApiError::try_again(format!("an output's Dataset would exceed the store's limit of {limit} bytes"))
        }
        ApiError::Internal { message } => {
            tracing::error!(error = %message, "recording a lineage event failed");
            ApiError::try_again(message)
        }
        error if matches!(error.code().as_u16(), 400 | 401 | 403 | 404 | 413 | 503) => error,
        error => ApiError::try_again(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use fluvial_base::memory::MemoryBudget;

    use super::*;

    #[tokio::test]
    async fn an_event_that_does_not_fit_now_is_to_be_repeated() {
        let text = format!(r#"{{"eventTime": "", "plan": "{}"}}"#, "a".repeat(200_000)).into_bytes();
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(&text).unwrap();
        let budget = MemoryBudget::new(4 << 20);
        let accept = async |body: &[u8]| {
            let mut memory = budget.account("ann").empty("lineage events");
            let body = receive(Body::from(body.to_vec()), &mut memory).await?;
            parse(body, memory).await.map(drop)
        };
        for body in [encoder.finish().unwrap(), text] {
            let other_request = budget.account("ann").reserve(budget.largest_share() - 100_000, "results").unwrap();
            let response = with_status_for_clients(accept(&body).await.unwrap_err()).into_response();
            assert!(response.status() == 503 && response.headers().contains_key("retry-after"));
            drop(other_request);
            accept(&body).await.unwrap();
            assert_eq!(budget.used(), 0);
        }
    }

    #[tokio::test]
    async fn a_refusal_before_the_handler_is_to_be_repeated_too() {
        let response = busy_as_unavailable(ApiError::TooManyRequests { message: String::new() }.into_response()).await;
        assert!(response.status() == 503 && response.headers().contains_key("retry-after"));
        assert_eq!(busy_as_unavailable(too_large().into_response()).await.status(), 413);
    }

    #[test]
    fn only_a_lasting_refusal_has_a_4xx_status() {
        for (error, status) in [
            (ApiError::NotNow { message: String::new() }, 503),
            (ApiError::QueryLimit { message: String::new() }, 503),
            (ApiError::TooManyRequests { message: String::new() }, 503),
            (ApiError::BadRequest(String::new()), 400),
            (too_large(), 413),
        ] {
            assert_eq!(with_status_for_clients(error).code().as_u16(), status);
        }
    }
}
