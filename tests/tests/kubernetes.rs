//! Real Kubernetes clusters, and the charts.

pub(crate) mod bed;
pub(crate) mod chart;
pub(crate) mod copies;
pub(crate) mod engines;
pub(crate) mod flow;
pub(crate) mod fluid;
pub(crate) mod hubs;
pub(crate) mod install;
pub(crate) mod kueue;
pub(crate) mod member;
pub(crate) mod month;
pub(crate) mod pod_security;
pub(crate) mod serving;
pub(crate) mod two_clusters;
