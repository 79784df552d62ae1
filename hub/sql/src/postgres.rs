//! The PostgreSQL wire protocol, version 3.0, read-only and over TLS.
//!
//! [`listener`] takes a connection through TLS and login, [`protocol`] answers its messages, and [`session`] executes
//! their statements. `pgwire` encodes and decodes the messages.
//!
//! Invariants: no password is asked for without TLS; the token and its rights are checked for every statement;
//! connections, messages, prepared statements and unsent results are bounded, and every wait has a deadline.

mod cursor;
mod listener;
mod protocol;
mod server;
mod session;
mod settings;
mod statement;
mod wire;

pub use self::listener::serve;
pub use self::server::{Authenticator, Server, User};
