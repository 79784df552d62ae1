//! Shared helpers for system tests: test bed programs, real per-test servers, and polling. The tests are in
//! `tests/tests`, one module per subject.
//!
//! Helpers fail by panicking, since only tests call them and a setup failure is a test failure. A test that needs S3
//! starts MinIO; [`memory_s3`] is only for measuring and counting.
#![allow(clippy::panic, reason = "test helpers fail by panicking")]

pub use fluvial_simulation::{history, random};

pub mod azurite;
pub mod bed;
pub mod clients;
pub mod clock;
pub mod connection;
pub mod disk;
pub mod engines;
pub mod etcd;
pub mod faults;
pub mod federation;
pub mod fuzz;
pub mod hdfs;
pub mod hostile;
pub mod issuer;
pub mod kubernetes;
pub mod line;
pub mod members;
pub mod memory_s3;
pub mod minio;
pub mod moto;
pub mod mount;
pub mod network;
mod output;
pub mod owners;
mod polling;
pub mod postgres;
mod process;
pub mod proxy;
pub mod reference;
mod server_thread;
pub mod steps;
pub mod tree;
pub mod wait;
