//! One type for all handlers, so that axum's routing code is compiled once instead of once per route. It also gives
//! each request its [`Allowance`].

use std::sync::Arc;

use axum::extract::Request;
use axum::handler::Handler;
use axum::response::{IntoResponse as _, Response};
use fluvial_hub_api::caller;
use fluvial_hub_core::status::ApiError;
use futures::future::BoxFuture;

use super::RoutesState;
use super::allowance::Allowance;

/// The memory that every request takes, which also bounds how many of one user's requests can wait.
const REQUEST_BYTES: usize = 16 << 10;

#[derive(Clone)]
pub(crate) struct BoxedHandler(Arc<dyn Fn(Request, RoutesState) -> BoxFuture<'static, Response> + Send + Sync>);

/// Erases the type of a handler, so that axum's routing code is compiled only once for all routes.
pub(crate) fn boxed<T>(handler: impl Handler<T, RoutesState, Future = BoxFuture<'static, Response>>) -> BoxedHandler {
    BoxedHandler(Arc::new(move |request, state| handler.clone().call(request, state)))
}

impl Handler<(), RoutesState> for BoxedHandler {
    type Future = BoxFuture<'static, Response>;

    fn call(self, request: Request, state: RoutesState) -> Self::Future {
        let (who, _) = caller(request.extensions());
        let user = who.user_info().map_or("", |info| info.user);
        let allowance = Arc::new(Allowance::new(state.metrics.memory.account(user)));
        if let Err(refusal) = allowance.keep(REQUEST_BYTES) {
            return Box::pin(std::future::ready(ApiError::from(refusal).into_response()));
        }
        let response = (self.0)(request, RoutesState { allowance: Arc::clone(&allowance), ..state });
        Box::pin(async move {
            // The handler drops its state before its result is encoded.
            let _allowance = allowance;
            response.await
        })
    }
}
