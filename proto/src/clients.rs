//! gRPC clients over a [`Channel`], whose calls return boxed futures.
//!
//! tonic's clients are generic, so every crate that used one would compile its encoding again. These clients are
//! compiled once, in this crate.
//!
//! A call between agents states the protocol number, and fails unless the response states the same.

use std::pin::Pin;
use std::task::{Context, Poll};

use fluvial_base::compatibility::{self, HEADER, PROTOCOL};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use futures::stream::{BoxStream, Stream};
use tonic::metadata::MetadataMap;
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

/// Replaces the response of an agent with another protocol number by an error. An agent that states no number does not
/// check the caller's either, and may have misunderstood the request.
fn of_same_protocol<T>(response: Result<Response<T>, Status>) -> Result<Response<T>, Status> {
    let check = |metadata: &MetadataMap| {
        let number = compatibility::from_header(metadata.get(HEADER).and_then(|value| value.to_str().ok()));
        compatibility::mismatch("the calling agent", "the serving agent", number)
    };
    let mismatch = match &response {
        Ok(response) => check(response.metadata()),
        // An error without metadata comes from the connection, not from the other agent.
        Err(status) if status.metadata().is_empty() => None,
        Err(status) => check(status.metadata()),
    };
    mismatch.map_or(response, |mismatch| Err(Status::unavailable(mismatch)))
}

/// Defines a client with the same name and methods as tonic's.
macro_rules! client {
    ($package:ident::$module:ident::$client:ident, $between_agents:literal, $($method:ident($input:ty) -> $output:ty;)*) => {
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
                fn call(client: &mut $client, mut request: Request<$input>) -> BoxFuture<'_, Result<Response<$output>, Status>> {
                    if $between_agents {
                        request.metadata_mut().insert(HEADER, PROTOCOL.into());
                    }
                    let response = client.0.$method(request).boxed();
                    if $between_agents { response.map(of_same_protocol).boxed() } else { response }
                }
                call(self, request.into_request())
            })*
        }
    };
}

include!(concat!(env!("OUT_DIR"), "/clients.rs"));
