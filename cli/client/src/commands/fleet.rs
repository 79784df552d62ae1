//! Commands that show and maintain clusters and hubs.

pub(crate) mod cluster;
pub(crate) mod doctor;
pub mod hubs;
pub mod kubeconfig;
pub(crate) mod status;
pub(crate) mod token;
pub(crate) mod ui;
