//! ③⑧ The controllers of a dataset: [`dataset_controller`] decides its scans, caches and mounts, and [`protection`]
//! decides its copies.
//!
//! The other modules decide what requests do to a dataset, such as a write, a notification or an adoption.

pub mod adoption;
pub mod dataset_controller;
pub mod lost_sources;
pub mod notification;
pub mod protection;
pub mod quota;
pub(crate) mod unlisted;
pub(crate) mod watchers;
pub mod writes;
