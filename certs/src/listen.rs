//! The TLS listener that hubs and agents share: handshake, authentication, revocation.
//!
//! A connection passes, in order: the limits on all and on unauthenticated connections ([`unauthenticated`]), the TLS
//! handshake ([`accept`]), and identity extraction. Its requests then go to a [`RequestHandler`], which authorizes and
//! serves them.
//!
//! Invariants: a connection closes when its certificate expires, and within a second of its revocation; every task that
//! a connection started ends with the server.
//!
//! Deliberately absent: access rules, services, and TLS session resumption (which would skip the certificate check).

pub mod accept;
mod connection;
mod dialled;
mod handler;
pub mod reverse;
pub mod splice;
pub mod unauthenticated;

pub use self::handler::{Answer, Authenticator, Limits, Peer, RequestHandler, Splice};
