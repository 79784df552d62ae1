//! Fleets of clusters: joining, monitoring and upgrading them.

pub(crate) mod fleet;
pub(crate) mod monitoring;
pub(crate) mod other_protocols;
pub(crate) mod registration;
pub(crate) mod releases;
pub(crate) mod service_units;
pub(crate) mod upgrade;
