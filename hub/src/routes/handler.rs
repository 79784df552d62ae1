//! One type for all handlers, so that axum's routing code is compiled once instead of once per route.

use std::sync::Arc;

use axum::extract::Request;
use axum::handler::Handler;
use axum::response::Response;
use futures::future::BoxFuture;

use super::RoutesState;

#[derive(Clone)]
pub(crate) struct BoxedHandler(Arc<dyn Fn(Request, RoutesState) -> BoxFuture<'static, Response> + Send + Sync>);

/// Erases the type of a handler, so that axum's routing code is compiled only once for all routes.
pub(crate) fn boxed<T>(handler: impl Handler<T, RoutesState, Future = BoxFuture<'static, Response>>) -> BoxedHandler {
    BoxedHandler(Arc::new(move |request, state| handler.clone().call(request, state)))
}

impl Handler<(), RoutesState> for BoxedHandler {
    type Future = BoxFuture<'static, Response>;

    fn call(self, request: Request, state: RoutesState) -> Self::Future {
        (self.0)(request, state)
    }
}
