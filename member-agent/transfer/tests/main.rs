//! Integration tests of copies, listings and storage backends. They share one binary, which is compiled and linked once.
#![allow(clippy::unwrap_used, clippy::panic, reason = "tests fail by panicking")]
#![allow(clippy::too_many_lines, reason = "a scenario is easiest to follow as one list of steps")]

mod accounts;
mod ahead;
mod changed_chunks;
mod checksums;
mod contract;
mod copies;
mod counts;
mod directories;
mod downloads;
mod faults;
mod folders;
mod foreign_modes;
mod gate;
mod in_place;
mod incremental;
mod kept_versions;
mod listings;
mod mirror_model;
mod mirrors;
mod raw_keys;
mod resume;
mod room;
mod selection;
mod server_side_copy;
mod sources;
mod stores;
mod support;
mod tables;
mod way_back;
