//! Integration tests of copies, listings and storage backends. They share one binary, which is compiled and linked once.
#![allow(clippy::unwrap_used, clippy::panic, reason = "tests fail by panicking")]
#![allow(clippy::too_many_lines, reason = "a scenario is easiest to follow as one list of steps")]

mod accounts;
mod ahead;
mod azure;
mod changed_chunks;
mod checksums;
mod clouds;
mod contract;
mod copies;
mod counts;
mod credentials;
mod directories;
mod downloads;
mod faults;
mod folders;
mod gate;
mod hf;
mod in_place;
mod incremental;
mod kept_versions;
mod listings;
mod mirror_model;
mod mirrors;
mod object_stores;
mod quirks;
mod raw_keys;
mod resume;
mod s3_accounts;
mod selection;
mod server_side_copy;
mod sftp;
mod sources;
mod store_features;
mod support;
mod tables;
mod uploads;
