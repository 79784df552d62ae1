//! The benchmarks of hubs: the store, the catalog and large fleets.

pub(crate) mod catalog;
pub(crate) mod crowds;
pub(crate) mod etcd;
pub(crate) mod files;
pub(crate) mod fill;
pub(crate) mod fill_protected;
pub(crate) mod fleet;
pub(crate) mod hub;
pub(crate) mod load;
pub(crate) mod outage;
pub(crate) mod processes;
pub(crate) mod rules;
pub(crate) mod side;
pub(crate) mod starts;
pub(crate) mod tables;
pub(crate) mod watchers;
