//! gRPC clients over a [`Channel`], whose calls return boxed futures.
//!
//! tonic's clients are generic, so every crate that used one would compile its encoding again. These clients are
//! compiled once, in this crate.

use std::pin::Pin;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use futures::stream::{BoxStream, Stream};
use tonic::transport::Channel;
use tonic::{IntoRequest, Request, Response, Status};

/// The messages of a streamed request.
pub struct RequestStream<T>(BoxStream<'static, T>);

impl<T> RequestStream<T> {
    pub fn new(messages: impl Stream<Item = T> + Send + 'static) -> Self {
        Self(Box::pin(messages))
    }
}

impl<T> Stream for RequestStream<T> {
    type Item = T;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<T>> {
        self.0.as_mut().poll_next(context)
    }
}

/// Defines a client with the same name and methods as tonic's.
macro_rules! client {
    ($package:ident::$module:ident::$client:ident, $($method:ident($input:ty) -> $output:ty;)*) => {
        #[derive(Debug, Clone)]
        pub struct $client(crate::$package::$module::$client<Channel>);

        impl $client {
            pub fn new(channel: Channel) -> Self {
                Self(crate::$package::$module::$client::new(channel))
            }

            /// Limits the size of each message, in both directions.
            #[must_use]
            pub fn with_limit(self, bytes: usize) -> Self {
                Self(self.0.max_decoding_message_size(bytes).max_encoding_message_size(bytes))
            }

            $(pub fn $method(&mut self, request: impl IntoRequest<$input>) -> BoxFuture<'_, Result<Response<$output>, Status>> {
                // This inner function is not generic, so it is compiled once and not for each caller.
                fn call(client: &mut $client, request: Request<$input>) -> BoxFuture<'_, Result<Response<$output>, Status>> {
                    Box::pin(client.0.$method(request))
                }
                call(self, request.into_request())
            })*
        }
    };
}

include!(concat!(env!("OUT_DIR"), "/clients.rs"));
