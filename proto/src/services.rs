//! Routes gRPC calls to boxed implementations of the services.
//!
//! tonic's servers are generic over the implementation, so each crate that used one would compile all of its routing
//! and encoding. Behind a box, that code is compiled once, here.

use futures::stream::BoxStream;
use tonic::service::Routes;
use tonic::{Request, Response, Status};

/// The messages of a streamed response.
pub type ResponseStream<T> = BoxStream<'static, Result<T, Status>>;

/// The gRPC services of one server. Each service is added by a method named after it.
#[derive(Debug)]
#[must_use]
pub struct GrpcServices {
    routes: Routes,
    max_request_bytes: usize,
    max_response_bytes: usize,
}

impl Default for GrpcServices {
    /// Creates an empty set of services with tonic's default message size limits.
    fn default() -> Self {
        Self { routes: Routes::default(), max_request_bytes: 4 << 20, max_response_bytes: usize::MAX }
    }
}

impl GrpcServices {
    /// Limits the size of each message for the services that are added after this call.
    pub fn with_limits(self, max_request_bytes: usize, max_response_bytes: usize) -> Self {
        Self { max_request_bytes, max_response_bytes, ..self }
    }

    /// Finishes the set, and returns the router that a server uses to dispatch calls.
    pub fn into_routes(self) -> Routes {
        self.routes.prepare()
    }
}

/// Defines the method of [`GrpcServices`] that adds one service.
macro_rules! service {
    (
        $add:ident, $package:ident::$module:ident::{$service:ident, $server:ident},
        [$($stream:ident = $item:ty;)*], $($method:ident($input:ty) -> $output:ty;)*
    ) => {
        const _: () = {
            use crate::$package::$module::{$server, $service};

            struct Boxed(Box<dyn $service<$($stream = ResponseStream<$item>),*>>);

            #[tonic::async_trait]
            impl $service for Boxed {
                $(type $stream = ResponseStream<$item>;)*
                $(async fn $method(&self, request: Request<$input>) -> Result<Response<$output>, Status> {
                    self.0.$method(request).await
                })*
            }

            impl GrpcServices {
                pub fn $add(self, service: Box<dyn $service<$($stream = ResponseStream<$item>),*>>) -> Self {
                    let server = $server::new(Boxed(service))
                        .max_decoding_message_size(self.max_request_bytes)
                        .max_encoding_message_size(self.max_response_bytes);
                    Self { routes: self.routes.add_service(server), ..self }
                }
            }
        };
    };
}

include!(concat!(env!("OUT_DIR"), "/services.rs"));
