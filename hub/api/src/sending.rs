//! ① Sends responses within the memory budget, however slowly their clients read.
//!
//! Invariant: a connection receives only copies of small chunks. Once the hub abandons a stalled response, its client
//! therefore pins almost no memory.

use std::convert::Infallible;

use axum::body::{Body, HttpBody as _};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use fluvial_base::memory::{Account, STALL_TIMEOUT};
use fluvial_hub_core::status::ApiError;
use futures::stream::{BoxStream, StreamExt as _};
use http::header::CONTENT_LENGTH;
use tokio::sync::mpsc;

const CHUNK_BYTES: usize = 32 * 1024;

/// Counts a large, finished response against its user's memory budget until it has been sent. If the budget has no
/// room, the response to a read is replaced by an error. The response to a write is sent regardless, because the write
/// has already happened.
pub fn within_budget(response: Response, memory: &Account, is_read: bool) -> Response {
    let length = response.body().size_hint().exact().and_then(|length| usize::try_from(length).ok());
    let Some(length) = length.filter(|length| *length > CHUNK_BYTES) else { return response };
    let reservation = match memory.reserve(length, "unread responses") {
        Err(refusal) if is_read => return ApiError::from(refusal).into_response(),
        reservation => reservation.ok(),
    };
    let (mut parts, body) = response.into_parts();
    // Send the length, so that the client notices if the hub cuts the response short.
    parts.headers.insert(CONTENT_LENGTH, length.into());
    let pieces = body.into_data_stream().map(move |piece| {
        // Captures the reservation, so that it lasts as long as the stream.
        let _held = &reservation;
        piece.unwrap_or_default()
    });
    Response::from_parts(parts, until_stalled(pieces.boxed()))
}

/// Streams `pieces` as a response body. If the client reads nothing for [`STALL_TIMEOUT`], the body ends early and
/// `pieces` is dropped, which releases its memory.
pub(super) fn until_stalled(mut pieces: BoxStream<'static, Bytes>) -> Body {
    let (sender, mut receiver) = mpsc::channel(1);
    fluvial_runtime::spawn(async move {
        loop {
            let piece = tokio::select! {
                piece = pieces.next() => piece,
                () = sender.closed() => None,
            };
            let Some(piece) = piece else { return };
            for chunk in piece.chunks(CHUNK_BYTES) {
                if sender.send_timeout(Bytes::copy_from_slice(chunk), STALL_TIMEOUT).await.is_err() {
                    return;
                }
            }
        }
    });
    Body::from_stream(futures::stream::poll_fn(move |context| receiver.poll_recv(context)).map(Ok::<_, Infallible>))
}

#[cfg(test)]
mod tests {
    use fluvial_base::memory::MemoryBudget;
    use http::StatusCode;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_response_holds_its_memory_until_it_is_read_or_stalls() {
        let budget = MemoryBudget::new(8 << 20);
        let send = |is_read| within_budget(vec![7_u8; 3 << 20].into_response(), &budget.account("ann"), is_read);
        let unread = send(true);
        assert_eq!(budget.used(), 3 << 20);
        assert_eq!(send(true).status(), StatusCode::TOO_MANY_REQUESTS);
        assert_eq!(send(false).status(), StatusCode::OK);

        tokio::time::sleep(STALL_TIMEOUT * 2).await;
        assert_eq!(budget.used(), 0);
        assert_eq!(unread.headers()[CONTENT_LENGTH], (3 << 20).to_string());
        assert!(axum::body::to_bytes(unread.into_body(), usize::MAX).await.unwrap().len() < 3 << 20);

        let read = axum::body::to_bytes(send(true).into_body(), usize::MAX).await.unwrap();
        assert!(read == vec![7_u8; 3 << 20]);
        tokio::task::yield_now().await;
        assert_eq!(budget.used(), 0);
    }
}
