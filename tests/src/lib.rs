//! Shared helpers for system tests: test bed programs, real per-test servers, and polling. The tests are in
//! `tests/tests`, one module per subject.
//!
//! Helpers fail by panicking, since only tests call them and a setup failure is a test failure. A test that needs S3
//! starts MinIO; [`servers::memory_s3`] is only for measuring and counting.
#![allow(clippy::panic, reason = "test helpers fail by panicking")]

// This enables the same features of its dependencies as in the program, so benchmarks reuse the release build.
use tracing_subscriber as _;

pub mod bed;
pub mod clients;
pub mod connection;
pub mod engines;
pub mod faults;
pub mod federation;
pub mod fuzz;
pub mod hostile;
pub mod kubernetes;
pub mod machines;
pub mod members;
pub mod mount;
mod nodes;
mod output;
pub mod owners;
mod polling;
mod process;
pub mod reference;
mod server_thread;
pub mod servers;
pub mod steps;
pub mod tree;
pub mod wait;
