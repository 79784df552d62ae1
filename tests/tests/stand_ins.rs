//! The stand-in servers of the transfer crate's tests.
#![allow(dead_code, reason = "those tests use the rest")]

#[path = "../../member-agent/transfer/tests/support/gcs.rs"]
pub mod gcs;
#[path = "../../member-agent/transfer/tests/support/proxy.rs"]
pub mod proxy;
#[path = "../../member-agent/transfer/tests/support/recorded.rs"]
pub mod recorded;
#[path = "../../member-agent/transfer/tests/support/tokens.rs"]
pub mod tokens;
