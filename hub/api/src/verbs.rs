//! ① The verbs on objects: get, list, watch, create, update, patch and delete.

pub mod call;
pub(crate) mod delete_request;
pub(crate) mod pages;
pub mod read;
pub(crate) mod scale;
mod silences;
pub(crate) mod visible;
pub mod watch;
pub mod write;
