//! ① What the folders and URIs of a command mean.

pub mod probed;

pub use fluvial_kinds::locations::{LocationAnswer, LocationRequest, REGISTERED, SecretValues, is_registered};
