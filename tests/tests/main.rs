//! End-to-end tests, one module per subject. They share one binary because each additional one would take ten seconds
//! to link.
#![allow(clippy::unwrap_used, clippy::panic, reason = "tests fail by panicking")]
#![allow(clippy::too_many_lines, reason = "a scenario is easiest to follow as one list of steps")]

mod api;
mod catalog;
mod clients;
mod copies;
mod hubs;
mod kubernetes;
mod main_job;
mod members;
mod operations;
mod project;
mod reading;
mod stand_ins;
