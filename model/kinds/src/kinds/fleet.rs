//! ① The kinds for clusters and the network links between them.

pub mod cachelocation;
pub mod cluster;
pub mod clusterissuer;
pub mod join_policy;
pub mod jointoken;
pub mod link;
pub mod site;
