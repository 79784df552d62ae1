//! The routes that maintain hubs, clusters and users.

pub(crate) mod attention;
pub(crate) mod credentials;
pub(crate) mod grant_impact;
pub(crate) mod health;
pub(crate) mod hubs;
pub(crate) mod keys;
pub(crate) mod metrics;
pub(crate) mod snapshot;
pub(crate) mod tokens;
