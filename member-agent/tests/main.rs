//! Integration tests of the agent. They share one binary, which is compiled and linked once.
#![allow(clippy::unwrap_used, clippy::panic, reason = "tests fail by panicking")]

mod agent;
mod batches;
mod exports;
mod peers;
mod relayed;
mod reverse;
mod support;
