//! Reads the JSON body of a request within its user's memory budget.

use std::ops::Deref;

use axum::extract::{FromRequest, Request};
use fluvial_base::memory::Reservation;
use fluvial_hub_api::request::body;
use fluvial_hub_core::status::ApiError;

use super::state::RoutesState;

/// A request's JSON body, which has arrived within the limits on size and time, with the memory for parsing it.
pub(crate) struct Document {
    bytes: Vec<u8>,
    _memory: Option<Reservation>,
}

impl FromRequest<RoutesState> for Document {
    type Rejection = ApiError;

    async fn from_request(request: Request, state: &RoutesState) -> Result<Self, ApiError> {
        let (head, content) = request.into_parts();
        let received = body::read_document(content, &head.headers, &state.allowance.memory).await?;
        let bytes = received.to_vec();
        Ok(Self { bytes, _memory: received.into_reservation() })
    }
}

impl Deref for Document {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes
    }
}
