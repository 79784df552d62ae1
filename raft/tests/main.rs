//! Integration tests of the Raft store. They share one binary, which is compiled and linked once.
#![allow(clippy::unwrap_used, clippy::panic, reason = "tests fail by panicking")]

mod cluster;
mod common;
mod contract;
mod damage;
mod seed;
