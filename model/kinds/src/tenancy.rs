//! ① Who may use what.

pub mod binding;
pub mod default_roles;
pub mod shared_inputs;
