//! ① The checks that a write passes on its way to the store, and the annotations that they add to it.

pub(crate) mod creator;
pub mod escalation;
pub(crate) mod fleet_keys;
pub(crate) mod flow_steps;
pub(crate) mod identities;
pub mod impersonation;
pub(crate) mod loss;
pub(crate) mod restore_scope;
pub(crate) mod shared_inputs;
pub(crate) mod shared_mounts;
pub(crate) mod trust;
