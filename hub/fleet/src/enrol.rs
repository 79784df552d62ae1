//! Enrolment of agents, nodes and hubs.
//!
//! [`tokens`] creates join tokens and [`join`] redeems each token once; [`register`] handles clusters that bring a
//! reusable token or a service account token; [`issuer`] issues and renews certificates; [`rate`] limits failed joins;
//! [`nodes`] serves the nodes of clusters. [`fluvial_hub_core::revocations`] revokes an enrolment.
//!
//! Invariants: the store holds hashes of tokens, never tokens; a token is consumed by the same transaction that creates
//! the Cluster object or allocates the hub's id, so neither happens without the other; a certificate is issued only for
//! an identity that is proven by a token, or by a certificate that is valid or in its grace period.
//!
//! Deliberately absent: who may ask for tokens (the API's rules).

pub mod issuer;
pub mod join;
pub mod nodes;
mod rate;
mod register;
mod status;
pub mod tokens;
