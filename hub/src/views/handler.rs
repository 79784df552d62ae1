//! One type for all handlers, so that axum's routing code is compiled once instead of once per route.

use std::sync::Arc;

use axum::extract::Request;
use axum::handler::Handler;
use axum::response::Response;
use futures::future::BoxFuture;

use super::ViewsState;

#[derive(Clone)]
pub(super) struct BoxedHandler(Arc<dyn Fn(Request, ViewsState) -> BoxFuture<'static, Response> + Send + Sync>);

pub(super) fn boxed<T>(handler: impl Handler<T, ViewsState, Future = BoxFuture<'static, Response>>) -> BoxedHandler {
    BoxedHandler(Arc::new(move |request, state| handler.clone().call(request, state)))
}

impl Handler<(), ViewsState> for BoxedHandler {
    type Future = BoxFuture<'static, Response>;

    fn call(self, request: Request, state: ViewsState) -> Self::Future {
        (self.0)(request, state)
    }
}
