//! Integration tests of backups. They share one binary, which is compiled and linked once.
#![allow(clippy::unwrap_used, clippy::panic, reason = "tests fail by panicking")]

mod counts;
mod faults;
mod interoperation;
mod live_sources;
mod namespaces;
mod support;
