//! ① Reads a request: its caller, options, selectors and body.

pub mod body;
pub(crate) mod checks;
pub mod continuation;
pub mod negotiate;
pub mod options;
pub mod patch;
pub mod protobuf;
pub mod selection;
