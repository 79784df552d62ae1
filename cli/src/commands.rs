//! One file for each family of commands that run a hub or an agent, use their data directories, or call the model.

pub(crate) mod children;
pub(crate) mod demo;
pub(crate) mod hub;
mod hub_store;
mod kubernetes;
pub(crate) mod member;
pub(crate) mod node;
pub(crate) mod schedule;
pub(crate) mod up;
