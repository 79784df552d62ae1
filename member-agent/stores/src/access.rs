//! How a location is reached: its address, credentials and HTTP client, and the paths and hosts that are closed to
//! data.

pub(crate) mod connect;
pub mod context;
pub mod credentials;
pub mod data_dirs;
pub mod environment;
pub mod location;
pub(crate) mod metadata_services;
pub mod mount_table;
pub mod protected;
pub mod sqs;
