//! One file for each family of commands that run a hub, use its data directory, or call the model.

pub(crate) mod demo;
pub(crate) mod hub;
mod hub_store;
pub(crate) mod schedule;
pub(crate) mod up;
